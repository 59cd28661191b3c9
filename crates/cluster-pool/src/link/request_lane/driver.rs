//! The task of a request lane: writes the frames that callers have queued, and hands each answer to its caller.
//!
//! When the link winds down, the lane is finished after its last answer. If it ends in any other way, each caller
//! learns whether its request was written in full, and so whether it may have been handled. The other side's codes
//! `DRAINING` and `UNSUPPORTED` say that none was.
//!
//! Dropping the stream aborts each half that has not ended, with the code `CANCELLED`. When the answering side meets an
//! abort, it cancels the lane's handlers, and only logs the code. The link lives on, with a stream for each request.
//!
//! Reading must go on while a write waits for credit, because the other side may not read more until its answers are
//! taken.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use cluster_transport::{CloseCode, stream_code};

use super::{ANSWER_LEN_MAX, Answer, Stage};
use crate::link::{Link, LinkStream};
use crate::wire;
use crate::wire::frame::{FrameBuffer, FrameError};

impl Link {
    /// Waits until the link has made its second request, which asks for a lane.
    pub(crate) async fn request_lane_wanted(&self) {
        self.0.requests.wanted.notified().await;
    }

    pub(crate) async fn run_request_lane(&self) {
        let requests = &self.0.requests;
        // Opening fails if the link has ended or is winding down.
        let Ok(mut stream) = self.open_internal().await else { return requests.end_all(0, None) };
        stream.send.avoid_carrier();
        let reader = FrameBuffer::default();
        let mut lane = Lane { link: self, stream, reader, writing: Bytes::new(), written: 0, code: None };
        // A link with an open stream is never idle, so this guard takes the lane out of that count. Dropping the stream
        // lowers the count too, however it has ended, so the guard must be dropped first or the count could underflow.
        let _aside = self.set_aside();
        match &mut requests.state.lock().stage {
            // The link has ended while the stream was being opened.
            Stage::Closed => return,
            stage => *stage = Stage::Open,
        }
        let mut winding_down = pin!(self.winding_down());
        let mut is_winding_down = false;
        let ended = std::future::poll_fn(|cx| {
            is_winding_down = is_winding_down || winding_down.as_mut().poll(cx).is_ready();
            lane.poll(cx, is_winding_down)
        });
        // In every case, dropping `lane` then ends the requests that still wait.
        match ended.await {
            Ok(()) => {}
            Err(FrameError::Io(error)) => lane.code = stream_code(&error),
            Err(error) => {
                tracing::warn!(peer = %self.node(), %error, "cannot decode a reply on the request lane")
            }
        }
    }
}

/// The open lane, as its task sees it.
struct Lane<'a> {
    link: &'a Link,
    stream: LinkStream,
    reader: FrameBuffer,
    /// The frames that were taken from the shared buffer, and are not written yet.
    writing: Bytes,
    written: u64,
    /// The code that the other side ended it with.
    code: Option<CloseCode>,
}

impl Drop for Lane<'_> {
    /// However the lane ends, no requester may be left waiting.
    fn drop(&mut self) {
        self.link.0.requests.end_all(self.written, self.code);
    }
}

impl Lane<'_> {
    fn poll(&mut self, cx: &mut Context<'_>, is_winding_down: bool) -> Poll<Result<(), FrameError>> {
        // A finished sending half does not end the lane: reading goes on until the other side finishes too.
        if let Poll::Ready(Err(error)) = self.poll_write(cx, is_winding_down) {
            return Poll::Ready(Err(error.into()));
        }
        self.poll_read(cx)
    }

    /// Ready when the lane can no longer be written to.
    fn poll_write(&mut self, cx: &mut Context<'_>, is_winding_down: bool) -> Poll<io::Result<()>> {
        loop {
            while !self.writing.is_empty() {
                let written = ready!(Pin::new(&mut *self.stream.send).poll_write(cx, &self.writing))?;
                self.writing.advance(written);
                self.written += written as u64;
            }
            let mut state = self.link.0.requests.state.lock();
            if state.out.is_empty() {
                if is_winding_down && state.in_flight.is_empty() {
                    // No more requests will come. The other side ends the lane when it sees that.
                    state.stage = Stage::Closed;
                    self.stream.send.finish();
                    return Poll::Ready(Ok(()));
                }
                if !state.writer.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
                    state.writer = Some(cx.waker().clone());
                }
                return Poll::Pending;
            }
            self.writing = state.out.split().freeze();
        }
    }

    /// Hands out the answers that have arrived. Ready when the other side has ended the lane, or on an error.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), FrameError>> {
        loop {
            while let Some((kind, body)) = self.reader.take(ANSWER_LEN_MAX + wire::HEAD_LEN_MAX)? {
                match kind {
                    wire::KIND_REPLY | wire::KIND_REFUSAL => {
                        let number = wire::number_of_answer(kind, &body)?;
                        self.link.0.requests.note_answer(number, Answer::Frame(kind, body));
                    }
                    found if wire::is_known(found) => {
                        return Poll::Ready(Err(FrameError::Unexpected { found, wanted: "an answer" }));
                    }
                    // A frame of a later version.
                    _ => {}
                }
            }
            if !ready!(self.reader.poll_fill(cx, &mut *self.stream.recv))? {
                return Poll::Ready(Ok(()));
            }
        }
    }
}
