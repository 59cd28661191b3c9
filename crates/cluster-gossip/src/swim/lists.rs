//! Lists of members for other nodes. They are cut into pages along the buckets of the digest, so neither the length of
//! a message nor the time to build it grows with the cluster.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use cluster_types::{Claim, Instant, Metadata, NodeId, State};

use super::Swim;
use super::view::MemberRecord;
use crate::digest::bucket_of;
use crate::wire::exchange::{BODIES_LEN_MAX, INLINE_METADATA_MAX, PAGE_LEN_MAX};
use crate::wire::{Answer, Entry, Update};

pub(super) const ALL_BUCKETS: RangeInclusive<u8> = 0..=u8::MAX;

/// What another node has listed.
pub(super) type Claims = BTreeMap<NodeId, Claim>;

/// The entries of as many buckets as fit into one message.
pub(super) struct Page {
    pub(super) entries: Vec<Entry>,
    /// The first bucket that did not fit.
    pub(super) next: Option<u8>,
}

impl Page {
    /// Lets `fill` add the entries of one bucket after the other. The first bucket with entries always fits.
    fn of(buckets: impl Iterator<Item = u8>, mut fill: impl FnMut(u8, &mut Vec<Entry>)) -> Self {
        let (mut entries, mut len) = (Vec::new(), 0);
        for bucket in buckets {
            let before = entries.len();
            fill(bucket, &mut entries);
            len += entries[before..].iter().map(Entry::len_max).sum::<usize>();
            if len > PAGE_LEN_MAX && before > 0 {
                entries.truncate(before);
                return Self { entries, next: Some(bucket) };
            }
        }
        Self { entries, next: None }
    }

    pub(super) fn into_answer(self) -> Answer {
        match self.next {
            Some(next) => Answer::Page { next, entries: self.entries },
            None => Answer::Entries(self.entries),
        }
    }

    pub(super) fn from_answer(answer: Answer) -> Result<Self, String> {
        match answer {
            Answer::Entries(entries) => Ok(Self { entries, next: None }),
            Answer::Page { next, entries } => Ok(Self { entries, next: Some(next) }),
            Answer::Unsupported => Err("it does not support this join method".into()),
            _ => Err("an unsolicited reply".into()),
        }
    }
}

impl Swim {
    /// What this node knows of these buckets and the author of `theirs` does not, and the members that were forgotten
    /// here but not there.
    pub(super) fn lacking_in(&self, now: Instant, theirs: &Claims, buckets: impl Iterator<Item = u8>) -> Page {
        let lacks = |claim: &Claim| theirs.get(&claim.node).is_none_or(|theirs| claim.supersedes(theirs));
        let (own_bucket, mut forgotten) = (bucket_of(&self.own.node), self.forgotten_of(theirs.values()));
        Page::of(buckets, |bucket, entries| {
            if bucket == own_bucket && lacks(&self.own) {
                entries.push(self.own_entry());
            }
            for known in self
                .view
                .in_bucket(bucket)
                .filter(|known| lacks(known.claim()) && !self.solitude.is_unshared(known.member.node()))
            {
                entries.push(self.entry_of(now, known));
            }
            if !forgotten.is_empty() {
                entries.extend(forgotten.extract_if(.., |entry| bucket_of(&entry.update.claim.node) == bucket));
            }
        })
    }

    /// All members in these buckets, including this node.
    pub(super) fn page_of(&self, now: Instant, buckets: impl Iterator<Item = u8>) -> Page {
        self.lacking_in(now, &Claims::new(), buckets)
    }

    /// The first page of the view, without the signatures of other members that are alive: a newcomer believes these
    /// claims without them.
    pub(super) fn page_for_newcomer(&self, now: Instant) -> Page {
        let mut page = self.page_of(now, ALL_BUCKETS);
        self.strangers.leave_out(&mut page.entries);
        let others = page.entries.iter_mut().filter(|entry| entry.update.claim.node != self.own.node);
        others.filter(|entry| entry.update.claim.state == State::Alive).for_each(|entry| entry.update.proof = None);
        page
    }

    pub(super) fn own_entry(&self) -> Entry {
        Entry { update: self.own_update(), metadata: inline(&self.own_metadata), gone_for: Duration::ZERO }
    }

    fn entry_of(&self, now: Instant, known: &MemberRecord) -> Entry {
        let metadata = known.member.metadata_arrived.then(|| inline(&known.member.metadata)).flatten();
        let update = match known.state() {
            State::Suspect => self.accusation(now, known.claim().clone()),
            _ => known.word(),
        };
        Entry { update, metadata, gone_for: self.gone_for(now, known.member.node()) }
    }

    /// How long ago a member went away, failed or left, whichever node noticed it first.
    fn gone_for(&self, now: Instant, node: &NodeId) -> Duration {
        let left = self.view.gone().get(node).map(|reap_at| reap_at.since(now));
        left.map_or(Duration::ZERO, |left| self.config.reap_after.saturating_sub(left))
    }

    /// The full entries of these members, as many as fit into one answer. The asking node requests the others again.
    pub(super) fn full_entries(&self, nodes: &[NodeId]) -> Vec<Entry> {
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
        // The entry tells the asking node that there is proof of the member.
        let known = self.view.get(node).filter(|known| {
            known.member.metadata_arrived && !self.strangers.has(node) && !self.solitude.is_unshared(node)
        })?;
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
}

pub(super) fn claims_of(entries: &[Entry]) -> Claims {
    entries.iter().map(|entry| (entry.update.claim.node.clone(), entry.update.claim.clone())).collect()
}

fn inline(metadata: &Metadata) -> Option<Metadata> {
    (1..=INLINE_METADATA_MAX).contains(&metadata.len()).then(|| metadata.clone())
}
