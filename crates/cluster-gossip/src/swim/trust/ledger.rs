//! What peers have said that is not believed yet, and which peers are no longer believed.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_sites::{reachable, sometimes};
use cluster_types::{Instant, NodeId};

use super::parked::ASKED_AGAIN;
use crate::sites;

/// How many reports of failed unknown nodes are kept until a second member confirms them.
const FAILURE_REPORTS_MAX: usize = 1_024;

/// How many impossible statements a member may make within a minute before it is ignored.
const VIOLATIONS_TOLERATED: u32 = 8;

/// The period in which they are counted.
const VIOLATIONS_WITHIN: Duration = Duration::from_secs(60);

/// The impossible statements of one peer.
#[derive(Debug, Clone, Copy, Default)]
struct Violations {
    /// How many since its link came up.
    total: u64,
    lately: u32,
    counted_since: Instant,
}

/// What a report that an unknown node has failed leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailureReport {
    /// It is the first, and another member may know more.
    New,
    /// It is not believed yet.
    Unconfirmed,
    /// It is from a second member, or the first has insisted for six failure timeouts.
    Confirmed,
}

#[derive(Debug)]
pub(crate) struct Ledger {
    pause_budget: Duration,
    /// When a peer last caused a question: for the own claim of a member or, with `None`, a dial of a disputed process.
    asked: BTreeMap<(NodeId, Option<NodeId>), Instant>,
    /// Unknown nodes that have failed according to one member: that member, and since when it says so.
    failure_reports: BTreeMap<NodeId, (NodeId, Instant)>,
    /// Members whose unconfirmed record one sender has contested: that sender, and when.
    contested: BTreeMap<NodeId, (NodeId, Instant)>,
    violations: BTreeMap<NodeId, Violations>,
    muted: BTreeMap<NodeId, Instant>,
}

impl Ledger {
    pub(crate) fn new(pause_budget: Duration) -> Self {
        let (asked, failure_reports, contested, violations, muted) = Default::default();
        Self { pause_budget, asked, failure_reports, contested, violations, muted }
    }

    /// Whether `peer` has not caused this question lately. If so, it counts as asked now.
    pub(crate) fn may_ask(&mut self, now: Instant, peer: &NodeId, member: Option<&NodeId>) -> bool {
        self.asked.retain(|_, asked| now.since(*asked) < ASKED_AGAIN);
        let key = (peer.clone(), member.cloned());
        !self.asked.contains_key(&key) && self.asked.insert(key, now).is_none()
    }

    /// `from` shows a signed claim that is older than the unconfirmed record of `node`. Either the record was made up,
    /// or `from` is behind: a signature does not show that its claim is the latest. Returns whether another sender did
    /// the same half of P ago or earlier: by then, old gossip has died down.
    pub(crate) fn note_contest(&mut self, now: Instant, node: &NodeId, from: &NodeId) -> bool {
        let (first, since) = self.contested.entry(node.clone()).or_insert_with(|| (from.clone(), now));
        first != from && now.since(*since) >= self.pause_budget / 2
    }

    /// `from` says that an unknown node has failed.
    pub(crate) fn note_failure_report(&mut self, now: Instant, node: &NodeId, from: &NodeId) -> FailureReport {
        let Some((reporter, since)) = self.failure_reports.get(node) else {
            let has_room = self.failure_reports.len() < FAILURE_REPORTS_MAX;
            sometimes!(sites::HEARSAY, has_room);
            self.failure_reports.extend(has_room.then(|| (node.clone(), (from.clone(), now))));
            return if has_room { FailureReport::New } else { FailureReport::Unconfirmed };
        };
        if reporter == from && now.since(*since) < self.pause_budget * 6 {
            return FailureReport::Unconfirmed;
        }
        self.failure_reports.remove(node);
        FailureReport::Confirmed
    }

    /// Holds an invalid or impossible statement against a linked peer. If it goes on, it is ignored for `mute`.
    pub(crate) fn note_violation(&mut self, now: Instant, peer: &NodeId, mute: Duration) {
        let violations = self.violations.entry(peer.clone()).or_default();
        violations.total += 1;
        if now.since(violations.counted_since) >= VIOLATIONS_WITHIN {
            (violations.lately, violations.counted_since) = (0, now);
        }
        violations.lately += 1;
        if violations.lately > VIOLATIONS_TOLERATED {
            reachable!(sites::MUTED);
            self.muted.insert(peer.clone(), now + mute);
        }
    }

    pub(crate) fn handle_link_down(&mut self, peer: &NodeId) {
        self.violations.remove(peer);
    }

    pub(crate) fn violations(&self, peer: &NodeId) -> u64 {
        self.violations.get(peer).map_or(0, |violations| violations.total)
    }

    /// The members that are ignored, and until when.
    pub(crate) const fn muted(&self) -> &BTreeMap<NodeId, Instant> {
        &self.muted
    }

    pub(crate) fn is_muted(&self, now: Instant, peer: &NodeId) -> bool {
        self.muted.get(peer).is_some_and(|until| now < *until)
    }

    /// Listens again to members that were ignored for long enough. Forgets reports that were not repeated, or whose
    /// subject is known by now.
    pub(crate) fn expire(&mut self, now: Instant, is_known: impl Fn(&NodeId) -> bool) {
        let is_recent = |since: &Instant| now.since(*since) < self.pause_budget * 12;
        self.muted.retain(|_, until| now < *until);
        self.contested.retain(|_, (_, since)| is_recent(since));
        self.failure_reports.retain(|node, (_, since)| is_recent(since) && !is_known(node));
    }
}
