//! Metadata that was announced but has not arrived yet.
//!
//! News of a member contains the version of its metadata. The metadata itself is requested from the member, or from the
//! node that sent the news: that node had just learnt of it too, and requested it at once. Everything that the same
//! node is to provide is requested together.
//!
//! A newcomer is published together with its metadata, unless that takes too long. If its zone or role came later, the
//! application would have to decide everything twice.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_types::{Instant, NodeId, Rng};

use crate::swim::known::links::{Links, any_of};
use crate::swim::known::view::View;
use crate::wire::exchange::BODIES_MAX;

/// How long a request waits after the first news, so that it also covers members that are announced just after it.
const SOON: Duration = Duration::from_millis(10);

/// Everything still missing is requested again after the probe timeout divided by this, and then at intervals that
/// double each time, up to the maximum. The node that sent the news may lack the metadata too, and so may all others
/// nearby.
const AGAIN: u32 = 5;
const AGAIN_MAX: Duration = Duration::from_secs(4);

/// The interval while a newcomer waits to be published: several peers are to be asked in that time.
const AGAIN_AWAITED: Duration = Duration::from_millis(50);

/// How long a newcomer waits for its metadata before it is published without it.
const PUBLISHED_WITHIN: Duration = Duration::from_millis(500);

/// The requests for missing metadata. The view itself lists the members that lack it.
#[derive(Debug)]
pub(crate) struct MetadataFetches {
    /// For each version that was announced but not requested yet, the node that announced it.
    sources: BTreeMap<NodeId, NodeId>,
    /// Newcomers that are not published yet, and the latest time at which they will be.
    unpublished: BTreeMap<NodeId, Instant>,
    /// When to request the metadata that was announced lately.
    soon: Instant,
    /// When to request everything that is still missing, and the pause before the next time.
    again: Instant,
    pause: Duration,
    first_pause: Duration,
}

impl MetadataFetches {
    pub(crate) fn new(probe_timeout: Duration) -> Self {
        let (soon, again, first_pause) = (Instant::END, Instant::END, probe_timeout / AGAIN);
        Self { sources: BTreeMap::new(), unpublished: BTreeMap::new(), soon, again, pause: Duration::ZERO, first_pause }
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        self.unpublished.values().copied().min().unwrap_or(Instant::END).min(self.soon).min(self.again)
    }

    /// News of a member was accepted from `from`, and its metadata is missing.
    pub(crate) fn note_announced(&mut self, now: Instant, node: &NodeId, from: &NodeId, is_new: bool) {
        if is_new {
            self.unpublished.insert(node.clone(), now + PUBLISHED_WITHIN);
        }
        self.sources.insert(node.clone(), from.clone());
        self.soon = self.soon.min(now + SOON);
    }

    /// Some of the missing metadata has arrived, or there is another node to ask, so the rest is requested again soon.
    pub(crate) fn ask_soon(&mut self, now: Instant, view: &View) {
        if !view.lacking().is_empty() {
            self.pause = self.first_pause;
            self.again = self.again.min(now + self.pause);
        }
    }

    /// Whether a newcomer must not be published yet.
    pub(crate) fn delays_publishing(&mut self, now: Instant, node: &NodeId, view: &View) -> bool {
        let Some(until) = self.unpublished.get(node) else { return false };
        let waits = now < *until && view.lacking().contains(node);
        if !waits {
            self.unpublished.remove(node);
        }
        waits
    }

    /// The newcomers that wait for their metadata until `by` at most. They wait no longer.
    pub(crate) fn take_unpublished(&mut self, by: Instant) -> Vec<NodeId> {
        let late =
            Vec::from_iter(self.unpublished.iter().filter(|(_, until)| by >= **until).map(|(node, _)| node.clone()));
        late.iter().for_each(|node| _ = self.unpublished.remove(node));
        late
    }

    /// Whose metadata to request now, by the peer to ask.
    pub(crate) fn poll_requests(
        &mut self,
        now: Instant,
        view: &View,
        links: &Links,
        draws: &mut Rng,
    ) -> BTreeMap<NodeId, Vec<NodeId>> {
        let mut asked: BTreeMap<NodeId, Vec<NodeId>> = BTreeMap::new();
        if now < self.again.min(self.soon) {
            return asked;
        }
        let sources = std::mem::take(&mut self.sources);
        let asks_all = now >= self.again;
        self.soon = Instant::END;
        if asks_all {
            self.pause = if self.unpublished.is_empty() { (self.pause * 2).min(AGAIN_MAX) } else { AGAIN_AWAITED };
            self.again = if view.lacking().is_empty() { Instant::END } else { now + self.pause };
        } else {
            self.ask_soon(now, view);
        }
        let peers = links.live(view);
        let Some(anybody) = any_of(&peers, draws) else { return asked };
        for node in view.lacking().iter().filter(|node| asks_all || sources.contains_key(*node)) {
            let asks = [Some(node), sources.get(node)].into_iter().flatten().find(|asks| peers.contains(asks));
            asked.entry(asks.unwrap_or(&anybody).clone()).or_default().push(node.clone());
        }
        for nodes in asked.values_mut() {
            // In random order. Otherwise, members whose metadata no nearby node has would block all others for ever.
            draws.shuffle(nodes);
            nodes.truncate(BODIES_MAX);
        }
        asked
    }
}
