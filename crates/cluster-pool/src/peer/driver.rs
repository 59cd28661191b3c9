//! The driver of a peer: the one future that connects and sends. Its owner runs it.
//!
//! It asks the peer's pure `Lifecycle` for the next step, and waits or dials. Once it has a link, `session` moves
//! messages from the queue onto it, through one `lane` for each priority. `watchdog` runs beside that, and reports what
//! does not move.
//!
//! Only the driver notices that a queued message expires. So each of its waits must also end at the queue's next
//! expiry, and on `wake`.
//!
//! After each `Next::Dial`, the driver must report one result to the lifecycle, unless the peer is closed by then, and
//! after `handle_connected` also the end of that link. Until then the lifecycle begins no other dial.

mod lane;
mod session;
mod watchdog;

use std::sync::Arc;

use cluster_transport::{ConnectError, ConnectionError, LinkClass};

use super::lifecycle::{Next, PeerState};
use super::shared::Shared;
use crate::pool::{DialError, Lease, PoolError};
use crate::wire::hello::HelloError;
use session::{End, Session, sleep_until};
use watchdog::{watch_inbox, watch_queue};

/// Runs a peer. When it ends or is dropped, the peer is closed and queued messages are reported as not sent.
#[derive(Debug)]
#[must_use = "a peer does nothing until its driver is run: put `driver.drive()` on your task tracker"]
pub struct PeerDriver(Arc<Shared>);

impl Drop for PeerDriver {
    fn drop(&mut self) {
        // Even if the peer is closed already, this fails the messages that a session has put back since.
        self.0.close();
    }
}

impl PeerDriver {
    pub(super) const fn new(shared: Arc<Shared>) -> Self {
        Self(shared)
    }

    /// Connects while there is something to send, sends it, and reconnects when the link ends. Returns when the peer is
    /// closed.
    ///
    /// # Cancel safety
    /// Dropping the future closes the peer.
    pub async fn drive(mut self) {
        resume_driver(&mut self).await;
    }

    async fn run(&self) {
        loop {
            self.0.expire();
            let wanted = self.0.state.lock().wants_a_link();
            match self.0.update_lifecycle(|lifecycle, now| lifecycle.next(now, wanted)) {
                Next::Stop => return,
                Next::Dial => self.connect().await,
                Next::Rest => self.wait(None).await,
                Next::Wait(until) => self.wait(Some(self.0.at(until))).await,
            }
        }
    }

    /// Waits until that time, until a message expires, or until something has changed.
    async fn wait(&self, until: Option<tokio::time::Instant>) {
        let shared = &*self.0;
        let expiry = shared.state.lock().queue.next_expiry().map(|at| shared.at(at));
        tokio::select! {
            biased;
            () = shared.wake.notified() => {}
            // A link has come up during the back-off, as when the peer has dialled this node. The next dial finds it in
            // the pool.
            _link = shared.pool.link_to(LinkClass::Data, &shared.node), if until.is_some() => {
                shared.update_lifecycle(|lifecycle, _| lifecycle.handle_alive());
            }
            () = sleep_until(until.into_iter().chain(expiry).min()) => {}
        }
    }

    /// Dials once, and uses the link until it ends.
    async fn connect(&self) {
        let shared = &*self.0;
        let Some(dialled) = self.dial().await else { return };
        match dialled {
            Ok(lease) => self.use_link(lease).await,
            Err(error) if is_deferred(&error) => {
                shared.update_lifecycle(|lifecycle, now| lifecycle.handle_deferred(now, chain(&error)))
            }
            Err(error) => {
                let reason = chain(&error);
                shared.update_lifecycle(|lifecycle, now| lifecycle.handle_failed(now, reason));
            }
        }
    }

    /// Gets a link from the pool, and starts again if the peer's address changes. Returns `None` if the peer is closed
    /// in the meantime. The pool dials in a task of its own, so a dial that is dropped here goes on, and its link stays
    /// in the pool.
    async fn dial(&self) -> Option<Result<Lease, PoolError>> {
        let shared = &*self.0;
        let mut addr = {
            let mut state = shared.state.lock();
            // There is no link to give up.
            state.reconnect = false;
            state.addr
        };
        let dial_at = |addr| shared.pool.get_or_create(&shared.node, addr);
        let mut dial = std::pin::pin!(dial_at(addr));
        loop {
            shared.expire();
            let expiry = shared.state.lock().queue.next_expiry().map(|at| shared.at(at));
            tokio::select! {
                biased;
                dialled = &mut dial => return Some(dialled),
                () = shared.wake.notified() => {
                    let mut state = shared.state.lock();
                    if state.lifecycle.state() == PeerState::Closed {
                        return None;
                    }
                    // It is reconnecting already.
                    state.reconnect = false;
                    let moved = std::mem::replace(&mut addr, state.addr) != addr;
                    drop(state);
                    if moved {
                        // Otherwise the new call would join the dial of the old address.
                        shared.pool.note_moved(&shared.node);
                        dial.set(dial_at(addr));
                    }
                }
                () = sleep_until(expiry) => {}
            }
        }
    }

    /// Runs a session on the link, and tells the lifecycle how it has ended.
    async fn use_link(&self, lease: Lease) {
        let shared = &*self.0;
        let life = lease.life();
        shared.update_lifecycle(|lifecycle, now| lifecycle.handle_connected(now, life));
        let end = Session::new(shared, lease).run().await;
        let (reason, orderly) = match end {
            End::Lost(reason, orderly) => (reason, orderly),
            End::WoundDown => ("the link was drained and closed".into(), true),
            End::Rested => return shared.update_lifecycle(|lifecycle, _| lifecycle.handle_rested()),
            End::Reconnect => ("reconnected by its owner".into(), true),
            End::Closed => return,
        };
        shared.update_lifecycle(|lifecycle, now| lifecycle.handle_disconnected(now, reason, orderly));
    }
}

/// Like `drive`, but the peer stays open if the future is dropped, and another runtime can go on.
///
/// # Cancel safety
/// Safe: messages in flight are sent again.
pub async fn resume_driver(driver: &mut PeerDriver) {
    // Each does nothing unless an earlier call was dropped in that state.
    driver.0.update_lifecycle(|lifecycle, _| {
        lifecycle.handle_rested();
        lifecycle.handle_abandoned();
    });
    tokio::select! {
        biased;
        () = driver.run() => {}
        never = watch_queue(&driver.0) => match never {},
        never = watch_inbox(&driver.0) => match never {},
    }
}

/// An error and its causes, in one line.
fn chain(error: &PoolError) -> String {
    match error {
        PoolError::Dial { source, .. } | PoolError::DialAt { source, .. } => source.chain(),
        other => other.to_string(),
    }
}

/// Whether this node could not dial, or the peer had no capacity for a handshake or a link. An open circuit breaker
/// would turn a busy second into half a minute of failed requests. `GivenUp` means that the peer has abandoned the
/// handshake, for lack of capacity or to shut down. `DialAt` cannot occur, because only a dial without a name fails
/// with it.
fn is_deferred(error: &PoolError) -> bool {
    match error {
        PoolError::PoolFull { .. } | PoolError::Closing => true,
        PoolError::Dial { source, .. } => matches!(
            **source,
            DialError::Connect(ConnectError::Handshake { source: ConnectionError::GivenUp, .. })
                | DialError::Hello(HelloError::Full { .. } | HelloError::Connection(ConnectionError::GivenUp))
        ),
        _ => false,
    }
}
