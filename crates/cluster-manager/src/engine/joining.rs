//! Joins: through the seeds of the application, through the addresses that a discovery finds, and again through those
//! where this node once joined.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_pool::pool::DialTarget;
use cluster_types::{EventKind, Instant, JoinFailure, NodeId};

use super::{DialFailure, Engine, Output};
use crate::joining::address::OwnAddrs;
use crate::joining::join::{Join, JoinSeed, JoinStep, SeedFailure, SeedOutcome};

/// The number of discovered addresses that may wait for the end of a join.
const DISCOVERED_MAX: usize = 4_096;

/// The number of failed seeds whose reasons are kept.
const SEEDS_SHOWN: usize = 3;

/// How often a node that has lost all others tries the addresses where it once joined.
const LOOK_FOR_CLUSTER: Duration = Duration::from_secs(10);

/// If all known members had left, or all seeds seem to be this node, others get this long to answer; then this node counts as the first one.
const FIRST_AFTER: Duration = Duration::from_secs(10);

impl Engine {
    /// Sets the addresses of members that had left before this node last ended: it tries them, but does not wait for
    /// them.
    pub fn set_left_addrs(&mut self, left_addrs: Vec<SocketAddr>) {
        self.awaited.left_addrs = left_addrs;
    }

    /// Sets the addresses that are this node's, and the remembered members whose address is one of them.
    pub(crate) fn set_own_addrs(&mut self, own: OwnAddrs, displaced: Vec<NodeId>) {
        (self.awaited.own, self.awaited.displaced) = (own, displaced);
    }

    /// A remembered member is forgotten: this node no longer waits for it, nor for these seeds.
    pub(crate) fn stop_awaiting(&mut self, node: &NodeId, seeds: &[JoinSeed]) {
        self.awaited.displaced.retain(|displaced| displaced != node);
        self.joined_through.retain(|seed| !seeds.contains(seed));
        self.join.iter_mut().for_each(|join| join.remove(seeds));
        self.join.take_if(|join| join.will_retry() && join.seeds().is_empty());
    }

    /// Whether this node was told of other members and has not found any yet.
    pub(super) fn is_joining(&self) -> bool {
        !self.has_joined && self.awaits_seeds()
    }

    /// Whether this node cannot speak for the other members, because it is or was cut off.
    pub(crate) fn is_out_of_touch(&self) -> bool {
        !self.swim.config().go_on_alone && self.swim.is_out_of_touch(self.last_turn)
    }

    /// Whether a round has failed, or there is none to wait for.
    pub(crate) const fn has_failed_round(&self) -> bool {
        self.join.is_none() || !self.seeds_failed.is_empty()
    }

    pub(crate) const fn has_tried_to_join(&self) -> bool {
        self.joins_since.is_some()
    }

    /// Whether this node was told of members that it must find before it counts as the first one.
    pub(crate) fn awaits_seeds(&self) -> bool {
        let waited = self.joins_since.map_or(Duration::ZERO, |since| self.last_turn.since(since));
        let is_awaited = |seed: &JoinSeed| waited < FIRST_AFTER || !self.awaited.is_optional(seed);
        !self.awaited.displaced.is_empty() || self.joined_through.iter().any(is_awaited)
    }

    /// This node itself has answered at a seed's address. Returns the failure to report.
    pub(super) fn note_myself(&mut self, addr: SocketAddr) -> SeedFailure {
        let mut seeds = self.join.as_ref().map(|join| join.names_for(addr)).unwrap_or_default();
        seeds.push(JoinSeed::Addr(addr));
        if self.awaited.is_only_its(addr) {
            // This node is no seed for itself: treat it as if it had not been named.
            self.joined_through.retain(|seed| !seeds.contains(seed));
            return DialFailure::Myself.into_failure();
        }
        self.awaited.note_mirrors(seeds);
        let reason = "it has led to this node itself, as a load balancer may: other ports are being tried".to_owned();
        SeedFailure { failure: JoinFailure::Myself, reason }
    }

    /// A join that can only find this node is over when a member has found this node instead.
    fn end_join_if_found(&mut self) {
        let Some(join) = self.join.as_mut().filter(|join| join.will_retry() && self.swim.live_others() > 0) else {
            return;
        };
        if (join.is_parked() || join.seeds().iter().all(|seed| self.awaited.is_doubtful(seed)))
            && let Some((member, _)) = self.swim.wanted_links().pop()
        {
            join.end_with(member);
        }
    }

    /// A node that hears no member may be the one that is cut off, and the others may have moved meanwhile. So it
    /// dials their last addresses, and also tries the seeds through which it once joined. So does one whose members
    /// have all left: they may have been a part of the cluster that was cut off.
    pub(super) fn look_for_cluster(&mut self, now: Instant) {
        let alone = self.swim.live_others() == 0 || self.swim.is_isolated(now);
        let can_look = !self.joined_through.is_empty() && self.join.is_none() && self.swim.leave_progress().is_none();
        if !alone || !can_look {
            self.look_for_cluster = Instant::END;
        } else if self.look_for_cluster == Instant::END {
            self.look_for_cluster = now + LOOK_FOR_CLUSTER;
        } else if now >= self.look_for_cluster {
            cluster_sites::reachable!(crate::sites::LOOKS_FOR_ITS_CLUSTER);
            self.look_for_cluster = now + LOOK_FOR_CLUSTER;
            let seeds = self.joined_through.clone();
            self.join = Some(Join::new(seeds, false, now, self.seed.derive("join", 1)));
            // If all have left, a seed that does not answer is no news.
            self.is_search = self.swim.live_others() == 0 && self.swim.lost_members().is_empty();
        }
    }

    /// Joins through seeds; [`Output::JoinDone`] reports the end. A join in progress is merged into the new one.
    pub fn join(&mut self, now: Instant, mut seeds: Vec<JoinSeed>, mut retry: bool) {
        if let Some(former) = self.join.take().filter(|_| !self.is_search) {
            let more: Vec<JoinSeed> = former.seeds().iter().filter(|seed| !seeds.contains(seed)).cloned().collect();
            seeds.extend(more);
            retry |= former.will_retry();
        }
        let before = std::mem::replace(&mut self.joined_through, seeds.clone());
        let before = self.before_join.take().unwrap_or(before);
        self.before_join = (!retry).then_some(before);
        self.joins_since.get_or_insert(now);
        self.join = Some(Join::new(seeds, retry, now, self.seed.derive("join", 0)));
        self.is_search = false;
        if retry {
            // This join may take long, so the discovered addresses must not wait for its end.
            let waiting = std::mem::take(&mut self.discovered);
            self.discovered(now, waiting);
        }
        self.handle_timeout(now);
    }

    /// Joins through addresses where no known member is, during or after a join in progress.
    pub fn discovered(&mut self, now: Instant, seeds: Vec<JoinSeed>) {
        if self.swim.leave_progress().is_some() {
            return;
        }
        match &mut self.join {
            Some(join) if join.will_retry() => {
                join.add(seeds);
                self.places_left_out += join.take_left_out();
            }
            // The present join ends soon and has no other round for them.
            Some(_) => self.keep_for_later(seeds),
            None => self.search(now, seeds),
        }
        self.handle_timeout(now);
    }

    /// A discovery no longer names these addresses, so they no longer keep this node unready.
    pub fn withdrawn(&mut self, seeds: &[JoinSeed]) {
        self.discovered.retain(|seed| !seeds.contains(seed));
        if self.is_search && !self.has_joined {
            self.joined_through.retain(|seed| !seeds.contains(seed));
        }
    }

    fn keep_for_later(&mut self, seeds: Vec<JoinSeed>) {
        if self.is_search && !self.has_joined {
            self.wait_for(&seeds);
        }
        for seed in seeds {
            if self.discovered.contains(&seed) {
                continue;
            }
            if self.discovered.len() < DISCOVERED_MAX {
                self.discovered.push(seed);
            } else {
                self.places_left_out += 1;
            }
        }
    }

    /// Adds discovered addresses to those that keep this node unready.
    fn wait_for(&mut self, seeds: &[JoinSeed]) {
        for seed in seeds {
            if self.joined_through.len() < DISCOVERED_MAX && !self.joined_through.contains(seed) {
                self.joined_through.push(seed.clone());
            }
        }
    }

    fn search(&mut self, now: Instant, seeds: Vec<JoinSeed>) {
        if !self.has_joined {
            self.wait_for(&seeds);
            self.joins_since.get_or_insert(now);
        }
        self.join = Some(Join::new(seeds, false, now, self.seed.derive("join", 2)));
        self.is_search = true;
    }

    /// Dials the next batch of seeds if it is due.
    pub(super) fn dial_seeds(&mut self, now: Instant) {
        if self.join.is_none() {
            self.seeds_to_dial.clear();
        }
        let is_unlisted = self.links.has_any() && !self.swim.has_whole_view();
        for addr in self.seeds_to_dial.take_due(now, is_unlisted || self.swim.has_join_surge(now)) {
            if self.awaited.own.contains(addr) {
                let outcome = Err(self.note_myself(addr));
                self.join.as_mut().and_then(|join| join.handle_dialled(addr, &outcome));
            } else {
                self.outputs.push_back(Output::Dial(DialTarget { addr, node: None }));
            }
        }
    }

    pub(super) fn note_asked(&mut self, via: &NodeId, outcome: &Result<(), String>) {
        if let Some(join) = &mut self.join {
            join.handle_asked(via, outcome);
        }
    }

    pub(super) fn step_join(&mut self, now: Instant) {
        self.end_join_if_found();
        let Some(join) = &mut self.join else { return };
        let (was_search, retries) = (self.is_search, join.will_retry());
        let report = match join.step(now) {
            JoinStep::Wait => return,
            JoinStep::RoundFailed(report) => {
                if join.is_parked() {
                    // A name with several addresses, all of them this node's.
                    let names = join.seeds().iter().filter(|seed| matches!(seed, JoinSeed::Name(_)));
                    self.awaited.note_mirrors(names.cloned().collect());
                }
                self.outputs.push_back(Output::RoundFailed(report.clone()));
                report
            }
            JoinStep::Done(report) => {
                self.join = None;
                self.has_joined |= report.joined() > 0;
                let before = if self.is_search { None } else { self.before_join.take() };
                if let Some(before) = before {
                    if report.joined() == 0 {
                        self.joined_through.clear();
                    }
                    let more: Vec<_> = before.into_iter().filter(|seed| !self.joined_through.contains(seed)).collect();
                    self.joined_through.extend(more);
                }
                if !self.is_search {
                    self.outputs.push_back(Output::JoinDone(report.clone()));
                }
                report
            }
        };
        if self.join.is_none() && !self.discovered.is_empty() && self.swim.leave_progress().is_none() {
            let next = std::mem::take(&mut self.discovered);
            self.search(now, next);
        }
        let failed = report.seeds.iter().filter_map(|(seed, outcome)| match outcome {
            SeedOutcome::Failed(failure) => Some((seed, failure)),
            _ => None,
        });
        self.join_failures = failed.clone().map(|(_, failure)| failure.failure).collect();
        let shown = failed.take(SEEDS_SHOWN);
        self.seeds_failed = shown.map(|(seed, failure)| (seed.clone(), failure.reason.clone())).collect();
        // A discovery may keep naming addresses where no node answers: once this node has, or had, company, that is not
        // worth an event.
        if was_search && self.has_joined {
            return;
        }
        // All nodes may share one list of seeds, so a node's own address in it is no news.
        let own = SeedOutcome::Failed(DialFailure::Myself.into_failure());
        for (seed, outcome) in report.seeds.into_iter().filter(|(_, outcome)| !retries || *outcome != own) {
            if let SeedOutcome::Failed(SeedFailure { failure, reason }) = outcome {
                self.outputs.push_back(Output::Event(EventKind::JoinFailed { seed, failure, reason }));
            }
        }
    }
}
