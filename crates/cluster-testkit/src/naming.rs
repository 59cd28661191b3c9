//! The names and addresses of the nodes in a world, and the events that they report.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_types::{ClusterName, EventKind, Instant, NodeId};

/// One event of the trace.
#[derive(Debug, Clone, PartialEq)]
pub struct Reported {
    /// When it was reported.
    pub at: Instant,
    /// The node that reported it.
    pub by: usize,
    /// The event.
    pub kind: EventKind,
}

/// A packet of membership that a node has read: a datagram, or part of a hello, a request or an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Packet {
    /// When it was read, in milliseconds since the start of the run.
    pub at_ms: u64,
    /// The sender.
    pub from: usize,
    /// The reader.
    pub to: usize,
}

impl Packet {
    pub(crate) fn new(at: Duration, from: usize, to: usize) -> Self {
        Self { at_ms: u64::try_from(at.as_millis()).unwrap_or(u64::MAX), from, to }
    }
}

/// The wall clock at the start of a world. Any day will do.
pub(crate) const ORIGIN_UNIX_MS: u64 = 1_795_000_000_000;

/// The name of node `i`.
#[must_use]
pub fn name_of(i: usize) -> NodeId {
    NodeId::new(&format!("n{i:03}")).unwrap_or_else(|e| unreachable!("n plus digits is a valid name: {e}"))
}

/// The number of the node with this name, or `None` if the name is not `n` and a number.
#[must_use]
pub fn index_of(name: &NodeId) -> Option<usize> {
    name.as_str().strip_prefix('n')?.parse().ok()
}

pub(crate) fn cluster_name() -> ClusterName {
    ClusterName::new("sim").unwrap_or_else(|e| unreachable!("a name: {e}"))
}

pub(crate) fn addr_of(i: usize) -> SocketAddr {
    SocketAddr::from(([10, (i >> 16) as u8, (i >> 8) as u8, i as u8], 7_000))
}
