//! The requests of clients, and the store's replies.

use bytes::Bytes;
use cluster_manager::{Channel, StreamingCall, TypedRequest};
use cluster_raft::RaftId;
use serde::{Deserialize, Serialize};

use crate::change::{Outcome, Write};
use crate::store::Seen;

/// The channel between the members of the group.
pub const GROUP: Channel = Channel(20);

/// An operation that a client requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Reads the current value of a key (linearizable).
    Get(String),
    /// Reads the value of a key at the node that is asked: fast, but possibly outdated.
    Peek(String),
    /// Makes a change.
    Write(Write),
    /// Asks for the state of the node.
    Status,
}

impl Operation {
    /// Whether nodes other than the leader forward this operation.
    #[must_use]
    pub const fn is_for_the_leader(&self) -> bool {
        matches!(self, Self::Get(_) | Self::Write(_))
    }
}

/// A request for an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Asked {
    /// The operation.
    pub operation: Operation,
    /// Whether another node has forwarded the request here, because this node leads.
    pub forwarded: bool,
}

impl TypedRequest for Asked {
    const CHANNEL: Channel = Channel(21);
    type Reply = Replied;
}

/// The reply to a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replied {
    /// The result of the operation.
    pub outcome: Result<Answer, Refusal>,
    /// The leader, if the node knows it: asking that node directly is fastest.
    pub leader: Option<RaftId>,
}

/// A stream of changes as they are made. The client sends the prefix of the keys.
#[derive(Debug)]
pub enum Watched {}

impl StreamingCall for Watched {
    const CHANNEL: Channel = Channel(22);
    type Request = String;
    type Reply = Seen;
}

/// The result of a successful operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The value of the key, if it has one.
    Value(Option<Bytes>),
    /// The outcome of the change.
    Outcome(Outcome),
    /// The state of the node.
    Status(Status),
}

/// Why an operation was not carried out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// More than half of the group cannot be reached, or an election is in progress. Try again.
    #[error("the group has no leader: a majority is unreachable, or an election is in progress")]
    NoLeader,
    /// The node has failed permanently.
    #[error("{node} has failed: {reason}")]
    Failed {
        /// The node.
        node: RaftId,
        /// The reason.
        reason: String,
    },
}

/// The state of a node in the group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The node's name.
    pub node: RaftId,
    /// The leader, if the node knows it.
    pub leader: Option<RaftId>,
    /// The current term, which grows with each election.
    pub term: u64,
    /// The index of the last entry in its log.
    pub last: u64,
    /// The index of the last entry that it has applied.
    pub applied: u64,
    /// The index of the last entry removed from its log, because a snapshot contains it.
    pub purged: u64,
    /// The voters.
    pub voters: Vec<RaftId>,
}
