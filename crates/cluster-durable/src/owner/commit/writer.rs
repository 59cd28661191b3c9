//! Group commit: one call to the store at a time carries the staged turns of many shards, as a *batch*.
//!
//! A *turn* is one key's handling of one request or message, and is *staged* once its effects wait for a commit. A
//! shard's *head* is its fencing token and the number of its last committed turn.
//!
//! The time of each call sizes the commit queue's byte budget, so that turns stage only what the store takes in time.
//!
//! Commits are idempotent, so a failed batch is retried. A batch that fails again is bisected, down to the shard at
//! fault. Failed calls reload a shard only if it fails while others succeed, or if nothing has been committed for some
//! seconds. A failed call may still have been applied, so its turns must be answered with `Refusal::Unknown`.
//!
//! To *reload* a shard is to drop its uncommitted turns, and load it again under a new token. A shard is *dirty* if it
//! has staged turns and no commit under way.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::failure::internal::Doubling;
use cluster_sites::planted;
use tokio::time::{Instant, sleep};

use super::hints::Hints;
use super::timer_bounds::TimerBounds;
use crate::owner::admission::batch_size::{BatchSizer, Size};
use crate::owner::context::GroupContext;
use crate::owner::database::call_slots::CallSlot;
use crate::owner::health::monitor::Problem;
use crate::owner::shard::journal::Conflict;
use crate::owner::shard::loaded::LoadedShard;
use crate::store::calls::{TIMEOUT, pause_after};
use crate::store::{Commit, Head};
use crate::wire::Refusal;

/// The first and the highest limit on a batch. Each turn counts 1 KiB beside its bytes.
const KIB_FIRST: usize = 256;
const KIB_MAX: usize = 4 * 1024;

const SHARDS_MAX: usize = 1_024;

/// A shard that fails alone while others succeed is reloaded once its commit has failed this often.
const FAILURES_TO_RELOAD: u32 = 3;

/// For how long commits may fail before their shards are given up. The limit doubles each time, until a commit
/// succeeds. The first limit is short, because other nodes may still reach the store.
const OUTAGE_LIMIT: Doubling = Doubling::new(TIMEOUT, Duration::from_secs(60));

pub(crate) struct CommitWriter {
    group: Arc<GroupContext>,
    hints: Arc<Hints>,
    sizer: BatchSizer,
    timer_bounds: TimerBounds,
    failed: VecDeque<Batch>,
    successes: u64,
    outage: Option<Outage>,
    /// How often the shards have been given up since the last success.
    give_ups: u32,
}

/// The calls that have failed in a row.
struct Outage {
    since: Instant,
    failures: u32,
}

/// The commits of one call, in ascending order of their shards.
struct Batch {
    shards: Vec<Pending>,
    failures: u32,
    /// The writer's count of successes when this batch was made or last failed.
    successes: u64,
}

struct Pending {
    loaded: Arc<LoadedShard>,
    commit: Arc<Commit>,
    /// The weight is in bytes, and the items are turns.
    size: Size,
}

impl CommitWriter {
    pub(crate) fn new(group: Arc<GroupContext>, hints: Arc<Hints>) -> Self {
        let sizer = BatchSizer::new(KIB_FIRST, KIB_MAX);
        let writer = Self {
            group,
            hints,
            sizer,
            timer_bounds: TimerBounds::default(),
            failed: VecDeque::new(),
            successes: 0,
            outage: None,
            give_ups: 0,
        };
        writer.resize_budget();
        writer
    }

    fn resize_budget(&self) {
        let size = if planted!(CommitsGrow) { KIB_MAX } else { self.sizer.limit() };
        // The budget holds two batches: the one in flight, and the next.
        self.group.commit_queue.budget.resize(2 * size * 1024);
    }

    pub(crate) async fn run(mut self) {
        let mut is_failed_next = false;
        loop {
            if self.failed.is_empty() {
                self.group.commit_queue.until_dirty().await;
            }
            let slot = self.group.database.call_slot().await;
            // Failed and new batches alternate, so that neither kind starves the other.
            is_failed_next ^= true;
            let first = if is_failed_next { self.failed.pop_front() } else { None };
            if let Some(batch) = first.or_else(|| self.new_batch()).or_else(|| self.failed.pop_front()) {
                self.send(batch, slot).await;
            }
        }
    }

    fn new_batch(&mut self) -> Option<Batch> {
        let mut shards = Vec::new();
        // A shard that has closed yields no commit, so a round may find nothing.
        while shards.is_empty() {
            let dirty = Some(self.group.commit_queue.take_dirty(SHARDS_MAX)).filter(|dirty| !dirty.is_empty())?;
            let begin = |loaded: Arc<LoadedShard>| {
                let (commit, size) = loaded.begin_commit(|commit| self.timer_bounds.apply(commit))?;
                Some(Pending { loaded, commit, size })
            };
            shards.extend(dirty.into_iter().filter_map(begin));
        }
        shards.sort_by_key(|pending| pending.commit.shard);
        Some(Batch { shards, failures: 0, successes: self.successes })
    }

    async fn send(&mut self, mut batch: Batch, slot: CallSlot) {
        batch.shards.retain(|pending| pending.loaded.is_open());
        if batch.shards.is_empty() {
            return;
        }
        let commits = Vec::from_iter(batch.shards.iter().map(|pending| Arc::clone(&pending.commit)));
        let weight = batch.shards.iter().map(|pending| pending.size.weight).sum::<usize>() / 1024;
        let items = batch.shards.iter().map(|pending| pending.size.items).sum();
        let began = Instant::now();
        let outcome = self.group.database.commit(&commits).await;
        drop(slot);
        let took = began.elapsed();
        match outcome {
            Ok(heads) => {
                let has_demand = self.group.commit_queue.budget.take_has_been_full();
                self.sizer.handle_success(Size { weight, items }, took, has_demand);
                self.resize_budget();
                self.successes += 1;
                self.outage = None;
                self.give_ups = 0;
                self.group.monitor.count_commit(took);
                self.hints.handle_commits(&commits);
                batch.shards.into_iter().zip(heads).for_each(|(pending, head)| self.settle(pending, head));
            }
            Err(problem) => {
                // An outdated route to another group may be what has failed the call.
                self.group.routes.forget_all();
                self.sizer.handle_failure(weight, took);
                self.resize_budget();
                self.requeue(batch, took, &problem);
                self.back_off(began, &problem).await;
            }
        }
    }

    /// Pauses after a failed call, or gives the shards up if the outage is too long. The first retry needs no pause.
    async fn back_off(&mut self, call_began: Instant, problem: &str) {
        let Outage { since, failures } = self.outage.get_or_insert(Outage { since: call_began, failures: 0 });
        *failures += 1;
        if *failures > 1 && since.elapsed() >= OUTAGE_LIMIT.nth(self.give_ups) {
            self.give_up(problem);
        } else if *failures > 1 {
            sleep(pause_after(*failures)).await;
        }
    }

    /// Queues a failed batch again, whole or in halves, or reloads its only shard if that is at fault.
    fn requeue(&mut self, mut batch: Batch, took: Duration, problem: &str) {
        let have_others_succeeded = std::mem::replace(&mut batch.successes, self.successes) < self.successes;
        batch.failures += 1;
        let group = &self.group.monitor.group;
        for Pending { commit, .. } in &batch.shards {
            let Commit { shard, head: Head { token, sequence, .. }, .. } = **commit;
            tracing::debug!(group, shard, token, sequence, failures = batch.failures, problem, "a commit is repeated");
        }
        // A quick first failure may be a broken connection.
        if batch.failures == 1 && took < TIMEOUT {
            return self.failed.push_back(batch);
        }
        self.group.database.responsiveness().doubt_large_calls();
        batch.shards.iter().for_each(|pending| pending.loaded.note_failing_commit(problem));
        if batch.shards.len() > 1 {
            let half = batch.shards.split_off(batch.shards.len() / 2);
            self.failed.push_back(Batch { shards: half, ..batch });
        } else if have_others_succeeded && batch.failures >= FAILURES_TO_RELOAD {
            return self.fail(&batch.shards[0].loaded, problem);
        }
        self.failed.push_back(batch);
    }

    /// Reloads every shard that has uncommitted turns.
    fn give_up(&mut self, problem: &str) {
        self.outage = None;
        self.give_ups += 1;
        let failed =
            std::mem::take(&mut self.failed).into_iter().flat_map(|batch| batch.shards).map(|pending| pending.loaded);
        failed.chain(self.group.commit_queue.take_dirty(usize::MAX)).for_each(|loaded| self.fail(&loaded, problem));
    }

    fn fail(&self, loaded: &LoadedShard, problem: &str) {
        let refusal = if planted!(AssumesCommitFailed) { Refusal::Failed } else { Refusal::Unknown };
        loaded.fail(problem, &refusal(problem.into()));
    }

    /// Answers the turns of a commit, or reloads the shard if the store's head shows that the commit did not apply.
    fn settle(&self, Pending { loaded, commit, .. }: Pending, stored: Head) {
        let ended = loaded.end_commit(stored);
        // The scheduler keeps tombstones for cancelled messages, and must hear that the store has deleted their rows.
        if ended.is_ok() && commit.withdrawn().next().is_some() {
            self.group.scheduler.update(|scheduler| scheduler.handle_commit(loaded.term(), stored.sequence));
        }
        let problem = match ended {
            // More turns were staged during the commit.
            Ok(true) => return self.group.commit_queue.mark_dirty(loaded),
            Ok(false) => return,
            // While the lease is valid, no member of this cluster can have fenced the shard.
            Err(Conflict::Fenced) if loaded.has_lease() => {
                let problem = "another cluster uses this group in the same database, and the two take its shards from each \
                               other: stop one, and give it a database or a `schema` of its own";
                self.group.monitor.report(Problem::GroupShared, problem);
                "the store knows an owner in another cluster"
            }
            Err(Conflict::Fenced) => "the store knows a later owner",
            Err(Conflict::WentBack) => {
                self.group.database.report_lost_commits();
                "the store has lost commits that it had acknowledged"
            }
        };
        loaded.fail(problem, &Refusal::Unknown(problem.into()));
    }
}
