//! What one neighbour has told this node: its offers, and the parts of a version that is still arriving.

use std::collections::BTreeMap;

use cluster_types::limits::MEMBERS_MAX;
use cluster_types::{Life, NodeId};

use super::MEMBER_SIZE_MAX;
use super::member::size_of_edit;
use super::wire::{Offer, Part};

/// The receiving half of a conversation.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    /// Offers that may be news: they are for a later version than the one held, or for a life that is not known yet.
    offers: BTreeMap<NodeId, Offer>,
    /// The offers with which the conversation began, until they are met.
    first: BTreeMap<NodeId, Offer>,
    is_complete: bool,
    /// The parts so far as one, and the size of its edits.
    partial: Option<(NodeId, Part, usize)>,
}

impl Inbox {
    pub(super) fn offer(&self, node: &NodeId) -> Option<&Offer> {
        self.offers.get(node)
    }

    pub(super) fn note_offer(&mut self, node: &NodeId, offer: Offer) {
        if self.offers.len() < MEMBERS_MAX || self.offers.contains_key(node) {
            self.offers.insert(node.clone(), offer);
        }
        if !self.is_complete && self.first.len() < MEMBERS_MAX {
            self.first.entry(node.clone()).or_insert(offer);
        }
    }

    pub(super) const fn note_complete(&mut self) {
        self.is_complete = true;
    }

    pub(super) fn drop_offer(&mut self, node: &NodeId) {
        self.offers.remove(node);
    }

    /// Forgets the offers for a life, up to a version.
    pub(super) fn settle(&mut self, node: &NodeId, life: Life, version: u64) {
        for offers in [&mut self.offers, &mut self.first] {
            if offers.get(node).is_some_and(|offer| offer.life == life && offer.version <= version) {
                offers.remove(node);
            }
        }
    }

    /// Whether the neighbour has made its first offers, and none of them `is_awaited`.
    pub(super) fn is_caught_up(&self, is_awaited: impl Fn(&NodeId, &Offer) -> bool) -> bool {
        self.is_complete && !self.first.iter().any(|(node, offer)| is_awaited(node, offer))
    }

    /// How many bytes of a member's next version have arrived.
    pub(super) fn progress(&self, node: &NodeId) -> usize {
        self.partial.as_ref().filter(|(of, ..)| of == node).map_or(0, |(.., size)| *size)
    }

    /// Adds a part. After the last one, returns all as one, with its edits in strict order. Parts that are out of order
    /// or too large are dropped.
    pub(super) fn assemble(&mut self, node: &NodeId, mut part: Part) -> Option<Part> {
        let mut size: usize = part.edits.iter().map(size_of_edit).sum();
        let earlier = self.partial.take_if(|(of, ..)| of == node);
        if let Some(index) = part.index.checked_sub(1) {
            let (_, mut before, size_before) = earlier?;
            if (before.offer, before.base, before.index) != (part.offer, part.base, index) {
                return None;
            }
            before.edits.append(&mut part.edits);
            (part.edits, size) = (before.edits, size + size_before);
        }
        if size > MEMBER_SIZE_MAX {
            return None;
        }
        if part.proof.is_none() {
            self.partial = Some((node.clone(), part, size));
            return None;
        }
        part.edits.is_sorted_by(|a, b| a.0 < b.0).then_some(part)
    }
}

#[cfg(test)]
mod tests {
    use super::super::VALUE_LEN_MAX;
    use super::*;

    const OFFER: Offer = Offer { life: Life::from_raw(1), version: 1, size: 0, hops: 0 };

    #[test]
    fn a_neighbour_cannot_make_a_node_hold_more_offers_than_there_can_be_members() {
        let mut inbox = Inbox::default();
        (0..=MEMBERS_MAX).for_each(|i| inbox.note_offer(&format!("n{i}").parse().unwrap(), OFFER));
        assert_eq!((inbox.offers.len(), inbox.first.len()), (MEMBERS_MAX, MEMBERS_MAX));
        let known = "n0".parse().unwrap();
        inbox.note_offer(&known, Offer { version: 2, ..OFFER });
        assert_eq!(inbox.offer(&known).map(|offer| offer.version), Some(2), "those that it holds stay current");
    }

    /// With its key, each value counts for a little more than a 64th of the limit.
    #[test]
    fn parts_without_end_are_dropped_at_the_size_of_one_member() {
        let (mut inbox, node) = (Inbox::default(), "a".parse().unwrap());
        let edits = vec![("k".into(), Some(vec![0; VALUE_LEN_MAX].into()))];
        let part = Part { offer: OFFER, base: 0, index: 0, edits, proof: None, certificate: bytes::Bytes::new() };
        for index in 0..70 {
            assert_eq!(inbox.assemble(&node, Part { index, ..part.clone() }), None);
            assert_eq!(inbox.progress(&node) > 0, index < 63, "after part {index}");
        }
    }
}
