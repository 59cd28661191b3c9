//! What the servers of shards on this node report to its health, its metrics and its shutdown.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster_types::internal::sync::Mutex;

use super::flag::Flag;

/// How this node serves one group of shards. Counts are since its start.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ShardStats {
    /// The name of the group.
    pub group: String,
    /// Why the group keeps this node from being ready, if it does.
    pub unready: Option<String>,
    /// The requests that wait for their handler to begin.
    pub requests_waiting: usize,
    /// The requests that were refused, because they could not have been answered in time.
    pub requests_refused: u64,
    /// The requests of handlers that were refused, because they closed a cycle.
    pub cycles: u64,
    /// The loads that wait for others to end.
    pub loads_waiting: usize,
    /// The loads that have ended, well or not.
    pub loads: u64,
    /// Those of them that failed or timed out.
    pub loads_failed: u64,
    /// The time that all of them took.
    pub load_time: Duration,
    /// The moves whose successor did not take the shard after all.
    pub moves_failed: u64,
    /// The shards whose state is in this node's memory.
    pub states_held: u64,
    /// The states that were dropped without a `save`, or whose saved form did not reach the next owner.
    pub states_dropped: u64,
    /// Set if the group is served by `cluster-durable`.
    pub durable: Option<DurableStats>,
}

/// How this node serves one group of durable state. Counts are since its start.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct DurableStats {
    /// The commits that the store has answered. Many keys share one.
    pub commits: u64,
    /// The time that all of them took.
    pub commit_time: Duration,
    /// The states and ids that were looked up in the store.
    pub lookups: u64,
    /// The memory of the cached states.
    pub cache_bytes: usize,
    /// The calls to the store that failed or timed out.
    pub store_errors: u64,
    /// How often a shard found that the store had lost acknowledged commits.
    pub store_regressions: u64,
    /// The requests whose handler failed, or whose state could not be read.
    pub requests_failed: u64,
    /// The messages that were applied.
    pub messages: u64,
    /// The attempts at messages that failed.
    pub messages_failed: u64,
    /// How long ago the oldest message that has not been applied was due.
    pub message_lag: Duration,
}

/// A group that this node calls or serves.
#[derive(Debug)]
pub(crate) struct Followed {
    pub(crate) name: String,
    pub(crate) count: u32,
    /// Whether this node has had to wait before it could serve the group.
    pub(crate) has_waiting_server: AtomicBool,
}

#[derive(Debug, Default)]
pub(crate) struct Servers {
    stats: Mutex<Vec<ShardStats>>,
    /// What the application has last said of itself.
    pub(crate) is_unhealthy: Flag,
    pub(crate) is_drained: Flag,
    /// Whether a group has an arbiter other than the voters.
    pub(crate) has_arbiter: Flag,
    followed: Mutex<Vec<Weak<Followed>>>,
}

impl Servers {
    pub(crate) fn update(&self, group: &str, change: impl FnOnce(&mut ShardStats)) {
        let mut all = self.stats.lock();
        let index = all.iter().position(|stats| stats.group == group).unwrap_or(all.len());
        if index == all.len() {
            all.push(ShardStats { group: group.to_owned(), ..ShardStats::default() });
        }
        change(&mut all[index]);
    }

    /// The group counts as followed until the result is dropped.
    pub(crate) fn follow(&self, name: &str, count: u32) -> Arc<Followed> {
        let group = Arc::new(Followed { name: name.to_owned(), count, has_waiting_server: AtomicBool::new(false) });
        let mut all = self.followed.lock();
        all.retain(|group| group.strong_count() > 0);
        all.push(Arc::downgrade(&group));
        group
    }

    pub(crate) fn followed(&self) -> Vec<Arc<Followed>> {
        self.followed.lock().iter().filter_map(Weak::upgrade).collect()
    }

    pub(crate) fn stats(&self) -> Vec<ShardStats> {
        self.stats.lock().clone()
    }

    pub(crate) fn total(&self, count: impl Fn(&ShardStats) -> u64) -> u64 {
        self.stats.lock().iter().map(count).sum()
    }
}
