//! The clients that hold locks by plain requests. No connection stands for them, so a task keeps each term until its
//! client releases it or has been silent for its time to live.
//!
//! Safety does not rest on that task. The time in each answer is a [`Term::promise`], which the node keeps even if the
//! task is dropped.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster_manager::Term;
use cluster_manager::types::internal::sync::Mutex;
use subtle::ConstantTimeEq as _;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// Who a request says that it comes from.
#[derive(Clone, Copy)]
pub(super) struct Credentials<'a> {
    pub(super) name: &'a str,
    pub(super) secret: &'a str,
    /// `None` if the client has not learnt it yet.
    pub(super) token: Option<u64>,
}

/// A term, and how long its client may act.
pub(super) struct Promise {
    pub(super) term: Term,
    pub(super) left: Duration,
}

/// What the open copies of one request for a name share.
pub(super) struct Acquisition {
    secret: String,
    /// Single attempts take turns, or one could find the name taken by the other.
    pub(super) turn: Semaphore,
    is_withdrawn: watch::Sender<bool>,
}

#[derive(Default)]
pub(crate) struct Holders {
    /// Also locked while a promise is made, so that none follows a release.
    state: Mutex<State>,
    added: Notify,
}

#[derive(Default)]
struct State {
    /// By name and secret.
    acquisitions: BTreeMap<(String, String), Weak<Acquisition>>,
    by_name: BTreeMap<String, Holder>,
    keepers: JoinSet<()>,
}

struct Holder {
    secret: String,
    term: Term,
    ttl: Duration,
    deadlines: watch::Sender<Deadlines>,
}

#[derive(Debug, Clone, Copy)]
struct Deadlines {
    promise: Instant,
    ttl: Instant,
    /// A release waits until then, for the client's other threads and processes.
    busy: Instant,
    is_released: bool,
}

impl Acquisition {
    pub(super) async fn withdrawn(&self) {
        // It cannot fail, because this has the sender.
        let _ = self.is_withdrawn.subscribe().wait_for(|is_withdrawn| *is_withdrawn).await;
    }
}

/// Shows no secrets.
impl fmt::Debug for Holders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Holders").finish_non_exhaustive()
    }
}

impl Holders {
    /// Begins an acquisition, or joins the one that the client has begun.
    pub(super) fn acquisition(&self, client: Credentials<'_>) -> Arc<Acquisition> {
        let mut state = self.state.lock();
        state.acquisitions.retain(|_, acquisition| acquisition.strong_count() > 0);
        let known = state.acquisitions.entry((client.name.to_owned(), client.secret.to_owned())).or_default();
        if let Some(acquisition) = known.upgrade() {
            return acquisition;
        }
        let acquisition = Arc::new(Acquisition {
            secret: client.secret.to_owned(),
            turn: Semaphore::new(1),
            is_withdrawn: watch::Sender::new(false),
        });
        *known = Arc::downgrade(&acquisition);
        acquisition
    }

    /// Takes over a term that has just begun. It lasts while `holding` is polled, which completes if it is lost.
    pub(super) fn add(
        &self,
        acquisition: &Acquisition,
        term: Term,
        ttl: Duration,
        holding: impl Future + Send + 'static,
    ) {
        let now = Instant::now();
        let end = now + ttl;
        let (deadlines, followed) = watch::channel(Deadlines { promise: end, ttl: end, busy: now, is_released: false });
        let mut state = self.state.lock();
        // A request that was held up for a whole term must not displace its successor.
        if !term.is_valid() || *acquisition.is_withdrawn.borrow() {
            return;
        }
        state.by_name.retain(|_, holder| holder.term.is_valid());
        while state.keepers.try_join_next().is_some() {}
        state.keepers.spawn(keep(term.clone(), followed, holding));
        state
            .by_name
            .insert(term.name().to_owned(), Holder { secret: acquisition.secret.clone(), term, ttl, deadlines });
        drop(state);
        self.added.notify_waiters();
    }

    /// Restarts the time to live. `None` if the client does not hold the name.
    pub(super) fn renew(&self, client: Credentials<'_>, busy: Duration) -> Option<Promise> {
        let state = self.state.lock();
        let holder = state.find(client)?;
        let left = holder.term.promise(holder.ttl);
        if left.is_zero() {
            return None;
        }
        let now = Instant::now();
        holder.deadlines.send_modify(|deadlines| {
            deadlines.promise = now + left;
            deadlines.ttl = now + holder.ttl;
            deadlines.busy = deadlines.busy.max(now + busy.min(left));
        });
        Some(Promise { term: holder.term.clone(), left })
    }

    /// Completes when the client holds the name, by whichever of its requests.
    pub(super) async fn held_by(&self, client: Credentials<'_>) {
        loop {
            let added = self.added.notified();
            if self.state.lock().find(client).is_some() {
                return;
            }
            added.await;
        }
    }

    /// Ends the client's term, and returns whether it had one. Without a token, it also ends the client's wait.
    pub(super) async fn release(&self, client: Credentials<'_>) -> bool {
        let Some(holder) = self.remove(client) else { return false };
        holder.deadlines.send_modify(|deadlines| deadlines.is_released = true);
        // The client's next attempt must not find its own term in the way.
        holder.deadlines.closed().await;
        true
    }

    fn remove(&self, client: Credentials<'_>) -> Option<Holder> {
        let mut state = self.state.lock();
        if client.token.is_none()
            && let Some(known) = state.acquisitions.remove(&(client.name.to_owned(), client.secret.to_owned()))
            && let Some(acquisition) = known.upgrade()
        {
            acquisition.is_withdrawn.send_replace(true);
        }
        state.find(client)?;
        state.by_name.remove(client.name)
    }
}

impl State {
    fn find(&self, client: Credentials<'_>) -> Option<&Holder> {
        let holder = self.by_name.get(client.name)?;
        let is_same_term = client.token.is_none_or(|token| token == holder.term.token());
        let is_same_secret = bool::from(holder.secret.as_bytes().ct_eq(client.secret.as_bytes()));
        (is_same_secret && is_same_term && holder.term.is_valid()).then_some(holder)
    }
}

/// Drops `holding` before `deadlines`, whose end tells a release that it is done.
async fn keep(term: Term, mut deadlines: watch::Receiver<Deadlines>, holding: impl Future) {
    tokio::select! {
        biased;
        () = released_or_silent(&term, &mut deadlines) => {}
        _ = holding => {}
    }
}

async fn released_or_silent(term: &Term, deadlines: &mut watch::Receiver<Deadlines>) {
    loop {
        let Deadlines { promise, ttl, busy, is_released } = *deadlines.borrow_and_update();
        if is_released {
            // Even a timer that is due can take a millisecond, which is longer than a hand-over.
            if busy > Instant::now() {
                sleep_until(busy).await;
            }
            term.clear_promises();
            return;
        }
        let stopped = async {
            term.stopping().await;
            sleep_until(promise).await;
        };
        tokio::select! {
            biased;
            Ok(()) = deadlines.changed() => {}
            () = stopped => return,
            () = sleep_until(ttl) => {
                tracing::warn!(name = term.name(), "a lock is released because its client has not renewed it");
                return;
            }
        }
    }
}
