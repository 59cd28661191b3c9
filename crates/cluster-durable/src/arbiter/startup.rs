//! What a process has learnt before its node started, and its first row in the store's membership table needs.

use std::collections::BTreeMap;
use std::net::SocketAddr;

#[derive(Debug, Clone, Default)]
pub(crate) struct Startup {
    /// Stands for the kernel and the network namespace. Without it, equal addresses are taken to be on one machine.
    pub(super) network_stack: u64,
    /// The id of the row that reserves the process's name.
    pub(super) reservation: Option<u64>,
    /// The beats of the rows that have this name and have missed three heartbeats, by their ids.
    pub(super) late: BTreeMap<u64, u64>,
}

impl Startup {
    /// The value of `Description::socket`.
    pub(super) fn socket(&self, bound: SocketAddr) -> String {
        if bound.port() == 0 { String::new() } else { format!("{:x} {bound}", self.network_stack) }
    }
}
