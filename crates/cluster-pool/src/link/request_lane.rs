//! The requesting end of a link's lane of requests: small requests share one stream, and each has a number that its
//! answer repeats.
//!
//! For a small request, a stream of its own costs more than the request itself: state on both sides, flow-control
//! credit and an acknowledged end. On a lane a request takes a few bytes, and requests made at the same time share a
//! packet. Long messages still get streams of their own, so that nothing waits behind them: the requester opens one for
//! a long request, the answering side opens one for a long answer.

mod driver;

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use cluster_transport::transport::{CloseCode, LinkClass};
use slab::Slab;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::stream::LinkRecv;
use super::{InUse, Link};
use crate::message::{Channel, Request};
use crate::wire;

/// Requests that may be in flight on a lane that is not wide. The answering side reads no more.
pub(crate) const ASKED_MAX: usize = 256;

/// Longer requests get a stream of their own, where they are read once there is room for them.
const REQUEST_LEN_MAX: usize = crate::flow::read_budget::SHORT;

/// Longer answers get a stream of their own.
pub(crate) const ANSWER_LEN_MAX: usize = 16 * 1024;

/// Bytes that may wait on the lane for flow-control credit. Beyond that, requests get streams of their own.
const UNWRITTEN_MAX: usize = 1024 * 1024;

/// After a long answer, this many requests on its channel get streams of their own, since their answers are likely to
/// be long, too.
const LONG_FOR: u32 = 64;

/// The result of a request on a lane.
#[derive(Debug)]
pub(crate) enum Answer {
    /// A frame that answers it.
    Frame(u16, Bytes),
    /// The answer is long, and comes on this stream.
    Alone(LinkRecv),
    /// The lane has ended without an answer.
    Lost {
        /// Whether the request was written in full. If not, the other side has not seen all of it.
        written: bool,
        /// The other side's code, if it ended the lane with one.
        code: Option<CloseCode>,
    },
}

#[derive(Debug)]
enum Progress {
    Waits(Option<Waker>),
    Ended(Answer),
}

#[derive(Debug)]
struct Asked {
    number: u64,
    channel: Channel,
    /// Where the request's frame ends on the stream.
    end: u64,
    progress: Progress,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Stage {
    /// No request has been made.
    #[default]
    Unused,
    /// One request has been made. The next one asks for a lane.
    Used,
    /// A lane is being opened.
    Wanted,
    Open,
    Over,
}

#[derive(Debug, Default)]
struct State {
    stage: Stage,
    asked: Slab<Asked>,
    /// Numbers given out so far.
    numbers: u64,
    /// Bytes to write next.
    out: BytesMut,
    /// Bytes that were handed to the lane.
    given: u64,
    /// The last stamp among them.
    stamp: Option<u64>,
    /// The lane's writer, while it has nothing to write.
    writer: Option<Waker>,
    /// Channels with recent long answers, and how many more of their requests get streams of their own.
    long: BTreeMap<Channel, u32>,
}

/// The low bits of a number are the request's place in `asked`.
const PLACES: u64 = 1 << 24;

impl State {
    fn place_of(&self, number: u64) -> Option<usize> {
        let place = (number % PLACES) as usize;
        self.asked.get(place).is_some_and(|asked| asked.number == number).then_some(place)
    }

    /// Stores the result of a request. Returns the waker of its requester.
    fn end(&mut self, place: usize, answer: Answer) -> Option<Waker> {
        match std::mem::replace(&mut self.asked[place].progress, Progress::Ended(answer)) {
            Progress::Waits(waker) => waker,
            // The first result is kept.
            ended @ Progress::Ended(_) => {
                self.asked[place].progress = ended;
                None
            }
        }
    }

    /// Whether a request on this channel is likely to have a long answer.
    fn is_long(&mut self, channel: Channel) -> bool {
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
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores an answer. It is ignored if the requester has given up.
    fn note_answer(&self, number: u64, answer: Answer) {
        let mut state = self.state();
        let Some(place) = state.place_of(number) else { return };
        if let Answer::Alone(_) = answer {
            let channel = state.asked[place].channel;
            state.long.insert(channel, LONG_FOR);
        }
        let waker = state.end(place, answer);
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }

    /// Ends the requests that wait for a lane which will not be opened any more.
    pub(super) fn end_unopened(&self) {
        let state = self.state();
        if state.stage == Stage::Wanted {
            Self::end_locked(state, 0, None);
        }
    }

    /// Ends the lane and every request on it.
    fn end_all(&self, written: u64, code: Option<CloseCode>) {
        Self::end_locked(self.state(), written, code);
    }

    fn end_locked(mut state: MutexGuard<'_, State>, written: u64, code: Option<CloseCode>) {
        state.stage = Stage::Over;
        state.out = BytesMut::new();
        let places: Vec<(usize, bool)> =
            state.asked.iter().map(|(place, asked)| (place, asked.end <= written)).collect();
        let wakers: Vec<Waker> = places
            .into_iter()
            .filter_map(|(place, written)| state.end(place, Answer::Lost { written, code }))
            .collect();
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl Link {
    /// Sends a request on the lane. Returns `None` if there is no lane or the request does not suit it: it needs a
    /// stream of its own then.
    pub(crate) fn ask(&self, request: &Request, now: Instant, deadline_ms: u32) -> Option<Asking<'_>> {
        let Request { channel, headers, body, .. } = request;
        if body.len() + headers.size() > REQUEST_LEN_MAX || self.class() == LinkClass::Control {
            return None;
        }
        // Counted first, so that any look at the link after its end was announced includes this request.
        let in_use = self.in_use();
        let requests = &self.0.requests;
        let mut state = requests.state();
        let is_wide = self.counts_bytes();
        match state.stage {
            Stage::Open => {}
            Stage::Unused => state.stage = Stage::Used,
            Stage::Used => {
                state.stage = Stage::Wanted;
                state.out.extend_from_slice(&if is_wide { wire::wide_requests() } else { wire::requests() });
                state.given = state.out.len() as u64;
                requests.wanted.notify_one();
                return None;
            }
            Stage::Wanted | Stage::Over => {}
        }
        if !matches!(state.stage, Stage::Wanted | Stage::Open)
            || !self.is_usable()
            || state.asked.len() >= if is_wide { PLACES as usize } else { ASKED_MAX }
            || state.out.len() >= UNWRITTEN_MAX
            || state.is_long(*channel)
        {
            return None;
        }
        let before = state.out.len();
        let entry = state.asked.vacant_key() as u64;
        state.numbers += 1;
        let number = state.numbers * PLACES + entry;
        let stamp = self.clock().stamp(now);
        if is_wide && state.stamp.replace(stamp) != Some(stamp) {
            wire::stamp(&mut state.out, stamp);
        }
        wire::ask(&mut state.out, number, *channel, deadline_ms, headers, body);
        state.given += (state.out.len() - before) as u64;
        let end = state.given;
        let place = state.asked.insert(Asked { number, channel: *channel, end, progress: Progress::Waits(None) });
        let writer = state.writer.take();
        drop(state);
        writer.into_iter().for_each(Waker::wake);
        Some(Asking { link: self, place, _in_use: in_use })
    }

    /// Claims the answering of the other side's requests for one lane. Returns `None` if there is one already.
    pub(crate) fn answer_requests(&self) -> Option<Answering<'_>> {
        let requests = &self.0.requests;
        (!requests.answering.swap(true, Ordering::AcqRel)).then(|| Answering(requests))
    }

    /// Whether a lane still answers the other side's requests.
    pub(crate) fn is_answering(&self) -> bool {
        self.0.requests.answering.load(Ordering::Acquire)
    }

    /// Notes a long answer, which comes on a stream of its own.
    pub(crate) fn note_long_answer(&self, number: u64, stream: LinkRecv) {
        self.0.requests.note_answer(number, Answer::Alone(stream));
    }
}

/// A request in flight. If it is dropped before its answer, the other side stops, too.
#[must_use = "dropping a request cancels it"]
pub(crate) struct Asking<'a> {
    link: &'a Link,
    place: usize,
    _in_use: InUse<'a>,
}

impl fmt::Debug for Asking<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Asking").field("place", &self.place).finish_non_exhaustive()
    }
}

impl Future for Asking<'_> {
    type Output = Answer;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Answer> {
        let mut state = self.link.0.requests.state();
        match &mut state.asked[self.place].progress {
            Progress::Waits(Some(waker)) if waker.will_wake(cx.waker()) => Poll::Pending,
            Progress::Waits(waker) => {
                *waker = Some(cx.waker().clone());
                Poll::Pending
            }
            Progress::Ended(answer) => {
                let taken = Answer::Lost { written: true, code: None };
                Poll::Ready(std::mem::replace(answer, taken))
            }
        }
    }
}

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        let mut state = self.link.0.requests.state();
        let asked = state.asked.remove(self.place);
        let writer = match asked.progress {
            Progress::Waits(_) if state.stage != Stage::Over => {
                let before = state.out.len();
                wire::give_up(&mut state.out, asked.number);
                state.given += (state.out.len() - before) as u64;
                state.writer.take()
            }
            // The lane ends after its last request.
            _ if state.asked.is_empty() && self.link.is_winding_down() => state.writer.take(),
            _ => None,
        };
        drop(state);
        writer.into_iter().for_each(Waker::wake);
    }
}
