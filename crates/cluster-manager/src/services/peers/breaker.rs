//! Which changes of a peer's breaker are news to the cluster's subscribers.

use cluster_failure::breaker::BreakerState;
use cluster_pool::peer::PeerEvent;

/// The last published state of a peer's breaker; breakers begin closed.
pub(super) struct PublishedBreaker(BreakerState);

impl Default for PublishedBreaker {
    fn default() -> Self {
        Self(BreakerState::Closed)
    }
}

impl PublishedBreaker {
    /// The breaker state to publish after a peer event, unless it was the last one published. After missed events, that
    /// is the present state, `now`. Older events that are still queued follow it, and the last of them leads to the
    /// same state.
    pub(super) fn news(
        &mut self,
        event: &PeerEvent,
        now: impl FnOnce() -> Option<BreakerState>,
    ) -> Option<BreakerState> {
        let breaker = match event {
            PeerEvent::Breaker { to, .. } => Some(*to),
            PeerEvent::Lagged(_) => now(),
            _ => None,
        };
        let news = breaker.filter(|breaker| *breaker != self.0)?;
        self.0 = news;
        Some(news)
    }
}
