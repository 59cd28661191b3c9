//! Group commit: while one call to the store runs, the turns of all shards gather for the next.
//!
//! This is where turns wait for room and are staged. `commits` makes the calls, and sets how much room there is.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use tokio::sync::Notify;

use super::journal::{Effects, Journal};
use super::loaded::{LoadedShard, Staged};
use crate::encoding::format::ROW_OVERHEAD;
use crate::owner::admission::byte_budget::{ByteBudget, Kind, Permit, Priority, SMALL};
use crate::owner::database::Database;
use crate::sync::lock;
use crate::wire::Refusal;

pub(crate) struct CommitQueue {
    database: Arc<Database>,
    /// For the turns that are not committed yet, and the requests that have been let in.
    pub(crate) room: Arc<ByteBudget>,
    /// The moving average of the small turns of requests.
    usual_weight: AtomicUsize,
    has_had_requests: AtomicBool,
    /// The shards with staged turns and no commit under way, each once.
    dirty: Mutex<VecDeque<Arc<LoadedShard>>>,
    wake: Notify,
}

impl CommitQueue {
    pub(crate) fn new(database: Arc<Database>) -> Arc<Self> {
        Arc::new(Self {
            database,
            room: ByteBudget::new(0),
            usual_weight: ROW_OVERHEAD.into(),
            has_had_requests: AtomicBool::new(false),
            dirty: Mutex::default(),
            wake: Notify::new(),
        })
    }

    /// Room for a usual turn, before it is known what a request will write. While the shard's commit fails, a request is
    /// refused here, where that is still certain.
    pub(crate) async fn ticket(&self, loaded: &LoadedShard, priority: Priority) -> Result<Permit, Refusal> {
        loaded.check_commits()?;
        let ticket = self.room.acquire(priority, self.usual_weight.load(Ordering::Relaxed)).await;
        ticket.ok_or_else(|| self.database.refusal(None))
    }

    pub(crate) async fn room_for(
        &self,
        effects: &Effects,
        ticket: Option<Permit>,
        priority: Priority,
    ) -> Result<Permit, Refusal> {
        let weight = effects.weight();
        if priority.kind == Kind::Request && weight <= SMALL {
            let usual = self.usual_weight.load(Ordering::Relaxed);
            self.usual_weight.store((7 * usual + weight) / 8, Ordering::Relaxed);
        }
        if priority.kind == Kind::Request {
            self.has_had_requests.store(true, Ordering::Relaxed);
        }
        if let Some(mut ticket) = ticket.filter(|_| weight <= SMALL) {
            ticket.resize(weight);
            return Ok(ticket);
        }
        self.room.acquire(priority, weight).await.ok_or_else(|| self.database.refusal(None))
    }

    pub(crate) fn stage(
        &self,
        loaded: &Arc<LoadedShard>,
        effects: Effects,
        room: Permit,
        then: impl FnOnce(&Journal),
    ) -> Result<Staged, Refusal> {
        let staged = loaded.stage(effects, room, then)?;
        if staged.is_first {
            self.mark_dirty(Arc::clone(loaded));
        }
        Ok(staged)
    }

    /// Stages a turn without effects, which takes no room.
    pub(crate) fn touch(&self, loaded: &Arc<LoadedShard>) -> Result<Staged, Refusal> {
        self.stage(loaded, Effects::default(), self.room.force(0), |_| {})
    }

    /// Whether a request has been staged since the last call.
    pub(crate) fn take_has_had_requests(&self) -> bool {
        self.has_had_requests.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn mark_dirty(&self, loaded: Arc<LoadedShard>) {
        lock(&self.dirty).push_back(loaded);
        self.wake.notify_one();
    }

    pub(crate) fn take_dirty(&self, count_max: usize) -> Vec<Arc<LoadedShard>> {
        let mut dirty = lock(&self.dirty);
        let count = dirty.len().min(count_max);
        dirty.drain(..count).collect()
    }

    pub(crate) async fn until_dirty(&self) {
        self.wake.notified().await;
    }
}
