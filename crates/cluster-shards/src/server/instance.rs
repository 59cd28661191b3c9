//! A loaded shard. Requests take turns with its state, each in its own task. One that its caller abandons is finished by
//! the shard's keeper, so that the state never stops half way between two changes.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_manager::{HandlerError, TypedRequest};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use crate::group::lock;
use crate::service::{Service, Shard};

pub(super) type Reply<S> = <<S as Service>::Request as TypedRequest>::Reply;
type Handling<S> = BoxFuture<'static, (<S as Service>::State, Result<Reply<S>, HandlerError>)>;

pub(super) struct Instance<S: Service> {
    /// Apart from the rest, which holds the futures that hold this.
    context: Arc<(Arc<S>, Shard)>,
    /// Has a permit while `state` is there, and is closed when it will not return.
    turn: Semaphore,
    state: Mutex<Custody<S::State>>,
    abandoned: Mutex<Option<Handling<S>>>,
    failure: Mutex<Option<String>>,
    /// Wakes the keeper for either of the two.
    trouble: Notify,
    /// A planted bug.
    ignores_term: bool,
}

/// Where the state is.
enum Custody<T> {
    Here(T),
    /// With the time at which that was first noticed, so that requests need not read the clock.
    Taken(Option<Instant>),
}

/// Leaves an unfinished request to the keeper.
struct Running<'a, S: Service> {
    instance: &'a Instance<S>,
    handling: Option<Handling<S>>,
}

impl<S: Service> Drop for Running<'_, S> {
    fn drop(&mut self) {
        if self.handling.is_some() {
            *lock(&self.instance.abandoned) = self.handling.take();
            self.instance.trouble.notify_one();
        }
    }
}

impl<S: Service> Instance<S> {
    pub(super) fn new(service: Arc<S>, shard: Shard, state: S::State, ignores_term: bool) -> Self {
        Self {
            context: Arc::new((service, shard)),
            turn: Semaphore::new(1),
            state: Mutex::new(Custody::Here(state)),
            abandoned: Mutex::new(None),
            failure: Mutex::new(None),
            trouble: Notify::new(),
            ignores_term,
        }
    }

    fn is_owned(&self) -> bool {
        self.context.1.term.is_valid() || self.ignores_term
    }

    /// Waits for the requests that came before; `None` if the state is gone.
    pub(super) async fn take_state(&self) -> Option<S::State> {
        // A permit is free only if nobody waits, so this overtakes no request.
        match self.turn.try_acquire() {
            Ok(turn) => turn.forget(),
            Err(_taken) => Box::pin(self.turn.acquire()).await.ok()?.forget(),
        }
        match std::mem::replace(&mut *lock(&self.state), Custody::Taken(None)) {
            Custody::Here(state) => Some(state),
            Custody::Taken(_) => None,
        }
    }

    /// For how long calls of this have found the same request running.
    pub(super) fn busy_for(&self) -> Duration {
        match &mut *lock(&self.state) {
            Custody::Here(_) => Duration::ZERO,
            Custody::Taken(noticed) => noticed.get_or_insert_with(Instant::now).elapsed(),
        }
    }

    /// Turns away the requests that wait.
    pub(super) fn close(&self) {
        self.turn.close();
    }

    /// `None` if the request was not handled.
    pub(super) async fn handle(&self, request: S::Request) -> Option<Result<Reply<S>, HandlerError>> {
        let mut state = self.take_state().await.filter(|_| self.is_owned())?;
        let context = Arc::clone(&self.context);
        let handling: Handling<S> = Box::pin(async move {
            let (service, shard) = &*context;
            // Pinned here, or each wrapper would hold and copy a future that may take kilobytes.
            let outcome = caught(pin!(async { service.handle(shard, &mut state, request).await })).await;
            (state, outcome)
        });
        let mut running = Running { instance: self, handling: None };
        let (state, outcome) = running.handling.insert(handling).await;
        running.handling = None;
        // Before the state returns, since a move may then end the term at once.
        let is_owned = self.is_owned();
        self.finish(state, &outcome);
        Some(if is_owned { outcome } else { Err(HandlerError::failed("the shard's lease ended during the request")) })
    }

    fn finish(&self, state: S::State, outcome: &Result<Reply<S>, HandlerError>) {
        if let Err(HandlerError::Failed(words)) = outcome {
            *lock(&self.failure) = Some(format!("a request failed: {words}"));
            self.trouble.notify_one();
        } else {
            *lock(&self.state) = Custody::Here(state);
            self.turn.add_permits(1);
        }
    }

    /// Finishes abandoned requests, and completes when the state can no longer be trusted.
    pub(super) async fn failed(&self) -> String {
        loop {
            self.trouble.notified().await;
            if let Some(failure) = lock(&self.failure).take() {
                return failure;
            }
            let Some(handling) = lock(&self.abandoned).take() else { continue };
            match tokio::time::timeout(S::TIMEOUT, handling).await {
                Ok((state, outcome)) => self.finish(state, &outcome),
                Err(_elapsed) => return format!("a request did not end within {:?}", S::TIMEOUT),
            }
        }
    }
}

/// A panic in one shard must not end the others.
pub(super) async fn caught<T>(work: impl Future<Output = Result<T, HandlerError>>) -> Result<T, HandlerError> {
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or_else(|_panic| Err(HandlerError::failed("it panicked")))
}
