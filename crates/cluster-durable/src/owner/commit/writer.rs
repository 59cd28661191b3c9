//! Sends the commits, one call at a time, and keeps the room for turns as large as the store takes in time.
//!
//! Sending a commit twice is harmless, so one that fails is repeated. A batch that fails again is halved, down to the shard at
//! fault. A shard is loaded anew only if it fails while others succeed, or if nothing has been committed for some seconds.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::failure::backoff::Doubling;
use tokio::time::{Instant, sleep};

use super::hints::Hints;
use crate::owner::admission::batch_size::{BatchSizer, Size};
use crate::owner::context::GroupContext;
use crate::owner::health::monitor::Problem;
use crate::owner::shard::journal::Conflict;
use crate::owner::shard::loaded::LoadedShard;
use crate::planted::Bug;
use crate::store::calls::{TIMEOUT, pause_after};
use crate::store::{Commit, Head};
use crate::wire::Refusal;

/// In KiB, with one for each turn. The room holds two commits: one that runs, and the next.
const SIZE_FIRST: usize = 256;
const SIZE_MAX: usize = 4 * 1024;

const SHARDS_MAX: usize = 1_024;

const FAILURES_TO_BLAME: u32 = 3;

/// For how long commits may fail before their shards are given up. It doubles each time, until one succeeds. The first is
/// short, because other nodes may still reach the store.
const OUTAGE_LIMIT: Doubling = Doubling::new(TIMEOUT, Duration::from_secs(60));

pub(crate) struct CommitWriter {
    group: Arc<GroupContext>,
    hints: Arc<Hints>,
    sizer: BatchSizer,
    failed: VecDeque<Batch>,
    successes: u64,
    /// When the calls began to fail, and how many have.
    outage: Option<(Instant, u32)>,
    /// How often the shards have been given up since the last success.
    give_ups: u32,
}

/// In ascending order of the shards.
struct Batch {
    shards: Vec<Pending>,
    failures: u32,
    /// The count of successes at the last of them.
    successes: u64,
}

struct Pending {
    loaded: Arc<LoadedShard>,
    commit: Arc<Commit>,
    /// In bytes and turns.
    size: Size,
}

impl CommitWriter {
    pub(crate) fn new(group: Arc<GroupContext>, hints: Arc<Hints>) -> Self {
        let sizer = BatchSizer::new(SIZE_FIRST, SIZE_MAX);
        let writer = Self { group, hints, sizer, failed: VecDeque::new(), successes: 0, outage: None, give_ups: 0 };
        writer.resize_budget();
        writer
    }

    fn resize_budget(&self) {
        let size = if Bug::CommitsGrow.is_planted() { SIZE_MAX } else { self.sizer.limit() };
        self.group.commit_queue.budget.resize(2 * size * 1024);
    }

    pub(crate) async fn run(mut self) {
        let mut is_failed_next = false;
        loop {
            is_failed_next ^= true;
            let first = if is_failed_next { self.failed.pop_front() } else { None };
            match first.or_else(|| self.new_batch()).or_else(|| self.failed.pop_front()) {
                Some(batch) => self.send(batch).await,
                None => self.group.commit_queue.until_dirty().await,
            }
        }
    }

    fn new_batch(&self) -> Option<Batch> {
        let mut shards = Vec::new();
        while shards.is_empty() {
            let dirty = Some(self.group.commit_queue.take_dirty(SHARDS_MAX)).filter(|dirty| !dirty.is_empty())?;
            let begin =
                |loaded: Arc<LoadedShard>| loaded.begin_commit().map(|(commit, size)| Pending { loaded, commit, size });
            shards.extend(dirty.into_iter().filter_map(begin));
        }
        shards.sort_by_key(|pending| pending.commit.shard);
        Some(Batch { shards, failures: 0, successes: self.successes })
    }

    async fn send(&mut self, mut batch: Batch) {
        batch.shards.retain(|pending| pending.loaded.is_open());
        if batch.shards.is_empty() {
            return;
        }
        let commits = Vec::from_iter(batch.shards.iter().map(|pending| Arc::clone(&pending.commit)));
        let weight = batch.shards.iter().map(|pending| pending.size.weight).sum::<usize>() / 1024;
        let items = batch.shards.iter().map(|pending| pending.size.items).sum();
        let began = Instant::now();
        let outcome = self.group.database.commit(&commits).await;
        let took = began.elapsed();
        match outcome {
            Ok(heads) => {
                self.sizer.handle_success(
                    Size { weight, items },
                    took,
                    self.group.commit_queue.budget.take_has_been_full(),
                );
                self.resize_budget();
                self.successes += 1;
                self.outage = None;
                self.give_ups = 0;
                self.group.monitor.count(|stats| {
                    stats.commits += 1;
                    stats.commit_time += took;
                });
                self.group.monitor.activity().totals.commits.add(took);
                self.hints.handle_commits(&commits);
                batch.shards.into_iter().zip(heads).for_each(|(pending, head)| self.settle(pending, head));
            }
            Err(problem) => {
                self.group.routes.forget_all();
                self.sizer.handle_failure(weight, took);
                self.resize_budget();
                let (since, failures) = self.outage.map_or((began, 1), |(since, failures)| (since, failures + 1));
                self.outage = Some((since, failures));
                self.repeat(batch, took, &problem);
                if failures > 1 && since.elapsed() >= OUTAGE_LIMIT.nth(self.give_ups) {
                    self.give_up(&problem);
                } else if failures > 1 {
                    sleep(pause_after(failures)).await;
                }
            }
        }
    }

    fn repeat(&mut self, mut batch: Batch, took: Duration, problem: &str) {
        let have_others_succeeded = std::mem::replace(&mut batch.successes, self.successes) < self.successes;
        batch.failures += 1;
        let group = &self.group.monitor.group;
        for Pending { commit, .. } in &batch.shards {
            let (shard, Head { token, sequence, .. }) = (commit.shard, commit.head);
            tracing::debug!(target: "cluster_durable::owner::commits", group, shard, token, sequence, failures = batch.failures, problem, "a commit is repeated");
        }
        // A quick first failure may be a broken connection.
        if batch.failures == 1 && took < TIMEOUT {
            return self.failed.push_back(batch);
        }
        batch.shards.iter().for_each(|pending| pending.loaded.note_failing_commit(problem));
        if batch.shards.len() > 1 {
            let half = batch.shards.split_off(batch.shards.len() / 2);
            self.failed.push_back(Batch { shards: half, ..batch });
        } else if have_others_succeeded && batch.failures >= FAILURES_TO_BLAME {
            return self.fail(&batch.shards[0].loaded, problem);
        }
        self.failed.push_back(batch);
    }

    fn give_up(&mut self, problem: &str) {
        self.outage = None;
        self.give_ups += 1;
        let failed =
            std::mem::take(&mut self.failed).into_iter().flat_map(|batch| batch.shards).map(|pending| pending.loaded);
        failed.chain(self.group.commit_queue.take_dirty(usize::MAX)).for_each(|loaded| self.fail(&loaded, problem));
    }

    fn fail(&self, loaded: &LoadedShard, problem: &str) {
        let refusal = if Bug::AssumesCommitFailed.is_planted() { Refusal::Failed } else { Refusal::Unknown };
        loaded.fail(problem, &refusal(problem.into()));
    }

    fn settle(&self, Pending { loaded, commit, .. }: Pending, stored: Head) {
        let ended = loaded.end_commit(stored);
        if ended.is_ok() && commit.withdrawn().next().is_some() {
            self.group.scheduler.update(|scheduler| scheduler.handle_commit(loaded.term(), stored.sequence));
        }
        let problem = match ended {
            Ok(true) => return self.group.commit_queue.mark_dirty(loaded),
            Ok(false) => return,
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
