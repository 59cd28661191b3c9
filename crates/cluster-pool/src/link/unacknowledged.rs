//! Tracks the streams that the application has finished, until the peer has acknowledged all of their data.
//!
//! Finishing only queues the data, and the application may drop the stream at once. A shutdown must wait for that data,
//! or report the stream as *cut*. Nothing else needs to know, so the acknowledgements are polled only now and then, and
//! wake no task until a shutdown waits.
//!
//! An [`Acknowledgement`] is a future of the transport: `true` means that nothing of the stream was lost, and `false`
//! that the connection ended first.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::{fmt, io};

use bytes::Bytes;
use cluster_transport::internal::Acknowledgement;
use cluster_transport::{CloseCode, SendHalf, StreamPriority};
use cluster_types::internal::sync::Mutex;
use tokio::io::AsyncWrite;

use super::Link;

/// The list is pruned when it has doubled, and grown by this many.
const PRUNE_AFTER: usize = 8;

/// The finished streams of one link. Locked for one change, or one poll of each.
#[derive(Default)]
pub(super) struct Unacknowledged(Mutex<Streams>);

#[derive(Default)]
struct Streams {
    /// By a number of this list, with which a half removes its entry if it is reset.
    unacknowledged: BTreeMap<u64, Acknowledgement>,
    /// The last number given out.
    numbers: u64,
    /// The length at which the next addition prunes the list.
    prune_at: usize,
    /// How many the end of the connection has cut.
    cut: usize,
    /// The waker of a shutdown that waits. The transport wakes only the task that polled last, so every poll uses it.
    waker: Option<Waker>,
}

impl fmt::Debug for Unacknowledged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Unacknowledged")
    }
}

impl Streams {
    /// Removes the streams that have been acknowledged or cut.
    fn prune(&mut self) {
        let cx = &mut Context::from_waker(self.waker.as_ref().unwrap_or(Waker::noop()));
        self.unacknowledged.retain(|_, acknowledgement| {
            let polled = acknowledgement.as_mut().poll(cx);
            self.cut += usize::from(polled == Poll::Ready(false));
            polled.is_pending()
        });
        self.prune_at = 2 * self.unacknowledged.len() + PRUNE_AFTER;
    }

    fn wake(&self) {
        self.waker.iter().for_each(Waker::wake_by_ref);
    }
}

impl Unacknowledged {
    fn add(&self, acknowledgement: Acknowledgement) -> u64 {
        let mut streams = self.0.lock();
        if streams.unacknowledged.len() >= streams.prune_at {
            streams.prune();
        }
        streams.numbers += 1;
        let number = streams.numbers;
        streams.unacknowledged.insert(number, acknowledgement);
        streams.wake();
        number
    }

    fn remove(&self, number: u64) {
        let mut streams = self.0.lock();
        streams.unacknowledged.remove(&number);
        streams.wake();
    }

    /// Forgets all streams without counting them as cut. A drain calls this once the peer has said that it is done with
    /// every stream, which can overtake its acknowledgements.
    pub(super) fn clear(&self) {
        let mut streams = self.0.lock();
        streams.unacknowledged.clear();
        streams.wake();
    }
}

impl Link {
    /// Follows a sending half of the application from when it is finished.
    pub(super) fn follow_finish(&self, half: Box<dyn SendHalf>) -> Box<dyn SendHalf> {
        Box::new(FollowedSend { link: self.clone(), half, phase: Phase::Open })
    }

    /// Waits until every finished stream has been acknowledged or cut.
    pub(crate) async fn acknowledged(&self) {
        std::future::poll_fn(|cx| {
            let mut streams = self.0.unacknowledged.0.lock();
            streams.waker = Some(cx.waker().clone());
            streams.prune();
            if streams.unacknowledged.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// How many finished streams were not acknowledged. Call it only after the link has ended, because it counts those
    /// that are still pending as cut.
    pub(crate) fn cut_streams(&self) -> usize {
        let mut streams = self.0.unacknowledged.0.lock();
        streams.prune();
        streams.cut + streams.unacknowledged.len()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    /// With its number in the list. It is `None` if the transport gives no acknowledgements: then no shutdown waits for
    /// the stream, and it never counts as cut.
    Finished(Option<u64>),
    Reset,
}

/// A sending half that enters the list when it is finished, and leaves it if it is reset afterwards.
struct FollowedSend {
    link: Link,
    half: Box<dyn SendHalf>,
    phase: Phase,
}

impl FollowedSend {
    fn note_finish(&mut self) {
        if self.phase == Phase::Open {
            self.phase = Phase::Finished(self.half.acknowledgement().map(|it| self.link.0.unacknowledged.add(it)));
        }
    }
}

impl AsyncWrite for FollowedSend {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.half).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.half).poll_flush(cx)
    }

    /// A shutdown of the half finishes it, like `finish`.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.half).poll_shutdown(cx).map_ok(|()| self.note_finish())
    }
}

impl SendHalf for FollowedSend {
    fn finish(&mut self) {
        self.half.finish();
        self.note_finish();
    }

    fn reset(&mut self, code: CloseCode) {
        self.half.reset(code);
        if let Phase::Finished(Some(number)) = std::mem::replace(&mut self.phase, Phase::Reset) {
            self.link.0.unacknowledged.remove(number);
        }
    }

    fn poll_stopped(&mut self, cx: &mut Context<'_>) -> Poll<Option<CloseCode>> {
        self.half.poll_stopped(cx)
    }

    fn set_priority(&mut self, priority: StreamPriority) {
        self.half.set_priority(priority);
    }

    fn poll_write_shared(&mut self, cx: &mut Context<'_>, bytes: &mut Bytes) -> Poll<io::Result<()>> {
        self.half.poll_write_shared(cx, bytes)
    }
}
