//! What travels between two nodes: a status, a question or an answer with its details, or a call to claim.

use cluster_types::{Life, NodeId};

use crate::message::{Ack, Ask, Name, Status};

/// What one node sends to another.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Packet {
    /// Which roster the sender follows.
    Status(Status, Presence),
    /// A question, with a ticket for each release and then one for each claim.
    Ask(Ask, Vec<Ticket>),
    /// An answer, with a remark for each vote.
    Ack(Ack, Vec<Remark>),
    /// From a voter: it is the receiver's turn to claim these names.
    Free(Vec<Name>),
}

/// What the sender of a status says about its process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub struct Presence {
    /// Its share in the identity of a new history.
    pub nonce: u64,
    /// Whether a majority of its era's voters grants to it.
    pub has_quorum: bool,
    /// Whether a write of its record is overdue.
    pub cannot_write: bool,
    /// Whether it has started too recently to vote, or [never will vote](crate::LeaseConfig::cannot_vote).
    pub is_starting: bool,
}

/// The asker's position among those that wait for a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub struct Ticket {
    /// The lowest goes first. 0 if the asker does not wait.
    pub number: u64,
    /// Whether the answer is to name the holder.
    pub wants_holder: bool,
    /// The voter's process for which the question is meant; `None` until one has granted to the asker.
    pub voter: Option<Life>,
    /// Whether a report that the asker's process has ended may end the grant of this claim.
    pub fast_failover: bool,
}

/// What a voter adds to a vote.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub struct Remark {
    /// No earlier term of the name that this voter granted had a higher token.
    pub previous: u64,
    /// The node whose term is in the way, if the ticket asked for it.
    pub holder: Option<NodeId>,
    /// Whether the voter will send [`Packet::Free`] when its reason to refuse has ended, and not before.
    pub is_queued: bool,
}
