//! One direction of a stream within a process: ordered bytes, an end, and the ways in which either side can give up.
//! Two of them connect a node to itself, and the nodes of an in-memory transport to each other.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::{fmt, io};

use cluster_types::internal::sync::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{BiStream, CloseCode, RecvHalf, SendHalf, StreamEnded};

/// How far a writer may be ahead of its reader, like a stream's window in production.
const WINDOW: usize = 256 * 1024;

#[derive(Debug, Default)]
struct State {
    bytes: VecDeque<u8>,
    finished: bool,
    reset: Option<CloseCode>,
    stopped: Option<CloseCode>,
    /// The connection has ended.
    dead: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
    watcher: Option<Waker>,
}

impl State {
    fn wake_all(&mut self) {
        [&mut self.reader, &mut self.writer, &mut self.watcher]
            .into_iter()
            .filter_map(Option::take)
            .for_each(Waker::wake);
    }
}

/// One direction of a stream. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Pipe(
    /// Locked for one read or write.
    Arc<Mutex<State>>,
);

impl Pipe {
    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.0.lock();
        change(&mut state);
        state.wake_all();
    }

    /// Ends the connection: both sides get an error.
    pub fn kill(&self) {
        self.change(|state| state.dead = true);
    }

    /// Whether no more data can follow.
    #[must_use]
    pub fn is_over(&self) -> bool {
        let state = self.0.lock();
        state.dead || state.reset.is_some() || (state.finished && state.bytes.is_empty()) || state.stopped.is_some()
    }
}

fn dead() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the connection is closed")
}

/// Runs when the stream is first written to, finished or reset: the peer sees the stream from then on.
pub type Announce = Box<dyn FnOnce() + Send + Sync>;

/// Held as long as the stream is in use. When it is dropped, the peer may open another stream.
pub type Credit = Arc<dyn Send + Sync>;

/// The sending half of a [`Pipe`].
pub struct PipeSend {
    pipe: Pipe,
    announce: Option<Announce>,
    ended: bool,
    _credit: Option<Credit>,
}

impl PipeSend {
    /// Writes into `pipe`. `announce` runs when the stream is first used; `credit` is dropped with this half.
    #[must_use]
    pub const fn new(pipe: Pipe, announce: Option<Announce>, credit: Option<Credit>) -> Self {
        Self { pipe, announce, ended: false, _credit: credit }
    }

    fn announce(&mut self) {
        if let Some(announce) = self.announce.take() {
            announce();
        }
    }
}

impl fmt::Debug for PipeSend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PipeSend").field(&self.pipe).finish()
    }
}

impl SendHalf for PipeSend {
    fn finish(&mut self) {
        self.announce();
        self.ended = true;
        self.pipe.change(|state| state.finished = true);
    }

    fn reset(&mut self, code: CloseCode) {
        self.announce();
        self.ended = true;
        self.pipe.change(|state| {
            if !(state.finished && state.bytes.is_empty()) {
                state.reset.get_or_insert(code);
                state.bytes.clear();
            }
        });
    }

    fn poll_stopped(&mut self, cx: &mut Context<'_>) -> Poll<Option<CloseCode>> {
        let mut state = self.pipe.0.lock();
        if let Some(code) = state.stopped {
            return Poll::Ready(Some(code));
        }
        if state.dead || (state.finished && state.bytes.is_empty()) {
            return Poll::Ready(None);
        }
        state.watcher = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl AsyncWrite for PipeSend {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.announce();
        let mut state = self.pipe.0.lock();
        if state.dead {
            return Poll::Ready(Err(dead()));
        }
        if let Some(code) = state.stopped {
            return Poll::Ready(Err(StreamEnded(code).into()));
        }
        if state.finished || state.reset.is_some() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let len = bytes.len().min(WINDOW.saturating_sub(state.bytes.len()));
        if len == 0 && !bytes.is_empty() {
            state.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        state.bytes.extend(&bytes[..len]);
        if let Some(reader) = state.reader.take() {
            reader.wake();
        }
        Poll::Ready(Ok(len))
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.finish();
        Poll::Ready(Ok(()))
    }
}

impl Drop for PipeSend {
    fn drop(&mut self) {
        // The peer never saw a stream that was not used.
        if !self.ended && self.announce.is_none() {
            self.reset(CloseCode::CANCELLED);
        }
    }
}

/// The receiving half of a [`Pipe`].
pub struct PipeRecv {
    pipe: Pipe,
    ended: bool,
    _credit: Option<Credit>,
}

impl PipeRecv {
    /// Reads from `pipe`; `credit` is dropped with this half.
    #[must_use]
    pub const fn new(pipe: Pipe, credit: Option<Credit>) -> Self {
        Self { pipe, ended: false, _credit: credit }
    }
}

impl fmt::Debug for PipeRecv {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PipeRecv").field(&self.pipe).finish()
    }
}

impl RecvHalf for PipeRecv {
    fn stop(&mut self, code: CloseCode) {
        self.ended = true;
        self.pipe.change(|state| {
            if !state.finished || !state.bytes.is_empty() {
                state.stopped.get_or_insert(code);
            }
            state.bytes.clear();
        });
    }
}

impl AsyncRead for PipeRecv {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut state = self.pipe.0.lock();
        let ended = if state.dead {
            Err(dead())
        } else if let Some(code) = state.reset {
            Err(StreamEnded(code).into())
        } else if !state.bytes.is_empty() {
            let len = state.bytes.len().min(buf.remaining());
            let (front, back) = state.bytes.as_slices();
            let first = len.min(front.len());
            buf.put_slice(&front[..first]);
            buf.put_slice(&back[..len - first]);
            state.bytes.drain(..len);
            if state.bytes.is_empty() && state.finished {
                state.wake_all();
            } else if let Some(writer) = state.writer.take() {
                writer.wake();
            }
            return Poll::Ready(Ok(()));
        } else if state.finished {
            Ok(())
        } else {
            state.reader = Some(cx.waker().clone());
            return Poll::Pending;
        };
        drop(state);
        self.ended = true;
        Poll::Ready(ended)
    }
}

impl Drop for PipeRecv {
    fn drop(&mut self) {
        if !self.ended {
            self.stop(CloseCode::CANCELLED);
        }
    }
}

/// The two ends of a stream: each receives what the other sends.
pub fn pair() -> (BiStream, BiStream) {
    let (there, back) = (Pipe::default(), Pipe::default());
    let end = |says: &Pipe, hears: &Pipe| {
        let send: Box<dyn SendHalf> = Box::new(PipeSend::new(says.clone(), None, None));
        let recv: Box<dyn RecvHalf> = Box::new(PipeRecv::new(hears.clone(), None));
        (send, recv)
    };
    (end(&there, &back), end(&back, &there))
}
