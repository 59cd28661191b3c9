//! The two halves of a QUIC stream.

use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use quinn::{RecvStream, SendStream, VarInt, WriteError};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::backlog::{Backlog, Reader};
use super::carrier::{Carrier, LARGE_LEN, READ_TO_END, Route, Write};
use super::credit::WriterCredit;
use super::joining::{Joiner, SHORT_LEN};
use super::stream_errors::{code_of, read_error, write_error};
use super::transfer::Transfer;
use crate::quic::tasks::Mover;
use crate::transport::{Acknowledgement, CloseCode, RecvHalf, SendHalf, StreamPriority};

/// More open halves than a link's lanes have.
const CROWD_MIN: usize = 24;

/// A stream begins to join its writes after so many short ones. Most streams have fewer, and are spared the cost.
const JOIN_AFTER: u8 = 16;

/// What the halves of a connection share. Each open half has a clone, which counts it.
#[derive(Debug, Clone)]
pub(super) struct Crowd(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    task: Option<Mover>,
    transfer: OnceLock<Transfer>,
}

impl Crowd {
    pub(super) fn new(task: Option<Mover>) -> Self {
        Self(Arc::new(Shared { task, transfer: OnceLock::new() }))
    }

    /// Makes the halves those of a large transfer.
    pub(super) fn carry(&self, start: impl FnOnce() -> Transfer) {
        self.0.transfer.get_or_init(start);
    }

    /// Among many streams, others are likely to finish at the same time.
    fn note_finish(&self) {
        if let Some(task) = &self.0.task
            && Arc::strong_count(&self.0) >= CROWD_MIN
        {
            task.go_last();
        }
    }
}

/// quinn finishes a stream that is dropped, which makes a cancelled message look complete. This wrapper resets the
/// stream instead, unless it was finished.
pub(super) struct QuicSend {
    sink: Sink,
    /// Counted until the stream joins its writes.
    short_writes: u8,
    ended: bool,
    /// Created on first use.
    stopped: Option<Stopped>,
    credit: Option<WriterCredit>,
    crowd: Crowd,
    backlog: Option<Arc<Backlog>>,
    carrying: Carrying,
}

/// What decides whether a write goes to the link's [carrier](super::carrier).
#[derive(Debug, Default)]
struct Carrying {
    stream: u64,
    priority: StreamPriority,
    is_avoided: bool,
    /// Whether the last write was carried, so that the peer may not have it yet.
    is_carried: bool,
    /// The bytes that have gone to quinn.
    position: u64,
    /// The last turn of the connection with a write, and the bytes written in it.
    burst: (u64, usize),
    /// The last turn in which a carried write has seen that the stream has not failed, or 0.
    checked_turn: u64,
}

impl Carrying {
    /// Whether a write is worth carrying. Nothing of high priority is, because it could not pass what TCP holds.
    fn is_large(&mut self, turn: u64, len: usize) -> bool {
        if self.burst.0 != turn {
            self.burst = (turn, 0);
        }
        self.burst.1 + len >= LARGE_LEN && !self.is_avoided && self.priority != StreamPriority::High
    }
}

enum Sink {
    Quinn(SendStream),
    /// The backlog is that of the half.
    Joiner(Arc<Joiner>, Arc<Backlog>),
    /// Only while the stream moves from the first to the second.
    Moving,
}

impl Sink {
    fn with_stream<T>(&self, act: impl FnOnce(&SendStream) -> T) -> T {
        match self {
            Self::Quinn(stream) => act(stream),
            Self::Joiner(joiner, _) => joiner.with_stream(act),
            Self::Moving => unreachable!("nothing runs during the move"),
        }
    }
}

type Stopped = Pin<Box<dyn Future<Output = Result<Option<VarInt>, quinn::StoppedError>> + Send + Sync>>;

impl QuicSend {
    pub(super) fn new(stream: SendStream, crowd: &Crowd, backlog: Option<&Arc<Backlog>>) -> Self {
        let credit = backlog.and_then(|backlog| backlog.credit.as_ref()).map(|credit| credit.of_writer(stream.id()));
        let carrying = Carrying { stream: stream.id().into(), ..Carrying::default() };
        let (sink, crowd, backlog) = (Sink::Quinn(stream), crowd.clone(), backlog.cloned());
        Self { sink, short_writes: 0, ended: false, stopped: None, credit, crowd, backlog, carrying }
    }

    /// How many of `len` bytes our own credit allows. A stream that has ended may try all, and gets quinn's error.
    fn poll_allowed(&mut self, cx: &mut Context<'_>, len: usize) -> Poll<usize> {
        let credit = self.backlog.as_ref().and_then(|backlog| backlog.credit.as_ref()).filter(|_| !self.ended);
        match credit.zip(self.credit.as_mut()).map(|(credit, writer)| credit.poll_allowed(writer, cx, len)) {
            Some(Poll::Pending) => self.poll_stopped(cx).map(|_| len),
            Some(allowed) => allowed,
            None => Poll::Ready(len),
        }
    }

    /// Writes the front of `bytes`, which need not be copied if they are `shared` too.
    fn poll_write_front(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &[u8],
        shared: Option<&Bytes>,
    ) -> Poll<io::Result<usize>> {
        let backlog = self.backlog.as_ref().filter(|backlog| backlog.carrier.is_some());
        let is_large = backlog.is_some_and(|backlog| self.carrying.is_large(backlog.joining.turn(), bytes.len()));
        let mut bytes = &bytes[..ready!(self.poll_allowed(cx, bytes.len()))];
        if is_large && self.carrying.position == 0 {
            // Only QUIC data makes the peer accept a stream.
            if self.carrier().is_some_and(|carrier| carrier.is_open()) {
                bytes = &bytes[..bytes.len().min(1)];
            }
        } else if (is_large || self.carrying.is_carried)
            && let Route::Carried(len) = ready!(self.poll_carry(cx, bytes, is_large)).map_err(write_error)?
        {
            self.credit.iter_mut().for_each(|credit| credit.note_written(len));
            return Poll::Ready(Ok(len));
        }
        if let Some(transfer) = self.crowd.0.transfer.get() {
            self.sink.with_stream(|stream| transfer.prepare_write(stream));
        }
        let written = ready!(match (&mut self.sink, shared) {
            (Sink::Quinn(stream), None) => Pin::new(stream).poll_write(cx, bytes),
            (Sink::Quinn(stream), Some(shared)) => {
                let mut part = [shared.slice_ref(bytes)];
                pin!(stream.write_chunks(&mut part)).poll(cx).map_ok(|written| written.bytes)
            }
            (Sink::Joiner(joiner, backlog), _) => joiner.poll_write(cx, &backlog.joining, bytes, shared),
            (Sink::Moving, _) => unreachable!("nothing runs during the move"),
        })
        .map_err(write_error)?;
        self.note_written(written);
        if is_large && let Some(carrier) = self.carrier() {
            carrier.note_demand(written);
        }
        Poll::Ready(Ok(written))
    }

    fn carrier(&self) -> Option<&Arc<Carrier>> {
        self.backlog.as_ref()?.carrier.as_ref()
    }

    /// Offers a write to the carrier. It fails as one to quinn would.
    fn poll_carry(&mut self, cx: &mut Context<'_>, bytes: &[u8], is_large: bool) -> Poll<Result<Route, WriteError>> {
        if self.ended {
            return Poll::Ready(Err(WriteError::ClosedStream));
        }
        // Only the connection's task can learn of a failure, so one look in each turn is enough.
        if std::mem::replace(&mut self.carrying.checked_turn, self.carrying.burst.0) != self.carrying.burst.0 {
            self.check_stopped(cx)?;
        }
        let Some(carrier) = self.carrier() else {
            return Poll::Ready(Ok(Route::Direct));
        };
        if bytes.is_empty() {
            return Poll::Ready(Ok(Route::Carried(0)));
        }
        let Carrying { stream, position, priority, .. } = self.carrying;
        let Poll::Ready(route) = carrier.route(cx, Write { stream, position, priority, is_large, bytes }) else {
            self.check_stopped(cx)?;
            return Poll::Pending;
        };
        self.carrying.is_carried = route != Route::Direct;
        Poll::Ready(Ok(route))
    }

    /// Fails if the stream has, and otherwise wakes the writer when it does.
    fn check_stopped(&mut self, cx: &mut Context<'_>) -> Result<(), WriteError> {
        let Poll::Ready(stopped) = self.poll_stop_code(cx) else { return Ok(()) };
        self.carrying.checked_turn = 0;
        Err(stopped?.map_or(WriteError::ClosedStream, WriteError::Stopped))
    }

    fn poll_stop_code(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<VarInt>, quinn::StoppedError>> {
        let stopped = self.stopped.get_or_insert_with(|| self.sink.with_stream(stopped_of));
        let stopped = ready!(stopped.as_mut().poll(cx));
        // The future has completed: the next call needs a new one.
        self.stopped = None;
        Poll::Ready(stopped)
    }

    /// Shares the stream with the connection's task.
    fn begin_joining(&mut self) {
        let Some(backlog) = &self.backlog else { return };
        self.sink = match std::mem::replace(&mut self.sink, Sink::Moving) {
            Sink::Quinn(stream) => Sink::Joiner(Joiner::new(stream, &backlog.joining), Arc::clone(backlog)),
            other => other,
        };
    }

    /// Ends a stream whose last write was carried. Its QUIC half must stay open until the peer has all records.
    fn finish_carried(&mut self) {
        self.begin_joining();
        if let Sink::Joiner(joiner, backlog) = &self.sink {
            joiner.await_carrier();
            if !backlog.carrier.as_ref().is_some_and(|carrier| carrier.finish(self.carrying.stream, joiner)) {
                joiner.finish_carried(&backlog.joining);
            }
        }
    }

    /// Notes bytes that have gone to quinn.
    fn note_written(&mut self, len: usize) {
        self.carrying.position += len as u64;
        self.carrying.burst.1 += len;
        self.credit.iter_mut().for_each(|credit| credit.note_written(len));
        self.crowd.0.transfer.get().inspect(|transfer| transfer.note_written(len));
        if len < SHORT_LEN && self.short_writes < JOIN_AFTER {
            self.short_writes += 1;
            if self.short_writes == JOIN_AFTER {
                self.begin_joining();
            }
        }
    }
}

fn stopped_of(stream: &SendStream) -> Stopped {
    Box::pin(stream.stopped())
}

impl Drop for QuicSend {
    fn drop(&mut self) {
        if !self.ended {
            self.reset(CloseCode::CANCELLED);
        }
    }
}

impl SendHalf for QuicSend {
    fn finish(&mut self) {
        self.crowd.note_finish();
        let had_ended = std::mem::replace(&mut self.ended, true);
        if self.carrying.is_carried {
            if !had_ended {
                self.finish_carried();
            }
            return;
        }
        match &mut self.sink {
            // Fails only if the stream is already finished or reset, which is fine.
            Sink::Quinn(stream) => drop(stream.finish()),
            Sink::Joiner(joiner, backlog) => joiner.finish(&backlog.joining),
            Sink::Moving => {}
        }
    }

    fn reset(&mut self, code: CloseCode) {
        self.ended = true;
        if self.carrying.is_carried
            && let Some(carrier) = self.carrier()
        {
            carrier.reset(self.carrying.stream);
        }
        match &mut self.sink {
            // As above.
            Sink::Quinn(stream) => drop(stream.reset(VarInt::from_u32(code.0))),
            Sink::Joiner(joiner, backlog) => joiner.reset(&backlog.joining, VarInt::from_u32(code.0)),
            Sink::Moving => {}
        }
    }

    fn poll_stopped(&mut self, cx: &mut Context<'_>) -> Poll<Option<CloseCode>> {
        let code = ready!(self.poll_stop_code(cx)).ok().flatten();
        Poll::Ready(code.filter(|code| code.into_inner() != READ_TO_END).map(code_of))
    }

    fn acknowledgement(&self) -> Option<Acknowledgement> {
        Some(self.sink.with_stream(|stream| -> Acknowledgement {
            let stopped = stream.stopped();
            Box::pin(async { stopped.await.is_ok() })
        }))
    }

    fn set_priority(&mut self, priority: StreamPriority) {
        self.carrying.priority = priority;
        // Fails only if the stream has ended.
        let _ = self.sink.with_stream(|stream| stream.set_priority(priority as i32 - StreamPriority::Request as i32));
    }

    fn avoid_carrier(&mut self) {
        self.carrying.is_avoided = true;
    }

    fn share_credit(&mut self) {
        if self.backlog.as_ref().is_some_and(|backlog| backlog.is_between_members()) {
            self.credit.iter_mut().for_each(WriterCredit::share);
        }
    }

    fn poll_write_shared(&mut self, cx: &mut Context<'_>, bytes: &mut Bytes) -> Poll<io::Result<()>> {
        let written = ready!(self.poll_write_front(cx, bytes, Some(bytes)))?;
        bytes.advance(written);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for QuicSend {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_front(cx, bytes, None)
    }

    /// What is written leaves by itself.
    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.finish();
        Poll::Ready(Ok(()))
    }
}

/// If it is dropped before its end, the peer is told to stop sending.
#[derive(Debug)]
pub(super) struct QuicRecv {
    source: Source,
    _crowd: Crowd,
    ended: bool,
}

#[derive(Debug)]
enum Source {
    Quinn(RecvStream),
    Backlog(Arc<Reader>),
}

impl QuicRecv {
    pub(super) fn new(stream: RecvStream, crowd: &Crowd, backlog: Option<&Arc<Backlog>>) -> Self {
        let source = match backlog {
            Some(backlog) => Source::Backlog(Reader::new(stream, backlog)),
            None => Source::Quinn(stream),
        };
        Self { source, _crowd: crowd.clone(), ended: false }
    }
}

impl Drop for QuicRecv {
    fn drop(&mut self) {
        if !self.ended {
            self.stop(CloseCode::CANCELLED);
        }
    }
}

impl RecvHalf for QuicRecv {
    fn stop(&mut self, code: CloseCode) {
        self.ended = true;
        match &mut self.source {
            // Fails only if the stream has already ended.
            Source::Quinn(stream) => drop(stream.stop(VarInt::from_u32(code.0))),
            Source::Backlog(reader) => reader.stop(VarInt::from_u32(code.0)),
        }
    }

    fn allow_abort(&mut self) {
        if let Source::Backlog(reader) = &self.source {
            reader.allow_abort();
        }
    }
}

impl AsyncRead for QuicRecv {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = ready!(match &mut self.source {
            Source::Quinn(stream) => stream.poll_read_buf(cx, buf).map_err(read_error),
            Source::Backlog(reader) => reader.poll_read(cx, buf),
        });
        self.ended |= read.is_err() || (buf.filled().len() == before && buf.remaining() > 0);
        Poll::Ready(read)
    }
}
