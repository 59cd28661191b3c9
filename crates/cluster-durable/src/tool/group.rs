//! What describes a whole group, in a store and at the head of a file.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::roles::GroupRow;
use crate::store::Head;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ShardRow {
    /// The last owner's fencing token, a sequence that rises with each commit, and the milliseconds served.
    pub(super) head: Head,
    /// Whether the store decides who owns the shard. Otherwise the cluster's voters do.
    pub(super) is_store_arbiter: bool,
    /// The beat of the owner's last heartbeat, or 0.
    pub(super) beat: u64,
}

impl ShardRow {
    /// Voters leave no lease in the store, so any shard of theirs that has ever had an owner may still have one.
    pub(super) const fn may_be_served(&self) -> bool {
        if self.is_store_arbiter { self.beat > 0 } else { self.head.token > 0 }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Counts {
    pub(super) states: u64,
    /// The rows of `durable_receipts`: the remembered ids of requests, and the entries that index them by key.
    pub(super) ids: u64,
    pub(super) messages: u64,
}

impl Counts {
    pub(super) const fn has_fewer_than(self, other: Self) -> bool {
        self.states < other.states || self.ids < other.ids || self.messages < other.messages
    }

    pub(super) const fn total(self) -> u64 {
        self.states.saturating_add(self.ids).saturating_add(self.messages)
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} states, {} rows of remembered ids, {} messages and timers", self.states, self.ids, self.messages)
    }
}

/// A group in a file's first frame. The order of these fields, and of those of [`Counts`], is part of the file's format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) name: String,
    pub(super) shards: u32,
    pub(super) origin: u64,
    /// The highest `Entity::VERSION` that has been committed, which is at least 1.
    pub(super) version: u32,
    pub(super) is_store_arbiter: bool,
    /// The token, the sequence and the clock are the highest of any shard. All new shards begin there, so that no
    /// revision or id recurs.
    pub(super) token: u64,
    pub(super) sequence: u64,
    pub(super) clock: u64,
    pub(super) counts: Counts,
}

impl Header {
    pub(super) fn new(group: &GroupRow, version: u32, shards: &[ShardRow], counts: Counts) -> Self {
        let highest = |part: fn(&ShardRow) -> u64| shards.iter().map(part).max().unwrap_or(0);
        Self {
            name: group.name.clone(),
            shards: shards.len() as u32,
            origin: group.origin,
            version,
            is_store_arbiter: shards.iter().any(|shard| shard.is_store_arbiter),
            token: highest(|shard| shard.head.token),
            sequence: highest(|shard| shard.head.sequence),
            clock: highest(|shard| shard.head.clock),
            counts,
        }
    }

    /// The head with which each shard of a copy begins.
    pub(super) const fn head(&self) -> Head {
        Head { token: self.token, sequence: self.sequence, clock: self.clock }
    }
}
