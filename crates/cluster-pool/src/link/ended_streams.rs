//! Lets a link drain although the application still holds streams that the peer has ended.
//!
//! A stream counts as open while one of its halves exists, so a forgotten handle would keep the link open for ever. The
//! application therefore gets only shared handles. While the link drains, a half with nothing left to read or write is
//! dropped, and its handle keeps the result. The sending halves are shared here, and the receiving ones in
//! [`super::unread`].
//!
//! The router and the peers call [`Link::wrap_for_application`] before they hand out a stream. The pool's drain task
//! calls [`Link::release_ended`] in each round. To *release* a half is to drop the transport's half behind the handle.
//! The handle must then answer as that half would have.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, MutexGuard, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use cluster_transport::{CloseCode, SendHalf, StreamEnded, StreamPriority};
use cluster_types::internal::sync::Mutex;
use slab::Slab;
use tokio::io::AsyncWrite;

use super::unread::StreamRole;
use super::{Link, LinkStream};

/// The sending halves that the application has of one link. Locked for one change or copy.
#[derive(Debug, Default)]
pub(super) struct Writers(Mutex<Slab<Weak<Mutex<Writer>>>>);

impl Link {
    /// Prepares a stream for the application, which may keep it for as long as it likes.
    pub(crate) fn wrap_for_application(&self, stream: LinkStream, role: StreamRole) -> LinkStream {
        let LinkStream { send, mut recv } = stream;
        recv.allow_abort();
        LinkStream { send: self.wrap_send_for_application(send), recv: self.limit_unread(recv, role) }
    }

    pub(crate) fn wrap_send_for_application(&self, mut send: Box<dyn SendHalf>) -> Box<dyn SendHalf> {
        send.share_credit();
        let writer = Arc::new(Mutex::new(Writer { half: Ok(self.follow_finish(send)), waker: Waker::noop().clone() }));
        let key = self.0.writers.0.lock().insert(Arc::downgrade(&writer));
        Box::new(SharedSend { link: self.clone(), key, writer })
    }

    /// Releases the halves that have ended.
    pub(crate) fn release_ended(&self) {
        let writers: Vec<_> = self.0.writers.0.lock().iter().filter_map(|(_, writer)| writer.upgrade()).collect();
        for writer in writers {
            writer.lock().release_if_ended();
        }
        self.release_ended_readers();
    }
}

struct Writer {
    /// The transport's half, or `Err` once it is released. The error has the code with which the peer has stopped the
    /// stream, or `None` if it ended without one.
    half: Result<Box<dyn SendHalf>, Option<CloseCode>>,
    /// The transport wakes only the task that polled last, so a check polls with the application's waker.
    waker: Waker,
}

impl Writer {
    fn release_if_ended(&mut self) {
        if let Ok(half) = &mut self.half
            && let Poll::Ready(code) = half.poll_stopped(&mut Context::from_waker(&self.waker))
        {
            self.half = Err(code);
            self.waker.wake_by_ref();
        }
    }

    /// The half, or the error that a write gets after its release.
    fn open(&mut self) -> io::Result<&mut dyn SendHalf> {
        match &mut self.half {
            Ok(half) => Ok(&mut **half),
            Err(Some(code)) => Err(StreamEnded(*code).into()),
            Err(None) => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }
}

/// The application's handle to a half that it shares with its link.
struct SharedSend {
    link: Link,
    /// Its entry in the link's `Writers`.
    key: usize,
    /// Locked for one write or check.
    writer: Arc<Mutex<Writer>>,
}

impl SharedSend {
    /// Locks the half, and remembers the application's waker.
    fn polled(&self, cx: &Context<'_>) -> MutexGuard<'_, Writer> {
        let mut writer = self.writer.lock();
        writer.waker.clone_from(cx.waker());
        writer
    }

    /// Acts on the half, unless it is released. It records no waker, so it suits only calls that never wait. In the
    /// QUIC and in-memory transports, those include flush and shutdown.
    fn if_open<T>(&self, act: impl FnOnce(&mut dyn SendHalf) -> T) -> Option<T> {
        self.writer.lock().open().ok().map(act)
    }
}

impl Drop for SharedSend {
    fn drop(&mut self) {
        self.link.0.writers.0.lock().remove(self.key);
    }
}

impl AsyncWrite for SharedSend {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(self.polled(cx).open()?).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.if_open(|half| Pin::new(half).poll_flush(cx)).unwrap_or(Poll::Ready(Ok(())))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.if_open(|half| Pin::new(half).poll_shutdown(cx)).unwrap_or(Poll::Ready(Ok(())))
    }
}

impl SendHalf for SharedSend {
    fn finish(&mut self) {
        self.if_open(|half| half.finish());
    }

    fn reset(&mut self, code: CloseCode) {
        self.if_open(|half| half.reset(code));
    }

    fn poll_stopped(&mut self, cx: &mut Context<'_>) -> Poll<Option<CloseCode>> {
        self.polled(cx).half.as_mut().map_or_else(|code| Poll::Ready(*code), |half| half.poll_stopped(cx))
    }

    fn set_priority(&mut self, priority: StreamPriority) {
        self.if_open(|half| half.set_priority(priority));
    }

    fn poll_write_shared(&mut self, cx: &mut Context<'_>, bytes: &mut Bytes) -> Poll<io::Result<()>> {
        self.polled(cx).open()?.poll_write_shared(cx, bytes)
    }
}
