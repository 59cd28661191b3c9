//! A loaded shard. Requests take turns with its state, each in its own task. One that its caller abandons is finished by
//! the shard's keeper, so that the state never stops half way between two changes.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_manager::pool::internal::ContextInternals;
use cluster_manager::pool::internal::limiter::Permit;
use cluster_manager::types::internal::sync::Mutex;
use cluster_manager::{Context, HandlerError, TypedRequest};
use cluster_sites::planted;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::task_tracker::{TaskTracker, TaskTrackerToken};

use super::admission::{Admission, Admitted, Budget, Queue};
use crate::cycles::{HANDLER, Handler, Waits};
use crate::service::{Service, Shard};
use crate::wire::{RequestId, Suspect};

const LEASE_ENDED: &str = "the shard's lease ended during the request";

pub(super) type Reply<S> = <<S as Service>::Request as TypedRequest>::Reply;
type Handling<S> = BoxFuture<'static, (<S as Service>::State, Result<Reply<S>, HandlerError>)>;

pub(super) struct Instance<S: Service> {
    /// Apart from the rest, which holds the futures that hold this.
    context: Arc<(Arc<S>, Shard)>,
    turn: Queue,
    /// The requests that run beside the turn.
    concurrent: TaskTracker,
    /// Cancelled when the state will not return.
    closed: CancellationToken,
    waits: Arc<Waits>,
    has_answered: AtomicBool,
    state: Mutex<Location<S::State>>,
    abandoned: Mutex<Option<Abandoned<S>>>,
    failure: Mutex<Option<String>>,
    culprit: Mutex<Option<Culprit>>,
    /// Wakes the keeper for either of the two.
    trouble: Notify,
}

/// A suspect that has broken the shard.
#[derive(Clone, Copy)]
pub(super) struct Culprit {
    pub(super) suspect: Suspect,
    /// For how long it kept the shard from others before that.
    pub(super) held_for: Duration,
}

/// Where the state is.
enum Location<T> {
    Here(T),
    /// With the time at which that was first noticed, so that requests need not read the clock.
    Taken(Option<Instant>),
}

/// Leaves an unfinished request to the keeper.
struct Running<'a, S: Service> {
    instance: &'a Instance<S>,
    from: &'a Context,
    began: Instant,
    work: Option<(Handling<S>, Permit)>,
}

struct Abandoned<S: Service> {
    from: Context,
    began: Instant,
    handling: Handling<S>,
    turn: Permit,
}

impl<S: Service> Drop for Running<'_, S> {
    fn drop(&mut self) {
        if let Some((handling, turn)) = self.work.take() {
            let abandoned = Abandoned { from: self.from.clone(), began: self.began, handling, turn };
            *self.instance.abandoned.lock() = Some(abandoned);
            self.instance.trouble.notify_one();
        }
    }
}

impl<S: Service> Instance<S> {
    pub(super) fn new(service: Arc<S>, shard: Shard, state: S::State) -> Self {
        Self {
            context: Arc::new((service, shard)),
            turn: Queue::new(1),
            concurrent: TaskTracker::new(),
            closed: CancellationToken::new(),
            waits: Arc::default(),
            has_answered: AtomicBool::new(false),
            state: Mutex::new(Location::Here(state)),
            abandoned: Mutex::new(None),
            failure: Mutex::new(None),
            culprit: Mutex::new(None),
            trouble: Notify::new(),
        }
    }

    fn is_owned(&self) -> bool {
        self.context.1.term.is_valid() || planted!(ServesAfterTerm)
    }

    pub(super) fn waits(&self) -> &Waits {
        &self.waits
    }

    pub(super) fn has_answered(&self) -> bool {
        self.has_answered.load(Ordering::Relaxed)
    }

    pub(super) fn culprit(&self) -> Option<Culprit> {
        *self.culprit.lock()
    }

    fn blame(&self, from: &Context, held_since: Option<Instant>) {
        let held_for = held_since.map_or(Duration::ZERO, |since| since.elapsed());
        *self.culprit.lock() = Suspect::of(from.headers()).map(|suspect| Culprit { suspect, held_for });
    }

    /// Takes the state for good. It waits for the running requests and the first in the queue.
    pub(super) async fn take_state(&self) -> Result<S::State, String> {
        let _turn = self.turn.limiter.semaphore().acquire_owned().await;
        let state = self.take().ok_or("the state is gone")?;
        self.concurrent.close();
        self.concurrent.wait().await;
        self.failure.lock().take().map_or(Ok(state), Err)
    }

    fn take(&self) -> Option<S::State> {
        match std::mem::replace(&mut *self.state.lock(), Location::Taken(None)) {
            Location::Here(state) => Some(state),
            Location::Taken(_) => None,
        }
    }

    /// For how long calls of this have found the same request running.
    pub(super) fn busy_for(&self) -> Duration {
        match &mut *self.state.lock() {
            Location::Here(_) => Duration::ZERO,
            Location::Taken(noticed) => noticed.get_or_insert_with(Instant::now).elapsed(),
        }
    }

    /// Turns away the requests that wait.
    pub(super) fn close(&self) {
        self.closed.cancel();
    }

    /// `None` if the shard has closed, in which case the request is left.
    pub(super) async fn handle(
        &self,
        admission: &Admission,
        from: &Context,
        id: Option<RequestId>,
        request: &mut Option<S::Request>,
    ) -> Result<Option<Reply<S>>, HandlerError> {
        if let Some((state, _running)) = self.share(request.as_ref().expect("a request is handled once")) {
            return Box::pin(self.handle_concurrently(from, state, request)).await;
        }
        let mut now = Instant::now();
        let budget = Budget { arrived: now, deadline: from.deadline().unwrap_or(now) };
        let _incoming = id.map(|id| self.waits.add_incoming(id));
        // The waits are boxed, so that the usual request stays small.
        let mut turn = self.turn.try_acquire(1);
        if turn.is_none() {
            turn = Box::pin(self.wait_for_turn(admission, budget, id)).await?;
            now = Instant::now();
        }
        let Some(turn) = turn else { return Ok(None) };
        let mut admitted = admission.try_begin(&self.turn, budget, now);
        if admitted.is_none() {
            admitted = Box::pin(self.wait_for_room(admission, budget)).await?;
        }
        let Some(admitted) = admitted else { return Ok(None) };
        if !self.is_owned() {
            return Ok(None);
        }
        let Some(mut state) = self.take() else { return Ok(None) };
        let request = request.take().expect("a request is handled once");
        from.detach_deadline();
        let context = Arc::clone(&self.context);
        let handler = Handler { waits: Arc::clone(&self.waits), id };
        let handling: Handling<S> = Box::pin(async move {
            let (service, shard) = &*context;
            let outcome = {
                // Pinned here, or each wrapper would hold and copy a future that may take kilobytes.
                let work = pin!(async { service.handle(shard, &mut state, request).await });
                HANDLER.scope(handler, caught(work)).await
            };
            (state, outcome)
        });
        let mut running = Running { instance: self, from, began: now, work: None };
        let (state, outcome) = running.work.insert((handling, turn)).0.as_mut().await;
        admitted.answered();
        // Before the turn ends, since a move may then end the term at once.
        let is_owned = self.is_owned();
        self.finish(from, now, state, &outcome);
        running.work = None;
        if is_owned { outcome.map(Some) } else { Err(HandlerError::failed(LEASE_ENDED)) }
    }

    fn share(&self, request: &S::Request) -> Option<(S::State, TaskTrackerToken)> {
        let Location::Here(state) = &*self.state.lock() else { return None };
        Some((self.context.0.share(state, request)?, self.concurrent.token()))
    }

    async fn handle_concurrently(
        &self,
        from: &Context,
        mut state: S::State,
        request: &mut Option<S::Request>,
    ) -> Result<Option<Reply<S>>, HandlerError> {
        let Some(request) = request.take_if(|_| self.is_owned()) else { return Ok(None) };
        let (service, shard) = &*self.context;
        let work = pin!(async { service.handle(shard, &mut state, request).await });
        let Some(outcome) = self.closed.run_until_cancelled(caught(work)).await else {
            return Err(HandlerError::failed(LEASE_ENDED));
        };
        // It has kept no other request waiting.
        if !self.note(from, None, &outcome) {
            drop(self.take());
        }
        if self.is_owned() { outcome.map(Some) } else { Err(HandlerError::failed(LEASE_ENDED)) }
    }

    /// `None` if the shard is about to close, which must not wait for the handlers of others.
    async fn wait_for_room<'a>(
        &'a self,
        admission: &'a Admission,
        budget: Budget,
    ) -> Result<Option<Admitted<'a>>, HandlerError> {
        let (_, shard) = &*self.context;
        tokio::select! {
            biased;
            admitted = admission.begin(&self.turn, shard.index, budget, self.waits.awaited()) => admitted.map(Some),
            () = shard.term.stopping() => Ok(None),
        }
    }

    /// `None` if the shard has closed.
    async fn wait_for_turn(
        &self,
        admission: &Admission,
        budget: Budget,
        id: Option<RequestId>,
    ) -> Result<Option<Permit>, HandlerError> {
        let group = &admission.group;
        let shard = self.context.1.index;
        let cycle = async {
            match id {
                Some(id) if !planted!(IgnoresCycles) => Box::pin(self.waits.cycle(group, id)).await,
                _ => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = self.closed.cancelled() => Ok(None),
            turn = admission.wait(&self.turn, shard, budget, || 1) => turn.map(Some),
            () = cycle => {
                group.host.update_stats(|stats| stats.cycles += 1);
                Err(HandlerError::rejected(format!(
                    "the request closes a cycle, because shard {shard} waits for the handler that makes it: make it \
                     from a task of `Shard::spawn` instead"
                )))
            }
        }
    }

    fn finish(&self, from: &Context, began: Instant, state: S::State, outcome: &Result<Reply<S>, HandlerError>) {
        if self.note(from, Some(began), outcome) {
            *self.state.lock() = Location::Here(state);
        }
    }

    /// Returns whether the state can still be trusted.
    fn note(&self, from: &Context, held_since: Option<Instant>, outcome: &Result<Reply<S>, HandlerError>) -> bool {
        if let Err(HandlerError::Failed(words)) = outcome {
            self.blame(from, held_since);
            *self.failure.lock() = Some(format!("a request failed: {words}"));
            self.trouble.notify_one();
            return false;
        }
        self.has_answered.store(true, Ordering::Relaxed);
        true
    }

    /// Finishes abandoned requests beside `work`, and fails when the state can no longer be trusted.
    pub(super) async fn beside<T>(&self, work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
        tokio::select! {
            biased;
            failure = self.failed() => Err(failure),
            outcome = work => outcome,
        }
    }

    async fn failed(&self) -> String {
        loop {
            self.trouble.notified().await;
            if let Some(failure) = self.failure.lock().take() {
                return failure;
            }
            let Some(Abandoned { from, began, handling, turn: _turn }) = self.abandoned.lock().take() else { continue };
            match tokio::time::timeout(S::TIMEOUT, from.clone().run(handling)).await {
                Ok((state, outcome)) => self.finish(&from, began, state, &outcome),
                Err(_elapsed) => {
                    self.blame(&from, Some(began));
                    return format!("a request did not end within {:?}", S::TIMEOUT);
                }
            }
        }
    }
}

/// A panic in one shard must not end the others.
pub(super) async fn caught<T>(work: impl Future<Output = Result<T, HandlerError>>) -> Result<T, HandlerError> {
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or_else(|_panic| Err(HandlerError::failed("it panicked")))
}
