//! A shard from its fence to the end of its term, and the replies that wait for its commits.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use cluster_shards::Shard;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::locks::Locks;
use super::proof::Known;
use crate::format::millis;
use crate::journal::{Conflict, Effects, Journal};
use crate::lock;
use crate::store::{Commit, Head};
use crate::wire::Refusal;

/// A quarter of what one caller may have in flight to a shard.
const WATCHERS_MAX: usize = 1_024;

pub(super) fn moved() -> Refusal {
    Refusal::Again("the key's shard is moving, or is loaded anew".into())
}

/// The shards that this node serves.
#[derive(Default)]
pub(super) struct Registry {
    loaded: Mutex<BTreeMap<u32, Arc<Loaded>>>,
    /// The last committed turn of each shard that it has served. A restore usually ends the term before it shows.
    acknowledged: Mutex<BTreeMap<u32, u64>>,
}

/// Lives in a task of the shard, and so for as long as its term.
struct Registered {
    registry: Arc<Registry>,
    loaded: Arc<Loaded>,
}

impl Registry {
    pub(super) fn open(self: &Arc<Self>, shard: &Shard, head: Head, unix_ms: u64) -> Arc<Loaded> {
        let loaded = Arc::new(Loaded {
            shard: shard.clone(),
            first: head,
            committed: head.sequence.into(),
            since: Instant::now(),
            state: Mutex::new(Some(State {
                journal: Journal::new(shard.index(), head, unix_ms),
                waiting: VecDeque::new(),
            })),
            stopping: CancellationToken::new(),
            keys: Locks::default(),
            ids: Locks::default(),
            watchers: Semaphore::new(WATCHERS_MAX),
        });
        lock(&self.loaded).insert(shard.index(), Arc::clone(&loaded));
        shard.spawn(Registered { registry: Arc::clone(self), loaded: Arc::clone(&loaded) }.run());
        loaded
    }

    pub(super) fn take_acknowledged(&self, shard: u32) -> u64 {
        lock(&self.acknowledged).remove(&shard).unwrap_or(0)
    }

    pub(super) fn all(&self) -> Vec<Arc<Loaded>> {
        lock(&self.loaded).values().cloned().collect()
    }
}

impl Registered {
    async fn run(self) {
        self.loaded.shard.term().stopping().await;
        self.loaded.stopping.cancel();
        // What is staged is still committed, since a move waits for the replies.
        std::future::pending().await
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        lock(&self.registry.loaded).remove(&self.loaded.index());
        lock(&self.registry.acknowledged).insert(self.loaded.index(), self.loaded.committed.load(Ordering::Relaxed));
        self.loaded.close(&Refusal::Unknown("the owner lost the key's shard before its commit ended".into()));
    }
}

pub(super) struct Loaded {
    shard: Shard,
    first: Head,
    committed: AtomicU64,
    since: Instant,
    /// `None` once it has closed.
    state: Mutex<Option<State>>,
    /// Ends all work that has not been staged.
    pub(super) stopping: CancellationToken,
    pub(super) keys: Locks,
    pub(super) ids: Locks,
    pub(super) watchers: Semaphore,
}

struct State {
    journal: Journal,
    waiting: VecDeque<Waiter>,
}

struct Waiter {
    turn: u64,
    outcome: oneshot::Sender<Result<(), Refusal>>,
    _room: OwnedSemaphorePermit,
}

/// A turn that waits for its commit.
pub(super) struct Staged {
    /// Whether it is the first since the shard's last commit began.
    pub(super) is_first: bool,
    outcome: oneshot::Receiver<Result<(), Refusal>>,
}

impl Staged {
    pub(super) async fn committed(self) -> Result<(), Refusal> {
        self.outcome.await.unwrap_or_else(|_dropped| Err(Refusal::Unknown("the owner has stopped".into())))
    }
}

impl Loaded {
    pub(super) const fn index(&self) -> u32 {
        self.shard.index()
    }

    pub(super) const fn token(&self) -> u64 {
        self.first.token
    }

    pub(super) fn known(&self) -> Known {
        Known { shard: self.index(), token: self.token(), sequence: self.committed.load(Ordering::Relaxed) }
    }

    /// Whether the voters can have granted the shard to no other member.
    pub(super) fn has_lease(&self) -> bool {
        self.shard.term().is_valid()
    }

    pub(super) fn clock(&self) -> u64 {
        self.first.clock + millis(self.since.elapsed())
    }

    pub(super) fn journal<T>(&self, look: impl FnOnce(&mut Journal) -> T) -> Result<T, Refusal> {
        Ok(look(&mut lock(&self.state).as_mut().ok_or_else(moved)?.journal))
    }

    /// `then` sees the journal before a commit can take the effects.
    pub(super) fn stage(
        &self,
        effects: Effects,
        room: OwnedSemaphorePermit,
        then: impl FnOnce(&Journal),
    ) -> Result<Staged, Refusal> {
        let mut state = lock(&self.state);
        let State { journal, waiting } = state.as_mut().ok_or_else(moved)?;
        let is_first = !journal.has_staged();
        let (sender, outcome) = oneshot::channel();
        waiting.push_back(Waiter { turn: journal.stage(effects), outcome: sender, _room: room });
        then(journal);
        Ok(Staged { is_first, outcome })
    }

    pub(super) fn begin_commit(&self) -> Option<Arc<Commit>> {
        self.journal(|journal| journal.begin_commit(self.clock())).ok()
    }

    pub(super) fn end_commit(&self, stored: Head) -> Result<(), Conflict> {
        let Some(State { journal, waiting }) = &mut *lock(&self.state) else { return Ok(()) };
        let committed = journal.end_commit(stored)?;
        self.committed.store(committed, Ordering::Relaxed);
        let count = waiting.partition_point(|waiter| waiter.turn <= committed);
        for waiter in waiting.drain(..count) {
            let _ = waiter.outcome.send(Ok(()));
        }
        Ok(())
    }

    /// Drops all that the store has not confirmed. The next term's fence keeps it from landing later.
    pub(super) fn fail(&self, problem: &str, refusal: &Refusal) {
        self.close(refusal);
        self.shard.reload(problem);
    }

    fn close(&self, refusal: &Refusal) {
        self.stopping.cancel();
        let Some(state) = lock(&self.state).take() else { return };
        for waiter in state.waiting {
            let _ = waiter.outcome.send(Err(refusal.clone()));
        }
    }
}
