//! Reports a group's problems to health, the metrics and the log.
//!
//! No caller clears a problem: it expires unless it is reported again. Each kind keeps only its latest case, so a flood
//! of reports costs no memory, and is logged at a limited rate. A new kind needs a name in `Problem::shown` and a
//! counter in `Monitor::count_problem`. Users' alerts match the names, so released ones cannot change.
//!
//! A text may quote keys and handlers' errors. Only operators see it, unless `Problem::is_public` lists its kind.

use std::collections::BTreeMap;
use std::sync::MutexGuard;
use std::time::Duration;

use cluster_manager::health::{ProblemKind, ProblemSlot, Severity};
use cluster_manager::internal::shards::ShardHost;
use cluster_manager::internal::{ClusterInternals, set_private};
use cluster_manager::shards::DurableStats;
use cluster_manager::types::internal::sync::Mutex;
use cluster_manager::{Cluster, NodeId, WeakCluster};
use tokio::time::{Instant, sleep};

use super::activity::Activity;

const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The length of the windows over which rates are measured.
const WINDOW_SECONDS: u64 = 5;

/// Health names a key with this many requests a second.
const HOT_KEY_RATE: f64 = 1_000.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Problem {
    /// A call to the store has failed or timed out.
    StoreFails,
    /// Commits take long on average.
    StoreSlow,
    /// A server that lacks acknowledged commits has answered a read.
    StoreStale,
    /// The store itself names something that slows it down, or only large calls fail.
    StoreHindered,
    /// The store has lost acknowledged commits.
    StoreWentBack,
    /// This node leaves its shards to servers that the store answers better.
    ShardsYielded,
    /// Another cluster uses the group in the same database.
    GroupShared,
    /// The store no longer has the group that this node has opened. This alone makes the node unready.
    GroupReplaced,
    /// A request has failed, or a key's row is unreadable.
    KeyFails,
    /// A key has reached `HOT_KEY_RATE`.
    KeyHot,
    /// A state has more than half of the largest size.
    StateLarge,
    /// A request was refused because its key is busy.
    KeyOverloaded,
    /// A request was refused because the store or the handlers' memory is at its limit.
    Overloaded,
    /// A stored message has failed, or is unreadable.
    MessageFails,
    /// A message may have crashed a process. The number is the seconds until the message's next attempt.
    MessageCrashes(u64),
    /// Messages run long after they were due.
    MessagesLate,
}

impl Problem {
    /// Whether no text of this kind quotes users' data, so that every reader may see it.
    const fn is_public(self) -> bool {
        matches!(
            self,
            Self::StoreFails
                | Self::StoreSlow
                | Self::StoreStale
                | Self::StoreHindered
                | Self::StoreWentBack
                | Self::ShardsYielded
                | Self::GroupShared
                | Self::GroupReplaced
                | Self::Overloaded
        )
    }

    /// The problem's kind in health, and for how many seconds it stays there. That time is longer than a lasting
    /// problem takes to recur, so health does not flap.
    const fn shown(self) -> (&'static str, u64) {
        match self {
            Self::StoreFails => ("durable_store_fails", 15),
            Self::StoreSlow => ("durable_store_slow", 15),
            Self::StoreStale => ("durable_store_stale", 90),
            Self::StoreHindered => ("durable_store_hindered", 15),
            Self::ShardsYielded => ("durable_shards_yielded", 3),
            Self::Overloaded => ("durable_overloaded", 15),
            Self::GroupShared => ("durable_group_shared", 90),
            Self::GroupReplaced => ("durable_group_replaced", 7),
            Self::StoreWentBack => ("durable_store_went_back", 3600),
            Self::KeyFails => ("durable_key_fails", 60),
            Self::KeyHot => ("durable_key_hot", 15),
            Self::StateLarge => ("durable_state_large", 3600),
            Self::KeyOverloaded => ("durable_key_overloaded", 15),
            Self::MessageFails => ("durable_message_fails", 90),
            Self::MessageCrashes(pause) => ("durable_message_crashes", pause + 30),
            Self::MessagesLate => ("durable_messages_late", 15),
        }
    }
}

pub(crate) struct Monitor {
    cluster: WeakCluster,
    pub(crate) node: NodeId,
    pub(crate) group: String,
    host: ShardHost,
    activity: Mutex<Activity>,
    /// The problems that health shows now, by kind.
    shown: Mutex<BTreeMap<&'static str, Shown>>,
    /// Health lists older slots first. This one is made at the start, so that the cause comes before its symptoms.
    store_slot: ProblemSlot,
}

struct Shown {
    slot: ProblemSlot,
    text: String,
    until: Instant,
    log_from: Instant,
}

impl Monitor {
    pub(crate) fn new(cluster: &Cluster, group: &str) -> Self {
        Self {
            cluster: cluster.downgrade(),
            node: cluster.node().clone(),
            group: group.to_owned(),
            host: cluster.shard_host(group).expect("the shards have checked the name"),
            activity: Mutex::new(Activity::new(Instant::now())),
            shown: Mutex::default(),
            store_slot: cluster.problem_slot(ProblemKind::new(Problem::StoreFails.shown().0)),
        }
    }

    pub(crate) fn wall_clock_ms(&self) -> u64 {
        self.host.wall_clock_ms()
    }

    pub(crate) fn log_cut_messages(&self, shard: u32, count: usize) {
        tracing::warn!(node = %self.node, group = self.group, shard, count, "running messages are cut short, and run again");
    }

    pub(crate) fn activity(&self) -> MutexGuard<'_, Activity> {
        self.activity.lock()
    }

    pub(crate) fn count(&self, change: impl FnOnce(&mut DurableStats)) {
        self.host.update_stats(|stats| change(stats.durable.get_or_insert_default()));
    }

    pub(crate) fn count_commit(&self, took: Duration) {
        self.count(|stats| {
            stats.commits += 1;
            stats.commit_time += took;
        });
        self.activity().totals.commits.add(took);
    }

    /// Counts a message that has been applied.
    pub(crate) fn count_message(&self) {
        self.count(|stats| stats.messages += 1);
        self.activity().totals.messages += 1;
    }

    /// The kinds and texts of the problems that health shows now.
    pub(crate) fn problems(&self) -> Vec<(&'static str, String)> {
        self.shown.lock().iter().map(|(kind, shown)| (*kind, shown.text.clone())).collect()
    }

    pub(crate) fn is_store_failing(&self) -> bool {
        self.shown.lock().contains_key(Problem::StoreFails.shown().0)
    }

    fn count_problem(&self, which: Problem) {
        self.host.update_stats(|stats| {
            let durable = stats.durable.get_or_insert_default();
            match which {
                Problem::StoreFails | Problem::StoreStale | Problem::GroupShared | Problem::GroupReplaced => {
                    durable.store_errors += 1
                }
                Problem::StoreWentBack => durable.store_regressions += 1,
                Problem::KeyFails => durable.requests_failed += 1,
                Problem::KeyOverloaded | Problem::Overloaded => stats.requests_refused += 1,
                Problem::MessageFails | Problem::MessageCrashes(_) => durable.messages_failed += 1,
                Problem::MessagesLate
                | Problem::StoreHindered
                | Problem::StoreSlow
                | Problem::ShardsYielded
                | Problem::KeyHot
                | Problem::StateLarge => {}
            }
        });
        let totals = &mut self.activity().totals;
        match which {
            Problem::StoreFails | Problem::StoreStale | Problem::GroupShared | Problem::GroupReplaced => {
                totals.store_errors += 1
            }
            Problem::KeyFails | Problem::KeyOverloaded | Problem::Overloaded => totals.request_errors += 1,
            Problem::MessageFails | Problem::MessageCrashes(_) => totals.message_errors += 1,
            _ => {}
        }
    }

    pub(crate) fn report(&self, which: Problem, problem: &str) {
        self.count_problem(which);
        let Some(cluster) = self.cluster.upgrade() else { return };
        let (kind, seconds) = which.shown();
        let now = Instant::now();
        let mut all = self.shown.lock();
        let slot = || match which {
            Problem::StoreFails => self.store_slot.clone(),
            _ => cluster.problem_slot(ProblemKind::new(kind)),
        };
        let new = || Shown { slot: slot(), text: String::new(), until: now, log_from: now };
        let shown = all.entry(kind).or_insert_with(new);
        shown.until = shown.until.max(now + Duration::from_secs(seconds));
        shown.text = format!("in the group {:?}, {problem}", self.group);
        let severity = if which == Problem::GroupReplaced { Severity::Unready } else { Severity::Warning };
        match which.is_public() {
            true => shown.slot.set(severity, &*shown.text),
            false => set_private(&shown.slot, severity, &*shown.text),
        }
        if now >= shown.log_from {
            shown.log_from = now + LOG_INTERVAL;
            tracing::warn!(node = %self.node, group = self.group, kind, problem, "durable state has a problem");
        }
    }

    fn end_window(&self) {
        let mut activity = self.activity();
        activity.end_window(Instant::now());
        let rates = activity.rates().clone();
        let slow_commit_time = rates.commit_time.filter(|_| activity.is_store_slow());
        drop(activity);
        if let Some(time) = slow_commit_time {
            let node = &self.node;
            let problem = format!(
                "the store takes {time:.1?} for a commit, and every request waits for one: see its load, its locks, its disk and \
                 any standby; if only {node} reports this, check its way to the store, and `cluster drain` it meanwhile"
            );
            self.report(Problem::StoreSlow, &problem);
        }
        if let Some((key, rate)) = rates.keys.first().filter(|(_, rate)| *rate >= HOT_KEY_RATE) {
            let problem = format!(
                "the key {key:?} gets {rate:.0} requests a second, and no other node can take any of them: find their caller, or \
                 split the key"
            );
            self.report(Problem::KeyHot, &problem);
        }
    }

    /// Ticks once a second to end windows, publish the cache's size, and expire problems.
    pub(crate) async fn run(&self, cache_bytes: impl Fn() -> usize) {
        for second in 0..=u64::MAX {
            if second > 0 && second % WINDOW_SECONDS == 0 {
                self.end_window();
            }
            let bytes = cache_bytes();
            self.count(|stats| stats.cache_bytes = bytes);
            self.shown.lock().retain(|kind, shown| {
                let lasts = Instant::now() < shown.until;
                if !lasts {
                    shown.slot.clear();
                    tracing::info!(node = %self.node, group = self.group, kind, "a problem has not recurred");
                }
                lasts
            });
            sleep(Duration::from_secs(1)).await;
        }
    }
}
