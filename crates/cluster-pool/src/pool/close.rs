//! Graceful shutdown: takes the pool through the phases of [`super::shutdown`], and waits between them.
//!
//! A QUIC close discards what is unsent, and can overtake what is in flight. So [`ConnectionPool::close`] drains, waits
//! for open streams and for the acknowledgement of finished ones, and only then stops the tasks and closes the
//! transport. Last, it gives the close frames time to leave.
//!
//! The order of the steps is what keeps data from being lost, and each wait in `close` must stay under a timeout.
//! `owner.rs` repeats the last steps for a pool that is dropped.
//!
//! Control links are not waited for. The private functions that wait have no timeout of their own, apart from the last
//! step of `flush`: their callers set it.

use std::time::Duration;

use cluster_sites::planted;
use cluster_transport::CloseCode;

use super::ConnectionPool;
use super::internal::PoolInternals;
use super::shared::Shared;
use crate::link::Link;

/// How long peers have to confirm that they have received everything, in addition to four round trips.
const FLUSH_GRACE: Duration = Duration::from_millis(20);
/// The most that this may be in all.
const FLUSH_GRACE_MAX: Duration = Duration::from_millis(500);

/// How long connections have to send their close frames on a path without latency: three probe timeouts.
const CLOSE_WAIT_MIN: Duration = Duration::from_millis(150);
/// The most that they get on the longest path.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(1);

/// How far that wait may go beyond the caller's timeout.
const CLOSE_WAIT_LATE: Duration = Duration::from_millis(200);

impl ConnectionPool {
    /// Whether the pool accepts no new work.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.0.shutdown.is_draining()
    }

    /// Like [`drain`](Self::drain), but this side may still dial data links, for the calls of handlers that are running.
    /// Returns when the work on the present links has ended.
    ///
    /// # Cancel safety
    /// Safe: the pool goes on draining.
    pub async fn drain_inbound(&self) {
        self.0.shutdown.drain_inbound();
        self.0.streams_ended().await;
    }

    /// Accepts no new work: hellos tell it to peers, dials fail, and users of a link learn it from
    /// [`Link::winding_down`].
    pub fn drain(&self) {
        self.0.shutdown.drain();
    }

    /// Drains, waits up to `timeout` for open streams and for the data of finished ones, then closes every link and the
    /// transport. Returns whether everything ended by itself in time, and no finished stream was cut. Telling the peers
    /// may take 0.2 s beyond `timeout`.
    ///
    /// A later call finds nothing left to close, and does not repeat the result of the first. If calls overlap, the
    /// timeout that ends first closes the links.
    ///
    /// # Cancel safety
    /// Safe, but what is still open stays open until the next call.
    pub async fn close(&self, timeout: Duration) -> bool {
        let cut_before = self.cut_streams();
        self.drain();
        let shared = &self.0;
        // tokio's timer takes a timeout that would overflow the clock.
        let deadline = tokio::time::sleep(timeout).deadline();
        let drained = tokio::time::timeout_at(deadline, shared.users_are_done()).await.is_ok();
        let close_wait = shared.close_wait();
        // Each task now ends, and closes its link.
        shared.shutdown.stop();
        shared.transport.close(CloseCode::SHUTDOWN);
        shared.tasks.close();
        let ended = tokio::time::timeout_at(deadline, shared.tasks.wait()).await.is_ok();
        // `wait_idle` returns once the close frames are sent. Without them, peers would wait for their idle timeout.
        let left = deadline.saturating_duration_since(tokio::time::Instant::now()) + CLOSE_WAIT_LATE;
        let _ = tokio::time::timeout(close_wait.min(left), shared.transport.wait_idle()).await;
        // Frees the address, although handles of the pool may remain.
        shared.transport.release();
        drained && ended && self.cut_streams() == cut_before
    }
}

impl Shared {
    /// Waits until no data link that is winding down has an open stream, and no handler has outlived its caller.
    async fn streams_ended(&self) {
        let is_busy = |link: &Link| link.is_winding_down() && !link.is_dead() && link.active_streams() > 0;
        while let Some(busy) = self.open.of_users().into_iter().find(is_busy) {
            tokio::select! {
                biased;
                () = busy.wait_idle() => {}
                // The link has ended, and its streams with it, even if handles to them remain.
                _over = busy.closed() => {}
            }
        }
        self.finisher.idle().await;
    }

    /// Waits until no data link has an open stream, then until the last data has arrived: a close frame would overtake
    /// it.
    async fn users_are_done(&self) {
        // Between requests, a request lane does not count as open until its task has seen the drain, so `flush` can
        // miss one that holds unsent replies.
        let is_answering = |link: &Link| !link.is_dead() && link.is_answering();
        self.flush().await;
        while self.open.of_users().iter().any(is_answering) {
            self.flush().await;
        }
    }

    /// Waits for open streams, for acknowledgements, and briefly for the links to close by themselves.
    async fn flush(&self) {
        self.streams_ended().await;
        let links = self.open.of_users();
        for link in links.iter().filter(|_| !planted!(CutsFinishedStreams)) {
            link.acknowledged().await;
        }
        let Some(rtt) = links.iter().map(Link::rtt).max() else { return };
        // Links close by themselves when both sides are done. A peer that does not answer is not waited for.
        let closed = async {
            for link in &links {
                link.closed().await;
            }
        };
        let _all_or_late = tokio::time::timeout((4 * rtt + FLUSH_GRACE).min(FLUSH_GRACE_MAX), closed).await;
    }

    /// How long connections have to send their close frame, and to repeat it to peers that have not received it: three
    /// probe timeouts (RFC 9000, 10.2) on the longest path. quinn may take seconds after an abandoned dial, and is not
    /// waited for.
    pub(super) fn close_wait(&self) -> Duration {
        let longest = self.open.all().iter().map(Link::rtt).max().unwrap_or_default();
        (CLOSE_WAIT_MIN + 8 * longest).min(CLOSE_WAIT_MAX)
    }
}
