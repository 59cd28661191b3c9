//! The frames of a call on the two halves of its stream. Nothing here knows the types of the items.
//!
//! Each direction can be closed, which drops its half of the stream. So a handle that the application keeps after the
//! end of its call holds neither a stream nor a link.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use cluster_transport::{CloseCode, RecvHalf, SendHalf};
use tokio::io::ReadBuf;

use super::ITEM_LEN_MAX;
use super::error::{CallError, cut_short, outcome};
use crate::message::Checksum;
use crate::wire;
use crate::wire::frame::{FrameBuffer, FrameError};

/// A frame of this length is handed to the transport. A shorter one is copied, so that it can join its neighbours.
pub(super) const SHARED_LEN_MIN: usize = 4 * 1024;

/// An encoded item that has been read.
pub(super) struct Item {
    pub(super) body: Bytes,
    /// The whole frames of further items that have arrived with it, which then take no lock each.
    pub(super) following: Bytes,
    pub(super) checksum: Option<Checksum>,
}

/// A frame that is being sent.
pub(super) struct Outgoing<'a> {
    /// What is left of it.
    pub(super) rest: &'a [u8],
    /// Set if the transport may keep it.
    shared: Option<&'a Bytes>,
    pub(super) is_begun: bool,
}

impl<'a> Outgoing<'a> {
    pub(super) const fn copied(frame: &'a [u8]) -> Self {
        Self { rest: frame, shared: None, is_begun: false }
    }

    pub(super) fn shared(frame: &'a Bytes) -> Self {
        Self { rest: frame, shared: Some(frame), is_begun: false }
    }
}

pub(super) struct Writer {
    half: Option<Box<dyn SendHalf>>,
    /// Whether only a part of the last frame is written. The reader would take further bytes for the rest.
    is_torn: bool,
}

impl Writer {
    pub(super) fn new(half: Box<dyn SendHalf>) -> Self {
        Self { half: Some(half), is_torn: false }
    }

    pub(super) const fn is_torn(&self) -> bool {
        self.is_torn
    }

    /// Fails if this frame cannot follow the one before it.
    pub(super) fn check(&self, frame: &Outgoing<'_>) -> Result<(), CallError> {
        if self.is_torn && !frame.is_begun {
            return Err(CallError::CutShort("an earlier `send` was cancelled in the middle of its item".into()));
        }
        Ok(())
    }

    pub(super) fn poll_frame(&mut self, cx: &mut Context<'_>, frame: &mut Outgoing<'_>) -> Poll<io::Result<()>> {
        while !frame.rest.is_empty() {
            let written = match frame.shared {
                Some(shared) if frame.rest.len() >= SHARED_LEN_MIN => {
                    let mut rest = shared.slice_ref(frame.rest);
                    ready!(self.half()?.poll_write_shared(cx, &mut rest))?;
                    frame.rest.len() - rest.len()
                }
                _ => ready!(self.poll_bytes(cx, frame.rest))?,
            };
            frame.rest = &frame.rest[written..];
            (frame.is_begun, self.is_torn) = (true, !frame.rest.is_empty());
        }
        Poll::Ready(Ok(()))
    }

    pub(super) fn poll_bytes(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(self.half()?).poll_write(cx, bytes)
    }

    /// Ready when the other side stops reading, has received all of a finished stream, or the link ends.
    pub(super) fn poll_stopped(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.half.as_mut().map_or(Poll::Ready(()), |half| half.poll_stopped(cx).map(drop))
    }

    pub(super) fn finish(&mut self) {
        if let Some(half) = &mut self.half {
            half.finish();
        }
    }

    pub(super) fn reset(&mut self, code: CloseCode) {
        if let Some(mut half) = self.half.take() {
            half.reset(code);
        }
    }

    /// Unless the stream is finished, the other side sees it as cancelled.
    pub(super) fn close(&mut self) {
        self.half = None;
    }

    fn half(&mut self) -> io::Result<&mut dyn SendHalf> {
        match &mut self.half {
            Some(half) => Ok(&mut **half),
            None => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }
}

pub(super) struct Reader {
    half: Option<Box<dyn RecvHalf>>,
    buffer: FrameBuffer,
    /// That of the items to come.
    checksum: Option<Checksum>,
    /// Whether an outcome follows the items. If not, the end of the stream ends them.
    outcome_due: bool,
    /// The first item comes alone, because a handler that cannot read that one refuses the call as a mismatch.
    is_first: bool,
}

impl Reader {
    pub(super) fn of_replies(half: Box<dyn RecvHalf>) -> Self {
        Self { outcome_due: true, ..Self::of_requests(half) }
    }

    pub(super) fn of_requests(half: Box<dyn RecvHalf>) -> Self {
        Self { half: Some(half), buffer: FrameBuffer::default(), checksum: None, outcome_due: false, is_first: true }
    }

    /// The next item, or `None` at a successful end. The caller must remember the end. `name` is that of the call.
    pub(super) fn poll_item(&mut self, cx: &mut Context<'_>, name: &str) -> Poll<Result<Option<Item>, CallError>> {
        let Some(half) = &mut self.half else { return Poll::Ready(Err(CallError::ended())) };
        let malformed = |error: FrameError| CallError::CutShort(error.to_string());
        loop {
            // The buffer keeps a partly read frame, so each poll may make a new future. `None` is for the read budget:
            // items count against no shared limit on memory.
            let frame = ready!(pin!(self.buffer.next(&mut **half, ITEM_LEN_MAX, None)).poll(cx));
            let frame = frame.map_err(|error| match error {
                FrameError::Io(error) => cut_short(name, &error),
                other => malformed(other),
            })?;
            return Poll::Ready(match frame {
                Some((wire::KIND_ITEM, body)) => {
                    let is_first = std::mem::take(&mut self.is_first);
                    let following = if is_first { Bytes::new() } else { self.buffer.take_all_of(wire::KIND_ITEM) };
                    Ok(Some(Item { body, following, checksum: self.checksum }))
                }
                Some((wire::KIND_CHECKSUM, body)) => {
                    self.checksum = wire::read_item_checksum(body).map_err(malformed)?;
                    continue;
                }
                Some((wire::KIND_REFUSAL, body)) if self.outcome_due => {
                    let (code, words) = wire::read_refusal(body).map_err(malformed)?;
                    outcome(code, words).map(|()| None)
                }
                Some((found, _)) if wire::is_known(found) => {
                    Err(CallError::CutShort(format!("a frame of kind {found} came in a call")))
                }
                // A frame kind of a later version.
                Some(_) => continue,
                None if self.outcome_due => Err(CallError::CutShort("the call ended without a status".into())),
                None => Ok(None),
            });
        }
    }

    /// Drops what arrives. It reads once and then has itself polled again, so that a fast sender cannot hold the thread.
    pub(super) fn discard(&mut self, cx: &mut Context<'_>) {
        let Some(half) = &mut self.half else { return };
        let mut space = [std::mem::MaybeUninit::uninit(); 16 * 1024];
        let mut read = ReadBuf::uninit(&mut space);
        match Pin::new(&mut **half).poll_read(cx, &mut read) {
            Poll::Pending => {}
            Poll::Ready(Ok(())) if !read.filled().is_empty() => cx.waker().wake_by_ref(),
            Poll::Ready(_end) => self.close(),
        }
    }

    pub(super) fn stop(&mut self, code: CloseCode) {
        if let Some(half) = &mut self.half {
            half.stop(code);
        }
        self.close();
    }

    pub(super) fn close(&mut self) {
        (self.half, self.buffer) = (None, FrameBuffer::default());
    }
}
