//! Keeps a node that was given another database from serving the group. Fencing cannot do that, because the node's own
//! store would show every key as new.
//!
//! A group's *origin* tells its copies in different databases apart. Each member announces one byte that says whether
//! it has served, and then its origin in eight big-endian bytes. Released nodes read these bytes and must pick the same
//! winner, so neither the layout nor the rule in `check` can change.

use std::sync::atomic::{AtomicBool, Ordering};

use cluster_manager::shards::ShardHost;

/// This node's announcement of its store.
pub(crate) struct StoreIdentity {
    host: ShardHost,
    origin: u64,
    has_served: AtomicBool,
}

/// Whether the member has served, and its origin.
fn parse(announcement: &[u8]) -> Option<(bool, u64)> {
    let [flag, origin @ ..] = announcement.first_chunk::<9>()?;
    Some((*flag != 0, u64::from_be_bytes(*origin)))
}

/// The origins of all members that serve a group, or are about to.
pub(crate) fn announced_origins(host: &ShardHost) -> Vec<u64> {
    host.stores().iter().filter_map(|entry| Some(parse(&entry.value)?.1)).collect()
}

impl StoreIdentity {
    pub(crate) fn announce(host: ShardHost, origin: u64) -> Self {
        host.announce_strict();
        let own = Self { host, origin, has_served: AtomicBool::new(false) };
        own.publish(false);
        own
    }

    fn publish(&self, has_served: bool) {
        self.host.announce_store([&[has_served.into()][..], &self.origin.to_be_bytes()].concat());
    }

    /// Fails if another member's store wins. A store in use wins over an unused one, and otherwise the older wins.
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
            self.publish(true);
        }
        Ok(())
    }
}
