//! The caller's end of a link's request lane: small requests are multiplexed on one stream, and each has a number that
//! its answer repeats.
//!
//! For a small request, a stream of its own costs more than the request itself: state on both sides, flow-control
//! credit and an acknowledged end. On a lane a request takes a few bytes, and requests made at the same time share a
//! packet. Long bodies still get streams of their own, so that nothing waits behind them: the requester opens one for a
//! long request, the answering side opens one for a long answer.
//!
//! A caller appends its frame to a buffer and waits in a slab. One task, in `driver`, writes the buffer and stores the
//! answers. The lane is opened when a link makes its second request, and never reopened. It is *wide* between members,
//! which limit requests by bytes. Only `SLOTS` then limits their number, and they carry stamps.
//!
//! The driver writes `State::out` outside the lock, so a request that has left `out` may still be unwritten. The lane
//! itself does not count as an open stream; each request on it does.
//!
//! `peer/requests/exchange.rs` calls [`Link::request_on_lane`], and drops the [`PendingRequest`] at its deadline. The
//! answering end is in `router/request_lane.rs`; it uses this file to claim its role, and shares its limits.
//!
//! Every request in flight must end with exactly one [`Answer`], however the lane ends. Whoever appends to `State::out`
//! must add the same to `queued_bytes`, because those positions decide whether a lost request is safe to repeat. Wakers
//! are called after the lock is released.

mod driver;
mod reply;

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::MutexGuard;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use cluster_transport::{CloseCode, LinkClass};
use cluster_types::internal::sync::Mutex;
use slab::Slab;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::stream::LinkRecv;
use super::{InUse, Link};
use crate::message::{Channel, Request};
use crate::wire;

/// Requests that may be in flight on a lane that is not wide. The answering side reads no more, so this is part of the
/// wire format.
pub(crate) const IN_FLIGHT_MAX: usize = 256;

/// Longer requests get a stream of their own, where they are read once there is room for them. It is 4 KiB, with
/// headers, and part of the wire format.
const REQUEST_LEN_MAX: usize = crate::flow::read_budget::SHORT_LEN_MAX;

/// Longer answers get a stream of their own. This is part of the wire format: a caller ends its lane at a frame that
/// exceeds this by more than `wire::HEAD_LEN_MAX`.
pub(crate) const ANSWER_LEN_MAX: usize = 16 * 1024;

/// Bytes that may wait on the lane for flow-control credit. Beyond that, requests get streams of their own.
const UNWRITTEN_MAX: usize = 1024 * 1024;

/// After a long answer, this many requests on its channel get streams of their own, since their answers are likely to
/// be long, too.
const OWN_STREAMS_AFTER_LONG: u32 = 64;

/// The result of a request on a lane.
#[derive(Debug)]
pub(crate) enum Answer {
    /// The kind and the body of the frame that answers it: a reply or a refusal.
    Frame(u16, Bytes),
    /// The answer is long, and comes on this stream.
    OwnStream(LinkRecv),
    /// The lane has ended without an answer. The caller reports a request that was not written as safe to repeat. For
    /// one that was, it treats `code` like the reset of a stream of its own, and no code as the loss of the link.
    Lost {
        /// Whether the request was written in full. If not, the other side has not seen all of it.
        written: bool,
        /// The other side's code, if it ended the lane with one.
        code: Option<CloseCode>,
    },
}

/// Whether a request has its result. While it waits, this has the waker of its caller.
#[derive(Debug)]
enum Progress {
    Waits(Option<Waker>),
    Ended(Answer),
}

#[derive(Debug)]
struct InFlight {
    number: u64,
    channel: Channel,
    /// Where the request's frame ends on the stream.
    end: u64,
    progress: Progress,
}

/// The life of a link's lane. It only moves forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Stage {
    /// No request has been made.
    #[default]
    Unused,
    /// One request has been made. The next one asks for a lane.
    Used,
    /// A lane is being opened.
    Opening,
    Open,
    Closed,
}

#[derive(Debug, Default)]
struct State {
    stage: Stage,
    in_flight: Slab<InFlight>,
    /// Numbers given out so far.
    numbers: u64,
    out: BytesMut,
    /// Bytes that were handed to the lane.
    queued_bytes: u64,
    /// The last stamp among them. It is sent only when it has changed.
    stamp: Option<u64>,
    /// The lane's writer, while it has nothing to write.
    writer: Option<Waker>,
    /// Channels with recent long answers, and how many more of their requests get streams of their own.
    long: BTreeMap<Channel, u32>,
}

/// The low bits of a request's number are its slot in `in_flight`, so an answer needs no search. The high bits count
/// up, so a late answer cannot reach a later user of the slot.
const SLOTS: u64 = 1 << 24;

impl State {
    /// The index in `in_flight` of the request with this number, unless its caller has given up.
    fn slot_of(&self, number: u64) -> Option<usize> {
        let slot = (number % SLOTS) as usize;
        self.in_flight.get(slot).is_some_and(|in_flight| in_flight.number == number).then_some(slot)
    }

    /// Stores the result of a request. Returns the waker of its requester.
    fn end(&mut self, slot: usize, answer: Answer) -> Option<Waker> {
        match std::mem::replace(&mut self.in_flight[slot].progress, Progress::Ended(answer)) {
            Progress::Waits(waker) => waker,
            // The first result is kept.
            ended @ Progress::Ended(_) => {
                self.in_flight[slot].progress = ended;
                None
            }
        }
    }

    /// Whether a request on this channel is likely to have a long answer. Each call uses up one of the channel's count.
    fn use_long_mark(&mut self, channel: Channel) -> bool {
        let Some(left) = self.long.get_mut(&channel) else { return false };
        *left -= 1;
        if *left == 0 {
            self.long.remove(&channel);
        }
        true
    }
}

/// The requests in flight on a link's lane.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// Locked for a few lines at a time.
    state: Mutex<State>,
    /// Tells the link's task to open the lane.
    wanted: Notify,
    /// Whether a lane already answers the other side's requests.
    answering: AtomicBool,
}

/// The only lane that answers the other side's requests.
pub(crate) struct Answering<'a>(&'a Requests);

impl Drop for Answering<'_> {
    fn drop(&mut self) {
        self.0.answering.store(false, Ordering::Release);
    }
}

impl Requests {
    /// Stores an answer. If the requester has given up, the answer is dropped, which stops the stream of a long one.
    fn note_answer(&self, number: u64, answer: Answer) {
        let mut state = self.state.lock();
        let Some(slot) = state.slot_of(number) else { return };
        if let Answer::OwnStream(_) = answer {
            let channel = state.in_flight[slot].channel;
            state.long.insert(channel, OWN_STREAMS_AFTER_LONG);
        }
        let waker = state.end(slot, answer);
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }

    fn poll_answer(&self, slot: usize, cx: &Context<'_>) -> Poll<Answer> {
        match &mut self.state.lock().in_flight[slot].progress {
            Progress::Waits(Some(waker)) if waker.will_wake(cx.waker()) => Poll::Pending,
            Progress::Waits(waker) => {
                *waker = Some(cx.waker().clone());
                Poll::Pending
            }
            Progress::Ended(answer) => {
                // The placeholder keeps the entry `Ended`, so that leaving the lane sends no cancellation.
                let taken = Answer::Lost { written: true, code: None };
                Poll::Ready(std::mem::replace(answer, taken))
            }
        }
    }

    /// Ends the requests that wait for a lane which will not be opened any more.
    pub(super) fn end_unopened(&self) {
        let state = self.state.lock();
        if state.stage == Stage::Opening {
            Self::end_locked(state, 0, None);
        }
    }

    /// Ends the lane and every request on it. `written` is the number of bytes that the stream has taken.
    fn end_all(&self, written: u64, code: Option<CloseCode>) {
        Self::end_locked(self.state.lock(), written, code);
    }

    fn end_locked(mut state: MutexGuard<'_, State>, written: u64, code: Option<CloseCode>) {
        state.stage = Stage::Closed;
        state.out = BytesMut::new();
        let slots: Vec<(usize, bool)> =
            state.in_flight.iter().map(|(slot, in_flight)| (slot, in_flight.end <= written)).collect();
        let wakers: Vec<Waker> =
            slots.into_iter().filter_map(|(slot, written)| state.end(slot, Answer::Lost { written, code })).collect();
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl Link {
    /// Sends a request on the lane. Returns `None` if there is no lane or the request does not suit it: nothing was
    /// sent, and it needs a stream of its own. `deadline_ms` is the time that the caller will still wait.
    pub(crate) fn request_on_lane(
        &self,
        request: &Request,
        now: Instant,
        deadline_ms: u32,
    ) -> Option<PendingRequest<'_>> {
        let in_use = self.in_use();
        let slot = self.put_on_lane(wire::KIND_REQUEST, request, now, deadline_ms)?;
        Some(PendingRequest { link: self, slot, _in_use: in_use })
    }

    /// Queues a frame of this kind, and returns its slot. The caller must already count it as an open stream, so that a
    /// drain cannot miss it after the check of `is_usable`.
    fn put_on_lane(&self, kind: u16, request: &Request, now: Instant, deadline_ms: u32) -> Option<usize> {
        let Request { channel, headers, checksum, body, .. } = request;
        if body.len() + headers.size() > REQUEST_LEN_MAX || self.class() == LinkClass::Control {
            return None;
        }
        let requests = &self.0.requests;
        let mut state = requests.state.lock();
        let is_wide = self.is_between_members();
        match state.stage {
            Stage::Open => {}
            Stage::Unused => state.stage = Stage::Used,
            Stage::Used => {
                state.stage = Stage::Opening;
                state.out.extend_from_slice(&if is_wide { wire::wide_requests() } else { wire::requests() });
                state.queued_bytes = state.out.len() as u64;
                // The link's task now opens the lane. This request does not wait for that; later ones queue behind the
                // lane's first frame.
                requests.wanted.notify_one();
                return None;
            }
            Stage::Opening | Stage::Closed => {}
        }
        if !matches!(state.stage, Stage::Opening | Stage::Open)
            || !self.is_usable()
            || state.in_flight.len() >= if is_wide { SLOTS as usize } else { IN_FLIGHT_MAX }
            || state.out.len() >= UNWRITTEN_MAX
            || state.use_long_mark(*channel) && self.credit().has_request_stream()
        {
            return None;
        }
        let before = state.out.len();
        let entry = state.in_flight.vacant_key() as u64;
        state.numbers += 1;
        let number = state.numbers * SLOTS + entry;
        let stamp = self.clock().stamp(now);
        if is_wide && state.stamp.replace(stamp) != Some(stamp) {
            wire::stamp(&mut state.out, stamp);
        }
        wire::lane_request(&mut state.out, (kind, number), *channel, deadline_ms, headers, *checksum, body);
        state.queued_bytes += (state.out.len() - before) as u64;
        let end = state.queued_bytes;
        let slot = state.in_flight.insert(InFlight { number, channel: *channel, end, progress: Progress::Waits(None) });
        let writer = state.writer.take();
        drop(state);
        writer.into_iter().for_each(Waker::wake);
        Some(slot)
    }

    /// Frees a slot. If it has no answer yet, the other side stops, too.
    fn leave_lane(&self, slot: usize) {
        let mut state = self.0.requests.state.lock();
        let in_flight = state.in_flight.remove(slot);
        let writer = match in_flight.progress {
            Progress::Waits(_) if state.stage != Stage::Closed => {
                let before = state.out.len();
                wire::cancel_request(&mut state.out, in_flight.number);
                state.queued_bytes += (state.out.len() - before) as u64;
                state.writer.take()
            }
            // The lane ends after its last request.
            _ if state.in_flight.is_empty() && self.is_winding_down() => state.writer.take(),
            _ => None,
        };
        drop(state);
        writer.into_iter().for_each(Waker::wake);
    }

    /// Claims the answering of the other side's requests for one lane. Returns `None` if there is one already: the
    /// router then ends the second lane as a protocol violation.
    pub(crate) fn claim_request_lane(&self) -> Option<Answering<'_>> {
        let requests = &self.0.requests;
        (!requests.answering.swap(true, Ordering::AcqRel)).then(|| Answering(requests))
    }

    /// Whether a lane still answers the other side's requests. A shutdown waits for that to end, because the lane may
    /// hold unsent replies while it does not count as an open stream.
    pub(crate) fn is_answering(&self) -> bool {
        self.0.requests.answering.load(Ordering::Acquire)
    }

    pub(crate) fn note_long_answer(&self, number: u64, stream: LinkRecv) {
        self.0.requests.note_answer(number, Answer::OwnStream(stream));
    }
}

/// A request in flight. If it is dropped before its answer, the other side stops, too.
#[must_use = "dropping a request cancels it"]
pub(crate) struct PendingRequest<'a> {
    link: &'a Link,
    slot: usize,
    _in_use: InUse<'a>,
}

impl fmt::Debug for PendingRequest<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingRequest").field("slot", &self.slot).finish_non_exhaustive()
    }
}

impl Future for PendingRequest<'_> {
    type Output = Answer;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Answer> {
        self.link.0.requests.poll_answer(self.slot, cx)
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        self.link.leave_lane(self.slot);
    }
}
