//! Orders the application to delete the keys that a stable layout gives to other stores.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster_manager::Placement;
use cluster_manager::internal::PlacementInternals;
use tokio::time::sleep;

use super::Handoff;
use super::file::Lock;
use super::state::{RETRY_MAX, RETRY_MIN, State, Work};
use crate::protocol::keeper::Unowned;

/// The keys that a store does not own, and is to delete. Cheap to clone.
///
/// Drop it before the handoff returns. After that, the store may be given some of these keys again. No other store can
/// start on the directory while it exists, so a thread that has it is safe even if the node's runtime ends.
#[derive(Debug, Clone)]
pub struct KeyFilter {
    keys: Unowned,
    has_moved: Arc<AtomicBool>,
    _lock: Lock,
}

impl KeyFilter {
    /// Whether to delete this key. Give the same bytes as to [`Replicas::write`](crate::Replicas::write).
    #[must_use]
    pub fn contains(&self, key: impl AsRef<[u8]>) -> bool {
        self.has_moved.store(true, Ordering::Relaxed);
        self.keys.contains_hash(Placement::hash(key.as_ref()))
    }
}

pub(super) async fn run(state: Arc<State>, lock: Lock) {
    let mut pause = RETRY_MIN;
    let begin = || {
        let mut keeper = state.keeper.write();
        keeper.begin_deletion().map(|keys| (keys, keeper.saved().version()))
    };
    while let Some((keys, version)) = state.until(begin).await {
        state.announce();
        let has_moved = Arc::default();
        let keys = KeyFilter { keys, has_moved: Arc::clone(&has_moved), _lock: Arc::clone(&lock) };
        let outcome = state.watch(Work::Deletion, &has_moved, state.hand_off(Handoff::Delete(keys))).await;
        state.update(|keeper| keeper.handle_deletion_end(outcome.is_ok()));
        if let Err(reason) = outcome {
            let text =
                format!("this store cannot delete the keys that it no longer owns, and will try again: {reason}");
            state.report(Work::Deletion, Some(text));
            if state.during(version, sleep(pause)).await.is_some() {
                pause = RETRY_MAX.min(2 * pause);
                continue;
            }
        }
        state.report(Work::Deletion, None);
        pause = RETRY_MIN;
    }
}
