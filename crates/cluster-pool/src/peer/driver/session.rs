//! Sends the queued messages over one link, from when it is up until it ends, rests or has to be given up. This is one
//! future within the driver, and no task.
//!
//! Each round of the loop fills the lanes from the queue, and then waits for one event. However the session ends, each
//! message on a lane either gets an outcome or returns to the front of the queue, in order.
//!
//! A message that was not written in full cannot have arrived, and is simply queued again. One that was in flight may
//! have. It is queued with its number and the receiver's life (`Sent`), and is repeated only to that same process,
//! which recognises the number. `Shared::resolve_all` gives messages their outcomes, and takes the state's lock, so it
//! must not be called under that lock.
//!
//! A message that is queued again without a number gets a new one. That leaves a gap, as does one that expires before
//! it is repeated. The receiver accepts gaps, but takes a number that does not rise for a duplicate.
//!
//! A message keeps its `Sent` whenever it is put back. If it then expires, is dropped or its peer is closed,
//! `resolve_all` reports it as maybe delivered instead of not sent. A refusal is reported as it is.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use cluster_sites::planted;
use cluster_transport::{CloseCode, ConnectionError, stream_code};
use tokio::time::Instant;

use super::lane::{Lane, Step};
use crate::link::{Link, LinkStream};
use crate::message::{KEYED_LANE, LANES, NotSent, Outcome, Unknown};
use crate::peer::config::LANE_LABELS;
use crate::peer::lifecycle::PeerState;
use crate::peer::queue::{QueuedMessage, Sent};
use crate::peer::shared::Shared;
use crate::pool::Lease;
use crate::sync::deadline::after;
use crate::wire::frame::FrameError;

/// Why a session ended.
#[derive(Debug)]
pub(super) enum End {
    /// The link ended: the reason, and whether it was orderly. An orderly end never lengthens the back-off.
    Lost(String, bool),
    /// The link is winding down, and nothing is in flight on it.
    WoundDown,
    /// There is nothing to send.
    Rested,
    /// The owner has asked for another link.
    Reconnect,
    /// The owner closed the peer.
    Closed,
}

/// The reason given if the receiver refuses the keyed lane, as a `StreamServer` other than a router may.
const NO_KEYS: &str = "it cannot order by key, because it does not serve its streams with a `Router`";

type LaneOpening = Pin<Box<dyn Future<Output = Result<LinkStream, String>> + Send>>;

pub(super) struct Session<'a> {
    shared: &'a Shared,
    lease: Lease,
    lanes: [Option<Lane>; LANES],
    /// The lane whose stream is being opened. They are opened on demand, one at a time.
    opening: Option<(usize, LaneOpening)>,
    /// When a message was last written or settled.
    used_at: Instant,
    /// The lane that is polled first. It rotates, so that a busy lane does not starve the others.
    first_polled: usize,
    /// The link is winding down: nothing new begins on it.
    is_winding_down: bool,
}

impl<'a> Session<'a> {
    pub(super) fn new(shared: &'a Shared, lease: Lease) -> Self {
        Self {
            shared,
            lease,
            lanes: [const { None }; LANES],
            opening: None,
            used_at: Instant::now(),
            first_polled: 0,
            is_winding_down: false,
        }
    }

    /// Uses the link until there is a reason to stop.
    pub(super) async fn run(mut self) -> End {
        let link = self.lease.link().clone();
        let end = self.run_loop(&link).await;
        self.wrap_up(&end);
        if matches!(end, End::Reconnect) {
            link.close(CloseCode::RECONNECT);
        }
        end
    }

    async fn run_loop(&mut self, link: &Link) -> End {
        let shared = self.shared;
        let mut closed = std::pin::pin!(link.closed());
        let mut winding_down = std::pin::pin!(link.winding_down());
        loop {
            if let Some(end) = self.requested_end() {
                return end;
            }
            shared.expire();
            if !self.is_winding_down {
                self.fill();
            }
            if let Some(lane) = &mut self.lanes[KEYED_LANE] {
                shared.state.lock().queue.take_withdrawn().into_iter().for_each(|number| lane.withdraw(number));
            }
            let quiet = self.lanes.iter().flatten().all(Lane::is_quiet);
            if self.is_winding_down && quiet {
                return End::WoundDown;
            }
            let rest_at = after(self.used_at, shared.config.rest_after);
            if shared.state.lock().queue.is_empty() {
                // The messages that the new lane was for have expired.
                self.opening = None;
            }
            let resting = quiet && self.opening.is_none();
            if resting && Instant::now() >= rest_at {
                return End::Rested;
            }
            let expiry = shared.state.lock().queue.next_expiry().map(|at| shared.at(at));
            let wake_at = expiry.into_iter().chain(resting.then_some(rest_at)).min();
            tokio::select! {
                biased;
                error = &mut closed => return End::Lost(error.to_string(), is_orderly(&error)),
                () = &mut winding_down, if !self.is_winding_down => self.is_winding_down = true,
                opened = poll_opening(&mut self.opening), if self.opening.is_some() => {
                    if let Err(end) = self.note_opened(opened) {
                        return end;
                    }
                }
                (index, step) = std::future::poll_fn(|cx| poll_lanes(&mut self.lanes, self.first_polled, cx)) => {
                    self.first_polled = (self.first_polled + 1) % LANES;
                    self.note_step(index, step, link);
                }
                () = shared.wake.notified() => {}
                () = sleep_until(wake_at) => {}
            }
        }
    }

    /// Whether the peer's owner has closed it, or asked for another link. After a graceful close, the peer *lingers*:
    /// the session begins nothing new, and goes on until the messages in flight are settled.
    fn requested_end(&mut self) -> Option<End> {
        let mut state = self.shared.state.lock();
        if state.lifecycle.state() == PeerState::Closed {
            self.is_winding_down = true;
            return (!state.lingers).then_some(End::Closed);
        }
        std::mem::take(&mut state.reconnect).then_some(End::Reconnect)
    }

    /// Moves messages from the queue onto lanes that can take them, and opens a lane where one is missing.
    fn fill(&mut self) {
        let life = self.lease.life();
        let now = self.shared.now();
        let stamp = self.lease.clock().stamp(self.shared.origin + now.since_origin());
        let mut state = self.shared.state.lock();
        let len_before = state.queue.len();
        let (mut without_lane, mut for_earlier_life) = (None, Vec::new());
        loop {
            let lanes = &self.lanes;
            let mut is_ready = |index: usize, len| match &lanes[index] {
                Some(lane) => lane.is_ready_for(len),
                None => {
                    without_lane.get_or_insert(index);
                    false
                }
            };
            let popped = state.queue.pop(|it, len| is_ready(it.index(), len));
            let popped = popped.or_else(|| state.queue.pop_keyed(|len| is_ready(KEYED_LANE, len)));
            let Some(mut queued) = popped else { break };
            if queued.sent.is_some_and(|sent| sent.to != life) {
                // The process that knew the message's outcome is gone.
                state.queue.note_outcome(&mut queued);
                for_earlier_life.push(queued);
                continue;
            }
            let index = queued.message.lane();
            if let Some(lane) = &mut self.lanes[index] {
                // A message that is sent again keeps its number, by which the receiver recognises it.
                let number = queued.sent.map_or_else(|| state.next_number(index), |sent| sent.number);
                state.queue.note_written(&queued, number);
                lane.write(queued, number, now, stamp);
            }
        }
        let has_taken = state.queue.len() < len_before;
        drop(state);
        if has_taken {
            self.used_at = Instant::now();
            // Wakes the senders that wait for room in the queue. It takes the state's lock.
            self.shared.offer_room();
        }
        self.shared.resolve_all(for_earlier_life, Outcome::MaybeDelivered(Unknown::Restarted));
        if let (Some(index), None) = (without_lane, &self.opening) {
            self.open(index);
        }
    }

    fn open(&mut self, index: usize) {
        let link = self.lease.link().clone();
        // No timeout is needed: the messages expire by themselves, and `run_loop` notices when the link ends. The
        // stream needs no permit: the link's limit on streams leaves room for the lanes.
        self.opening = Some((index, Box::pin(async move { link.open_internal().await.map_err(|e| e.to_string()) })));
    }

    fn note_opened(&mut self, (index, opened): (usize, Result<LinkStream, String>)) -> Result<(), End> {
        self.opening = None;
        let stream = match opened {
            Ok(stream) => stream,
            // The link is winding down. The lane's messages will go over another one.
            Err(_refused) if self.lease.is_winding_down() => return Ok(()),
            Err(reason) => return Err(End::Lost(reason, false)),
        };
        let unpacks = self.lease.remote().unpacks;
        self.lanes[index] = Some(Lane::new(index, self.shared.series, stream, &self.shared.config, unpacks));
        Ok(())
    }

    fn note_step(&mut self, index: usize, step: Step, link: &Link) {
        match step {
            Step::Written => {}
            Step::Settled(settled) => {
                self.used_at = Instant::now();
                // An answer proves that the link works, which resets the back-off. This makes no event, so it needs no
                // `update_lifecycle`.
                self.shared.state.lock().lifecycle.handle_proof();
                let mut settled = settled.into_iter().peekable();
                while let Some((first, code)) = settled.next() {
                    // Most have the same outcome, and are reported together.
                    let alike = std::iter::from_fn(|| settled.next_if(|(_, next)| *next == code));
                    let alike = [first].into_iter().chain(alike.map(|(queued, _)| queued));
                    self.shared.resolve_all(alike, Outcome::of(code, self.lease.life()));
                }
            }
            // The receiver accepts nothing new, but still reports the outcomes of the messages in flight.
            Step::GoAway => self.wind_down(link),
            Step::Failed(error) => self.lose_lane(index, &error, link),
        }
        let in_flight = self.lanes.iter().flatten().map(Lane::in_flight).sum();
        self.shared.state.lock().metrics.in_flight = in_flight;
    }

    /// Deals with the messages of a lane that has failed. Either the receiver has ended that one stream, or the link is
    /// over, which `run_loop` notices next.
    fn lose_lane(&mut self, index: usize, error: &FrameError, link: &Link) {
        let code = if let FrameError::Io(e) = error { stream_code(e) } else { None };
        tracing::debug!(peer = %self.shared.node, lane = LANE_LABELS[index], %error, "a lane ended");
        let Some(lane) = self.lanes[index].take() else { return };
        let (writing, in_flight) = lane.into_unsettled();
        if code == Some(CloseCode::DRAINING) {
            cluster_sites::reachable!(crate::sites::LANE_REJECTED);
            // The lane was refused before any message was looked at: all of them go over another link, in order.
            self.wind_down(link);
            let unread = in_flight.into_iter().map(|(_, queued)| queued).chain(writing).collect::<Vec<_>>();
            return self.put_back(unread);
        }
        // An error of the whole connection has marked the link as dead before the lane saw it.
        if link.is_dead() {
            return self.send_again(writing, in_flight);
        }
        // The link lives on, and only this lane has ended. With `UNSUPPORTED`, the receiver does not serve such a lane,
        // and has looked at none of its messages. Otherwise those in flight are not repeated, and end as maybe
        // delivered. `fill` opens a new lane for the rest.
        let refused = code == Some(CloseCode::UNSUPPORTED);
        let refusal = Outcome::NotSent(NotSent::Refused(CloseCode::UNSUPPORTED));
        let outcome = if refused { refusal } else { Outcome::MaybeDelivered(Unknown::LinkLost) };
        let explain = |mut queued: QueuedMessage| {
            if refused && index == KEYED_LANE {
                queued.outcome.detail = Some(Box::new((CloseCode::UNSUPPORTED, NO_KEYS.into(), None)));
            }
            queued
        };
        self.shared.resolve_all(in_flight.into_iter().map(|(_, queued)| explain(queued)), outcome);
        if refused {
            self.shared.resolve_all(writing.into_iter().map(explain), refusal);
        } else {
            self.put_back(writing);
        }
    }

    /// Winds the link down for all its users. The pool closes it with `DONE` once nothing is in flight on it.
    fn wind_down(&mut self, link: &Link) {
        self.is_winding_down = true;
        link.wind_down(CloseCode::DONE);
    }

    /// Puts the messages of a link that has ended at the front of the queue. The receiver recognises those that it has.
    fn send_again(&self, writing: Vec<QueuedMessage>, in_flight: Vec<(u64, QueuedMessage)>) {
        let to = self.lease.life();
        let sent =
            in_flight.into_iter().map(|(number, queued)| QueuedMessage { sent: Some(Sent { to, number }), ..queued });
        self.put_back(sent.chain(writing).collect());
    }

    /// Puts messages back as the next ones of their priority, in their order.
    fn put_back(&self, writing: Vec<QueuedMessage>) {
        for queued in writing.into_iter().rev() {
            cluster_sites::reachable!(crate::sites::PUT_BACK);
            let mut state = self.shared.state.lock();
            if planted!(ReorderAfterReconnect) {
                state.queue.push_back(queued);
            } else {
                state.queue.push_front(queued);
            }
        }
    }

    /// Settles or puts back everything that is still on a lane.
    fn wrap_up(&mut self, end: &End) {
        for lane in std::mem::take(&mut self.lanes).into_iter().flatten() {
            if lane.is_quiet() {
                lane.finish();
                continue;
            }
            let (writing, in_flight) = lane.into_unsettled();
            if matches!(end, End::Closed) {
                let in_flight = in_flight.into_iter().map(|(_, queued)| queued);
                self.shared.resolve_all(in_flight, Outcome::MaybeDelivered(Unknown::LinkLost));
                self.shared.resolve_all(writing, Outcome::NotSent(NotSent::Closed));
            } else {
                self.send_again(writing, in_flight);
            }
        }
        self.shared.state.lock().metrics.in_flight = 0;
    }
}

impl Drop for Session<'_> {
    /// The driver was dropped in mid-session.
    fn drop(&mut self) {
        // The messages go back into the queue, for the next runtime or for the closing of the peer.
        // After `run`, no lane is left and this does nothing. It does not close the link.
        self.wrap_up(&End::Reconnect);
    }
}

async fn poll_opening(opening: &mut Option<(usize, LaneOpening)>) -> (usize, Result<LinkStream, String>) {
    match opening {
        Some((index, opening)) => (*index, opening.await),
        None => std::future::pending().await,
    }
}

fn poll_lanes(lanes: &mut [Option<Lane>; LANES], first: usize, cx: &mut Context<'_>) -> Poll<(usize, Step)> {
    for index in (0..LANES).map(|n| (first + n) % LANES) {
        if let Some(lane) = &mut lanes[index]
            && let Poll::Ready(step) = lane.poll_step(cx)
        {
            return Poll::Ready((index, step));
        }
    }
    Poll::Pending
}

pub(super) async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// Whether a link ended in a way that is not a failure: this node has closed it, or the peer has, in favour of another
/// link between the same processes (`DUPLICATE`) or of a newer life of this node (`SUPERSEDED`).
pub(super) const fn is_orderly(error: &ConnectionError) -> bool {
    matches!(
        error,
        ConnectionError::ClosedByPeer { code: CloseCode::DUPLICATE | CloseCode::SUPERSEDED }
            | ConnectionError::ClosedHere { .. }
    )
}
