//! The names and addresses of the nodes in a world, and the events that they report.

use std::net::SocketAddr;

use cluster_types::{ClusterName, EventKind, Instant, NodeId};

/// One event of the trace.
#[derive(Debug, Clone, PartialEq)]
#[doc(hidden)]
pub struct Reported {
    /// When it was reported.
    pub at: Instant,
    /// The node that reported it.
    pub by: usize,
    /// The event.
    pub kind: EventKind,
}

/// The wall clock at the start of a world. Any day will do.
pub(crate) const ORIGIN_UNIX_MS: u64 = 1_795_000_000_000;

/// The name of node `i`.
#[must_use]
#[doc(hidden)]
pub fn name_of(i: usize) -> NodeId {
    NodeId::new(&format!("n{i:03}")).unwrap_or_else(|e| unreachable!("n plus digits is a valid name: {e}"))
}

/// The number of the node with this name, or `None` if the name is not `n` and a number.
#[must_use]
#[doc(hidden)]
pub fn index_of(name: &NodeId) -> Option<usize> {
    name.as_str().strip_prefix('n')?.parse().ok()
}

pub(crate) fn cluster_name() -> ClusterName {
    ClusterName::new("sim").unwrap_or_else(|e| unreachable!("a name: {e}"))
}

pub(crate) fn addr_of(i: usize) -> SocketAddr {
    SocketAddr::from(([10, (i >> 16) as u8, (i >> 8) as u8, i as u8], 7_000))
}
