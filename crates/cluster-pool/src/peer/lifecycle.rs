//! The state machine of a peer's connection, with exponential back-off and a circuit breaker. Pure: it takes events and
//! `now`, and returns the driver's next step.
//!
//! ```text
//! Idle --link wanted--> Connecting --dialled--> Connected --lost, or unused--> Idle
//!   |                     ^     '--failed--> Idle
//!   '--> Waiting ---------'    while the back-off or the breaker delays the dial
//! ```
//!
//! Every state leads to `Closed`. A successful dial proves little: a link is *proven* only by an answer, or by lasting
//! a second. One that ends before that counts as another failure for the back-off. Otherwise a peer that accepts and
//! closes connections would be dialled in a loop.
//!
//! The driver calls [`Lifecycle::next`], and answers each [`Next::Dial`] with `handle_connected`, `handle_failed`,
//! `handle_deferred` or `handle_abandoned`. Events may come late, so each method must tolerate every phase, and none
//! may leave `Closed`. A change that makes events goes through `Shared::update_lifecycle`, which publishes them.
//!
//! The back-off delays the next dial after each failure, until it is reset. The breaker counts only the outcomes of
//! dials. When it is *open* it allows none, and after its cool-down it is *half open* and allows a trial.

use std::fmt;
use std::time::Duration;

use cluster_failure::breaker::{BreakerState, Outcome, Permit};
use cluster_failure::{Backoff, CircuitBreaker};
use cluster_sites::{always, reachable, sometimes};
use cluster_types::{Instant, Life, Seed};

use super::config::PeerConfig;
use crate::sites;

/// A link that has lasted this long has proven itself.
const PROVEN_AFTER: Duration = Duration::from_secs(1);

/// The state of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerState {
    /// There is no link, and nothing to send.
    Idle,
    /// The last attempt failed, and the next one is delayed.
    BackingOff,
    /// The breaker is open: no attempts are made.
    BreakerOpen,
    /// A link is being dialled.
    Connecting,
    /// There is a link.
    Connected,
    /// The owner closed the peer.
    Closed,
}

impl PeerState {
    /// The state's name in logs and reports.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::BackingOff => "backing off",
            Self::BreakerOpen => "breaker open",
            Self::Connecting => "connecting",
            Self::Connected => "connected",
            Self::Closed => "closed",
        }
    }
}

impl fmt::Display for PeerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Something that happened to a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerEvent {
    /// A link is up.
    Connected {
        /// The life of the peer that it leads to.
        life: Life,
    },
    /// The process on the other side is not the one before: the node was restarted. Comes before `Connected`.
    Restarted {
        /// The earlier life.
        from: Life,
        /// The current life.
        to: Life,
    },
    /// The link has ended.
    Disconnected {
        /// The reason.
        reason: String,
    },
    /// An attempt to connect failed.
    ConnectFailed {
        /// The reason.
        reason: String,
        /// The shortest time until the next attempt.
        retry_in: Duration,
    },
    /// The breaker changed its state.
    Breaker {
        /// The old state.
        from: BreakerState,
        /// The new state.
        to: BreakerState,
    },
    /// The owner closed the peer. This is the last event.
    Closed,
    /// The reader was too slow and missed this many events.
    Lagged(u64),
}

/// The driver's next step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    /// Wait until something happens or a link is wanted.
    Rest,
    /// Wait until then.
    Wait(Instant),
    /// Dial now.
    Dial,
    /// Stop for good.
    Stop,
}

#[derive(Debug)]
enum Phase {
    Idle,
    /// No dial begins before `until`. `breaker` says whether the breaker or the back-off is the cause.
    Waiting {
        until: Instant,
        breaker: bool,
    },
    /// The breaker has allowed this dial, and gets the permit back with its outcome.
    Connecting {
        permit: Permit,
    },
    Connected {
        life: Life,
        since: Instant,
        proven: bool,
    },
    Closed,
}

#[derive(Debug)]
pub(super) struct Lifecycle {
    phase: Phase,
    backoff: Backoff,
    breaker: CircuitBreaker,
    /// The life that the last link led to.
    last_life: Option<Life>,
    last_error: Option<String>,
    /// The last link was released, not lost.
    at_rest: bool,
    events: Vec<PeerEvent>,
}

impl Lifecycle {
    pub(super) fn new(config: &PeerConfig) -> Self {
        Self {
            phase: Phase::Idle,
            backoff: Backoff::new(config.backoff, Seed::new(config.seed)),
            breaker: CircuitBreaker::new(config.breaker),
            last_life: None,
            last_error: None,
            at_rest: false,
            events: Vec::new(),
        }
    }

    pub(super) const fn state(&self) -> PeerState {
        match self.phase {
            Phase::Idle => PeerState::Idle,
            Phase::Waiting { breaker: true, .. } => PeerState::BreakerOpen,
            Phase::Waiting { breaker: false, .. } => PeerState::BackingOff,
            Phase::Connecting { .. } => PeerState::Connecting,
            Phase::Connected { .. } => PeerState::Connected,
            Phase::Closed => PeerState::Closed,
        }
    }

    pub(super) const fn breaker(&self) -> BreakerState {
        self.breaker.state()
    }

    /// The life on the other side of the current link.
    pub(super) const fn life(&self) -> Option<Life> {
        match self.phase {
            Phase::Connected { life, .. } => Some(life),
            _ => None,
        }
    }

    pub(super) fn last_error(&self) -> Option<&str> {
        self.last_error.as_deref()
    }

    /// Failed attempts since the back-off was last reset.
    pub(super) const fn failures(&self) -> u32 {
        self.backoff.failures()
    }

    /// The earliest time of the next attempt.
    pub(super) const fn retry_at(&self) -> Option<Instant> {
        match self.phase {
            Phase::Waiting { until, .. } => Some(until),
            _ => None,
        }
    }

    /// The events since the last call.
    pub(super) fn take_events(&mut self) -> Vec<PeerEvent> {
        std::mem::take(&mut self.events)
    }

    /// The next step, depending on whether a link is wanted. After [`Next::Dial`] the caller must report the outcome.
    /// It must not call this until then, or while there is a link: the simulator counts that as a failure.
    pub(super) fn next(&mut self, now: Instant, wanted: bool) -> Next {
        let busy = matches!(self.phase, Phase::Connecting { .. } | Phase::Connected { .. });
        always!(sites::NEVER_DIALS_CONNECTED, !busy);
        match &self.phase {
            Phase::Closed => return Next::Stop,
            // A second dial would forget the first one, or the link.
            _ if busy => return Next::Rest,
            Phase::Waiting { until, .. } if now < *until => return Next::Wait(*until),
            _ if !wanted => {
                self.phase = Phase::Idle;
                return Next::Rest;
            }
            _ => {}
        }
        let ready_at = self.backoff.ready_at();
        if now < ready_at {
            sometimes!(sites::PEER_BACKS_OFF_LONG, self.failures() > 5);
            self.phase = Phase::Waiting { until: ready_at, breaker: false };
            return Next::Wait(ready_at);
        }
        let (permit, transition) = self.breaker.permit(now);
        self.note_breaker(transition);
        match permit {
            Ok(permit) => {
                self.phase = Phase::Connecting { permit };
                Next::Dial
            }
            Err(refused) => {
                // There is no `retry_at` only while a trial is in flight. That is this peer's own, and its outcome is
                // always reported, so `PROVEN_AFTER` is only a fallback here.
                let until = refused.retry_at.unwrap_or(now + PROVEN_AFTER);
                self.phase = Phase::Waiting { until, breaker: true };
                Next::Wait(until)
            }
        }
    }

    pub(super) fn handle_connected(&mut self, now: Instant, life: Life) {
        match std::mem::replace(&mut self.phase, Phase::Connected { life, since: now, proven: false }) {
            Phase::Connecting { permit } => {
                let transition = self.breaker.handle_outcome(now, permit, Outcome::Success);
                self.note_breaker(transition);
            }
            Phase::Closed => {
                self.phase = Phase::Closed;
                return;
            }
            // A link without a dial, as when the peer has dialled this node. The driver itself reports a link only
            // after `Next::Dial`.
            Phase::Idle | Phase::Waiting { .. } => {
                let transition = self.breaker.close();
                self.note_breaker(transition);
            }
            Phase::Connected { .. } => {
                let reason = "another link took its place".into();
                self.events.push(PeerEvent::Disconnected { reason });
            }
        }
        // Taking up a released link again is no news for subscribers.
        let is_resumed = std::mem::take(&mut self.at_rest) && self.last_life == Some(life);
        if is_resumed {
            return;
        }
        if let Some(from) = self.last_life.replace(life)
            && from != life
        {
            reachable!(sites::PEER_RESTARTED);
            self.events.push(PeerEvent::Restarted { from, to: life });
        }
        self.events.push(PeerEvent::Connected { life });
    }

    /// The other side has answered: the link works. This must make no event, because its callers do not publish any.
    pub(super) fn handle_proof(&mut self) {
        if let Phase::Connected { proven, .. } = &mut self.phase
            && !*proven
        {
            *proven = true;
            self.backoff.reset();
            self.last_error = None;
        }
    }

    /// The link has ended. This is no failure if the link had proven itself or the end was `orderly`: it was drained,
    /// this node closed it, or the peer did so in favour of another link.
    pub(super) fn handle_disconnected(&mut self, now: Instant, reason: String, orderly: bool) {
        let Phase::Connected { since, proven, .. } = self.phase else { return };
        self.phase = Phase::Idle;
        if proven || now.since(since) >= PROVEN_AFTER {
            self.backoff.reset();
        } else if !orderly {
            self.backoff.note_failure(now);
        }
        self.last_error = Some(reason.clone());
        self.events.push(PeerEvent::Disconnected { reason });
    }

    /// There is nothing to send: the link is released, and may still be there when it is needed again.
    pub(super) fn handle_rested(&mut self) {
        if let Phase::Connected { .. } = self.phase {
            self.phase = Phase::Idle;
            self.at_rest = true;
            self.backoff.reset();
        }
    }

    /// The attempt was dropped with its runtime, and may be made again at once. A dropped permit counts neither as a
    /// success nor as a failure for the breaker.
    pub(super) fn handle_abandoned(&mut self) {
        if let Phase::Connecting { .. } = self.phase {
            self.phase = Phase::Idle;
        }
    }

    /// The attempt failed.
    pub(super) fn handle_failed(&mut self, now: Instant, reason: String) {
        match std::mem::replace(&mut self.phase, Phase::Idle) {
            Phase::Connecting { permit } => {
                self.at_rest = false;
                let delay = self.backoff.note_failure(now);
                let transition = self.breaker.handle_outcome(now, permit, Outcome::Failure);
                self.note_breaker(transition);
                let retry_at = self.breaker.retry_at().unwrap_or(now).max(now + delay);
                self.last_error = Some(reason.clone());
                self.events.push(PeerEvent::ConnectFailed { reason, retry_in: retry_at.since(now) });
            }
            other => self.phase = other,
        }
    }

    /// Either side had no capacity for the attempt. Retries later, and does not count as a failure for the breaker.
    pub(super) fn handle_deferred(&mut self, now: Instant, reason: String) {
        match std::mem::replace(&mut self.phase, Phase::Idle) {
            Phase::Connecting { permit } => {
                reachable!(sites::NOT_TRIED);
                // Returns the permit unused.
                drop(permit);
                self.at_rest = false;
                let retry_in = self.backoff.note_failure(now);
                self.last_error = Some(reason.clone());
                self.events.push(PeerEvent::ConnectFailed { reason, retry_in });
            }
            other => self.phase = other,
        }
    }

    /// The peer may be reachable now: it was heard from, it has a new address, or the owner says so.
    pub(super) fn handle_alive(&mut self) {
        let transition = self.breaker.close();
        self.note_breaker(transition);
        self.backoff.reset();
        if matches!(self.phase, Phase::Waiting { .. }) {
            self.phase = Phase::Idle;
        }
    }

    /// Closes the peer for good.
    pub(super) fn handle_close(&mut self) {
        if let Phase::Connected { .. } = self.phase {
            self.events.push(PeerEvent::Disconnected { reason: "closed by its owner".into() });
        }
        if !matches!(std::mem::replace(&mut self.phase, Phase::Closed), Phase::Closed) {
            self.events.push(PeerEvent::Closed);
        }
    }

    fn note_breaker(&mut self, transition: Option<cluster_failure::breaker::Transition>) {
        if let Some(cluster_failure::breaker::Transition { from, to }) = transition {
            sometimes!(sites::BREAKER_OPENS, to == BreakerState::Open);
            sometimes!(sites::BREAKER_TRIES, to == BreakerState::HalfOpen);
            sometimes!(sites::BREAKER_CLOSES, to == BreakerState::Closed);
            self.events.push(PeerEvent::Breaker { from, to });
        }
    }
}

#[cfg(test)]
mod tests;
