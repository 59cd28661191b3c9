//! The background tasks of a pool that belong to no link: evicting idle connections, reporting addresses that cannot be
//! sent to, and receiving packets while the runtime of the data links is busy.
//!
//! [`close_idle`] and [`report_refused`] start with the pool. [`stand_in`] starts with the first data link, and only if
//! data links have a runtime of their own. The three are independent of each other.

use std::sync::Arc;
use std::time::Duration;

use cluster_sites::{buggify, reachable};
use cluster_transport::CloseCode;

use crate::link::Link;
use crate::pool::event::PoolEvent;
use crate::pool::limit_counters::Limit;
use crate::pool::shared::Shared;
use crate::sites;

/// Closes data connections that have been unused for too long.
pub(crate) async fn close_idle(shared: Arc<Shared>) {
    loop {
        tokio::select! {
            biased;
            () = shared.shutdown.stopped() => return,
            () = tokio::time::sleep(shared.config.idle_check_interval) => {}
        }
        let unused = |link: &Link| {
            let timeout = shared.config.idle_timeout;
            // Simulations sometimes evict early.
            let timeout = if buggify!(sites::IDLE_EVICTED_EARLY) { timeout / 8 } else { timeout };
            link.is_idle() && link.last_used().elapsed() >= timeout
        };
        for link in shared.evictable().into_iter().filter(unused) {
            reachable!(sites::IDLE_EVICTED);
            shared.evict(&link, CloseCode::DONE);
        }
    }
}

/// A firewall may refuse every packet. One refusal is reported per interval.
const REFUSED_EVERY: Duration = Duration::from_millis(200);

/// Reports addresses that the system refuses to send to.
pub(crate) async fn report_refused(shared: Arc<Shared>) {
    loop {
        let addr = tokio::select! {
            biased;
            () = shared.shutdown.stopped() => return,
            // The transport keeps a limited queue of refusals meanwhile. If it cannot detect any, this never returns.
            addr = shared.transport.send_refused() => addr,
        };
        // This is a hint: if the owner's queue is full, it is dropped.
        if shared.events.try_send(PoolEvent::SendRefused { addr }).is_err() {
            shared.limit_counters.note(Limit::UnreachableHints);
        }
        tokio::select! {
            biased;
            () = shared.shutdown.stopped() => return,
            () = tokio::time::sleep(REFUSED_EVERY) => {}
        }
    }
}

/// The runtime of the data links normally receives all packets, including probes. This takes over while that runtime is
/// blocked or overloaded, so it must run on the pool's own. The transport's `stand_in` never returns.
pub(crate) async fn stand_in(shared: Arc<Shared>) {
    tokio::select! {
        biased;
        () = shared.shutdown.stopped() => {}
        () = shared.transport.stand_in() => {}
    }
}
