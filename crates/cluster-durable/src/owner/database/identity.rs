//! Keeps a node with another database from serving. No fence can do that: its own store would show every key as new.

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

/// Those of all members that serve a group, or are about to.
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

    /// A store that is in use wins over one that is not, and then the older one.
    pub(crate) fn check(&self) -> Result<(), String> {
        let has_served = self.has_served.load(Ordering::Relaxed);
        for entry in self.host.stores() {
            let Some((is_in_use, origin)) = parse(&entry.value) else { continue };
            let wins = if is_in_use == has_served { origin < self.origin } else { is_in_use };
            if origin != self.origin && wins {
                return Err(format!(
                    "{} serves this group from another database: give all nodes the same one",
                    entry.node
                ));
            }
        }
        Ok(())
    }

    /// Call it before a shard is served.
    pub(crate) fn claim(&self) -> Result<(), String> {
        self.check()?;
        if !self.has_served.swap(true, Ordering::Relaxed) {
            self.publish(true);
        }
        Ok(())
    }
}
