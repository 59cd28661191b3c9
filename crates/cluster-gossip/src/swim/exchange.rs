//! Exchanges on streams: joining, comparing whole views, fetching metadata.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_sites::{buggify, reachable, sometimes};
use cluster_types::{Instant, NodeId};

use super::dissemination::Urgency;
use super::lists::{ALL_BUCKETS, Claims, Page, claims_of};
use super::merging::Arrival;
use super::{Output, PeerInfo, RequestToken, Swim};
use crate::digest::Digest;
use crate::planted::Bug;
use crate::sites;
use crate::wire::exchange::WHOLE_MAX;
use crate::wire::{Answer, Entry, Request};

/// A request that waits for its answer.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) to: NodeId,
    what: Purpose,
}

#[derive(Debug)]
enum Purpose {
    Join,
    Sync,
    Compare(Comparison),
    Metadata,
    Other,
}

/// A comparison that may take several pages.
#[derive(Debug)]
struct Comparison {
    /// The buckets of the request in flight.
    asked: BTreeSet<u8>,
    /// The buckets that did not fit into it.
    later: BTreeSet<u8>,
    /// Whether it fetches the further pages of a join.
    joins: bool,
}

impl Swim {
    /// Asks a linked member to let this node in. The outcome is [`Output::Joined`] or [`Output::JoinFailed`].
    pub fn join(&mut self, via: &NodeId) {
        // The metadata is included whatever its length: the member that admits this node is to know all of it.
        let metadata = (!self.own_metadata.is_empty()).then(|| self.own_metadata.clone());
        self.request_as(via, &Request::Join(Entry { metadata, ..self.own_entry() }), Purpose::Join);
    }

    pub(super) fn request(&mut self, to: &NodeId, request: &Request) {
        let what = if matches!(request, Request::Metadata(_)) { Purpose::Metadata } else { Purpose::Other };
        self.request_as(to, request, what);
    }

    fn request_as(&mut self, to: &NodeId, request: &Request, what: Purpose) {
        let token = RequestToken(self.next_token);
        self.next_token += 1;
        self.requests.insert(token, Pending { to: to.clone(), what });
        let (kind, body) = request.encode();
        self.emit(Output::Request { to: to.clone(), token, kind, body });
    }

    pub(super) fn sync_with(&mut self, node: &NodeId) {
        let root = self.digest().root();
        self.request_as(node, &Request::Sync { root }, Purpose::Sync);
    }

    pub(super) fn sync_with_any(&mut self) {
        let live_linked = self.live_linked();
        if let Some(peer) = self.any_of(&live_linked) {
            self.sync_with(&peer);
        }
    }

    /// The mean time between two regular comparisons. Usually a node also takes part in those of several peers; if it
    /// knows only one, nobody else can fill a gap that this peer has left in its view.
    pub(super) fn sync_interval(&self) -> Duration {
        if self.view.live() == 1 { self.config.sync_interval / 2 } else { self.config.sync_interval }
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
                self.learn_entry(now, entry, &peer.node, Arrival::Single);
                // Gossip would hold back the news of a second newcomer. With more links, many are joining at once.
                if self.links.len() <= 2 * self.config.observers {
                    self.urgency = Urgency::Everybody;
                }
                let page = self.page_for_newcomer(now);
                if page.next.is_some() && self.links.contains_key(&peer.node) {
                    self.strangers.note_paging(&peer.node);
                }
                Some(page.into_answer())
            }
            Request::Sync { root } if root == self.digest().root() => Some(Answer::Same),
            Request::Sync { .. } if self.view.len() <= WHOLE_MAX && !buggify!(sites::BUCKETS_EVEN_IF_SMALL) => {
                Some(self.page_of(now, ALL_BUCKETS).into_answer())
            }
            Request::Sync { .. } => {
                sometimes!(sites::COMPARED_BY_BUCKETS, self.view.len() > WHOLE_MAX);
                Some(Answer::Buckets(self.digest().buckets().to_vec()))
            }
            Request::Compare { buckets, entries } => {
                let theirs = claims_of(&entries);
                self.learn_comparing(now, entries, &peer.node, false);
                // Computed after merging: some of what was learnt may be about this node, and its response to that must
                // go back.
                let mut page = self.lacking_in(now, &theirs, buckets.into_iter());
                if self.strangers.is_paging(&peer.node) {
                    self.strangers.leave_out(&mut page.entries);
                }
                Some(page.into_answer())
            }
            Request::Push(entries) => {
                let forgotten = self.forgotten_of(entries.iter().map(|entry| &entry.update.claim));
                self.learn_comparing(now, entries, &peer.node, false);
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
            (Purpose::Join, answer) => match answer.and_then(Page::from_answer) {
                Ok(page) => self.enter_cluster(now, &to, page),
                Err(reason) => self.fail_join(to, reason),
            },
            (Purpose::Compare(comparison), answer) => match answer.and_then(Page::from_answer) {
                Ok(page) => self.merge_page(now, &to, comparison, page),
                Err(reason) if comparison.joins => self.fail_join(to, reason),
                Err(_) => {}
            },
            (Purpose::Sync, Ok(Answer::Entries(entries))) => {
                let theirs = claims_of(&entries);
                self.learn_comparing(now, entries, &to, false);
                self.push_lacking(now, &to, &theirs, ALL_BUCKETS);
            }
            (Purpose::Sync, Ok(Answer::Buckets(theirs))) => {
                let own = self.digest();
                let pairs = ALL_BUCKETS.zip(own.buckets().iter().zip(&theirs));
                let differing = pairs.filter(|(_, (own, theirs))| own != theirs).map(|(bucket, _)| bucket);
                self.compare(now, &to, differing.collect(), false);
            }
            (Purpose::Metadata, Ok(Answer::Entries(entries))) => {
                let shown = self.strangers.handle_answer(now, &to, &entries, &self.view);
                self.learn_all(now, entries, &to, false);
                shown.iter().for_each(|node| self.publish(now, node));
            }
            (Purpose::Other, Ok(Answer::Entries(entries))) => self.learn_all(now, entries, &to, false),
            (Purpose::Other, Ok(Answer::Certificates(held))) => self.learn_certificates(now, &held),
            // The answer to a probe has served as a sign of life. A failed exchange is repeated at its next regular
            // time.
            (Purpose::Sync | Purpose::Metadata | Purpose::Other, _) => {}
        }
    }

    /// A member has let this node in, and sent the first page of its view.
    fn enter_cluster(&mut self, now: Instant, via: &NodeId, Page { entries, next }: Page) {
        let theirs = claims_of(&entries);
        self.reputation.note_joined();
        self.learn_all(now, entries, via, true);
        let mut listed: BTreeSet<u8> = ALL_BUCKETS.collect();
        let rest = split_at(&mut listed, next);
        // This node may bring a cluster of its own, whose members the other side has never heard of.
        self.push_lacking(now, via, &theirs, listed.into_iter());
        self.compare(now, via, rest, true);
    }

    fn fail_join(&mut self, via: NodeId, reason: String) {
        reachable!(sites::JOIN_EXCHANGE_FAILED);
        self.emit(Output::JoinFailed { via, reason });
    }

    /// The two views may differ in these buckets. This node sends what it knows about the members in them, and receives
    /// what is newer on the other side.
    fn compare(&mut self, now: Instant, to: &NodeId, mut buckets: BTreeSet<u8>, joins: bool) {
        if !buckets.is_empty() {
            let Page { entries, next } = self.page_of(now, buckets.iter().copied());
            let later = split_at(&mut buckets, next);
            let what = Purpose::Compare(Comparison { asked: buckets.clone(), later, joins });
            self.request_as(to, &Request::Compare { buckets, entries }, what);
        } else if joins {
            self.introduce_all(now);
            self.emit(Output::Joined { via: to.clone() });
        }
    }

    /// Merges one page of a comparison, and asks for the next.
    fn merge_page(&mut self, now: Instant, to: &NodeId, comparison: Comparison, Page { entries, next }: Page) {
        let forgotten = self.forgotten_of(entries.iter().map(|entry| &entry.update.claim));
        self.learn_comparing(now, entries, to, comparison.joins);
        if !forgotten.is_empty() {
            self.request(to, &Request::Push(forgotten));
        }
        let Comparison { mut asked, mut later, joins } = comparison;
        // Whatever the peer says, each page completes a bucket, so the comparison ends.
        asked.pop_first();
        later.extend(split_at(&mut asked, next));
        self.compare(now, to, later, joins);
    }

    /// Merges the result of a comparison. Where two views differ, a third may differ as well, so another comparison
    /// follows soon. (Not if the difference could not be merged.)
    fn learn_comparing(&mut self, now: Instant, entries: Vec<Entry>, from: &NodeId, joins: bool) {
        let before = self.digest();
        self.learn_all(now, entries, from, joins);
        if self.digest() != before {
            self.sync_soon(now);
        }
    }

    /// `joins` if the entries are a page of the list of this node's seed.
    fn learn_all(&mut self, now: Instant, entries: Vec<Entry>, from: &NodeId, joins: bool) {
        let arrival = if entries.len() > WHOLE_MAX { Arrival::Bulk } else { Arrival::List };
        for entry in entries {
            let listed = joins.then(|| entry.update.claim.clone());
            self.learn_entry(now, entry, from, arrival);
            if let Some(claim) = listed.filter(|claim| self.strangers.handle_listed(from, claim, &self.view)) {
                self.publish(now, &claim.node);
            }
        }
        // Most of a list is news to this node only. The tick gossips the rest.
        if self.urgency == Urgency::Some {
            self.urgency = Urgency::None;
        }
    }

    /// Sends the author of `theirs` what it does not know of these buckets. If that is more than a page, the comparison
    /// that follows every change finds the rest.
    fn push_lacking(&mut self, now: Instant, to: &NodeId, theirs: &Claims, buckets: impl Iterator<Item = u8>) {
        let lacking = self.lacking_in(now, theirs, buckets).entries;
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

/// Takes the buckets from `next` on.
fn split_at(buckets: &mut BTreeSet<u8>, next: Option<u8>) -> BTreeSet<u8> {
    next.map(|next| buckets.split_off(&next)).unwrap_or_default()
}
