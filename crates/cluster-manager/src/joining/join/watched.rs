//! The seeds that a node was told of, which it looks at again for as long as it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use cluster_gossip::MemberTable;
use cluster_types::internal::sync::Mutex;
use cluster_types::{Claim, Instant};
use tokio::sync::Notify;

use super::{JoinSeed, SEEDS_MAX};

/// How long the dial of a join and its request for the list may take.
const JOIN_MAX: Duration = Duration::from_secs(8);

/// With this many members, one of them looks at a seed soon anyway, and all at once would swamp it.
const MANY_MEMBERS: usize = 8;

/// The seeds, shared by those who name them and the task that looks.
#[derive(Debug, Default)]
pub(crate) struct Watched {
    /// Locked for one read or write.
    seeds: Mutex<BTreeSet<JoinSeed>>,
    /// The addresses that a join is trying, and until when at most. Locked likewise.
    tried: Mutex<BTreeMap<SocketAddr, Instant>>,
    /// The addresses that the seeds last stood for. Locked likewise.
    places: Mutex<BTreeSet<SocketAddr>>,
    changed: Notify,
}

impl Watched {
    /// A join dials this address.
    pub(crate) fn note_dial(&self, now: Instant, addr: SocketAddr) {
        let mut tried = self.tried.lock();
        tried.retain(|_, until| now < *until);
        tried.insert(addr, now + JOIN_MAX);
    }

    /// The dial or its link has ended, and another one may find more than it did.
    pub(crate) fn release(&self, addr: SocketAddr) {
        self.tried.lock().remove(&addr);
    }

    /// Whether a join may still be waiting for this address. If the seed there is slow, a second handshake makes it slower.
    pub(crate) fn is_tried(&self, now: Instant, addr: SocketAddr) -> bool {
        self.tried.lock().get(&addr).is_some_and(|until| now < *until)
    }

    /// Adds as many as there is room for.
    pub(crate) fn add(&self, more: impl IntoIterator<Item = JoinSeed>) {
        let mut seeds = self.seeds.lock();
        let before = seeds.len();
        seeds.extend(more.into_iter().take(SEEDS_MAX - before));
        let has_grown = seeds.len() > before;
        drop(seeds);
        if has_grown {
            self.changed.notify_one();
        }
    }

    pub(crate) fn contains(&self, seed: &JoinSeed) -> bool {
        self.seeds.lock().contains(seed)
    }

    pub(crate) fn all(&self) -> Vec<JoinSeed> {
        self.seeds.lock().iter().cloned().collect()
    }

    /// The seeds were looked up. A name may have no address while its node is down, so an empty answer changes nothing.
    pub(crate) fn note_places(&self, places: &BTreeSet<SocketAddr>) {
        if !places.is_empty() {
            self.places.lock().clone_from(places);
        }
    }

    /// A join has reached a node here, perhaps through a name that no look has found an address for yet.
    pub(crate) fn note_answer(&self, addr: SocketAddr) {
        let mut places = self.places.lock();
        if places.is_empty() {
            places.insert(addr);
        }
    }

    /// Another member leaves, for good or to restart. If the seeds lead to no other, its next process may know nobody.
    pub(crate) fn note_leave(&self, leaver: &Claim, members: &MemberTable) {
        addresses_of(leaver).for_each(|addr| self.release(addr));
        let places = self.places.lock();
        let is_seed = |claim: &Claim| addresses_of(claim).any(|addr| places.contains(&addr));
        let staying = || members.iter().filter(|member| member.state().is_live() && *member.node() != leaver.node);
        let was_only_seed = is_seed(leaver)
            && staying().nth(MANY_MEMBERS - 1).is_none()
            && !staying().any(|member| is_seed(&member.claim));
        drop(places);
        if was_only_seed {
            self.changed.notify_one();
        }
    }

    /// Waits until there is a new seed, or the only member behind the seeds has left.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}

fn addresses_of(claim: &Claim) -> impl Iterator<Item = SocketAddr> {
    [Some(claim.addr), claim.facts.also_at()].into_iter().flatten()
}
