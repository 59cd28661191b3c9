//! The two halves of a QUIC stream.

use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use quinn::{ReadError, RecvStream, SendStream, VarInt, WriteError};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::backlog::{Backlog, Reader};
use super::credit::{Credit, WriterCredit};
use super::transfer::Transfer;
use crate::quic::tasks::Mover;
use crate::transport::{Acknowledgement, CloseCode, RecvHalf, SendHalf, StreamEnded, StreamPriority};

/// More open halves than a link's lanes have.
const CROWD_MIN: usize = 24;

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
    stream: SendStream,
    ended: bool,
    /// Created on first use.
    stopped: Option<Stopped>,
    credit: Option<WriterCredit>,
    crowd: Crowd,
}

type Stopped = Pin<Box<dyn Future<Output = Result<Option<VarInt>, quinn::StoppedError>> + Send + Sync>>;

impl QuicSend {
    pub(super) fn new(stream: SendStream, crowd: &Crowd, credit: Option<&Credit>) -> Self {
        let credit = credit.map(|credit| credit.of_writer(stream.id()));
        Self { stream, ended: false, stopped: None, credit, crowd: crowd.clone() }
    }

    /// How many of `len` bytes our own credit allows. A stream that has ended may try all, and gets quinn's error.
    fn poll_allowed(&mut self, cx: &mut Context<'_>, len: usize) -> Poll<usize> {
        self.crowd.0.transfer.get().inspect(|transfer| transfer.prepare_write(&self.stream));
        match self.credit.as_mut().filter(|_| !self.ended).map(|credit| credit.poll_allowed(cx, len)) {
            Some(Poll::Pending) => self.poll_stopped(cx).map(|_| len),
            Some(allowed) => allowed,
            None => Poll::Ready(len),
        }
    }

    fn note_written(&mut self, len: usize) {
        self.credit.iter_mut().for_each(|credit| credit.note_written(len));
        self.crowd.0.transfer.get().inspect(|transfer| transfer.note_written(len));
    }
}

fn code_of(code: VarInt) -> CloseCode {
    CloseCode(u32::try_from(code.into_inner()).unwrap_or(u32::MAX))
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
        self.ended = true;
        // Fails only if the stream is already finished or reset, which is fine.
        let _ = self.stream.finish();
    }

    fn reset(&mut self, code: CloseCode) {
        self.ended = true;
        // As above.
        let _ = self.stream.reset(VarInt::from_u32(code.0));
    }

    fn poll_stopped(&mut self, cx: &mut Context<'_>) -> Poll<Option<CloseCode>> {
        let stopped = self.stopped.get_or_insert_with(|| Box::pin(self.stream.stopped()));
        let stopped = ready!(stopped.as_mut().poll(cx));
        // The future has completed: the next call needs a new one.
        self.stopped = None;
        Poll::Ready(stopped.ok().flatten().map(code_of))
    }

    fn acknowledgement(&self) -> Option<Acknowledgement> {
        let stopped = self.stream.stopped();
        Some(Box::pin(async { stopped.await.is_ok() }))
    }

    fn set_priority(&mut self, priority: StreamPriority) {
        // Fails only if the stream has ended.
        let _ = self.stream.set_priority(priority as i32 - StreamPriority::Request as i32);
    }

    fn poll_write_shared(&mut self, cx: &mut Context<'_>, bytes: &mut Bytes) -> Poll<io::Result<()>> {
        let mut part = [bytes.slice(..ready!(self.poll_allowed(cx, bytes.len())))];
        let written = ready!(pin!(self.stream.write_chunks(&mut part)).poll(cx)).map_err(unwritten)?.bytes;
        self.note_written(written);
        bytes.advance(written);
        Poll::Ready(Ok(()))
    }
}

fn unwritten(error: WriteError) -> io::Error {
    match error {
        WriteError::Stopped(code) => StreamEnded(code_of(code)).into(),
        // This side ended the stream: the connection may still be up.
        WriteError::ClosedStream => io::ErrorKind::BrokenPipe.into(),
        other => other.into(),
    }
}

impl AsyncWrite for QuicSend {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let allowed = ready!(self.poll_allowed(cx, bytes.len()));
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, &bytes[..allowed])).map_err(unwritten)?;
        self.note_written(written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_flush(Pin::new(&mut self.stream), cx)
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
}

impl AsyncRead for QuicRecv {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = ready!(match &mut self.source {
            Source::Quinn(stream) => stream.poll_read_buf(cx, buf),
            Source::Backlog(reader) => reader.poll_read(cx, buf),
        });
        self.ended |= read.is_err() || (buf.filled().len() == before && buf.remaining() > 0);
        Poll::Ready(read.map_err(|e| match e {
            ReadError::Reset(code) => StreamEnded(code_of(code)).into(),
            ReadError::ClosedStream => io::ErrorKind::BrokenPipe.into(),
            other => io::Error::from(other),
        }))
    }
}
