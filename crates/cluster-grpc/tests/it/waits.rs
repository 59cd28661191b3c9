//! Waits with a bound. Also used by the test of `examples/services`.

use std::time::Duration;

use cluster_manager::Cluster;
use outside_tools::wait;

/// Anything that takes longer counts as hung.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) fn in_time<T>(what: &str, future: impl Future<Output = T>) -> impl Future<Output = T> {
    wait::bounded(TIMEOUT, what, future)
}

/// Waits until one member sees another as live.
pub(crate) async fn meet(node: &Cluster, other: &str) {
    let mut events = node.subscribe();
    let there = || node.member(other).is_some_and(|member| member.state.is_live());
    while !there() {
        in_time(other, events.recv()).await.expect("the node runs");
    }
}
