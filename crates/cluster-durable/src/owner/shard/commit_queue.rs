//! Group commit: while one call to the store runs, the turns of all shards gather here for the next.
//!
//! A *turn* is one key's handling of one request or message. A turn takes a permit for its bytes, and is then *staged*
//! in its shard's journal. That makes the shard *dirty*. The commit writer takes the dirty shards, and sizes the budget
//! to what the store commits in time. A permit is returned after its commit, which is the back-pressure on requests.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use cluster_manager::types::internal::sync::Mutex;
use tokio::sync::Notify;

use super::effects::Effects;
use super::journal::Journal;
use super::loaded::{LoadedShard, Staged};
use crate::encoding::format::ROW_OVERHEAD;
use crate::owner::admission::byte_budget::{ByteBudget, Permit, SMALL};
use crate::owner::admission::deadlines::{Kind, Priority};
use crate::wire::Refusal;

pub(crate) struct CommitQueue {
    /// Bounds the turns that are not committed yet, and the requests that have a reservation.
    pub(crate) budget: Arc<ByteBudget>,
    /// The moving average of the bytes that small requests write.
    usual_weight: AtomicUsize,
    has_had_requests: AtomicBool,
    /// The shards with staged turns and no commit under way, each once.
    dirty: Mutex<VecDeque<Arc<LoadedShard>>>,
    wake: Notify,
}

impl CommitQueue {
    pub(crate) fn new() -> Self {
        Self {
            budget: ByteBudget::new(0),
            usual_weight: ROW_OVERHEAD.into(),
            has_had_requests: AtomicBool::new(false),
            dirty: Mutex::default(),
            wake: Notify::new(),
        }
    }

    /// Reserves the bytes of a usual turn, before it is known what a request will write. `None` if its time is up.
    pub(crate) async fn reserve(&self, priority: Priority) -> Option<Permit> {
        self.budget.acquire(priority, self.usual_weight.load(Ordering::Relaxed)).await
    }

    /// The permit for a turn of `weight` bytes. A small one with a reservation does not wait. `None` if its time is up.
    pub(crate) async fn permit(&self, weight: usize, reserved: Option<Permit>, priority: Priority) -> Option<Permit> {
        if priority.kind() == Kind::Request {
            self.has_had_requests.store(true, Ordering::Relaxed);
            if weight <= SMALL {
                let usual = self.usual_weight.load(Ordering::Relaxed);
                self.usual_weight.store((7 * usual + weight) / 8, Ordering::Relaxed);
            }
        }
        if let Some(mut permit) = reserved.filter(|_| weight <= SMALL) {
            permit.resize(weight);
            return Some(permit);
        }
        self.budget.acquire(priority, weight).await
    }

    /// `then` sees the journal with the effects, before a commit can take them.
    pub(crate) fn stage(
        &self,
        shard: &Arc<LoadedShard>,
        key: &str,
        effects: Effects,
        permit: Permit,
        then: impl FnOnce(&Journal),
    ) -> Result<Staged, Refusal> {
        let staged = shard.stage(key, effects, permit, then)?;
        if staged.is_first {
            self.mark_dirty(Arc::clone(shard));
        }
        Ok(staged)
    }

    /// Stages an empty turn without waiting. Its commit shows that this node still owns the shard.
    pub(crate) fn touch(&self, shard: &Arc<LoadedShard>) -> Result<Staged, Refusal> {
        self.stage(shard, "", Effects::default(), self.budget.force(0), |_| {})
    }

    /// Whether a request has been staged since the last call.
    pub(crate) fn take_has_had_requests(&self) -> bool {
        self.has_had_requests.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn mark_dirty(&self, shard: Arc<LoadedShard>) {
        self.dirty.lock().push_back(shard);
        self.wake.notify_one();
    }

    pub(crate) fn take_dirty(&self, count_max: usize) -> Vec<Arc<LoadedShard>> {
        let mut dirty = self.dirty.lock();
        let count = dirty.len().min(count_max);
        dirty.drain(..count).collect()
    }

    pub(crate) async fn until_dirty(&self) {
        while self.dirty.lock().is_empty() {
            self.wake.notified().await;
        }
    }
}
