//! What a node still has to tell one neighbour. It holds names, not bytes: a slow neighbour gets the latest version
//! when it is ready for more, and skips those in between.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use cluster_types::limits::NAME_LEN_MAX;
use cluster_types::{Life, NodeId};

use super::member::{Edit, size_of_edit};
use super::signed::Signed;
use super::store::Store;
use super::wire::{Item, PAGE_LEN, Part};
use crate::seal::{CertificateTag, PROOF_LEN_MAX};

/// The longest item without edits, proof and certificate.
const ITEM_LEN_MAX: usize = NAME_LEN_MAX + 64;

/// The sending half of a conversation.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    restart_due: bool,
    complete_due: bool,
    /// The latest `Want`, `Stop` or `Alert` for each member.
    requests: BTreeMap<NodeId, Item>,
    /// Members to which the neighbour is to offer this node's keys.
    relays: BTreeSet<NodeId>,
    /// Members whose versions are offered in the next message.
    offers: BTreeSet<NodeId>,
    /// Members whose versions are offered when it is this neighbour's turn.
    deferred: BTreeSet<NodeId>,
    /// Members whose next version is not deferred.
    alerts: BTreeSet<NodeId>,
    feeds: BTreeMap<NodeId, Feed>,
    /// Feeds that may have something to send.
    due: BTreeSet<NodeId>,
    /// The member whose edits were sent last: the next message begins after it, so that none starves.
    last_fed: Option<NodeId>,
    /// The one transfer that takes several messages.
    long: Option<Transfer>,
}

/// A subscription of the neighbour.
#[derive(Debug)]
struct Feed {
    /// What it holds once everything that was sent has arrived.
    version: u64,
    certificate: Option<CertificateTag>,
}

#[derive(Debug)]
struct Transfer {
    node: NodeId,
    /// The version that the subscriber named.
    wanted_from: u64,
    /// The last part, without its edits.
    last: Part,
    edits: VecDeque<Edit>,
}

impl Outbox {
    /// Begins a conversation. `restart` is false if the neighbour has begun it.
    pub(super) fn new(store: &Store, restart: bool) -> Self {
        Self { restart_due: restart, complete_due: true, offers: store.nodes().cloned().collect(), ..Self::default() }
    }

    pub(super) fn request(&mut self, node: &NodeId, item: Item) {
        // A `Stop` that is still here has to arrive.
        if !matches!(item, Item::Alert(_)) || !self.requests.contains_key(node) {
            self.requests.insert(node.clone(), item);
        }
    }

    pub(super) fn request_relays(&mut self, to: &[NodeId]) {
        self.relays = to.iter().cloned().collect();
    }

    /// The version of a member's keys that the neighbour holds once all messages so far have arrived; 0 if unknown.
    pub(super) fn fed(&self, node: &NodeId) -> u64 {
        match &self.long {
            Some(long) if long.node == *node => long.wanted_from,
            _ => self.feeds.get(node).map_or(0, |feed| feed.version),
        }
    }

    /// A member's keys have a new version.
    pub(super) fn note_version(&mut self, node: &NodeId, is_urgent: bool) {
        let is_urgent = self.alerts.remove(node) || is_urgent;
        let queue = match (self.feeds.contains_key(node), is_urgent) {
            (true, _) => &mut self.due,
            (false, true) => &mut self.offers,
            (false, false) => &mut self.deferred,
        };
        queue.insert(node.clone());
    }

    pub(super) fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    pub(super) fn release_deferred(&mut self) {
        self.offers.append(&mut self.deferred);
    }

    pub(super) fn handle_want(&mut self, store: &Store, node: &NodeId, life: Life, version: u64) {
        let is_in_flight = self.long.as_ref().is_some_and(|long| long.node == *node && long.wanted_from == version);
        // Keys that are not held are offered once they are.
        if !is_in_flight && store.offer(node).is_some_and(|held| held.life == life) {
            self.forget(node);
            self.feeds.insert(node.clone(), Feed { version, certificate: None });
            self.due.insert(node.clone());
        }
    }

    pub(super) fn handle_stop(&mut self, store: &Store, node: &NodeId) {
        self.forget(node);
        self.offers.extend(store.keys(node).map(|_| node.clone()));
    }

    pub(super) fn handle_alert(&mut self, store: &Store, node: &NodeId) {
        if self.deferred.remove(node) {
            self.offers.insert(node.clone());
        }
        self.alerts.extend(store.keys(node).map(|_| node.clone()));
    }

    /// Sends no more of a member's keys.
    pub(super) fn forget(&mut self, node: &NodeId) {
        self.feeds.remove(node);
        self.due.remove(node);
        self.alerts.remove(node);
        self.long.take_if(|long| long.node == *node);
    }

    /// The items of the next message. Short differences come before the next part of a long one, so that large keys do
    /// not starve small ones.
    pub(super) fn fill(&mut self, store: &Store) -> Vec<Item> {
        let mut items = Vec::from_iter(std::mem::take(&mut self.restart_due).then_some(Item::Restart));
        // Each of these takes half a page at most.
        let most = PAGE_LEN / 2 / ITEM_LEN_MAX;
        items.extend(std::iter::from_fn(|| self.requests.pop_first()).take(most).map(|(_, item)| item));
        items.extend(std::mem::take(&mut self.relays).into_iter().map(Item::Relay));
        let offered = std::iter::from_fn(|| self.offers.pop_first()).take(most);
        items.extend(offered.filter_map(|node| store.offer(&node).map(|offer| Item::Have(node, offer))));
        if self.offers.is_empty() && std::mem::take(&mut self.complete_due) {
            items.push(Item::Complete);
        }
        let mut len = items.len() * ITEM_LEN_MAX;
        self.feed(store, &mut items, &mut len);
        if let Some(long) = &mut self.long {
            let part = long.next_part(PAGE_LEN.saturating_sub(len));
            items.push(Item::Part(long.node.clone(), part));
            self.long.take_if(|long| long.edits.is_empty());
        }
        items
    }

    /// Adds the differences that fit into a part, while the page has room, and begins a long transfer if none runs.
    fn feed(&mut self, store: &Store, items: &mut Vec<Item>, len: &mut usize) {
        let mut due = Vec::from_iter(self.due.iter().cloned());
        let fed_before = due.partition_point(|node| Some(node) <= self.last_fed.as_ref());
        due.rotate_left(fed_before);
        for node in due {
            if *len > PAGE_LEN {
                return;
            }
            if let Some(mut transfer) = self.begin(store, &node) {
                *len += ITEM_LEN_MAX + PROOF_LEN_MAX + transfer.last.certificate.len() + transfer.size();
                items.push(Item::Part(node.clone(), transfer.next_part(usize::MAX)));
                self.last_fed = Some(node);
            }
        }
    }

    /// Begins to send what a feed lacks, if it can begin now. Returns the transfer if it is short.
    fn begin(&mut self, store: &Store, node: &NodeId) -> Option<Transfer> {
        if self.long.as_ref().is_some_and(|long| long.node == *node) {
            return None;
        }
        let behind = self.feeds.get_mut(node).filter(|feed| feed.version < store.version(node));
        let (Some(feed), Some(signed)) = (behind, store.signed(node)) else {
            self.due.remove(node);
            return None;
        };
        let keys = &signed.draft.keys;
        let sized = |edits: Vec<Edit>| (edits.iter().map(size_of_edit).sum::<usize>(), edits);
        let difference = keys.edits_since(feed.version).map(sized).filter(|(size, _)| *size <= keys.size());
        let is_long = difference.as_ref().map_or(keys.size(), |(size, _)| *size) > PAGE_LEN;
        if is_long && self.long.is_some() {
            return None;
        }
        let transfer = feed.advance(node, signed, difference.map(|(_, edits)| edits));
        self.due.remove(node);
        if is_long {
            (self.long, self.last_fed) = (Some(transfer), Some(node.clone()));
            return None;
        }
        Some(transfer)
    }
}

impl Feed {
    /// The transfer of a difference, or else of all keys.
    fn advance(&mut self, node: &NodeId, signed: &Signed, difference: Option<Vec<Edit>>) -> Transfer {
        let (keys, tag) = (&signed.draft.keys, signed.proof.certificate());
        let wanted_from = std::mem::replace(&mut self.version, keys.version());
        let is_known = self.certificate.replace(tag) == Some(tag);
        let last = Part {
            offer: signed.offer(),
            base: if difference.is_some() { wanted_from } else { 0 },
            index: 0,
            edits: Vec::new(),
            proof: Some(signed.proof.clone()),
            certificate: if is_known { Bytes::new() } else { signed.certificate.clone() },
        };
        Transfer { node: node.clone(), wanted_from, last, edits: difference.unwrap_or_else(|| keys.whole()).into() }
    }
}

impl Transfer {
    fn size(&self) -> usize {
        self.edits.iter().map(size_of_edit).sum()
    }

    /// Takes edits until they exceed `room`: at least one.
    fn next_part(&mut self, room: usize) -> Part {
        let (mut edits, mut size) = (Vec::new(), 0);
        while size <= room
            && let Some(edit) = self.edits.pop_front()
        {
            size += size_of_edit(&edit);
            edits.push(edit);
        }
        let part = match self.edits.is_empty() {
            true => Part { edits, ..self.last.clone() },
            false => Part { edits, proof: None, certificate: Bytes::new(), ..self.last.clone() },
        };
        self.last.index += 1;
        part
    }
}
