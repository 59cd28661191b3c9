//! Polls a store for the first due message of each shard, in one call for all groups that a node serves from it.
//!
//! Polling finds timers, and the messages whose sender's notice was lost. It also tells the store's clock, and how late
//! messages are (the *lag*). A poll usually begins where the scheduler has read everything. Now and then it *looks
//! back*, from the start of each shard, to find rows that became visible late and the oldest message.
//!
//! The poller holds its groups weakly, also during a call, so that it keeps none alive.
//!
//! A `Position` is a message's shard, due time in milliseconds since 1970, and id. `Now::of` picks the clock by which
//! it is due: the wall clock for a timer, and otherwise the store's.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::Cluster;
use cluster_manager::types::internal::sync::Mutex;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::owner::context::GroupContext;
use crate::owner::database::clock_sync::ClockSync;
use crate::owner::health::monitor::Problem;
use crate::owner::scheduler::handle::PolledLag;
use crate::owner::scheduler::lanes::Lane;
use crate::owner::shard::loaded::Term;
use crate::store::{Now, Position, Store};

const INTERVAL: Duration = Duration::from_millis(250);

/// The bounds of the interval between two looks back. Deleted rows may fill the start of the store's index, so the
/// interval grows until looking back takes a five-hundredth of the time.
const LOOK_BACK_MIN: Duration = Duration::from_secs(2);
const LOOK_BACK_MAX: Duration = Duration::from_secs(600);
const LOOK_BACK_SHARE: u32 = 500;

/// Health shows messages that are later than this.
const LATE: Duration = Duration::from_secs(30);

/// The handle that the groups of one store share. Dropping it ends the loop.
pub(crate) struct Poller {
    poll_loop: Arc<PollLoop>,
    _task: DropGuard,
}

struct PollLoop {
    /// Makes the call, and estimates the store's clock from the answer.
    clock: Arc<ClockSync>,
    groups: Mutex<Vec<Weak<GroupContext>>>,
}

/// One group's part of a poll.
struct GroupPoll {
    group: Weak<GroupContext>,
    /// Each shard that this node owns, with the position up to which the scheduler has read everything.
    shards: Vec<(Term, Position)>,
    /// How long each running message has run, by its id. The times are taken before the call, whose answer may have a
    /// message that has ended since.
    run_times: BTreeMap<Bytes, Duration>,
}

/// When a poll next begins at the start of each shard.
struct LookBack {
    at: Instant,
    interval: Duration,
    /// How long the last poll took, unless it has failed or looked back. A look back is measured against this, and
    /// waits until there is one.
    baseline: Option<Duration>,
}

impl Poller {
    pub(crate) fn start(cluster: &Cluster, store: &Arc<dyn Store>) -> Arc<Self> {
        let poll_loop = Arc::new(PollLoop { clock: ClockSync::new(Arc::clone(store)), groups: Mutex::default() });
        let dropped = CancellationToken::new();
        let poller = Arc::new(Self { poll_loop: Arc::clone(&poll_loop), _task: dropped.clone().drop_guard() });
        cluster.spawner().spawn(Box::pin(async move {
            dropped.run_until_cancelled(poll_loop.run()).await;
        }));
        poller
    }

    /// Returns how many groups have come before.
    pub(crate) fn add(&self, group: &Arc<GroupContext>) -> usize {
        let mut groups = self.poll_loop.groups.lock();
        groups.push(Arc::downgrade(group));
        groups.len() - 1
    }

    pub(crate) fn groups(&self) -> usize {
        self.poll_loop.groups.lock().len()
    }

    pub(crate) fn clock(&self) -> Arc<ClockSync> {
        Arc::clone(&self.poll_loop.clock)
    }
}

impl PollLoop {
    async fn run(&self) {
        let mut look_back = LookBack { at: Instant::now(), interval: LOOK_BACK_MIN, baseline: None };
        loop {
            let began = Instant::now();
            let looks_back = look_back.baseline.is_some() && began >= look_back.at;
            if let Some(has_succeeded) = self.poll(looks_back).await {
                look_back.handle_poll(looks_back, began.elapsed(), has_succeeded);
            }
            sleep_until(began + INTERVAL).await;
        }
    }

    /// Returns whether the call has succeeded. A node without shards makes none.
    async fn poll(&self, looks_back: bool) -> Option<bool> {
        let groups = Vec::from_iter(self.groups.lock().iter().filter_map(Weak::upgrade));
        // The highest latency gives the most careful estimate of which commits have become visible.
        let began = groups.iter().map(|group| group.database.time()).max_by_key(|time| time.latency)?;
        let mut after = Vec::new();
        let mut parts = Vec::new();
        for group in groups {
            let shards = group.scheduler.update(|scheduler| scheduler.poll_from(began));
            let start =
                |from: &Position| if looks_back { group.scheduler.lock().start_of(from.shard) } else { from.clone() };
            after.extend(shards.iter().map(|(_, from)| (group.database.group(), start(from))));
            if shards.is_empty() {
                set_lag(&group, PolledLag::default());
            }
            let run_times = group.scheduler.lock().run_times(began.instant);
            parts.push(GroupPoll { group: Arc::downgrade(&group), shards, run_times });
        }
        if after.is_empty() {
            return None;
        }
        let polled = self.clock.poll(&after, began.now).await;
        // The answer has one entry for each shard, in the order of `after`.
        let mut first = polled.as_ref().map_or(&[][..], |polled| &polled.first);
        for GroupPoll { group, shards, run_times } in parts {
            let own = first.split_off(..shards.len()).unwrap_or_default();
            let Some(group) = group.upgrade() else { continue };
            group.database.note("read messages", began.instant, polled.as_ref().err());
            match &polled {
                Ok(polled) => {
                    group.scheduler.update(|scheduler| {
                        for ((term, from), first) in shards.iter().zip(own) {
                            scheduler.handle_poll(*term, from, first.as_ref(), began);
                        }
                    });
                    if let Some(hindrance) = &polled.hindrance {
                        group.monitor.report(Problem::StoreHindered, hindrance);
                    }
                    report_lag(&group, own, &run_times, began.now, looks_back);
                }
                Err(_) => {
                    group.scheduler.update(|scheduler| scheduler.handle_poll_failure());
                    // A message may have become due at any time since the last poll.
                    let PolledLag { total, queued } = group.scheduler.polled_lag();
                    let more = INTERVAL.max(began.instant.elapsed());
                    set_lag(&group, PolledLag { total: total + more, queued: queued + more });
                }
            }
        }
        Some(polled.is_ok())
    }
}

/// Shows the age of a group's oldest message in the metrics, and names a late message in health.
fn report_lag(
    group: &GroupContext,
    first: &[Option<(Position, String)>],
    run_times: &BTreeMap<Bytes, Duration>,
    now: Now,
    looks_back: bool,
) {
    let age = |at: &Position| Duration::from_millis(now.of(at).saturating_sub(at.due));
    // A new owner's poll may find a held message, whose time is no date.
    let first = first.iter().flatten().filter(|(at, key)| Lane::holding(key, at).is_none());
    let lag = first.clone().map(|(at, _)| age(at)).max().unwrap_or_default();
    // A message gets no later while its handler has the time that the user has given it.
    let lateness = |at: &Position| age(at).saturating_sub(run_times.get(&at.id).copied().unwrap_or_default());
    let (late_by, key) = first.map(|(at, key)| (lateness(at), &**key)).max().unwrap_or_default();
    // Only a look back sees the oldest message, so no other poll may lower the lag.
    let least = if looks_back { PolledLag::default() } else { group.scheduler.polled_lag() };
    set_lag(group, PolledLag { total: lag.max(least.total), queued: late_by.max(least.queued) });
    if late_by > LATE {
        let advice = match group.monitor.activity().is_store_slow() {
            true => "the store's commits are slow, so fix that first",
            false => "if that does not fall, look for a slow handler, or raise messages_at_once or messages_per_second",
        };
        let problem = format!("a message for the key {key:?} is {} s late: {advice}", late_by.as_secs());
        group.monitor.report(Problem::MessagesLate, &problem);
    }
}

fn set_lag(group: &GroupContext, polled: PolledLag) {
    group.scheduler.set_polled_lag(polled);
    let lag = group.scheduler.lag();
    group.monitor.count(|stats| stats.message_lag = lag);
}

impl LookBack {
    fn handle_poll(&mut self, has_looked_back: bool, took: Duration, has_succeeded: bool) {
        if has_looked_back {
            let extra = took.saturating_sub(self.baseline.unwrap_or_default());
            // One slow call may be chance, so the interval doubles at most.
            self.interval = (LOOK_BACK_SHARE * extra).clamp(LOOK_BACK_MIN, LOOK_BACK_MAX.min(2 * self.interval));
            self.at = Instant::now() + self.interval;
        }
        self.baseline = (has_succeeded && !has_looked_back).then_some(took);
    }
}
