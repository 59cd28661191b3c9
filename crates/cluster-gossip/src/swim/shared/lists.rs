//! Lists of members for other nodes. They are cut into pages along the buckets of the digest, so neither the length of
//! a message nor the time to build it grows with the cluster.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use cluster_sites::planted;
use cluster_types::{Claim, Metadata, NodeId, State};

use crate::config::SwimConfig;
use crate::digest::{Digest, bucket_of};
use crate::seal::announced_state;
use crate::swim::known::records::Records;
use crate::swim::known::unproven::UnprovenMembers;
use crate::swim::known::view::MemberRecord;
use crate::wire::exchange::{BODIES_LEN_MAX, INLINE_METADATA_MAX, PAGE_LEN_MAX};
use crate::wire::{Answer, Entry, Update};

pub(crate) const ALL_BUCKETS: RangeInclusive<u8> = 0..=u8::MAX;

/// The `gone_for` of members that were forgotten: longer than any node remembers a member.
const FORGOTTEN: Duration = Duration::from_secs(u32::MAX as u64);

/// What another node has listed.
pub(crate) type Claims = BTreeMap<NodeId, Claim>;

/// The entries of as many buckets as fit into one message.
pub(crate) struct Page {
    pub(crate) entries: Vec<Entry>,
    /// The first bucket that did not fit.
    pub(crate) next: Option<u8>,
}

impl Page {
    /// Lets `fill` add the entries of one bucket after the other. The first bucket with entries always fits.
    fn of(buckets: impl Iterator<Item = u8>, mut fill: impl FnMut(u8, &mut Vec<Entry>)) -> Self {
        let mut entries = Vec::new();
        let mut len = 0;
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

    pub(crate) fn into_answer(self) -> Answer {
        match self.next {
            Some(next) => Answer::Page { next, entries: self.entries },
            None => Answer::Entries(self.entries),
        }
    }

    pub(crate) fn from_answer(answer: Answer) -> Result<Self, String> {
        match answer {
            Answer::Entries(entries) => Ok(Self { entries, next: None }),
            Answer::Page { next, entries } => Ok(Self { entries, next: Some(next) }),
            Answer::Unsupported => Err("it does not support this join method".into()),
            _ => Err("an unsolicited reply".into()),
        }
    }
}

/// Writes lists from the records of this node.
#[derive(Debug)]
pub(crate) struct Lists<'a> {
    pub(crate) records: Records<'a>,
    pub(crate) own_metadata: &'a Metadata,
    pub(crate) unproven: &'a UnprovenMembers,
    pub(crate) config: &'a SwimConfig,
}

impl Lists<'_> {
    /// The digest of the view, including this node. Unshared conclusions are left out, so that a comparison brings what
    /// the peer knows of these members.
    pub(crate) fn digest(&self) -> Digest {
        let Records { own, view, isolation, .. } = self.records;
        let mut digest = view.digest().clone();
        digest.add(own);
        for claim in isolation.unshared().filter_map(|node| view.claim(node)) {
            digest.subtract(claim);
        }
        if planted!(RootsNeverMatch) {
            digest.add(own);
        }
        digest
    }

    fn entry_of(&self, known: &MemberRecord) -> Entry {
        let metadata = known.member.metadata_arrived.then(|| inline(&known.member.metadata)).flatten();
        // How long ago it went away, failed or left, whichever node noticed it first.
        let left = self.records.view.gone().get(known.member.node()).map(|reap_at| reap_at.since(self.records.now));
        let gone_for = left.map_or(Duration::ZERO, |left| self.config.reap_after.saturating_sub(left));
        Entry { update: self.records.update_of(known), metadata, gone_for }
    }

    /// For those of the given claims whose members were forgotten here: entries that say so to a node that still
    /// remembers them. They repeat that node's own claims, so they are not news to it and need no proof.
    pub(crate) fn forgotten_of<'a>(&self, theirs: impl Iterator<Item = &'a Claim>) -> Vec<Entry> {
        let old = theirs.filter(|claim| !claim.state.keeps_its_place());
        let reaped =
            old.filter(|claim| self.records.tombstones.get(&claim.node).is_some_and(|last| !claim.supersedes(last)));
        let to_entry =
            |claim: &Claim| Entry { update: Update::unproven(claim.clone()), metadata: None, gone_for: FORGOTTEN };
        reaped.map(to_entry).collect()
    }

    /// What this node knows of these buckets and the author of `theirs` does not, and the members that were forgotten
    /// here but not there.
    pub(crate) fn lacking_in(&self, theirs: &Claims, buckets: impl Iterator<Item = u8>) -> Page {
        let lacks = |claim: &Claim| theirs.get(&claim.node).is_none_or(|theirs| claim.supersedes(theirs));
        let own_bucket = bucket_of(&self.records.own.node);
        let mut forgotten = self.forgotten_of(theirs.values());
        Page::of(buckets, |bucket, entries| {
            if bucket == own_bucket && lacks(self.records.own) {
                entries.push(self.own_entry());
            }
            for known in self
                .records
                .view
                .in_bucket(bucket)
                .filter(|known| lacks(known.claim()) && !self.records.isolation.is_unshared(known.member.node()))
            {
                entries.push(self.entry_of(known));
            }
            if !forgotten.is_empty() {
                entries.extend(forgotten.extract_if(.., |entry| bucket_of(&entry.update.claim.node) == bucket));
            }
        })
    }

    /// All members in these buckets, including this node.
    pub(crate) fn page_of(&self, buckets: impl Iterator<Item = u8>) -> Page {
        self.lacking_in(&Claims::new(), buckets)
    }

    /// The first page of the view, without the signatures of other members that are alive: a newcomer believes these
    /// claims without them.
    pub(crate) fn page_for_newcomer(&self) -> Page {
        let mut page = self.page_of(ALL_BUCKETS);
        self.unproven.leave_out(&mut page.entries);
        let others = page.entries.iter_mut().filter(|entry| entry.update.claim.node != self.records.own.node);
        for entry in others.filter(|entry| entry.update.claim.state == State::Alive) {
            entry.update.proof = None;
        }
        page
    }

    pub(crate) fn own_entry(&self) -> Entry {
        Entry { update: self.records.own_update(), metadata: inline(self.own_metadata), gone_for: Duration::ZERO }
    }

    /// The full entries of these members, as many as fit into one answer. The asking node requests the others again.
    pub(crate) fn full_entries(&self, nodes: &[NodeId]) -> Vec<Entry> {
        let mut entries = Vec::new();
        let mut len = 0;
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
        if *node == self.records.own.node {
            let metadata = Some(self.own_metadata.clone());
            return Some(Entry { metadata, ..self.own_entry() });
        }
        // The entry tells the asking node that there is proof of the member.
        let known = self.records.view.get(node).filter(|known| {
            // Nobody may ever get the metadata of a member that is down, and its proof is needed all the same.
            let is_worth_sending = known.member.metadata_arrived || !known.state().is_live();
            is_worth_sending && !self.unproven.has(node) && !self.records.isolation.is_unshared(node)
        })?;
        let accused = matches!(known.state(), State::Suspect | State::Failed);
        let update = match &known.proof {
            // The member's own claim: the asking node may have missed it.
            Some(proof) if accused => {
                let claim = Claim { state: announced_state(known.claim()), ..known.claim().clone() };
                Update { claim, vote: None, proof: Some(proof.clone()) }
            }
            _ => known.to_update(),
        };
        let metadata = known.member.metadata_arrived.then(|| known.member.metadata.clone());
        Some(Entry { update, metadata, gone_for: Duration::ZERO })
    }
}

pub(crate) fn claims_of(entries: &[Entry]) -> Claims {
    entries.iter().map(|entry| (entry.update.claim.node.clone(), entry.update.claim.clone())).collect()
}

fn inline(metadata: &Metadata) -> Option<Metadata> {
    (1..=INLINE_METADATA_MAX).contains(&metadata.len()).then(|| metadata.clone())
}
