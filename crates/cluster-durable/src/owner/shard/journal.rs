//! A shard's write buffer: what its owner has done in this *term* (under one fencing token) that the store may lack.
//!
//! A *turn* is one key's handling of one request or message. Turns are numbered, and are *staged* in the next commit
//! while at most one other is in flight. A commit moves the shard's *head* in the store from the last committed number
//! to that of its last turn. That is a compare-and-set, so sending a commit twice is harmless. A change must stay
//! readable here until the store has confirmed it.
//!
//! This file does no I/O and reads no clock.
//!
//! In a `Commit`, `expected` is the number before it, and `head.sequence` the number after it. A *receipt* is a
//! request's outcome under its id. A *withdrawal* cancels pending messages. A new kind of effect needs a field in
//! `Effects` and in `Commit`, a step in `stage`, and support in each store.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::effects::{Effects, Forward, MessageKind, NewMessage, Withdrawal};
use crate::encoding::message_id::{self, PLAIN_MESSAGE, TIMER};
use crate::encoding::record::{Record, StoredState};
use crate::entity::erased::StateChange;
use crate::store::{Commit, Head, Message, Position};
use crate::wire::Attempt;

/// This bound keeps turns well below 2<sup>53</sup>, up to which JavaScript reads a revision exactly.
const TURNS_AFTER_MAX: u64 = 1 << 52;

/// Why a term cannot go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Conflict {
    /// The store has the token of a later owner.
    Fenced,
    /// The store has lost commits that it had acknowledged.
    WentBack,
}

#[derive(Debug)]
pub(crate) struct Journal {
    staged: Commit,
    in_flight: Option<Arc<Commit>>,
    /// Unchanged states that requests wait for, by key. Each stays until the turn with this number is committed.
    pinned: BTreeMap<String, (u64, StoredState)>,
    /// The latest expiry of a *repeat* that names this term. A repeat follows an attempt that may have been applied.
    repeats_expire: u64,
    /// All turns of this term have higher numbers than this.
    turns_after: u64,
}

impl Journal {
    /// Turns go on from the wall clock in microseconds, so no revision recurs after the store was restored from a
    /// backup.
    pub(crate) fn new(shard: u32, head: Head, unix_ms: u64) -> Self {
        let turns_after = unix_ms.saturating_mul(1_000).min(TURNS_AFTER_MAX);
        let staged = Commit::after(shard, head);
        Self { staged, in_flight: None, pinned: BTreeMap::new(), repeats_expire: 0, turns_after }
    }

    /// A key's state, if it has an uncommitted change or is pinned.
    pub(crate) fn state(&self, key: &str) -> Option<StoredState> {
        let changed = self.staged.states.get(key).or_else(|| self.in_flight.as_ref()?.states.get(key));
        changed.cloned().map(StoredState::from).or_else(|| Some(self.pinned.get(key)?.1.clone()))
    }

    pub(crate) fn receipt(&self, id: &[u8]) -> Option<Bytes> {
        let receipt = self.staged.receipts.get(id).or_else(|| self.in_flight.as_ref()?.receipts.get(id))?;
        Some(receipt.body.clone())
    }

    /// Whether no other attempt of this request can have been applied, which spares the look-up of its receipt in the
    /// store. `false` is always safe. If the caller knew this term beforehand, no earlier term has seen the request.
    /// That leaves a repeat that has overtaken it here, which has the same expiry, so this also records the expiry of
    /// repeats.
    pub(crate) fn is_first(&mut self, attempt: Attempt) -> bool {
        // The attempt has the token that its caller knew before any attempt could be applied.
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

    /// Merges a turn's effects into the next commit, and returns the number of the turn.
    pub(crate) fn stage(&mut self, key: &str, effects: Effects) -> u64 {
        let staged = &mut self.staged;
        staged.head.sequence = staged.head.sequence.max(self.turns_after) + 1;
        let turn = staged.head.sequence;
        let record = |version, value: Bytes| Record { version, revision: turn, value: &value }.to_bytes();
        effects.withdrawn.into_iter().for_each(|withdrawal| withdraw(staged, key, withdrawal));
        self.pinned.extend(effects.pinned.map(|state| (key.to_owned(), (turn, state))));
        if effects.state != StateChange::Keep {
            staged.version = effects.version;
            let value = if let StateChange::Write(value) = effects.state { Some(value) } else { None };
            staged.states.insert(key.to_owned(), value.map(|value| record(effects.version, value)));
        }
        if let Some((id, receipt)) = effects.receipt {
            staged.receipt_keys.extend(effects.is_receipt_erasable.then(|| (id.clone(), key.to_owned())));
            let former = staged.receipts.insert(id, receipt);
            assert!(former.is_none(), "a request is applied once");
        }
        for (index, NewMessage { kind, forward, shard, key, due, value }) in (0..).zip(effects.sent) {
            let numbered = |kind| message_id::numbered(kind, staged.shard, staged.head.token, turn, index);
            let mut id = match kind {
                MessageKind::Plain(Some(sender)) => message_id::sent_by(sender, staged.head.token, turn, index),
                MessageKind::Plain(None) => numbered(PLAIN_MESSAGE),
                MessageKind::Timer => numbered(TIMER),
                MessageKind::NamedTimer(name) => message_id::named(&name, staged.head.token, turn),
            };
            // The sending group's id keeps the messages of different groups apart.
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
            // A store may insert before it deletes, so the new row must not have the position of the consumed one.
            postponed.position.due += u64::from(effects.consumed.as_ref() == Some(&postponed.position));
            staged.sent.push(postponed);
        }
        staged.consumed.extend(effects.consumed);
        turn
    }

    /// `clock` counts the milliseconds in which the shard was served. Receipts and attempts expire by it. `finish` may add
    /// hints for the store to the commit.
    pub(crate) fn begin_commit(&mut self, clock: u64, finish: impl FnOnce(&mut Commit)) -> Arc<Commit> {
        assert!(self.in_flight.is_none() && self.has_staged(), "commits follow each other, and each moves the head");
        assert!(clock >= self.staged.head.clock, "an id that may have been forgotten stays expired");
        self.staged.head.clock = clock;
        finish(&mut self.staged);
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
        // A pin cannot hide a newer state, because a later change leaves the journal no earlier than the pin.
        self.pinned.retain(|_, (turn, _)| *turn > head.sequence);
        Ok(head.sequence)
    }
}

/// Stages a withdrawal. The store withdraws before it adds, so what earlier turns of the same commit have added must be
/// removed here.
fn withdraw(staged: &mut Commit, key: &str, withdrawal: Withdrawal) {
    match withdrawal {
        Withdrawal::Timers(names) => {
            staged
                .sent
                .retain(|message| message_id::name_in(&message.position.id).is_none_or(|name| !names.contains(name)));
            staged.cancelled.extend(names.into_iter().map(|name| (key.to_owned(), name)));
        }
        // The turn deletes this message's row through `Effects::consumed`.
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
        Effects { state: StateChange::Write(value.into()), ..Effects::default() }
    }

    fn record(revision: u64, value: &str) -> StoredState {
        StoredState::Record(Record { version: 0, revision, value: value.as_bytes() }.to_bytes())
    }

    #[test]
    fn a_hot_key_has_one_row_in_a_commit_and_is_known_until_the_store_has_it() {
        let mut journal = Journal::new(0, HEAD, 0);
        assert_eq!([journal.stage("k", set("a")), journal.stage("k", set("b"))], [11, 12]);
        let first = journal.begin_commit(101, |_| {});
        assert_eq!((first.expected, first.states.len()), (10, 1));
        assert_eq!(journal.state("k"), Some(record(12, "b")));
        journal.stage("k", set("c"));
        assert_eq!(journal.state("k"), Some(record(13, "c")));
        assert_eq!(journal.end_commit(first.head), Ok(12));
        let second = journal.begin_commit(101, |_| {});
        assert_eq!((second.expected, journal.end_commit(second.head), journal.state("k")), (12, Ok(13), None));
    }

    #[test]
    fn any_other_head_ends_the_term() {
        for (token, sequence, conflict) in
            [(8, 11, Conflict::Fenced), (7, 9, Conflict::WentBack), (6, 11, Conflict::WentBack)]
        {
            let mut journal = Journal::new(0, HEAD, 0);
            journal.stage("k", Effects::default());
            journal.begin_commit(100, |_| {});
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
