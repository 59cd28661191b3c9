//! The dial gate combines the back-off and the circuit breaker of one peer.
//!
//! As separate parts they conflict: the breaker cools down while the back-off still waits, or the reverse, and the
//! decisive trial comes late. The gate has a single time for the next attempt. While the breaker is closed, the
//! back-off sets it. While the breaker is open, the breaker sets it, and the trial that it then admits *is* the next
//! dial.

use cluster_types::{Instant, Seed};

use crate::backoff::{Backoff, BackoffConfig};
use crate::breaker::{BreakerConfig, BreakerState, CircuitBreaker, Outcome, Permit, Refused, Transition};

/// Decides when user connections to a peer may be dialled. Probes and reconnection after a failure do not use the gate.
///
/// ```
/// use cluster_failure::breaker::{BreakerConfig, Outcome};
/// use cluster_failure::internal::DialGate;
/// use cluster_failure::types::{Instant, Seed};
/// use cluster_failure::BackoffConfig;
///
/// let now = Instant::ORIGIN;
/// let mut gate = DialGate::new(BackoffConfig::reconnect(), BreakerConfig::dialling(), Seed::new(1));
/// let (permit, _) = gate.permit(now);
/// gate.handle_outcome(now, permit?, Outcome::Failure);
///
/// // The back-off decides when the next dial may start.
/// let (refused, _) = gate.permit(now);
/// assert_eq!(refused.unwrap_err().retry_at, gate.ready_at());
/// assert!(gate.ready_at() > Some(now));
///
/// // In the meantime the peer has dialled this node, so it may be dialled at once.
/// gate.handle_sign_of_life();
/// assert!(gate.permit(now).0.is_ok());
/// # Ok::<(), cluster_failure::breaker::Refused>(())
/// ```
#[derive(Debug)]
pub struct DialGate {
    backoff: Backoff,
    breaker: CircuitBreaker,
}

impl DialGate {
    /// Ready at once.
    #[must_use]
    pub fn new(backoff: BackoffConfig, breaker: BreakerConfig, seed: Seed) -> Self {
        Self { backoff: Backoff::new(backoff, seed), breaker: CircuitBreaker::new(breaker) }
    }

    /// When the next attempt may start. `None` while a trial is in progress.
    #[must_use]
    pub const fn ready_at(&self) -> Option<Instant> {
        match self.breaker.state() {
            BreakerState::Closed => Some(self.backoff.ready_at()),
            BreakerState::Open => self.breaker.retry_at(),
            BreakerState::HalfOpen => None,
        }
    }

    /// The breaker's state.
    #[must_use]
    pub const fn state(&self) -> BreakerState {
        self.breaker.state()
    }

    /// Requests permission for one attempt, and returns the breaker's transition, if any, with the answer.
    ///
    /// # Errors
    /// [`Refused`] before [`ready_at`](Self::ready_at), and while another trial is in progress.
    pub fn permit(&mut self, now: Instant) -> (Result<Permit, Refused>, Option<Transition>) {
        match self.ready_at() {
            Some(ready) if now < ready => (Err(Refused { retry_at: Some(ready) }), None),
            _ => self.breaker.permit(now),
        }
    }

    /// A dial ended. It only counts as a success once the hello is complete.
    pub fn handle_outcome(&mut self, now: Instant, permit: Permit, outcome: Outcome) -> Option<Transition> {
        match outcome {
            Outcome::Success => self.backoff.reset(),
            Outcome::Failure => {
                self.backoff.note_failure(now);
            }
        }
        self.breaker.handle_outcome(now, permit, outcome)
    }

    /// The peer has shown that it is alive: by an inbound link, an `alive` claim or a new life. Resets the back-off and
    /// closes the breaker.
    pub fn handle_sign_of_life(&mut self) -> Option<Transition> {
        self.backoff.reset();
        self.breaker.close()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn gate() -> DialGate {
        DialGate::new(BackoffConfig::reconnect(), BreakerConfig::dialling(), Seed::new(3))
    }

    fn fail(gate: &mut DialGate, now: Instant) {
        let (permit, _) = gate.permit(now);
        gate.handle_outcome(now, permit.expect("its time has come"), Outcome::Failure);
    }

    /// Fails until the breaker opens; returns the time at which it does.
    fn opened() -> (DialGate, Instant) {
        let mut gate = gate();
        let mut now = Instant::ORIGIN;
        while gate.state() == BreakerState::Closed {
            now = gate.ready_at().unwrap().max(now);
            fail(&mut gate, now);
        }
        (gate, now)
    }

    #[test]
    fn while_closed_the_backoff_decides() {
        let mut gate = gate();
        assert_eq!(gate.ready_at(), Some(Instant::ORIGIN));
        fail(&mut gate, Instant::ORIGIN);
        let ready = gate.ready_at().unwrap();
        let waited = ready.since(Instant::ORIGIN);
        assert!(waited >= Duration::from_millis(50) && waited <= Duration::from_millis(100), "{waited:?}");
        let refused = gate.permit(ready - Duration::from_nanos(1)).0.unwrap_err();
        assert_eq!(refused, Refused { retry_at: Some(ready) });
        assert!(gate.permit(ready).0.is_ok());
    }

    #[test]
    fn once_open_the_half_open_trial_is_the_next_dial() {
        let (mut gate, now) = opened();
        let ready = now + Duration::from_secs(30);
        assert_eq!(gate.ready_at(), Some(ready));
        assert!(gate.permit(ready - Duration::from_nanos(1)).0.is_err());
        let (trial, transition) = gate.permit(ready);
        assert_eq!(transition.map(|t| t.to), Some(BreakerState::HalfOpen));
        assert_eq!(gate.ready_at(), None);
        assert!(gate.permit(ready).0.is_err(), "one trial at a time");
        let ended = gate.handle_outcome(ready, trial.unwrap(), Outcome::Success);
        assert_eq!(ended.map(|t| t.to), Some(BreakerState::Closed));
        assert_eq!(gate.ready_at(), Some(Instant::ORIGIN), "proven: the back-off starts over");
    }

    #[test]
    fn a_sign_of_life_forgives_everything() {
        let (mut gate, now) = opened();
        assert_eq!(gate.handle_sign_of_life().map(|t| t.to), Some(BreakerState::Closed));
        assert_eq!(gate.ready_at(), Some(Instant::ORIGIN));
        assert!(gate.permit(now).0.is_ok());
        assert_eq!(gate.handle_sign_of_life(), None);
    }
}
