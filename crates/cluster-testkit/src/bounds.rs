//! The bounds of a simulated world, which keep sums of times and the memory for nodes finite.

use std::time::Duration;

/// Thirty years, which no run reaches. A longer delay is cut to this, so that it can be added to any clock.
pub(crate) const SPAN_MAX: Duration = Duration::from_secs(30 * 365 * 86_400);

/// The highest number of nodes. Seeds may also refer to numbers that never have a node.
pub(crate) const NODES_MAX: usize = 100_000;

/// The most messages of one burst. The ledger records each before any time passes.
pub(crate) const BURST_MAX: u64 = 10_000_000;

/// Fails at once, before the nodes have filled the memory.
#[track_caller]
pub(crate) fn assert_size(nodes: usize) {
    assert!(nodes <= NODES_MAX, "a world of {nodes} nodes: the limit is {NODES_MAX}");
}
