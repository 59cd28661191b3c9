//! Calls the handler of one request, wherever it came from.
//!
//! [`Router::handle_request`] waits while the channel has too many unsent replies, chooses whether the handler gets a
//! task, sheds a request that has waited too long, applies the channel's limit, and runs the handler.
//!
//! A request has two futures. The one of `handle_request` stands for the caller: it ends at the deadline, and is dropped
//! when the caller goes. The one of `run_request` runs the handler and borrows nothing, so that a [`Caller`] that goes
//! can pass it to the `Finisher`.
//!
//! `request_lane`, `request_stream` and `keyed_lane` come in through [`Router::answer_on`], and `Own` calls
//! `handle_request` itself.
//!
//! A requester takes most refusals to mean that nothing was done, and may retry. So once a handler has begun, the
//! router itself may answer only with `FAILED`, `REPLY_TOO_LARGE` or [`Answer::Late`], which the requester sees as a
//! timeout.
//!
//! The deadline counts from `due`. Whether a request is shed as stale is judged from `queued`, which is the same time
//! on a lane. For a long request it is when the body has been read, and for `Own` the time of the call.

use std::convert::Infallible;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use cluster_transport::CloseCode;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::unconstrained;
use tokio::time::Instant;

use super::memory::HeldReply;
use super::{Requests, Router, StallKind, add, after_ms};
use crate::flow::finisher::{Finisher, OVERTIME_MAX};
use crate::flow::key_order::KeyOrder;
use crate::flow::limiter::Denied;
use crate::flow::read_budget::{ITEM_OVERHEAD, STALL_TIMEOUT};
use crate::flow::start_limit::StartLimit;
use crate::handler::context::{Context, Work};
use crate::handler::placement::{RUNTIME_ENDED, Running, begin_here, in_task};
use crate::handler::traits::{Handled, HandlerError};
use crate::link::Link;
use crate::message::{CANCEL_ON_DROP, Channel, Checksum};
use crate::sync::deadline::is_stale;
use crate::wire;

/// The result of a request.
#[derive(Debug)]
pub(crate) enum Answer {
    Reply(Bytes, Option<Checksum>),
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

/// How a request has come.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Intake<'a> {
    /// Since when it has been in a queue.
    pub(crate) queued: Instant,
    /// Without one, a handler that gets a task is spawned at once.
    pub(crate) start_limit: Option<&'a StartLimit>,
    pub(crate) finisher: &'a Finisher,
    /// Whether the caller has asked that the handler is dropped when it goes.
    pub(crate) cancel_on_drop: bool,
    /// Whether it has an order key, for which later requests wait.
    pub(crate) has_key: bool,
    /// The work that a shutdown waits for, if neither a link nor a queue counts this request.
    pub(crate) unhandled: Option<&'a KeyOrder<()>>,
}

impl<'a> Intake<'a> {
    pub(super) fn on(link: &'a Link, queued: Instant) -> Self {
        let start_limit = Some(&link.credit().start_limit);
        Self { queued, start_limit, finisher: link.finisher(), cancel_on_drop: false, has_key: false, unhandled: None }
    }
}

/// Waits for a handler. If this is dropped before the answer, the caller has gone.
struct Caller<'a> {
    context: &'a Context,
    finisher: &'a Finisher,
    /// What the request counts there.
    bytes: usize,
    /// `None` once it has ended.
    handler: Option<Running<Answer>>,
}

impl Caller<'_> {
    /// The handler's answer, or `Late` at the deadline.
    async fn answer(mut self) -> Answer {
        let deadline = deadline_of(self.context);
        let handler = self.handler.as_mut().expect("it is awaited once");
        let answer = tokio::select! {
            biased;
            answer = handler => answer,
            // Unconstrained, so that a busy handler cannot keep it from firing.
            () = unconstrained(tokio::time::sleep_until(deadline)) => return Answer::Late,
        };
        self.handler = None;
        answer.unwrap_or_else(|| Answer::Refusal(CloseCode::FAILED, RUNTIME_ENDED.to_owned()))
    }
}

impl Drop for Caller<'_> {
    fn drop(&mut self) {
        let Some(handler) = self.handler.take() else { return };
        self.context.abandon();
        if self.context.outlives_caller() {
            self.finisher.adopt(self.bytes, handler);
        }
    }
}

impl Router {
    pub(crate) fn overloaded(&self, reason: &str) -> Answer {
        add(&self.0.counters.overloaded);
        Answer::Refusal(CloseCode::OVERLOADED, reason.to_owned())
    }

    /// Runs the handler of a request that came on a link. Its timeout counts from `due`.
    pub(super) async fn answer_on(
        &self,
        link: &Link,
        mut request: wire::RequestFrame,
        due: Instant,
        mut intake: Intake<'_>,
        held: impl Send + 'static,
    ) -> Answer {
        // A client must not be able to cut a handler in half.
        intake.cancel_on_drop |= request.headers.remove(CANCEL_ON_DROP) && !link.remote().client;
        let deadline = after_ms(due, request.deadline_ms);
        let context = self
            .context(link, request.channel, request.headers, Some(deadline))
            .with_request_checksum(request.checksum);
        self.handle_request(&context, request.body, intake, held).await
    }

    /// Starts the handler of a request, and waits for it until the deadline of `context`.
    ///
    /// `held` is the request's memory, and its place in the order of its key. The handler keeps it until it has ended,
    /// which may be long after this future.
    pub(crate) async fn handle_request(
        &self,
        context: &Context,
        body: Bytes,
        intake: Intake<'_>,
        held: impl Send + 'static,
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
        if let Some(reason) = self.refusal_of_client(context, Work::Request) {
            return Answer::Refusal(CloseCode::MISMATCH, reason);
        }
        let Intake { queued, start_limit, finisher, cancel_on_drop, has_key, unhandled } = intake;
        let outlives_caller = !cancel_on_drop && !requests.cancel_on_drop.load(Ordering::Relaxed);
        let bytes = ITEM_OVERHEAD + body.len();
        let held = (held, unhandled.filter(|_| outlives_caller).map(|unhandled| unhandled.enter(())));
        let handling = {
            let (router, requests, context) = (self.clone(), Arc::clone(&requests), context.clone());
            Box::pin(async move {
                let _held = held;
                router.run_request(&requests, &context, body, queued, outlives_caller, has_key).await
            })
        };
        // A task for a request that is late would be ended before it could doubt the link's clock.
        let handler = if requests.placement.takes_task() && Instant::now() < deadline_of(context) {
            let ControlFlow::Continue(start) = Box::pin(wait_to_start(context, start_limit)).await else {
                return self.counted(Answer::Late);
            };
            in_task(start, Some(requests.placement.threads()), handling)
        } else {
            match begin_here(&requests.placement, handling).await {
                ControlFlow::Break(answer) => return self.counted(answer),
                ControlFlow::Continue(handler) => handler,
            }
        };
        // A shutdown may see the end of the link before the link's tasks have passed their handlers on.
        let _reserved = (outlives_caller && context.link().is_some()).then(|| finisher.reserve());
        // Boxed, so that the requests which are answered at once stay small.
        self.counted(Box::pin(Caller { context, finisher, bytes, handler: Some(handler) }.answer()).await)
    }

    /// Sheds the request, or runs its handler within the channel's limit.
    async fn run_request(
        &self,
        requests: &Requests,
        context: &Context,
        body: Bytes,
        queued: Instant,
        outlives_caller: bool,
        has_key: bool,
    ) -> Answer {
        let now = Instant::now();
        let deadline = deadline_of(context);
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
            return Answer::Late;
        }
        // This includes the requests that the limit then sheds or delays beyond their deadline.
        add(&self.0.counters.requests);
        let Requests { handler, limit, placement, .. } = requests;
        // The limit is the application's, so a queue that stands still is only reported, and not shed.
        let is_stuck = |_| {
            unanswered.note_failure();
            false
        };
        let mut permit = match limit {
            None => None,
            Some(limit) => match limit.acquire(deadline, || 1, is_stuck).await {
                Ok(permit) => Some(permit),
                Err(Denied::Late) => return Answer::Late,
                Err(Denied::Shed) => {
                    return self.overloaded("more requests wait than the channel's handlers can answer in time");
                }
            },
        };
        if !context.admit_request(outlives_caller) {
            return Answer::Late;
        }
        let mut handling =
            pin!(self.run_handler(context, Work::Request, Some(placement), handler.handle_request(context, body)));
        tokio::select! {
            biased;
            handled = &mut handling => {
                if context.is_abandoned() {
                    return self.unread_answer(context, handled);
                }
                unanswered.answered();
                if let Some(permit) = permit {
                    permit.succeed();
                }
                return self.answer_of(context, handled);
            }
            () = context.abandoned(), if outlives_caller => {}
        }
        // Stalls and overload are judged when the caller goes, however long its handler still takes.
        drop(unanswered);
        if let Some(permit) = &mut permit {
            permit.end_wait();
        }
        let overtime = async {
            tokio::select! {
                biased;
                answer = self.run_overtime(context, handling) => answer,
                never = self.note_held_key(context, now), if has_key => match never {},
            }
        };
        Box::pin(overtime).await
    }

    /// Counts an abandoned handler towards a stall for as long as it holds its key. The requests behind it time out
    /// before they get here, so nothing else would.
    async fn note_held_key(&self, context: &Context, since: Instant) -> Infallible {
        loop {
            tokio::time::sleep(STALL_TIMEOUT).await;
            self.activity().stalls.note_failure(StallKind::IncomingRequests, context.node(), context.channel(), since);
        }
    }

    /// Runs a handler whose caller has gone.
    async fn run_overtime(&self, context: &Context, handling: impl Future<Output = Result<Handled, String>>) -> Answer {
        tokio::select! {
            biased;
            handled = handling => return self.unread_answer(context, handled),
            () = unconstrained(tokio::time::sleep(OVERTIME_MAX)) => {}
        }
        add(&self.0.counters.cut_short);
        let (peer, channel) = (context.node(), context.channel());
        self.0.cut_short_log.log(|held_back| {
            tracing::warn!(
                %peer,
                %channel,
                held_back,
                "a handler was cut short {} s after its caller had gone, so its changes may be half made; if it only \
                 reads or waits, call `cancel_on_drop` for its channel",
                OVERTIME_MAX.as_secs()
            );
        });
        Answer::Late
    }

    /// Counts the failure or the panic of a handler whose caller has gone. One that did nothing counts as cancelled only.
    fn unread_answer(&self, context: &Context, handled: Result<Handled, String>) -> Answer {
        match handled {
            Ok(Err(HandlerError::Rejected(_))) => Answer::Late,
            handled => self.answer_of(context, handled),
        }
    }

    /// Counts an answer that is late.
    fn counted(&self, answer: Answer) -> Answer {
        if matches!(answer, Answer::Late) {
            add(&self.0.counters.cancelled);
        }
        answer
    }

    fn answer_of(&self, context: &Context, handled: Result<Handled, String>) -> Answer {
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
            Ok(Ok(reply)) => Answer::Reply(reply, context.reply_checksum()),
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
        let Answer::Reply(reply, _) = answer else { return None };
        self.0.memory.hold_reply(link, channel, reply.len()).unwrap_or_else(|reason| {
            add(&self.0.counters.replies_too_long);
            *answer = Answer::Refusal(CloseCode::REPLY_TOO_LARGE, reason);
            None
        })
    }
}

/// Every request has a deadline, except in a test's own context.
fn deadline_of(context: &Context) -> Instant {
    context.deadline().unwrap_or_else(|| after_ms(Instant::now(), u32::MAX))
}

/// Waits until the start limit allows one more task. Breaks if the deadline comes first.
async fn wait_to_start(
    context: &Context,
    start_limit: Option<&StartLimit>,
) -> ControlFlow<(), Option<OwnedSemaphorePermit>> {
    let Some(start_limit) = start_limit else { return ControlFlow::Continue(None) };
    loop {
        let start = start_limit.acquire(context.channel()).await;
        // The handlers before this one have made their replies meanwhile.
        if !replies_are_full(context) {
            return ControlFlow::Continue(Some(start));
        }
        drop(start);
        if !room_for_reply(context).await {
            return ControlFlow::Break(());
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
