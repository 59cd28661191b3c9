//! Holds a lifeline beside a link. Without one, the client learns of a crash only from timeouts, because a kernel sends
//! nothing for a QUIC connection.
//!
//! The lifeline's keys come from the link, so its report is about exactly the process at the other end of that link.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_identity::internal::display_chain;
use cluster_lifeline::{Keys, Lifeline};

use crate::link::Link;
use crate::link::lifeline::LifelineState;

/// The pause before a lifeline that has failed is tried again. It doubles up to the maximum, because the usual causes
/// last: a firewall, or the server's quota.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Returns `true` when the process at the other end of the link has exited, and `false` when the link has ended or no
/// lifeline can tell.
pub(super) async fn wait_for_exit(link: &Link, addr: SocketAddr, keys: &Keys) -> bool {
    tokio::select! {
        biased;
        _error = link.closed() => false,
        has_exited = hold(link, addr, keys) => has_exited,
    }
}

async fn hold(link: &Link, addr: SocketAddr, keys: &Keys) -> bool {
    let mut pause = PAUSE_MIN;
    loop {
        match Lifeline::hold(addr, keys).await {
            Ok(lifeline) if lifeline.is_direct() => {
                link.note_lifeline(LifelineState::Held);
                if lifeline.wait_for_exit().await {
                    return true;
                }
                link.note_lifeline(LifelineState::Missing);
            }
            Ok(_proxied) => {
                log_missing(addr, "a proxy is on the way");
                return false;
            }
            Err(error) => log_missing(addr, &display_chain(&error)),
        }
        tokio::time::sleep(pause).await;
        pause = (2 * pause).min(PAUSE_MAX);
    }
}

fn log_missing(addr: SocketAddr, reason: &str) {
    tracing::debug!(target: "cluster_pool::client", %addr, reason, "no lifeline: a crash of this host will only be detected by timeout");
}
