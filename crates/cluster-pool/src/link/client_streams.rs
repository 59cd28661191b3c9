//! Keeps a client to [`CLIENT_STREAMS_MAX`] streams to handlers on a link. The server grants that many beyond its
//! reserve, so the client's requests always find a stream.
//!
//! A stream takes a [`StreamPermit`] before it is opened, and frees it when both its halves have ended. The application
//! may hold the halves for much longer, for example to start many short downloads and read them afterwards. A receiving
//! half ends only when it is read to its end, so while a stream waits for a permit, the link reads ahead on the others.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_transport::ConnectionError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::Link;

/// How many streams to handlers a client may have open on one link. A server cannot tell its clients another number.
pub(super) const CLIENT_STREAMS_MAX: usize = 100;

/// The pause before a link reads ahead doubles from the first of these to the second. Most waits are those of a burst
/// of short calls, and are over before the first.
const READ_AHEAD_PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(100));

/// A link warns, once, when no permit has become free for this long.
const WARN_AFTER: Duration = Duration::from_secs(1);

/// A stream's part of the limit. Each half holds a clone until it has ended.
pub(crate) type StreamPermit = Arc<OwnedSemaphorePermit>;

/// The permits of a client's link.
#[derive(Debug)]
pub(super) struct ClientStreams {
    permits: Arc<Semaphore>,
    /// Held by the one waiting stream that reads ahead for all.
    reading_ahead: Semaphore,
    has_warned: AtomicBool,
}

impl ClientStreams {
    pub(super) fn new() -> Self {
        let permits = Arc::new(Semaphore::new(CLIENT_STREAMS_MAX));
        Self { permits, reading_ahead: Semaphore::new(1), has_warned: AtomicBool::new(false) }
    }

    pub(super) fn is_full(&self) -> bool {
        self.permits.available_permits() == 0
    }
}

impl Link {
    pub(crate) fn try_stream_permit(&self) -> Option<StreamPermit> {
        Arc::clone(&self.credit().client_streams.as_ref()?.permits).try_acquire_owned().ok().map(Arc::new)
    }

    /// Waits for a permit, first come, first served. Returns `None` for a member, which needs none.
    pub(crate) async fn stream_permit(&self) -> Result<Option<StreamPermit>, ConnectionError> {
        let Some(streams) = &self.credit().client_streams else { return Ok(None) };
        if let Some(permit) = self.try_stream_permit() {
            return Ok(Some(permit));
        }
        let waited = async {
            tokio::select! {
                biased;
                permit = Arc::clone(&streams.permits).acquire_owned() => Ok(permit.expect("nobody closes it")),
                error = self.closed() => Err(error),
                never = self.free_ended_permits(streams) => match never {},
            }
        };
        // Boxed, so that the futures of streams that do not wait stay small.
        Box::pin(waited).await.map(|permit| Some(Arc::new(permit)))
    }

    async fn free_ended_permits(&self, streams: &ClientStreams) -> Infallible {
        let _only = streams.reading_ahead.acquire().await;
        let (began, mut pause) = (Instant::now(), READ_AHEAD_PAUSES.0);
        loop {
            tokio::time::sleep(pause).await;
            pause = READ_AHEAD_PAUSES.1.min(2 * pause);
            self.read_ahead_to_ends().await;
            if began.elapsed() >= WARN_AFTER && !streams.has_warned.swap(true, Ordering::Relaxed) {
                tracing::warn!(target: "cluster_pool::client", peer = %self.node(), limit = CLIENT_STREAMS_MAX, "new streams and gRPC calls wait, because this connection has as many open as a client may: end some, add servers, or raise `ConnectionConfig::connections_per_host`");
            }
        }
    }
}
