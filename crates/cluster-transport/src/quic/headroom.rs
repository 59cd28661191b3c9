//! Cubic, with a second window for paths that lose or reorder packets without being full.
//!
//! Cubic takes every loss for a full queue, so at one loss in a hundred it keeps a dozen packets in flight on any path.
//! As in Compound TCP (Tan et al., 2006), a second window follows the delay instead: it grows while round trips show no
//! queue, and shrinks when they do. The larger of the two applies. Unlike there, the second one exists only once losses
//! have gone on although Cubic gave way again and again. On a clean path this is Cubic.
//!
//! A long path also gets a second slow start. Another flow's burst may end the first at a tiny window, from which Cubic
//! needs tens of seconds there.

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn_proto::RttEstimator;
use quinn_proto::congestion::{Controller, ControllerFactory, ControllerMetrics, CubicConfig};

/// A path is lossy after so many round trips with losses, by which Cubic has cut its window to an eighth.
const LOSSY_AFTER: u32 = 6;

/// It is clean again after so many packets without a loss.
const CLEAN_AFTER: u64 = 2_000;

/// A longer wait is a queue on any path. Routers that manage their queues allow 5 ms (RFC 8289).
const QUEUE_MIN: Duration = Duration::from_millis(4);

/// A path that loses more than one packet in so many is full, even if it has no queue.
const LOST_ONE_IN: u64 = 20;

/// The same for a path on which more than one in `OVERTAKEN_ONE_IN` is overtaken: quinn counts very late ones as lost.
const LOST_OR_LATE_ONE_IN: u64 = 3;
const OVERTAKEN_ONE_IN: u64 = 100;

/// The share of losses is taken over about so many packets.
const PACKETS_COUNTED: u64 = 1_000;

/// On a shorter path, or with more packets in its window, Cubic needs no second start.
const LONG_PATH: Duration = Duration::from_millis(50);
const SMALL_WINDOW: u64 = 1_000;

/// The second start begins after so many round trips with neither a loss nor a queue.
const CALM_ROUNDS: u32 = 3;

/// The least window, as in BBR. quinn stays strictly below the window, so Cubic's two packets let only one leave, whose
/// acknowledgement the peer delays by 25 ms. A link with long packets starts at this window.
const PACKETS_MIN: u64 = 4;

/// Creates such controllers.
pub(super) struct CompoundConfig;

impl ControllerFactory for CompoundConfig {
    fn build(self: Arc<Self>, now: Instant, current_mtu: u16) -> Box<dyn Controller> {
        let cubic = Arc::<CubicConfig>::default().build(now, current_mtu);
        Box::new(Compound { cubic, headroom: Headroom::new(now, current_mtu), has_restarted: false })
    }
}

struct Compound {
    cubic: Box<dyn Controller>,
    headroom: Headroom,
    has_restarted: bool,
}

/// The second window.
#[derive(Debug, Clone)]
struct Headroom {
    window: u64,
    mtu: u64,
    round: Round,
    lossy_rounds: u32,
    /// Round trips since the last with a loss or a queue.
    calm_rounds: u32,
    bytes_since_loss: u64,
    /// When the latest packet that is acknowledged was sent.
    newest_sent: Instant,
    lately: Counts,
}

/// One round trip: it ends when a packet that was sent during it is acknowledged.
#[derive(Debug, Clone)]
struct Round {
    began: Instant,
    /// Not the mean, which late packets and delayed acknowledgements would raise.
    shortest: Duration,
    has_loss: bool,
    /// In bytes: how much of the window was used. quinn's `app_limited` does not tell, because it is also false while
    /// quinn paces or yields.
    acked: u64,
}

/// In bytes.
#[derive(Debug, Clone, Default)]
struct Counts {
    acked: u64,
    lost: u64,
    overtaken: u64,
}

impl Round {
    const fn new(began: Instant) -> Self {
        Self { began, shortest: Duration::MAX, has_loss: false, acked: 0 }
    }
}

impl Headroom {
    fn new(now: Instant, mtu: u16) -> Self {
        let (round, lately) = (Round::new(now), Counts::default());
        Self {
            window: 0,
            mtu: mtu.into(),
            round,
            lossy_rounds: 0,
            calm_rounds: 0,
            bytes_since_loss: 0,
            newest_sent: now,
            lately,
        }
    }

    fn note_ack(&mut self, now: Instant, sent: Instant, bytes: u64) {
        self.round.shortest = self.round.shortest.min(now.saturating_duration_since(sent));
        self.round.acked += bytes;
        self.bytes_since_loss += bytes;
        self.lately.acked += bytes;
        self.lately.overtaken += if sent < self.newest_sent { bytes } else { 0 };
        self.newest_sent = self.newest_sent.max(sent);
    }

    fn note_loss(&mut self, bytes: u64) {
        if std::mem::take(&mut self.bytes_since_loss) > CLEAN_AFTER * self.mtu {
            self.lossy_rounds = 0;
        }
        self.round.has_loss = true;
        self.lately.lost += bytes;
    }

    /// Whether a loss has ended slow start far below what the path seems to carry.
    fn is_start_cut_short(&self, base: Duration, cubic: u64) -> bool {
        self.lossy_rounds > 0 && self.calm_rounds >= CALM_ROUNDS && base >= LONG_PATH && cubic < SMALL_WINDOW * self.mtu
    }

    /// Adjusts the window if a round trip is over. `base` is the shortest that the path has ever had.
    fn end_round(&mut self, now: Instant, base: Duration, cubic: u64) {
        if self.newest_sent <= self.round.began {
            return;
        }
        let round = std::mem::replace(&mut self.round, Round::new(now));
        self.lossy_rounds = self.lossy_rounds.saturating_add(round.has_loss.into());
        let is_lossy = self.lossy_rounds >= LOSSY_AFTER && self.bytes_since_loss <= CLEAN_AFTER * self.mtu;
        let has_queue = round.shortest > base + QUEUE_MIN.min(base / 8);
        self.calm_rounds = if round.has_loss || has_queue { 0 } else { self.calm_rounds.saturating_add(1) };
        let Counts { acked, lost, overtaken } = self.lately;
        let one_in = if overtaken * OVERTAKEN_ONE_IN > acked { LOST_OR_LATE_ONE_IN } else { LOST_ONE_IN };
        let is_full = has_queue || lost * one_in > acked + lost;
        if round.has_loss && !is_lossy {
            // As Cubic does.
            self.window = self.window * 7 / 10;
        } else if is_full {
            self.window = self.window * 7 / 8;
        } else if is_lossy {
            // A window that is not used says nothing about the path, and must not grow (RFC 9002, 7.8).
            let raised = (self.window.max(cubic) * 9 / 8).min(2 * round.acked);
            self.window = self.window.max(raised);
        }
        if acked + lost > PACKETS_COUNTED * self.mtu {
            self.lately = Counts { acked: acked / 2, lost: lost / 2, overtaken: overtaken / 2 };
        }
    }
}

impl Controller for Compound {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.cubic.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.cubic.on_ack(now, sent, bytes, app_limited, rtt);
        self.headroom.note_ack(now, sent, bytes);
        self.headroom.end_round(now, rtt.min(), self.cubic.window());
        if !self.has_restarted && self.headroom.is_start_cut_short(rtt.min(), self.cubic.window()) {
            let mut config = CubicConfig::default();
            config.initial_window(self.cubic.window());
            self.cubic = Arc::new(config).build(now, self.headroom.mtu as u16);
            self.has_restarted = true;
        }
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, largest_acked: Option<u64>) {
        self.cubic.on_end_acks(now, in_flight, app_limited, largest_acked);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent_congestion: bool, lost_bytes: u64) {
        self.cubic.on_congestion_event(now, sent, is_persistent_congestion, lost_bytes);
        // Without lost bytes it is a router's mark (ECN), which is never chance.
        if is_persistent_congestion || lost_bytes == 0 {
            self.headroom = Headroom { mtu: self.headroom.mtu, ..Headroom::new(now, 0) };
        } else {
            self.headroom.note_loss(lost_bytes);
        }
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.cubic.on_mtu_update(new_mtu);
        self.headroom.mtu = new_mtu.into();
    }

    fn window(&self) -> u64 {
        self.cubic.window().max(self.headroom.window).max(PACKETS_MIN * self.headroom.mtu)
    }

    fn metrics(&self) -> ControllerMetrics {
        let mut metrics = self.cubic.metrics();
        metrics.congestion_window = self.window();
        metrics
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self { cubic: self.cubic.clone_box(), headroom: self.headroom.clone(), ..*self })
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: Duration = Duration::from_millis(10);
    const CUBIC: u64 = 10_000;

    /// The window after round trips that fill it, with at least 100 packets each. A span is: how many, their wait in a
    /// queue in ms, and the percentage that each loses.
    #[expect(clippy::disallowed_methods, reason = "quinn wants a moment, and any will do")]
    fn window_after(spans: &[(usize, u64, u64)]) -> u64 {
        let mut now = Instant::now();
        let mut headroom = Headroom::new(now, 1_000);
        for &(_, queue_ms, lost) in spans.iter().flat_map(|span| std::iter::repeat_n(span, span.0)) {
            let sent = now + Duration::from_micros(1);
            now = sent + BASE + Duration::from_millis(queue_ms);
            let hundredth = (headroom.window / 100).max(1_000);
            if lost > 0 {
                headroom.note_loss(lost * hundredth);
            }
            headroom.note_ack(now, sent, (100 - lost) * hundredth);
            headroom.end_round(now, BASE, CUBIC);
        }
        headroom.window
    }

    #[test]
    fn a_path_that_is_full_or_clean_gets_cubic_alone() {
        assert_eq!(window_after(&[(100, 5, 1)]), 0, "its losses come with a queue");
        assert_eq!(window_after(&[(100, 0, 10)]), 0, "it has no queue, and drops the excess");
        assert_eq!(window_after(&[(30, 0, 0), (3, 0, 1)].repeat(10)), 0, "its losses end when Cubic gives way");
    }

    #[test]
    fn the_window_grows_on_a_lossy_path_and_yields_to_a_queue() {
        let lossy = (40, 0, 1);
        assert!(window_after(&[lossy]) > 50 * CUBIC);
        assert!(window_after(&[lossy, (40, 5, 1)]) < CUBIC);
        assert!(window_after(&[lossy, (50, 0, 10)]) < CUBIC);
    }
}
