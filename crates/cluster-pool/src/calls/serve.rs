//! The handler's side of a call: it runs the handler, and writes the outcome once no item can follow.
//!
//! Only here is it decided that a result is whole. A handler may move its halves into tasks, so its return does not end
//! them: after a success, the outcome waits for the sender. In every other case both halves fail from then on. The
//! handler's `Ok` vouches only for a sender that its own future has dropped. Anywhere else, `finish` must be called.
//!
//! The caller's items are stopped only when the call is over, with the code `DONE`. That tells a caller which still
//! sends that the outcome follows. Until then, the items that a handler does not want are discarded.

use std::future::{Future, poll_fn};
use std::sync::Arc;
use std::task::{self, Poll, ready};
use std::time::Duration;

use cluster_transport::CloseCode;
use cluster_transport::internal::pipe;
use cluster_types::NodeId;
use cluster_types::internal::sync::Mutex;
use tokio::time::Instant;

use super::StreamingCall;
use super::caller::UntypedCall;
use super::error::{CallError, cut_short};
use super::frames::{Item, Outgoing, Reader, Writer};
use super::halves::{ItemReceiver, ItemSender, Side, halves};
use super::wakers::{Waiter, Wakers};
use crate::flow::limiter::{Denied, Limiter};
use crate::handler::context::{CallEnd, Context};
use crate::handler::panics::catch_panics;
use crate::handler::traits::{CallHandler, HandlerError, StreamHandler, stream_fn};
use crate::link::LinkStream;
use crate::message::Headers;
use crate::router::{ChannelTaken, Router, RouterBuilder};
use crate::sync::deadline::{after, is_due};
use crate::typed::{TypedError, refusal};
use crate::wire;

const UNFINISHED: &str = "the result may be incomplete: the handler's `ItemSender` was dropped in another task; call \
                          `finish` there after the last item";

tokio::task_local! {
    /// The [`Served::id`] of the call whose handler is being polled.
    static POLLED: usize;
}

/// The handler of the streaming call `C`. Every function or closure with these arguments that returns such a future is
/// one. If a handler is known only as an `impl Fn`, wrap it in a closure.
// `AsyncFn` lets the compiler infer the arguments of an async closure, and `Fn` says that the future is `Send`.
pub trait CallFn<C: StreamingCall>:
    Fn(Context, ItemReceiver<C::Request>, ItemSender<C::Reply>) -> <Self as CallFn<C>>::Future
    + AsyncFn(Context, ItemReceiver<C::Request>, ItemSender<C::Reply>) -> Result<(), HandlerError>
    + Send
    + Sync
    + 'static
{
    /// What the function returns.
    type Future: Future<Output = Result<(), HandlerError>> + Send + 'static;
}

impl<C, F, D> CallFn<C> for F
where
    C: StreamingCall,
    F: Fn(Context, ItemReceiver<C::Request>, ItemSender<C::Reply>) -> D + Send + Sync + 'static,
    F: AsyncFn(Context, ItemReceiver<C::Request>, ItemSender<C::Reply>) -> Result<(), HandlerError>,
    D: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    type Future = D;
}

/// Makes a function the handler of a call, for [`Router::on_stream`].
pub fn streaming_fn<C, F, D>(handle: F) -> Arc<dyn StreamHandler>
where
    C: StreamingCall,
    F: Fn(Context, ItemReceiver<C::Request>, ItemSender<C::Reply>) -> D + Send + Sync + 'static,
    D: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    handler::<C, _, _>(handle, None)
}

fn handler<C, F, D>(handle: F, limit: Option<Arc<Limiter>>) -> Arc<dyn StreamHandler>
where
    C: StreamingCall,
    F: Fn(Context, ItemReceiver<C::Request>, ItemSender<C::Reply>) -> D + Send + Sync + 'static,
    D: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    let handle = Arc::new(handle);
    Arc::new(CallHandler(stream_fn(move |context: Context, stream| {
        let (handle, limit, served) = (Arc::clone(&handle), limit.clone(), Served::new(C::name(), stream));
        let (replies, requests) = halves::<C, C::Reply, C::Request>(Arc::<Served>::clone(&served));
        let call = Call { served, context: context.clone() };
        call.run(limit, async move { handle(context, requests, replies).await })
    })))
}

impl RouterBuilder {
    /// See [`Router::on_call`].
    #[must_use]
    pub fn on_call<C: StreamingCall>(self, handle: impl CallFn<C>) -> Self {
        self.on_stream(C::CHANNEL, handler::<C, _, _>(handle, None))
    }

    /// See [`Router::on_call_limited`].
    #[must_use]
    pub fn on_call_limited<C: StreamingCall>(self, at_once: usize, handle: impl CallFn<C>) -> Self {
        self.on_stream(C::CHANNEL, handler::<C, _, _>(handle, Some(Limiter::new(at_once))))
    }
}

impl Router {
    /// Serves a streaming call from now on. The handler is dropped at the call's deadline, when the caller cancels the
    /// call, and when the link ends.
    ///
    /// If the first item cannot be decoded, and the handler returns that error and has sent no item, the call ends as a
    /// [mismatch](CallError::is_mismatch), which promises that nothing was done. So read that item before you act.
    ///
    /// # Errors
    /// The channel already has a handler.
    pub fn on_call<C, F, D>(&self, handle: F) -> Result<(), ChannelTaken>
    where
        C: StreamingCall,
        F: Fn(Context, ItemReceiver<C::Request>, ItemSender<C::Reply>) -> D + Send + Sync + 'static,
        D: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.on_stream(C::CHANNEL, handler::<C, _, _>(handle, None))
    }

    /// Like [`on_call`](Self::on_call), with up to `at_once` calls at a time. More wait, and so do their callers. Once
    /// one of them has missed its deadline, those with little more time are refused as
    /// [overloaded](CallError::is_overloaded).
    ///
    /// # Errors
    /// The channel already has a handler.
    pub fn on_call_limited<C: StreamingCall>(
        &self,
        at_once: usize,
        handle: impl CallFn<C>,
    ) -> Result<(), ChannelTaken> {
        self.on_stream(C::CHANNEL, handler::<C, _, _>(handle, Some(Limiter::new(at_once))))
    }
}

impl UntypedCall {
    /// A call that this handler serves, for a mock to return. The handler runs in a task until the call is dropped, and
    /// its context names the caller `mock`.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn served_by<C: StreamingCall>(handle: impl CallFn<C>) -> Self {
        let caller = NodeId::new("mock").unwrap_or_else(|e| unreachable!("letters make a name: {e}"));
        let (context, handler) =
            (Context::for_test(&caller, C::CHANNEL, Headers::new(), None), handler::<C, _, _>(handle, None));
        let [here, there] = <[_; 2]>::from(pipe::pair()).map(|(send, recv)| LinkStream { send, recv });
        Self::new(here, None).with_handler(async move { handler.handle_stream(&context, there).await })
    }
}

/// A call that is being served. Dropping it before its outcome is written cancels it.
struct Call {
    served: Arc<Served>,
    context: Context,
}

impl Call {
    async fn run(self, limit: Option<Arc<Limiter>>, handling: impl Future<Output = Result<(), HandlerError>>) {
        let handled = tokio::select! {
            biased;
            handled = self.handle(limit, handling) => handled,
            () = poll_fn(|cx| self.served.poll_caller_gone(cx)) => Err(CallEnd::Cancelled),
        };
        let (code, words) = match &handled {
            Ok(Ok(())) => (CloseCode::DONE, ""),
            // The handler's own calls end at its deadline too, and their errors must not hide the cause.
            Ok(Err(HandlerError::Failed(_))) if self.is_late() => {
                return self.context.note_call_end(CallEnd::Cancelled);
            }
            Ok(Err(error)) => (error.code(), error.words()),
            Err(CallEnd::Panicked(_)) => (CloseCode::FAILED, "the handler panicked"),
            Err(_) => return self.context.note_call_end(CallEnd::Cancelled),
        };
        let outcome = wire::refusal(code, words);
        let mut outcome = Outgoing::copied(&outcome);
        let has_lost_caller = self.served.end_items(code == CloseCode::DONE);
        self.context.note_call_end(match handled {
            // The handler has only passed on the error of its stream.
            Ok(Err(_)) if has_lost_caller => CallEnd::Cancelled,
            Ok(_) => CallEnd::Returned(code),
            Err(end) => end,
        });
        poll_fn(|cx| self.served.poll_outcome(cx, &mut outcome)).await;
    }

    fn is_late(&self) -> bool {
        self.context.deadline().is_some_and(is_due)
    }

    /// The outcome, or why the handler has given none.
    async fn handle(
        &self,
        limit: Option<Arc<Limiter>>,
        handling: impl Future<Output = Result<(), HandlerError>>,
    ) -> Result<Result<(), HandlerError>, CallEnd> {
        let _permit = match limit {
            None => None,
            Some(limit) => {
                let deadline = self.context.deadline().unwrap_or_else(|| after(Instant::now(), Duration::MAX));
                match limit.acquire(deadline, || 1, |_| false).await {
                    Ok(permit) => Some(permit),
                    Err(Denied::Late) => return Err(CallEnd::Cancelled),
                    Err(Denied::Shed) => {
                        let words = "too many calls wait for the handler's limit";
                        return Ok(Err(HandlerError::overloaded(words)));
                    }
                }
            }
        };
        // The router times the polls, around all of this.
        let handling = POLLED.scope(self.served.id(), handling);
        Ok(match catch_panics(handling, |_held| {}).await.map_err(CallEnd::Panicked)? {
            Ok(()) => self.served.sender_ended().await,
            Err(error) => Err(self.served.outcome_of(error)),
        })
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let code = if self.is_late() { CloseCode::DEADLINE } else { CloseCode::CANCELLED };
        let mut state = self.served.state.lock();
        if !state.has_outcome {
            state.writer.reset(code);
            state.reader.stop(code);
        }
        state.writer.close();
        state.is_over = true;
        drop(state);
        self.served.wakers.wake_all();
    }
}

/// What the handler's halves share with the future that runs it.
struct Served {
    /// The call's name.
    name: &'static str,
    /// Locked for one poll.
    state: Mutex<State>,
    wakers: Wakers,
}

struct State {
    writer: Writer,
    reader: Reader,
    /// How the caller's items have ended.
    end: Option<Result<(), CallError>>,
    items_read: u64,
    /// Why the first item was unreadable, until the handler sends one.
    mismatch: Option<TypedError>,
    has_receiver: bool,
    sender: Sender,
    has_sent: bool,
    /// Whether the last `send` has begun and not succeeded.
    is_item_missing: bool,
    /// Whether the stream has failed under the handler.
    has_lost_caller: bool,
    /// Whether the handler may send no more.
    is_over: bool,
    /// Whether all of the outcome is written.
    has_outcome: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sender {
    Held,
    Finished,
    DroppedByHandler,
    DroppedElsewhere,
    DroppedInPanic,
}

impl Served {
    fn new(name: &'static str, LinkStream { send, recv }: LinkStream) -> Arc<Self> {
        let state = State {
            writer: Writer::new(send),
            reader: Reader::of_requests(recv),
            end: None,
            items_read: 0,
            mismatch: None,
            has_receiver: true,
            sender: Sender::Held,
            has_sent: false,
            is_item_missing: false,
            has_lost_caller: false,
            is_over: false,
            has_outcome: false,
        };
        Arc::new(Self { name, state: Mutex::new(state), wakers: Wakers::new() })
    }

    /// Differs from that of every other call that exists.
    fn id(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    /// The handler's error, or a refusal if that only passes on why the first item was unreadable.
    fn outcome_of(&self, error: HandlerError) -> HandlerError {
        let mismatch = self.state.lock().mismatch.take();
        let passed_on = mismatch.filter(|cause| error == HandlerError::from(CallError::Typed(cause.clone())));
        passed_on.as_ref().map_or(error, refusal)
    }

    /// Meanwhile, this discards the items that nobody will read.
    fn poll_caller_gone(&self, cx: &task::Context<'_>) -> Poll<()> {
        let (mut state, cx) = (self.state.lock(), &mut self.wakers.enter(Waiter::Server, cx));
        if !state.has_receiver || matches!(state.end, Some(Err(_))) {
            state.reader.discard(cx);
        }
        state.writer.poll_stopped(cx)
    }

    /// Waits for the sender of a handler that has just succeeded, and returns whether the result is whole.
    async fn sender_ended(&self) -> Result<(), HandlerError> {
        poll_fn(|cx| {
            let (state, _cx) = (self.state.lock(), self.wakers.enter(Waiter::Server, cx));
            Poll::Ready(Err(HandlerError::failed(match state.sender {
                Sender::Held => return Poll::Pending,
                Sender::DroppedInPanic => "the task with the handler's `ItemSender` panicked",
                Sender::DroppedElsewhere => UNFINISHED,
                _ if state.is_item_missing => "an item is missing: the handler's last `send` did not complete",
                _ => return Poll::Ready(Ok(())),
            })))
        })
        .await
    }

    /// Makes way for the outcome. Returns whether the stream has failed under the handler.
    fn end_items(&self, has_succeeded: bool) -> bool {
        let mut state = self.state.lock();
        state.is_over = true;
        // A task may go on reading after a success.
        if !(has_succeeded && state.has_receiver) {
            state.reader.stop(CloseCode::DONE);
        }
        if state.writer.is_torn() {
            // The outcome would be taken for the rest of the last item.
            state.writer.reset(CloseCode::FAILED);
        }
        state.has_lost_caller
    }

    /// Writes the outcome, and then keeps the link in use until the caller has everything.
    fn poll_outcome(&self, cx: &task::Context<'_>, outcome: &mut Outgoing<'_>) -> Poll<()> {
        let (mut state, cx) = (self.state.lock(), &mut self.wakers.enter(Waiter::Server, cx));
        if !state.has_outcome {
            if ready!(state.writer.poll_frame(cx, outcome)).is_err() {
                return Poll::Ready(());
            }
            state.writer.finish();
            state.has_outcome = true;
        }
        state.writer.poll_stopped(cx)
    }
}

impl Side for Served {
    fn poll_send(&self, cx: &task::Context<'_>, frame: &mut Outgoing<'_>) -> Poll<Result<(), CallError>> {
        let (mut state, cx) = (self.state.lock(), &mut self.wakers.enter(Waiter::Sender, cx));
        if state.is_over {
            return Poll::Ready(Err(CallError::ended()));
        }
        state.writer.check(frame)?;
        (state.has_sent, state.is_item_missing, state.mismatch) = (true, true, None);
        let written = ready!(state.writer.poll_frame(cx, frame));
        state.is_item_missing = written.is_err();
        state.has_lost_caller |= written.is_err();
        Poll::Ready(written.map_err(|error| cut_short(self.name, &error)))
    }

    fn poll_item(&self, cx: &task::Context<'_>) -> Poll<Result<Option<Item>, CallError>> {
        let (mut state, cx) = (self.state.lock(), &mut self.wakers.enter(Waiter::Receiver, cx));
        if let Some(end) = &state.end {
            return Poll::Ready(end.as_ref().map(|()| None).map_err(CallError::repeated));
        }
        let next = ready!(state.reader.poll_item(cx, self.name));
        match &next {
            Ok(Some(_)) => state.items_read += 1,
            Ok(None) => state.end = Some(Ok(())),
            Err(error) => (state.end, state.has_lost_caller) = (Some(Err(error.repeated())), true),
        }
        Poll::Ready(next)
    }

    fn note_unsendable(&self) {
        self.state.lock().is_item_missing = true;
    }

    fn note_unreadable(&self, error: &TypedError) {
        let mut state = self.state.lock();
        state.mismatch = (state.items_read == 1 && !state.has_sent).then(|| error.clone());
        state.end = Some(Err(error.clone().into()));
        drop(state);
        self.wakers.wake_all();
    }

    fn drop_sender(&self, is_finished: bool) {
        self.state.lock().sender = match is_finished {
            true => Sender::Finished,
            false if std::thread::panicking() => Sender::DroppedInPanic,
            false if POLLED.try_with(|id| *id == self.id()).unwrap_or(false) => Sender::DroppedByHandler,
            false => Sender::DroppedElsewhere,
        };
        self.wakers.wake_all();
    }

    fn drop_receiver(&self) {
        let mut state = self.state.lock();
        state.has_receiver = false;
        if state.is_over {
            state.reader.stop(CloseCode::DONE);
        }
        drop(state);
        self.wakers.wake_all();
    }
}
