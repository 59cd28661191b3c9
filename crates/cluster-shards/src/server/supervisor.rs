//! Runs a keeper for each shard that this node wants or holds, and tells the members and health how that goes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_manager::internal::shards::{Access, Announcement};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::keeper::Keeper;
use super::slots::Slots;
use crate::assignment::VERSION;
use crate::service::Service;

/// After its last shard, a node that shuts down redirects requests until its announcement has spread.
const LINGER: Duration = Duration::from_millis(300);

/// How often a node that has not served yet looks at the voters, on which its readiness depends.
const STARTING_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Supervisor<S: Service> {
    slots: Arc<Slots<S>>,
    said: Announcement,
    is_draining: bool,
    is_unhealthy: watch::Receiver<bool>,
    had_quorum: Instant,
    logged: Option<String>,
}

impl<S: Service> Supervisor<S> {
    pub(super) fn new(slots: Arc<Slots<S>>) -> Self {
        let mut said = Announcement::default();
        said.version = VERSION;
        said.count = slots.group.count;
        let is_unhealthy = slots.group.host.watch_unhealthy();
        let supervisor =
            Self { slots, said, is_draining: false, is_unhealthy, had_quorum: Instant::now(), logged: None };
        supervisor.slots.terms.count_servers(supervisor.is_draining);
        // A probe may come before the task has run.
        supervisor.report_readiness();
        supervisor
    }

    /// Runs until a shutdown has moved all shards, or the node has stopped.
    pub(super) async fn run(mut self, service: Arc<S>) {
        let slots = Arc::clone(&self.slots);
        let group = &slots.group;
        let mut keepers = FuturesUnordered::new();
        let mut is_drained = group.host.watch_drained();
        let mut revision = None;
        let mut due = Instant::now();
        group.changed.notify_one();
        while !(self.is_draining && keepers.is_empty()) {
            tokio::select! {
                biased;
                () = group.host.draining(), if !self.is_draining => {
                    self.is_draining = true;
                    revision = None;
                    slots.terms.count_servers(self.is_draining);
                }
                Some(()) = keepers.next() => continue,
                () = slots.terms.changed() => slots.terms.count_servers(self.is_draining),
                Ok(()) = self.is_unhealthy.changed() => {}
                Ok(()) = is_drained.changed() => {}
                _ = timeout_at(due, group.changed.notified()) => {}
            }
            let latest = group.table.lock().revision();
            if revision.replace(latest) != revision {
                let added = slots.plan(self.is_draining).into_iter();
                keepers.extend(added.map(|slot| Keeper { slots: &slots, slot, service: &service }.run()));
            }
            let is_behind = slots.is_behind();
            group.table.lock().is_behind = is_behind;
            let now = Instant::now();
            let has_shards = !keepers.is_empty();
            self.announce(now, has_shards);
            self.report_readiness();
            let probation = slots.probation.lock();
            let interval = if has_shards && !probation.has_served() { STARTING_INTERVAL } else { group.pause_budget };
            due = probation.withdrawn_until(now).unwrap_or(now + interval);
        }
        group.host.announce(None);
        sleep(LINGER).await;
    }

    /// Whether this node leaves its share to the others, because it has never served and is not fit to.
    fn is_withdrawn(&self, now: Instant) -> bool {
        let probation = self.slots.probation.lock();
        let is_unfit =
            probation.withdrawn_until(now).is_some() || (!probation.has_served() && *self.is_unhealthy.borrow());
        drop(probation);
        is_unfit && self.slots.group.table.lock().is_served_by_others()
    }

    fn weight(&self) -> u32 {
        let group = &self.slots.group;
        if group.host.is_relieved(&self.said) { 0 } else { group.weight.load(Ordering::Relaxed) }
    }

    fn announce(&mut self, now: Instant, has_shards: bool) {
        let group = &self.slots.group;
        let access = self.slots.terms.access();
        let is_yielding = group.is_yielding.load(Ordering::Relaxed);
        let is_withdrawn = is_yielding || self.is_withdrawn(now) || matches!(access, Access::Refused(_));
        self.said.weight = if self.is_draining || is_withdrawn { 0 } else { self.weight() };
        let quarantined = self.slots.quarantine.lock().problem(now);
        let mut stuck = self.slots.describe(&mut self.said).or(self.slots.admission.problem()).or(quarantined);
        // A shard that waits for its first lease has no failure to report.
        match access {
            Access::Silent(why) | Access::Refused(why) if has_shards => {
                if now - self.had_quorum >= group.pause_budget {
                    stuck = Some(why);
                }
            }
            _ => self.had_quorum = now,
        }
        if stuck != self.logged
            && let Some(problem) = &stuck
        {
            tracing::warn!(node = %group.own, group = group.name, problem, "shards are stuck");
        }
        self.logged.clone_from(&stuck);
        let failure = self.slots.probation.lock().problem().map(str::to_owned);
        if failure.is_some() && self.has_share() && (self.said.problem.is_some() || stuck.is_none()) {
            // The failure that readiness names, so that health shows it once.
            self.said.problem = failure;
        } else if self.said.problem.is_none() {
            self.said.problem = stuck;
        }
        group.host.announce(Some(&self.said));
    }

    /// Whether this node has shards to load, or may have once the assignment counts it.
    fn has_share(&self) -> bool {
        let weight = self.weight();
        let table = self.slots.group.table.lock();
        weight > 0 && (!table.is_server() || table.has_share())
    }

    fn report_readiness(&self) {
        let unready = self.unready();
        self.slots.group.host.update_stats(|stats| stats.unready = unready);
    }

    fn unready(&self) -> Option<String> {
        let group = &self.slots.group;
        if self.slots.probation.lock().has_served() || !self.has_share() {
            return None;
        }
        if group.is_ready_unserved.load(Ordering::Relaxed) && !group.table.lock().has_other_owner() {
            return None;
        }
        if let Some(problem) = self.slots.probation.lock().problem() {
            return Some(format!("this node cannot load any shard of the group {:?}: {problem}", group.name));
        }
        // A newcomer needs a moment to reach the voters. If others are served by them, it is given longer.
        let grace = group.pause_budget / if group.table.lock().is_unserved() { 16 } else { 1 };
        let waits_for_voters = self.had_quorum.elapsed() >= grace;
        (!waits_for_voters)
            .then(|| format!("this node has not loaded its first shard of the group {:?} yet", group.name))
    }
}
