//! What the callers and the server of one group share on a node, and the task that keeps its table current.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::Duration;

use cluster_manager::health::{ProblemKind, ProblemSlot, Severity};
use cluster_manager::internal::shards::{Announced, ShardHost};
use cluster_manager::types::internal::sync::Mutex;
use cluster_manager::{Channel, Cluster, NodeId, WeakCluster};
use futures_util::FutureExt as _;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::assignment::{VERSION, hash};
use crate::crashes::CrashLoop;
use crate::filter::{Filter, ServerFilter};
use crate::table::Table;

/// The time between two assignments for each shard, so that a cluster that starts does not spend its time on them.
const REASSIGN_PAUSE: Duration = Duration::from_micros(50);

/// A filter that excludes a member is asked again after this time, since its reasons can end without an announcement.
const FILTER_PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) name: String,
    pub(crate) count: u32,
    pub(crate) channel: Channel,
    /// Stands for the name, the count and the version in each request.
    pub(crate) fingerprint: [u8; 8],
    pub(crate) own: NodeId,
    pub(crate) pause_budget: Duration,
    pub(crate) cluster: WeakCluster,
    pub(crate) host: ShardHost,
    pub(crate) weight: AtomicU32,
    /// Whether the service leaves this node's share to the other servers.
    pub(crate) is_yielding: AtomicBool,
    /// Whether the node is ready without a first shard while no other member owns one.
    pub(crate) is_ready_unserved: AtomicBool,
    /// Numbers the requests of handlers, from a start that differs between nodes and groups.
    pub(crate) requests: AtomicU64,
    /// It is locked before the table.
    filter: Mutex<Option<Filter>>,
    pub(crate) table: Mutex<Table>,
    /// When the assignment last got a new server.
    pub(crate) arrived_at: Mutex<Instant>,
    crash_loop: ProblemSlot,
    /// Wakes the server.
    pub(crate) changed: Notify,
    /// Wakes the task that follows the group.
    recounted: Notify,
    /// Wakes the requests in flight, whose receivers may no longer be counted.
    uncounted: Notify,
}

impl Group {
    pub(crate) fn new(
        cluster: &Cluster,
        host: ShardHost,
        name: &str,
        count: u32,
        channel: Channel,
        filter: Option<Box<dyn ServerFilter>>,
    ) -> Self {
        host.expect_servers(count);
        Self {
            name: name.to_owned(),
            count,
            channel,
            fingerprint: hash(format!("{VERSION} {count} {name}").as_bytes()).to_le_bytes(),
            own: cluster.node().clone(),
            pause_budget: cluster.config().swim.budget.total(),
            cluster: cluster.downgrade(),
            host,
            weight: AtomicU32::new(0),
            is_yielding: AtomicBool::new(false),
            is_ready_unserved: AtomicBool::new(false),
            requests: AtomicU64::new(hash(format!("{} {name}", cluster.node()).as_bytes())),
            filter: Mutex::new(filter.map(Filter::new)),
            table: Mutex::new(Table::new(name, count, cluster.node().clone())),
            arrived_at: Mutex::new(Instant::now()),
            crash_loop: cluster.problem_slot(ProblemKind::SHARDS_CRASH_LOOP),
            changed: Notify::new(),
            recounted: Notify::new(),
            uncounted: Notify::new(),
        }
    }

    /// What the voters compare.
    pub(crate) fn layout(&self) -> u64 {
        u64::from(self.count) << 8 | u64::from(VERSION)
    }

    /// Says which members the table counts; `None` for all.
    pub(crate) fn count_only(&self, servers: Option<BTreeSet<NodeId>>) {
        *self.filter.lock() = None;
        if self.table.lock().count_only(servers) {
            self.recounted.notify_one();
            self.uncounted.notify_waiters();
        }
    }

    /// Lets a filter say which members the table counts.
    pub(crate) fn set_filter(&self, filter: impl ServerFilter + 'static) {
        *self.filter.lock() = Some(Filter::new(Box::new(filter)));
        self.recounted.notify_one();
    }

    /// Counts nobody in the filter's place. Returns whether there is a filter.
    pub(crate) fn hold_requests(&self) -> bool {
        let mut filter = self.filter.lock();
        let Some(filter) = filter.as_mut() else { return false };
        filter.holds += 1;
        self.table.lock().count_only(Some(BTreeSet::new()));
        true
    }

    pub(crate) fn release_requests(&self) {
        if let Some(filter) = self.filter.lock().as_mut() {
            // A filter that was set meanwhile has begun without holds.
            filter.holds = filter.holds.saturating_sub(1);
            self.recounted.notify_one();
        }
    }

    /// Completes once the table no longer counts a member.
    pub(crate) async fn until_uncounted(&self, member: &NodeId) {
        loop {
            let changed = self.uncounted.notified();
            if !self.table.lock().is_counted(member) {
                return;
            }
            changed.await;
        }
    }

    /// Returns whether the filter excludes a member.
    fn apply_filter(&self, is_caught_up: bool) -> bool {
        let mut filter = self.filter.lock();
        let Some(filter) = filter.as_mut().filter(|filter| filter.holds == 0) else { return false };
        let servers = filter.inner.servers(&self.host, is_caught_up);
        let excludes_some = servers.is_some();
        if self.table.lock().count_only(servers) {
            self.uncounted.notify_waiters();
        }
        excludes_some
    }

    /// Runs until the node stops.
    pub(crate) async fn follow(&self) {
        let mut watch = self.host.watch();
        let mut tick_at = Instant::now() + self.pause_budget;
        // A node that has not heard the others yet would assign every shard to itself.
        let mut reassign_at = None;
        let mut is_first = true;
        let mut filter_at = None;
        loop {
            let reassign_due = reassign_at.filter(|_| self.table.lock().is_outdated());
            let due = reassign_due.into_iter().chain(filter_at).fold(tick_at, Instant::min);
            let first = tokio::select! {
                biased;
                first = tokio::time::timeout_at(due, watch.next()) => first.ok(),
                () = self.recounted.notified() => None,
            };
            let now = Instant::now();
            let mut announcements = Vec::new();
            for event in first.into_iter().chain(std::iter::from_fn(|| watch.next().now_or_never())) {
                match event {
                    Some(Announced::By(node, said)) => announcements.push((node, said)),
                    Some(Announced::CaughtUp) => reassign_at = Some(now),
                    None => return,
                }
            }
            filter_at = self.apply_filter(reassign_at.is_some()).then(|| now + FILTER_PAUSE);
            for (node, said) in announcements {
                self.table.lock().handle_announcement(node, said);
            }
            let mut table = self.table.lock();
            if table.is_outdated() && reassign_at.is_some_and(|at| at <= now) {
                // Members that begin together first hear of each other, or each would claim every shard.
                let is_cold_start = std::mem::take(&mut is_first) && table.is_unserved();
                if !is_cold_start && table.reassign() {
                    *self.arrived_at.lock() = now;
                }
                reassign_at = Some(now + REASSIGN_PAUSE * self.count);
            }
            if now >= tick_at {
                table.tick();
                tick_at = now + self.pause_budget;
            }
            self.show(table.crash_loop());
            self.changed.notify_one();
        }
    }

    fn show(&self, crash_loop: Option<CrashLoop<'_>>) {
        let Some(CrashLoop { member, crashes, wait }) = crash_loop else { return self.crash_loop.clear() };
        let text = format!(
            "{member} or its predecessors have crashed {crashes} times, so it is offered no shards of the group {:?} until it has \
             stayed up for about {:.0?}: see its log",
            self.name,
            wait * self.pause_budget
        );
        self.crash_loop.set(Severity::Warning, text);
    }
}
