//! The streams of a link. A link counts as in use while either half of a stream exists. An error of the whole
//! connection marks the link as dead before the reader or writer sees it, so that the pool does not hand it out again.
//!
//! The transport's halves are wrapped for that in `WatchedSend` and `WatchedRecv`, which share one [`OpenStream`].
//!
//! `open.rs` creates these wrappers. Two guards adjust the same count without a stream: [`InUse`] adds one for a
//! request on the request lane, and [`IdleGuard`] takes one off for the lane itself. Each increment must be matched by
//! exactly one decrement, or the link never becomes idle, or is closed while in use.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fmt, io};

use bytes::Bytes;
use cluster_sites::planted;
use cluster_transport::internal::Acknowledgement;
use cluster_transport::{BiStream, CloseCode, RecvHalf, SendHalf, StreamPriority, stream_code};
use futures_util::FutureExt as _;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use super::Link;
use super::client_streams::StreamPermit;
use super::lifeline::LifelineState;

/// Any RAII guard, such as a permit or a lease, that is dropped with a link or a stream. Its type is erased, because it
/// belongs to a layer above.
pub(crate) struct AnyGuard(Box<dyn Send + Sync>);

impl AnyGuard {
    pub(crate) fn new(guard: impl Send + Sync + 'static) -> Self {
        Self(Box::new(guard))
    }
}

impl fmt::Debug for AnyGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AnyGuard").field(&size_of_val(&*self.0)).finish()
    }
}

/// One open stream, counted until both halves are dropped.
pub(super) struct OpenStream {
    link: Link,
    /// Dropped with the stream, after the stream was taken out of the count.
    _guard: Option<AnyGuard>,
}

impl OpenStream {
    pub(super) fn count(link: &Link, guard: Option<AnyGuard>) -> Arc<Self> {
        link.note_stream_opened();
        Arc::new(Self { link: link.clone(), _guard: guard })
    }

    pub(super) fn watch_send(
        self: &Arc<Self>,
        half: Box<dyn SendHalf>,
        permit: Option<StreamPermit>,
    ) -> Box<dyn SendHalf> {
        Box::new(WatchedSend { stream: Arc::clone(self), half, permit })
    }

    pub(super) fn watch_recv(
        self: &Arc<Self>,
        half: Box<dyn RecvHalf>,
        permit: Option<StreamPermit>,
    ) -> Box<dyn RecvHalf> {
        Box::new(WatchedRecv { stream: Arc::clone(self), half, permit })
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.link.note_stream_closed();
    }
}

/// Keeps a link in use while it exists, like a stream.
pub(crate) struct InUse<'a>(&'a Link);

impl Drop for InUse<'_> {
    fn drop(&mut self) {
        self.0.note_stream_closed();
    }
}

/// While this exists, one open stream of the link does not count as use. Drop it before the stream.
pub(crate) struct IdleGuard<'a>(&'a Link);

impl Drop for IdleGuard<'_> {
    fn drop(&mut self) {
        self.0.note_stream_opened();
    }
}

impl Link {
    pub(crate) fn in_use(&self) -> InUse<'_> {
        self.note_stream_opened();
        InUse(self)
    }

    /// The error of a stream whose link has ended. `seen` is the reason, unless a better one is known.
    pub(crate) fn error_of_end(&self, seen: &dyn fmt::Display) -> io::Error {
        let reason = match self.connection().closed().now_or_never() {
            _ if self.lifeline() == LifelineState::EndConfirmed => "its process has ended".to_owned(),
            Some(reason) => reason.to_string(),
            None => seen.to_string(),
        };
        io::Error::new(io::ErrorKind::NotConnected, format!("the link to {} has ended: {reason}", self.node()))
    }

    /// Excludes a stream that only waits for possible work from the count.
    pub(crate) fn set_aside(&self) -> IdleGuard<'_> {
        self.note_stream_closed();
        IdleGuard(self)
    }
}

/// A stream of a link. Dropping it unfinished tells the peer that it was cancelled. The halves can be used separately.
///
/// A writer waits once its reader is a window behind, which is 1 MiB by default. Among more than 64 streams to one
/// member it may wait after 32 KiB, so read while you write if the other side answers as it reads.
pub struct LinkStream {
    /// The sending half.
    pub send: Box<dyn SendHalf>,
    /// The receiving half.
    pub recv: Box<dyn RecvHalf>,
}

impl LinkStream {
    pub(super) fn new((send, recv): BiStream, counted: &Arc<OpenStream>, permit: Option<StreamPermit>) -> Self {
        Self { send: counted.watch_send(send, permit.clone()), recv: counted.watch_recv(recv, permit) }
    }

    /// Ends both directions with this code.
    pub(crate) fn end(mut self, code: CloseCode) {
        self.recv.stop(code);
        self.send.reset(code);
    }

    /// Splits the stream, receiving half first as in tokio. Each half may move to a task of its own; the stream is in
    /// use until both are dropped.
    #[must_use]
    pub fn into_split(self) -> (Box<dyn RecvHalf>, Box<dyn SendHalf>) {
        (self.recv, self.send)
    }
}

impl fmt::Debug for LinkStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LinkStream")
    }
}

impl AsyncRead for LinkStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.recv).poll_read(cx, buf)
    }
}

impl AsyncWrite for LinkStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.send).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.send).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.send).poll_shutdown(cx)
    }
}

/// A stream of a link on which only this side sends. Dropping it unfinished tells the peer that it was cancelled.
pub struct LinkSend {
    /// The sending half.
    pub half: Box<dyn SendHalf>,
}

impl fmt::Debug for LinkSend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LinkSend")
    }
}

/// A stream of a link on which only the peer sends.
pub struct LinkRecv {
    /// The receiving half.
    pub half: Box<dyn RecvHalf>,
}

impl fmt::Debug for LinkRecv {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LinkRecv")
    }
}

/// The purpose of a one-way stream, which the stream begins with. These bytes are listed in
/// `docs/dev/wire.md`. A new purpose takes the next first byte, and an arm in the pool's `serve_one_way`. Versions that
/// do not know it stop the stream with the code `UNSUPPORTED`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OneWay {
    /// A stream of the application, which owns all that follows.
    Users,
    /// The long answer to a request on the request lane. The requester gave each request there a number, and finds the
    /// waiting caller by it. A reply frame follows.
    Answer(u64),
}

impl OneWay {
    pub(super) fn encode(self) -> Vec<u8> {
        match self {
            Self::Users => vec![0],
            Self::Answer(number) => [&[1][..], &number.to_le_bytes()].concat(),
        }
    }

    /// `None` for a purpose of a later version, or a stream that was given up.
    pub(crate) async fn read(stream: &mut LinkRecv) -> Option<Self> {
        match stream.half.read_u8().await.ok()? {
            0 => Some(Self::Users),
            1 => stream.half.read_u64_le().await.ok().map(Self::Answer),
            _ => None,
        }
    }
}

/// A sending half that keeps its stream counted, and notices the end of the connection.
struct WatchedSend {
    stream: Arc<OpenStream>,
    half: Box<dyn SendHalf>,
    /// The permit of a client's stream to a handler, until this half has ended.
    permit: Option<StreamPermit>,
}

/// The same for a receiving half.
struct WatchedRecv {
    stream: Arc<OpenStream>,
    half: Box<dyn RecvHalf>,
    permit: Option<StreamPermit>,
}

/// Passes a result on, and marks the link as dead if it is an error of the whole connection. That error then
/// names the peer and the reason.
///
/// The contract of `SendHalf` and `RecvHalf` reserves the kind `NotConnected` for that, and the conformance tests of
/// transports check it.
fn note_if_dead<T>(link: &Link, outcome: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
    if let Poll::Ready(Err(error)) = &outcome
        && error.kind() == io::ErrorKind::NotConnected
        && stream_code(error).is_none()
    {
        link.end();
        return Poll::Ready(Err(link.error_of_end(&cluster_identity::internal::display_chain(error))));
    }
    outcome
}

impl Drop for WatchedSend {
    fn drop(&mut self) {
        // Only a planted bug finishes the half here. Otherwise the transport resets a half that is dropped unfinished.
        if planted!(CancelLooksComplete) {
            self.half.finish();
        }
    }
}

impl AsyncWrite for WatchedSend {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut *self.half).poll_write(cx, bytes);
        note_if_dead(&self.stream.link, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut *self.half).poll_flush(cx);
        note_if_dead(&self.stream.link, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.permit = None;
        // There is no error to note: in the QUIC and in-memory transports, this only calls `finish` and cannot fail.
        Pin::new(&mut *self.half).poll_shutdown(cx)
    }
}

impl SendHalf for WatchedSend {
    fn finish(&mut self) {
        self.half.finish();
        self.permit = None;
    }

    fn reset(&mut self, code: CloseCode) {
        self.half.reset(code);
        self.permit = None;
    }

    fn poll_stopped(&mut self, cx: &mut Context<'_>) -> Poll<Option<CloseCode>> {
        // `None` stands both for complete delivery and for the end of the connection, so it cannot mark the link as
        // dead.
        self.half.poll_stopped(cx)
    }

    fn acknowledgement(&self) -> Option<Acknowledgement> {
        self.half.acknowledgement()
    }

    fn set_priority(&mut self, priority: StreamPriority) {
        self.half.set_priority(priority);
    }

    fn avoid_carrier(&mut self) {
        self.half.avoid_carrier();
    }

    fn share_credit(&mut self) {
        self.half.share_credit();
    }

    fn poll_write_shared(&mut self, cx: &mut Context<'_>, bytes: &mut Bytes) -> Poll<io::Result<()>> {
        note_if_dead(&self.stream.link, self.half.poll_write_shared(cx, bytes))
    }
}

impl AsyncRead for WatchedRecv {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let room = buf.remaining();
        let read = Pin::new(&mut *self.half).poll_read(cx, buf);
        // A read that fills none of its room has met the end of the stream, or an error.
        if read.is_ready() && room > 0 && buf.remaining() == room {
            self.permit = None;
        }
        note_if_dead(&self.stream.link, read)
    }
}

impl RecvHalf for WatchedRecv {
    fn stop(&mut self, code: CloseCode) {
        self.half.stop(code);
        self.permit = None;
    }

    fn allow_abort(&mut self) {
        self.half.allow_abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::recorded::of_0_9_0;

    #[test]
    fn a_one_way_stream_begins_as_in_0_9_0() {
        assert_eq!(OneWay::Users.encode(), of_0_9_0("one-way stream of the application"));
        assert_eq!(OneWay::Answer(7).encode(), of_0_9_0("one-way stream of an answer"));
    }
}
