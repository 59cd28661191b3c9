//! The caller's side of a call: the state that its two halves share.
//!
//! The call has no task. Whichever half is polled does what is due: it reads, writes, watches the deadline, or begins a
//! client's next attempt. So a sender whose write fails can read on to the outcome, and keeps the replies before that
//! for the receiver.
//!
//! While a client may still retry, each frame is appended to `sent`, and written from there. A new attempt begins again
//! at the front. The first reply ends the retries, and so does a frame that does not fit.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use cluster_transport::{CloseCode, stream_code};
use cluster_types::internal::envelope::HEADER_LEN;
use cluster_types::internal::sync::Mutex;
use futures_util::future::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::attempts::{Attempt, Dialler, Host};
use super::error::{CallError, cut_short};
use super::frames::{Item, Outgoing, Reader, Writer};
use super::halves::{Side, halves};
use super::wakers::{Waiter, Wakers};
use super::{CallHalves, ITEM_LEN_MAX, RETRY_BUFFER_LEN, StreamingCall};
use crate::client::RetryError;
use crate::link::LinkStream;
use crate::peer::Fate;
use crate::sync::any_executor::anywhere;
use crate::sync::deadline::is_due;
use crate::typed::TypedError;

/// A handler that stops the caller's items with the code `DONE` has ended, so only one window of replies lies before its
/// outcome. This is twice the default window of a bulk link.
const READ_AHEAD_MAX: usize = 64 << 20;

/// After any other code, the handler may go on for ever: version 0.9.0 stops the items when it drops its receiver. A
/// sender then looks for the outcome only this long, and behind one longest item's worth of replies.
const OUTCOME_WAIT: Duration = Duration::from_secs(1);

/// A streaming call that is open, before it is given its types. The traits return it, because they cannot be generic.
#[must_use = "dropping it cancels the call"]
pub struct UntypedCall(Box<State>);

impl fmt::Debug for UntypedCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UntypedCall")
    }
}

impl UntypedCall {
    pub(crate) fn new(LinkStream { send, recv }: LinkStream, deadline: Option<Instant>) -> Self {
        Self(Box::new(State {
            name: "",
            writer: Writer::new(send),
            reader: Reader::of_replies(recv),
            replies: VecDeque::new(),
            end: None,
            deadline: deadline.map(|deadline| (deadline, timer(deadline))),
            stopped: None,
            is_finished: false,
            sent: Vec::new(),
            written: 0,
            host: None,
            dialler: None,
            earlier: Fate::NotSent,
            retrying: None,
            _handler: None,
        }))
    }

    pub(super) fn of_client(Attempt { stream, host, dialler }: Attempt, deadline: Option<Instant>) -> Self {
        let mut call = Self::new(stream, deadline);
        call.0.earlier = dialler.earlier();
        (call.0.host, call.0.dialler) = (Some(host), Some(dialler));
        call
    }

    /// Runs a mock's handler for as long as the call exists.
    pub(super) fn with_handler(mut self, handler: impl Future<Output = ()> + Send + 'static) -> Self {
        self.0._handler.insert(JoinSet::new()).spawn(handler);
        self
    }

    /// The halves of the call, which must have been opened on the channel of `C`.
    #[must_use]
    pub fn typed<C: StreamingCall>(self) -> CallHalves<C> {
        let state = Mutex::new(State { name: C::name(), ..*self.0 });
        halves::<C, _, _>(Arc::new(Caller { state, wakers: Wakers::new() }))
    }
}

/// A sleep that any executor can poll.
fn timer(until: Instant) -> BoxFuture<'static, ()> {
    Box::pin(async move { anywhere(pin!(async { tokio::time::sleep_until(until).await })).await })
}

struct Caller {
    /// Locked for one poll.
    state: Mutex<State>,
    wakers: Wakers,
}

struct State {
    /// The call's name.
    name: &'static str,
    writer: Writer,
    reader: Reader,
    /// The replies that have been read, and not taken by the receiver.
    replies: VecDeque<Item>,
    /// What follows them.
    end: Option<Result<(), CallError>>,
    deadline: Option<(Instant, BoxFuture<'static, ()>)>,
    stopped: Option<Stopped>,
    /// Whether the caller has finished its items.
    is_finished: bool,
    /// The frames that a further attempt needs, or that this one has yet to write.
    sent: Vec<u8>,
    /// How much of them this attempt has written.
    written: usize,
    /// That of a client's attempt.
    host: Option<Host>,
    /// Set while a further attempt may follow.
    dialler: Option<Box<Dialler>>,
    /// Whether an attempt before this one may have had an effect. The dialler knows that too, but may be gone.
    earlier: Fate,
    retrying: Option<Retrying>,
    _handler: Option<JoinSet<()>>,
}

/// A write has failed, and the sender looks for the outcome.
struct Stopped {
    /// What the sender returns if it finds none.
    error: CallError,
    /// The bytes of replies that it may still read. Zero once it has given up.
    room: usize,
    patience: Option<BoxFuture<'static, ()>>,
}

/// An attempt has failed, and the next is being opened.
struct Retrying {
    error: CallError,
    next: BoxFuture<'static, Result<Attempt, RetryError<CallError>>>,
}

impl State {
    fn poll_send(&mut self, cx: &mut Context<'_>, frame: &mut Outgoing<'_>) -> Poll<Result<(), CallError>> {
        loop {
            let step = match (&self.end, &self.stopped) {
                (Some(Err(error)), _) | (Some(Ok(())), Some(Stopped { error: error @ CallError::Late, .. })) => {
                    return Poll::Ready(Err(error.repeated()));
                }
                (Some(Ok(())), Some(_)) => {
                    let words = "the handler has succeeded, and reads no more items";
                    return Poll::Ready(Err(CallError::CutShort(words.into())));
                }
                _ if self.retrying.is_some() => self.poll_read(cx),
                (None, Some(Stopped { error, room: 0, .. })) => return Poll::Ready(Err(error.repeated())),
                (None, Some(_)) => self.poll_outcome(cx),
                (_, None) => {
                    self.writer.check(frame)?;
                    match self.poll_write(cx, frame) {
                        Poll::Ready(Ok(())) => return Poll::Ready(Ok(())),
                        failed => failed.map_err(|error| self.note_stopped(&error)).map(drop),
                    }
                }
            };
            if step.is_pending() {
                ready!(self.poll_give_up(cx));
            }
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, frame: &mut Outgoing<'_>) -> Poll<io::Result<()>> {
        if self.dialler.is_some() && self.sent.len() + frame.rest.len() <= RETRY_BUFFER_LEN {
            self.sent.extend_from_slice(std::mem::take(&mut frame.rest));
        }
        ready!(self.poll_write_sent(cx))?;
        if !frame.rest.is_empty() {
            self.dialler = None;
        }
        self.writer.poll_frame(cx, frame)
    }

    /// Writes the rest of `sent`, and then the end of the items if that is due.
    fn poll_write_sent(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.sent.len() {
            self.written += ready!(self.writer.poll_bytes(cx, &self.sent[self.written..]))?;
        }
        if self.dialler.is_none() {
            (self.sent, self.written) = (Vec::new(), 0);
        }
        self.finish_if_due();
        Poll::Ready(Ok(()))
    }

    fn finish_if_due(&mut self) {
        if self.is_finished && self.written == self.sent.len() {
            self.writer.finish();
            self.writer.close();
        }
    }

    fn note_stopped(&mut self, error: &io::Error) {
        let (room, patience) = match stream_code(error) {
            Some(CloseCode::DONE) => (READ_AHEAD_MAX, None),
            _ => (ITEM_LEN_MAX, Some(timer(Instant::now() + OUTCOME_WAIT))),
        };
        self.stopped = Some(Stopped { error: self.of_all_attempts(cut_short(self.name, error)), room, patience });
    }

    /// The error of this attempt, unless its fate would hide that an earlier one may have had an effect.
    fn of_all_attempts(&self, error: CallError) -> CallError {
        if self.earlier == Fate::NotSent || error.fate() != Fate::NotSent {
            return error;
        }
        CallError::CutShort(format!("an earlier attempt may have had an effect, and then {error}"))
    }

    /// One step of a sender's search for the outcome.
    fn poll_outcome(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let (before, read) = (self.replies.len(), self.poll_read(cx));
        let Some(Stopped { room, patience, .. }) = &mut self.stopped else { return read };
        if read.is_pending() {
            ready!(patience.as_mut().map_or(Poll::Pending, |patience| patience.as_mut().poll(cx)));
            *room = 0;
            // The sender now returns this attempt's error, whose fate a further attempt could make untrue.
            self.dialler = None;
        } else if let Some(reply) = self.replies.get(before) {
            *room = room.saturating_sub(HEADER_LEN + reply.body.len() + reply.following.len());
        }
        Poll::Ready(())
    }

    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Item>, CallError>> {
        loop {
            if let Some(reply) = self.replies.pop_front() {
                return Poll::Ready(Ok(Some(reply)));
            }
            if let Some(end) = &self.end {
                return Poll::Ready(end.as_ref().map(|()| None).map_err(CallError::repeated));
            }
            if self.poll_read(cx).is_pending() {
                ready!(self.poll_give_up(cx));
            }
        }
    }

    /// Ready when a reply has been read, or an attempt has ended or begun.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.retrying.is_some() {
            ready!(self.poll_retry(cx));
        } else {
            // The sender may be gone, or busy elsewhere. Why a write has failed shows in what is read.
            let _written = self.poll_write_sent(cx);
            match ready!(self.reader.poll_item(cx, self.name)) {
                Ok(reply) => {
                    self.dialler = None;
                    self.host.iter_mut().for_each(Host::note_reply);
                    if let Some(reply) = reply {
                        self.replies.push_back(reply);
                        return Poll::Ready(());
                    }
                    (self.end, self.host) = (Some(Ok(())), None);
                }
                Err(error) => self.fail_attempt(error),
            }
        }
        // The other half may wait for a stream that has just been dropped.
        cx.waker().wake_by_ref();
        Poll::Ready(())
    }

    fn fail_attempt(&mut self, mut error: CallError) {
        // Version 0.9.0 only cancels the call at its deadline.
        if matches!(error, CallError::CutShort(_)) && self.deadline.as_ref().is_some_and(|(at, _)| is_due(*at)) {
            error = CallError::Late;
        }
        self.host.iter().for_each(|host| host.note_error(&error));
        let dialler = self.dialler.take().filter(|_| !matches!(error, CallError::Late));
        let Some(dialler) = dialler else { return self.fail(error) };
        let failed = self.host.take().map(|host| (host, error.repeated()));
        self.retry(dialler, failed, error);
    }

    fn retry(&mut self, dialler: Box<Dialler>, failed: Option<(Host, CallError)>, error: CallError) {
        self.writer.close();
        self.reader.close();
        self.retrying = Some(Retrying { error, next: Box::pin(dialler.open(failed)) });
    }

    fn poll_retry(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(Retrying { error, next }) = &mut self.retrying else { return Poll::Ready(()) };
        match ready!(next.as_mut().poll(cx)) {
            Ok(Attempt { stream: LinkStream { send, recv }, host, dialler }) => {
                (self.writer, self.reader) = (Writer::new(send), Reader::of_replies(recv));
                self.earlier = dialler.earlier();
                (self.host, self.dialler, self.retrying) = (Some(host), Some(dialler), None);
                (self.written, self.stopped) = (0, None);
            }
            // What the last handler has said tells more than that no other could be reached.
            Err(last) if last.fate() == Fate::NotSent || error.fate() == Fate::MaybeDelivered => {
                let error = error.repeated();
                self.fail(error);
            }
            Err(last) => self.fail(CallError::CutShort(cluster_identity::internal::display_chain(&last))),
        }
        Poll::Ready(())
    }

    /// For a half that waits. Ready if the deadline or the host's departure has ended that wait just now.
    fn poll_give_up(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.poll_deadline(cx).is_pending() {
            ready!(self.poll_departure(cx));
        }
        cx.waker().wake_by_ref();
        Poll::Ready(())
    }

    /// Once this has been ready, neither half waits again.
    fn poll_deadline(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some((_, timer)) = &mut self.deadline else { return Poll::Pending };
        ready!(timer.as_mut().poll(cx));
        if self.end.is_none() {
            self.fail_attempt(CallError::Late);
        } else {
            // The result stays whole. A task of the handler still has the receiver, and does not read.
            self.writer.close();
            self.stopped = Some(Stopped { error: CallError::Late, room: 0, patience: None });
        }
        Poll::Ready(())
    }

    fn poll_departure(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let (Some(host), Some(_)) = (&mut self.host, &self.dialler) else { return Poll::Pending };
        let error = ready!(host.poll_departure(cx));
        self.host = None;
        if let Some(mut dialler) = self.dialler.take() {
            dialler.note_departure();
            self.retry(dialler, None, error);
        }
        Poll::Ready(())
    }

    fn fail(&mut self, error: CallError) {
        self.host.iter().for_each(Host::count_failure);
        self.cancel(self.of_all_attempts(error));
    }

    fn cancel(&mut self, error: CallError) {
        self.writer.close();
        self.reader.close();
        (self.host, self.dialler, self.retrying, self.sent, self.written) = (None, None, None, Vec::new(), 0);
        self.end = Some(Err(error));
    }
}

impl Side for Caller {
    fn poll_send(&self, cx: &Context<'_>, frame: &mut Outgoing<'_>) -> Poll<Result<(), CallError>> {
        self.state.lock().poll_send(&mut self.wakers.enter(Waiter::Sender, cx), frame)
    }

    fn poll_item(&self, cx: &Context<'_>) -> Poll<Result<Option<Item>, CallError>> {
        self.state.lock().poll_item(&mut self.wakers.enter(Waiter::Receiver, cx))
    }

    // The caller's items are whole only if it says so with `finish`.
    fn note_unsendable(&self) {}

    fn note_unreadable(&self, error: &TypedError) {
        let mut state = self.state.lock();
        state.replies.clear();
        state.fail(error.clone().into());
        drop(state);
        self.wakers.wake_all();
    }

    fn drop_sender(&self, is_finished: bool) {
        let mut state = self.state.lock();
        state.is_finished = is_finished;
        if is_finished {
            return state.finish_if_due();
        }
        state.writer.close();
        state.dialler = None;
        if let Some(Retrying { error, .. }) = state.retrying.take() {
            // The next attempt would get incomplete items. An earlier one than the last may have had an effect.
            state.cancel(CallError::CutShort(format!("its sender was dropped without `finish`, after: {error}")));
            drop(state);
            self.wakers.wake_all();
        }
    }

    fn drop_receiver(&self) {
        let mut state = self.state.lock();
        state.replies = VecDeque::new();
        state.reader.close();
        if state.end.is_none() {
            state.cancel(CallError::CutShort("its receiver was dropped".into()));
            drop(state);
            self.wakers.wake_all();
        }
    }
}
