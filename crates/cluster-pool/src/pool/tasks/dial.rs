//! One dial: connects, exchanges hellos, installs the link and informs the callers.
//!
//! [`run`] is for a known node, [`run_at`] for an address whose node is not known yet, and [`attempt`] only makes the
//! link. At most `dials_max` handshakes run at once, to limit their CPU time.
//!
//! Callers that want the same link wait on one [`Dial`], which the table has recorded. When the dial ends, it is
//! removed from the table first and resolved afterwards, so a caller that tries again starts a new one. A control dial
//! has no such callers, and its outcome goes to the owner as an event.
//!
//! In `run`, the node's slot owns the permit, and frees it once it has no link, dial or reservation. After a failure,
//! that takes both dropping the reservation and `end_dial`. `run_at` owns its [`Permit`] until `adopt` passes it to a
//! slot. Dropping it frees it, and neither `Addresses::end_dial` nor `resolve` depends on it.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cluster_sites::planted;
use cluster_transport::{CloseCode, ConnectError, Connection, LinkClass, Silence};

use super::install::install;
use crate::link::Link;
use crate::pool::error::DialError;
use crate::pool::event::{DialTarget, PoolEvent};
use crate::pool::lease::Lease;
use crate::pool::shared::Shared;
use crate::pool::stats::PeerCounter;
use crate::pool::table::permits::Permit;
use crate::pool::table::slots::{Dial, SlotReservation};
use crate::wire::hello::{Hello, HelloError, greet_as_client};

/// Runs in the pool's task tracker, so a caller that goes away does not cancel the dial. A dial that callers wait for
/// has a reservation, which is kept until its link takes it.
pub(crate) async fn run(
    shared: Arc<Shared>,
    class: LinkClass,
    target: DialTarget,
    waiters: Option<(Arc<Dial>, SlotReservation)>,
) {
    let (waiters, reservation) = waiters.map(|(dial, reservation)| (DialWaiters(dial), reservation)).unzip();
    let outcome = attempt(&shared, class, &target).await.map_err(Arc::new);
    if let (LinkClass::Data, Some(node)) = (class, &target.node) {
        shared.counters.note(node, PeerCounter::Dialled);
        if outcome.is_err() {
            shared.counters.note(node, PeerCounter::Failed);
        }
    }
    let outcome = match outcome {
        Ok(link) => Ok(install(&shared, link, reservation).await),
        Err(error) => {
            // The permit must be free before any caller learns of the failure, and perhaps asks for another.
            drop(reservation);
            Err(error)
        }
    };
    if let (Some(waiters), Some(node)) = (waiters, &target.node) {
        let leaks = outcome.is_err() && planted!(PermitLeak);
        shared.slots(class).end_dial(node, &waiters.0, leaks);
        waiters.0.resolve(outcome.map(Lease::new));
    } else {
        let _ = shared.events.send(PoolEvent::Dialled { target, outcome }).await;
    }
}

/// The callers that wait for a dial. They are informed however the dial ends, even if its runtime shuts down.
struct DialWaiters(Arc<Dial>);

impl Drop for DialWaiters {
    fn drop(&mut self) {
        // After an outcome this does nothing: the first one stays.
        self.0.resolve(Err(Arc::new(DialError::Closing)));
    }
}

/// Any dial stops counting against `dials_max` after this time, because one that is unanswered costs only an occasional
/// packet.
const PERMIT_HOLD_MAX: Duration = Duration::from_secs(1);

/// Connects and exchanges hellos, unless that takes too long or the pool closes. The timeout does not run while the
/// dial waits for others. The caller must pass the link to `install` or close it.
pub(crate) async fn attempt(shared: &Shared, class: LinkClass, target: &DialTarget) -> Result<Link, DialError> {
    tokio::select! {
        biased;
        () = shared.shutdown.stopped() => Err(DialError::Closing),
        dialled = attempt_with_permit(shared, class, target) => dialled.inspect_err(|error| shared.note_failure(error)),
    }
}

/// Makes the attempt as one of `dials_max`. This permit limits handshakes, and is not that of a data connection.
async fn attempt_with_permit(shared: &Shared, class: LinkClass, target: &DialTarget) -> Result<Link, DialError> {
    let dial_permit = shared.dials.acquire().await.map_err(|_closed| DialError::Closing)?;
    let timeout = shared.config.dial_timeout;
    let mut established = pin!(tokio::time::timeout(timeout, establish(shared, class, target)));
    tokio::select! {
        biased;
        timed = &mut established => return timed.unwrap_or_else(|_elapsed| Err(timed_out(shared, target, None))),
        () = tokio::time::sleep(PERMIT_HOLD_MAX) => drop(dial_permit),
    }
    // A control dial without a name joins a cluster through an address, and its user must learn what is wrong. So the
    // transport looks for the cause of the silence meanwhile. A known member has been reached before.
    let mut silence = None;
    if class == LinkClass::Control && target.node.is_none() {
        tokio::select! {
            biased;
            timed = &mut established => return timed.unwrap_or_else(|_elapsed| Err(timed_out(shared, target, None))),
            found = shared.transport.why_silent(target.addr) => silence = found,
        }
    }
    established.await.unwrap_or_else(|_elapsed| Err(timed_out(shared, target, silence)))
}

fn timed_out(shared: &Shared, target: &DialTarget, silence: Option<Silence>) -> DialError {
    cluster_sites::reachable!(crate::sites::DIAL_TIMED_OUT);
    DialError::Timeout { addr: target.addr, timeout: shared.config.dial_timeout, silence }
}

/// Connects and exchanges hellos, at either of the peer's addresses.
async fn establish(shared: &Shared, class: LinkClass, target: &DialTarget) -> Result<Link, DialError> {
    // Not for control links: membership would count it as an unanswered probe.
    if class == LinkClass::Data && cluster_sites::buggify!(crate::sites::DIAL_FAILS_AT_ONCE) {
        return Err(ConnectError::NoAnswer { addr: target.addr }.into());
    }
    // This is `class` itself, unless a bug is planted.
    let settings = shared.settings_for(class, true);
    let greeted = greet(shared, class, target, shared.second.connect(&*shared.transport, target, settings)).await;
    match (greeted, shared.second.of_target(target)) {
        // Another node may have the first address by now.
        (Err(DialError::Hello(HelloError::WrongNode { .. })), Some(second)) => {
            greet(shared, class, target, shared.transport.connect(second, settings)).await
        }
        (greeted, _) => greeted,
    }
}

/// Awaits the connection, and exchanges hellos on it.
async fn greet(
    shared: &Shared,
    class: LinkClass,
    target: &DialTarget,
    connecting: impl Future<Output = Result<Arc<dyn Connection>, ConnectError>>,
) -> Result<Link, DialError> {
    let connection = match class {
        LinkClass::Control => shared.shutdown.while_dialling_control(connecting).await.ok_or(DialError::Closing)??,
        _ => connecting.await?,
    };
    if shared.settings_for(class, true) != class {
        // A planted bug has dialled it as another class.
        connection.set_stream_limit(crate::link::credit::STREAMS_AT_FIRST);
        connection.set_class(shared.settings_for(class, false));
    }
    // The number is assigned just before the hello, which carries it: of two links that this side has dialled, both
    // sides keep the one with the higher number.
    let id = shared.new_link_id();
    let own = Hello { dial: id.0, ..shared.hello() };
    let greeted = greet_as_client(&*connection, &own, class, target.node.as_ref()).await;
    shared.too_old.note(&*connection, &greeted);
    let (remote, is_outbound) = (greeted?, true);
    let options = shared.link_options(is_outbound);
    Ok(Link::new(id, connection, remote, class, is_outbound, options))
}

/// Like [`run`], when it is not yet known which node will answer.
pub(crate) async fn run_at(shared: Arc<Shared>, addr: SocketAddr, dial: Arc<Dial>, permit: Permit) {
    let waiters = DialWaiters(dial);
    let outcome = match attempt(&shared, LinkClass::Data, &DialTarget { addr, node: None }).await {
        Ok(link) => adopt(&shared, link, permit).await,
        Err(error) => {
            // The permit must be free before any caller learns of the failure, and perhaps asks for another.
            drop(permit);
            shared.counters.note_failed_addr();
            Err(error)
        }
    };
    shared.addresses.end_dial(addr, outcome.as_ref().ok().map(|lease| (lease.node().clone(), lease.life())));
    waiters.0.resolve(outcome.map_err(Arc::new));
}

/// Assigns the permit to the node that answered, and installs the link in its slot.
async fn adopt(shared: &Arc<Shared>, link: Link, permit: Permit) -> Result<Lease, DialError> {
    let node = link.node().clone();
    shared.counters.note(&node, PeerCounter::Dialled);
    // If the node's slot has a permit already, this one is given back. It fails if the slot has none, and private links
    // have used up `max_per_peer`.
    match shared.data.adopt(&node, permit) {
        Ok(reservation) => Ok(Lease::new(install(shared, link, Some(reservation)).await)),
        Err(full) => {
            link.close(CloseCode::OVERLOADED);
            Err(DialError::Full { current: full.current, max: full.max })
        }
    }
}
