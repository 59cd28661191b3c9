//! The seeds that a node was told of, which it looks at again for as long as it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use cluster_types::sync::Mutex;
use cluster_types::{Instant, NodeId};
use tokio::sync::Notify;

use super::{SEEDS_MAX, Seed};

/// How long the dial of a join and its request for the list may take.
const JOIN_MAX: Duration = Duration::from_secs(8);

/// The seeds, shared by those who name them and the task that looks.
#[derive(Debug, Default)]
pub(crate) struct Watched {
    /// Locked for one read or write.
    seeds: Mutex<BTreeSet<Seed>>,
    /// The addresses that a join is trying, and until when at most. Locked likewise.
    tried: Mutex<BTreeMap<SocketAddr, Instant>>,
    /// The one member that the seeds lead to. If it leaves and starts again, it may know nobody.
    only_member: Mutex<Option<NodeId>>,
    changed: Notify,
}

impl Watched {
    /// A join dials this address.
    pub(crate) fn note_dial(&self, now: Instant, addr: SocketAddr) {
        let mut tried = self.tried.lock();
        tried.retain(|_, until| now < *until);
        tried.insert(addr, now + JOIN_MAX);
    }

    /// The dial has ended, and another one may find more than it did.
    pub(crate) fn release(&self, addr: SocketAddr) {
        self.tried.lock().remove(&addr);
    }

    /// Whether a join may still be waiting for this address. If the seed there is slow, a second handshake makes it slower.
    pub(crate) fn is_tried(&self, now: Instant, addr: SocketAddr) -> bool {
        self.tried.lock().get(&addr).is_some_and(|until| now < *until)
    }

    /// Adds as many as there is room for.
    pub(crate) fn add(&self, more: impl IntoIterator<Item = Seed>) {
        let mut seeds = self.seeds.lock();
        let before = seeds.len();
        seeds.extend(more.into_iter().take(SEEDS_MAX - before));
        let has_grown = seeds.len() > before;
        drop(seeds);
        if has_grown {
            self.changed.notify_one();
        }
    }

    pub(crate) fn contains(&self, seed: &Seed) -> bool {
        self.seeds.lock().contains(seed)
    }

    pub(crate) fn all(&self) -> Vec<Seed> {
        self.seeds.lock().iter().cloned().collect()
    }

    pub(crate) fn set_only_member(&self, node: Option<NodeId>) {
        *self.only_member.lock() = node;
    }

    pub(crate) fn note_leave(&self, node: &NodeId) {
        if self.only_member.lock().take_if(|only| only == node).is_some() {
            self.changed.notify_one();
        }
    }

    /// Waits until there is a new seed, or the only member behind the seeds has left.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}
