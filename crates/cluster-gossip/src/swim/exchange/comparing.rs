//! The requests of this node on streams, and what follows from their answers: joining, and comparing whole views.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_sites::{buggify, reachable};
use cluster_types::{Claim, Instant, NodeId, State};

use super::Exchange;
use crate::sites;
use crate::swim::known::records::Arrival;
use crate::swim::output::Output;
use crate::swim::shared::lists::{ALL_BUCKETS, Claims, Page, claims_of};
use crate::swim::shared::outbox::{Comparison, Pending, Purpose};
use crate::wire::exchange::WHOLE_MAX;
use crate::wire::{Answer, Entry, Request, Update};

/// How a list has come to this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// It is a page of the list of this node's seed.
    Seed,
    /// It answers a comparison that this node has begun.
    Comparison,
    Other,
}

impl Exchange<'_> {
    /// Compares views with a peer if it is time for that.
    pub(crate) fn sync_if_due(&mut self, now: Instant) {
        if now >= self.shared.timers.next_sync {
            // Usually a node also takes part in the comparisons of several peers. If it knows only one, nobody else can
            // fill a gap that this peer has left in its view.
            let interval = self.shared.config.sync_interval / if self.shared.view.live() == 1 { 2 } else { 1 };
            self.shared.timers.next_sync = now + interval.mul_f64(0.75 + self.shared.draws.fraction() / 2.0);
            self.sync(now);
        } else if buggify!(sites::SYNC_EARLY) {
            self.gossip().sync_with_any(now);
        }
    }

    /// The comparison that is due. While many join, a seed's list is the cheapest, because its members are shown without
    /// proof.
    fn sync(&mut self, now: Instant) {
        let seed = self.shared.surge.listing_seed(now, self.shared.view.live());
        let seed = seed.filter(|seed| self.shared.links.has(seed)).cloned();
        match seed {
            _ if self.shared.surge.is_on(now) => self.sync_in_surge(now, seed),
            Some(seed) => self.gossip().sync_with(now, &seed),
            None => self.gossip().sync_with_any(now),
        }
    }

    fn sync_in_surge(&mut self, now: Instant, seed: Option<NodeId>) {
        self.shared.timers.sync_soon(now, &mut self.shared.draws);
        if self.shared.gossip_peers().is_empty() || !self.shared.surge.begin_comparison(now) {
            return;
        }
        let hides_any = self.shared.unproven.hides_any();
        match seed.filter(|_| (hides_any || self.shared.surge.is_growing(now)) && self.shared.surge.take_seeds_turn()) {
            Some(seed) if hides_any => self.ask_for_list(&seed, Purpose::Relist),
            Some(seed) => self.gossip().sync_with(now, &seed),
            None => self.gossip().sync_with_any(now),
        }
    }

    /// Asks a member to let this node in, and for its list.
    pub(crate) fn ask_for_list(&mut self, via: &NodeId, what: Purpose) {
        // The metadata is included whatever its length: the member that admits this node is to know all of it.
        let metadata = (!self.shared.own_metadata.is_empty()).then(|| self.shared.own_metadata.clone());
        let update = Update { claim: self.shared.own.clone(), vote: None, proof: self.shared.own_proof.clone() };
        self.shared.outbox.request_as(via, &Request::Join(Entry { update, metadata, gone_for: Duration::ZERO }), what);
    }

    /// Handles the answer to a request, or its failure.
    pub(crate) fn finish_request(&mut self, now: Instant, pending: Pending, answer: Result<Answer, String>) {
        let Pending { to, what } = pending;
        match (what, answer) {
            (Purpose::Join, answer) => match answer.and_then(Page::from_answer) {
                Ok(page) => self.enter_cluster(now, &to, page),
                Err(reason) => self.shared.outbox.emit(join_failed(to, reason)),
            },
            (Purpose::Compare(comparison), answer) => match answer.and_then(Page::from_answer) {
                Ok(page) => self.merge_page(now, &to, comparison, page),
                Err(reason) if comparison.joins => self.shared.outbox.emit(join_failed(to, reason)),
                Err(_) => {}
            },
            (Purpose::Sync, Ok(Answer::Same)) => self.note_whole_list(now, None),
            (Purpose::Sync, Ok(Answer::Entries(entries))) => {
                let theirs = claims_of(&entries);
                if !self.learn_comparing(now, entries, &to, Source::Comparison) {
                    self.note_whole_list(now, None);
                }
                self.push_lacking(now, &to, &theirs, ALL_BUCKETS);
            }
            (Purpose::Relist, answer) => {
                if let Ok(page) = answer.and_then(Page::from_answer) {
                    let rest = self.merge_list(now, &to, page);
                    self.compare(now, &to, rest, false);
                    if !self.shared.unproven.hides_any() {
                        self.shared.surge.note_complete_list();
                    }
                }
            }
            (Purpose::Sync, Ok(Answer::Buckets(_)))
                if self.shared.surge.listing_seed(now, self.shared.view.live()) == Some(&to) =>
            {
                self.ask_for_list(&to, Purpose::Relist);
            }
            (Purpose::Sync, Ok(Answer::Buckets(theirs))) => {
                let own = self.shared.lists(now).digest();
                let pairs = ALL_BUCKETS.zip(own.buckets().iter().zip(&theirs));
                let differing = pairs.filter(|(_, (own, theirs))| own != theirs).map(|(bucket, _)| bucket);
                self.compare(now, &to, differing.collect(), false);
            }
            (Purpose::Metadata, Ok(Answer::Entries(entries))) => {
                let rest = self.shared.surge.rest(now, self.shared.unproven.asked_at(), self.shared.view.live());
                let shown = self.shared.unproven.handle_answer(now, &to, &entries, &self.shared.view, rest);
                self.learn_own_claims(now, entries, &to);
                for node in &shown {
                    self.members().publish(now, node);
                }
            }
            (Purpose::Other, Ok(Answer::Entries(entries))) => self.learn_all(now, entries, &to, Source::Other),
            (Purpose::Other, Ok(Answer::Certificates(held))) => self.learn_certificates(now, &held),
            // The answer to a probe has served as a sign of life. A failed exchange is repeated at its next regular
            // time.
            (Purpose::Sync | Purpose::Metadata | Purpose::Other, _) => {}
        }
        if !self.shared.outbox.is_comparing() {
            self.shared.surge.end_comparison(now, self.shared.view.live());
        }
    }

    /// Merges an answer with members' own claims. A peer gives those even of a member that it holds failed, so they
    /// neither contest a record nor end an unshared conclusion.
    fn learn_own_claims(&mut self, now: Instant, mut entries: Vec<Entry>, from: &NodeId) {
        let records = self.shared.records(now);
        let revives =
            |claim: &Claim| records.has_newer_unconfirmed(claim) || records.isolation.is_unshared(&claim.node);
        entries.retain(|Entry { update, .. }| update.claim.node == *from || !revives(&update.claim));
        self.learn_all(now, entries, from, Source::Other);
    }

    /// A member has let this node in, and sent the first page of its view.
    fn enter_cluster(&mut self, now: Instant, via: &NodeId, page: Page) {
        self.shared.quorum.note_joined();
        let rest = self.merge_list(now, via, page);
        self.shared.surge.note_seed(now, via, self.shared.view.live());
        self.compare(now, via, rest, true);
    }

    /// Merges the first page of a seed's list. Returns the buckets that are not on it.
    fn merge_list(&mut self, now: Instant, via: &NodeId, Page { entries, next }: Page) -> BTreeSet<u8> {
        let theirs = claims_of(&entries);
        self.learn_all(now, entries, via, Source::Seed);
        let mut listed: BTreeSet<u8> = ALL_BUCKETS.collect();
        let rest = split_at(&mut listed, next);
        // This node may bring a cluster of its own, whose members the other side has never heard of.
        self.push_lacking(now, via, &theirs, listed.into_iter());
        rest
    }

    /// The two views may differ in these buckets. This node sends what it knows about the members in them, and receives
    /// what is newer on the other side.
    fn compare(&mut self, now: Instant, to: &NodeId, mut buckets: BTreeSet<u8>, joins: bool) {
        if !buckets.is_empty() {
            let Page { entries, next } = self.shared.lists(now).page_of(buckets.iter().copied());
            let later = split_at(&mut buckets, next);
            let what = Purpose::Compare(Comparison { asked: buckets.clone(), later, joins });
            self.shared.outbox.request_as(to, &Request::Compare { buckets, entries }, what);
        } else if joins {
            // A node that has just joined should find every member that it was told of.
            self.members().publish_delayed(now, Instant::END);
            self.note_whole_list(now, Some(to));
        }
    }

    /// Merges one page of a comparison, and asks for the next.
    fn merge_page(&mut self, now: Instant, to: &NodeId, comparison: Comparison, Page { entries, next }: Page) {
        let forgotten = self.shared.lists(now).forgotten_of(entries.iter().map(|entry| &entry.update.claim));
        let source = if comparison.joins { Source::Seed } else { Source::Comparison };
        let had_news = self.learn_comparing(now, entries, to, source);
        if !forgotten.is_empty() {
            self.shared.outbox.request(to, &Request::Push(forgotten));
        }
        let Comparison { mut asked, mut later, joins } = comparison;
        // Whatever the peer says, each page completes a bucket, so the comparison ends.
        asked.pop_first();
        later.extend(split_at(&mut asked, next));
        if later.is_empty() && !had_news {
            self.note_whole_list(now, None);
        }
        self.compare(now, to, later, joins);
    }

    /// Merges the result of a comparison. Where two views differ, a third may differ as well, so another comparison
    /// follows soon. (Not if the difference could not be merged.) Returns whether there was news.
    pub(super) fn learn_comparing(&mut self, now: Instant, entries: Vec<Entry>, from: &NodeId, source: Source) -> bool {
        let before = self.shared.lists(now).digest();
        self.learn_all(now, entries, from, source);
        let had_news = self.shared.lists(now).digest() != before;
        if had_news {
            self.shared.timers.sync_soon(now, &mut self.shared.draws);
        }
        had_news
    }

    fn learn_all(&mut self, now: Instant, entries: Vec<Entry>, from: &NodeId, source: Source) {
        let arrival = if entries.len() > WHOLE_MAX { Arrival::Bulk } else { Arrival::List };
        let is_first_list = source != Source::Other && self.shared.has_just_met(now, from);
        for entry in entries {
            let claim = &entry.update.claim;
            let listed = (source == Source::Seed).then(|| claim.clone());
            let is_first_listed =
                is_first_list && claim.state == State::Failed && self.shared.view.get(&claim.node).is_none();
            self.learn_entry(now, entry, from, if is_first_listed { Arrival::FirstList } else { arrival });
            if let Some(claim) =
                listed.filter(|claim| self.shared.unproven.handle_listed(from, claim, &self.shared.view))
            {
                self.members().publish(now, &claim.node);
            }
        }
        // Most of a list is news to this node only. The tick gossips the rest.
        self.gossip().defer_to_tick();
    }

    /// Sends the author of `theirs` what it does not know of these buckets. If that is more than a page, the comparison
    /// that follows every change finds the rest.
    fn push_lacking(&mut self, now: Instant, to: &NodeId, theirs: &Claims, buckets: impl Iterator<Item = u8>) {
        let lacking = self.shared.lists(now).lacking_in(theirs, buckets).entries;
        if !lacking.is_empty() {
            reachable!(sites::PUSHED_BACK);
            self.shared.outbox.request(to, &Request::Push(lacking));
        }
    }
}

fn join_failed(via: NodeId, reason: String) -> Output {
    reachable!(sites::JOIN_EXCHANGE_FAILED);
    Output::JoinFailed { via, reason }
}

/// Takes the buckets from `next` on.
fn split_at(buckets: &mut BTreeSet<u8>, next: Option<u8>) -> BTreeSet<u8> {
    next.map(|next| buckets.split_off(&next)).unwrap_or_default()
}
