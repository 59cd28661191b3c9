//! A wrapper around each congestion controller, for what quinn offers no other way to do: following a
//! connection's batches and its bytes in flight, and letting its close frame pass a full window.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quinn_proto::RttEstimator;
use quinn_proto::congestion::{Controller, ControllerFactory, ControllerMetrics};

use super::offload::Offload;
use super::socket::outbox;

/// quinn neither limits nor paces a connection with this window.
const UNLIMITED: u64 = 1 << 32;

/// Opens the window of a connection that is about to close. While stream data waits, quinn holds the close frame back
/// with it, and no acknowledgement frees the window any more. The peer would then wait for its idle timeout.
pub(super) fn note_closing(connection: &quinn::Connection) {
    if let Some(observed) = copy_of(connection) {
        observed.is_closing.store(true, Ordering::Relaxed);
    }
}

/// A copy of the wrapped controller.
pub(super) fn inner_of(connection: &quinn::Connection) -> Option<Box<dyn Controller>> {
    copy_of(connection).map(|observed| observed.inner)
}

fn copy_of(connection: &quinn::Connection) -> Option<Box<Observed>> {
    connection.congestion_state().into_any().downcast().ok()
}

/// Creates the wrapped controllers.
pub(super) struct ObservedConfig {
    pub(super) inner: Arc<dyn ControllerFactory + Send + Sync>,
    pub(super) initial_rtt: Duration,
}

impl ControllerFactory for ObservedConfig {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let (inner, offload) = (Arc::clone(&self.inner).build(now, mtu), Offload::new(now, self.initial_rtt));
        Box::new(Observed { inner, offload, mtu, last_packet_number: 0, in_flight: 0, is_closing: Arc::default() })
    }
}

struct Observed {
    inner: Box<dyn Controller>,
    offload: Offload,
    mtu: u16,
    last_packet_number: u64,
    /// As of the latest acknowledgement, and all that was sent since.
    in_flight: u64,
    /// Shared by all copies.
    is_closing: Arc<AtomicBool>,
}

impl Controller for Observed {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        // Two loss probes are shorter than one jumbo frame, so the length alone does not show every batch.
        let has_several = bytes > u64::from(self.mtu) || last_packet_number > self.last_packet_number + 1;
        self.last_packet_number = last_packet_number;
        self.offload.prepare_send(now, bytes, has_several);
        self.in_flight += bytes;
        outbox::note_in_flight(self.in_flight);
        self.inner.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.offload.rtt = rtt.get();
        self.offload.handle_ack(now, sent, bytes);
        // A window that is not used says nothing about the path, and must not grow (RFC 9002, 7.8).
        self.inner.on_ack(now, sent, bytes, app_limited || outbox::is_held_back(), rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, largest_acked: Option<u64>) {
        self.in_flight = in_flight;
        self.inner.on_end_acks(now, in_flight, app_limited, largest_acked);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent_congestion: bool, lost_bytes: u64) {
        self.inner.on_congestion_event(now, sent, is_persistent_congestion, lost_bytes);
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.mtu = new_mtu;
        self.inner.on_mtu_update(new_mtu);
    }

    fn window(&self) -> u64 {
        if self.is_closing.load(Ordering::Relaxed) { UNLIMITED } else { self.inner.window() }
    }

    fn metrics(&self) -> ControllerMetrics {
        self.inner.metrics()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self {
            inner: self.inner.clone_box(),
            offload: self.offload.clone(),
            is_closing: Arc::clone(&self.is_closing),
            ..*self
        })
    }

    fn initial_window(&self) -> u64 {
        self.inner.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
