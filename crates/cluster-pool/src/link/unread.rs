//! Bounds the bytes that wait in those streams of a link which the application does not read.
//!
//! The transport does that for clients, and for members that share credit with this one. The rest of this file is for
//! the others, such as members of 0.9.0.
//!
//! A window for the whole connection would do that, but messages and requests would share it. Even streams that are
//! read at once could use it up, since a sender takes credit for all that it has queued. So each stream keeps its own
//! credit, and a link with many streams sweeps them: it measures the unread ones, and stops the oldest of those that do
//! not fit.
//!
//! The transport does not tell how much a stream holds, so a sweep moves up to one window into a buffer. The peer may
//! then send another: after a sweep, unread streams take at most twice the bound.
//!
//! A *window* is the transport's flow-control window of one stream. `buffered` wraps a receiving half, so that a
//! sweep can read ahead of the application.
//!
//! [`Link::limit_unread`] registers each receiving half that the application gets. The link's task in the pool calls
//! [`Link::sweep_unread`] in a loop. A sweep yields often, and the application may read meanwhile. So it holds no lock
//! across an await, and checks again that a stream is unread before it stops it.

mod buffered;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use cluster_transport::{CloseCode, RecvHalf};
use cluster_types::internal::sync::Mutex;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::Notify;
use tokio::task::yield_now;

use super::Link;
use buffered::Buffered;
pub(crate) use buffered::StreamRole;

/// The bound, in windows of a stream. A link with no more streams than this is never swept.
const WINDOWS_MAX: usize = 256;
/// The least bound, so that smaller windows allow more streams.
const BOUND_MIN: usize = 256 << 20;
/// A stream is unread if it holds data from one sweep to the next without a read.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// A sweep lets other tasks run after it has looked at so many streams.
const BATCH: usize = 64;
/// Reading ahead to the ends of streams does so after it has copied more bytes than this from one.
const LONG_COPY_LEN: usize = 64 << 10;

/// The receiving halves that the application has of one link.
#[derive(Debug, Default)]
pub(super) struct Unread {
    /// In the order of their opening. Locked for one change or copy.
    streams: Mutex<BTreeMap<u64, Weak<Mutex<Buffered>>>>,
    /// Notified when there are enough streams to need sweeps.
    crowded: Notify,
}

impl Link {
    /// Puts a stream of the application under the bound. `role` matters only to `release_ended_readers`.
    pub(super) fn limit_unread(&self, recv: Box<dyn RecvHalf>, role: StreamRole) -> Box<dyn RecvHalf> {
        let half = Arc::new(Mutex::new(Buffered::new(recv, role)));
        let mut streams = self.0.unread.streams.lock();
        let key = streams.last_key_value().map_or(0, |(last, _)| last + 1);
        streams.insert(key, Arc::downgrade(&half));
        let count = streams.len();
        drop(streams);
        if count == WINDOWS_MAX + 1 {
            self.0.unread.crowded.notify_one();
        }
        Box::new(LimitedRecv { link: self.clone(), key, half })
    }

    /// Drops the transport's halves that have nothing left to read, so that the handles of the application do not keep
    /// a draining link open.
    pub(super) fn release_ended_readers(&self) {
        let all: Vec<_> = self.0.unread.streams.lock().values().filter_map(Weak::upgrade).collect();
        for stream in all {
            stream.lock().release_if_ended();
        }
    }

    /// Reads ahead on every stream, so that one whose peer has sent all of it reaches its end. No more than a window
    /// can have arrived unread.
    pub(super) async fn read_ahead_to_ends(&self) {
        let all: Vec<_> = self.0.unread.streams.lock().values().cloned().collect();
        let len_max = self.connection().stream_window().saturating_add(1);
        for stream in &all {
            // Reading ahead copies, and must not keep the link's other work waiting.
            if stream.upgrade().is_some_and(|stream| stream.lock().read_ahead(len_max) > LONG_COPY_LEN) {
                yield_now().await;
            }
        }
    }

    /// Waits for the next sweep, and returns how many streams it has stopped. A client's are stopped by the
    /// transport. The pool only counts and logs that number, and drops this future only when the link ends.
    pub(crate) async fn sweep_unread(&self) -> u64 {
        if self.remote().client {
            return self.connection().aborted_streams().await;
        }
        let Unread { streams, crowded } = &self.0.unread;
        while streams.lock().len() <= WINDOWS_MAX {
            crowded.notified().await;
        }
        tokio::time::sleep(SWEEP_INTERVAL).await;
        if self.connection().shares_credit() {
            // Measuring a stream would look like reading it, and make its credit grow.
            return std::future::pending().await;
        }
        let all: Vec<_> = streams.lock().values().cloned().collect();
        stop_excess(&unread_among(&all).await, self.connection().stream_window()).await
    }
}

/// The unread streams, beginning with the one that has been so longest.
async fn unread_among(all: &[Weak<Mutex<Buffered>>]) -> Vec<Weak<Mutex<Buffered>>> {
    let mut unread = Vec::new();
    for batch in all.chunks(BATCH) {
        for stream in batch.iter().filter_map(Weak::upgrade) {
            let age = stream.lock().note_sweep();
            unread.extend(age.map(|age| (age, Arc::downgrade(&stream))));
        }
        yield_now().await;
    }
    unread.sort_by_key(|(age, _)| Reverse(*age));
    unread.into_iter().map(|(_, stream)| stream).collect()
}

/// Keeps the newest streams that fit, and returns how many others it has stopped. A stopped stream loses its data: the
/// peer sees the code `OVERLOADED`, and the application's next read fails with `QuotaExceeded`.
async fn stop_excess(unread: &[Weak<Mutex<Buffered>>], window: usize) -> u64 {
    let mut room = window.saturating_mul(WINDOWS_MAX).max(BOUND_MIN);
    if unread.len().saturating_mul(window) <= room {
        return 0;
    }
    // A stream within its fair share stays, however old it is: stopping it would free little.
    let share = room / unread.len();
    let mut large = Vec::new();
    for stream in unread.iter().filter_map(Weak::upgrade) {
        match measure(&stream, share + 1).await {
            len if len <= share => room -= len,
            _ => large.push(Arc::downgrade(&stream)),
        }
    }
    let mut stopped = 0;
    for stream in large.iter().rev().filter_map(Weak::upgrade) {
        match measure(&stream, window.min(room.saturating_add(1))).await {
            len if len <= room => room -= len,
            _ => stopped += u64::from(stream.lock().evict_if_unread()),
        }
    }
    stopped
}

/// Reads ahead until `len_max` bytes are buffered, and returns how many are, or 0 if the stream has been read during
/// the sweep. Callers pass one more than a limit, to learn whether the stream exceeds it.
async fn measure(stream: &Mutex<Buffered>, len_max: usize) -> usize {
    // Measuring copies, and must not keep the link's other work waiting.
    yield_now().await;
    stream.lock().unread_len(len_max)
}

/// The application's handle to a half that it shares with the sweeps.
struct LimitedRecv {
    link: Link,
    key: u64,
    /// Locked for one read or measurement.
    half: Arc<Mutex<Buffered>>,
}

impl Drop for LimitedRecv {
    fn drop(&mut self) {
        self.link.0.unread.streams.lock().remove(&self.key);
    }
}

impl AsyncRead for LimitedRecv {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.half.lock().poll_read(cx, buf)
    }
}

impl RecvHalf for LimitedRecv {
    fn stop(&mut self, code: CloseCode) {
        self.half.lock().stop(code);
    }
}
