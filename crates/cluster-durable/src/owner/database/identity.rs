//! Keeps a node that was given another database from serving the group. Fencing cannot do that, because the node's own
//! store would show every key as new.
//!
//! A group's *origin* tells its copies in different databases apart. Each member announces one byte that says whether
//! it has served, and then its origin in eight big-endian bytes. Released nodes read these bytes and must pick the same
//! winner, so neither these bytes nor the rule in `check` can change.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster_manager::shards::ShardHost;
use cluster_manager::{Cluster, NodeId};

use crate::sync::lock;

/// The length of the flag and the origin. The *lives* (ids of runs of processes) that a member vouches for follow, and
/// released nodes skip them.
const HEADER_LEN: usize = 9;

/// A server that is later than 0.6.0 also sets the `strict` flag under this name, which is that of no group.
const AFTER_0_6_0: &str = "cluster-durable after 0.6.0";

/// This node's announcement of its store.
pub(crate) struct StoreIdentity {
    host: ShardHost,
    after_0_6_0: ShardHost,
    origin: u64,
    has_served: AtomicBool,
    /// The encoded lives that this node vouches for. The lock also keeps concurrent announcements in order.
    vouched: Mutex<Vec<u8>>,
}

/// Whether the member has served, and its origin.
fn parse(announcement: &[u8]) -> Option<(bool, u64)> {
    let [flag, origin @ ..] = announcement.first_chunk::<HEADER_LEN>()?;
    Some((*flag != 0, u64::from_be_bytes(*origin)))
}

/// The origins of all members that serve a group, or are about to.
pub(crate) fn announced_origins(host: &ShardHost) -> Vec<u64> {
    host.stores().iter().filter_map(|entry| Some(parse(&entry.value)?.1)).collect()
}

impl StoreIdentity {
    pub(crate) fn announce(cluster: &Cluster, host: ShardHost, origin: u64) -> Self {
        let after_0_6_0 = cluster.shard_host(AFTER_0_6_0).expect("the name is valid");
        after_0_6_0.announce_strict();
        // This separate flag tells owners not to ignore unknown fields in this node's requests.
        host.announce_strict();
        let own = Self { host, after_0_6_0, origin, has_served: AtomicBool::new(false), vouched: Mutex::default() };
        own.publish();
        own
    }

    /// Whether a member has a later release of this crate than 0.6.0. Only such a caller lists the fields that it never
    /// reads in every part of a request.
    pub(crate) fn is_after_0_6_0(&self, member: &NodeId) -> bool {
        self.after_0_6_0.is_strict(member)
    }

    /// Announces that the processes with these lives use this node's database. The origin cannot show that, because a
    /// copy of the database has the same. `arbiter::allowlist` uses this.
    pub(crate) fn vouch_for(&self, lives: &BTreeSet<u64>) {
        *lock(&self.vouched) = lives.iter().flat_map(|life| life.to_be_bytes()).collect();
        self.publish();
    }

    /// The lives that the members with these lives vouch for.
    pub(crate) fn vouched_by(&self, lives: &BTreeSet<u64>) -> BTreeSet<u64> {
        let entries = self.host.stores();
        let trusted = entries.iter().filter(|entry| lives.contains(&entry.life.get()));
        let encoded = trusted.filter_map(|entry| entry.value.get(HEADER_LEN..)).flat_map(|list| list.chunks(8));
        encoded.filter_map(|life| life.try_into().ok()).map(u64::from_be_bytes).collect()
    }

    fn publish(&self) {
        let vouched = lock(&self.vouched);
        let has_served = self.has_served.load(Ordering::Relaxed);
        self.host.announce_store([&[has_served.into()][..], &self.origin.to_be_bytes(), &vouched].concat());
    }

    /// Fails if another member's store wins. A store in use wins over an unused one, and otherwise the older wins,
    /// which has the lower origin.
    pub(crate) fn check(&self) -> Result<(), String> {
        let has_served = self.has_served.load(Ordering::Relaxed);
        for entry in self.host.stores() {
            let Some((is_in_use, origin)) = parse(&entry.value) else { continue };
            let other_wins = if is_in_use == has_served { origin < self.origin } else { is_in_use };
            if origin != self.origin && other_wins {
                let node = entry.node;
                return Err(format!("{node} serves this group from another database: give all nodes the same one"));
            }
        }
        Ok(())
    }

    /// Checks again, and announces that this store is in use. Call this before a shard is served.
    pub(crate) fn mark_in_use(&self) -> Result<(), String> {
        self.check()?;
        if !self.has_served.swap(true, Ordering::Relaxed) {
            self.publish();
        }
        Ok(())
    }
}
