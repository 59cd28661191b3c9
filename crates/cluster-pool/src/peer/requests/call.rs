//! One request to a peer, from its admission to its reply: [`Call::begin`] fixes the deadline, [`Call::admit`] waits
//! for permits, and [`Call::send`] finds a link and exchanges the request.
//!
//! A request is repeated here only if its link was winding down and nothing was written. Every result also feeds the
//! peer's metrics and the detection of stalls.
//!
//! A request with an order key takes [`Call::send_keyed`] instead of the last two steps. Callers retry by the error's
//! `fate`, so an error may say that nothing was sent only if no handler can have seen the request.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use cluster_transport::CloseCode;
use cluster_types::NodeId;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::exchange::{self, Reply};
use crate::flow::limiter::{Denied, Permit};
use crate::flow::stalls::{REPORT_AFTER, StallKind};
use crate::handler::context::{self, Work};
use crate::message::{CANCEL_ON_DROP, Channel, Detail, Message, NotSent, OrderKey, Outcome, Request};
use crate::peer::Peer;
use crate::peer::admission::CountPermit;
use crate::peer::error::{PeerError, RejectReason};
use crate::peer::lifecycle::PeerState;
use crate::peer::queue::WithdrawalId;
use crate::peer::queue::flows::Flow;
use crate::sync::deadline::after;
use crate::sync::gauge::GaugeGuard;

/// A wait that may be circular gets this share of the request's timeout, so that the requests in the circle still have
/// the time to fail as not sent.
const STUCK_WAIT_DIVISOR: u32 = 5;

/// Withdraws a request with a key, unless that has its outcome already or was never queued.
struct WithdrawOnDrop<'a> {
    peer: &'a Peer,
    id: WithdrawalId,
}

impl Drop for WithdrawOnDrop<'_> {
    fn drop(&mut self) {
        self.peer.shared().withdraw(self.id);
    }
}

/// One request in progress.
pub(crate) struct Call<'a> {
    peer: &'a Peer,
    channel: Channel,
    began: Instant,
    deadline: Instant,
    /// The time from `began` to `deadline`, which is less than the caller asked for if the deadline is inherited.
    timeout: Duration,
    /// Raises the gauge `forwarding` of the node's `Activity` if a request handler calls, and otherwise `calling`.
    _calling: GaugeGuard<'a>,
}

impl<'a> Call<'a> {
    /// Counts the request, and fixes its deadline. Fails if the peer is closed.
    pub(crate) fn begin(peer: &'a Peer, channel: Channel, timeout: Duration) -> Result<Self, PeerError> {
        let shared = peer.shared();
        let began = Instant::now();
        let deadline = context::inherit_deadline(after(began, timeout));
        let mut state = shared.state.lock();
        state.metrics.requests += 1;
        if state.lifecycle.state() == PeerState::Closed {
            return Err(PeerError::Closed { node: shared.node.clone() });
        }
        let timeout = deadline.saturating_duration_since(began);
        let activity = shared.router.activity();
        let calls =
            if context::current_work() == Some(Work::Request) { &activity.forwarding } else { &activity.calling };
        Ok(Self { peer, channel, began, deadline, timeout, _calling: calls.raise(1) })
    }

    pub(crate) fn check_len(&self, body: &Bytes) -> Result<(), PeerError> {
        let shared = self.peer.shared();
        let max = shared.config.message_len_max;
        if body.len() > max {
            shared.state.lock().metrics.requests_too_long += 1;
            return Err(PeerError::TooLong { node: self.node(), len: body.len(), max });
        }
        Ok(())
    }

    /// Waits until the request may be in flight, and returns its permits for the number and the bytes of requests.
    /// `held` is a permit that a tower service has taken already. `len` is called when the request is the next.
    /// A request that a request handler makes has a separate budget of bytes, and fails at once if that is full.
    pub(crate) async fn admit(
        &self,
        held: Option<OwnedSemaphorePermit>,
        len: impl FnMut() -> usize,
    ) -> Result<(CountPermit, Permit), PeerError> {
        let shared = self.peer.shared();
        let counted = self.count(held).await?;
        // The wait can be a deadlock only if a request handler of this node is running (`answering`), and waits for
        // this caller, such as a task that it has spawned. That is unlikely, so the wait is given up late.
        let stuck_after = REPORT_AFTER.min(self.timeout / STUCK_WAIT_DIVISOR);
        let is_stuck = |still_for| {
            self.note_failure();
            still_for >= stuck_after && shared.router.activity().answering.get() > 0
        };
        let permit = shared.admission.bytes(self.channel, self.deadline, len, is_stuck).await.map_err(|bytes| {
            self.note_busy();
            self.overloaded(format!(
                "{bytes} bytes of requests on {} are in flight (`[peers] request_bytes_max`)",
                self.channel
            ))
        })?;
        Ok((counted, permit))
    }

    /// Waits until fewer than `requests_max` are in flight. The result has no `permit` if no limit is set, or if `held`
    /// replaces it. While no request gets a reply, the wait notes a failure at least once a second. That sheds nobody.
    async fn count(&self, held: Option<OwnedSemaphorePermit>) -> Result<CountPermit, PeerError> {
        let shared = self.peer.shared();
        shared.admission.count(held, self.deadline, || self.note_failure()).await.map_err(|denied| {
            self.note_busy();
            let timeout = if denied == Denied::Late { self.timeout } else { self.began.elapsed() };
            PeerError::Busy { node: self.node(), timeout, max: shared.config.requests_max }
        })
    }

    /// Sends a request that has been admitted, and waits for its reply.
    pub(crate) async fn send(
        &self,
        request: &mut Request,
        (counted, permit): (CountPermit, Permit),
    ) -> Result<Reply, PeerError> {
        let shared = self.peer.shared();
        context::inherit_trace(&mut request.headers);
        if request.cancel_on_drop {
            // If the headers have no room for it, the handler runs to its end, which is always safe.
            let _ = request.headers.insert(CANCEL_ON_DROP, "");
        }
        request.timeout = self.timeout;
        let result = loop {
            let lease = match shared.pool.lease(&shared.node) {
                Some(lease) => lease,
                None => match Box::pin(self.peer.wait_for_link(self.deadline, self.timeout)).await {
                    Ok(lease) => lease,
                    Err(error) => break Err(error),
                },
            };
            match exchange::exchange(&lease, request, self.deadline, shared.config.message_len_max).await {
                // The link began to end before the request was sent. Nothing was sent: take or dial another link.
                Err(PeerError::Unwritten { .. }) if lease.is_winding_down() => {}
                result => break result,
            }
        };
        // Only a reply counts as progress for the limiter. Any other result just frees the permit.
        self.finish(result, counted).inspect(|_| permit.succeed())
    }

    /// Sends a request through the queue of messages, which is what keeps it in order with them. The queue limits its
    /// bytes, adds the current trace to its headers, and repeats it on a new link like any message.
    ///
    /// Dropping the ticket tells nobody, so once the request is queued, only a [`WithdrawOnDrop`] ends it early.
    /// Otherwise it expires in the queue by its deadline, and the receiver stops it then if it was sent.
    pub(crate) async fn send_keyed(
        &self,
        request: Request,
        key: OrderKey,
        held: Option<OwnedSemaphorePermit>,
    ) -> Result<Reply, PeerError> {
        // The queue does not look at the breaker, so this fails at once as a request without a key would.
        if self.peer.state() == PeerState::BreakerOpen {
            return Err(self.peer.breaker_open());
        }
        let shared = self.peer.shared();
        let (withdrawal, is_key_busy) = {
            let mut state = shared.state.lock();
            (request.cancel_on_drop.then(|| state.queue.next_withdrawal_id()), state.flows.has(Flow::Key(key)))
        };
        // Otherwise the backlog of one key would wait in a tower service's `poll_ready`, ahead of all other keys.
        let held = held.filter(|_| !is_key_busy);
        let _withdraws = withdrawal.map(|id| WithdrawOnDrop { peer: self.peer, id });
        let mut counted = CountPermit::default();
        // Runs only once the request is the next of its key, so that it takes no permit that an earlier one needs. The
        // permit is kept during the wait for room.
        let message = async {
            counted = self.count(held).await?;
            let message = Message::new(self.channel, request.body).with_headers(request.headers).with_order_key(key);
            Ok::<_, PeerError>(Message {
                compression: request.compression,
                checksum: request.checksum,
                is_request: true,
                ..message
            })
        };
        let queueing = self.peer.queue(Flow::Key(key), Some(self.deadline), withdrawal, message);
        let result = match tokio::time::timeout_at(self.deadline, queueing).await {
            Err(_elapsed) => Err(self.overloaded("its queue had no room in time".to_owned())),
            // This error comes from `count`, which has recorded it already.
            Ok(queued) => match queued? {
                Ok(ticket) => match tokio::time::timeout_at(self.deadline, ticket.detailed()).await {
                    Ok((outcome, detail)) => self.reply_of(outcome, detail),
                    Err(_elapsed) => Err(self.timed_out()),
                },
                Err(rejected) if rejected.reason == RejectReason::Closed => {
                    Err(PeerError::Closed { node: self.node() })
                }
                Err(rejected) => Err(self.overloaded(rejected.reason.to_string())),
            },
        };
        self.finish(result, counted)
    }

    /// Translates the outcome of a queued request into its reply or its error. A detail is a code with bytes: `DONE`
    /// with the reply, or another code with the reason. `UNSUPPORTED` without a reason means that the channel has no
    /// handler. The detail may be missing, if it was lost with a link.
    fn reply_of(&self, outcome: Outcome, detail: Detail) -> Result<Reply, PeerError> {
        let node = self.node();
        Err(match (outcome, detail.map(|detail| *detail)) {
            (Outcome::Delivered { life }, Some((_, body, checksum))) => return Ok(Reply { life, body, checksum }),
            (_, Some((CloseCode::DEADLINE, ..))) => self.timed_out(),
            (_, Some((CloseCode::UNSUPPORTED, reason, _))) if reason.is_empty() => {
                exchange::unserved(node, self.channel)
            }
            // The reply or the outcome was lost with a link, so the handler may have run.
            (_, Some((CloseCode::DONE, ..))) | (Outcome::Delivered { .. } | Outcome::MaybeDelivered(_), None) => {
                PeerError::LinkLost { node, source: io::Error::from(io::ErrorKind::NotConnected).into() }
            }
            (_, Some((code, reason, _))) => {
                exchange::refused(&node, code, String::from_utf8_lossy(&reason).into_owned())
            }
            (Outcome::NotSent(why), None) => match why {
                NotSent::Refused(code) => {
                    exchange::refused(&node, code, "the link broke before the reason arrived".to_owned())
                }
                NotSent::Closed => PeerError::Closed { node },
                NotSent::Dropped => self.overloaded(why.to_string()),
                NotSent::Expired => PeerError::NotConnected {
                    node,
                    timeout: self.timeout,
                    last: "the request has not left its queue".to_owned(),
                },
            },
        })
    }

    /// Records the result for the detection of stalls. A reply also counts in the metrics, and proves that the link
    /// works, which resets the peer's back-off.
    fn finish(&self, result: Result<Reply, PeerError>, counted: CountPermit) -> Result<Reply, PeerError> {
        let shared = self.peer.shared();
        match &result {
            Err(error) if error.is_overloaded() => self.note_failure(),
            Err(PeerError::Timeout { .. } | PeerError::NotConnected { .. }) => self.note_failure(),
            Ok(_) | Err(PeerError::Refused { .. } | PeerError::HandlerFailed { .. }) => {
                shared.router.activity().stalls.note_progress(StallKind::OutgoingRequests, &shared.node, self.channel);
            }
            Err(_) => {}
        }
        let reply = result?;
        counted.permit.into_iter().for_each(Permit::succeed);
        let mut state = shared.state.lock();
        state.lifecycle.handle_proof();
        state.metrics.replies += 1;
        state.metrics.request_latency.note(self.began.elapsed());
        Ok(reply)
    }

    /// Counts towards a stall of this channel. It is only reported, and ends no request.
    fn note_failure(&self) {
        let stalls = &self.peer.shared().router.activity().stalls;
        stalls.note_failure(StallKind::OutgoingRequests, self.peer.node(), self.channel, self.began);
    }

    fn note_busy(&self) {
        self.peer.shared().state.lock().metrics.requests_busy += 1;
        self.note_failure();
    }

    fn node(&self) -> NodeId {
        self.peer.node().clone()
    }

    fn timed_out(&self) -> PeerError {
        PeerError::Timeout { node: self.node(), timeout: self.timeout }
    }

    fn overloaded(&self, reason: String) -> PeerError {
        exchange::refused(self.peer.node(), CloseCode::OVERLOADED, reason)
    }
}
