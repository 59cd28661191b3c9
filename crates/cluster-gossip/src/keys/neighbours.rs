//! The conversations with all neighbours: one message in flight to each, and whose turn it is for deferred offers.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_types::{Instant, Life, NodeId};

use super::inbox::Inbox;
use super::outbox::Outbox;
use super::store::Store;
use super::wire::{Message, Offer};

/// Deferred offers go to one neighbour in this time, so a node also receives them about this often.
const OFFER_INTERVAL: Duration = Duration::from_secs(1);

/// While no neighbour subscribes, the offers are not needed, and the interval doubles up to this many times.
const DOUBLINGS_MAX: u32 = 2;

/// The pause after a message was lost.
const RETRY: Duration = Duration::from_secs(1);

/// A message to send. The next one to that neighbour waits for [`handle_sent`](super::Replica::handle_sent).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outgoing {
    /// The neighbour.
    pub to: NodeId,
    /// Identifies the message.
    pub number: u64,
    /// The body of a request of kind [`KIND`](super::KIND).
    pub bytes: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct Neighbour {
    pub(super) life: Life,
    pub(super) inbox: Inbox,
    pub(super) outbox: Outbox,
    /// The number of its latest message. One that was given up may arrive after its successor.
    pub(super) heard: u64,
    sending: Sending,
    /// The version of this node's own keys that it held before the latest message.
    confirmed_before: u64,
}

impl Neighbour {
    /// The version of this node's own keys that it is known to hold.
    pub(super) fn confirmed(&self, own: &NodeId) -> u64 {
        if self.sending == Sending::Ready { self.outbox.fed(own) } else { self.confirmed_before }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sending {
    Ready,
    InFlight(u64),
    PausedUntil(Instant),
}

/// The neighbours that have the feature.
#[derive(Debug, Default)]
pub(super) struct Neighbours {
    all: BTreeMap<NodeId, Neighbour>,
    last_number: u64,
    /// The neighbour that last got deferred offers.
    last_turn: Option<NodeId>,
    next_turn: Option<Instant>,
    doublings: u32,
}

impl Neighbours {
    pub(super) fn get(&self, peer: &NodeId) -> Option<&Neighbour> {
        self.all.get(peer)
    }

    pub(super) fn get_mut(&mut self, peer: &NodeId) -> Option<&mut Neighbour> {
        self.all.get_mut(peer)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&NodeId, &Neighbour)> {
        self.all.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&NodeId, &mut Neighbour)> {
        self.all.iter_mut()
    }

    pub(super) fn insert(&mut self, peer: &NodeId, life: Life, store: &Store) {
        let (inbox, outbox) = (Inbox::default(), Outbox::new(store, true));
        self.all.insert(
            peer.clone(),
            Neighbour { life, inbox, outbox, heard: 0, sending: Sending::Ready, confirmed_before: 0 },
        );
    }

    pub(super) fn remove(&mut self, peer: &NodeId) {
        self.all.remove(peer);
    }

    /// Passes on a new version of a member's keys, except to the member and to the neighbour that it came from.
    pub(super) fn spread(&mut self, now: Instant, node: &NodeId, from: &NodeId, is_urgent: bool) {
        let others = self.all.iter_mut().filter(|(peer, _)| *peer != node && *peer != from);
        others.for_each(|(_, neighbour)| neighbour.outbox.note_version(node, is_urgent));
        self.next_turn.get_or_insert(now + OFFER_INTERVAL);
    }

    pub(super) fn handle_want(&mut self, peer: &NodeId, store: &Store, node: &NodeId, life: Life, version: u64) {
        self.doublings = 0;
        self.get_mut(peer).into_iter().for_each(|neighbour| neighbour.outbox.handle_want(store, node, life, version));
    }

    /// The neighbour that offers the version that is `held` by the shortest path, if that is shorter, with its hops.
    pub(super) fn closer(&self, node: &NodeId, held: Offer) -> Option<(u8, NodeId)> {
        let offers = self.all.iter().filter_map(|(peer, neighbour)| Some((neighbour.inbox.offer(node)?, peer)));
        let equal = offers.filter(|(offer, _)| (offer.life, offer.version) == (held.life, held.version));
        let (hops, peer) = equal.map(|(offer, peer)| (offer.hops.saturating_add(1), peer)).min()?;
        (hops < held.hops).then(|| (hops, peer.clone()))
    }

    /// The neighbours that offer news for which there is room, and the latest version that any neighbour offers as news.
    pub(super) fn offerers(&self, store: &Store, node: &NodeId, life: Life) -> (Vec<NodeId>, Option<u64>) {
        let (mut offerers, mut latest) = (Vec::new(), None);
        for (peer, neighbour) in &self.all {
            let is_news = |offer: &&Offer| offer.life == life && store.is_news(node, offer);
            if let Some(offer) = neighbour.inbox.offer(node).filter(is_news) {
                latest = latest.max(Some(offer.version));
                offerers.extend(store.has_room(node, offer.size).then(|| peer.clone()));
            }
        }
        (offerers, latest)
    }

    pub(super) fn poll_message(&mut self, store: &Store) -> Option<Outgoing> {
        let mut ready = self.all.iter_mut().filter(|(_, neighbour)| neighbour.sending == Sending::Ready);
        ready.find_map(|(peer, neighbour)| {
            neighbour.confirmed_before = neighbour.confirmed(store.own());
            let items = Some(neighbour.outbox.fill(store)).filter(|items| !items.is_empty())?;
            self.last_number += 1;
            let number = self.last_number;
            neighbour.sending = Sending::InFlight(number);
            Some(Outgoing { to: peer.clone(), number, bytes: Message { number, items }.encode() })
        })
    }

    /// Notes the outcome of a message. Returns whether it was the one in flight.
    pub(super) fn note_sent(&mut self, now: Instant, peer: &NodeId, number: u64, has_arrived: bool) -> bool {
        let in_flight = self.all.get_mut(peer).filter(|neighbour| neighbour.sending == Sending::InFlight(number));
        let Some(neighbour) = in_flight else { return false };
        neighbour.sending = if has_arrived { Sending::Ready } else { Sending::PausedUntil(now + RETRY) };
        true
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let pauses = self.all.values().filter_map(|neighbour| match neighbour.sending {
            Sending::PausedUntil(until) => Some(until),
            Sending::Ready | Sending::InFlight(_) => None,
        });
        pauses.chain(self.next_turn).min()
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        for neighbour in self.all.values_mut() {
            if matches!(neighbour.sending, Sending::PausedUntil(until) if until <= now) {
                neighbour.sending = Sending::Ready;
            }
        }
        if self.next_turn.take_if(|at| *at <= now).is_none() {
            return;
        }
        let waiting = self.all.iter_mut().filter(|(_, neighbour)| neighbour.outbox.has_deferred());
        // The first one after the last, or else the first.
        if let Some((peer, neighbour)) = waiting.min_by_key(|(peer, _)| Some(*peer) <= self.last_turn.as_ref()) {
            neighbour.outbox.release_deferred();
            self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
            (self.last_turn, self.next_turn) = (Some(peer.clone()), Some(now + OFFER_INTERVAL * (1 << self.doublings)));
        } else {
            self.doublings = 0;
        }
    }
}
