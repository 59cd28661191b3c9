//! Rejects peers whose clock is more than a day ahead. A node numbers its statements by the clock that it was started
//! with, so that its next process supersedes them. Nodes do not believe numbers from the future, because nothing could
//! ever supersede them. A node with such numbers would be ignored by all others, so it is rejected, with the reason.

use std::time::Duration;

use cluster_pool::Hello;
use cluster_types::NodeId;

/// Why a peer cannot be in one cluster with `own` when the wall clock shows `unix_ms`; `None` if its clock is fine.
pub(crate) fn reason(peer: &Hello, own: &NodeId, unix_ms: u64) -> Option<String> {
    let is_ahead = !peer.incarnation.is_plausible(unix_ms);
    is_ahead.then(|| {
        let ahead = peer.life.boot().saturating_sub(Duration::from_millis(unix_ms));
        let (node, hours) = (&peer.node, ahead.as_secs().div_ceil(3_600));
        format!("{node} was started with a clock that is {hours} hours ahead of {own}'s: correct the wrong clock")
    })
}
