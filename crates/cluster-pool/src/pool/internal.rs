//! The methods of [`ConnectionPool`] that are no part of its API.

use std::sync::Weak;
use std::sync::atomic::Ordering;

use cluster_types::NodeId;
use tokio_util::sync::CancellationToken;

use super::ConnectionPool;
use super::event::ClientLifelines;

/// What the manager needs of [`ConnectionPool`].
pub trait PoolInternals {
    /// From now on, while many inbound handshakes are in flight, all other tasks run before the next one begins. This
    /// is for a pool with a runtime of its own: on an application's busy runtime, handshakes would wait too long.
    fn pace_handshakes(&self);

    /// Lets clients that connect from now on hold lifelines to this port. Only the first call has an effect.
    fn offer_lifelines(&self, port: Weak<dyn ClientLifelines>);

    /// The owner cancels this when it begins to stop. Peers that dial then hear that it drains, but are still served.
    #[must_use]
    fn stopping(&self) -> &CancellationToken;

    /// From now on, a control dial fails at once unless it has its connection already. So once every dial has ended, no
    /// further peer learns of this node from a hello that it has dialled with.
    fn stop_control_dials(&self);

    /// Frees what is kept about members that have been reaped. Their counts stay in the totals.
    fn forget(&self, is_reaped: impl Fn(&NodeId) -> bool);

    /// Whether a peer has refused this node's certificate since the last call.
    #[must_use]
    fn take_certificate_refused(&self) -> bool;

    /// How many streams may have lost finished data when their links ended.
    #[must_use]
    fn cut_streams(&self) -> u64;
}

impl PoolInternals for ConnectionPool {
    fn pace_handshakes(&self) {
        self.0.handshakes.pace();
    }

    fn offer_lifelines(&self, port: Weak<dyn ClientLifelines>) {
        self.0.client_lifelines.get_or_init(|| port);
    }

    fn stopping(&self) -> &CancellationToken {
        self.0.shutdown.announcement()
    }

    fn stop_control_dials(&self) {
        self.0.shutdown.stop_control_dials();
    }

    fn forget(&self, is_reaped: impl Fn(&NodeId) -> bool) {
        self.0.counters.forget(&is_reaped);
        self.0.addresses.forget(&is_reaped);
    }

    fn take_certificate_refused(&self) -> bool {
        self.0.was_certificate_refused.swap(false, Ordering::Relaxed)
    }

    fn cut_streams(&self) -> u64 {
        self.0.cut_streams.load(Ordering::Relaxed)
    }
}
