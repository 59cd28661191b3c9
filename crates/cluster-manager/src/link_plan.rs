//! Decides which control links to dial, by repeatedly comparing the wanted links with the actual ones.
//!
//! Nothing here reacts to single events: the comparison finds what to do after any of them. A peer that cannot be
//! reached is tried again with back-off for as long as its link is wanted.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use cluster_failure::{Backoff, BackoffConfig};
use cluster_pool::DialTarget;
use cluster_sites::{reachable, sometimes};
use cluster_types::{Instant, JoinFailure, NodeId, Seed};

use crate::join::SeedFailure;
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

/// How much longer [`HEAD_START`] is right after that.
const CROWDED_FACTOR: u32 = 5;

/// The pace of dials to failed members, after a first two. Members that failed together would otherwise be dialled in
/// bursts; after a partition, the first dial that succeeds brings news of all of them.
const LOST_DIALS_APART: Duration = Duration::from_millis(250);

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
    dialling: BTreeSet<NodeId>,
    backoff: BTreeMap<NodeId, Wait>,
    next_look: Instant,
    /// The end of [`SETTLING`], once this node has joined; the origin if it was cut short.
    settled_at: Option<Instant>,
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
}

impl LinkPlan {
    pub(crate) const fn new(own: NodeId, seed: Seed) -> Self {
        Self {
            own,
            seed,
            up: BTreeSet::new(),
            dialling: BTreeSet::new(),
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
        self.settled_at.get_or_insert(now + SETTLING);
    }

    /// Postpones the next comparison if this node has only just joined.
    pub(crate) fn wait_until_settled(&mut self) {
        if let Some(settled_at) = self.settled_at.filter(|at| *at > Instant::ORIGIN) {
            self.next_look = self.next_look.max(settled_at);
            self.crowded_until = settled_at + SETTLING;
        }
    }

    pub(crate) fn note_up(&mut self, node: &NodeId) {
        self.up.insert(node.clone());
        // A link, even an inbound one, overrides any back-off.
        self.backoff.remove(node);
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
        if self.dialling.remove(node)
            && !succeeded
            && let Some(wait) = self.backoff.get_mut(node)
        {
            wait.backoff.note_failure(now);
            sometimes!(sites::HEAL_BACKOFF_CAPPED, wait.backoff.failures() >= 8);
            wait.not_before = wait.backoff.ready_at();
        }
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
        self.backoff.retain(|node, _| targets.contains(node));
        let mut dials = Vec::new();
        // Live members first. Lost ones take at most half of the dials, in the order of their back-off.
        let mut lost: Vec<(Instant, &(NodeId, SocketAddr))> =
            lost.iter().map(|target| (self.not_before(now, &target.0), target)).collect();
        // Every other turn goes to the member with the fewest failed dials: hundreds that are gone for good must not
        // keep a fresh partition from healing.
        let failures = |node| self.backoff.get(node).filter(|_| self.prefers_recent).map(|w| w.backoff.failures());
        lost.sort_by_key(|(not_before, (node, _))| (failures(node), *not_before));
        let wanted = wanted.iter().map(|target| (false, target));
        let lost = lost.into_iter().map(|(_, target)| (true, target));
        for (is_lost, (node, addr)) in wanted.chain(lost) {
            if self.up.contains(node) || self.dialling.contains(node) {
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
            if is_lost && !self.take_lost_turn(now) {
                break;
            }
            self.dialling.insert(node.clone());
            dials.push(DialTarget { addr: *addr, node: Some(node.clone()) });
        }
        let ready = self.backoff.iter().filter(|(node, _)| !self.dialling.contains(*node)).map(|(_, w)| w.not_before);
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
        };
        self.backoff.entry(node.clone()).or_insert_with(fresh).not_before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::after_origin(Duration::from_millis(ms))
    }

    fn peers(names: &[&str]) -> Vec<(NodeId, SocketAddr)> {
        names.iter().map(|n| (n.parse().unwrap(), "10.0.0.1:1".parse().unwrap())).collect()
    }

    fn plan() -> LinkPlan {
        LinkPlan::new("m".parse().unwrap(), Seed::new(1))
    }

    fn dialled(plan: &mut LinkPlan, ms: u64, wanted: &[&str], lost: &[&str]) -> String {
        let dials = plan.reconcile(at(ms), &peers(wanted), &peers(lost));
        dials.into_iter().map(|d| d.node.unwrap().to_string()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_smaller_name_dials_first() {
        let mut plan = plan();
        assert_eq!(dialled(&mut plan, 0, &["a", "z"], &[]), "z");
        assert_eq!(plan.next_look(), at(300));
        assert_eq!(dialled(&mut plan, 299, &["a", "z"], &[]), "");
        assert_eq!(dialled(&mut plan, 300, &["a", "z"], &[]), "a");
    }

    #[test]
    fn a_link_that_is_up_or_coming_is_not_dialled() {
        let mut plan = plan();
        plan.note_up(&"y".parse().unwrap());
        assert_eq!(dialled(&mut plan, 0, &["y", "z"], &[]), "z");
        assert_eq!(dialled(&mut plan, 1_000, &["y", "z"], &[]), "");
        plan.note_down(&"y".parse().unwrap());
        assert_eq!(plan.next_look(), Instant::ORIGIN);
        assert_eq!(dialled(&mut plan, 2_000, &["y", "z"], &[]), "y");
    }

    #[test]
    fn while_nothing_is_missing_it_looks_seldom() {
        let mut plan = plan();
        plan.note_up(&"y".parse().unwrap());
        dialled(&mut plan, 0, &["y"], &[]);
        assert_eq!(plan.next_look(), at(10_000));
        dialled(&mut plan, 0, &["y"], &["z"]);
        assert_eq!(plan.next_look(), at(1_000), "a member is unreachable");
        plan.note_down(&"y".parse().unwrap());
        assert_eq!(plan.next_look(), Instant::ORIGIN, "a change is looked at at once");
    }

    #[test]
    fn a_failed_dial_waits_and_is_tried_again_for_as_long_as_it_is_wanted() {
        let mut plan = plan();
        let z: NodeId = "z".parse().unwrap();
        let mut now = 0;
        for failures in 1..=12 {
            assert_eq!(dialled(&mut plan, now, &[], &["z"]), "z");
            plan.note_dialled(at(now), &z, false);
            assert_eq!(dialled(&mut plan, now, &[], &["z"]), "");
            let nominal = (100u64 << (failures - 1)).min(10_000);
            assert_eq!(dialled(&mut plan, now + nominal / 2 - 1, &[], &["z"]), "", "equal jitter waits half at least");
            now += nominal;
        }
        assert_eq!(dialled(&mut plan, now, &[], &[]), "", "nobody wants it any more");
        assert_eq!(dialled(&mut plan, now + 1, &["z"], &[]), "z", "wanted again: no grudge");
    }

    #[test]
    fn dials_in_flight_are_bounded() {
        let mut plan = plan();
        let names: Vec<String> = (0..100).map(|i| format!("z{i:03}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        assert_eq!(plan.reconcile(at(0), &peers(&names), &[]).len(), DIALS_MAX);
        plan.note_dialled(at(1), &"z000".parse().unwrap(), true);
        plan.note_up(&"z000".parse().unwrap());
        assert_eq!(dialled(&mut plan, 2, &names, &[]), "z032");
    }

    #[test]
    fn only_a_rejection_shows_that_a_process_runs() {
        let (mut plan, z) = (plan(), "z".parse().unwrap());
        dialled(&mut plan, 0, &["z"], &[]);
        for (failure, runs) in [(JoinFailure::Silent, false), (JoinFailure::Certificate, true)] {
            plan.note_failure(&z, SeedFailure { failure, reason: "why".into() });
            assert_eq!((plan.is_answered(&z), plan.failure(&z)), (runs, Some("why")));
        }
    }

    #[test]
    fn lost_members_are_dialled_four_a_second_and_take_half_of_the_dials() {
        let mut plan = plan();
        dialled(&mut plan, 0, &[], &[]);
        assert_eq!(plan.next_look(), at(10_000));
        plan.look_soon(at(100));
        assert_eq!(plan.next_look(), at(120));
        let names = Vec::from_iter((0..40).map(|i| format!("z{i}")));
        let lost = peers(&Vec::from_iter(names.iter().map(String::as_str)));
        let mut dialled_at = Vec::new();
        while plan.next_look() < at(9_000) {
            let now = plan.next_look();
            dialled_at.extend(plan.reconcile(now, &[], &lost).iter().map(|_| now));
        }
        let paced = (0..15).map(|turn| at(120 + turn * 250));
        assert_eq!(dialled_at, Vec::from_iter([at(120)].into_iter().chain(paced)));
        assert_eq!(dialled(&mut plan, 9_000, &["y"], &["z39"]), "y", "live members have the other half");
    }

    #[test]
    fn only_the_first_join_postpones_dials() {
        let mut plan = plan();
        plan.wait_until_settled();
        assert_eq!(plan.next_look(), Instant::ORIGIN);
        for joined in [200, 5_000] {
            plan.note_joined(at(joined));
            plan.look_now();
            plan.wait_until_settled();
            assert_eq!(plan.next_look(), at(1_200));
        }
        assert_eq!(dialled(&mut plan, 1_200, &["a", "z"], &[]), "z");
        assert_eq!(dialled(&mut plan, 2_200, &["a", "b"], &[]), "");
        assert_eq!(dialled(&mut plan, 2_699, &["a", "b"], &[]), "b");
        assert_eq!(dialled(&mut plan, 2_700, &["a", "b"], &[]), "a");
    }

    #[test]
    fn a_member_that_was_just_lost_does_not_queue_behind_those_long_gone() {
        let mut plan = plan();
        let mut names = Vec::from_iter((0..100).map(|i| format!("y{i}")));
        let mut dialled_at = Vec::new();
        for ms in (0..61_000).step_by(250) {
            names.extend((ms == 60_000).then(|| "z".to_owned()));
            let lost = peers(&Vec::from_iter(names.iter().map(String::as_str)));
            for node in plan.reconcile(at(ms), &[], &lost).into_iter().flat_map(|dial| dial.node) {
                plan.note_dialled(at(ms), &node, false);
                dialled_at.extend((node.as_str() == "z").then_some(ms));
            }
        }
        assert!(dialled_at.first().is_some_and(|ms| *ms <= 60_250), "{dialled_at:?}");
    }

    #[test]
    fn a_newcomer_that_loses_its_seed_dials_at_once() {
        let (mut plan, seed) = (plan(), "s".parse().unwrap());
        plan.note_up(&seed);
        plan.note_joined(at(100));
        plan.wait_until_settled();
        plan.note_down(&seed);
        plan.wait_until_settled();
        assert_eq!(plan.next_look(), Instant::ORIGIN);
        assert_eq!(dialled(&mut plan, 200, &["a", "z"], &[]), "z");
        assert_eq!(dialled(&mut plan, 500, &["a"], &[]), "a");
    }
}
