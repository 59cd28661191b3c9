//! What the handles and tasks of one member or client share: the newest layout, the stores' notices, and ways to wait
//! for them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use cluster_manager::calls::QuorumCaller;
use cluster_manager::types::Seed;
use cluster_manager::types::internal::sync::Mutex;
use cluster_manager::{ConnectionManager, Life, NodeId, WeakCluster};
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::protocol::agreement::{Answer, Ballot, Motion};
use crate::protocol::layout::Layout;
use crate::protocol::notice::Notices;

/// A motion for this node's store, and where its answer goes. The error says why the file could not be written.
pub(crate) type Polled = (Motion, oneshot::Sender<Result<Answer, String>>);

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) role: Role,
    pub(crate) caller: QuorumCaller,
    layout: Mutex<Option<Layout>>,
    notices: Mutex<Arc<Notices>>,
    /// Whether this member has joined, and has heard what was announced by then.
    has_caught_up: AtomicBool,
    pub(crate) fetches: Mutex<Fetches>,
    /// Wakes all who wait for anything here or in the store. Requests in a stable layout never touch it.
    changed: Notify,
    pub(crate) stopped: CancellationToken,
    pub(crate) counts: Counts,
    seed: Seed,
    draws: AtomicU64,
}

#[derive(Debug)]
pub(crate) enum Role {
    Member(Member),
    Client(ConnectionManager),
}

#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) cluster: WeakCluster,
    pub(crate) name: NodeId,
    pub(crate) life: Life,
    /// The highest round that it has used or met.
    pub(crate) round: AtomicU64,
    /// Has one permit, and is closed once a store has started.
    pub(crate) store_start: Semaphore,
    /// Set once it is a store.
    pub(crate) acceptor: OnceLock<mpsc::Sender<Polled>>,
}

/// The searches for a newer layout. One runs at a time, and serves all who have asked before it began.
#[derive(Debug, Default)]
pub(crate) struct Fetches {
    pub(crate) is_wanted: bool,
    /// A member that was last seen with a newer layout.
    pub(crate) hint: Option<NodeId>,
    /// Why a source could not be asked, the last time that happened.
    pub(crate) failure: Option<String>,
    pub(crate) begun: u64,
    pub(crate) ended: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) failed: AtomicU64,
    pub(crate) refused: AtomicU64,
    pub(crate) copied: AtomicU64,
    pub(crate) is_stalled: AtomicBool,
}

impl Node {
    pub(crate) fn new(role: Role, caller: QuorumCaller, seed: Seed) -> Self {
        Self {
            role,
            caller,
            layout: Mutex::default(),
            notices: Mutex::default(),
            has_caught_up: AtomicBool::new(false),
            fetches: Mutex::default(),
            changed: Notify::new(),
            stopped: CancellationToken::new(),
            counts: Counts::default(),
            seed,
            draws: AtomicU64::new(0),
        }
    }

    pub(crate) const fn member(&self) -> Option<&Member> {
        match &self.role {
            Role::Member(member) => Some(member),
            Role::Client(_) => None,
        }
    }

    pub(crate) fn layout(&self) -> Option<Layout> {
        self.layout.lock().clone()
    }

    /// Adopts a decided layout if it is newer, and returns whether it was.
    pub(crate) fn learn(&self, layout: &Layout) -> bool {
        let mut known = self.layout.lock();
        if !layout.supersedes(known.as_ref()) {
            return false;
        }
        *known = Some(layout.clone());
        drop(known);
        tracing::info!(id = %layout.id(), version = layout.version(), phase = %layout.phase(), "the layout has changed");
        self.wake();
        true
    }

    pub(crate) fn notices(&self) -> Arc<Notices> {
        Arc::clone(&self.notices.lock())
    }

    pub(crate) fn set_notices(&self, notices: Notices, has_caught_up: bool) {
        *self.notices.lock() = Arc::new(notices);
        self.has_caught_up.fetch_or(has_caught_up, Ordering::Release);
        self.wake();
    }

    pub(crate) fn has_caught_up(&self) -> bool {
        self.has_caught_up.load(Ordering::Acquire)
    }

    /// Asks for a search for a newer layout, and returns its number.
    pub(crate) fn want_fetch(&self, hint: Option<&NodeId>) -> u64 {
        let mut fetches = self.fetches.lock();
        let is_first_hint = hint.is_some_and(|hint| fetches.hint.replace(hint.clone()).is_none());
        let was_wanted = std::mem::replace(&mut fetches.is_wanted, true);
        let number = fetches.begun + 1;
        drop(fetches);
        if !was_wanted || is_first_hint {
            self.wake();
        }
        number
    }

    /// Searches for a layout that is newer than `version`, and returns once it is there or the search has ended.
    pub(crate) async fn catch_up(&self, version: u64) {
        if self.version() > version {
            return;
        }
        let number = self.want_fetch(None);
        let has_ended = || self.version() > version || self.fetches.lock().ended >= number;
        self.until(|| has_ended().then_some(())).await;
    }

    pub(crate) fn version(&self) -> u64 {
        self.layout.lock().as_ref().map_or(0, Layout::version)
    }

    pub(crate) fn wake(&self) {
        self.changed.notify_waiters();
    }

    /// Waits until `look` finds something. `None` if the node stops first.
    pub(crate) async fn until<T>(&self, mut look: impl FnMut() -> Option<T>) -> Option<T> {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = look() {
                return Some(found);
            }
            self.stopped.run_until_cancelled(changed).await?;
        }
    }

    /// A new source of random numbers.
    pub(crate) fn random(&self) -> Seed {
        self.seed.derive("replicas", self.draws.fetch_add(1, Ordering::Relaxed))
    }
}

impl Member {
    pub(crate) fn next_ballot(&self) -> Ballot {
        let round = self.round.fetch_add(1, Ordering::Relaxed).saturating_add(1);
        Ballot { round, node: self.name.clone(), life: self.life }
    }
}
