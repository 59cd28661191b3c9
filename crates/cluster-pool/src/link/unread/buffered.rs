//! A receiving half that can be read ahead of the application, to learn how much it holds.
//!
//! The application reads the buffered bytes first, and then the stream, so it notices nothing unless a sweep *evicts*
//! the stream: it is stopped, and further reads fail.
//!
//! The parent module keeps each [`Buffered`] behind a mutex. Reading ahead must never lose or reorder bytes, nor hide
//! the stream's end or its error.

use std::collections::VecDeque;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use cluster_transport::{CloseCode, RecvHalf, StreamEnded, stream_code};
use tokio::io::ReadBuf;

/// The bytes that are read ahead at a time.
const CHUNK_LEN: usize = 16 << 10;

const EVICTED: &str = "the stream was stopped here: it was not read, and the unread streams of its link held too much \
                       memory; read or drop each stream";

/// Which end of a stream the application has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamRole {
    /// It has opened the stream.
    Opener,
    /// The peer has opened the stream, and a handler serves it.
    Handler,
}

pub(super) struct Buffered {
    /// `None` once it is released.
    half: Option<Box<dyn RecvHalf>>,
    role: StreamRole,
    /// The code with which the peer has reset it.
    reset: Option<CloseCode>,
    /// Any other error that has ended it.
    failure: Option<(io::ErrorKind, String)>,
    /// The bytes that were read ahead, the oldest first.
    chunks: VecDeque<Bytes>,
    /// The bytes in `chunks`.
    len: usize,
    rest: Rest,
    /// The sweeps that have found data since the last read.
    sweeps: u64,
    /// The transport wakes only the task that polled last, so a sweep polls with the application's waker.
    reader: Waker,
}

/// What follows the bytes that were read ahead.
enum Rest {
    Open,
    /// The stream has ended, or the application has stopped it. An error that a read ahead has met is kept until the
    /// application has seen it. Later reads go to `poll_half` again.
    Ended(Option<io::Error>),
    Evicted,
}

impl Buffered {
    pub(super) fn new(half: Box<dyn RecvHalf>, role: StreamRole) -> Self {
        Self {
            half: Some(half),
            role,
            reset: None,
            failure: None,
            chunks: VecDeque::new(),
            len: 0,
            rest: Rest::Open,
            sweeps: 0,
            reader: Waker::noop().clone(),
        }
    }

    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.sweeps = 0;
        if let Some(chunk) = self.chunks.front_mut() {
            let taken = chunk.split_to(chunk.len().min(buf.remaining()));
            if chunk.is_empty() {
                self.chunks.pop_front();
            }
            self.len -= taken.len();
            buf.put_slice(&taken);
            return Poll::Ready(Ok(()));
        }
        let error = match &mut self.rest {
            Rest::Open => None,
            Rest::Ended(error) => error.take(),
            Rest::Evicted => Some(io::Error::new(io::ErrorKind::QuotaExceeded, EVICTED)),
        };
        if let Some(error) = error {
            return Poll::Ready(Err(error));
        }
        self.reader.clone_from(cx.waker());
        self.poll_half(cx, buf)
    }

    /// Reads from the transport's half. An error is repeated here, because the transport may follow it with a clean end.
    fn poll_half(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Some(code) = self.reset {
            return Poll::Ready(Err(StreamEnded(code).into()));
        }
        if let Some((kind, words)) = &self.failure {
            return Poll::Ready(Err(io::Error::new(*kind, words.clone())));
        }
        let Some(half) = &mut self.half else { return Poll::Ready(Ok(())) };
        let read = Pin::new(&mut **half).poll_read(cx, buf);
        if let Poll::Ready(Err(error)) = &read {
            self.reset = stream_code(error);
            self.failure = self.reset.is_none().then(|| (error.kind(), error.to_string()));
        }
        read
    }

    /// Drops the half if it has ended and all has been read. A handler's half is dropped only after a reset: if the
    /// stream was finished, the handler may still be working on what it read, and the link must stay open for that.
    pub(super) fn release_if_ended(&mut self) {
        self.read_ahead(1);
        let is_finished = matches!(self.rest, Rest::Ended(None) | Rest::Evicted) && self.role == StreamRole::Opener;
        if self.len == 0 && (self.reset.is_some() || is_finished) {
            self.half = None;
        }
    }

    /// Tells the peer to send no more, and discards what was read ahead. An earlier end or eviction stays in `rest`.
    pub(super) fn stop(&mut self, code: CloseCode) {
        if let Some(half) = &mut self.half {
            half.stop(code);
        }
        self.chunks = VecDeque::new();
        self.len = 0;
        if matches!(self.rest, Rest::Open) {
            self.rest = Rest::Ended(None);
        }
    }

    /// Counts a sweep. If the stream is unread, returns for how many sweeps it has held data.
    pub(super) fn note_sweep(&mut self) -> Option<u64> {
        self.read_ahead(1);
        self.sweeps += u64::from(self.len > 0);
        self.is_unread().then_some(self.sweeps)
    }

    /// Reads ahead until `len_max` bytes are buffered, and returns how many are. 0 unless the stream is unread.
    pub(super) fn unread_len(&mut self, len_max: usize) -> usize {
        if !self.is_unread() {
            return 0;
        }
        self.read_ahead(len_max);
        self.len
    }

    /// Returns whether the stream was stopped. No reader needs waking: the data has done that.
    pub(super) fn evict_if_unread(&mut self) -> bool {
        let is_unread = self.is_unread();
        if is_unread {
            self.rest = Rest::Evicted;
            self.stop(CloseCode::OVERLOADED);
        }
        is_unread
    }

    /// Whether it has held data through two sweeps without a read.
    const fn is_unread(&self) -> bool {
        self.len > 0 && self.sweeps > 1
    }

    /// Moves what has arrived into `chunks`, until they hold `len_max` bytes. It never waits, and returns how many
    /// bytes it has moved.
    pub(super) fn read_ahead(&mut self, len_max: usize) -> usize {
        let before = self.len;
        let mut space = [MaybeUninit::uninit(); CHUNK_LEN];
        let reader = self.reader.clone();
        while self.len < len_max && matches!(self.rest, Rest::Open) {
            let mut buf = ReadBuf::uninit(&mut space[..CHUNK_LEN.min(len_max - self.len)]);
            match self.poll_half(&mut Context::from_waker(&reader), &mut buf) {
                Poll::Pending => break,
                Poll::Ready(Ok(())) if !buf.filled().is_empty() => {
                    self.len += buf.filled().len();
                    self.chunks.push_back(Bytes::copy_from_slice(buf.filled()));
                }
                Poll::Ready(end) => self.rest = Rest::Ended(end.err()),
            }
        }
        self.len - before
    }
}
