//! The records of all members. Records are small: most of the data is shared with the registry, and only members that
//! this node deals with have further state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_types::{Claim, Instant, Member, NodeId, Seed, State};

use super::contact::Contact;
use super::suspicion::Suspicion;
use crate::digest::{BUCKETS, Digest, bucket_of};
use crate::seal::{Proof, same_statement};
use crate::slots::{Named, Slots};
use crate::wire::Update;

/// The record of one member: 32 bytes besides the shared data.
#[derive(Debug, Clone)]
pub(crate) struct MemberRecord {
    pub(crate) member: Arc<Member>,
    /// The member's signature of its own claim, if this node has verified one.
    pub(crate) proof: Option<Proof>,
    /// Whether the member made this claim to this node directly, over its own link.
    pub(crate) first_hand: bool,
    contact: Option<Box<Contact>>,
}

impl Named for MemberRecord {
    fn name(&self) -> &NodeId {
        self.member.node()
    }
}

impl MemberRecord {
    pub(crate) fn claim(&self) -> &Claim {
        &self.member.claim
    }

    /// The update to send to others about this member, with its signature if it made the claim itself.
    pub(crate) fn to_update(&self) -> Update {
        let is_self_declared = self.state().is_self_declared();
        let proof = if is_self_declared { self.proof.clone() } else { None };
        Update { claim: self.claim().clone(), vote: None, proof }
    }

    /// Whether this node has only heard from others that the member has ever announced this incarnation.
    pub(crate) const fn is_unconfirmed(&self) -> bool {
        self.proof.is_none() && !self.first_hand
    }

    pub(crate) fn state(&self) -> State {
        self.member.state()
    }

    pub(crate) fn contact(&self) -> Option<&Contact> {
        self.contact.as_deref()
    }

    pub(crate) fn contact_mut(&mut self) -> Option<&mut Contact> {
        self.contact.as_deref_mut()
    }

    /// The member's contact state, which is created if there is none. If this node has never heard it, its silence counts from
    /// when it entered its current state.
    pub(crate) fn ensure_contact(&mut self) -> &mut Contact {
        let since = self.member.since;
        self.contact.get_or_insert_with(|| Box::new(Contact::new(since)))
    }

    pub(crate) fn last_sign(&self) -> Instant {
        self.contact.as_ref().map_or(self.member.since, |contact| contact.last_sign)
    }

    pub(crate) fn was_heard_after_verdict(&self) -> bool {
        self.state() == State::Failed && self.last_sign() > self.member.since
    }

    pub(crate) fn lacks_metadata(&self) -> bool {
        self.state().is_live() && !self.member.metadata_arrived
    }
}

/// All known members except this node.
#[derive(Debug, Clone)]
pub(crate) struct View {
    slots: Slots<MemberRecord>,
    live: usize,
    digest: Digest,
    /// The slots of the members in each bucket of the digest.
    buckets: Vec<Vec<u32>>,
    suspects: BTreeSet<NodeId>,
    /// Live members whose metadata still has to be fetched.
    lacking: BTreeSet<NodeId>,
    /// Members that are away, failed or left, and when each is forgotten at the latest.
    gone: BTreeMap<NodeId, Instant>,
}

impl View {
    pub(crate) fn new(key: Seed) -> Self {
        Self {
            slots: Slots::new(key),
            live: 0,
            digest: Digest::default(),
            buckets: vec![Vec::new(); BUCKETS],
            suspects: BTreeSet::new(),
            lacking: BTreeSet::new(),
            gone: BTreeMap::new(),
        }
    }

    pub(crate) fn get(&self, node: &NodeId) -> Option<&MemberRecord> {
        self.slots.get(node)
    }

    /// For the state attached to a member. The record itself only changes through [`set`](Self::set).
    pub(crate) fn get_mut(&mut self, node: &NodeId) -> Option<&mut MemberRecord> {
        self.slots.get_mut(node)
    }

    pub(crate) fn claim(&self, node: &NodeId) -> Option<&Claim> {
        self.get(node).map(MemberRecord::claim)
    }

    pub(crate) fn is_live(&self, node: &NodeId) -> bool {
        self.get(node).is_some_and(|known| known.state().is_live())
    }

    pub(crate) fn is_suspect(&self, node: &NodeId) -> bool {
        self.suspects.contains(node)
    }

    pub(crate) const fn suspects(&self) -> &BTreeSet<NodeId> {
        &self.suspects
    }

    pub(crate) fn contact(&self, node: &NodeId) -> Option<&Contact> {
        self.get(node)?.contact()
    }

    pub(crate) fn contact_mut(&mut self, node: &NodeId) -> Option<&mut Contact> {
        self.get_mut(node)?.contact_mut()
    }

    pub(crate) fn suspicion(&self, node: &NodeId) -> Option<&Suspicion> {
        Some(&self.contact(node)?.suspicion)
    }

    /// Whether a node's vote against a member is known here.
    pub(crate) fn has_vote(&self, subject: &NodeId, accuser: &NodeId) -> bool {
        self.suspicion(subject).is_some_and(|suspicion| suspicion.accuses(accuser))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &MemberRecord> {
        self.slots.iter()
    }

    pub(crate) fn in_bucket(&self, bucket: u8) -> impl Iterator<Item = &MemberRecord> {
        self.buckets[usize::from(bucket)].iter().filter_map(|slot| self.slots.at(*slot))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut MemberRecord> {
        self.slots.iter_mut()
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// How many members are alive or suspected.
    pub(crate) const fn live(&self) -> usize {
        self.live
    }

    pub(crate) const fn digest(&self) -> &Digest {
        &self.digest
    }

    pub(crate) const fn lacking(&self) -> &BTreeSet<NodeId> {
        &self.lacking
    }

    pub(crate) const fn gone(&self) -> &BTreeMap<NodeId, Instant> {
        &self.gone
    }

    /// A recorded claim arrived again: signed, or from the member itself.
    pub(crate) fn confirm(&mut self, node: &NodeId, proof: Option<Proof>, first_hand: bool) {
        if let Some(known) = self.get_mut(node) {
            known.first_hand |= first_hand;
            known.proof = known.proof.take().or(proof);
        }
    }

    /// A member is first heard of as a suspect, so its last sign of life is the one that the accuser reports. The time of
    /// this news would put the verdict off, here and, through this node's vote, everywhere else.
    pub(crate) fn date_new_suspect(&mut self, node: &NodeId, last_sign: Instant) {
        if let Some(known) = self.get_mut(node) {
            known.ensure_contact().last_sign = last_sign;
        }
    }

    /// The member that makes room in a full view: the one that left first or, if none has, the one that failed first. A
    /// failed one may only be behind a partition.
    pub(crate) fn first_to_forget(&self) -> Option<NodeId> {
        let gone = self.gone.iter().filter_map(|(node, at)| Some((self.get(node)?.state(), *at, node)));
        let dead = gone.filter(|(state, ..)| *state != State::Away);
        dead.min_by_key(|(state, at, _)| (*state == State::Failed, *at)).map(|(.., node)| node.clone())
    }

    /// Another node says how long a member has been gone. The member is forgotten at `at`, unless that was due earlier
    /// anyway.
    pub(crate) fn forget_by(&mut self, node: &NodeId, at: Instant) {
        if let Some(reap_at) = self.gone.get_mut(node) {
            *reap_at = at.min(*reap_at);
        }
    }

    /// Replaces the record of a member. If the member is gone, it is forgotten at `reap_at`, unless a time was set
    /// before.
    pub(crate) fn set(&mut self, member: Arc<Member>, reap_at: Instant) {
        let node = member.node().clone();
        if let Some(known) = self.slots.get(&node) {
            let former = Arc::clone(&known.member);
            self.discount(&former);
        }
        self.live += usize::from(member.state().is_live());
        self.digest.add(&member.claim);
        if member.state() == State::Suspect {
            self.suspects.insert(node.clone());
        }
        if member.state().is_live() {
            self.gone.remove(&node);
        } else {
            self.gone.entry(node.clone()).or_insert(reap_at);
        }
        match self.slots.get_mut(&node) {
            Some(known) => {
                if !same_statement(known.claim(), &member.claim) {
                    (known.proof, known.first_hand) = (None, false);
                }
                known.member = member;
            }
            None => {
                let bucket = &mut self.buckets[usize::from(bucket_of(&node))];
                bucket.push(self.slots.insert(MemberRecord { member, proof: None, first_hand: false, contact: None }));
            }
        }
        if self.slots.get(&node).is_some_and(MemberRecord::lacks_metadata) {
            self.lacking.insert(node);
        } else {
            self.lacking.remove(&node);
        }
    }

    /// Forgets a member.
    pub(crate) fn remove(&mut self, node: &NodeId) -> Option<Arc<Member>> {
        let slot = self.slots.find(node)?;
        self.buckets[usize::from(bucket_of(node))].retain(|other| *other != slot);
        let known = self.slots.remove(node)?;
        self.discount(&known.member);
        self.lacking.remove(node);
        self.gone.remove(node);
        Some(known.member)
    }

    fn discount(&mut self, former: &Member) {
        self.live -= usize::from(former.state().is_live());
        self.digest.subtract(&former.claim);
        self.suspects.remove(former.node());
    }

    /// Drops the contact state of members that are neither wanted, nor suspected, nor heard after their verdict.
    pub(crate) fn retain_contacts(&mut self, wanted: impl Fn(&NodeId) -> bool) {
        for known in self.slots.iter_mut().filter(|known| known.contact.is_some() && known.state() != State::Suspect) {
            if !wanted(known.member.node()) && !known.was_heard_after_verdict() {
                known.contact = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use cluster_types::{Incarnation, Life, Metadata};

    #[test]
    fn a_member_record_takes_32_bytes() {
        assert_eq!(size_of::<MemberRecord>(), 32);
        assert_eq!(size_of::<Option<MemberRecord>>(), 32);
    }

    #[test]
    fn counts_follow_the_statements() {
        let claim = |state, meta_version| Claim {
            state,
            meta_version,
            ..Claim::alive(
                "x".parse().unwrap(),
                Life::new(1, 1),
                Incarnation::from_raw(7),
                "10.0.0.1:1".parse().unwrap(),
            )
        };
        let mut view = View::new(Seed::new(1));
        let empty = view.digest().root();
        let set = |view: &mut View, state, meta_version, arrived| {
            let member = Member::new(claim(state, meta_version), Instant::ORIGIN);
            let member = if arrived { member.with_metadata(Metadata::default()) } else { member };
            view.set(Arc::new(member), Instant::END);
            (view.len(), view.live(), view.lacking().len(), view.gone().len())
        };
        assert_eq!(set(&mut view, State::Alive, 1, false), (1, 1, 1, 0));
        assert_eq!(set(&mut view, State::Alive, 1, true), (1, 1, 0, 0));
        assert_eq!(set(&mut view, State::Suspect, 2, false), (1, 1, 1, 0));
        assert_eq!(set(&mut view, State::Failed, 2, false), (1, 0, 0, 1));
        assert_ne!(view.digest().root(), empty);
        // Nodes may differ on when it is to be forgotten: the earliest time counts.
        let at = |s| Instant::after_origin(Duration::from_secs(s));
        let reaped = |view: &View| view.gone().values().next().copied();
        for (told, held) in [(900, 900), (900, 900), (950, 900), (800, 800)] {
            view.forget_by(&"x".parse().unwrap(), at(told));
            assert_eq!(reaped(&view), Some(at(held)));
        }
        assert_eq!(set(&mut view, State::Left, 2, false), (1, 0, 0, 1));
        assert_eq!(reaped(&view), Some(at(800)), "it is gone since then, whatever is said of it");
        assert!(view.remove(&"x".parse().unwrap()).is_some());
        assert_eq!((view.len(), view.live(), view.gone().len()), (0, 0, 0));
        assert_eq!(view.digest().root(), empty, "what is forgotten leaves no trace");
    }
}
