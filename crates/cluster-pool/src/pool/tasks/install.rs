//! Takes a new link into service, whichever side has dialled it, and retires the one that it competes with.
//!
//! Two links to one peer arise when both sides dial at once, or the peer restarts. The slot decides which wins. The
//! loser still gets a task, because the peer may have opened streams on it already.
//!
//! Every new link must pass through [`install`] exactly once, because that starts its task.
//!
//! The owner gets `LinkUp` for a control link that takes the slot, and `LinkDown` only for one that ends while it is
//! still there. So a replaced link has no `LinkDown`, and one that loses at once has neither event.

use std::sync::Arc;
use std::time::Duration;

use cluster_sites::planted;
use cluster_transport::internal::is_shared;
use cluster_transport::{CloseCode, LinkClass};

use super::link_task;
use crate::link::Link;
use crate::pool::event::PoolEvent;
use crate::pool::shared::Shared;
use crate::pool::table::slots::{Installed, SlotReservation};

/// How long each check of `end_if_silent` waits for any bytes from the peer.
const SIGN_OF_LIFE: Duration = Duration::from_millis(1_500);
/// How many checks are made while this side sends nothing either, so that silence proves nothing.
const CHECKS: usize = 3;

/// Closes a link on which nothing comes back. A process that restarts with its clock set back seems older than its
/// former life, whose links stay until they time out. This sends nothing itself: it watches whether what the link sends
/// anyway is acknowledged. If nothing is sent during any check, the link stays.
async fn end_if_silent(shared: Arc<Shared>, link: Link) {
    for _ in 0..CHECKS {
        let (sent, received) = link.bytes();
        tokio::select! {
            biased;
            () = shared.shutdown.stopped() => return,
            _over = link.closed() => return,
            () = tokio::time::sleep(SIGN_OF_LIFE) => {}
        }
        let (sent_since, received_since) = (link.bytes().0 > sent, link.bytes().1 > received);
        if received_since {
            return;
        }
        if sent_since {
            return link.close(CloseCode::DONE);
        }
    }
}

/// Puts a link into its slot, where a permit may have been kept for it, and starts its task. Returns the link to use,
/// which is the present one if the new link loses. For a control link, this waits for room in the owner's queue.
///
/// Only a member's link of the class data has a `reservation`. A control link needs no permit, and a private, bulk or
/// client's link holds its own.
pub(crate) async fn install(shared: &Arc<Shared>, link: Link, reservation: Option<SlotReservation>) -> Link {
    let own = shared.hello().node;
    // A node that shuts down dials for the calls of its last handlers, and accepts nothing in return. Its link must
    // stay out of the slot, where this side's callers would get it. Its reservation is dropped, so it holds no permit.
    let is_one_way = link.class() == LinkClass::Data && link.remote().draining && !link.is_outbound();
    if !is_shared(link.class()) || link.remote().client || is_one_way {
        // Unshared links take no slot, nor do those of clients, which are never dialled.
        link_task::spawn(shared, &link);
        return link;
    }
    // The slot's one permit covers the winner, so the loser finishes its streams without one.
    match shared.slots(link.class()).install(&own, &link, reservation) {
        Installed::Current { replaced } => {
            if let Some(loser) = replaced {
                shared.spawn(retire(Arc::clone(shared), loser.clone(), code_of_loser(&link, &loser)));
            }
            // Before the link's task starts, so that the owner gets no datagram from a link that it does not know.
            if link.class() == LinkClass::Control {
                let _ = shared.events.send(PoolEvent::LinkUp(link.clone())).await;
            }
            link_task::spawn(shared, &link);
            link
        }
        Installed::Duplicate { winner } => {
            let code = code_of_loser(&winner, &link);
            if winner.life() != link.life() {
                // Another process of that name has just connected: check that the one that seems newer is still there.
                shared.spawn(end_if_silent(Arc::clone(shared), winner.clone()));
            }
            link_task::spawn(shared, &link);
            shared.spawn(retire(Arc::clone(shared), link, code));
            winner
        }
    }
}

/// The code that tells the peer why a link lost to `winner`.
fn code_of_loser(winner: &Link, loser: &Link) -> CloseCode {
    if winner.life() == loser.life() { CloseCode::DUPLICATE } else { CloseCode::SUPERSEDED }
}

/// A replaced control link is closed after it has had no streams for this long. By then, any streams that the peer
/// opened before it knew have arrived.
const LOSER_GRACE: Duration = Duration::from_millis(500);

/// A replaced control link is closed after this time at the latest, even if it has streams.
const LOSER_TIMEOUT: Duration = Duration::from_secs(10);

/// Lets a replaced link finish its streams. For a data link, this returns at once, and the link's own task drains and
/// closes it. A control link is closed before this returns.
pub(crate) async fn retire(shared: Arc<Shared>, loser: Link, code: CloseCode) {
    if planted!(KeepLoser) {
        return;
    }
    loser.wind_down(code);
    if planted!(DropLoserStreams) {
        return loser.close(code);
    }
    // A control link has no drain protocol, so it is closed here, after a grace period.
    if loser.class() != LinkClass::Control {
        return;
    }
    let drained = async {
        loop {
            // This waits only for streams, not for leases.
            loser.wait_idle().await;
            tokio::time::sleep(LOSER_GRACE).await;
            if loser.active_streams() == 0 {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        () = shared.shutdown.stopped() => {}
        _ = loser.connection().closed() => {}
        _done_or_late = tokio::time::timeout(LOSER_TIMEOUT, drained) => {}
    }
    loser.close(code);
}
