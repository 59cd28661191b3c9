//! Calls the handler of one request, wherever it came from, and serves the requests that have a stream of their own.
//!
//! [`Router::handle_request`] waits while the channel has too many unsent replies, chooses whether the handler gets a
//! task, sheds a request that has waited too long, applies the channel's limit, and runs the handler until the
//! deadline. [`Router::serve_request`] wraps that for a long request, and writes the answer.
//!
//! `request_lane` and `keyed_lane` come in through [`Router::answer_on`], `dispatch` through `serve_request`, and `Own`
//! calls `handle_request` itself.
//!
//! A requester takes most refusals to mean that nothing was done, and may retry. So once a handler has begun, the
//! router itself may answer only with `FAILED`, `REPLY_TOO_LARGE` or [`Answer::Late`], which the requester sees as a
//! timeout.
//!
//! The deadline counts from `due`. Whether a request is shed as stale is judged from `queued`, which is the same time
//! on a lane. For a long request it is when the body has been read, and for `Own` the time of the call.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use cluster_transport::transport::{CloseCode, RecvHalf, SendHalf};
use tokio::io::AsyncWriteExt;
use tokio::task::unconstrained;
use tokio::time::Instant;

use super::memory::{HeldReply, NO_MEMORY};
use super::{Requests, Router, StallKind, add, after_ms};
use crate::flow::limiter::Denied;
use crate::flow::read_budget::Reservation;
use crate::flow::start_limit::StartLimit;
use crate::handler::context::{Context, Work};
use crate::handler::placement::{RUNTIME_ENDED, in_task};
use crate::link::{Link, LinkStream};
use crate::message::{Channel, Compression, compression};
use crate::sync::deadline::is_stale;
use crate::wire;
use crate::wire::frame::note_end;

/// The result of a request.
#[derive(Debug)]
pub(crate) enum Answer {
    Reply(Bytes),
    Refusal(CloseCode, String),
    /// No handler serves the channel.
    NoHandler,
    /// The deadline has passed.
    Late,
}

/// A request that has no answer from its handler yet. If it is dropped after four fifths of the time from `since` to
/// the deadline, it counts as a failure. Ten seconds of failures without an answer in between are listed as a stall,
/// which changes no answer. `since` is when the request reached the channel's limit.
struct Unanswered<'a> {
    router: &'a Router,
    context: &'a Context,
    since: Instant,
}

impl Unanswered<'_> {
    fn note_failure(&self) {
        let Self { router, context, since } = *self;
        router.activity().stalls.note_failure(StallKind::IncomingRequests, context.node(), context.channel(), since);
    }

    /// Notes that the channel makes progress, and disarms the guard.
    fn answered(self) {
        let Self { router, context, .. } = self;
        router.activity().stalls.note_progress(StallKind::IncomingRequests, context.node(), context.channel());
        std::mem::forget(self);
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        // The requester's cancellation may come a little before the deadline here.
        if self.context.deadline().is_some_and(|deadline| is_stale(self.since, Instant::now(), deadline)) {
            self.note_failure();
        }
    }
}

impl Router {
    pub(super) fn overloaded(&self, reason: &str) -> Answer {
        add(&self.0.counters.overloaded);
        Answer::Refusal(CloseCode::OVERLOADED, reason.to_owned())
    }

    /// Runs the handler of a request that came on a link. Its timeout counts from `due`, and it has been in a queue
    /// since `queued`.
    pub(super) async fn answer_on(
        &self,
        link: &Link,
        request: wire::RequestFrame,
        due: Instant,
        queued: Instant,
        turn: impl Send + 'static,
    ) -> Answer {
        let deadline = after_ms(due, request.deadline_ms);
        let context = self.context(link, request.channel, request.headers, Some(deadline));
        self.handle_request(&context, request.body, queued, Some(&link.credit().start_limit), turn).await
    }

    /// Runs the handler of a request until the deadline of `context`. The request has been in a queue since `queued`.
    /// Without a `start_limit`, a handler that gets a task is spawned at once.
    ///
    /// `turn` holds back the next item of the request's key. A handler's task keeps it, because dropping this future only
    /// aborts that task, which may still be running on another thread.
    pub(crate) async fn handle_request(
        &self,
        context: &Context,
        body: Bytes,
        queued: Instant,
        start_limit: Option<&StartLimit>,
        turn: impl Send + 'static,
    ) -> Answer {
        if self.is_held(context) {
            Box::pin(self.activity().client_hold.wait(context.deadline())).await;
        }
        if replies_are_full(context) {
            // If the deadline comes first, the checks further on answer `Late` without running the handler.
            Box::pin(room_for_reply(context)).await;
        }
        let Some(requests) = self.0.requests.get(context.channel(), context.headers()) else {
            add(&self.0.counters.refused);
            return Answer::NoHandler;
        };
        if requests.placement.takes_task() {
            return Box::pin(self.handle_request_in_task(requests, context.clone(), body, queued, start_limit, turn))
                .await;
        }
        self.handle_request_inline(&requests, context, body, queued).await
    }

    /// Runs the handler in a task of its own, once the start limit allows one more.
    async fn handle_request_in_task(
        &self,
        requests: Arc<Requests>,
        context: Context,
        body: Bytes,
        queued: Instant,
        start_limit: Option<&StartLimit>,
        turn: impl Send + 'static,
    ) -> Answer {
        let start = loop {
            let Some(start_limit) = start_limit else { break None };
            let start = start_limit.acquire(context.channel()).await;
            // The handlers before this one have made their replies meanwhile.
            if !replies_are_full(&context) {
                break Some(start);
            }
            drop(start);
            if !room_for_reply(&context).await {
                return self.late();
            }
        };
        let router = self.clone();
        let threads = requests.placement.threads();
        let handling = Box::pin(async move {
            let _turn = turn;
            router.handle_request_inline(&requests, &context, body, queued).await
        });
        in_task(start, Some(threads), handling)
            .await
            .unwrap_or_else(|| Answer::Refusal(CloseCode::FAILED, RUNTIME_ENDED.to_owned()))
    }

    async fn handle_request_inline(
        &self,
        requests: &Requests,
        context: &Context,
        body: Bytes,
        queued: Instant,
    ) -> Answer {
        let now = Instant::now();
        let deadline = context.deadline().unwrap_or_else(|| after_ms(now, u32::MAX));
        let has_waited = is_stale(queued, now, deadline);
        // The delay is only an estimate from the sender's stamp. This makes the link ping at once, to correct its
        // clock.
        if let Some(link) = context.link().filter(|_| has_waited || now >= deadline) {
            link.clock().doubted.notify_one();
        }
        if has_waited && now < deadline {
            return self.overloaded("the request had waited for most of its time before a handler could begin");
        }
        let unanswered = Unanswered { router: self, context, since: now };
        if now >= deadline {
            return self.late();
        }
        // This includes the requests that the limit then sheds or delays beyond their deadline.
        add(&self.0.counters.requests);
        let Requests { handler, limit, placement } = requests;
        // The limit is the application's, so a queue that stands still is only reported, and not shed.
        let is_stuck = |_| {
            unanswered.note_failure();
            false
        };
        let permit = match limit {
            None => None,
            Some(limit) => match limit.acquire(deadline, || 1, is_stuck).await {
                Ok(permit) => Some(permit),
                Err(Denied::Late) => return self.late(),
                Err(Denied::Shed) => {
                    return self.overloaded("more requests wait than the channel's handlers can answer in time");
                }
            },
        };
        let handled = tokio::select! {
            biased;
            handled = self.run_handler(context, Work::Request, Some(placement), handler.handle_request(context, body)) => handled,
            // In a block, so that a handler which answers at once costs no timer. Unconstrained, so that a busy one
            // cannot keep it from firing.
            () = async { unconstrained(tokio::time::sleep_until(deadline)).await } => return self.late(),
        };
        unanswered.answered();
        if let Some(permit) = permit {
            permit.succeed();
        }
        self.answer_of(context, handled)
    }

    fn late(&self) -> Answer {
        add(&self.0.counters.cancelled);
        Answer::Late
    }

    fn answer_of(&self, context: &Context, handled: Result<crate::handler::traits::Handled, String>) -> Answer {
        let counters = &self.0.counters;
        let channel = context.channel();
        let max = self.0.read_budget.limits.message_len_max;
        match handled {
            Ok(Ok(reply)) if reply.len() > max => {
                add(&counters.replies_too_long);
                let words = format!("{} bytes, but at most {max} can be sent", reply.len());
                tracing::warn!(peer = %context.node(), %channel, "a reply is too long: {words}");
                Answer::Refusal(CloseCode::REPLY_TOO_LARGE, words)
            }
            Ok(Ok(reply)) => Answer::Reply(reply),
            Ok(Err(error)) => {
                self.note_handler_error(&error);
                Answer::Refusal(error.code(), error.words().to_owned())
            }
            Err(panicked) => {
                self.note_panic(context, &panicked);
                Answer::Refusal(CloseCode::FAILED, "the handler panicked".to_owned())
            }
        }
    }

    /// Counts a long reply until the result is dropped, or replaces it with a refusal if there is no memory for it. The
    /// result is `None` if nothing is counted.
    pub(super) fn hold_reply<'a>(&'a self, link: &'a Link, channel: Channel, answer: &mut Answer) -> HeldReply<'a> {
        let Answer::Reply(reply) = answer else { return None };
        self.0.memory.hold_reply(link, channel, reply.len()).unwrap_or_else(|reason| {
            add(&self.0.counters.replies_too_long);
            *answer = Answer::Refusal(CloseCode::REPLY_TOO_LARGE, reason);
            None
        })
    }

    /// Serves a request on a stream of its own. `reservation` is the memory of its body, and is released when the
    /// handler has returned. `reply_compression` is what the requester has asked for.
    pub(super) async fn serve_request(
        &self,
        link: &Link,
        mut stream: LinkStream,
        (request, reservation): (wire::RequestFrame, Option<Reservation>),
        due: Instant,
        reply_compression: Option<Compression>,
    ) {
        let deadline = after_ms(due, request.deadline_ms);
        let channel = request.channel;
        // Reads the end of the stream if it is there. Dropping the half before that would cost a packet.
        note_end(&mut *stream.recv).await;
        let answering = async {
            match self.0.memory.hold_item(link, request.body.len() + request.headers.size()) {
                // The time that a long body took on the path was no wait in a queue.
                Some(_memory) => self.answer_on(link, request, due, Instant::now(), ()).await,
                None => self.overloaded(NO_MEMORY),
            }
        };
        let mut answer = tokio::select! {
            biased;
            // Polled first: an immediate answer needs no watch on the requester.
            answer = answering => answer,
            _gone = std::future::poll_fn(|cx| stream.send.poll_stopped(cx)) => {
                return add(&self.0.counters.cancelled);
            }
        };
        // `dispatch` refuses a request that waits for memory only after this count has stood still for a second.
        if reservation.is_some() && matches!(answer, Answer::Reply(_)) {
            link.credit().replied.fetch_add(1, Ordering::Relaxed);
        }
        drop(reservation);
        let _unsent = self.hold_reply(link, channel, &mut answer);
        let pieces = match answer {
            Answer::Reply(reply) => match compression::pack(&reply, reply_compression, link.remote().unpacks) {
                Some(packed) => wire::reply_in_pieces(wire::KIND_PACKED_REPLY, &packed),
                None => wire::reply_in_pieces(wire::KIND_REPLY, &reply),
            },
            Answer::Refusal(code, words) => [wire::refusal(code, &words), Bytes::new()],
            Answer::NoHandler => return stream.end(CloseCode::UNSUPPORTED),
            Answer::Late => return stream.end(CloseCode::DEADLINE),
        };
        send_answer(link, &mut *stream.send, pieces, deadline).await;
    }

    /// Refuses a request whose wait for memory may be circular.
    pub(super) async fn refuse_stuck(&self, send: &mut dyn SendHalf, recv: &mut dyn RecvHalf) {
        add(&self.0.counters.overloaded);
        recv.stop(CloseCode::OVERLOADED);
        let reason = "its memory for long requests is full (`ReadLimits`), and none of them is being answered";
        if send.write_all(&wire::refusal(CloseCode::OVERLOADED, reason)).await.is_ok() {
            send.finish();
        }
    }

    /// Refuses a request that is too long without reading it, and tells the sender why.
    pub(super) async fn refuse_long(&self, mut stream: LinkStream, len: usize) {
        add(&self.0.counters.refused);
        stream.recv.stop(CloseCode::TOO_LARGE);
        let words =
            format!("a request of {len} bytes, but at most {} are accepted", self.0.read_budget.limits.message_len_max);
        if stream.send.write_all(&wire::refusal(CloseCode::TOO_LARGE, &words)).await.is_ok() {
            stream.send.finish();
        }
    }
}

/// Whether the channel has so many unsent replies on this link that no further handler should begin.
fn replies_are_full(context: &Context) -> bool {
    context.link().is_some_and(|link| link.credit().replies.is_full(context.channel()))
}

/// Waits until the channel has few enough unsent replies. Returns `false` if the deadline comes first.
async fn room_for_reply(context: &Context) -> bool {
    let Some((link, deadline)) = context.link().zip(context.deadline()) else { return true };
    tokio::time::timeout_at(deadline, link.credit().replies.room(context.channel())).await.is_ok()
}

/// Writes an answer and finishes its stream, or resets it once the requester no longer waits. The two pieces are the
/// start of the frame and a long body that was not copied into it. The second is empty for a body of up to 16 KiB.
pub(super) async fn send_answer(link: &Link, send: &mut dyn SendHalf, [head, body]: wire::Pieces, deadline: Instant) {
    let (len, mut window_permit) = (body.len(), None);
    let write = async {
        window_permit = tokio::select! {
            biased;
            window_permit = link.reply_permit(len) => window_permit,
            _gone = std::future::poll_fn(|cx| send.poll_stopped(cx)) => return false,
        };
        let mut write = pin!(async { send.write_shared(head).await.is_ok() && send.write_shared(body).await.is_ok() });
        if window_permit.is_some() {
            match tokio::time::timeout(link.stall_timeout(), &mut write).await {
                Ok(written) => return written,
                // The write has taken four round trips, and at least 100 ms. Its requester may not be reading, and must
                // not hold up the replies to others, so the write goes on without the permit.
                Err(_elapsed) => window_permit = None,
            }
        }
        write.await
    };
    if !tokio::time::timeout_at(deadline, write).await.unwrap_or(false) {
        return send.reset(CloseCode::DEADLINE);
    }
    send.finish();
    // The stream counts as open until the requester has everything, and a link that is winding down waits for it.
    if len > 0 || link.is_winding_down() {
        // Returns at the latest when the link ends.
        std::future::poll_fn(|cx| send.poll_stopped(cx)).await;
    }
}
