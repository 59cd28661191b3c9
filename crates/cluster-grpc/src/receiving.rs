//! Reads what the peer sends. Separates the metadata from the messages, which are passed on as they arrive.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use cluster_manager::pool::client::CallOutcome;
use cluster_manager::pool::transport::{CloseCode, RecvHalf, stream_code};
use http::HeaderMap;
use tokio_util::io::poll_read_buf;
use tonic::Status;

use crate::metadata::{self, PREFIX_LEN};
use crate::status;

/// Maximum number of bytes read at once.
const CHUNK: usize = 64 * 1024;

/// Maximum length of metadata; see [`HEADERS_LEN_MAX`](cluster_manager::pool::internal::HEADERS_LEN_MAX).
const METADATA_MAX: usize = cluster_manager::pool::internal::HEADERS_LEN_MAX;

/// What arrived next.
#[derive(Debug)]
pub(crate) enum Received {
    /// Part of a message, or all of it.
    Messages(Bytes),
    /// Metadata, with its kind in front.
    Metadata(u8, HeaderMap),
}

/// The receiving half of a stream.
pub(crate) struct Receiving {
    recv: Box<dyn RecvHalf>,
    read: BytesMut,
    /// Bytes left of the message that is being passed on.
    left: usize,
    /// Buffer space to reserve for the next read. Small at first, as most calls are short; it grows for longer ones.
    chunk: usize,
    refused: bool,
    failure: CallOutcome,
}

impl Receiving {
    pub(crate) fn new(recv: Box<dyn RecvHalf>) -> Self {
        Self { recv, read: BytesMut::new(), left: 0, chunk: 1_024, refused: false, failure: CallOutcome::Failed }
    }

    /// Whether the stream has ended because the peer did not pass it to a service.
    pub(crate) const fn was_refused(&self) -> bool {
        self.refused
    }

    /// What it shows about the peer if the stream ends before its trailers.
    pub(crate) const fn failure(&self) -> CallOutcome {
        self.failure
    }

    /// The next bytes, whatever they are; `None` at the end of the stream.
    pub(crate) fn poll_any(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Bytes>>> {
        if self.read.is_empty() && !ready!(self.poll_fill(cx))? {
            return Poll::Ready(Ok(None));
        }
        Poll::Ready(Ok(Some(self.read.split().freeze())))
    }

    /// The next messages or metadata. A stream ends with trailers, so it is an error if it ends before them.
    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Received, Status>> {
        loop {
            if self.left > 0 && !self.read.is_empty() {
                let len = self.left.min(self.read.len());
                self.left -= len;
                return Poll::Ready(Ok(Received::Messages(self.read.split_to(len).freeze())));
            }
            if self.left == 0
                && let Some(prefix) = self.read.first_chunk::<PREFIX_LEN>()
            {
                let [what, len @ ..] = *prefix;
                let len = u32::from_be_bytes(len) as usize;
                if !matches!(what, metadata::HEADERS | metadata::TRAILERS) {
                    self.left = PREFIX_LEN + len;
                    continue;
                }
                if len > METADATA_MAX {
                    return Poll::Ready(Err(Status::internal(format!("{len} bytes of metadata are announced"))));
                }
                if self.read.len() >= PREFIX_LEN + len {
                    self.read.advance(PREFIX_LEN);
                    let map = metadata::unframed(self.read.split_to(len).freeze())?;
                    return Poll::Ready(Ok(Received::Metadata(what, map)));
                }
            }
            match ready!(self.poll_fill(cx)) {
                Ok(true) => {}
                Ok(false) => {
                    let words = "the stream of the call ended before its status came";
                    return Poll::Ready(Err(Status::internal(words)));
                }
                Err(error) => {
                    self.failure = status::outcome_of_end(&error);
                    self.refused = matches!(stream_code(&error), Some(CloseCode::UNSUPPORTED | CloseCode::DRAINING));
                    return Poll::Ready(Err(status::cut_short(&error)));
                }
            }
        }
    }

    /// Reads more bytes. Returns `false` at the end of the stream.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        self.read.reserve(self.chunk);
        let len = ready!(poll_read_buf(Pin::new(&mut *self.recv), cx, &mut self.read))?;
        if len >= self.chunk {
            self.chunk = (self.chunk * 4).min(CHUNK);
        }
        Poll::Ready(Ok(len > 0))
    }
}
