//! A read-your-writes check on the store's answers.
//!
//! A *turn* is one key's handling of one request or message.
//!
//! A replica or a former primary could bring back an old state, miss an id, or return a message that has been applied.
//! So an answer carries the shard's *head*: its fencing token and the number of its last committed turn. The answer is
//! current only if that head has this owner's token, and every commit that was acknowledged before the read began.

use crate::store::Head;

/// What a shard's owner knows of its head before a read begins.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KnownHead {
    pub(crate) shard: u32,
    pub(crate) token: u64,
    /// The last turn whose commit was acknowledged. The journal has all later turns.
    pub(crate) sequence: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Freshness {
    Current,
    /// The server lacks the fence or a commit.
    Stale,
    /// The server knows a later owner, as happens for a moment after each fail-over of a node.
    Superseded,
}

impl KnownHead {
    pub(crate) const fn judge(self, head: Head) -> Freshness {
        if head.token < self.token || head.sequence < self.sequence {
            Freshness::Stale
        } else if head.token > self.token {
            Freshness::Superseded
        } else {
            Freshness::Current
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Freshness::{Current, Stale, Superseded};
    use super::*;

    #[test]
    fn an_answer_needs_this_term_and_each_acknowledged_commit() {
        let known = KnownHead { shard: 0, token: 7, sequence: 10 };
        for (token, sequence, freshness) in
            [(7, 10, Current), (7, 11, Current), (7, 9, Stale), (6, 10, Stale), (8, 9, Stale), (8, 10, Superseded)]
        {
            assert_eq!(known.judge(Head { token, sequence, clock: 0 }), freshness, "{token} {sequence}");
        }
    }
}
