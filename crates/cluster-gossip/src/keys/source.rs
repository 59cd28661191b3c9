//! Which neighbour a node gets one member's keys from, and when it tries another.
//!
//! Offers are not signed, and a neighbour may hold back what it has. So once anything newer is offered, the source has a
//! deadline to match it. After that the offerers take turns: a lying one delays the keys, but cannot stop them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_types::{Instant, Life, NodeId};

/// The time that a source has at first. It doubles with each turn that brings nothing, for slow paths.
const TIMEOUT_MIN: Duration = Duration::from_millis(500);
const TIMEOUT_MAX: Duration = Duration::from_secs(32);

/// A long transfer earns more time with each this many bytes.
const PROGRESS_MIN: usize = 32 * 1024;

/// The subscription to the keys of one live member.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) life: Life,
    /// The neighbour that is subscribed to.
    pub(super) peer: Option<NodeId>,
    /// Set when a difference did not lead to the signed keys: ask for all of them.
    pub(super) wants_whole: bool,
    last_tried: Option<NodeId>,
    timeout: Duration,
    wait: Option<Wait>,
}

#[derive(Debug, Clone, Copy)]
struct Wait {
    until: Instant,
    /// The version that ends the wait.
    version: u64,
    /// The bytes of a long transfer that have earned time already.
    progress: usize,
}

impl Source {
    pub(super) const fn new(life: Life) -> Self {
        Self { life, peer: None, wants_whole: false, last_tried: None, timeout: TIMEOUT_MIN, wait: None }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.wait.map(|wait| wait.until)
    }

    /// Expects a version, unless one is expected already.
    pub(super) fn expect(&mut self, now: Instant, version: u64) {
        self.wait.get_or_insert(Wait { until: now + self.timeout, version, progress: 0 });
    }

    pub(super) const fn expect_nothing(&mut self) {
        self.wait = None;
    }

    /// Whose turn it is among `offerers`, which are in order: the writer's if it is one of them and has not just failed.
    pub(super) fn next_of<'a>(&self, writer: &NodeId, offerers: &'a [NodeId]) -> Option<&'a NodeId> {
        let is_fresh = self.timeout == TIMEOUT_MIN && self.last_tried.as_ref() != Some(writer);
        let direct = offerers.iter().find(|peer| is_fresh && *peer == writer);
        direct.or_else(|| offerers.iter().min_by_key(|peer| Some(*peer) <= self.last_tried.as_ref()))
    }

    /// Returns the former source, if it was another.
    pub(super) fn switch(&mut self, peer: &NodeId) -> Option<NodeId> {
        (self.last_tried, self.wait) = (Some(peer.clone()), None);
        self.peer.replace(peer.clone()).filter(|former| former != peer)
    }

    pub(super) fn note_version(&mut self, version: u64) {
        (self.timeout, self.wants_whole) = (TIMEOUT_MIN, false);
        self.wait.take_if(|wait| wait.version <= version);
    }

    pub(super) fn back_off(&mut self) {
        self.timeout = TIMEOUT_MAX.min(self.timeout * 2);
    }

    /// Extends the deadline if a long transfer has advanced. Returns whether it has.
    pub(super) fn extend(&mut self, now: Instant, progress: usize) -> bool {
        let Some(wait) = self.wait.as_mut().filter(|wait| progress >= wait.progress + PROGRESS_MIN) else {
            return false;
        };
        (wait.until, wait.progress) = (now + self.timeout, progress);
        true
    }
}

/// The sources of all live members, and their deadlines in order.
#[derive(Debug, Default)]
pub(super) struct Sources {
    all: BTreeMap<NodeId, Source>,
    deadlines: BTreeSet<(Instant, NodeId)>,
}

impl Sources {
    pub(super) fn get(&self, node: &NodeId) -> Option<&Source> {
        self.all.get(node)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&NodeId, &Source)> {
        self.all.iter()
    }

    /// Takes a source out, to change or to drop it.
    pub(super) fn take(&mut self, node: &NodeId) -> Option<Source> {
        let source = self.all.remove(node)?;
        if let Some(at) = source.deadline() {
            self.deadlines.remove(&(at, node.clone()));
        }
        Some(source)
    }

    pub(super) fn put(&mut self, node: &NodeId, source: Source) {
        self.deadlines.extend(source.deadline().map(|at| (at, node.clone())));
        self.all.insert(node.clone(), source);
    }

    pub(super) fn next_deadline(&self) -> Option<&(Instant, NodeId)> {
        self.deadlines.first()
    }
}
