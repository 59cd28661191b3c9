//! The seeds that a node was told of, which it looks at again for as long as it runs.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use super::{SEEDS_MAX, Seed};

/// The seeds, shared by those who name them and the task that looks.
#[derive(Debug, Default)]
pub(crate) struct Watched {
    /// Locked for one read or write.
    seeds: Mutex<BTreeSet<Seed>>,
    grown: Notify,
}

impl Watched {
    fn seeds(&self) -> MutexGuard<'_, BTreeSet<Seed>> {
        self.seeds.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds as many as there is room for.
    pub(crate) fn add(&self, more: impl IntoIterator<Item = Seed>) {
        let mut seeds = self.seeds();
        let before = seeds.len();
        seeds.extend(more.into_iter().take(SEEDS_MAX - before));
        let has_grown = seeds.len() > before;
        drop(seeds);
        if has_grown {
            self.grown.notify_one();
        }
    }

    pub(crate) fn contains(&self, seed: &Seed) -> bool {
        self.seeds().contains(seed)
    }

    pub(crate) fn all(&self) -> Vec<Seed> {
        self.seeds().iter().cloned().collect()
    }

    /// Waits until there is a new seed.
    pub(crate) async fn grown(&self) {
        self.grown.notified().await;
    }
}
