//! Metadata that was announced but has not arrived yet.
//!
//! News of a member contains the version of its metadata. The metadata itself is requested from the member, or from the
//! node that sent the news: that node had just learnt of it too, and requested it at once. Everything that the same
//! node is to provide is requested together.
//!
//! A newcomer is introduced together with its metadata, unless that takes too long. If its zone or role came later, the
//! application would have to decide everything twice.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_types::{Instant, NodeId};

use super::Swim;
use crate::wire::Request;
use crate::wire::exchange::BODIES_MAX;

/// How long a request waits after the first news, so that it also covers members that are announced just after it.
const SOON: Duration = Duration::from_millis(10);

/// Everything still missing is requested again after the probe timeout divided by this, and then at intervals that
/// double each time, up to the maximum. The node that sent the news may lack the metadata too, and so may all others
/// nearby.
const AGAIN: u32 = 5;
const AGAIN_MAX: Duration = Duration::from_secs(4);

/// The interval while a newcomer waits to be introduced: several peers are to be asked in that time.
const AGAIN_AWAITED: Duration = Duration::from_millis(50);

/// How long a newcomer waits for its metadata before it is introduced without it.
const INTRODUCED_WITHIN: Duration = Duration::from_millis(500);

/// The requests for missing metadata. The view itself lists the members that lack it.
#[derive(Debug)]
pub(super) struct Bodies {
    /// For each version that was announced but not requested yet, the node that announced it.
    sources: BTreeMap<NodeId, NodeId>,
    /// Newcomers that are not introduced yet, and the latest time at which they will be.
    unintroduced: BTreeMap<NodeId, Instant>,
    /// When to request the metadata that was announced lately.
    soon: Instant,
    /// When to request everything that is still missing, and the pause before the next time.
    again: Instant,
    pause: Duration,
}

impl Default for Bodies {
    fn default() -> Self {
        let (soon, again) = (Instant::END, Instant::END);
        Self { sources: BTreeMap::new(), unintroduced: BTreeMap::new(), soon, again, pause: Duration::ZERO }
    }
}

impl Bodies {
    pub(super) fn next_deadline(&self) -> Instant {
        self.unintroduced.values().copied().min().unwrap_or(Instant::END).min(self.soon).min(self.again)
    }
}

impl Swim {
    /// News of a member was accepted from `from`, so the member's metadata may be missing now.
    pub(super) fn note_announced(&mut self, now: Instant, node: &NodeId, from: &NodeId, is_new: bool) {
        if !self.view.lacking().contains(node) {
            return;
        }
        if is_new {
            self.bodies.unintroduced.insert(node.clone(), now + INTRODUCED_WITHIN);
        }
        self.bodies.sources.insert(node.clone(), from.clone());
        self.bodies.soon = self.bodies.soon.min(now + SOON);
    }

    /// Some of the missing metadata has arrived, or there is another node to ask, so the rest is requested again soon.
    pub(super) fn ask_for_bodies_soon(&mut self, now: Instant) {
        if !self.view.lacking().is_empty() {
            self.bodies.pause = self.config.probe_timeout / AGAIN;
            self.bodies.again = self.bodies.again.min(now + self.bodies.pause);
        }
    }

    /// Whether a newcomer must not be published yet.
    pub(super) fn is_unintroduced(&mut self, now: Instant, node: &NodeId) -> bool {
        let Some(until) = self.bodies.unintroduced.get(node) else { return false };
        let waits = now < *until && self.view.lacking().contains(node);
        if !waits {
            self.bodies.unintroduced.remove(node);
        }
        waits
    }

    /// Introduces all newcomers at once: a node that has just joined should find every member that it was told of.
    pub(super) fn introduce_all(&mut self, now: Instant) {
        for node in std::mem::take(&mut self.bodies.unintroduced).into_keys() {
            self.publish(now, &node);
        }
    }

    /// Introduces newcomers whose metadata takes too long, and requests what is missing.
    pub(super) fn look_for_bodies(&mut self, now: Instant) {
        let late: Vec<NodeId> =
            self.bodies.unintroduced.iter().filter(|(_, until)| now >= **until).map(|(node, _)| node.clone()).collect();
        for node in late {
            self.publish(now, &node);
        }
        if now >= self.bodies.again {
            let lacking = self.view.lacking().iter().cloned().collect();
            self.ask_for_bodies(lacking);
            let is_awaited = !self.bodies.unintroduced.is_empty();
            self.bodies.pause = if is_awaited { AGAIN_AWAITED } else { (self.bodies.pause * 2).min(AGAIN_MAX) };
            self.bodies.again = if self.view.lacking().is_empty() { Instant::END } else { now + self.bodies.pause };
            self.bodies.soon = Instant::END;
        } else if now >= self.bodies.soon {
            let announced =
                self.bodies.sources.keys().filter(|node| self.view.lacking().contains(*node)).cloned().collect();
            self.ask_for_bodies(announced);
            self.bodies.soon = Instant::END;
            self.ask_for_bodies_soon(now);
        }
    }

    fn ask_for_bodies(&mut self, lacking: Vec<NodeId>) {
        let (live_linked, sources) = (self.live_linked(), std::mem::take(&mut self.bodies.sources));
        let Some(anybody) = self.any_of(&live_linked) else { return };
        let mut asked: BTreeMap<NodeId, Vec<NodeId>> = BTreeMap::new();
        for node in lacking {
            let asks = [Some(&node), sources.get(&node)].into_iter().flatten().find(|asks| live_linked.contains(asks));
            asked.entry(asks.unwrap_or(&anybody).clone()).or_default().push(node);
        }
        for (to, mut nodes) in asked {
            // In random order. Otherwise, members whose metadata no nearby node has would block all others for ever.
            self.draws.shuffle(&mut nodes);
            nodes.truncate(BODIES_MAX);
            self.request(&to, &Request::Metadata(nodes));
        }
    }
}
