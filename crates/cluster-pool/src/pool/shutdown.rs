//! The phases of a pool's shutdown. [`super::close`] goes through them, and the pool's tasks and links react.
//!
//! | phase | entered by | what changes |
//! |---|---|---|
//! | announced | [`Shutdown::announcement`] | Peers that dial are told that this node drains, but are still served. |
//! | no new control links | [`Shutdown::stop_control_dials`] | A control dial fails unless it has its connection already. |
//! | draining inbound | [`Shutdown::drain_inbound`] | Connections and two-way data streams are refused; links drain. |
//! | draining | [`Shutdown::drain`] | No new data link is dialled, and those dialled meanwhile drain too. |
//! | stopped | [`Shutdown::stop`] | Every task of the pool ends, and closes its link at once. |
//!
//! While the pool drains inbound, handlers that still run may dial new shared links, but no private or bulk ones.
//!
//! No phase is ever left, but any may be skipped: a pool that is dropped stops without draining. So each has its own
//! signal, and only `drain` includes the phase before it.
//!
//! Each link has a child token of one of the two draining phases, from [`Shutdown::token_for_link`]. So a phase winds
//! down its links without a list of them, including those that come up later.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

/// How far a pool has got in shutting down.
#[derive(Debug, Default)]
pub(super) struct Shutdown {
    announced: CancellationToken,
    control_dials: CancellationToken,
    /// Says the same as `inbound`, but is read for each inbound stream without the token's lock.
    is_draining: AtomicBool,
    /// Cancelled by `drain_inbound`. The parent of every link's token, except for those below.
    inbound: CancellationToken,
    /// Cancelled by `drain`. The parent for the links that this side dials after `drain_inbound`.
    outbound: CancellationToken,
    stopped: CancellationToken,
}

impl Shutdown {
    /// The owner cancels this when it begins to stop, which may be long before it drains.
    pub(super) const fn announcement(&self) -> &CancellationToken {
        &self.announced
    }

    pub(super) fn stop_control_dials(&self) {
        self.control_dials.cancel();
    }

    /// Runs a future. Returns `None` if control dials are stopped first.
    pub(super) async fn while_dialling_control<F: Future>(&self, work: F) -> Option<F::Output> {
        self.control_dials.run_until_cancelled(work).await
    }

    pub(super) fn drain_inbound(&self) {
        self.is_draining.store(true, Ordering::Release);
        self.inbound.cancel();
    }

    pub(super) fn drain(&self) {
        // First, so that a caller whose link winds down does not dial another.
        self.outbound.cancel();
        self.drain_inbound();
    }

    pub(super) fn stop(&self) {
        self.stopped.cancel();
    }

    /// True in both draining phases.
    pub(super) fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Acquire)
    }

    pub(super) fn may_dial(&self) -> bool {
        !self.outbound.is_cancelled()
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stopped.is_cancelled()
    }

    /// Waits for the last phase. Every task of the pool must end then.
    pub(super) fn stopped(&self) -> WaitForCancellationFuture<'_> {
        self.stopped.cancelled()
    }

    /// Cancelled in the last phase.
    pub(super) fn stop_token(&self) -> CancellationToken {
        self.stopped.child_token()
    }

    /// Runs a future. Returns `None` if the pool stops first.
    pub(super) async fn unless_stopped<F: Future>(&self, work: F) -> Option<F::Output> {
        self.stopped.run_until_cancelled(work).await
    }

    /// The token that winds a new link down.
    pub(super) fn token_for_link(&self, is_outbound: bool) -> CancellationToken {
        if is_outbound && self.inbound.is_cancelled() { &self.outbound } else { &self.inbound }.child_token()
    }
}
