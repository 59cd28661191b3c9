//! What one term of a shard has done that the store may not have yet. This is the pure core.
//!
//! Turns are numbered. A commit takes all staged turns, and moves the shard's head in the store from the last committed
//! number to theirs. It applies only if the head is as expected, so sending it twice is harmless.

use std::sync::Arc;

use bytes::Bytes;

use crate::format::{self, ROW_OVERHEAD, Record};
use crate::store::{Commit, Head, Message, Position, Receipt};
use crate::wire::Attempt;

/// Leaves room below 2<sup>53</sup>, up to which JavaScript reads a revision exactly.
const TURNS_AFTER_MAX: u64 = 1 << 52;

/// What one turn leaves behind.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    pub(crate) version: u32,
    /// The key and its new value, or `None` to delete it.
    pub(crate) state: Option<(String, Option<Bytes>)>,
    pub(crate) receipt: Option<(Bytes, Receipt)>,
    pub(crate) sent: Vec<Letter>,
    pub(crate) consumed: Option<Position>,
    /// The consumed message, if it is to be tried again.
    pub(crate) postponed: Option<Message>,
}

/// A message that has no id yet.
#[derive(Debug)]
pub(crate) struct Letter {
    /// The first byte of its id.
    pub(crate) kind: u8,
    pub(crate) shard: u32,
    pub(crate) key: String,
    pub(crate) due: u64,
    pub(crate) value: Bytes,
}

impl Effects {
    pub(crate) fn replacing(position: &Position, message: Message) -> Self {
        Self { consumed: Some(position.clone()), postponed: Some(message), ..Self::default() }
    }

    pub(crate) const fn changes_nothing(&self) -> bool {
        self.state.is_none() && self.sent.is_empty() && self.consumed.is_none()
    }

    pub(crate) fn weight(&self) -> usize {
        let state = self.state.as_ref().and_then(|(_, value)| value.as_ref()).map_or(0, Bytes::len);
        let receipt = self.receipt.as_ref().map_or(0, |(_, receipt)| receipt.body.len());
        let postponed = self.postponed.as_ref().map_or(0, |message| message.body.len());
        let sent: usize = self.sent.iter().map(|letter| ROW_OVERHEAD + letter.value.len()).sum();
        ROW_OVERHEAD + state + receipt + postponed + sent
    }
}

/// Why a term cannot go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Conflict {
    Fenced,
    /// The store has lost commits that it had acknowledged.
    WentBack,
}

#[derive(Debug)]
pub(crate) struct Journal {
    staged: Commit,
    in_flight: Option<Arc<Commit>>,
    /// The latest expiry of a repeat that names this term.
    repeats_expire: u64,
    /// Its turns have higher numbers.
    turns_after: u64,
}

impl Journal {
    /// Turns go on from the wall clock in microseconds, so no revision recurs after the store was restored from a backup.
    pub(crate) fn new(shard: u32, head: Head, unix_ms: u64) -> Self {
        let turns_after = unix_ms.saturating_mul(1_000).min(TURNS_AFTER_MAX);
        Self { staged: Commit::after(shard, head), in_flight: None, repeats_expire: 0, turns_after }
    }

    /// A key's record, if it is newer than the store's may be.
    pub(crate) fn state(&self, key: &str) -> Option<Option<Bytes>> {
        self.staged.states.get(key).or_else(|| self.in_flight.as_ref()?.states.get(key)).cloned()
    }

    pub(crate) fn receipt(&self, id: &[u8]) -> Option<Bytes> {
        let receipt = self.staged.receipts.get(id).or_else(|| self.in_flight.as_ref()?.receipts.get(id))?;
        Some(receipt.body.clone())
    }

    /// Whether no other attempt of this request can have been applied. If its caller knew this term beforehand, no
    /// earlier term has seen it. That leaves a repeat that has overtaken it here, which has the same expiry.
    pub(crate) fn is_first(&mut self, attempt: Attempt) -> bool {
        if attempt.token != self.staged.head.token {
            return false;
        }
        if attempt.is_repeat {
            self.repeats_expire = self.repeats_expire.max(attempt.expires);
        }
        attempt.expires > self.repeats_expire
    }

    const fn has_staged(&self) -> bool {
        self.staged.head.sequence > self.staged.expected
    }

    /// Returns the number of the turn.
    pub(crate) fn stage(&mut self, effects: Effects) -> u64 {
        let staged = &mut self.staged;
        staged.head.sequence = staged.head.sequence.max(self.turns_after) + 1;
        let turn = staged.head.sequence;
        let record = |value: Bytes| Record { version: effects.version, revision: turn, value: &value }.to_bytes();
        if let Some((key, value)) = effects.state {
            staged.states.insert(key, value.map(record));
        }
        if let Some((id, receipt)) = effects.receipt {
            let former = staged.receipts.insert(id, receipt);
            assert!(former.is_none(), "a request is applied once");
        }
        for (index, Letter { kind, shard, key, due, value }) in (0..).zip(effects.sent) {
            let id = format::message_id(kind, staged.shard, staged.head.token, turn, index);
            staged.sent.push(Message { position: Position { shard, due, id }, key, failures: 0, body: record(value) });
        }
        if let Some(mut postponed) = effects.postponed {
            // A store may insert before it deletes.
            postponed.position.due += u64::from(effects.consumed.as_ref() == Some(&postponed.position));
            staged.sent.push(postponed);
        }
        staged.consumed.extend(effects.consumed);
        turn
    }

    pub(crate) fn begin_commit(&mut self, clock: u64) -> Arc<Commit> {
        assert!(self.in_flight.is_none() && self.has_staged(), "commits follow each other, and each moves the head");
        assert!(clock >= self.staged.head.clock, "an id that may have been forgotten stays expired");
        self.staged.head.clock = clock;
        let next = Commit::after(self.staged.shard, self.staged.head);
        Arc::clone(self.in_flight.insert(Arc::new(std::mem::replace(&mut self.staged, next))))
    }

    /// Takes the head that the store has after the commit, and returns the last turn that is committed.
    pub(crate) fn end_commit(&mut self, stored: Head) -> Result<u64, Conflict> {
        let head = self.in_flight.as_ref().expect("a commit has begun").head;
        if stored.token > head.token {
            return Err(Conflict::Fenced);
        }
        if stored != head {
            return Err(Conflict::WentBack);
        }
        self.in_flight = None;
        Ok(head.sequence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: Head = Head { token: 7, sequence: 10, clock: 100 };

    fn set(value: &'static str) -> Effects {
        Effects { state: Some(("k".into(), Some(value.into()))), ..Effects::default() }
    }

    fn record(revision: u64, value: &str) -> Option<Bytes> {
        Some(Record { version: 0, revision, value: value.as_bytes() }.to_bytes())
    }

    #[test]
    fn a_hot_key_has_one_row_in_a_commit_and_is_known_until_the_store_has_it() {
        let mut journal = Journal::new(0, HEAD, 0);
        assert_eq!([journal.stage(set("a")), journal.stage(set("b"))], [11, 12]);
        let first = journal.begin_commit(101);
        assert_eq!((first.expected, first.states.len()), (10, 1));
        assert_eq!(journal.state("k"), Some(record(12, "b")));
        journal.stage(set("c"));
        assert_eq!(journal.state("k"), Some(record(13, "c")));
        assert_eq!(journal.end_commit(first.head), Ok(12));
        let second = journal.begin_commit(101);
        assert_eq!((second.expected, journal.end_commit(second.head), journal.state("k")), (12, Ok(13), None));
    }

    #[test]
    fn any_other_head_ends_the_term() {
        for (token, sequence, conflict) in
            [(8, 11, Conflict::Fenced), (7, 9, Conflict::WentBack), (6, 11, Conflict::WentBack)]
        {
            let mut journal = Journal::new(0, HEAD, 0);
            journal.stage(Effects::default());
            journal.begin_commit(100);
            assert_eq!(journal.end_commit(Head { token, sequence, ..HEAD }), Err(conflict));
        }
    }

    #[test]
    fn a_first_attempt_is_looked_up_if_its_repeat_may_have_overtaken_it() {
        let mut journal = Journal::new(0, HEAD, 0);
        let first = Attempt { token: 7, expires: 500, is_repeat: false };
        assert!(!journal.is_first(Attempt { token: 6, ..first }), "in an earlier term");
        assert!(journal.is_first(first));
        assert!(!journal.is_first(Attempt { is_repeat: true, ..first }));
        assert!(!journal.is_first(first), "in this term");
        assert!(journal.is_first(Attempt { expires: 501, ..first }));
    }
}
