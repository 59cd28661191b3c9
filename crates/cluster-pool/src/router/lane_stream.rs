//! The handler's end of a *lane stream*, which has begun on the request lane with all of its input.
//! `link/request_lane/reply.rs` is the other end.
//!
//! What the handler writes is held back. If it finishes first, all of that is one answer on the lane. If it flushes or
//! writes more than the lane takes, its output moves to a one-way stream, as a long reply does.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use cluster_transport::{CloseCode, SendHalf, StreamPriority};
use cluster_types::internal::sync::Mutex;
use futures_util::future::BoxFuture;
use tokio::io::AsyncWrite;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::requests::Answer;
use super::{Router, after_ms};
use crate::handler::placement::{has_threads, in_task};
use crate::link::request_lane::ANSWER_LEN_MAX;
use crate::link::{Link, LinkStream};
use crate::message::Headers;
use crate::wire::RequestFrame;

/// A lane with so many requests and streams in flight takes no further stream. Its caller then opens one of its own.
const IN_FLIGHT_MAX: usize = 1_024;

/// Runs the handler, and returns what to send on the lane, which has `in_flight` other items.
pub(super) async fn serve(
    router: &Router,
    link: &Link,
    number: u64,
    request: RequestFrame,
    in_flight: usize,
) -> Option<Answer> {
    if !link.is_between_members() || in_flight >= IN_FLIGHT_MAX {
        return Some(Answer::NoHandler);
    }
    if link.is_winding_down() {
        return Some(Answer::Refusal(CloseCode::DRAINING, String::new()));
    }
    // A handler may last, and the lane's buffer must not stay for that.
    let headers = Headers::from_bytes(Bytes::copy_from_slice(request.headers.as_bytes())).unwrap_or_default();
    let input = io::Cursor::new(Bytes::copy_from_slice(&request.body));
    drop((request.headers, request.body));
    // Zero stands for no deadline.
    let deadline = (request.deadline_ms > 0).then(|| after_ms(Instant::now(), request.deadline_ms));
    let context = router.context(link, request.channel, headers, deadline);
    let (answer, answered) = oneshot::channel();
    let output =
        Output { link: link.clone(), number, in_flight, phase: Phase::Held(BytesMut::new()), answer: Some(answer) };
    let stream = LinkStream { send: Box::new(output), recv: Box::new(input) };
    let router = router.clone();
    let handling = Box::pin(async move { router.handle_stream(&context, stream).await });
    // Like every handler of a stream, it must not hold up the link's other work.
    if has_threads() {
        in_task(None, None, handling).await;
    } else {
        handling.await;
    }
    answered.await.ok()
}

/// The sending half that the handler gets.
struct Output {
    link: Link,
    number: u64,
    in_flight: usize,
    phase: Phase,
    /// Dropped unused if the one-way stream is finished.
    answer: Option<oneshot::Sender<Answer>>,
}

enum Phase {
    Held(BytesMut),
    /// The one-way stream is being opened, and gets what was held. The mutex only makes the future `Sync`.
    Moving(Mutex<BoxFuture<'static, io::Result<Box<dyn SendHalf>>>>),
    Moved(Box<dyn SendHalf>),
    /// Without a one-way stream.
    Ended,
}

impl Output {
    fn poll_stream(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<&mut dyn SendHalf>> {
        if let Phase::Held(held) = &mut self.phase {
            let moving = open(self.link.clone(), self.number, self.in_flight + 1, held.split().freeze());
            self.phase = Phase::Moving(Mutex::new(Box::pin(moving)));
        }
        if let Phase::Moving(moving) = &self.phase {
            let opened = ready!(moving.lock().as_mut().poll(cx));
            self.phase = Phase::Ended;
            self.phase = Phase::Moved(opened?);
        }
        Poll::Ready(match &mut self.phase {
            Phase::Moved(stream) => Ok(&mut **stream),
            _ => Err(io::ErrorKind::BrokenPipe.into()),
        })
    }

    /// Takes the bytes, if they may still go on the lane.
    fn hold(&mut self, bytes: &[u8]) -> bool {
        match &mut self.phase {
            Phase::Held(held) if held.len() + bytes.len() <= ANSWER_LEN_MAX => held.extend_from_slice(bytes),
            _ => return false,
        }
        true
    }

    /// Only the first answer counts.
    fn send_answer(&mut self, answer: Answer) {
        if let Some(sender) = self.answer.take() {
            // The caller may have gone.
            let _ = sender.send(answer);
        }
    }
}

/// `streams` is how many such streams the link may have.
async fn open(link: Link, number: u64, streams: usize, held: Bytes) -> io::Result<Box<dyn SendHalf>> {
    link.grant(streams);
    let opened = link.open_answer(number).await.map_err(|error| link.error_of_end(&error))?;
    let mut stream = link.wrap_send_for_application(opened.half);
    stream.write_shared(held).await?;
    stream.set_priority(StreamPriority::Bulk);
    Ok(stream)
}

impl Drop for Output {
    fn drop(&mut self) {
        if self.answer.is_some() {
            self.reset(CloseCode::CANCELLED);
        }
    }
}

impl AsyncWrite for Output {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.hold(bytes) {
            return Poll::Ready(Ok(bytes.len()));
        }
        Pin::new(ready!(self.poll_stream(cx))?).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(ready!(self.poll_stream(cx))?).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.finish();
        Poll::Ready(Ok(()))
    }
}

impl SendHalf for Output {
    fn finish(&mut self) {
        match &mut self.phase {
            Phase::Held(held) => {
                let whole = held.split().freeze();
                self.phase = Phase::Ended;
                self.send_answer(Answer::Reply(whole, None));
            }
            Phase::Moved(stream) => {
                stream.finish();
                self.answer = None;
            }
            // A write has failed or was cancelled, so the output is incomplete.
            Phase::Moving(_) | Phase::Ended => self.reset(CloseCode::CANCELLED),
        }
    }

    /// The code always goes on the lane too, because a reset may discard the number that begins the one-way stream.
    fn reset(&mut self, code: CloseCode) {
        match &mut self.phase {
            Phase::Moved(stream) => stream.reset(code),
            phase => *phase = Phase::Ended,
        }
        self.send_answer(Answer::Refusal(code, String::new()));
    }

    /// Without a one-way stream, the lane drops the handler when its caller goes, and sees to the answer's delivery.
    fn poll_stopped(&mut self, cx: &mut Context<'_>) -> Poll<Option<CloseCode>> {
        match &mut self.phase {
            Phase::Held(_) | Phase::Moving(_) => Poll::Pending,
            Phase::Moved(stream) => stream.poll_stopped(cx),
            Phase::Ended => Poll::Ready(None),
        }
    }

    fn poll_write_shared(&mut self, cx: &mut Context<'_>, bytes: &mut Bytes) -> Poll<io::Result<()>> {
        if self.hold(bytes) {
            bytes.clear();
            return Poll::Ready(Ok(()));
        }
        ready!(self.poll_stream(cx))?.poll_write_shared(cx, bytes)
    }
}
