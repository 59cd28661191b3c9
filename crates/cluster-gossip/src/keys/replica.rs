//! One node's copy of all members' keys, kept up to date by talking to its neighbours.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_sites::planted;
use cluster_types::{Instant, Life, NodeId};

use super::MEMBER_SIZE_MAX;
use super::detours::Detours;
use super::digest::HashFn;
use super::inbox::Inbox;
use super::member::MemberKeys;
use super::neighbours::{Neighbours, Outgoing};
use super::outbox::Outbox;
use super::signed::{Draft, Notary, Signed};
use super::source::{Source, Sources};
use super::store::Store;
use super::wire::{Item, Message, Offer, Part};
use crate::seal::Seal;
use crate::wire::WireError;

/// Why a node lacks a member's latest keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Lack {
    /// They would exceed the total that the node may hold.
    NoRoom,
    /// What arrived does not have the member's signature, or its certificate is not accepted here.
    Unverified,
}

/// The core of member keys. Tell it about members, links and messages; then poll it for messages and updates.
#[derive(Debug)]
pub struct Replica {
    own: NodeId,
    notary: Notary,
    store: Store,
    sources: Sources,
    neighbours: Neighbours,
    detours: Detours,
    lacking: BTreeMap<NodeId, Lack>,
    refused: u64,
}

impl Replica {
    /// A replica without keys, members or neighbours.
    #[must_use]
    pub fn new(own: NodeId, seal: Arc<dyn Seal>, hash: HashFn) -> Self {
        let (store, sources, neighbours) = (Store::new(own.clone()), Sources::default(), Neighbours::default());
        let (notary, lacking) = (Notary { seal, hash }, BTreeMap::new());
        Self { own, notary, store, sources, neighbours, detours: Detours::default(), lacking, refused: 0 }
    }

    /// Limits the size of the other members' keys. Keys that are held stay until they grow.
    pub fn set_size_max(&mut self, now: Instant, size_max: usize) {
        if std::mem::replace(&mut self.store.size_max, size_max) < size_max {
            self.use_room(now);
        }
    }

    /// Signs and spreads a later version of this node's own keys. Returns `false` if the seal cannot sign now.
    pub fn publish(&mut self, now: Instant, keys: &MemberKeys) -> bool {
        let before = self.store.signed(&self.own).map_or_else(|| Draft::empty(keys.life()), |own| own.draft.clone());
        let draft = before.edited(keys.version(), &keys.difference(&before.keys, ""), self.notary.hash);
        let Some(signed) = self.notary.sign(&self.own, draft) else { return false };
        self.store.insert(&self.own, signed);
        self.neighbours.spread(now, &self.own, &self.own, true);
        self.detours.note_published(now, keys.version());
        true
    }

    /// Handles what membership says: the life in which a member takes part, or `None` if it does not.
    pub fn handle_member(&mut self, now: Instant, node: &NodeId, life: Option<Life>) {
        if *node == self.own || self.sources.get(node).map(|source| source.life) == life {
            return;
        }
        let is_back = life.is_some_and(|life| self.store.floor(node, life).is_some());
        if let Some(former) = self.sources.take(node) {
            self.neighbours.iter_mut().for_each(|(_, neighbour)| neighbour.inbox.settle(node, former.life, u64::MAX));
            self.lacking.remove(node);
            if !planted!(KeepsTheDead) {
                self.drop_keys(node, former.life);
            }
            self.use_room(now);
        }
        let Some(life) = life else { return };
        if is_back {
            // The neighbours may never have lost it, and then see no reason to offer its keys again.
            self.neighbours.iter_mut().for_each(|(_, to)| to.outbox.request(node, Item::Stop(node.clone())));
        }
        self.sources.put(node, Source::new(life));
        self.update(now, node, |_, _| {});
    }

    /// Handles a control link to a node that has the feature. A link to a known life changes nothing.
    pub fn handle_link_up(&mut self, now: Instant, peer: &NodeId, life: Life) {
        if self.neighbours.get(peer).is_none_or(|known| known.life != life) {
            self.handle_link_down(now, peer);
            self.neighbours.insert(peer, life, &self.store);
        }
    }

    /// Handles the end of the control link to a node.
    pub fn handle_link_down(&mut self, now: Instant, peer: &NodeId) {
        self.neighbours.remove(peer);
        self.lose_subscriptions(now, peer);
    }

    /// Handles a neighbour's message. Answer its request afterwards, which lets the neighbour send the next one.
    ///
    /// # Errors
    /// The message cannot be read. Nothing has changed.
    pub fn handle_message(&mut self, now: Instant, peer: &NodeId, bytes: &[u8]) -> Result<(), WireError> {
        let Message { number, items } = Message::decode(bytes).inspect_err(|_| self.refused += 1)?;
        if let Some(neighbour) = self.neighbours.get_mut(peer).filter(|neighbour| neighbour.heard < number) {
            neighbour.heard = number;
            // A restart is costly, and an honest one begins its message.
            let items = items.into_iter().enumerate().filter(|(at, item)| *at == 0 || !matches!(item, Item::Restart));
            items.for_each(|(_, item)| self.handle_item(now, peer, item));
        }
        Ok(())
    }

    /// Handles the outcome of a message: it was answered, or it may be lost.
    pub fn handle_sent(&mut self, now: Instant, peer: &NodeId, number: u64, is_answered: bool) {
        if self.neighbours.note_sent(now, peer, number, is_answered) && !is_answered && !planted!(IgnoresLoss) {
            self.restart(now, peer, true);
        }
    }

    /// When [`handle_timeout`](Self::handle_timeout) has something to do.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        let overdue = self.sources.next_deadline().map(|(at, _)| *at);
        [overdue, self.neighbours.next_deadline(), self.detours.next_deadline()].into_iter().flatten().min()
    }

    /// Handles the deadlines that have passed.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.neighbours.handle_timeout(now);
        self.detours.handle_timeout(now, &self.store, &self.sources, &mut self.neighbours);
        while let Some((_, node)) = self.sources.next_deadline().filter(|(at, _)| *at <= now).cloned() {
            self.update(now, &node, |this, source| this.handle_overdue(now, &node, source));
        }
    }

    /// The next message to send.
    pub fn poll_message(&mut self) -> Option<Outgoing> {
        self.neighbours.poll_message(&self.store)
    }

    /// The next other member whose keys have changed, with its keys if any are held.
    pub fn poll_update(&mut self) -> Option<(NodeId, Option<MemberKeys>)> {
        self.store.poll_update()
    }

    /// The nodes that it has links to.
    pub fn neighbours(&self) -> impl Iterator<Item = &NodeId> {
        self.neighbours.iter().map(|(peer, _)| peer)
    }

    /// The other members that take part, as far as it was told.
    pub fn members(&self) -> impl Iterator<Item = &NodeId> {
        self.sources.iter().map(|(node, _)| node)
    }

    /// Whether it has no neighbour, or holds all that one of them held when they met, except what it is
    /// [lacking](Self::lacking).
    #[must_use]
    pub fn is_caught_up(&self) -> bool {
        let is_awaited = |node: &NodeId, offer: &Offer| {
            let is_live = self.sources.get(node).is_some_and(|source| source.life == offer.life);
            is_live && self.store.is_news(node, offer) && !self.lacking.contains_key(node)
        };
        self.neighbours().next().is_none() || self.neighbours.iter().any(|(_, of)| of.inbox.is_caught_up(is_awaited))
    }

    /// The version of this node's own keys that all members are known to hold. Only neighbours confirm one.
    #[must_use]
    pub fn confirmed(&self) -> u64 {
        let mut version = u64::MAX;
        for node in self.members() {
            let Some(neighbour) = self.neighbours.get(node) else { return 0 };
            version = version.min(neighbour.confirmed(&self.own));
        }
        version.min(self.store.version(&self.own))
    }

    /// The members whose latest keys it cannot hold.
    #[must_use]
    pub const fn lacking(&self) -> &BTreeMap<NodeId, Lack> {
        &self.lacking
    }

    /// The size of the other members' keys.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.store.size()
    }

    /// How many messages could not be read, and how many versions could not be verified.
    #[must_use]
    pub const fn refused(&self) -> u64 {
        self.refused
    }

    fn handle_item(&mut self, now: Instant, peer: &NodeId, item: Item) {
        let Some(neighbour) = self.neighbours.get_mut(peer) else { return };
        match item {
            Item::Restart => self.restart(now, peer, false),
            Item::Complete => neighbour.inbox.note_complete(),
            Item::Want(node, life, version) => self.neighbours.handle_want(peer, &self.store, &node, life, version),
            Item::Stop(node) => neighbour.outbox.handle_stop(&self.store, &node),
            Item::Alert(node) => neighbour.outbox.handle_alert(&self.store, &node),
            Item::Relay(node) => {
                if let Some(reader) = self.neighbours.get_mut(&node) {
                    reader.outbox.handle_alert(&self.store, peer);
                }
            }
            Item::Have(node, _) | Item::Part(node, _) if node == self.own => {}
            Item::Have(node, offer) => {
                // Every neighbour offers every version, and all but one of them come too late.
                if *peer != node && self.store.offer(&node).is_some_and(|held| offer.adds_nothing_to(held)) {
                    return neighbour.inbox.drop_offer(&node);
                }
                neighbour.inbox.note_offer(&node, offer);
                self.update(now, &node, |this, source| {
                    // The writer itself is the best source, but not worth giving up a transfer for.
                    let is_direct = *peer == node && offer.life == source.life && source.peer.as_ref() != Some(peer);
                    let is_direct = is_direct && this.lacking.get(&node) != Some(&Lack::Unverified);
                    if is_direct && this.progress(&node, source) == 0 && this.store.has_room(&node, offer.size) {
                        this.subscribe(&node, source, peer);
                    }
                });
            }
            Item::Part(node, part) => {
                let Some(part) = neighbour.inbox.assemble(&node, part) else { return };
                neighbour.inbox.note_offer(&node, part.offer);
                let size = self.store.size();
                self.update(now, &node, |this, source| this.handle_version(now, peer, &node, source, part));
                if self.store.size() < size {
                    self.use_room(now);
                }
            }
        }
    }

    /// Forgets the conversation with a neighbour. `tells` is false if the neighbour has forgotten it first.
    fn restart(&mut self, now: Instant, peer: &NodeId, tells: bool) {
        if let Some(neighbour) = self.neighbours.get_mut(peer) {
            (neighbour.inbox, neighbour.outbox) = (Inbox::default(), Outbox::new(&self.store, tells));
        }
        self.lose_subscriptions(now, peer);
    }

    fn lose_subscriptions(&mut self, now: Instant, peer: &NodeId) {
        let orphans = self.sources.iter().filter(|(_, source)| source.peer.as_ref() == Some(peer));
        for node in Vec::from_iter(orphans.map(|(node, _)| node.clone())) {
            self.neighbours.iter_mut().for_each(|(_, to)| to.outbox.request(&node, Item::Alert(node.clone())));
            self.update(now, &node, |_, source| {
                source.peer = None;
                source.expect_nothing();
            });
        }
    }

    fn handle_version(&mut self, now: Instant, peer: &NodeId, node: &NodeId, source: &mut Source, part: Part) {
        if source.peer.as_ref() != Some(peer) || source.life != part.offer.life {
            return self.request(peer, node, Item::Stop(node.clone()));
        }
        if !self.store.is_news(node, &part.offer) && !planted!(AcceptsOlder) {
            return;
        }
        if part.base > self.store.version(node) {
            return self.want(node, source);
        }
        let is_whole = part.base == 0;
        let Some(signed) = self.verified(node, part) else { return self.refuse(now, node, source, is_whole) };
        let (version, size) = (signed.draft.keys.version(), signed.draft.keys.size());
        source.note_version(version);
        self.lacking.remove(node);
        if self.store.has_room(node, size) {
            // No neighbour can have subscribed to the first version.
            self.neighbours.spread(now, node, peer, self.store.keys(node).is_none());
            self.store.insert(node, signed);
        } else {
            // Keys that no longer follow their writer would mislead.
            self.drop_keys(node, source.life);
            self.unsubscribe(node, source);
        }
    }

    /// The keys that a part leads to, if their writer has signed them.
    fn verified(&self, node: &NodeId, Part { offer, base, edits, proof, certificate, .. }: Part) -> Option<Signed> {
        let held = self.store.signed(node);
        let before = held.filter(|_| base > 0).map_or_else(|| Draft::empty(offer.life), |held| held.draft.clone());
        let draft = before.edited(offer.version, &edits, self.notary.hash);
        let certificate = held.filter(|_| certificate.is_empty()).map_or(certificate, |held| held.certificate.clone());
        let mut signed = Signed { draft, proof: proof?, certificate, hops: offer.hops.saturating_add(1) };
        let is_valid = signed.draft.keys.size() <= MEMBER_SIZE_MAX && self.notary.verify(node, &mut signed);
        (is_valid || planted!(BelievesForwarders)).then_some(signed)
    }

    fn refuse(&mut self, now: Instant, node: &NodeId, source: &mut Source, is_whole: bool) {
        self.refused += 1;
        // An honest difference may not fit either: if its writer signed two states with one version.
        source.wants_whole = true;
        if !is_whole {
            return self.want(node, source);
        }
        self.lacking.insert(node.clone(), Lack::Unverified);
        self.unsubscribe(node, source);
        source.back_off();
        source.expect(now, u64::MAX);
    }

    fn handle_overdue(&mut self, now: Instant, node: &NodeId, source: &mut Source) {
        if source.extend(now, self.progress(node, source)) {
            return;
        }
        source.expect_nothing();
        let (offerers, _) = self.neighbours.offerers(&self.store, node, source.life);
        let Some(next) = source.next_of(node, &offerers).filter(|_| !planted!(NeverSwitches)) else { return };
        if source.peer.as_ref() == Some(next) {
            // No other neighbour has more, and this one sends what it has without another offer.
            self.neighbours.get_mut(next).into_iter().for_each(|neighbour| neighbour.inbox.drop_offer(node));
        } else if source.peer.is_some() {
            source.back_off();
        }
        self.subscribe(node, source, next);
    }

    /// Changes the source of a live member, then acts on the offers for its keys.
    fn update(&mut self, now: Instant, node: &NodeId, change: impl FnOnce(&mut Self, &mut Source)) {
        let Some(mut source) = self.sources.take(node) else { return };
        change(self, &mut source);
        let closer = self.store.offer(node).and_then(|held| self.neighbours.closer(node, held));
        if let Some((hops, peer)) = closer.filter(|_| source.deadline().is_none() && self.progress(node, &source) == 0)
        {
            self.store.set_hops(node, hops);
            self.subscribe(node, &mut source, &peer);
        }
        let held = self.store.version(node);
        self.neighbours.iter_mut().for_each(|(_, neighbour)| neighbour.inbox.settle(node, source.life, held));
        let (offerers, latest) = self.neighbours.offerers(&self.store, node, source.life);
        match (source.next_of(node, &offerers), latest) {
            (Some(next), Some(latest)) => {
                if source.peer.is_none() && source.deadline().is_none() {
                    self.subscribe(node, &mut source, next);
                }
                source.expect(now, latest);
            }
            _ => source.expect_nothing(),
        }
        if latest.is_some() && offerers.is_empty() {
            self.lacking.insert(node.clone(), Lack::NoRoom);
        }
        self.sources.put(node, source);
    }

    fn progress(&self, node: &NodeId, source: &Source) -> usize {
        source.peer.as_ref().and_then(|peer| self.neighbours.get(peer)).map_or(0, |from| from.inbox.progress(node))
    }

    fn subscribe(&mut self, node: &NodeId, source: &mut Source, peer: &NodeId) {
        if let Some(former) = source.switch(peer) {
            self.request(&former, node, Item::Stop(node.clone()));
        }
        self.want(node, source);
    }

    fn unsubscribe(&mut self, node: &NodeId, source: &mut Source) {
        source.expect_nothing();
        if let Some(former) = source.peer.take() {
            self.request(&former, node, Item::Stop(node.clone()));
        }
    }

    fn want(&mut self, node: &NodeId, source: &Source) {
        let from = if source.wants_whole { 0 } else { self.store.version(node) };
        source.peer.iter().for_each(|peer| self.request(peer, node, Item::Want(node.clone(), source.life, from)));
    }

    fn request(&mut self, peer: &NodeId, node: &NodeId, item: Item) {
        if let Some(neighbour) = self.neighbours.get_mut(peer) {
            neighbour.outbox.request(node, item);
        }
    }

    fn drop_keys(&mut self, node: &NodeId, life: Life) {
        let shown = if planted!(ForgetsFloor) { 0 } else { self.store.version(node) };
        self.store.raise_floor(node, life, shown);
        self.store.remove(node);
        self.neighbours.iter_mut().for_each(|(_, neighbour)| neighbour.outbox.forget(node));
    }

    /// Asks for keys that did not fit before.
    fn use_room(&mut self, now: Instant) {
        let waiting = self.lacking.iter().filter(|(_, lack)| **lack == Lack::NoRoom);
        for node in Vec::from_iter(waiting.map(|(node, _)| node.clone())) {
            self.update(now, &node, |_, _| {});
        }
    }
}
