//! The queue of the loads on this node. Only its first is woken, and asks the window whether it may begin.

mod window;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::types::internal::sync::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::group::Group;
use window::Window;

/// Why a load is wanted, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    Asked,
    Unowned,
    Offered,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    is_retry: bool,
    need: Need,
    number: u64,
}

pub(super) struct Loads {
    group: Arc<Group>,
    state: Mutex<State>,
}

struct State {
    window: Window,
    queue: BTreeMap<Position, Arc<Notify>>,
    numbers: u64,
}

/// The right to run one load.
pub(super) struct LoadPermit {
    loads: Arc<Loads>,
    number: u64,
}

struct Queued<'a> {
    loads: &'a Loads,
    position: Position,
}

impl Loads {
    pub(super) fn new(group: Arc<Group>) -> Arc<Self> {
        let state = State { window: Window::new(Instant::now()), queue: BTreeMap::new(), numbers: 0 };
        Arc::new(Self { group, state: Mutex::new(state) })
    }

    /// `is_retry` says that the shard's last load has failed. Cancel safe.
    pub(super) async fn acquire(self: &Arc<Self>, need: Need, is_retry: bool) -> LoadPermit {
        let woken = Arc::new(Notify::new());
        let queued = self.update(|state| {
            state.numbers += 1;
            let position = Position { is_retry, need, number: state.numbers };
            state.queue.insert(position, Arc::clone(&woken));
            Queued { loads: self, position }
        });
        loop {
            let answer = {
                let mut state = self.state.lock();
                let is_first = state.queue.keys().next() == Some(&queued.position);
                is_first.then(|| state.window.begin(Instant::now(), is_retry))
            };
            match answer {
                Some(Ok(number)) => return LoadPermit { loads: Arc::clone(self), number },
                Some(Err(later)) => drop(timeout_at(later, woken.notified()).await),
                None => woken.notified().await,
            }
        }
    }

    pub(super) fn has_queue(&self) -> bool {
        !self.state.lock().queue.is_empty()
    }

    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        self.group.host.update_stats(|stats| stats.loads_waiting = state.queue.len());
        if let Some(first) = state.queue.values().next() {
            first.notify_one();
        }
        result
    }
}

impl LoadPermit {
    pub(super) fn finish(self, took: Duration, timeout: Duration, has_succeeded: bool) {
        let State { window, queue, .. } = &mut *self.loads.state.lock();
        if has_succeeded {
            window.handle_success(self.number, took, !queue.is_empty());
        } else {
            window.handle_failure(self.number, took, timeout);
        }
        self.loads.group.host.update_stats(|stats| {
            stats.loads += 1;
            stats.loads_failed += u64::from(!has_succeeded);
            stats.load_time += took;
        });
    }
}

impl Drop for LoadPermit {
    fn drop(&mut self) {
        self.loads.update(|state| state.window.end(Instant::now(), self.number));
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.loads.update(|state| state.queue.remove(&self.position));
    }
}
