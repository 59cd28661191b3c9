//! Keeps a node with another database from serving. No fence can do that: its own store would show every key as new.

use std::sync::atomic::{AtomicBool, Ordering};

use cluster_manager::shards::ShardHost;

/// This node's announcement of its store.
pub(super) struct Origin {
    host: ShardHost,
    origin: u64,
    has_served: AtomicBool,
}

impl Origin {
    pub(super) fn announce(host: ShardHost, origin: u64) -> Self {
        let own = Self { host, origin, has_served: AtomicBool::new(false) };
        own.publish(false);
        own
    }

    fn publish(&self, has_served: bool) {
        self.host.announce_store([&[has_served.into()][..], &self.origin.to_be_bytes()].concat());
    }

    /// A store that is in use wins over one that is not, and then the older one.
    pub(super) fn check(&self) -> Result<(), String> {
        let has_served = self.has_served.load(Ordering::Relaxed);
        for entry in self.host.stores() {
            let Some([flag, origin @ ..]) = entry.value.first_chunk::<9>() else { continue };
            let origin = u64::from_be_bytes(*origin);
            if origin != self.origin && (*flag == 0, origin) < (!has_served, self.origin) {
                return Err(format!(
                    "{} serves this group from another database: give all nodes the same one",
                    entry.node
                ));
            }
        }
        Ok(())
    }

    /// Call it before a shard is served.
    pub(super) fn claim(&self) -> Result<(), String> {
        self.check()?;
        if !self.has_served.swap(true, Ordering::Relaxed) {
            self.publish(true);
        }
        Ok(())
    }
}
