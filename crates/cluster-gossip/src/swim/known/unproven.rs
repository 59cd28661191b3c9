//! Members of which this node has no proof. Any member can say that an unknown node is alive, so an *unproven* member
//! is probed and gossiped like all others, but hidden from the application: it owns no key and switches no feature off.
//!
//! Proof is a link to the member, its signature, or two peers that have proof themselves and *vouch* for it. A peer
//! vouches by answering a request for the member's metadata, which it does not do without proof. So one liar never
//! finds a second voucher. Checking the signature of every member instead
//! would cost each newcomer a certificate per member, and nobody holds them all.
//!
//! The members that a seed lists are shown at once, because a node that has joined must find them. But its list is no
//! proof, and does not vouch: the seed may have just joined through a liar.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_types::{Claim, Instant, NodeId, Rng, State};

use super::view::{MemberRecord, View};
use crate::swim::output::PeerInfo;
use crate::wire::Entry;
use crate::wire::exchange::{BODIES_MAX, CERTIFICATES_MAX};

/// The pause before the first question. In a small cluster, the link to a newcomer is up by then.
const PAUSE_MIN: Duration = Duration::from_millis(25);

/// Each pause is an eighth longer than the one before, up to this. The nodes with proof double with each question, so
/// a thousand nodes need about ten, and these pauses add up to half a second.
const PAUSE_MAX: Duration = Duration::from_secs(4);

/// How long the next question waits for the answer to the last.
const ANSWERED_WITHIN: Duration = Duration::from_millis(500);

/// The unproven members, and when to ask about them. All of them are in the view, which bounds their number.
#[derive(Debug)]
pub(crate) struct UnprovenMembers {
    by_name: BTreeMap<NodeId, UnprovenMember>,
    /// Linked peers whose join took more than one page. They fetch the rest by comparing views.
    paging: BTreeSet<NodeId>,
    ask_at: Instant,
    pause: Duration,
    asked_at: Instant,
    awaited_until: Instant,
}

#[derive(Debug, Default)]
struct UnprovenMember {
    /// The one peer that has vouched for it.
    voucher: Option<NodeId>,
    /// The seed that has listed it. Without one, it is hidden.
    seed: Option<NodeId>,
    /// Whether the voucher has its signature, and that is worth fetching a certificate.
    is_signed: bool,
}

impl Default for UnprovenMembers {
    fn default() -> Self {
        let (by_name, paging) = Default::default();
        Self {
            by_name,
            paging,
            ask_at: Instant::END,
            pause: PAUSE_MIN,
            asked_at: Instant::ORIGIN,
            awaited_until: Instant::ORIGIN,
        }
    }
}

impl UnprovenMembers {
    /// Whether this node must not vouch for a member.
    pub(crate) fn has(&self, node: &NodeId) -> bool {
        self.by_name.contains_key(node)
    }

    /// Whether the application must not see a member.
    pub(crate) fn hides(&self, node: &NodeId) -> bool {
        self.by_name.get(node).is_some_and(|member| member.seed.is_none())
    }

    pub(crate) fn hides_any(&self) -> bool {
        self.by_name.values().any(|member| member.seed.is_none())
    }

    pub(crate) fn asked_at(&self) -> Instant {
        self.asked_at
    }

    /// Whether the signature of a member is checked even if its claim is no news.
    pub(crate) fn awaits_signature(&self, node: &NodeId) -> bool {
        self.by_name.get(node).is_some_and(|member| member.is_signed)
    }

    /// A claim was merged into this record, which `is_new` if the view did not have it before. `link` is the link to
    /// the member. Returns whether to publish the member again.
    pub(crate) fn handle_record(
        &mut self,
        now: Instant,
        known: &MemberRecord,
        link: Option<&PeerInfo>,
        is_new: bool,
    ) -> bool {
        let node = known.member.node();
        // A link may outlast a leave, and does not show that its member has failed.
        let link = link.filter(|_| known.state() != State::Failed);
        if !known.is_unconfirmed() || link.is_some_and(|peer| is_same_process(&peer.claim(), known.claim())) {
            return self.admit(now, node, known.state().is_live());
        }
        if is_new {
            self.by_name.insert(node.clone(), UnprovenMember::default());
            self.ask_soon(now);
        }
        false
    }

    /// `peer` has answered a request for metadata, and the next question waits for `rest`. Returns the
    /// members to publish again.
    pub(crate) fn handle_answer(
        &mut self,
        now: Instant,
        peer: &NodeId,
        entries: &[Entry],
        view: &View,
        rest: Duration,
    ) -> Vec<NodeId> {
        self.awaited_until = now + rest;
        // A signature costs a certificate and two checks. A second voucher is cheaper, but takes more questions.
        let mut signatures = if rest.is_zero() { CERTIFICATES_MAX } else { 0 };
        let mut shown = Vec::new();
        for update in entries.iter().map(|entry| &entry.update) {
            let node = &update.claim.node;
            let Some(member) = self.described_by(&update.claim, view) else { continue };
            if member.voucher.get_or_insert_with(|| peer.clone()) != peer {
                shown.extend(self.admit(now, node, view.is_live(node)).then(|| node.clone()));
            } else if update.proof.is_some()
                && signatures > 0
                && (member.seed.is_none() || entries.len() <= CERTIFICATES_MAX)
            {
                member.is_signed = true;
                signatures -= 1;
            }
        }
        shown
    }

    /// This node has merged a claim from the list of its seed. Returns whether the member was hidden until now.
    pub(crate) fn handle_listed(&mut self, seed: &NodeId, claim: &Claim, view: &View) -> bool {
        let member = self.described_by(claim, view).filter(|_| claim.state.is_live());
        member.is_some_and(|member| member.seed.replace(seed.clone()).is_none())
    }

    /// Removes the hidden members from a list for a newcomer, which would show them.
    pub(crate) fn leave_out(&self, entries: &mut Vec<Entry>) {
        entries.retain(|entry| !(entry.update.claim.state.is_live() && self.hides(&entry.update.claim.node)));
    }

    pub(crate) fn note_paging(&mut self, peer: &NodeId) {
        self.paging.insert(peer.clone());
    }

    pub(crate) fn is_paging(&self, peer: &NodeId) -> bool {
        self.paging.contains(peer)
    }

    pub(crate) fn handle_link_down(&mut self, peer: &NodeId) {
        self.paging.remove(peer);
    }

    /// The view has forgotten a member.
    pub(crate) fn forget(&mut self, node: &NodeId) {
        self.by_name.remove(node);
    }

    /// There is more to ask, or another peer to ask.
    pub(crate) fn ask_soon(&mut self, now: Instant) {
        self.pause = PAUSE_MIN;
        self.ask_at = if self.by_name.is_empty() { Instant::END } else { self.ask_at.min(now + PAUSE_MIN) };
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        self.ask_at.max(self.awaited_until)
    }

    /// Which of `peers` to ask, and for whose metadata. Call it when the deadline has come.
    pub(crate) fn poll_request(
        &mut self,
        now: Instant,
        peers: &[NodeId],
        view: &View,
        draws: &mut Rng,
    ) -> Option<(NodeId, Vec<NodeId>)> {
        let mut live: Vec<_> = self.by_name.iter().filter(|(node, _)| view.is_live(node)).collect();
        if live.is_empty() || peers.is_empty() {
            self.ask_at = Instant::END;
            return None;
        }
        self.pause = (self.pause + self.pause / 8).min(PAUSE_MAX);
        self.ask_at = now + self.pause;
        let peer = &peers[draws.below(peers.len() as u64) as usize];
        // A seed may have thousands of newcomers, and they are in no hurry about what it has listed.
        live.retain(|(_, member)| member.seed.as_ref() != Some(peer));
        // In random order, or invented members would keep a real one out of every question.
        draws.shuffle(&mut live);
        // A voucher cannot vouch twice, but it may be the only peer, and have signatures.
        let (again, anew): (Vec<_>, Vec<_>) =
            live.into_iter().partition(|(_, member)| member.voucher.as_ref() == Some(peer));
        let again = again.into_iter().take(CERTIFICATES_MAX);
        let nodes: Vec<NodeId> = again.chain(anew).take(BODIES_MAX).map(|(node, _)| node.clone()).collect();
        if nodes.is_empty() {
            return None;
        }
        self.asked_at = now;
        self.awaited_until = now + ANSWERED_WITHIN;
        Some((peer.clone(), nodes))
    }

    /// The unproven member that a claim is about, if the claim agrees with its record.
    fn described_by(&mut self, claim: &Claim, view: &View) -> Option<&mut UnprovenMember> {
        let member = self.by_name.get_mut(&claim.node)?;
        // The record of a failed member is nobody's signed word, so a voucher must agree with all that gives it keys.
        let is_same_failure = |held: &Claim| claim.state != State::Left && claim.meta_version == held.meta_version;
        let agrees =
            |held: &Claim| is_same_process(held, claim) && (held.state != State::Failed || is_same_failure(held));
        view.claim(&claim.node).is_some_and(agrees).then_some(member)
    }

    /// A member is proven. Returns whether it was hidden, or published as unproven.
    fn admit(&mut self, now: Instant, node: &NodeId, is_live: bool) -> bool {
        let Some(member) = self.by_name.remove(node) else { return false };
        self.ask_soon(now);
        member.seed.is_none() || !is_live
    }
}

/// A true name is not enough. A liar that is the first to tell of a member could misstate its features.
pub(crate) fn is_same_process(a: &Claim, b: &Claim) -> bool {
    a.life == b.life && a.facts.features() == b.facts.features()
}
