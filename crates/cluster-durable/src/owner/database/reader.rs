//! Batches the look-ups of states and receipts from all shards, and isolates unreadable rows by bisection.
//!
//! A *turn* is one key's handling of one request or message.
//!
//! A reader has two *lanes*, one for new look-ups and one for retries. A batch that fails while the store answers other
//! calls is halved, down to the key at fault. That key is *quarantined*: it is read alone until a read succeeds.
//!
//! If the store answers nothing between two failures of a batch, that is an *outage*. Only then do new look-ups wait
//! for the retries. The failures of an outage must not count against any key.

use std::collections::VecDeque;
use std::sync::Arc;

use cluster_manager::types::internal::sync::Mutex;
use cluster_sites::planted;
use futures_util::future::BoxFuture;
use hashlink::LruCache;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep};

use super::{CallError, Database};
use crate::owner::admission::batch_size::{BatchSizer, Size};
use crate::owner::admission::deadlines::Priority;
use crate::owner::admission::fair_queue::{Arrival, FairQueue};
use crate::owner::health::monitor::Problem;
use crate::owner::shard::freshness::KnownHead;
use crate::store::calls::pause_after;
use crate::store::{Found, Lookup};
use crate::sync::requeue;
use crate::wire::Refusal;

/// The first and the highest limit on the rows in a batch of short bodies.
const ROWS_FIRST: usize = 128;
const ROWS_MAX: usize = 512;

/// The bytes in one answer. A body that is longer than its share of them is left to the reader of long bodies.
const BYTES_MAX: usize = 2 * 1024 * 1024;

/// The first and the highest limit on a batch of long bodies.
const LONG_KIB_FIRST: usize = 1024;
const LONG_KIB_MAX: usize = 8 * 1024;

const FAILURES_TO_QUARANTINE: u32 = 3;

/// Beyond this many keys, the quarantine forgets one, which may then fail a batch again.
const QUARANTINED_MAX: usize = 1_024;

/// A group has three readers, so that neither a flood of stored messages nor a long body delays a caller's request.
pub(crate) struct Readers {
    pub(crate) of_requests: Arc<Reader>,
    pub(crate) of_messages: Arc<Reader>,
    pub(crate) of_long_bodies: Arc<Reader>,
}

impl Readers {
    pub(crate) fn new(database: &Arc<Database>) -> Self {
        let new = |bodies| Reader::new(Arc::clone(database), bodies);
        Self { of_requests: new(Bodies::Short), of_messages: new(Bodies::Short), of_long_bodies: new(Bodies::Long) }
    }

    pub(crate) fn loops(&self) -> [BoxFuture<'static, ()>; 3] {
        [&self.of_requests, &self.of_messages, &self.of_long_bodies]
            .map(|reader| Box::pin(Arc::clone(reader).run()) as _)
    }
}

/// Which bodies a reader fetches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bodies {
    /// Sizes count rows.
    Short,
    /// Sizes count KiB.
    Long,
}

/// Each lane makes one call at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lane {
    New,
    Retry,
}

pub(crate) struct Reader {
    database: Arc<Database>,
    bodies: Bodies,
    state: Mutex<State>,
    /// `Lane` is the index.
    wake: [Notify; 2],
}

struct State {
    waiting: FairQueue<Entry>,
    /// The batches that have failed, and the look-ups of quarantined keys.
    retries: VecDeque<Batch>,
    quarantined: LruCache<String, ()>,
    /// The store's last error, during an outage.
    outage: Option<String>,
    /// Adapts the limit on a batch to the time that calls take.
    sizer: BatchSizer,
}

impl State {
    fn has_new(&self) -> bool {
        self.outage.is_none() && !self.waiting.is_empty()
    }
}

/// The look-ups of one turn, which always stay in the same batch.
struct Entry {
    key: String,
    /// The shard's last commit before the look-up. An answer from a server that lacks it is discarded.
    known: KnownHead,
    lookups: Vec<Lookup>,
    /// The size is in rows or KiB, as `Bodies` says.
    size: usize,
    priority: Priority,
    answer: oneshot::Sender<Result<Vec<Found>, Refusal>>,
}

#[derive(Default)]
struct Batch {
    entries: Vec<Entry>,
    /// How often the batch has failed outside an outage.
    failures: u32,
    /// The count of the store's successful calls at the batch's last failure, or 0 if it has not failed.
    answers: u64,
}

/// A guard that takes an entry out of the queue of new look-ups if its wait times out or is cancelled.
struct Queued<'a>(&'a Reader, Option<Arrival>);

impl Queued<'_> {
    /// Returns whether the entry was still in the queue.
    fn leave(&mut self) -> bool {
        self.1.take().is_some_and(|arrival| self.0.state.lock().waiting.remove(arrival).is_some())
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.leave();
    }
}

impl Reader {
    fn new(database: Arc<Database>, bodies: Bodies) -> Arc<Self> {
        let sizer = match bodies {
            Bodies::Short => BatchSizer::new(ROWS_FIRST, ROWS_MAX),
            Bodies::Long => BatchSizer::new(LONG_KIB_FIRST, LONG_KIB_MAX),
        };
        let quarantined = LruCache::new(QUARANTINED_MAX);
        let state = State { waiting: FairQueue::default(), retries: VecDeque::new(), quarantined, outage: None, sizer };
        Arc::new(Self { database, bodies, state: Mutex::new(state), wake: Default::default() })
    }

    /// Look in the journal first, since the store lacks uncommitted turns. A request is refused if its batch has not
    /// begun by the priority's deadline, or has not ended by the extended one. The answer is [`Refusal::Again`] for a
    /// row that cannot be read.
    pub(crate) async fn read(
        &self,
        known: KnownHead,
        key: &str,
        lookups: Vec<Lookup>,
        size: usize,
        priority: Priority,
    ) -> Result<Vec<Found>, Refusal> {
        let (answer, mut answered) = oneshot::channel();
        let mut queued = self.enqueue(Entry { key: key.to_owned(), known, lookups, size, priority, answer });
        let mut outcome = priority.wait(&mut answered).await;
        if outcome.is_none() && !queued.leave() {
            outcome = priority.extended().wait(answered).await;
        }
        outcome.ok_or_else(|| self.refusal())?.map_err(|_stopped| Refusal::shard_moved())?
    }

    fn enqueue(&self, entry: Entry) -> Queued<'_> {
        let mut state = self.state.lock();
        if state.outage.is_none() && !state.quarantined.is_empty() && state.quarantined.contains_key(&entry.key) {
            state.retries.push_back(Batch { entries: vec![entry], failures: FAILURES_TO_QUARANTINE, answers: 0 });
            self.wake(Lane::Retry);
            return Queued(self, None);
        }
        self.wake(Lane::New);
        Queued(self, Some(state.waiting.push(entry.priority.rank(), entry)))
    }

    fn refusal(&self) -> Refusal {
        let outage = self.state.lock().outage.clone();
        outage.map_or_else(|| self.database.overloaded(), Refusal::Again)
    }

    fn wake(&self, lane: Lane) {
        self.wake[lane as usize].notify_one();
    }

    async fn run(self: Arc<Self>) {
        tokio::join!(biased; self.work(Lane::New), self.work(Lane::Retry));
    }

    async fn work(&self, lane: Lane) {
        let mut failures = 0;
        loop {
            // Retries have been gathered already.
            let may_grow = lane == Lane::New && self.state.lock().has_new();
            let slot = if may_grow { Some(self.database.call_slot().await) } else { None };
            let limit = self.state.lock().sizer.limit();
            let next = if lane == Lane::New { self.next_new(limit) } else { self.next_retry(limit) };
            let Some(batch) = next else {
                drop(slot);
                self.wake[lane as usize].notified().await;
                // Requests that have arrived already join the batch.
                requeue().await;
                continue;
            };
            let weight = batch.entries.iter().map(|entry| entry.size).sum();
            let began = Instant::now();
            let outcome = self.call(&batch).await;
            drop(slot);
            match outcome {
                Ok(found) => {
                    let size = Size { weight, items: batch.entries.len() };
                    self.state.lock().sizer.handle_success(size, began.elapsed(), weight >= limit / 2);
                    failures = 0;
                    self.answer(batch, found);
                }
                Err(error) => {
                    self.state.lock().sizer.handle_failure(weight, began.elapsed());
                    failures = if self.handle_failure(batch, error) { 0 } else { failures + 1 };
                }
            }
            // The call may have queued a retry or ended an outage, which gives the other lane work.
            self.wake(if lane == Lane::New { Lane::Retry } else { Lane::New });
            let pause = pause_after(failures);
            if !pause.is_zero() {
                sleep(pause).await;
            }
        }
    }

    /// Returns nothing during an outage, when only the retries probe the store.
    fn next_new(&self, limit: usize) -> Option<Batch> {
        let state = &mut *self.state.lock();
        let mut batch = Batch::default();
        let mut size = 0;
        while size < limit
            && state.outage.is_none()
            && let Some(entry) = if planted!(AdmitsTwice) { state.waiting.pop_oldest() } else { state.waiting.pop() }
        {
            size += entry.size;
            batch.entries.push(entry);
        }
        (!batch.entries.is_empty()).then_some(batch)
    }

    /// Takes the next retry that a turn still waits for, and splits it if the limit has shrunk meanwhile.
    fn next_retry(&self, limit: usize) -> Option<Batch> {
        let state = &mut *self.state.lock();
        let mut size = 0;
        let mut fits = |entry: &Entry| {
            let is_first = size == 0;
            size += entry.size;
            is_first || size <= limit || planted!(RepeatsFailedReads)
        };
        while let Some(mut batch) = state.retries.pop_front() {
            batch.entries.retain(|entry| !entry.answer.is_closed());
            let count = batch.entries.iter().take_while(|entry| fits(entry)).count();
            if count < batch.entries.len() {
                state.retries.push_back(Batch { entries: batch.entries.split_off(count), ..batch });
            }
            if count > 0 {
                return Some(batch);
            }
        }
        // Now only a new look-up can show whether an outage has ended.
        if state.outage.take().is_some() {
            self.wake(Lane::New);
        }
        None
    }

    async fn call(&self, batch: &Batch) -> Result<Vec<Option<Found>>, CallError> {
        let all =
            batch.entries.iter().flat_map(|entry| entry.lookups.iter().map(|lookup| (entry.known, lookup.clone())));
        let (known, lookups): (Vec<_>, Vec<_>) = all.unzip();
        self.database.monitor.count(|stats| stats.lookups += lookups.len() as u64);
        let len_max = if self.bodies == Bodies::Short { BYTES_MAX / batch.entries.len() } else { usize::MAX };
        self.database.read(&known, &lookups, len_max).await
    }

    fn answer(&self, batch: Batch, found: Vec<Option<Found>>) {
        let mut state = self.state.lock();
        state.outage = None;
        if batch.failures > 0 {
            batch.entries.iter().for_each(|entry| _ = state.quarantined.remove(&entry.key));
        }
        drop(state);
        let mut found = found.into_iter();
        for entry in batch.entries {
            // All of the entry's rows are taken first. Stopping at an outdated row would leave the rest to the next
            // entry.
            let own = Vec::from_iter(found.by_ref().take(entry.lookups.len())).into_iter().collect::<Option<_>>();
            let _ = entry.answer.send(own.ok_or_else(Refusal::stale_answer));
        }
    }

    /// Queues a failed batch again, halves it, or quarantines its only key. Returns whether the store has answered
    /// since the batch last failed.
    fn handle_failure(&self, mut batch: Batch, error: CallError) -> bool {
        let answers = self.database.answers();
        let is_first_failure = batch.answers == 0;
        let is_store_up = std::mem::replace(&mut batch.answers, answers) < answers;
        batch.failures += u32::from(is_store_up);
        let mut state = self.state.lock();
        // The answers before a first failure may be older than the outage.
        if !(is_first_failure && is_store_up) {
            state.outage = (!is_store_up).then(|| error.problem.clone());
        }
        if !is_store_up || planted!(RepeatsFailedReads) {
            state.retries.push_back(batch);
        } else if batch.entries.len() > 1 {
            let half = batch.entries.split_off(batch.entries.len() / 2);
            state.retries.push_back(Batch { entries: half, ..batch });
            state.retries.push_back(batch);
        } else if batch.failures < FAILURES_TO_QUARANTINE {
            state.retries.push_back(batch);
        } else {
            let entry = batch.entries.remove(0);
            state.quarantined.insert(entry.key.clone(), ());
            drop(state);
            self.refuse_unreadable(entry, error);
        }
        is_store_up
    }

    fn refuse_unreadable(&self, Entry { key, answer, .. }: Entry, error: CallError) {
        let mut reason = error.problem;
        if !error.is_timeout {
            reason = format!("the row of the key {key:?} is unreadable: {reason}");
            self.database.monitor.report(Problem::KeyFails, &reason);
        }
        let _ = answer.send(Err(Refusal::Again(reason)));
    }
}
