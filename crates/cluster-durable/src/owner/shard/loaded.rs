//! A shard that this node has loaded: its journal, its locks, and the turns that wait for its commits.
//!
//! A *turn* is one key's handling of one request or message, and is *staged* once its effects wait for a commit. A
//! shard's *head* is its fencing token and the number of its last committed turn.
//!
//! A `LoadedShard` lasts for one *term*, from the fence that stores its token until it closes, and never reopens. The
//! journal and the waiters share one lock, and the waiters stay sorted by turn. A waiter must hear of success only
//! after the store has confirmed its turn. Closing refuses all waiters that are left.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cluster_manager::types::internal::sync::Mutex;
use cluster_shards::Shard;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::effects::Effects;
use super::freshness::KnownHead;
use super::journal::{Conflict, Journal};
use crate::encoding::format::millis;
use crate::owner::admission::batch_size::Size;
use crate::owner::admission::byte_budget::Permit;
use crate::owner::admission::key_locks::KeyLocks;
use crate::store::{Commit, Head};
use crate::wire::Refusal;

/// Reads that wait for a change may take a quarter of the calls that one caller may have in flight to a shard. That
/// limit is `IN_FLIGHT_BYTES_MAX` in `cluster-shards`, at 1 KiB a call.
const WATCHERS_MAX: usize = 1_024;

/// Identifies one ownership of a shard, from its fence until this node loses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Term {
    pub(crate) shard: u32,
    pub(crate) token: u64,
}

pub(crate) struct LoadedShard {
    /// The right to own the shard in this term, as `cluster-shards` has granted it.
    pub(crate) lease: Shard,
    /// The head at the start of the term.
    first: Head,
    /// The last turn that the store has confirmed.
    committed: AtomicU64,
    /// The last turn that was sent to the store.
    sent: AtomicU64,
    since: Instant,
    /// The state is `None` once the shard has closed.
    state: Mutex<Option<State>>,
    /// Ends all work that has not been staged.
    pub(crate) stopping: CancellationToken,
    /// Is cancelled once the scheduler knows which of the inherited messages fail, and which wait for those.
    pub(crate) surveyed: CancellationToken,
    /// Tracks the messages that run, or wait for their commit.
    pub(crate) messages: TaskTracker,
    /// Whether a message has been marked in this term, for the detection of crashes.
    pub(crate) has_marked: AtomicBool,
    pub(crate) keys: KeyLocks,
    /// These locks serialize the attempts that have the same request id.
    pub(crate) ids: KeyLocks,
    pub(crate) watchers: Semaphore,
}

struct State {
    /// Numbers the turns, and holds their effects until the store has confirmed them.
    journal: Journal,
    waiting: VecDeque<Waiter>,
    /// Why the commit that is under way keeps failing.
    failure: Option<String>,
}

struct Waiter {
    turn: u64,
    outcome: oneshot::Sender<Result<(), Refusal>>,
    /// The turn's bytes in the budget for uncommitted work, which are freed with the waiter.
    permit: Permit,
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
    /// `found` is the head that the last owner has left in the store.
    pub(crate) fn new(lease: Shard, found: Head, unix_ms: u64) -> Self {
        let first = Head { token: lease.token(), ..found };
        let journal = Journal::new(lease.index(), first, unix_ms);
        Self {
            lease,
            first,
            committed: first.sequence.into(),
            sent: first.sequence.into(),
            since: Instant::now(),
            state: Mutex::new(Some(State { journal, waiting: VecDeque::new(), failure: None })),
            stopping: CancellationToken::new(),
            surveyed: CancellationToken::new(),
            messages: TaskTracker::new(),
            has_marked: AtomicBool::new(false),
            keys: KeyLocks::default(),
            ids: KeyLocks::default(),
            watchers: Semaphore::new(WATCHERS_MAX),
        }
    }

    pub(crate) const fn index(&self) -> u32 {
        self.lease.index()
    }

    pub(crate) const fn token(&self) -> u64 {
        self.first.token
    }

    pub(crate) const fn term(&self) -> Term {
        Term { shard: self.index(), token: self.token() }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.state.lock().is_some()
    }

    pub(crate) fn note_failing_commit(&self, problem: &str) {
        if let Some(state) = &mut *self.state.lock() {
            state.failure = Some(problem.into());
        }
    }

    /// Fails if the shard has closed, or while its commit keeps failing.
    pub(crate) fn check_commits(&self) -> Result<(), Refusal> {
        let failure = self.state.lock().as_ref().ok_or_else(Refusal::shard_moved)?.failure.clone();
        failure.map_or(Ok(()), |reason| Err(Refusal::Again(reason)))
    }

    /// The head that a read of the store must show at least, or its answer is stale.
    pub(crate) fn known(&self) -> KnownHead {
        KnownHead { shard: self.index(), token: self.token(), sequence: self.committed.load(Ordering::Relaxed) }
    }

    /// The number of the last turn that an earlier term has committed.
    pub(crate) const fn inherited_sequence(&self) -> u64 {
        self.first.sequence
    }

    /// The turns of this term at which the store's head may stand. There are two while a commit is unconfirmed.
    pub(crate) fn last_commits(&self) -> BTreeSet<u64> {
        let turns = [&self.committed, &self.sent].map(|turn| turn.load(Ordering::Relaxed));
        turns.into_iter().filter(|turn| *turn > self.first.sequence).collect()
    }

    /// Whether the lease is still valid, so that no other member can have been granted the shard.
    pub(crate) fn has_lease(&self) -> bool {
        self.lease.term().is_valid()
    }

    /// The shard's clock, by which receipts expire. The clock counts the milliseconds in which the shard was served.
    pub(crate) fn clock(&self) -> u64 {
        self.first.clock + millis(self.since.elapsed())
    }

    pub(crate) fn journal<T>(&self, look: impl FnOnce(&mut Journal) -> T) -> Result<T, Refusal> {
        Ok(look(&mut self.state.lock().as_mut().ok_or_else(Refusal::shard_moved)?.journal))
    }

    /// `then` sees the journal before a commit can take the effects.
    pub(crate) fn stage(
        &self,
        key: &str,
        effects: Effects,
        permit: Permit,
        then: impl FnOnce(&Journal),
    ) -> Result<Staged, Refusal> {
        let mut state = self.state.lock();
        let State { journal, waiting, .. } = state.as_mut().ok_or_else(Refusal::shard_moved)?;
        let is_first = waiting.is_empty();
        let (sender, outcome) = oneshot::channel();
        waiting.push_back(Waiter { turn: journal.stage(key, effects), outcome: sender, permit });
        then(journal);
        Ok(Staged { is_first, outcome })
    }

    /// Waits for the commit of a turn that has been staged already.
    pub(crate) fn follow(&self, turn: u64, permit: Permit) -> Result<Staged, Refusal> {
        let mut state = self.state.lock();
        let State { waiting, .. } = state.as_mut().ok_or_else(Refusal::shard_moved)?;
        let (sender, outcome) = oneshot::channel();
        if turn <= self.committed.load(Ordering::Relaxed) {
            let _ = sender.send(Ok(()));
        } else {
            let index = waiting.partition_point(|waiter| waiter.turn <= turn);
            waiting.insert(index, Waiter { turn, outcome: sender, permit });
        }
        Ok(Staged { is_first: false, outcome })
    }

    /// Returns the commit with its size in bytes and turns, or `None` if the shard has closed. A turn that only stores
    /// the clock has no weight, and does not count.
    pub(crate) fn begin_commit(&self, finish: impl FnOnce(&mut Commit)) -> Option<(Arc<Commit>, Size)> {
        let mut state = self.state.lock();
        let State { journal, waiting, .. } = state.as_mut()?;
        self.sent.store(journal.last_turn(), Ordering::Relaxed);
        let weights = waiting.iter().map(|waiter| waiter.permit.weight()).filter(|weight| *weight > 0);
        Some((
            journal.begin_commit(self.clock(), finish),
            Size { items: weights.clone().count(), weight: weights.sum() },
        ))
    }

    /// Answers the turns that are now committed, and returns whether more have been staged meanwhile.
    pub(crate) fn end_commit(&self, stored: Head) -> Result<bool, Conflict> {
        let Some(State { journal, waiting, failure, .. }) = &mut *self.state.lock() else { return Ok(false) };
        let committed = journal.end_commit(stored)?;
        *failure = None;
        self.committed.store(committed, Ordering::Relaxed);
        let count = waiting.partition_point(|waiter| waiter.turn <= committed);
        for waiter in waiting.drain(..count) {
            let _ = waiter.outcome.send(Ok(()));
        }
        Ok(!waiting.is_empty())
    }

    /// Drops the unconfirmed turns and reloads the shard. The next term's fence keeps them from landing later.
    pub(crate) fn fail(&self, problem: &str, refusal: &Refusal) {
        self.close(refusal);
        self.lease.reload(problem);
    }

    pub(crate) fn close(&self, refusal: &Refusal) {
        self.stopping.cancel();
        let Some(state) = self.state.lock().take() else { return };
        for waiter in state.waiting {
            let _ = waiter.outcome.send(Err(refusal.clone()));
        }
    }
}
