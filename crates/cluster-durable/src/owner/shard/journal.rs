//! What one term of a shard has done that the store may not have yet. This is the pure core.
//!
//! Turns are numbered. A commit takes all staged turns, and moves the shard's head in the store from the last committed
//! number to theirs. It applies only if the head is as expected, so sending it twice is harmless.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::encoding::format::{ROW_OVERHEAD, Record};
use crate::encoding::message_id::{self, PLAIN_MESSAGE, TIMER};
use crate::encoding::trace::Trace;
use crate::store::{Commit, Group, Head, Message, Position, Receipt};
use crate::wire::Attempt;

/// Leaves room below 2<sup>53</sup>, up to which JavaScript reads a revision exactly.
const TURNS_AFTER_MAX: u64 = 1 << 52;

/// What one turn leaves behind.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    pub(crate) version: u32,
    /// The key and its new value, or `None` to delete it.
    pub(crate) state: Option<(String, Option<Bytes>)>,
    /// The key and its record, if that is to stay in memory until the commit although it has not changed.
    pub(crate) unchanged: Option<(String, Option<Bytes>)>,
    pub(crate) receipt: Option<(Bytes, Receipt)>,
    /// The key, if its erasure is to find the receipt.
    pub(crate) receipt_key: Option<String>,
    /// The key, and which of its earlier messages are taken back.
    pub(crate) withdrawn: Option<(String, Vec<Withdrawal>)>,
    pub(crate) sent: Vec<NewMessage>,
    /// That of the messages.
    pub(crate) trace: Option<Trace>,
    pub(crate) consumed: Option<Position>,
    /// The consumed message, if it is to be tried again.
    pub(crate) postponed: Option<Message>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Withdrawal {
    /// With what its id begins with.
    Timer(Bytes),
    /// One that an operator has removed or run, by its id. The turn also consumes it, since its position is known.
    Message(Bytes),
    /// An erasure, which also empties the key's receipts.
    All,
}

/// A message that has no id yet.
#[derive(Debug)]
pub(crate) struct NewMessage {
    pub(crate) kind: MessageKind,
    /// Set if it is for another group.
    pub(crate) forward: Option<Forward>,
    pub(crate) shard: u32,
    pub(crate) key: String,
    pub(crate) due: u64,
    pub(crate) value: Bytes,
}

#[derive(Debug)]
pub(crate) enum MessageKind {
    Plain,
    Timer,
    /// With what its id begins with.
    NamedTimer(Bytes),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Forward {
    /// The id of the sender's group, which keeps its messages' ids apart from those of the receiver's own.
    pub(crate) from: u32,
    pub(crate) to: Group,
    /// That of the receiver's type.
    pub(crate) version: u32,
}

impl Effects {
    pub(crate) fn replacing(position: &Position, message: Message) -> Self {
        Self { consumed: Some(position.clone()), postponed: Some(message), ..Self::default() }
    }

    pub(crate) const fn changes_nothing(&self) -> bool {
        self.state.is_none() && self.sent.is_empty() && self.consumed.is_none() && self.withdrawn.is_none()
    }

    pub(crate) fn weight(&self) -> usize {
        let state =
            self.state.as_ref().or(self.unchanged.as_ref()).and_then(|(_, value)| value.as_ref()).map_or(0, Bytes::len);
        let receipt = self.receipt.as_ref().map_or(0, |(_, receipt)| receipt.body.len());
        let postponed = self.postponed.as_ref().map_or(0, |message| message.body.len());
        let sent: usize = self.sent.iter().map(|letter| ROW_OVERHEAD + letter.value.len()).sum();
        let withdrawn = self.withdrawn.as_ref().map_or(0, |(_, all)| ROW_OVERHEAD * all.len());
        ROW_OVERHEAD + state + receipt + postponed + sent + withdrawn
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
    /// By key, with the turn that has asked for it.
    unchanged: BTreeMap<String, (u64, Option<Bytes>)>,
    /// The latest expiry of a repeat that names this term.
    repeats_expire: u64,
    /// Its turns have higher numbers.
    turns_after: u64,
}

impl Journal {
    /// Turns go on from the wall clock in microseconds, so no revision recurs after the store was restored from a backup.
    pub(crate) fn new(shard: u32, head: Head, unix_ms: u64) -> Self {
        let turns_after = unix_ms.saturating_mul(1_000).min(TURNS_AFTER_MAX);
        Self {
            staged: Commit::after(shard, head),
            in_flight: None,
            unchanged: BTreeMap::new(),
            repeats_expire: 0,
            turns_after,
        }
    }

    /// A key's record, if it is newer than the store's may be, or is kept.
    pub(crate) fn state(&self, key: &str) -> Option<Option<Bytes>> {
        let changed = self.staged.states.get(key).or_else(|| self.in_flight.as_ref()?.states.get(key));
        changed.or_else(|| Some(&self.unchanged.get(key)?.1)).cloned()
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

    /// The number of the turn that was staged last.
    pub(crate) const fn last_turn(&self) -> u64 {
        self.staged.head.sequence
    }

    const fn has_staged(&self) -> bool {
        self.staged.head.sequence > self.staged.expected
    }

    /// Returns the number of the turn.
    pub(crate) fn stage(&mut self, effects: Effects) -> u64 {
        let staged = &mut self.staged;
        staged.head.sequence = staged.head.sequence.max(self.turns_after) + 1;
        let turn = staged.head.sequence;
        let record = |version, value: Bytes| Record { version, revision: turn, value: &value }.to_bytes();
        if let Some((key, withdrawals)) = effects.withdrawn {
            withdrawals.into_iter().for_each(|withdrawal| withdraw(staged, &key, withdrawal));
        }
        self.unchanged.extend(effects.unchanged.map(|(key, record)| (key, (turn, record))));
        if let Some((key, value)) = effects.state {
            staged.version = effects.version;
            staged.states.insert(key, value.map(|value| record(effects.version, value)));
        }
        if let Some((id, receipt)) = effects.receipt {
            staged.receipt_keys.extend(effects.receipt_key.map(|key| (id.clone(), key)));
            let former = staged.receipts.insert(id, receipt);
            assert!(former.is_none(), "a request is applied once");
        }
        for (index, NewMessage { kind, forward, shard, key, due, value }) in (0..).zip(effects.sent) {
            let numbered = |kind| message_id::numbered(kind, staged.shard, staged.head.token, turn, index);
            let mut id = match kind {
                MessageKind::Plain => numbered(PLAIN_MESSAGE),
                MessageKind::Timer => numbered(TIMER),
                MessageKind::NamedTimer(name) => message_id::named(&name, staged.head.token, turn),
            };
            id.extend(forward.iter().flat_map(|forward| forward.from.to_be_bytes()));
            let position = Position { shard, due, id: message_id::with_trace(id, effects.trace) };
            let message = |version| Message { position, key, failures: 0, body: record(version, value) };
            match forward {
                Some(Forward { to, version, .. }) => staged.forwarded.push((to, message(version))),
                None => {
                    staged.version = effects.version;
                    staged.sent.push(message(effects.version));
                }
            }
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
        // No later change of such a key can have been committed before this.
        self.unchanged.retain(|_, (turn, _)| *turn > head.sequence);
        Ok(head.sequence)
    }
}

/// The store withdraws before it adds, so the earlier turns of the same commit are taken care of here.
fn withdraw(staged: &mut Commit, key: &str, withdrawal: Withdrawal) {
    match withdrawal {
        Withdrawal::Timer(name) => {
            staged.sent.retain(|message| !message.position.id.starts_with(&name));
            staged.cancelled.insert((key.to_owned(), name));
        }
        Withdrawal::Message(_) => {}
        Withdrawal::All => {
            staged.sent.retain(|message| message.key != key);
            for (id, _) in staged.receipt_keys.iter().filter(|(_, owner)| *owner == key) {
                staged.receipts.get_mut(id).expect("they are staged together").body.clear();
            }
            staged.erased.insert(key.to_owned());
        }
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
