//! Group commit: while one call to the store runs, the turns of all shards gather for the next.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use super::database::Database;
use super::loaded::{Loaded, Staged};
use super::monitor::Trouble;
use crate::journal::{Conflict, Effects, Journal};
use crate::lock;
use crate::planted::Bug;
use crate::store::{Commit, Head};
use crate::wire::Refusal;

/// The weight of all uncommitted turns. It is above that of the largest one.
const UNCOMMITTED_MAX: usize = 8 * 1024 * 1024;

const BATCH_SHARDS_MAX: usize = 1_024;

pub(super) struct Committer {
    database: Arc<Database>,
    room: Arc<Semaphore>,
    /// The shards with staged turns, each once.
    dirty: Mutex<VecDeque<Arc<Loaded>>>,
    wake: Notify,
    bug: Option<Bug>,
}

impl Committer {
    pub(super) fn new(database: Arc<Database>, bug: Option<Bug>) -> Self {
        Self {
            database,
            room: Arc::new(Semaphore::new(UNCOMMITTED_MAX)),
            dirty: Mutex::default(),
            wake: Notify::new(),
            bug,
        }
    }

    /// Waits for room, and then stages. Cancel safe.
    pub(super) async fn stage(
        &self,
        loaded: &Arc<Loaded>,
        effects: Effects,
        then: impl FnOnce(&Journal),
    ) -> Result<Staged, Refusal> {
        let weight = effects.weight().min(UNCOMMITTED_MAX) as u32;
        let room = Arc::clone(&self.room).acquire_many_owned(weight).await.expect("nobody closes it");
        let staged = loaded.stage(effects, room, then)?;
        if staged.is_first {
            lock(&self.dirty).push_back(Arc::clone(loaded));
            self.wake.notify_one();
        }
        Ok(staged)
    }

    /// Stages a turn without effects. Its commit shows that all before it counts, and that this node was still the owner.
    pub(super) async fn confirm(&self, loaded: &Arc<Loaded>) -> Result<Staged, Refusal> {
        self.stage(loaded, Effects::default(), |_| {}).await
    }

    pub(super) async fn run(self: Arc<Self>) {
        loop {
            let (shards, commits) = self.next_batch();
            if commits.is_empty() {
                self.wake.notified().await;
                continue;
            }
            if self.commit(&shards, &commits).await.is_ok() {
                continue;
            }
            // The connection may have broken. If that was not it, the store may refuse what one shard has written.
            if commits.len() == 1 || self.commit(&shards, &commits).await.is_err() {
                join_all(
                    shards.chunks(1).zip(commits.chunks(1)).map(|(shard, commit)| self.commit_alone(shard, commit)),
                )
                .await;
            }
        }
    }

    fn next_batch(&self) -> (Vec<Arc<Loaded>>, Vec<Arc<Commit>>) {
        let mut batch = BTreeMap::new();
        while batch.len() < BATCH_SHARDS_MAX {
            let mut dirty = lock(&self.dirty);
            // Another thread may have staged more since this shard's commit began.
            if dirty.front().is_none_or(|next| batch.contains_key(&next.index())) {
                break;
            }
            let loaded = dirty.pop_front().expect("it has a front");
            drop(dirty);
            if let Some(commit) = loaded.begin_commit() {
                batch.insert(commit.shard, (loaded, commit));
            }
        }
        batch.into_values().unzip()
    }

    async fn commit(&self, shards: &[Arc<Loaded>], commits: &[Arc<Commit>]) -> Result<(), String> {
        let began = Instant::now();
        let heads = self.database.commit(commits).await?;
        self.database.monitor.count(|stats| {
            stats.commits += 1;
            stats.commit_time += began.elapsed();
        });
        for (loaded, head) in shards.iter().zip(heads) {
            self.settle(loaded, head);
        }
        Ok(())
    }

    async fn commit_alone(&self, shard: &[Arc<Loaded>], commit: &[Arc<Commit>]) {
        if let Err(problem) = self.commit(shard, commit).await {
            let refusal = if Bug::AssumesCommitFailed.is(self.bug) { Refusal::Failed } else { Refusal::Unknown };
            shard[0].fail(&problem, &refusal(problem.clone()));
        }
    }

    fn settle(&self, loaded: &Loaded, stored: Head) {
        let problem = match loaded.end_commit(stored) {
            Ok(()) => return,
            Err(Conflict::Fenced) if loaded.has_lease() => {
                let problem = "another cluster uses this group in the same database, and the two take its shards from each \
                               other: stop one, and give it a database or a `schema` of its own";
                self.database.monitor.report(Trouble::GroupShared, problem);
                "the store knows an owner in another cluster"
            }
            Err(Conflict::Fenced) => "the store knows a later owner",
            Err(Conflict::WentBack) => {
                self.database.report_lost_commits();
                "the store has gone back"
            }
        };
        loaded.fail(problem, &Refusal::Unknown(problem.into()));
    }
}
