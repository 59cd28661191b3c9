//! Limits where a node sends a group's requests while it does not serve: because it only calls, or shuts down.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

use cluster_manager::NodeId;
use cluster_manager::internal::shards::{Arbiter, ShardHost};

/// It is asked before any announcement takes effect, and is dropped once the node serves the group.
pub trait ServerFilter: Debug + Send {
    /// The members that may get requests; `None` for all. Until the node has caught up, it may know only some servers.
    fn servers(&mut self, host: &ShardHost, is_caught_up: bool) -> Option<BTreeSet<NodeId>>;
}

/// A group's filter, which counts nobody while there is a `RequestHold`.
#[derive(Debug)]
pub(crate) struct Filter {
    pub(crate) inner: Box<dyn ServerFilter>,
    pub(crate) holds: usize,
}

impl Filter {
    pub(crate) fn new(inner: Box<dyn ServerFilter>) -> Self {
        Self { inner, holds: 0 }
    }
}

/// Keeps asking an arbiter, which stops reporting changes during a shutdown although requests go on.
#[derive(Debug)]
pub(crate) struct PolledArbiter(pub(crate) Arc<dyn Arbiter>);

impl ServerFilter for PolledArbiter {
    fn servers(&mut self, _: &ShardHost, _: bool) -> Option<BTreeSet<NodeId>> {
        self.0.servers()
    }
}
