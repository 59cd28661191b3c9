//! The answering end of a lane of requests: handles many requests of one stream at once, and answers each as soon as it
//! is done.
//!
//! A request is first polled in place. Most handlers that answer from memory are done then and cost no task; the others
//! continue concurrently, [in tasks](crate::handler::placement). Answers that are ready at the same time are sent
//! together.
//!
//! The sending end, `link/request_lane.rs`, has the limits that both ends share. A lane that is not wide keeps to its
//! `IN_FLIGHT_MAX`, and a reply above its `ANSWER_LEN_MAX` gets a stream of its own.
//!
//! `dispatch` calls [`serve`] for the one such lane that a link may have. The lane is a hand-written future: each
//! [`Lane::poll`] collects finished answers, starts a batch of requests, and writes. It must not return `Pending` with
//! requests left in its buffer unless something will wake it. Requests are not repeated after a reconnect, so there is
//! no delivery log here.
//!
//! If the lane ends, every request that was sent and not answered fails as one that may have run, and the link's later
//! requests get streams of their own. The codes `DRAINING` and `UNSUPPORTED` make them safe to retry instead, so they
//! must not end a lane that has started a handler.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use cluster_transport::{CloseCode, stream_code};
use futures_util::future::{AbortHandle, Abortable};
use futures_util::stream::{FuturesUnordered, Stream};
use tokio::time::Instant;
use tokio_util::sync::ReusableBoxFuture;

use super::memory::NO_MEMORY;
use super::request_stream::send_answer;
use super::requests::{Answer, Intake};
use super::{Router, add, after_ms, lane_stream};
use crate::handler::placement::has_threads;
use crate::link::request_lane::{ANSWER_LEN_MAX, IN_FLIGHT_MAX};
use crate::link::{InUse, Link, LinkStream};
use crate::message::Checksum;
use crate::wire;
use crate::wire::frame::{FrameBuffer, FrameError};

/// Requests started in a row before other tasks get their turn.
const BATCH_LEN_MAX: usize = 64;
/// The same as a time, for handlers that compute: the answers of a batch wait for its last one.
const BATCH_TIME_MAX: Duration = Duration::from_millis(2);

/// Unread answers, in bytes, above which no more requests are started.
const UNREAD_MAX: usize = 64 * 1024;

/// Serves the lane until it ends. `reader` has read the stream's first frame, which said whether the lane `is_wide`.
pub(super) async fn serve(router: &Router, link: &Link, mut stream: LinkStream, reader: FrameBuffer, is_wide: bool) {
    let Some(_only) = link.claim_request_lane() else {
        router.note_violation(link, &"a second lane of requests");
        return stream.end(CloseCode::PROTOCOL);
    };
    stream.send.avoid_carrier();
    let mut lane = Lane {
        router,
        link,
        stream,
        reader,
        // A client cannot lift the limit.
        in_flight_max: if is_wide && link.is_between_members() { usize::MAX } else { IN_FLIGHT_MAX },
        due: None,
        ended: false,
        in_flight: FuturesUnordered::new(),
        abort_handles: BTreeMap::new(),
        spare: None,
        has_deferred: false,
        encoded: BytesMut::new(),
        writing: Bytes::new(),
    };
    // The pool closes links that are idle, and a link that winds down waits until it is. So the lane's own stream is
    // not counted as a use while `idle` exists, and each request in flight is. `idle` must be dropped before the
    // stream.
    let idle = link.set_aside();
    let (mut winding_down, mut closed) = (pin!(link.winding_down()), pin!(link.closed()));
    // Once the link winds down, it stays in use until the requester ends the lane: it has all answers by then.
    let mut in_use = None;
    let ended = std::future::poll_fn(|cx| {
        if in_use.is_none() && winding_down.as_mut().poll(cx).is_ready() {
            in_use = Some(link.in_use());
        }
        // The reader would notice this, but with too many requests in flight nothing is read.
        if !lane.in_flight.is_empty() && closed.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::Error::from(io::ErrorKind::NotConnected).into()));
        }
        lane.poll(cx)
    });
    let ended = ended.await;
    drop(idle);
    match ended {
        Ok(()) => {
            lane.stream.send.finish();
            // Keeps the link in use until the requester has received the last answers.
            std::future::poll_fn(|cx| lane.stream.send.poll_stopped(cx)).await;
        }
        Err(FrameError::Io(error)) => {
            tracing::debug!(peer = %link.node(), code = ?stream_code(&error), %error, "a lane of requests ended");
        }
        Err(error) => {
            router.note_violation(link, &error);
            lane.stream.end(CloseCode::PROTOCOL);
        }
    }
}

/// A request in flight: resolves to its number and the answer for the lane, if any.
type AnswerFuture<'a> = ReusableBoxFuture<'a, (u64, Option<Answer>)>;

struct Lane<'a> {
    router: &'a Router,
    link: &'a Link,
    stream: LinkStream,
    reader: FrameBuffer,
    /// How many requests may be in flight before reading pauses. A wide lane has no limit, so that no channel holds up
    /// another; a request that finds no memory is refused instead.
    in_flight_max: usize,
    /// When the requests after the last stamp were due here. If the sender sends no stamps, each is due when it is
    /// read.
    due: Option<Instant>,
    /// The requester will send nothing more.
    ended: bool,
    /// Requests that were not answered at once.
    in_flight: FuturesUnordered<Abortable<InFlightRequest<'a>>>,
    /// Cancels the requests in `in_flight`.
    abort_handles: BTreeMap<u64, AbortHandle>,
    /// The memory of the last request that was answered at once, for the next one.
    spare: Option<AnswerFuture<'a>>,
    /// Whether the last poll has left its write to the next one.
    has_deferred: bool,
    /// Answers that are encoded, and go into `writing` when that is empty.
    encoded: BytesMut,
    /// The answers that the stream has not accepted yet.
    writing: Bytes,
}

/// A request that was not answered at once. It keeps the link in use.
struct InFlightRequest<'a> {
    work: AnswerFuture<'a>,
    _in_use: InUse<'a>,
}

impl Future for InFlightRequest<'_> {
    type Output = (u64, Option<Answer>);

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.work.poll(cx)
    }
}

impl Lane<'_> {
    /// Ready when no more requests will come and all are answered.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), FrameError>> {
        let in_flight = self.in_flight.len();
        self.poll_answers(cx);
        let has_more_to_come = (1..in_flight).contains(&self.in_flight.len());
        let requests = self.poll_requests(cx)?;
        // Polls the requests that were just started, so that they register their wakers here.
        self.poll_answers(cx);
        // Each handler's task that ends wakes this one, which tokio then runs ahead of the other tasks. To write at once
        // would send a packet for each answer, so this first lets the tasks that are ready have their turn. It
        // does not wait behind handlers that begin in tasks, because those are the slow ones.
        self.has_deferred =
            has_more_to_come && !self.has_deferred && has_threads() && !self.link.credit().start_limit.is_in_use();
        if self.has_deferred {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.poll_write(cx)?;
        if self.ended && self.in_flight.is_empty() && self.encoded.is_empty() && self.writing.is_empty() {
            return Poll::Ready(Ok(()));
        }
        // More requests may be waiting in the buffer, and nothing else would wake this task.
        if requests == RequestBacklog::More && !self.is_full() {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Whether no more requests are started until answers have been sent.
    fn is_full(&self) -> bool {
        // Reads one more than the limit: that frame may cancel one of the requests.
        self.in_flight.len() > self.in_flight_max || self.encoded.len() + self.writing.len() >= UNREAD_MAX
    }

    /// Encodes the answers of the requests in flight that have finished.
    fn poll_answers(&mut self, cx: &mut Context<'_>) {
        while let Poll::Ready(Some(ended)) = Pin::new(&mut self.in_flight).poll_next(cx) {
            match ended {
                Ok((number, answer)) => {
                    self.abort_handles.remove(&number);
                    self.write_answer(number, answer);
                }
                // Already removed from the map when it was cancelled.
                Err(_aborted) => add(&self.router.0.counters.cancelled),
            }
        }
    }

    /// Encodes an answer for the next write. `None` means that it went on a stream of its own.
    fn write_answer(&mut self, number: u64, answer: Option<Answer>) {
        match answer {
            Some(Answer::Reply(reply, checksum)) => wire::lane_reply(&mut self.encoded, number, checksum, &reply),
            Some(Answer::Refusal(code, words)) => wire::lane_refusal(&mut self.encoded, number, code, &words),
            Some(Answer::NoHandler) => wire::lane_refusal(&mut self.encoded, number, CloseCode::UNSUPPORTED, ""),
            Some(Answer::Late) => wire::lane_refusal(&mut self.encoded, number, CloseCode::DEADLINE, ""),
            None => {}
        }
    }

    /// Starts a batch of requests.
    fn poll_requests(&mut self, cx: &mut Context<'_>) -> Result<RequestBacklog, FrameError> {
        let mut began = None;
        for taken in 1..=BATCH_LEN_MAX {
            if self.ended {
                return Ok(RequestBacklog::Wait);
            }
            // The clock is read only for every fourth request, so a single one costs no reading.
            let is_slow = taken % 4 == 0 && began.get_or_insert_with(Instant::now).elapsed() >= BATCH_TIME_MAX;
            if self.is_full() || is_slow {
                return Ok(RequestBacklog::More);
            }
            // Senders put only short requests on a lane, so no memory is reserved for reading. A longer frame is a
            // violation and ends the lane.
            match self.reader.take(crate::flow::read_budget::SHORT_LEN_MAX + wire::HEAD_LEN_MAX)? {
                Some((kind, body)) => self.handle_frame(kind, body, cx)?,
                None => match self.reader.poll_fill(cx, &mut *self.stream.recv) {
                    Poll::Ready(more) => self.ended = !more?,
                    Poll::Pending => return Ok(RequestBacklog::Wait),
                },
            }
        }
        Ok(RequestBacklog::More)
    }

    /// Handles a stamp or a cancellation, or starts a request and polls it once.
    fn handle_frame(&mut self, kind: u16, body: Bytes, cx: &mut Context<'_>) -> Result<(), FrameError> {
        match kind {
            wire::KIND_REQUEST | wire::KIND_LANE_STREAM => {}
            wire::KIND_STAMP => {
                self.due = Some(self.link.clock().due(wire::read_number(body)?, Instant::now()));
                return Ok(());
            }
            wire::KIND_GIVEN_UP => {
                let given_up = self.abort_handles.remove(&wire::read_cancellation(body)?);
                given_up.into_iter().for_each(|request| request.abort());
                return Ok(());
            }
            found if wire::is_known(found) => {
                return Err(FrameError::Unexpected { found, wanted: "a request" });
            }
            _ => {
                add(&self.router.0.counters.unknown);
                return Ok(());
            }
        }
        let (number, request) = wire::read_lane_request(body)?;
        let (router, link) = (self.router, self.link);
        let due = self.due.unwrap_or_else(Instant::now);
        let deadline = after_ms(due, request.deadline_ms);
        let channel = request.channel;
        let in_flight = self.in_flight.len();
        let work = async move {
            if kind == wire::KIND_LANE_STREAM {
                return (number, lane_stream::serve(router, link, number, request, in_flight).await);
            }
            let Some(memory) = router.0.memory.hold_item(link, request.body.len() + request.headers.size()) else {
                return (number, Some(router.overloaded(NO_MEMORY)));
            };
            // Both the request's timeout and its time in a queue count from `due`.
            let mut answer = router.answer_on(link, request, due, Intake::on(link, due), memory).await;
            // Charges a long reply while it is sent on its own stream. Without memory, a refusal replaces it.
            let _unsent = router.hold_reply(link, channel, &mut answer);
            match answer {
                Answer::Reply(reply, checksum) if reply.len() > ANSWER_LEN_MAX => {
                    (number, Box::pin(send_on_own_stream(link, number, reply, checksum, deadline)).await)
                }
                answer => (number, Some(answer)),
            }
        };
        let mut work = match self.spare.take() {
            Some(mut spare) => {
                spare.set(work);
                spare
            }
            None => AnswerFuture::new(work),
        };
        match work.poll(cx) {
            Poll::Ready((number, answer)) => {
                self.spare = Some(work);
                self.write_answer(number, answer);
            }
            Poll::Pending => {
                let (handle, registration) = AbortHandle::new_pair();
                let counted = InFlightRequest { work, _in_use: link.in_use() };
                self.in_flight.push(Abortable::new(counted, registration));
                self.abort_handles.insert(number, handle);
            }
        }
        Ok(())
    }

    /// Writes the answers. An error means that the lane can no longer be written to.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        loop {
            if self.writing.is_empty() {
                if self.encoded.is_empty() {
                    return Ok(());
                }
                self.writing = self.encoded.split().freeze();
            }
            match Pin::new(&mut *self.stream.send).poll_write(cx, &self.writing) {
                Poll::Ready(written) => self.writing.advance(written?),
                Poll::Pending => return Ok(()),
            }
        }
    }
}

/// Whether more requests may be ready to start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestBacklog {
    /// The batch was cut short, and no waker is registered for the rest.
    More,
    /// The stream has ended, or will wake the task when it has more.
    Wait,
}

/// Sends a long answer on a stream of its own. Returns what to send on the lane if that fails. The stream is one-way,
/// begins with the request's number, and can be opened while the link winds down. If the write fails, the stream is
/// reset, the lane carries nothing, and the requester gets a timeout.
async fn send_on_own_stream(
    link: &Link,
    number: u64,
    reply: Bytes,
    checksum: Option<Checksum>,
    deadline: Instant,
) -> Option<Answer> {
    let opened = tokio::time::timeout_at(deadline, link.open_answer(number)).await;
    let Ok(Ok(mut stream)) = opened else { return Some(Answer::Late) };
    let pieces = wire::reply_in_pieces(wire::KIND_REPLY, checksum, &reply);
    drop(reply);
    send_answer(link, &mut *stream.half, pieces, deadline).await;
    None
}
