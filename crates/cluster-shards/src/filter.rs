//! The seam through which a layer above limits where a node that only calls a group sends its requests.

use std::collections::BTreeSet;
use std::fmt::Debug;

use cluster_manager::NodeId;
use cluster_manager::shards::ShardHost;

/// It is asked before any announcement takes effect, and is dropped once the node serves the group.
pub trait ServerFilter: Debug + Send {
    /// The members that may get requests; `None` for all. Until the node has caught up, it may know only some servers.
    fn servers(&mut self, host: &ShardHost, is_caught_up: bool) -> Option<BTreeSet<NodeId>>;
}
