//! A pool of connections, in which opening one outlives the call that has asked for it.
//!
//! A look-up or a login can take longer than any call waits. So each *attempt* to connect is a task of the pool, and
//! waiting calls take whichever connection is free first. An attempt may also hang. So once a call has waited for it in
//! vain, it is *overdue*, and a new one runs beside it.
//!
//! If an attempt fails beside other connections, as after a change of the password, the pool makes do with those for a while.

use std::collections::{BTreeMap, VecDeque};
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster_manager::types::internal::sync::Mutex;
use futures_util::FutureExt as _;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout};
use tokio_postgres::Client;

use super::connector::{Connection, Connector};
use super::errors;
use super::progress::Progress;
use crate::store::{StoreError, StoreErrorKind, calls};

pub(super) const CONNECTIONS: usize = 4;

/// By default, PostgreSQL ends a login after this time too.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);

/// The oldest overdue attempts go on, up to this number.
const OVERDUE_MAX: usize = CONNECTIONS;

/// After this time, a server that had no room is asked again, and health forgets a failed attempt.
const REFUSAL_PAUSE: Duration = Duration::from_secs(10);

/// The pause after any other failure, which may have been chance. The connector spaces out refused logins further.
const FAILURE_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Pool {
    /// The store's name, with which each error begins.
    name: String,
    connector: Arc<Connector>,
    /// Each open connection holds a permit.
    slots: Arc<Semaphore>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// A stack, because the server process that was used last is still in the processor's caches.
    idle: Vec<Pooled>,
    /// The bulkhead in front of the pool bounds this queue.
    waiters: VecDeque<oneshot::Sender<Result<Pooled, StoreError>>>,
    /// The running attempts, by rising numbers.
    attempts: BTreeMap<u64, Attempt>,
    next_attempt: u64,
    /// The attempts with lower numbers are overdue.
    first_timely: u64,
    /// Connections of an earlier generation are not used again.
    generation: u64,
    shortage: Option<Shortage>,
    /// When an overdue attempt last succeeded, and its slowest step.
    slow_success: Option<(Instant, &'static str)>,
    tasks: JoinSet<()>,
}

/// The last attempt that has failed beside other connections.
struct Shortage {
    at: Instant,
    /// How many connections the pool had then.
    granted: usize,
    error: StoreError,
}

struct Attempt {
    progress: Arc<Progress>,
    task: AbortHandle,
}

struct Pooled {
    connection: Connection,
    generation: u64,
    /// How long it took to open.
    opening_time: Duration,
    _slot: OwnedSemaphorePermit,
}

impl Pool {
    pub(super) fn new(name: String, connector: Connector) -> Arc<Self> {
        let slots = Arc::new(Semaphore::new(CONNECTIONS));
        Arc::new(Self { name, connector: Arc::new(connector), slots, state: Mutex::default() })
    }

    pub(super) async fn acquire(self: &Arc<Self>) -> Result<InUse, StoreError> {
        let in_use =
            |pooled, queued_at| InUse { pool: Arc::clone(self), pooled: Some(pooled), queued_at, may_finish: false };
        let mut waiter = {
            let mut state = self.state.lock();
            state.idle.retain(|pooled| !pooled.connection.client.is_closed());
            if let Some(pooled) = state.idle.pop() {
                return Ok(in_use(pooled, None));
            }
            let (sender, answer) = oneshot::channel();
            state.waiters.push_back(sender);
            self.replenish(&mut state);
            Waiter { pool: self, answer, next_attempt: state.next_attempt }
        };
        let queued_at = Instant::now();
        let answer = self.explaining(&mut waiter.answer).await.expect("the pool answers each call that waits");
        answer.map(|pooled| in_use(pooled, Some(queued_at))).map_err(|error| error.at(&self.name))
    }

    /// If the caller's time ends during `wait` while a connection is being opened, its error names the slow step.
    pub(super) async fn explaining<T>(&self, wait: impl Future<Output = T>) -> T {
        calls::with_cause(wait, || Some(format!("{}: {}", self.name, self.slow_attempt()?))).await
    }

    /// What the oldest attempt has spent most of its time on.
    pub(super) fn slow_attempt(&self) -> Option<String> {
        let step = self.state.lock().attempts.values().next()?.progress.slowest_step();
        Some(format!("a new connection is not open yet, and its slowest step is {step}"))
    }

    /// Makes later calls use new connections.
    pub(super) fn retire_connections(&self) {
        let mut state = self.state.lock();
        state.generation += 1;
        state.idle.clear();
    }

    /// What slows the store down, in words for the node's health report.
    pub(super) fn hindrance(&self) -> Option<String> {
        let state = self.state.lock();
        let is_current = |it: &&Shortage| it.at.elapsed() < REFUSAL_PAUSE && it.granted < CONNECTIONS;
        if let Some(Shortage { granted, error, .. }) = state.shortage.as_ref().filter(is_current) {
            let advice = match errors::is_one_too_many(error) {
                true => "raise its limit".to_owned(),
                false => format!("fix the login before those close, because a new one fails with: {error}"),
            };
            return Some(format!(
                "it grants only {granted} of {CONNECTIONS} connections, so calls wait for each other: {advice}"
            ));
        }
        let (_, step) = state.slow_success.as_ref().filter(|(at, _)| at.elapsed() < calls::TIMEOUT)?;
        Some(format!("a new connection took longer than a call waits, and its slowest step was {step}"))
    }

    fn open_connections(&self) -> usize {
        CONNECTIONS - self.slots.available_permits()
    }

    /// Counts the open connections, and the attempts that are expected to become one.
    fn committed(&self, state: &State) -> usize {
        self.open_connections() + state.timely_attempts()
    }

    /// Starts an attempt for each waiting call that lacks one, as far as the limit allows.
    fn replenish(self: &Arc<Self>, state: &mut State) {
        state.waiters.retain(|waiter| !waiter.is_closed());
        // A task ends without an outcome if its runtime shuts down, and the store may be used on another.
        state.attempts.retain(|_, attempt| !attempt.task.is_finished());
        while state.timely_attempts() < state.waiters.len() && self.committed(state) < state.limit() {
            let number = state.next_attempt;
            let progress = Arc::new(Progress::default());
            let work = attempt(Arc::downgrade(self), Arc::clone(&self.connector), number, Arc::clone(&progress));
            let Some(task) = state.spawn(work) else { return };
            state.attempts.insert(number, Attempt { progress, task });
            state.next_attempt += 1;
        }
    }

    fn handle_connected(self: &Arc<Self>, number: u64, connection: Connection, opening_time: Duration) {
        let state = &mut *self.state.lock();
        let Some(attempt) = state.attempts.remove(&number) else { return };
        if number < state.first_timely {
            state.slow_success = Some((Instant::now(), attempt.progress.slowest_step()));
        }
        // A server that is short of room still grants some connections.
        state.shortage.take_if(|shortage| !errors::is_one_too_many(&shortage.error));
        // An overdue attempt that a later one has overtaken may lead to a former primary.
        state.abort_attempts(0..number.min(state.first_timely));
        if let Ok(_slot) = Arc::clone(&self.slots).try_acquire_owned() {
            state.offer(Pooled { connection, generation: state.generation, opening_time, _slot });
        }
        self.replenish(state);
    }

    fn handle_failed(self: &Arc<Self>, number: u64, error: StoreError) {
        let state = &mut *self.state.lock();
        if state.attempts.remove(&number).is_none() {
            return;
        }
        // The other attempts may have taken the server's last room. Any other cause is likely to fail them too.
        let others = if errors::is_one_too_many(&error) { self.committed(state) } else { self.open_connections() };
        if others > 0 {
            state.shortage = Some(Shortage { at: Instant::now(), granted: others.min(CONNECTIONS), error });
        } else {
            // If no call waits any more, the next one makes an attempt of its own.
            drop(state.answer(Err(error)));
        }
        self.replenish(state);
    }

    fn release(self: &Arc<Self>, pooled: Pooled) {
        let state = &mut *self.state.lock();
        state.offer(pooled);
        self.replenish(state);
    }

    /// Also cancels the statement, because the server does not notice a closed connection while that waits for a standby.
    fn close(self: &Arc<Self>, Pooled { connection, _slot: slot, .. }: Pooled) {
        let state = &mut *self.state.lock();
        drop(slot);
        state.spawn(connection.canceller().cancel());
        self.replenish(state);
    }

    /// A call without an answer may have waited on a former primary, as each of the other connections would.
    fn handle_silence(self: &Arc<Self>, pooled: Pooled) {
        self.retire_connections();
        self.close(pooled);
    }
}

async fn attempt(pool: Weak<Pool>, connector: Arc<Connector>, number: u64, progress: Arc<Progress>) {
    let began = Instant::now();
    // The password's callback is the user's code.
    let outcome = match timeout(ATTEMPT_TIMEOUT, AssertUnwindSafe(connector.connect(&progress)).catch_unwind()).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(_panic)) => Err(StoreErrorKind::Other.with("opening a connection panicked")),
        Err(_elapsed) => Err(StoreErrorKind::Unreachable.with(format!(
            "no connection within {ATTEMPT_TIMEOUT:?}, and the slowest step was {}",
            progress.slowest_step()
        ))),
    };
    let Some(pool) = pool.upgrade() else { return };
    match outcome {
        Ok(connection) => pool.handle_connected(number, connection, began.elapsed()),
        Err(error) => pool.handle_failed(number, error),
    }
}

/// Keeps the connection of a dropped call if its statement ends within `grace`.
async fn reclaim(pool: Weak<Pool>, pooled: Pooled, grace: Duration) {
    // The server answers in order, so the answer to an empty statement shows that the earlier one has ended.
    let answer = timeout(grace, pooled.connection.client.batch_execute("")).await;
    let Some(pool) = pool.upgrade() else { return };
    match answer {
        Ok(Ok(())) => pool.release(pooled),
        _ => pool.handle_silence(pooled),
    }
}

impl State {
    fn limit(&self) -> usize {
        let Some(Shortage { at, granted, error }) = &self.shortage else { return CONNECTIONS };
        let pause = if errors::is_one_too_many(error) { REFUSAL_PAUSE } else { FAILURE_PAUSE };
        if at.elapsed() < pause { *granted } else { CONNECTIONS }
    }

    fn timely_attempts(&self) -> usize {
        self.attempts.range(self.first_timely..).count()
    }

    fn mark_overdue_before(&mut self, number: u64) {
        self.first_timely = self.first_timely.max(number);
        if let Some((&first_surplus, _)) = self.attempts.range(..self.first_timely).nth(OVERDUE_MAX) {
            self.abort_attempts(first_surplus..self.first_timely);
        }
    }

    fn abort_attempts(&mut self, numbers: std::ops::Range<u64>) {
        self.attempts.range(numbers.clone()).for_each(|(_, attempt)| attempt.task.abort());
        self.attempts.retain(|number, _| !numbers.contains(number));
    }

    /// Gives a usable connection to a waiting call, or keeps it for the next.
    fn offer(&mut self, pooled: Pooled) {
        let is_usable = pooled.generation == self.generation && !pooled.connection.client.is_closed();
        if is_usable && let Some(Ok(unwanted)) = self.answer(Ok(pooled)) {
            self.idle.push(unwanted);
        }
    }

    /// Answers the call that has waited longest. Returns the outcome if none waits.
    fn answer(&mut self, mut outcome: Result<Pooled, StoreError>) -> Option<Result<Pooled, StoreError>> {
        while let Some(waiter) = self.waiters.pop_front() {
            outcome = waiter.send(outcome).err()?;
        }
        Some(outcome)
    }

    /// Does nothing outside a runtime, where a call may still be dropped.
    fn spawn(&mut self, work: impl Future<Output = ()> + Send + 'static) -> Option<AbortHandle> {
        while self.tasks.try_join_next().is_some() {}
        Some(self.tasks.spawn_on(work, &Handle::try_current().ok()?))
    }
}

/// A call in the pool's queue.
struct Waiter<'a> {
    pool: &'a Arc<Pool>,
    answer: oneshot::Receiver<Result<Pooled, StoreError>>,
    /// The attempts with lower numbers have run for all of this call's wait.
    next_attempt: u64,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if self.answer.is_terminated() {
            return;
        }
        let state = &mut *self.pool.state.lock();
        self.answer.close();
        match self.answer.try_recv() {
            Ok(Ok(pooled)) => state.offer(pooled),
            _ => state.mark_overdue_before(self.next_attempt),
        }
        self.pool.replenish(state);
    }
}

/// A connection during a call. Dropping the guard closes the connection, unless [`Self::end`] has returned it to the
/// pool. After a call that got no answer, the next would wait behind it.
pub(super) struct InUse {
    pool: Arc<Pool>,
    pooled: Option<Pooled>,
    /// When the call began to wait for a connection, if it had to.
    queued_at: Option<Instant>,
    may_finish: bool,
}

impl InUse {
    pub(super) fn client(&self) -> &Client {
        &self.pooled.as_ref().expect("it has not ended").connection.client
    }

    /// Declares that the call leaves no transaction open, so that its connection can be used again if it is dropped.
    pub(super) const fn for_one_statement(mut self) -> Self {
        self.may_finish = true;
        self
    }

    pub(super) fn end<T>(mut self, outcome: Result<T, StoreError>) -> Result<T, StoreError> {
        let pooled = self.pooled.take().expect("it has not ended");
        match &outcome {
            // The other connections may lead to the same server.
            Err(error) if error.kind() == StoreErrorKind::ReadOnly => {
                self.pool.retire_connections();
                self.pool.close(pooled);
            }
            Err(error) if !errors::leaves_session_usable(error) => self.pool.close(pooled),
            _ => self.pool.release(pooled),
        }
        outcome.map_err(|error| error.at(&self.pool.name))
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        let Some(pooled) = self.pooled.take() else { return };
        let Some(queued_at) = self.queued_at.filter(|_| self.may_finish) else {
            return self.pool.handle_silence(pooled);
        };
        // The wait for the connection may have left the statement too little time, and would do so again with each
        // replacement. So the statement gets the time that a replacement would take, and at most that of its call.
        let grace = pooled.opening_time.min(queued_at.elapsed());
        self.pool.state.lock().spawn(reclaim(Arc::downgrade(&self.pool), pooled, grace));
    }
}
