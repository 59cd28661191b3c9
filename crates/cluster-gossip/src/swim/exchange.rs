//! Exchanges on streams: joining, comparing whole views, fetching metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_sites::{buggify, reachable, sometimes};
use cluster_types::{Claim, Instant, Metadata, NodeId, State};

use super::dissemination::Urgency;
use super::{Output, PeerInfo, RequestToken, Swim};
use crate::digest::{Digest, bucket_of};
use crate::planted::Bug;
use crate::sites;
use crate::wire::exchange::{BODIES_LEN_MAX, INLINE_METADATA_MAX, WHOLE_MAX};
use crate::wire::{Answer, Entry, Request, Update};

/// A request that waits for its answer.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) to: NodeId,
    what: What,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum What {
    Join,
    Sync,
    Compare,
    Other,
}

impl Swim {
    /// Asks a linked member to let this node in. The outcome is [`Output::Joined`] or [`Output::JoinFailed`].
    pub fn join(&mut self, via: &NodeId) {
        // The metadata is included whatever its length: the member that admits this node is to know all of it.
        let metadata = (!self.own_metadata.is_empty()).then(|| self.own_metadata.clone());
        self.request_as(via, &Request::Join(Entry { metadata, ..self.own_entry() }), What::Join);
    }

    pub(super) fn request(&mut self, to: &NodeId, request: &Request) {
        self.request_as(to, request, What::Other);
    }

    fn request_as(&mut self, to: &NodeId, request: &Request, what: What) {
        let token = RequestToken(self.next_token);
        self.next_token += 1;
        self.requests.insert(token, Pending { to: to.clone(), what });
        let (kind, body) = request.encode();
        self.emit(Output::Request { to: to.clone(), token, kind, body });
    }

    pub(super) fn sync_with(&mut self, node: &NodeId) {
        let root = self.digest().root();
        self.request_as(node, &Request::Sync { root }, What::Sync);
    }

    pub(super) fn sync_with_somebody(&mut self) {
        let warm = self.warm();
        if let Some(peer) = self.any_of(&warm) {
            self.sync_with(&peer);
        }
    }

    /// Compares views soon rather than at the next regular time, because a link came up or a difference was found.
    pub(super) fn sync_soon(&mut self, now: Instant) {
        const SOON: Duration = Duration::from_millis(250);
        self.timers.next_sync = self.timers.next_sync.min(now + SOON.mul_f64(1.0 + self.draws.fraction()));
    }

    pub(super) fn any_of(&mut self, nodes: &[NodeId]) -> Option<NodeId> {
        let at = self.draws.below(nodes.len() as u64) as usize;
        nodes.get(at).cloned()
    }

    /// The answer to a request; `None` if the request is invalid.
    pub(super) fn answer(&mut self, now: Instant, peer: &PeerInfo, request: Request) -> Option<Answer> {
        match request {
            Request::Join(entry) => {
                if entry.update.claim.node != peer.node || entry.update.claim.life != peer.life {
                    self.stats.malformed += 1;
                    return None;
                }
                self.learn_entry(now, entry, &peer.node);
                Some(Answer::Entries(self.entries_for_newcomer(now)))
            }
            Request::Sync { root } if root == self.digest().root() => Some(Answer::Same),
            Request::Sync { .. } if self.view.len() <= WHOLE_MAX && !buggify!(sites::BUCKETS_EVEN_IF_SMALL) => {
                Some(Answer::Entries(self.entries(now)))
            }
            Request::Sync { .. } => {
                sometimes!(sites::COMPARED_BY_BUCKETS, self.view.len() > WHOLE_MAX);
                Some(Answer::Buckets(self.digest().buckets().to_vec()))
            }
            Request::Compare { buckets, entries } => {
                let theirs = claims_of(&entries);
                self.learn_comparing(now, entries, &peer.node);
                // Computed after merging: some of what was learnt may be about this node, and its response to that must
                // go back.
                Some(Answer::Entries(self.lacking_in(now, &theirs, |claim| buckets.contains(&bucket_number(claim)))))
            }
            Request::Push(entries) => {
                let forgotten = self.forgotten_of(entries.iter().map(|entry| &entry.update.claim));
                self.learn_comparing(now, entries, &peer.node);
                Some(if forgotten.is_empty() { Answer::Same } else { Answer::Entries(forgotten) })
            }
            Request::Probe => Some(Answer::Here),
            Request::Metadata(nodes) => Some(Answer::Entries(self.full_entries(&nodes))),
            Request::Certificates(tags) => Some(Answer::Certificates(self.certificates(&tags))),
        }
    }

    /// Handles the answer to a request, or its failure.
    pub(super) fn conclude(&mut self, now: Instant, pending: Pending, answer: Result<Answer, String>) {
        let Pending { to, what } = pending;
        match (what, answer) {
            (What::Join, Ok(Answer::Entries(entries))) => {
                let theirs = claims_of(&entries);
                self.reputation.begin_anew();
                self.learn_all(now, entries, &to);
                // This node may bring a cluster of its own, whose members the other side has never heard of.
                self.push_lacking(now, &to, &theirs);
                self.emit(Output::Joined { via: to });
            }
            (What::Join, Ok(Answer::Unsupported)) => {
                self.emit(Output::JoinFailed { via: to, reason: "it does not know this way of joining".into() });
            }
            (What::Join, Ok(_)) => {
                self.emit(Output::JoinFailed { via: to, reason: "an answer to nothing asked".into() })
            }
            (What::Join, Err(reason)) => {
                reachable!(sites::JOIN_EXCHANGE_FAILED);
                self.emit(Output::JoinFailed { via: to, reason });
            }
            (What::Sync, Ok(Answer::Entries(entries))) => {
                let theirs = claims_of(&entries);
                self.learn_comparing(now, entries, &to);
                self.push_lacking(now, &to, &theirs);
            }
            (What::Sync, Ok(Answer::Buckets(theirs))) => self.compare(now, &to, &theirs),
            (What::Compare, Ok(Answer::Entries(entries))) => {
                let forgotten = self.forgotten_of(entries.iter().map(|entry| &entry.update.claim));
                self.learn_comparing(now, entries, &to);
                if !forgotten.is_empty() {
                    self.request(&to, &Request::Push(forgotten));
                }
            }
            (What::Other, Ok(Answer::Entries(entries))) => self.learn_all(now, entries, &to),
            (What::Other, Ok(Answer::Certificates(held))) => self.learn_certificates(now, &held),
            // The answer to a probe has served as a sign of life. A failed exchange is repeated at its next regular
            // time.
            (
                _,
                Ok(Answer::Same | Answer::Here | Answer::Certificates(_) | Answer::Buckets(_) | Answer::Unsupported)
                | Err(_),
            ) => {}
        }
    }

    /// The two views differ in some buckets. This node sends what it knows about the members in them, and receives what
    /// is newer on the other side.
    fn compare(&mut self, now: Instant, to: &NodeId, theirs: &[u64]) {
        let own = self.digest();
        let differing = own.buckets().iter().zip(theirs).enumerate().filter(|(_, (own, theirs))| own != theirs);
        let buckets: BTreeSet<u8> = differing.filter_map(|(number, _)| u8::try_from(number).ok()).collect();
        let entries = self.entries_where(now, |claim| buckets.contains(&bucket_number(claim)));
        self.request_as(to, &Request::Compare { buckets, entries }, What::Compare);
    }

    /// Merges the result of a comparison. Where two views differ, a third may differ as well, so another comparison
    /// follows soon. (Not if the difference could not be merged.)
    fn learn_comparing(&mut self, now: Instant, entries: Vec<Entry>, from: &NodeId) {
        let before = self.digest();
        self.learn_all(now, entries, from);
        if self.digest() != before {
            self.sync_soon(now);
        }
    }

    fn learn_all(&mut self, now: Instant, entries: Vec<Entry>, from: &NodeId) {
        // Members learnt in bulk are not gossiped one by one; comparing views passes them on. Otherwise a thousand
        // members that have just met would gossip about each other for a minute.
        self.in_bulk = entries.len() > WHOLE_MAX;
        self.in_list = true;
        for entry in entries {
            self.learn_entry(now, entry, from);
        }
        self.in_bulk = false;
        self.in_list = false;
        // Most of a list is news to this node only. The tick gossips the rest.
        if self.urgency == Urgency::Some {
            self.urgency = Urgency::None;
        }
    }

    fn own_entry(&self) -> Entry {
        let metadata = inline(&self.own_metadata);
        Entry { update: self.own_word(), metadata, gone_for: Duration::ZERO }
    }

    /// As [`entries`](Self::entries), but without the signatures of other members that are alive: a newcomer believes
    /// these claims without them.
    fn entries_for_newcomer(&self, now: Instant) -> Vec<Entry> {
        let mut entries = self.entries(now);
        let others = entries.iter_mut().filter(|entry| entry.update.claim.node != self.own.node);
        others.filter(|entry| entry.update.claim.state == State::Alive).for_each(|entry| entry.update.proof = None);
        entries
    }

    /// The whole view, including this node.
    fn entries(&self, now: Instant) -> Vec<Entry> {
        self.entries_where(now, |_| true)
    }

    fn entries_where(&self, now: Instant, wanted: impl Fn(&Claim) -> bool) -> Vec<Entry> {
        let others = self.view.iter().filter(|known| wanted(known.claim())).map(|known| {
            let metadata = known.member.metadata_arrived.then(|| inline(&known.member.metadata)).flatten();
            let gone_for = self.gone_for(now, known.member.node());
            let update = match known.state() {
                State::Suspect => self.accusation(now, known.claim().clone()),
                _ => known.word(),
            };
            Entry { update, metadata, gone_for }
        });
        let own = wanted(&self.own).then(|| self.own_entry());
        own.into_iter().chain(others).collect()
    }

    /// How long ago a member went away, failed or left, whichever node noticed it first.
    fn gone_for(&self, now: Instant, node: &NodeId) -> Duration {
        let left = self.view.gone().get(node).map(|reap_at| reap_at.since(now));
        left.map_or(Duration::ZERO, |left| self.config.reap_after.saturating_sub(left))
    }

    /// The full entries of these members, as many as fit into one answer. The asking node requests the others again.
    fn full_entries(&self, nodes: &[NodeId]) -> Vec<Entry> {
        let (mut entries, mut len) = (Vec::new(), 0);
        for entry in nodes.iter().filter_map(|node| self.full_entry(node)) {
            len += entry.metadata.as_ref().map_or(0, Metadata::len);
            if len > BODIES_LEN_MAX && !entries.is_empty() {
                break;
            }
            entries.push(entry);
        }
        entries
    }

    fn full_entry(&self, node: &NodeId) -> Option<Entry> {
        if *node == self.own.node {
            let metadata = Some(self.own_metadata.clone());
            return Some(Entry { metadata, ..self.own_entry() });
        }
        let known = self.view.get(node).filter(|known| known.member.metadata_arrived)?;
        let accused = matches!(known.state(), State::Suspect | State::Failed);
        let update = match &known.proof {
            // The member's own claim: the asking node may have missed it.
            Some(proof) if accused => {
                let claim = Claim { state: State::Alive, ..known.claim().clone() };
                Update { claim, vote: None, proof: Some(proof.clone()) }
            }
            _ => known.word(),
        };
        Some(Entry { update, metadata: Some(known.member.metadata.clone()), gone_for: Duration::ZERO })
    }

    /// What this node knows and the author of `theirs` does not, and the members that were forgotten here but not
    /// there.
    fn lacking_in(
        &self,
        now: Instant,
        theirs: &BTreeMap<NodeId, Claim>,
        wanted: impl Fn(&Claim) -> bool,
    ) -> Vec<Entry> {
        let mut lacking = self.entries_where(now, |claim| {
            wanted(claim) && theirs.get(&claim.node).is_none_or(|theirs| claim.supersedes(theirs))
        });
        lacking.extend(self.forgotten_of(theirs.values()));
        lacking
    }

    /// Sends the author of `theirs` what it does not know.
    fn push_lacking(&mut self, now: Instant, to: &NodeId, theirs: &BTreeMap<NodeId, Claim>) {
        let lacking = self.lacking_in(now, theirs, |_| true);
        if !lacking.is_empty() {
            reachable!(sites::PUSHED_BACK);
            self.request(to, &Request::Push(lacking));
        }
    }

    /// The digest of the view, including this node.
    fn digest(&self) -> Digest {
        let mut digest = self.view.digest().clone();
        digest.add(&self.own);
        if self.config.has(Bug::RootsNeverMatch) {
            digest.add(&self.own);
        }
        digest
    }
}

fn claims_of(entries: &[Entry]) -> BTreeMap<NodeId, Claim> {
    entries.iter().map(|entry| (entry.update.claim.node.clone(), entry.update.claim.clone())).collect()
}

fn bucket_number(claim: &Claim) -> u8 {
    // There are 256 buckets.
    u8::try_from(bucket_of(claim)).unwrap_or(u8::MAX)
}

fn inline(metadata: &Metadata) -> Option<Metadata> {
    (1..=INLINE_METADATA_MAX).contains(&metadata.len()).then(|| metadata.clone())
}
