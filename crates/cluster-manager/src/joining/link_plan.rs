//! Decides which control links to dial, by repeatedly comparing the wanted links with the actual ones.
//!
//! Nothing here reacts to single events: the comparison finds what to do after any of them. A peer that cannot be
//! reached is tried again with back-off for as long as its link is wanted.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use cluster_failure::{Backoff, BackoffConfig};
use cluster_pool::pool::DialTarget;
use cluster_sites::{reachable, sometimes};
use cluster_types::{Instant, JoinFailure, NodeId, Seed};

use super::join::SeedFailure;
use crate::sites;

/// The number of dials in flight. Others wait for the next comparison, which spreads a mass join over a few round
/// trips.
const DIALS_MAX: usize = 32;

/// Both members want the link between them. The one with the smaller name, whose dial would win, dials first; the other
/// one waits this long.
const HEAD_START: Duration = Duration::from_millis(300);

/// How long a newcomer to a large cluster dials nobody. If it is the only newcomer, its neighbours dial it meanwhile. If
/// many start together, each arrival changes who its neighbours are, and many handshakes would be in vain.
const SETTLING: Duration = Duration::from_secs(1);

/// While the view grows fast, that time is prolonged in such steps, up to this long in all.
const SETTLING_STEP: Duration = Duration::from_millis(200);
const SETTLING_MAX: Duration = Duration::from_secs(10);

/// The number of dials in flight during a surge. Probes wait behind handshakes, here and at the peers.
const SURGE_DIALS_MAX: usize = 2;

/// An older dial does not count for that limit: its target is probably dead, and costs nothing.
const SURGE_DIAL_TURN: Duration = Duration::from_secs(1);

/// How much longer [`HEAD_START`] is right after that.
const CROWDED_FACTOR: u32 = 5;

/// The pace of dials to failed members, after a first two. Members that failed together would otherwise be dialled in
/// bursts; after a partition, the first dial that succeeds brings news of all of them.
const LOST_DIALS_APART: Duration = Duration::from_millis(250);

/// How long a failed member is not dialled after a stranger has answered at its address. Each further answer makes it
/// four times as long: eight dials in three days.
const STRANGER_PAUSE: Duration = Duration::from_secs(15);

/// How often wanted and actual links are compared while one is missing.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The same while none is missing: every relevant change requests a comparison anyway.
const QUIET_LOOK_INTERVAL: Duration = Duration::from_secs(10);

/// The dials of a node's control links.
#[derive(Debug)]
pub(crate) struct LinkPlan {
    own: NodeId,
    seed: Seed,
    up: BTreeSet<NodeId>,
    /// With the start of each dial.
    dialling: BTreeMap<NodeId, Instant>,
    backoff: BTreeMap<NodeId, Wait>,
    next_look: Instant,
    /// The end of [`SETTLING`], once this node has joined; the origin if it was cut short.
    settled_at: Option<Instant>,
    /// The end of [`SETTLING_MAX`].
    settled_by: Instant,
    is_surge: bool,
    /// Until when other newcomers may be making their first links too.
    crowded_until: Instant,
    /// When the dials of failed members so far would have been made at their pace.
    lost_paced_until: Instant,
    /// Whether the next of these dials goes to the member that was lost last, or to the one that has waited longest.
    prefers_recent: bool,
}

#[derive(Debug)]
struct Wait {
    backoff: Backoff,
    not_before: Instant,
    /// Why the last dial failed.
    failure: Option<SeedFailure>,
    /// How often a stranger has answered.
    strangers: u32,
}

impl LinkPlan {
    pub(crate) const fn new(own: NodeId, seed: Seed) -> Self {
        Self {
            own,
            seed,
            up: BTreeSet::new(),
            dialling: BTreeMap::new(),
            settled_by: Instant::ORIGIN,
            is_surge: false,
            backoff: BTreeMap::new(),
            next_look: Instant::ORIGIN,
            settled_at: None,
            crowded_until: Instant::ORIGIN,
            lost_paced_until: Instant::ORIGIN,
            prefers_recent: false,
        }
    }

    pub(crate) const fn next_look(&self) -> Instant {
        self.next_look
    }

    /// Requests a comparison at once, after a change that may affect the wanted links.
    pub(crate) const fn look_now(&mut self) {
        self.next_look = Instant::ORIGIN;
    }

    /// Requests a comparison soon: a member is lost that may be worth a dial, and others may be lost at the same time.
    pub(crate) fn look_soon(&mut self, now: Instant) {
        self.next_look = self.next_look.min(now + Duration::from_millis(20));
    }

    /// A member has let this node in.
    pub(crate) fn note_joined(&mut self, now: Instant) {
        if self.settled_at.is_none() {
            self.settled_at = Some(now + SETTLING);
            self.settled_by = now + SETTLING_MAX;
        }
    }

    /// Follows whether many members have joined lately, and whether more are coming.
    pub(crate) fn note_surge(&mut self, now: Instant, is_surge: bool, is_growing: bool) {
        match (std::mem::replace(&mut self.is_surge, is_surge), is_surge) {
            (false, true) => tracing::info!("a surge of joins has begun: links to new members open slowly"),
            (true, false) => tracing::info!("the surge of joins has ended"),
            _ => {}
        }
        if let Some(settled_at) = self.settled_at.as_mut().filter(|at| is_growing && **at > Instant::ORIGIN) {
            *settled_at = (now + SETTLING_STEP).max(*settled_at).min(self.settled_by);
        }
    }

    /// Postpones the next comparison if this node has only just joined.
    pub(crate) fn wait_until_settled(&mut self) {
        if let Some(settled_at) = self.settled_at.filter(|at| *at > Instant::ORIGIN) {
            self.next_look = self.next_look.max(settled_at);
            self.crowded_until = settled_at + SETTLING;
        }
    }

    pub(crate) fn has_any(&self) -> bool {
        !self.up.is_empty()
    }

    pub(crate) fn note_up(&mut self, node: &NodeId) {
        self.up.insert(node.clone());
        // A link, even an inbound one, overrides any back-off.
        self.backoff.remove(node);
    }

    /// This node hears nobody, so its failed dials say little about their targets: no back-off outlasts the next look.
    pub(crate) fn hurry(&mut self, now: Instant) {
        for wait in self.backoff.values_mut().filter(|wait| wait.strangers == 0) {
            wait.not_before = wait.not_before.min(now + LOOK_INTERVAL);
        }
    }

    pub(crate) fn note_down(&mut self, node: &NodeId) {
        self.up.remove(node);
        if self.up.is_empty() && self.settled_at.is_some() {
            // A node without any link has no time to lose.
            (self.settled_at, self.crowded_until) = (Some(Instant::ORIGIN), Instant::ORIGIN);
        }
        self.look_now();
    }

    /// A dial of this plan ended.
    pub(crate) fn note_dialled(&mut self, now: Instant, node: &NodeId, succeeded: bool) {
        if self.is_surge {
            self.look_now();
        }
        if self.dialling.remove(node).is_some()
            && !succeeded
            && let Some(wait) = self.backoff.get_mut(node)
        {
            wait.backoff.note_failure(now);
            sometimes!(sites::HEAL_BACKOFF_CAPPED, wait.backoff.failures() >= 8);
            wait.not_before = wait.backoff.ready_at();
        }
    }

    /// A stranger has answered at the address of a failed member.
    pub(crate) fn note_stranger(&mut self, now: Instant, node: &NodeId) {
        if let Some(wait) = self.backoff.get_mut(node) {
            wait.not_before = now + STRANGER_PAUSE * 4_u32.pow(wait.strangers.min(8));
            wait.strangers += 1;
        }
    }

    /// This node trusts other authorities now, or has another certificate.
    pub(crate) fn forget_strangers(&mut self) {
        self.backoff.retain(|_, wait| wait.strangers == 0);
    }

    /// Records why a dial failed.
    pub(crate) fn note_failure(&mut self, node: &NodeId, failure: SeedFailure) {
        if let Some(wait) = self.backoff.get_mut(node) {
            wait.failure = Some(failure);
        }
    }

    /// Why the last dial of a member failed, if there has been no link since.
    pub(crate) fn failure(&self, node: &NodeId) -> Option<&str> {
        Some(&self.backoff.get(node)?.failure.as_ref()?.reason)
    }

    /// Whether the member's process answered this node's last dial, even if only to reject it: then it is certainly
    /// running.
    pub(crate) fn is_answered(&self, node: &NodeId) -> bool {
        use JoinFailure::{Certificate, Clock, NameTaken, OtherCluster, Refused, Version};
        let failure = self.backoff.get(node).and_then(|wait| wait.failure.as_ref());
        failure
            .is_some_and(|of| matches!(of.failure, Certificate | Clock | NameTaken | OtherCluster | Refused | Version))
    }

    /// Compares, and returns the members to dial. `wanted` are the neighbours, `lost` the failed members worth a try.
    pub(crate) fn reconcile(
        &mut self,
        now: Instant,
        wanted: &[(NodeId, SocketAddr)],
        lost: &[(NodeId, SocketAddr)],
    ) -> Vec<DialTarget> {
        let quiet = lost.is_empty() && wanted.iter().all(|(node, _)| self.up.contains(node));
        self.next_look = now + if quiet { QUIET_LOOK_INTERVAL } else { LOOK_INTERVAL };
        let targets: BTreeSet<&NodeId> = lost.iter().chain(wanted).map(|(node, _)| node).collect();
        let is_back = |node: &NodeId| wanted.iter().any(|(wanted, _)| wanted == node);
        self.backoff.retain(|node, wait| targets.contains(node) && !(wait.strangers > 0 && is_back(node)));
        let mut dials = Vec::new();
        // Live members first. Lost ones take at most half of the dials, in the order of their back-off.
        let mut lost: Vec<(Instant, &(NodeId, SocketAddr))> =
            lost.iter().map(|target| (self.not_before(now, &target.0), target)).collect();
        // Every other turn goes to the member with the fewest failed dials: hundreds that are gone for good must not
        // keep a fresh partition from healing.
        let failures = |node| self.backoff.get(node).filter(|_| self.prefers_recent).map(|w| w.backoff.failures());
        lost.sort_by_key(|(not_before, (node, _))| (failures(node), *not_before));
        // From this node's name on, or all nodes would dial the same members first.
        let (before, after) =
            wanted.split_at(wanted.iter().take_while(|(node, _)| self.is_surge && *node < self.own).count());
        let wanted = after.iter().chain(before).map(|target| (false, target));
        let lost = lost.into_iter().map(|(_, target)| (true, target));
        for (is_lost, (node, addr)) in wanted.chain(lost) {
            if self.up.contains(node) || self.dialling.contains_key(node) {
                continue;
            }
            if self.dialling.len() >= if is_lost { DIALS_MAX / 2 } else { DIALS_MAX } {
                reachable!(sites::DIALS_BOUNDED);
                continue;
            }
            if self.not_before(now, node) > now {
                reachable!(sites::DIAL_PUT_OFF);
                continue;
            }
            let recent = self.dialling.values().filter(|began| now < **began + SURGE_DIAL_TURN);
            if self.is_surge && recent.count() >= SURGE_DIALS_MAX {
                continue;
            }
            if is_lost && !self.take_lost_turn(now) {
                break;
            }
            self.dialling.insert(node.clone(), now);
            dials.push(DialTarget { addr: *addr, node: Some(node.clone()) });
        }
        let ready =
            self.backoff.iter().filter(|(node, _)| !self.dialling.contains_key(*node)).map(|(_, w)| w.not_before);
        self.next_look = ready.filter(|at| *at > now).chain([self.next_look]).min().unwrap_or(self.next_look);
        dials
    }

    /// Whether a failed member may be dialled now. If not, the next comparison is when one may.
    fn take_lost_turn(&mut self, now: Instant) -> bool {
        let turn = self.lost_paced_until - LOST_DIALS_APART;
        if now < turn {
            self.next_look = self.next_look.min(turn);
            return false;
        }
        self.lost_paced_until = self.lost_paced_until.max(now) + LOST_DIALS_APART;
        self.prefers_recent = !self.prefers_recent;
        true
    }

    fn not_before(&mut self, now: Instant, node: &NodeId) -> Instant {
        let head_start = if self.own < *node { Duration::ZERO } else { HEAD_START };
        // The handshakes of many newcomers slow each other down. Dialling from both sides would double them.
        let head_start = if now < self.crowded_until { head_start * CROWDED_FACTOR } else { head_start };
        let fresh = || Wait {
            backoff: Backoff::new(BackoffConfig::heal(), self.seed.derive(node.as_str(), 0)),
            not_before: now + head_start,
            failure: None,
            strangers: 0,
        };
        self.backoff.entry(node.clone()).or_insert_with(fresh).not_before
    }
}

#[cfg(test)]
mod tests;
