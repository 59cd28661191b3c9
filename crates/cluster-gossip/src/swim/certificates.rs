//! Statements that were signed with an unknown certificate. They wait while it is fetched from their sender.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_sites::reachable;
use cluster_types::{Instant, NodeId};

use super::Swim;
use super::dissemination::Urgency;
use super::merging::Arrival;
use crate::broadcast::{News, Rank};
use crate::seal::{CertificateTag, Proof};
use crate::sites;
use crate::user_broadcasts::Broadcast;
use crate::wire::exchange::CERTIFICATES_MAX;
use crate::wire::{Entry, Request};

/// How many statements may wait for certificates. Further ones are dropped: this sender or another will repeat them.
const PARKED_MAX: usize = 512;

/// How many of them may come from one sender: a liar must not take the place of a refutation.
const PARKED_BY_ONE_MAX: usize = 256;

/// How long a statement waits for a certificate: long enough to request it twice.
const PARKED_FOR: Duration = Duration::from_secs(6);

/// The pause before a peer is asked for the same thing again.
pub(super) const ASKED_AGAIN: Duration = Duration::from_secs(1);

/// The statements that wait, and the requests for their certificates.
#[derive(Debug, Default)]
pub(super) struct Parked {
    /// Each with its sender and the time of its arrival.
    statements: Vec<(Waiting, NodeId, Instant)>,
    asked: BTreeMap<(NodeId, CertificateTag), Instant>,
    /// What to request from each peer once the present input is handled.
    wanted: BTreeMap<NodeId, Vec<CertificateTag>>,
}

/// A statement whose signature cannot be checked yet.
#[derive(Debug)]
pub(super) enum Waiting {
    Entry(Entry),
    Broadcast(Broadcast, Proof),
}

impl Waiting {
    fn proof(&self) -> Option<&Proof> {
        match self {
            Self::Entry(entry) => entry.update.proof.as_ref(),
            Self::Broadcast(_, proof) => Some(proof),
        }
    }

    fn says_the_same(&self, other: &Self) -> bool {
        let same_content = match (self, other) {
            (Self::Entry(a), Self::Entry(b)) => a.update.claim == b.update.claim,
            (Self::Broadcast(a, _), Self::Broadcast(b, _)) => a == b,
            _ => false,
        };
        same_content && self.proof() == other.proof()
    }
}

impl Swim {
    /// Keeps a statement until the certificate arrives with which it was signed, and asks its sender for the
    /// certificate.
    pub(super) fn park(&mut self, now: Instant, waiting: Waiting, from: &NodeId) -> Option<Entry> {
        let tag = waiting.proof()?.certificate();
        self.trust.parked.statements.retain(|(.., since)| now.since(*since) < PARKED_FOR);
        // If several peers say the same, one copy waits and all of them are asked.
        if !self.trust.parked.statements.iter().any(|(held, ..)| held.says_the_same(&waiting)) {
            let parked = &self.trust.parked.statements;
            let by_this = parked.iter().filter(|(_, sender, _)| sender == from).count();
            if parked.len() >= PARKED_MAX || by_this >= PARKED_BY_ONE_MAX {
                self.stats.parked_over_limit += 1;
                return None;
            }
            reachable!(sites::CERTIFICATE_FETCHED);
            self.trust.parked.statements.push((waiting, from.clone(), now));
        }
        self.trust.parked.asked.retain(|_, asked| now.since(*asked) < ASKED_AGAIN);
        let key = (from.clone(), tag);
        if self.trust.parked.asked.contains_key(&key) || !self.links.contains_key(from) {
            return None;
        }
        self.trust.parked.asked.insert(key, now);
        self.trust.parked.wanted.entry(from.clone()).or_default().push(tag);
        None
    }

    /// Requests the certificates that the last input needs, together.
    pub(super) fn request_certificates(&mut self) {
        while let Some((from, tags)) = self.trust.parked.wanted.pop_first() {
            tags.chunks(CERTIFICATES_MAX).for_each(|tags| self.request(&from, &Request::Certificates(tags.to_vec())));
        }
    }

    /// Certificates have arrived: statements that waited for them are checked again.
    pub(super) fn learn_certificates(&mut self, now: Instant, certificates: &[Vec<u8>]) {
        let learnt = certificates.iter().filter(|certificate| self.seal.learn(certificate)).count();
        if learnt == 0 {
            return;
        }
        for (waiting, from, since) in std::mem::take(&mut self.trust.parked.statements) {
            if now.since(since) >= PARKED_FOR {
                continue;
            }
            let entry = match waiting {
                Waiting::Entry(entry) => entry,
                Waiting::Broadcast(broadcast, proof) => {
                    self.handle_broadcast(now, broadcast, Some(proof), &from);
                    continue;
                }
            };
            // A member's own claim was believed before, but gossiped without its signature. Now that the signature is
            // verified, the claim is gossiped again.
            let node = Some(entry.update.claim.node.clone()).filter(|node| *node == from);
            self.learn_entry(now, entry, &from, Arrival::Single);
            let proven = |node: &NodeId| self.view.get(node).is_some_and(|known| known.proof.is_some());
            if let Some(node) = node.filter(proven) {
                self.queue.push(Rank::Membership, News::Claim(node));
                self.urgency = self.urgency.max(Urgency::Some);
            }
        }
    }

    pub(super) fn certificates(&self, tags: &[CertificateTag]) -> Vec<Vec<u8>> {
        tags.iter().take(CERTIFICATES_MAX).filter_map(|tag| self.seal.certificate(*tag)).collect()
    }
}
