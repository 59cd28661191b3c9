//! The congestion window of control links: that of the configured algorithm, but never below a floor.
//!
//! A control link carries a few hundred bytes a second, and they tell which nodes are alive. After a path was dead for
//! seconds, Cubic has a window of two packets left, and quinn a probe timeout of seconds. Membership probes would then
//! wait behind packets that were lost long ago, and a node that comes back would not be heard for as long as it was
//! gone. The traffic of membership is limited by its own periods and not by acknowledgements, as in every SWIM over
//! plain UDP.
//!
//! The hello tells the class of an inbound connection. Until then, the connection has the floor; a data link then loses
//! it, because application data must give way on a slow path.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use quinn_proto::RttEstimator;
use quinn_proto::congestion::{Controller, ControllerFactory, ControllerMetrics};

/// Bytes of datagrams that may wait for a link: about sixty of 1,100 B, with quinn's overhead for each. Late probes are
/// worthless, so the oldest are dropped first.
pub(super) const DATAGRAMS_WAITING: usize = 64 * 1_100;

/// As much as the datagrams that may wait for a control link.
const FLOOR: u64 = DATAGRAMS_WAITING as u64;

/// Creates congestion controllers with a floor.
pub(super) struct FlooredConfig(Arc<dyn ControllerFactory + Send + Sync>);

impl FlooredConfig {
    /// Adds the floor to an algorithm. Once the floor is lifted, only the algorithm applies.
    pub(super) const fn over(rule: Arc<dyn ControllerFactory + Send + Sync>) -> Self {
        Self(rule)
    }
}

impl ControllerFactory for FlooredConfig {
    fn build(self: Arc<Self>, now: Instant, current_mtu: u16) -> Box<dyn Controller> {
        Box::new(Floored { inner: Arc::clone(&self.0).build(now, current_mtu), lifted: Arc::default() })
    }
}

/// Removes the floor from a connection, given a copy of its controller, which is what quinn provides.
pub(super) fn lift(state: Box<dyn Controller>) {
    if let Ok(floored) = state.into_any().downcast::<Floored>() {
        floored.lifted.store(true, Ordering::Relaxed);
    }
}

struct Floored {
    inner: Box<dyn Controller>,
    /// Shared by all copies.
    lifted: Arc<AtomicBool>,
}

impl Floored {
    fn at_least(&self, window: u64) -> u64 {
        if self.lifted.load(Ordering::Relaxed) { window } else { window.max(FLOOR) }
    }
}

impl Controller for Floored {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.inner.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.inner.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, largest_acked: Option<u64>) {
        self.inner.on_end_acks(now, in_flight, app_limited, largest_acked);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent_congestion: bool, lost_bytes: u64) {
        self.inner.on_congestion_event(now, sent, is_persistent_congestion, lost_bytes);
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.inner.on_mtu_update(new_mtu);
    }

    fn window(&self) -> u64 {
        self.at_least(self.inner.window())
    }

    fn metrics(&self) -> ControllerMetrics {
        let mut metrics = self.inner.metrics();
        metrics.congestion_window = self.window();
        metrics
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self { inner: self.inner.clone_box(), lifted: Arc::clone(&self.lifted) })
    }

    fn initial_window(&self) -> u64 {
        self.at_least(self.inner.initial_window())
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "quinn wants a moment, and any will do")]
    fn the_window_has_a_floor_until_it_is_lifted_for_every_copy() {
        let now = Instant::now();
        let cubic = Arc::<quinn_proto::congestion::CubicConfig>::default();
        let mut window = Arc::new(FlooredConfig::over(cubic)).build(now, 1_200);
        assert_eq!(window.initial_window(), 70_400);
        for second in 1..5 {
            window.on_congestion_event(now + Duration::from_secs(second), now, true, 1_200);
        }
        assert_eq!((window.window(), window.metrics().congestion_window), (70_400, 70_400));
        lift(window.clone_box());
        // What Cubic has left after such losses: two packets.
        assert_eq!((window.window(), window.clone_box().window()), (2_400, 2_400));
        assert_eq!(window.metrics().congestion_window, 2_400);
    }
}
