//! How a link that carries user data ends without losing any: announced, acknowledged, then closed, like GOAWAY in
//! HTTP/2 and HTTP/3.
//!
//! A close can overtake the last data on either side, and the sender of a request could not tell whether it arrived. So
//! a link that is about to end accepts nothing new, and says so. Each side reports how many streams it has opened, how
//! many of the other side's it has seen, and whether any is open. When none is open and the numbers match on both
//! sides, nothing is in flight in either direction, and the link is closed.
//!
//! This file has the counts and the rule, and the pool's `tasks/drain.rs` sends the reports, which may be lost or
//! reordered. Control links are not drained, so they may open streams while they wind down.
//!
//! The rule is safe only if a stream is counted as opened before it can exist, and as seen only after it counts as
//! open. `open.rs` keeps that order. A later version may append to the bytes of a report.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use bytes::Bytes;
use cluster_transport::{CloseCode, ConnectionError, LinkClass};
use cluster_types::internal::sync::Mutex;
use tokio::sync::Notify;

use super::Link;
use super::stripes::STRIPES;

/// One side's report on a link that is about to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StreamCounts {
    /// Streams that it has opened. It opens no more, except for long answers to requests that are in flight.
    opened: u64,
    /// Streams of the other side that it has seen.
    seen: u64,
    /// Whether no stream is open there, whichever side opened it.
    idle: bool,
}

/// Its length in a datagram, in bytes.
const LEN: usize = 17;

impl StreamCounts {
    /// The datagram for this report. `kind` is its first byte, which tells it from heartbeats.
    pub(crate) fn encode(self, kind: u8) -> Bytes {
        let mut bytes = Vec::with_capacity(1 + LEN);
        bytes.push(kind);
        bytes.extend_from_slice(&self.opened.to_le_bytes());
        bytes.extend_from_slice(&self.seen.to_le_bytes());
        bytes.push(u8::from(self.idle));
        Bytes::from(bytes)
    }

    /// Decodes what follows the kind. Later versions may add to it.
    pub(crate) fn decode(body: &[u8]) -> Option<Self> {
        let (opened, rest) = body.split_first_chunk()?;
        let (seen, rest) = rest.split_first_chunk()?;
        Some(Self { opened: u64::from_le_bytes(*opened), seen: u64::from_le_bytes(*seen), idle: *rest.first()? != 0 })
    }

    /// Whether two sides with these reports have nothing in flight.
    const fn settles(self, other: Self) -> bool {
        self.idle && other.idle && self.opened == other.seen && other.opened == self.seen
    }
}

/// The state of a link's end.
#[derive(Debug, Default)]
pub(super) struct Drain {
    /// The streams that this side has opened or is opening, since the link came up.
    opened: AtomicU64,
    /// The streams of the other side that this one has accepted.
    seen: AtomicU64,
    /// The other side's last report. Locked only for a copy.
    peer_report: Mutex<Option<StreamCounts>>,
    /// Notified when a report arrives.
    report_received: Notify,
    /// Whether this side's last report had an open stream. If the link then ends unsettled, the pool counts a
    /// stream that may have lost data.
    was_busy: AtomicBool,
    /// The code that the link is closed with.
    code: AtomicU32,
}

impl Drain {
    /// Counts a stream that is about to be opened. If that fails, `note_unopened` takes it back.
    fn note_opened(&self) {
        self.opened.fetch_add(1, Ordering::AcqRel);
    }

    fn note_unopened(&self) {
        self.opened.fetch_sub(1, Ordering::AcqRel);
    }

    pub(super) fn note_seen(&self) {
        self.seen.fetch_add(1, Ordering::AcqRel);
    }

    /// The first code other than `DONE` is kept. `DONE` is 0, the initial value.
    fn set_code(&self, code: CloseCode) {
        let _ = self.code.compare_exchange(CloseCode::DONE.0, code.0, Ordering::AcqRel, Ordering::Acquire);
    }

    fn code(&self) -> CloseCode {
        CloseCode(self.code.load(Ordering::Acquire))
    }

    /// Streams opened here, and streams seen from the other side.
    pub(super) fn streams(&self) -> (u64, u64) {
        (self.opened.load(Ordering::Acquire), self.seen.load(Ordering::Acquire))
    }

    fn own_report(&self, idle: bool) -> StreamCounts {
        self.was_busy.store(!idle, Ordering::Release);
        let (opened, seen) = self.streams();
        StreamCounts { opened, seen, idle }
    }

    fn note_report(&self, report: StreamCounts) {
        *self.peer_report.lock() = Some(report);
        self.report_received.notify_one();
    }

    async fn report_received(&self) {
        self.report_received.notified().await;
    }

    /// Whether nothing is in flight any more, given this side's report.
    fn is_settled(&self, own: StreamCounts) -> bool {
        self.peer_report.lock().is_some_and(|peer_report| own.settles(peer_report))
    }
}

impl Link {
    /// Accepts nothing new from now on. A link that carries user data is closed with this code once nothing is in
    /// flight on it in either direction.
    pub(crate) fn wind_down(&self, code: CloseCode) {
        self.0.drain.set_code(code);
        self.0.winding_down.cancel();
    }

    pub(crate) fn drain_report(&self) -> StreamCounts {
        self.0.drain.own_report(self.active_streams() == 0)
    }

    /// Whether the link was winding down with open streams when it was last looked at.
    pub(crate) fn was_busy_draining(&self) -> bool {
        self.0.drain.was_busy.load(Ordering::Acquire)
    }

    /// Notes the other side's report, and winds this side down too.
    pub(crate) fn note_drain(&self, report: StreamCounts) {
        // A bulk link carries only one transfer, which needs `STRIPES` streams. The other side opens no more, so with
        // fewer it will never be complete. On other links, this does nothing.
        if report.opened < STRIPES as u64 {
            self.abandon_transfer(CloseCode::CANCELLED);
        }
        self.0.drain.note_report(report);
        self.wind_down(CloseCode::DONE);
    }

    /// Waits for the other side's next report.
    pub(crate) async fn drain_report_received(&self) {
        self.0.drain.report_received().await;
    }

    /// Closes the link if nothing is in flight any more. Returns whether that was so.
    pub(crate) fn close_if_drained(&self) -> bool {
        let settled = self.0.drain.is_settled(self.drain_report());
        if settled {
            // The peer is done with every stream, so none counts as cut, even if its acknowledgement is still on its
            // way.
            self.0.unacknowledged.clear();
            self.close(self.0.drain.code());
        }
        settled
    }

    /// The code that the pool closes the link with, also when the peer stays silent.
    pub(crate) fn drain_code(&self) -> CloseCode {
        self.0.drain.code()
    }

    /// Begins to open a stream, unless the link is winding down. The stream is counted before that check, so that any
    /// count taken after the announcement includes it.
    pub(super) fn begin_stream(&self) -> Result<PendingOpen<'_>, ConnectionError> {
        let opening = PendingOpen::new(&self.0.drain);
        if self.is_winding_down() && self.class() != LinkClass::Control {
            return Err(ConnectionError::ClosedHere { code: CloseCode::DRAINING });
        }
        Ok(opening)
    }
}

/// A stream that is being opened, and whether that has succeeded. If not, dropping this takes it out of the count.
pub(super) struct PendingOpen<'a>(&'a Drain, bool);

impl<'a> PendingOpen<'a> {
    pub(super) fn new(drain: &'a Drain) -> Self {
        drain.note_opened();
        Self(drain, false)
    }

    pub(super) fn done(mut self) {
        self.1 = true;
    }
}

impl Drop for PendingOpen<'_> {
    fn drop(&mut self) {
        if !self.1 {
            self.0.note_unopened();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_link_is_settled_when_both_sides_have_seen_all_and_none_is_open() {
        let told = |opened, seen, idle| StreamCounts { opened, seen, idle };
        assert!(told(3, 1, true).settles(told(1, 3, true)));
        for (own, peer_report) in [
            (told(3, 1, true), told(1, 3, false)),
            (told(3, 1, false), told(1, 3, true)),
            // One stream of this side is still on its way, or one of the other side.
            (told(3, 1, true), told(1, 2, true)),
            (told(3, 1, true), told(2, 3, true)),
        ] {
            assert!(!own.settles(peer_report) && !peer_report.settles(own), "{own:?} {peer_report:?}");
        }
    }

    #[test]
    fn a_report_has_the_bytes_of_0_9_0() {
        let counts = StreamCounts { opened: 3, seen: 1, idle: true };
        let recorded = crate::wire::recorded::of_0_9_0("drain");
        assert_eq!(counts.encode(3), recorded);
        assert_eq!(StreamCounts::decode(&recorded[1..]), Some(counts));
    }

    proptest! {
        #[test]
        fn stream_counts_round_trip_and_decoding_never_panics(opened: u64, seen: u64, idle: bool, later: Vec<u8>) {
            let told = StreamCounts { opened, seen, idle };
            let bytes = [&told.encode(3)[1..], &later].concat();
            prop_assert_eq!(StreamCounts::decode(&bytes), Some(told));
            prop_assert!(StreamCounts::decode(&bytes[..LEN - 1]).is_none());
            let _ = StreamCounts::decode(&later);
        }
    }
}
