//! Limits where a node sends a group's requests while no arbiter does: because the node only calls, or shuts down.

use std::collections::BTreeSet;
use std::fmt::Debug;

use cluster_manager::shards::ShardHost;
use cluster_manager::{MemberInfo, NodeId, WeakCluster};

/// It is asked before any announcement takes effect, and is dropped once the node serves the group.
pub trait ServerFilter: Debug + Send {
    /// The members that may get requests; `None` for all. Until the node has caught up, it may know only some servers.
    fn servers(&mut self, host: &ShardHost, is_caught_up: bool) -> Option<BTreeSet<NodeId>>;
}

/// Allows certain processes, and no later one that takes the name of one of them.
#[derive(Debug)]
pub(crate) struct SameProcesses {
    cluster: WeakCluster,
    allowed: Vec<MemberInfo>,
}

impl SameProcesses {
    /// Takes the processes that have these names now.
    pub(crate) fn new(cluster: WeakCluster, names: &BTreeSet<NodeId>) -> Self {
        let allowed = names.iter().filter_map(|name| cluster.upgrade()?.member(name.as_str())).collect();
        Self { cluster, allowed }
    }
}

impl ServerFilter for SameProcesses {
    fn servers(&mut self, _: &ShardHost, _: bool) -> Option<BTreeSet<NodeId>> {
        let life_of = |name: &NodeId| Some(self.cluster.upgrade()?.member(name.as_str())?.life);
        let unchanged = self.allowed.iter().filter(|member| life_of(&member.node) == Some(member.life));
        Some(unchanged.map(|member| member.node.clone()).collect())
    }
}
