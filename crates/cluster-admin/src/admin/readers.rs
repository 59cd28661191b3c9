//! Keeps readers of streams and of many keys out of everyone else's way.
//!
//! One thread answers all requests, also those that keep a lock alive, so long answers are built on another. Each
//! address or socket has its own places and builds one answer at a time: its readers delay only each other.
//!
//! A reader is an open stream of `/events` or `/kv/watch`, or a request to `/kv` with an answer above 128 KiB, in which
//! each key counts as 256 bytes more than its size. Health probes, locks and smaller reads never wait for a reader.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use axum::http::StatusCode;
use futures_util::stream::{self, Stream, StreamExt as _};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::answers::{Answer, Refused};

/// Concurrent readers: well below the connections that a server admits.
pub(super) const READERS: usize = 32;

/// The readers at one address or socket, or the remote clients of one role.
#[derive(Debug, Clone)]
pub(super) struct Readers {
    places: Arc<Semaphore>,
    turn: Arc<Semaphore>,
}

impl Readers {
    pub(super) fn new() -> Self {
        Self { places: Arc::new(Semaphore::new(READERS)), turn: Arc::new(Semaphore::new(1)) }
    }

    /// A place for one more reader.
    pub(super) fn admit(&self) -> Answer<OwnedSemaphorePermit> {
        Arc::clone(&self.places).try_acquire_owned().map_err(|_full| {
            let words = format!(
                "{READERS} clients are already streaming events or keys here: more would leave no room for other requests"
            );
            Refused::new(StatusCode::SERVICE_UNAVAILABLE, words)
        })
    }

    /// Does the work on another thread, after that of earlier readers. `None` if the process is ending.
    pub(super) async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let turn = Arc::clone(&self.turn).acquire_owned().await.ok()?;
        let done = tokio::task::spawn_blocking(move || {
            // The work goes on if its reader hangs up, so it keeps the turn itself.
            let _turn = turn;
            work()
        });
        done.await.ok()
    }

    /// The same for each poll of a stream. While the stream waits, it has neither a thread nor the turn.
    pub(super) fn compute_each<S>(self, items: S) -> impl Stream<Item = S::Item>
    where
        S: Stream<Item: Send> + Send + Unpin + 'static,
    {
        stream::unfold((self, items), async |(readers, mut items)| {
            let woken = Arc::new(Woken(Notify::new()));
            loop {
                let waker = Waker::from(Arc::clone(&woken));
                match readers.compute(move || (items.poll_next_unpin(&mut Context::from_waker(&waker)), items)).await? {
                    (Poll::Ready(item), rest) => return Some((item?, (readers, rest))),
                    (Poll::Pending, rest) => items = rest,
                }
                woken.0.notified().await;
            }
        })
    }
}

struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::time::Duration;

    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_busy_stream_holds_up_only_the_readers_beside_it() {
        let readers = Readers::new();
        let (release, released) = std::sync::mpsc::sync_channel(1);
        let blocking = stream::repeat_with(move || released.recv_timeout(Duration::from_secs(30)));
        let mut busy = pin!(readers.clone().compute_each(blocking));
        assert_eq!(busy.next().now_or_never(), None, "this thread is free");
        assert_eq!(readers.turn.available_permits(), 0);
        assert_eq!(Readers::new().compute(|| "elsewhere").await, Some("elsewhere"));
        release.send(7).unwrap();
        assert_eq!(busy.next().await, Some(Ok(7)));
        assert_eq!(readers.turn.available_permits(), 1);
    }
}
