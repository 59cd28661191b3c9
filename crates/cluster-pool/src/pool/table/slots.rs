//! Which peer has which link: one slot per peer, and the rule for two links that compete for a slot.
//!
//! Two nodes that dial each other at the same moment must keep the same link. Both know both lives and which side
//! dialled, so both decide alike without exchanging a message: the newer life wins; between equal lives, the dial of
//! the smaller name; between two dials of the same side, the later one by the dialler's number. A link that has been in
//! place for long loses to any later one: a node that dials again has usually lost the old link, for example because
//! its path has died. One that is dead or winds down is always replaced.
//!
//! # The life of a slot
//!
//! 1. A caller's [`Slots::lease_or_dial`] takes a permit and returns a [`SlotReservation`]. For an inbound link,
//!    [`Slots::reserve_inbound`] does so, and for a dial by address [`Slots::adopt`]. Control links skip this step.
//! 2. [`Slots::install`] puts the link into the slot, uses up the reservation, and answers the callers that wait. The
//!    task of a dial calls [`Slots::end_dial`] afterwards, whether or not it has succeeded.
//! 3. [`Slots::remove`] takes out a link that has ended, and [`Slots::remove_idle`] one that is evicted.
//!
//! After a [`Full`] of the pool's total, the callers of `lease_or_dial` and `reserve_inbound` evict an idle link and
//! call again, so a call that fails must leave nothing behind.
//!
//! Whatever empties a slot must call `release_if_empty` under the slot's lock, and `drop_empty` after releasing it. The
//! rule in [`beats`] is part of the protocol: if two versions decided differently, each would close the link that the
//! other keeps.

use std::cmp::Reverse;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster_sites::{always, crossing, reachable, sometimes};
use cluster_types::NodeId;
use dashmap::DashMap;
use dashmap::mapref::one::RefMut;
use tokio::sync::Notify;

use super::permits::{Full, Limits, Permit, PermitOwner};
use crate::link::Link;
use crate::pool::error::DialError;
use crate::pool::lease::Lease;
use crate::sites;

/// A dial in flight, shared by all callers that wait for it.
#[derive(Debug, Default)]
pub(crate) struct Dial {
    /// A lease, so that the link is not evicted before the waiting callers have their own leases.
    outcome: OnceLock<Result<Lease, Arc<DialError>>>,
    done: Notify,
}

impl Dial {
    /// Waits for the dial to end. Each caller gets a lease of its own.
    pub(crate) async fn outcome(&self) -> Result<Lease, Arc<DialError>> {
        loop {
            let mut done = std::pin::pin!(self.done.notified());
            done.as_mut().enable();
            if let Some(outcome) = self.outcome.get() {
                return outcome.clone();
            }
            done.await;
        }
    }

    pub(crate) fn resolve(&self, outcome: Result<Lease, Arc<DialError>>) {
        // An inbound link from the peer may have resolved it before: the first outcome stays.
        let _ = self.outcome.set(outcome);
        self.done.notify_waiters();
    }
}

#[derive(Debug, Default)]
struct Slot {
    current: Option<Link>,
    dial: Option<Arc<Dial>>,
    /// The slot's permit among the data connections.
    permit: Option<Permit>,
    /// The number of [`SlotReservation`]s.
    reservations: usize,
}

impl Slot {
    const fn is_empty(&self) -> bool {
        self.current.is_none() && self.dial.is_none() && self.reservations == 0
    }

    /// Returns the permit once the slot is empty, in the same step.
    fn release_if_empty(&mut self) {
        if self.is_empty() {
            self.permit = None;
        }
    }

    /// Makes sure that the slot has a permit.
    fn take_permit(&mut self, node: &NodeId, limits: &Limits) -> Result<(), Full> {
        if self.permit.is_none() {
            self.permit = Some(limits.reserve(PermitOwner::Node(node.clone()))?);
        }
        Ok(())
    }
}

/// What a caller that wants a link to a peer gets.
#[derive(Debug)]
pub(crate) enum SlotLookup {
    /// The existing link.
    Linked(Lease),
    /// The outcome of a dial. With a reservation, the dial is new, and the caller must run it.
    Dial(Arc<Dial>, Option<SlotReservation>),
    /// There is no permit.
    Full(Full),
}

/// A link to a peer on its way, in either direction. Keeps the slot's permit until dropped, whatever other links come
/// and go in the slot. If the link is installed by then, the permit stays taken.
#[derive(Debug)]
pub(crate) struct SlotReservation {
    slots: Arc<DashMap<NodeId, Slot>>,
    node: NodeId,
    is_fulfilled: bool,
}

impl SlotReservation {
    /// Registers a link on its way to a locked slot that has a permit.
    fn in_slot(slots: &Arc<DashMap<NodeId, Slot>>, node: &NodeId, slot: &mut Slot) -> Self {
        slot.reservations += 1;
        Self { slots: Arc::clone(slots), node: node.clone(), is_fulfilled: false }
    }

    /// The link is in its slot. The slot stays locked, so that this becomes visible together with the link.
    fn fulfil(mut self, slot: &mut Slot) {
        slot.reservations -= 1;
        self.is_fulfilled = true;
    }
}

impl Drop for SlotReservation {
    fn drop(&mut self) {
        if self.is_fulfilled {
            return;
        }
        crossing!();
        if let Some(mut slot) = self.slots.get_mut(&self.node) {
            slot.reservations -= 1;
            slot.release_if_empty();
        }
        drop_empty(&self.slots, &self.node);
    }
}

/// Removes the slot if it is empty.
fn drop_empty(slots: &DashMap<NodeId, Slot>, node: &NodeId) {
    crossing!();
    slots.remove_if(node, |_, slot| slot.is_empty());
}

/// The result of offering a link to a slot.
#[derive(Debug)]
pub(crate) enum Installed {
    /// The new link is now the current one; the previous one must close.
    Current {
        /// The link that was current, unless it is dead. It finishes its streams without a permit, because the slot's
        /// one permit now covers the new link.
        replaced: Option<Link>,
    },
    /// The existing link stays; the new one must close.
    Duplicate {
        /// The link that stays.
        winner: Link,
    },
}

/// All slots of one class. No shard is ever locked across an await.
#[derive(Debug, Default)]
pub(crate) struct Slots {
    slots: Arc<DashMap<NodeId, Slot>>,
    /// Wakes tasks that wait for a link.
    link_installed: Notify,
}

impl Slots {
    /// The link to a peer, unless it is dead. It may be winding down.
    pub(crate) fn current(&self, node: &NodeId) -> Option<Link> {
        crossing!();
        self.slots.get(node)?.current.as_ref().filter(|link| !link.is_dead()).cloned()
    }

    /// The link to a peer, leased, if there is a usable one.
    pub(crate) fn lease(&self, node: &NodeId) -> Option<Lease> {
        let slot = self.slots.get(node)?;
        slot.current.as_ref().filter(|link| link.is_usable()).map(|link| Lease::new(link.clone()))
    }

    /// Waits for a usable link to a peer.
    pub(crate) async fn wait_for(&self, node: &NodeId) -> Link {
        loop {
            let mut link_installed = std::pin::pin!(self.link_installed.notified());
            link_installed.as_mut().enable();
            if let Some(link) = self.current(node).filter(Link::is_usable) {
                return link;
            }
            link_installed.await;
        }
    }

    /// Transfers the permit taken for an address to the node that answered, unless its slot already has one.
    pub(crate) fn adopt(&self, node: &NodeId, permit: Permit) -> Result<SlotReservation, Full> {
        crossing!();
        let mut slot = self.slots.entry(node.clone()).or_default();
        let settled = match &slot.permit {
            Some(_) => Ok(()),
            None => permit.pass_to(PermitOwner::Node(node.clone())).map(|permit| slot.permit = Some(permit)),
        };
        self.reserve_if_permitted(node, slot, settled)
    }

    /// Registers a link on its way if it got a permit, and removes the slot if it did not.
    fn reserve_if_permitted(
        &self,
        node: &NodeId,
        mut slot: RefMut<'_, NodeId, Slot>,
        taken: Result<(), Full>,
    ) -> Result<SlotReservation, Full> {
        match taken {
            Ok(()) => Ok(SlotReservation::in_slot(&self.slots, node, &mut slot)),
            Err(full) => {
                drop(slot);
                drop_empty(&self.slots, node);
                Err(full)
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.iter().filter(|slot| slot.current.as_ref().is_some_and(|link| !link.is_dead())).count()
    }

    /// Removes a link if it is still the current one, and dead or idle. Returns whether it did.
    pub(crate) fn remove_idle(&self, link: &Link) -> bool {
        crossing!();
        let mut removed = false;
        if let Some(mut slot) = self.slots.get_mut(link.node()) {
            let current = slot.current.as_ref().is_some_and(|current| current.id() == link.id());
            removed = current && (link.is_dead() || link.is_idle());
            if removed {
                slot.current = None;
                slot.release_if_empty();
            }
        }
        drop_empty(&self.slots, link.node());
        removed
    }

    /// Every current link, dead ones included. They are sorted by peer, because the order of the map differs between
    /// runs.
    pub(crate) fn all(&self) -> Vec<Link> {
        crossing!();
        let mut links: Vec<Link> = self.slots.iter().filter_map(|slot| slot.current.clone()).collect();
        links.sort_by(|a, b| a.node().cmp(b.node()));
        links
    }

    /// The link to a peer, leased; or else the dial in flight; or else a new one. Decided in one step, so concurrent
    /// callers get the same one. (The permit is counted while the slot is locked; the counting never locks a slot.)
    pub(crate) fn lease_or_dial(&self, node: &NodeId, limits: &Limits) -> SlotLookup {
        crossing!();
        let mut slot = self.slots.entry(node.clone()).or_default();
        if let Some(link) = slot.current.as_ref().filter(|link| link.is_usable()) {
            return SlotLookup::Linked(Lease::new(link.clone()));
        }
        if let Some(dial) = &slot.dial {
            reachable!(sites::DIAL_SHARED);
            return SlotLookup::Dial(Arc::clone(dial), None);
        }
        // A dead link leaves its permit to its successor.
        if let Err(full) = slot.take_permit(node, limits) {
            drop(slot);
            drop_empty(&self.slots, node);
            return SlotLookup::Full(full);
        }
        let dial = Arc::new(Dial::default());
        slot.dial = Some(Arc::clone(&dial));
        // From the start: an inbound link may answer the dial and end again before the dial has begun.
        let reservation = SlotReservation::in_slot(&self.slots, node, &mut slot);
        SlotLookup::Dial(dial, Some(reservation))
    }

    /// Keeps a permit for an inbound link of a peer.
    pub(crate) fn reserve_inbound(&self, node: &NodeId, limits: &Limits) -> Result<SlotReservation, Full> {
        crossing!();
        let mut slot = self.slots.entry(node.clone()).or_default();
        let taken = slot.take_permit(node, limits);
        self.reserve_if_permitted(node, slot, taken)
    }

    /// Removes the dial from its slot, so that the next caller begins a new one. `leaks` is a planted bug.
    pub(crate) fn end_dial(&self, node: &NodeId, dial: &Arc<Dial>, leaks: bool) {
        crossing!();
        if let Some(mut slot) = self.slots.get_mut(node)
            && slot.dial.as_ref().is_some_and(|d| Arc::ptr_eq(d, dial))
        {
            slot.dial = None;
            if leaks {
                std::mem::forget(slot.permit.take());
            }
            slot.release_if_empty();
        }
        drop_empty(&self.slots, node);
    }

    /// Lets the next caller begin a new dial, because the node has a new address. The dial in flight goes on for those
    /// who wait for it, and keeps its reservation. If it succeeds, its link competes for the slot like any other.
    pub(crate) fn disown_dial(&self, node: &NodeId) {
        let dial = self.slots.get(node).and_then(|slot| slot.dial.clone());
        dial.iter().for_each(|dial| self.end_dial(node, dial, false));
    }

    /// Offers a new link, for which a permit may have been kept. Callers that wait for a dial to that peer get the
    /// winner at once. `own` is the name of this node. The caller must wind down the link that loses.
    pub(crate) fn install(&self, own: &NodeId, link: &Link, reservation: Option<SlotReservation>) -> Installed {
        crossing!();
        let mut slot = self.slots.entry(link.node().clone()).or_default();
        if let Some(reservation) = reservation {
            reservation.fulfil(&mut slot);
        }
        let installed = match slot.current.take() {
            Some(current) if current.is_usable() && !beats(own, link, &current) => {
                reachable!(sites::DIALS_CROSSED);
                slot.current = Some(current.clone());
                Installed::Duplicate { winner: current }
            }
            replaced => {
                let rival = || replaced.as_ref().filter(|old| old.is_usable());
                sometimes!(sites::NEWER_LIFE_WINS, rival().is_some_and(|old| link.life() > old.life()));
                always!(sites::BEATEN_BY_NONE, rival().is_none_or(|old| !beats(own, old, link)));
                slot.current = Some(link.clone());
                Installed::Current { replaced: replaced.filter(|r| !r.is_dead()) }
            }
        };
        let waiting = slot.dial.take();
        // Leased before the slot is unlocked, so that the link cannot be evicted in between.
        if let (Some(dial), Some(winner)) = (waiting, &slot.current) {
            sometimes!(sites::INBOUND_ANSWERS_DIALLERS, !winner.is_outbound());
            dial.resolve(Ok(Lease::new(winner.clone())));
        }
        drop(slot);
        self.link_installed.notify_waiters();
        installed
    }

    /// Removes a link if it is still the current one. Returns whether it did: only then is the end of a control link
    /// reported to membership. With `whichever`, a planted bug, removes any current link.
    pub(crate) fn remove(&self, link: &Link, whichever: bool) -> bool {
        crossing!();
        let mut removed = false;
        if let Some(mut slot) = self.slots.get_mut(link.node())
            && slot.current.as_ref().is_some_and(|current| whichever || current.id() == link.id())
        {
            slot.current = None;
            slot.release_if_empty();
            removed = true;
        }
        drop_empty(&self.slots, link.node());
        removed
    }
}

/// After this time, two links cannot stem from dials that crossed.
const LONG_IN_PLACE: Duration = Duration::from_secs(10);

/// Whether `new` replaces `old`. Both are alive and connect the same two nodes.
fn beats(own: &NodeId, new: &Link, old: &Link) -> bool {
    if new.life() != old.life() {
        return new.life() > old.life();
    }
    // This compares when the two links came up on this side. They may be installed in another order, so either may be
    // the earlier one.
    if old.is_long_before(new, LONG_IN_PLACE) || new.is_long_before(old, LONG_IN_PLACE) {
        return old.is_long_before(new, LONG_IN_PLACE);
    }
    let dialler = |link: &Link| {
        if link.is_outbound() { own.clone() } else { link.node().clone() }
    };
    // The smaller name wins. If one side made both dials, the higher `dial` wins: the dialler numbers its links in
    // rising order, and sends the number in its hello.
    (dialler(new), Reverse(new.dial())) < (dialler(old), Reverse(old.dial()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::table::permits::Max;

    /// An inbound link answers the dial and ends before the dial has begun. The dial must keep its permit.
    #[test]
    fn a_dial_keeps_its_slot_when_another_link_has_satisfied_it() {
        let (slots, limits) =
            (Slots::default(), Limits::new(Max { total: 1, per_peer: 1, per_client: 1, bulk_per_peer: 1 }));
        let [b, c]: [NodeId; 2] = ["b", "c"].map(|name| name.parse().unwrap());
        let SlotLookup::Dial(dial, Some(permit)) = slots.lease_or_dial(&b, &limits) else {
            panic!("a dial of its own")
        };
        // The state that this link leaves behind.
        slots.end_dial(&b, &dial, false);
        assert!(matches!(slots.lease_or_dial(&c, &limits), SlotLookup::Full(_)));
        drop(permit);
        assert!(matches!(slots.lease_or_dial(&c, &limits), SlotLookup::Dial(_, Some(_))));
    }
}
