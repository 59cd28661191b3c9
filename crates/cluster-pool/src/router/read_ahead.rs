//! Puts bytes back in front of a stream. Reading a stream's first frame may also read bytes behind it, which belong to
//! the stream's handler.
//!
//! `dispatch` and `streams` wrap the receiving half in a [`ReadAhead`] before they pass a raw stream on.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use cluster_transport::{CloseCode, RecvHalf};
use tokio::io::{AsyncRead, ReadBuf};

/// Yields the bytes that were read ahead, then the rest of the stream.
pub(super) struct ReadAhead {
    read: Bytes,
    rest: Box<dyn RecvHalf>,
}

impl ReadAhead {
    pub(super) const fn new(read: Bytes, rest: Box<dyn RecvHalf>) -> Self {
        Self { read, rest }
    }
}

impl AsyncRead for ReadAhead {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.read.is_empty() {
            return Pin::new(&mut *self.rest).poll_read(cx, buf);
        }
        let len = self.read.len().min(buf.remaining());
        buf.put_slice(&self.read[..len]);
        self.read.advance(len);
        Poll::Ready(Ok(()))
    }
}

impl RecvHalf for ReadAhead {
    /// Tells the sender that the rest will not be read. The bytes that were read ahead can still be read afterwards.
    fn stop(&mut self, code: CloseCode) {
        self.rest.stop(code);
    }

    fn allow_abort(&mut self) {
        self.rest.allow_abort();
    }
}
