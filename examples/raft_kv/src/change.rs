//! Changes to the store, and their outcomes.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Sets the key to this value.
    Put(String, Bytes),
    /// Removes the key.
    Delete(String),
    /// Replaces the first value with the second one. Does nothing if the key has another value.
    Swap(String, Option<Bytes>, Option<Bytes>),
}

/// Identifies a change by its client and a sequence number. A client that does not know whether a change arrived can
/// send it again: it is applied only once. (Ongaro, "Consensus: bridging theory and practice", 2014, 6.3.)
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// A random number that identifies the client; 0 if a change may be applied twice.
    pub client: u64,
    /// Counts the client's changes. A client has one change in flight at a time.
    pub number: u64,
}

/// A write request of a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    /// Identifies the request if it is sent again.
    pub ticket: Ticket,
    /// The change to make.
    pub change: Change,
}

/// The outcome of a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// It was applied; contains the previous value.
    Done(Option<Bytes>),
    /// It was not applied, because the key had this value instead of the expected one.
    Differs(Option<Bytes>),
    /// It was not applied, because a later change of the same client came first.
    Superseded,
}

/// One entry of the log: the changes that were waiting at the same time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch(pub Vec<Write>);

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} changes", self.0.len())
    }
}

/// Data about a member of the group: none, because its name is enough.
pub type Nothing = BTreeMap<String, String>;

cluster_raft::openraft::declare_raft_types!(
    /// The types that this store uses Raft with.
    pub LogTypes:
        D = Batch,
        R = Vec<Outcome>,
        NodeId = cluster_raft::RaftId,
        Node = Nothing,
        AsyncRuntime = cluster_raft::Runtime,
);
