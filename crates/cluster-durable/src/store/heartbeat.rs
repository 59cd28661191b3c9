//! The request and the answer of [`Store::arbitrate`](super::Store::arbitrate), by which a store grants leases.
//!
//! Each node has a row whose *beat* counts its heartbeats. A shard belongs to the node that has claimed it for as long
//! as that row exists, so evicting a row frees all its shards. The store expires nothing by itself: the nodes watch
//! each other's beats.
//!
//! A *token* is a fencing token, which rises with each claim of a shard. A shard's *head* is the row that its commits
//! compare and set. A new field needs `sqlite/arbiter.rs`, `simulated/arbiter.rs`, and for PostgreSQL a migration and
//! `postgres/packed.rs`.

use std::collections::BTreeMap;

use super::{Bytes, Group};

/// What decides which node serves each shard of a group. A group has one at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Arbiter {
    /// The cluster's voters, which need lasting names and state files.
    Voters,
    /// The group's store, through which its nodes also find each other.
    Store,
}

/// All that one node asks of its store at a time. The store does it in one transaction, in the order of these fields.
///
/// The store does nothing if the node has no row and is not new, or if the row has this beat or a later one already.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Heartbeat {
    /// The key of the node's row.
    pub id: u64,
    /// Whether to create that row, with a beat of 0, unless it exists. The heartbeat then has a body.
    pub is_new: bool,
    /// The node's name, for operators who read the table.
    pub name: String,
    /// The row's new beat.
    pub beat: u64,
    /// The row's new body, if it is to change.
    pub body: Option<Bytes>,
    /// The shards to free, if this node has them.
    pub released: Vec<(Group, u32)>,
    /// The groups whose arbiter the store becomes. Their shards are free, unless it is that already.
    pub adopted: Vec<Group>,
    /// The rows to delete, by their ids, unless they have a later beat than this. The node's own may be among them.
    pub evicted: BTreeMap<u64, u64>,
    /// The shards that the node asks for.
    pub claimed: Vec<Claim>,
    /// Each new token exceeds this, the shard's last one and that of its head, and is at least the store's clock in microseconds.
    pub token_floor: u64,
    /// The groups whose arbiters to name.
    pub asked: Vec<Group>,
    /// The revision whose rows the node has.
    pub revision: Option<u64>,
    /// The ids whose beats to return.
    pub watched: Vec<u64>,
}

/// A request for a shard, which succeeds if the store is the group's arbiter, and the shard is free, is the claimant's,
/// or belongs to a node without a row. From then on, the store refuses to [fence](super::Store::fence) the shard with a
/// higher token than its head's, unless that is the claim's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Claim {
    /// The shard's group.
    pub group: Group,
    /// The shard.
    pub shard: u32,
    /// The claim also succeeds if the shard's last claim got this token, because that owner has handed it over.
    pub after: Option<u64>,
}

/// The answer to a [`Heartbeat`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ruling {
    /// The beat that the node's row had; `None` if there is no such row.
    pub previous: Option<u64>,
    /// A token for each claim that has succeeded. A store may refuse any claim that would have to wait for a lock.
    pub tokens: Vec<Option<u64>>,
    /// The arbiter of each group that was asked about. It is the voters if the store is not, and a head has a token.
    pub arbiters: Vec<Option<Arbiter>>,
    /// Rises to at least the store's clock in microseconds whenever a row is deleted or gets a body.
    pub revision: u64,
    /// All rows by their ids, unless the node has this revision.
    pub rows: Option<BTreeMap<u64, NodeRow>>,
    /// The beats of those rows, or else of the watched ones.
    pub beats: BTreeMap<u64, u64>,
}

/// The row of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeRow {
    /// The revision that its creation has brought.
    pub since: u64,
    /// What the node says of itself.
    pub body: Bytes,
}
