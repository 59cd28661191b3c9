//! A shard from its fence to the end of its term, and the replies that wait for its commits.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use cluster_shards::Shard;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::journal::{Conflict, Effects, Journal};
use crate::encoding::format::millis;
use crate::owner::admission::batch_size::Size;
use crate::owner::admission::byte_budget::Permit;
use crate::owner::admission::key_locks::KeyLocks;
use crate::owner::database::freshness::KnownHead;
use crate::owner::scheduler::handle::SchedulerHandle;
use crate::owner::scheduler::{Predecessor, Term};
use crate::store::{Commit, Head};
use crate::sync::lock;
use crate::wire::Refusal;

/// A quarter of what one caller may have in flight to a shard.
const WATCHERS_MAX: usize = 1_024;

pub(crate) fn moved() -> Refusal {
    Refusal::Again("the key's shard is moving, or is loaded anew".into())
}

/// The shards that this node serves.
pub(crate) struct LoadedShards {
    inbox: Arc<SchedulerHandle>,
    loaded: Mutex<BTreeMap<u32, Arc<LoadedShard>>>,
    /// How its last term of each shard has ended. A restore usually ends the term before it shows.
    ended: Mutex<BTreeMap<u32, KnownHead>>,
}

/// Lives in a task of the shard, and so for as long as its term.
struct Registered {
    registry: Arc<LoadedShards>,
    loaded: Arc<LoadedShard>,
}

impl LoadedShards {
    pub(crate) fn new(inbox: Arc<SchedulerHandle>) -> Arc<Self> {
        Arc::new(Self { inbox, loaded: Mutex::default(), ended: Mutex::default() })
    }

    /// Takes the head that the fence has found.
    pub(crate) fn open(self: &Arc<Self>, shard: &Shard, found: Head) -> Arc<LoadedShard> {
        let last = lock(&self.ended).remove(&shard.index());
        if last.is_some_and(|last| last.sequence > found.sequence) {
            self.inbox.database.report_lost_commits();
        }
        // Not by the sequence: an owner that has died at once has committed nothing.
        let is_own = last.is_some_and(|last| last.token == found.token);
        let follows = if is_own { Predecessor::ThisProcess } else { Predecessor::Other };
        let head = Head { token: shard.token(), ..found };
        let time = self.inbox.database.time();
        let loaded = Arc::new(LoadedShard {
            shard: shard.clone(),
            first: head,
            committed: head.sequence.into(),
            since: Instant::now(),
            state: Mutex::new(Some(State {
                journal: Journal::new(shard.index(), head, time.now.timers),
                waiting: VecDeque::new(),
                failure: None,
            })),
            stopping: CancellationToken::new(),
            messages: TaskTracker::new(),
            keys: KeyLocks::default(),
            ids: KeyLocks::default(),
            watchers: Semaphore::new(WATCHERS_MAX),
        });
        lock(&self.loaded).insert(shard.index(), Arc::clone(&loaded));
        self.inbox.update(|scheduler| scheduler.open(loaded.term(), follows, time));
        shard.spawn(Registered { registry: Arc::clone(self), loaded: Arc::clone(&loaded) }.run());
        loaded
    }

    pub(crate) fn has(&self, shard: u32) -> bool {
        lock(&self.loaded).contains_key(&shard)
    }

    pub(crate) fn get(&self, term: Term) -> Option<Arc<LoadedShard>> {
        lock(&self.loaded).get(&term.shard).filter(|loaded| loaded.term() == term).cloned()
    }

    /// Starts no further message of a term, and waits until the store has the outcome of those that run.
    pub(crate) async fn wind_down(&self, term: Term) {
        self.inbox.update(|scheduler| scheduler.close(term));
        if let Some(loaded) = self.get(term) {
            loaded.messages.close();
            loaded.messages.wait().await;
        }
    }

    pub(crate) fn all(&self) -> Vec<Arc<LoadedShard>> {
        lock(&self.loaded).values().cloned().collect()
    }
}

impl Registered {
    async fn run(self) {
        self.loaded.stopping.run_until_cancelled(self.loaded.shard.term().stopping()).await;
        self.stop();
        // What is staged is still committed, since a move waits for the replies.
        std::future::pending().await
    }

    fn stop(&self) {
        let Self { registry, loaded } = self;
        registry.inbox.update(|scheduler| scheduler.close(loaded.term()));
        if !loaded.stopping.is_cancelled() && !loaded.messages.is_empty() {
            registry.inbox.database.monitor.log_cut_messages(loaded.index(), loaded.messages.len());
        }
        loaded.stopping.cancel();
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        self.stop();
        lock(&self.registry.loaded).remove(&self.loaded.index());
        lock(&self.registry.ended).insert(self.loaded.index(), self.loaded.known());
        self.loaded.close(&Refusal::Unknown("the owner lost the key's shard before its commit ended".into()));
    }
}

pub(crate) struct LoadedShard {
    shard: Shard,
    first: Head,
    committed: AtomicU64,
    since: Instant,
    /// `None` once it has closed.
    state: Mutex<Option<State>>,
    /// Ends all work that has not been staged.
    pub(crate) stopping: CancellationToken,
    /// Those that run, or wait for their commit.
    pub(crate) messages: TaskTracker,
    pub(crate) keys: KeyLocks,
    pub(crate) ids: KeyLocks,
    pub(crate) watchers: Semaphore,
}

struct State {
    journal: Journal,
    waiting: VecDeque<Waiter>,
    /// Why the commit that is under way keeps failing.
    failure: Option<String>,
}

struct Waiter {
    turn: u64,
    outcome: oneshot::Sender<Result<(), Refusal>>,
    room: Permit,
}

/// A turn that waits for its commit.
pub(crate) struct Staged {
    /// Whether the shard had nothing else to commit.
    pub(crate) is_first: bool,
    outcome: oneshot::Receiver<Result<(), Refusal>>,
}

impl Staged {
    pub(crate) async fn committed(self) -> Result<(), Refusal> {
        self.outcome.await.unwrap_or_else(|_dropped| Err(Refusal::Unknown("the owner has stopped".into())))
    }
}

impl LoadedShard {
    pub(crate) const fn index(&self) -> u32 {
        self.shard.index()
    }

    pub(crate) const fn token(&self) -> u64 {
        self.first.token
    }

    pub(crate) const fn term(&self) -> Term {
        Term { shard: self.index(), token: self.token() }
    }

    pub(crate) fn is_open(&self) -> bool {
        lock(&self.state).is_some()
    }

    pub(crate) fn note_failing_commit(&self, problem: &str) {
        if let Some(state) = &mut *lock(&self.state) {
            state.failure = Some(problem.into());
        }
    }

    pub(crate) fn check_commits(&self) -> Result<(), Refusal> {
        lock(&self.state)
            .as_ref()
            .ok_or_else(moved)?
            .failure
            .clone()
            .map_or(Ok(()), |reason| Err(Refusal::Again(reason)))
    }

    pub(crate) fn known(&self) -> KnownHead {
        KnownHead { shard: self.index(), token: self.token(), sequence: self.committed.load(Ordering::Relaxed) }
    }

    /// Whether the arbiter can have granted the shard to no other member.
    pub(crate) fn has_lease(&self) -> bool {
        self.shard.term().is_valid()
    }

    pub(crate) fn clock(&self) -> u64 {
        self.first.clock + millis(self.since.elapsed())
    }

    pub(crate) fn journal<T>(&self, look: impl FnOnce(&mut Journal) -> T) -> Result<T, Refusal> {
        Ok(look(&mut lock(&self.state).as_mut().ok_or_else(moved)?.journal))
    }

    /// `then` sees the journal before a commit can take the effects.
    pub(crate) fn stage(&self, effects: Effects, room: Permit, then: impl FnOnce(&Journal)) -> Result<Staged, Refusal> {
        let mut state = lock(&self.state);
        let State { journal, waiting, .. } = state.as_mut().ok_or_else(moved)?;
        let is_first = waiting.is_empty();
        let (sender, outcome) = oneshot::channel();
        waiting.push_back(Waiter { turn: journal.stage(effects), outcome: sender, room });
        then(journal);
        Ok(Staged { is_first, outcome })
    }

    /// Waits for the commit of a turn that has been staged already.
    pub(crate) fn follow(&self, turn: u64, room: Permit) -> Result<Staged, Refusal> {
        let mut state = lock(&self.state);
        let State { waiting, .. } = state.as_mut().ok_or_else(moved)?;
        let (sender, outcome) = oneshot::channel();
        if turn <= self.committed.load(Ordering::Relaxed) {
            let _ = sender.send(Ok(()));
        } else {
            waiting
                .insert(waiting.partition_point(|waiter| waiter.turn <= turn), Waiter { turn, outcome: sender, room });
        }
        Ok(Staged { is_first: false, outcome })
    }

    /// Returns the commit, and its size in bytes and turns. One that only stores the clock has no weight, and does not count.
    pub(crate) fn begin_commit(&self) -> Option<(Arc<Commit>, Size)> {
        let mut state = lock(&self.state);
        let State { journal, waiting, .. } = state.as_mut()?;
        let weights = waiting.iter().map(|waiter| waiter.room.weight()).filter(|weight| *weight > 0);
        Some((journal.begin_commit(self.clock()), Size { items: weights.clone().count(), weight: weights.sum() }))
    }

    /// Returns whether more has been staged meanwhile.
    pub(crate) fn end_commit(&self, stored: Head) -> Result<bool, Conflict> {
        let Some(State { journal, waiting, failure, .. }) = &mut *lock(&self.state) else { return Ok(false) };
        let committed = journal.end_commit(stored)?;
        *failure = None;
        self.committed.store(committed, Ordering::Relaxed);
        let count = waiting.partition_point(|waiter| waiter.turn <= committed);
        for waiter in waiting.drain(..count) {
            let _ = waiter.outcome.send(Ok(()));
        }
        Ok(!waiting.is_empty())
    }

    /// Drops all that the store has not confirmed. The next term's fence keeps it from landing later.
    pub(crate) fn fail(&self, problem: &str, refusal: &Refusal) {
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
