//! Keeps messages from running that a turn has cancelled or erased, although a read has found them or still may.
//!
//! A *turn* is one run of a key's handler, numbered within its shard. The rows that it withdraws stay in the store
//! until its commit, so each withdrawal leaves a tombstone here. A tombstone must stay until no read can return those
//! rows.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use bytes::Bytes;

use crate::encoding::message_id;
use crate::owner::shard::effects::Withdrawal;

/// The messages that one withdrawal takes back.
#[derive(Debug, Clone)]
pub(super) enum Scope {
    /// The settings of these timers from before this turn.
    Before { names: BTreeSet<Bytes>, token: u64, turn: u64 },
    /// The message with this id, which an operator has dropped or run.
    Only(Bytes),
    /// All messages of a key that is erased.
    All,
}

/// What to do with a message that a read has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    Valid,
    Withdrawn,
    /// The key is being erased, and only a later read can tell whether the message came before that.
    Uncertain,
}

#[derive(Debug, Default)]
pub(super) struct Withdrawals {
    /// The withdrawals of each key, with the numbers of their turns.
    tombstones: BTreeMap<String, Vec<(u64, Scope)>>,
    /// The ids of withdrawn messages that are in a mailbox.
    withdrawn_ids: HashSet<Bytes>,
}

impl Scope {
    /// A named timer's id has its name, the owner's fencing `token` and the `turn`, so later settings sort higher.
    pub(super) fn of(withdrawal: &Withdrawal, token: u64, turn: u64) -> Self {
        match withdrawal {
            Withdrawal::Timers(names) => Self::Before { names: names.clone(), token, turn },
            Withdrawal::Message(id) => Self::Only(id.clone()),
            Withdrawal::All => Self::All,
        }
    }

    pub(super) fn covers(&self, id: &[u8]) -> bool {
        match self {
            Self::Before { names, token, turn } => message_id::name_in(id)
                .filter(|name| names.contains(*name))
                .is_some_and(|name| message_id::is_earlier_setting(id, &message_id::named(name, *token, *turn))),
            Self::Only(own) => own == id,
            Self::All => true,
        }
    }
}

impl Withdrawals {
    /// `waiting` are the ids in the key's mailbox, which were all in the store before this turn.
    pub(super) fn add<'a>(&mut self, key: &str, turn: u64, scope: Scope, waiting: impl Iterator<Item = &'a Bytes>) {
        self.withdrawn_ids.extend(waiting.filter(|id| scope.covers(id)).cloned());
        self.tombstones.entry(key.to_owned()).or_default().push((turn, scope));
    }

    /// Drops the tombstones up to a turn that the store has. No read from before that commit may be in flight.
    pub(super) fn release(&mut self, committed: u64) {
        self.tombstones.retain(|_, of_key| {
            of_key.retain(|(turn, _)| *turn > committed);
            !of_key.is_empty()
        });
    }

    pub(super) fn status(&self, key: &str, id: &[u8]) -> Status {
        match self.tombstones.get(key).into_iter().flatten().find(|(_, scope)| scope.covers(id)) {
            None => Status::Valid,
            Some((_, Scope::Before { .. } | Scope::Only(_))) => Status::Withdrawn,
            Some((_, Scope::All)) => Status::Uncertain,
        }
    }

    /// A message leaves its mailbox. Returns whether it has been withdrawn.
    pub(super) fn take(&mut self, id: &[u8]) -> bool {
        self.withdrawn_ids.remove(id)
    }
}
