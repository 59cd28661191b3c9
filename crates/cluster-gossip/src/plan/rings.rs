//! The bounded monitoring graph: K observers for each member, found by walking K hash rings.
//!
//! On each ring, a member's observer is the next node that does not observe it yet. In a cluster of at most K + 1
//! nodes, all other nodes are observers. The result is a random graph of bounded degree, which stays connected and
//! spreads news in a logarithmic number of steps. Every node computes the graph from its own view. While two views
//! differ, a few edges differ as well.
//!
//! If members name zones, four of ten observers are chosen inside the subject's own zone, on rings of that zone's
//! members, and the others outside it. So a member stays observed if its zone is isolated, and also if its whole zone
//! falls silent. The search for outside observers is short: otherwise, if nearly all members were in one zone, the few
//! others would have to observe all of them.

mod stand_ins;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_types::{ClusterName, Instant, NodeId, Rng, Seed};

use super::ProbePlan;
use super::ring::{Place, Ring, rings_of};
use super::turns::{Turns, slot_in};
use super::walks::Walks;
use crate::config::{RINGS_MAX, bounded_interval};
use crate::slots::Slots;

/// In large clusters, changes that happen together are applied together: a node that joins a thousand others does not
/// compute its edges a thousand times.
const SETTLE_AFTER: Duration = Duration::from_millis(50);

/// Up to this many members, edges are computed immediately, by checking every member.
const SMALL: usize = 64;

/// While fewer members than this are suspected, every subject keeps two thirds of its observers.
const IMPAIRED_MIN: usize = 4;

/// The share of rings that choose an observer inside the subject's zone: four of ten.
const INSIDE_TENTHS: usize = 4;

/// How many places each of the other rings searches for an observer outside the zone. Further rings search one place.
/// With two equal zones, this finds four of six, and a member that is alone outside observes no more subjects than the
/// sum of these numbers.
const OUTSIDE_WITHIN: [usize; 6] = [5, 4, 2, 1, 1, 1];

/// The bounded monitoring graph, with turns.
#[derive(Debug, Clone)]
pub struct RingPlan {
    own: NodeId,
    period: Duration,
    cluster: Seed,
    members: Slots<Place>,
    rings: Vec<Ring>,
    /// For each zone, the rings that contain only its members.
    zones: BTreeMap<u64, Vec<Ring>>,
    /// How many members are suspected.
    impaired: usize,
    walks: Walks,
    observers: Vec<NodeId>,
    neighbours: BTreeSet<NodeId>,
    turns: Turns,
    settle_at: Option<Instant>,
    draws: Rng,
}

impl RingPlan {
    /// Creates a plan for node `own` with `observers` rings, which are the same on every node of the cluster. `seed`
    /// only decides when this node first probes a new subject.
    ///
    /// There are at most 4,096 rings. `period` is limited to ten years, and zero counts as 10 ms.
    #[must_use]
    pub fn new(cluster: &ClusterName, own: NodeId, observers: usize, period: Duration, seed: Seed) -> Self {
        let cluster = Seed::new(0).derive(cluster.as_str(), 0);
        let mut plan = Self {
            own: own.clone(),
            period: bounded_interval(period),
            cluster,
            members: Slots::new(seed),
            rings: rings_of(cluster, observers.min(RINGS_MAX)),
            zones: BTreeMap::new(),
            impaired: 0,
            walks: Walks::default(),
            observers: Vec::new(),
            neighbours: BTreeSet::new(),
            turns: Turns::default(),
            settle_at: None,
            draws: seed.derive("first turns", 0).stream(),
        };
        plan.insert(Instant::ORIGIN, &own, "");
        plan
    }

    /// The same members as seen by another node: for simulated clusters that start joined.
    #[must_use]
    pub fn for_node(&self, own: NodeId, seed: Seed) -> Self {
        let draws = seed.derive("first turns", 0).stream();
        let settle_at = Some(Instant::ORIGIN);
        Self { own, draws, settle_at, turns: Turns::default(), neighbours: BTreeSet::new(), ..self.clone() }
    }

    fn hash_of(&self, node: &NodeId) -> u64 {
        match self.members.get(node) {
            Some(place) => place.hash,
            None => self.cluster.derive(node.as_str(), 1).get(),
        }
    }

    fn changed(&mut self, now: Instant) {
        let at = if self.members.len() <= SMALL { now } else { now + SETTLE_AFTER };
        self.settle_at = Some(self.settle_at.map_or(at, |due| due.min(at)));
    }

    /// The first suitable node after `subject` on a ring, among the next `within` nodes that were not chosen yet.
    fn next_on(
        &self,
        ring: &Ring,
        subject: (&NodeId, u64),
        chosen: &[u32],
        within: usize,
        fits: impl Fn(&Place) -> bool,
    ) -> Option<u32> {
        let free = ring.behind(&self.members, subject).filter(|slot| !chosen.contains(slot));
        let free = free.filter_map(|slot| self.members.at(slot).map(|place| (slot, place)));
        let mut others = free.filter(|(_, place)| place.node != *subject.0).take(within);
        others.find(|(_, place)| fits(place)).map(|(slot, _)| slot)
    }

    /// How many rings choose inside the zone.
    fn inside(&self) -> usize {
        self.rings.len() * INSIDE_TENTHS / 10
    }

    fn walk(&self, subject: &NodeId) -> Vec<u32> {
        self.walks.get_or(subject, || self.walk_rings(subject))
    }

    fn walk_rings(&self, subject: &NodeId) -> Vec<u32> {
        let (zone, seeks) = (self.members.get(subject).map_or(0, |place| place.zone), (subject, self.hash_of(subject)));
        let zoned = self.rings_inside(zone);
        let mut chosen = Vec::with_capacity(self.rings.len());
        for (r, ring) in self.rings.iter().enumerate() {
            let wanted = zoned.and_then(|zoned| match r.checked_sub(self.inside()) {
                None => self.next_on(&zoned[r], seeks, &chosen, 1, |_| true),
                Some(outside) => {
                    let within = outside_within(outside);
                    self.next_on(ring, seeks, &chosen, within, |place| place.zone != zone)
                }
            });
            // If the zone has too few members, or no outside member is near, any member will do.
            let next = wanted.or_else(|| self.next_on(ring, seeks, &chosen, 1, |_| true));
            chosen.extend(next);
        }
        chosen
    }

    fn observer_slots(&self, subject: &NodeId) -> Vec<u32> {
        let mut slots = self.walk(subject);
        slots.extend(self.stand_ins(subject, &slots));
        slots
    }

    fn all_except(&self, node: &NodeId) -> Vec<NodeId> {
        let mut others: Vec<NodeId> =
            self.members.iter().filter(|place| place.node != *node).map(|place| place.node.clone()).collect();
        others.sort_unstable();
        others
    }

    fn is_complete(&self, subject: &NodeId) -> bool {
        self.members.len() - usize::from(self.members.contains(subject)) <= self.rings.len()
    }

    /// The members that this node observes.
    fn subjects(&self) -> Vec<NodeId> {
        if self.is_complete(&self.own) {
            return self.all_except(&self.own);
        }
        let Some(own) = self.members.find(&self.own) else { return Vec::new() };
        let mut mine: Vec<NodeId> = self
            .candidates(own)
            .into_iter()
            .filter_map(|slot| self.members.at(slot))
            .filter(|place| place.node != self.own && self.observer_slots(&place.node).contains(&own))
            .map(|place| place.node.clone())
            .collect();
        mine.sort_unstable();
        mine
    }

    /// The members whose walk may end at `own`. On ring r, a walk passes at most the r nodes chosen on the previous
    /// rings, and the places searched for an outside observer, so only that many places before `own` matter. The walk
    /// to a stand-in may also pass all observers, the other stand-ins, and any number of suspects.
    fn candidates(&self, own: u32) -> BTreeSet<u32> {
        let Some(place) = self.members.at(own) else { return BTreeSet::new() };
        if self.members.len() <= SMALL {
            return self.rings.first().map(|ring| ring.all().iter().copied().collect()).unwrap_or_default();
        }
        // If all members are in one zone, zones make no difference.
        let zoned = self.zones.keys().any(|zone| self.rings_inside(*zone).is_some());
        let mut candidates = BTreeSet::new();
        for (r, ring) in self.rings.iter().enumerate() {
            let looks = if zoned { r.checked_sub(self.inside()).map_or(1, outside_within) } else { 1 };
            candidates.extend(ring.before(&self.members, place).take(r + looks));
            if self.impaired >= IMPAIRED_MIN {
                let healthy = |slot: &u32| self.members.at(*slot).is_some_and(|place| !place.impaired);
                let mut passed = 0;
                candidates.extend(ring.before(&self.members, place).take_while(|slot| {
                    passed += usize::from(healthy(slot));
                    passed <= self.rings.len() * 2
                }));
            }
        }
        for (r, ring) in self.rings_inside(place.zone).into_iter().flatten().enumerate().take(self.inside()) {
            candidates.extend(ring.before(&self.members, place).take(r + 1));
        }
        candidates
    }

    /// The rings of a zone, unless all members are in that zone.
    fn rings_inside(&self, zone: u64) -> Option<&[Ring]> {
        let rings = self.zones.get(&zone)?;
        let is_everybody = rings.first().is_some_and(|ring| ring.all().len() == self.members.len());
        (!is_everybody).then_some(rings)
    }

    /// Adds a member to the rings of its zone.
    fn enter_zone(&mut self, slot: u32) {
        let Some(zone) = self.members.at(slot).map(|place| place.zone).filter(|zone| *zone != 0) else { return };
        // At least one ring, because it records who is in the zone.
        let (cluster, inside) = (self.cluster, self.inside().max(1));
        for ring in self.zones.entry(zone).or_insert_with(|| rings_of(cluster, inside)) {
            ring.insert(&self.members, slot);
        }
    }

    fn leave_zone(&mut self, place: &Place) {
        let Some(rings) = self.zones.get_mut(&place.zone) else { return };
        rings.iter_mut().for_each(|ring| ring.remove(&self.members, place));
        if rings.iter().all(|ring| ring.all().is_empty()) {
            self.zones.remove(&place.zone);
        }
    }
}

fn outside_within(ring: usize) -> usize {
    OUTSIDE_WITHIN.get(ring).copied().unwrap_or(1)
}

impl ProbePlan for RingPlan {
    fn insert(&mut self, now: Instant, node: &NodeId, zone: &str) {
        let zone = if zone.is_empty() { 0 } else { self.cluster.derive(zone, 2).get().max(1) };
        match self.members.get(node).cloned() {
            Some(place) if place.zone == zone => return,
            Some(place) => {
                self.leave_zone(&place);
                if let Some(place) = self.members.get_mut(node) {
                    place.zone = zone;
                }
            }
            None => {
                let place = Place { node: node.clone(), hash: self.hash_of(node), zone, impaired: false };
                let slot = self.members.insert(place);
                self.rings.iter_mut().for_each(|ring| ring.insert(&self.members, slot));
            }
        }
        if let Some(slot) = self.members.find(node) {
            self.enter_zone(slot);
        }
        self.walks.clear();
        self.changed(now);
    }

    fn remove(&mut self, now: Instant, node: &NodeId) {
        let Some(place) = self.members.get(node).filter(|_| *node != self.own).cloned() else { return };
        match self.members.find(node) {
            Some(slot) if self.zones.is_empty() => self.walks.forget(slot),
            _ => self.walks.clear(),
        }
        self.leave_zone(&place);
        self.rings.iter_mut().for_each(|ring| ring.remove(&self.members, &place));
        self.members.remove(node);
        self.impaired -= usize::from(place.impaired);
        self.turns.remove(node);
        self.changed(now);
    }

    fn set_impaired(&mut self, now: Instant, node: &NodeId, impaired: bool) {
        let Some(place) = self.members.get_mut(node).filter(|place| place.impaired != impaired) else { return };
        place.impaired = impaired;
        self.impaired = self.impaired + usize::from(impaired) - usize::from(!impaired);
        // In a complete graph, no member is left to stand in.
        if self.impaired + usize::from(!impaired) >= IMPAIRED_MIN && self.members.len() > self.rings.len() + 1 {
            self.changed(now);
        }
    }

    fn observers_of(&self, subject: &NodeId) -> Vec<NodeId> {
        if self.settle_at.is_none() && *subject == self.own {
            return self.observers.clone();
        }
        if self.is_complete(subject) {
            return self.all_except(subject);
        }
        let slots = self.observer_slots(subject);
        let mut observers = Vec::with_capacity(slots.len());
        observers.extend(slots.into_iter().filter_map(|slot| self.members.at(slot)).map(|place| place.node.clone()));
        observers
    }

    fn helpers_for(&mut self, subject: &NodeId) -> Vec<NodeId> {
        let mut helpers = self.observers_of(subject);
        helpers.retain(|node| *node != self.own);
        helpers
    }

    fn neighbours(&self) -> BTreeSet<NodeId> {
        self.neighbours.clone()
    }

    fn is_neighbour(&self, node: &NodeId) -> bool {
        self.neighbours.contains(node)
    }

    fn settle(&mut self, now: Instant) -> bool {
        if self.settle_at.is_none_or(|at| now < at) {
            return false;
        }
        self.observers = self.observers_of(&self.own);
        self.settle_at = None;
        let subjects = self.subjects();
        let neighbours: BTreeSet<NodeId> = subjects.iter().chain(&self.observers).cloned().collect();
        let spaced: BTreeMap<NodeId, Duration> = subjects
            .into_iter()
            .map(|subject| {
                let others = self.members.len() - 1;
                (subject, self.period * u32::try_from(others.min(self.rings.len()).max(1)).unwrap_or(1))
            })
            .collect();
        let (draws, period) = (&mut self.draws, self.period);
        // Soon, so that the subject can assign a slot. Spread out, so that a new member is not probed by all observers
        // at once.
        self.turns.replace(spaced, || now + period.mul_f64(draws.fraction()));
        self.hasten_turns(now);
        let changed = neighbours != self.neighbours;
        self.neighbours = neighbours;
        changed
    }

    fn next_turn(&self) -> Instant {
        let due = self.turns.next().unwrap_or(Instant::END);
        self.settle_at.map_or(due, |at| at.min(due))
    }

    fn take_turn(&mut self, now: Instant) -> Option<NodeId> {
        self.turns.take(now)
    }

    fn note_given_turn(&mut self, now: Instant, subject: &NodeId, turn_in: Duration) {
        self.turns.assign(now, subject, turn_in, self.period);
    }

    fn turn_of(&self, now: Instant, observer: &NodeId) -> Option<Duration> {
        let rank = self.observers.iter().position(|node| node == observer)?;
        Some(slot_in(now, self.period, rank, self.observers.len()))
    }

    fn spacing(&self, subject: &NodeId) -> Option<Duration> {
        self.turns.spacing(subject)
    }
}

#[cfg(test)]
mod tests;
