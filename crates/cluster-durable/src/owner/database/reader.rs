//! Gathers look-ups of all shards into batches, which it reads one after the other.
//!
//! A batch that fails, while the store answers other calls, is halved down to the key at fault. That
//! goes on beside the new look-ups, which wait for it only while the store seems to be down.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use hashlink::LruCache;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep};

use super::Database;
use crate::owner::admission::batch_size::{BatchSizer, Size};
use crate::owner::admission::deadlines::{Kind, Priority};
use crate::owner::admission::fair_queue::{Arrival, FairQueue};
use crate::owner::health::monitor::Problem;
use crate::owner::shard::freshness::KnownHead;
use crate::planted::Bug;
use crate::store::calls::pause_after;
use crate::store::{Found, Lookup};
use crate::sync::lock;
use crate::wire::Refusal;

/// Each answer may take 1 MiB if the store cannot leave out long bodies.
const ROWS_MAX: usize = 128;
const ROWS_WITH_BOUND_MAX: usize = 512;

/// The bodies in one answer. Those that are longer than their share of it are left to the reader of long bodies.
const BYTES_MAX: usize = 2 * 1024 * 1024;

/// In KiB, for that reader.
const LONG_FIRST: usize = 1024;
const LONG_MAX: usize = 8 * 1024;

const STRIKES_TO_BLAME: u32 = 3;

/// The keys that have been blamed are read alone, so that they fail no batch again.
const BLAMED_MAX: usize = 1_024;

/// A group has three readers, so that neither a backlog nor a long body delays the look-up of a request.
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

/// What a reader's sizes count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bodies {
    /// Rows.
    Short,
    /// KiB.
    Long,
}

/// Each makes one call at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lane {
    New,
    Apart,
}

pub(crate) struct Reader {
    database: Arc<Database>,
    bodies: Bodies,
    state: Mutex<State>,
    /// By lane.
    wake: [Notify; 2],
}

struct State {
    waiting: FairQueue<Entry>,
    /// What is read apart from new look-ups.
    apart: VecDeque<Batch>,
    blamed: LruCache<String, ()>,
    /// Set while the store answers nothing.
    outage: Option<String>,
    sizer: BatchSizer,
}

struct Entry {
    key: String,
    known: KnownHead,
    lookups: Vec<Lookup>,
    size: usize,
    priority: Priority,
    answer: oneshot::Sender<Result<Vec<Found>, Refusal>>,
}

#[derive(Default)]
struct Batch {
    entries: Vec<Entry>,
    /// Its failures, without those in an outage.
    strikes: u32,
    /// The store's count of answers at the last of them.
    answers: u64,
}

/// Leaves the line when it is dropped.
struct Queued<'a>(&'a Reader, Option<Arrival>);

impl Queued<'_> {
    /// Returns whether it was still there.
    fn leave(&mut self) -> bool {
        self.1.take().is_some_and(|arrival| lock(&self.0.state).waiting.remove(arrival).is_some())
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
            Bodies::Short => BatchSizer::new(ROWS_MAX, ROWS_WITH_BOUND_MAX),
            Bodies::Long => BatchSizer::new(LONG_FIRST, LONG_MAX),
        };
        let (waiting, blamed) = (FairQueue::default(), LruCache::new(BLAMED_MAX));
        let state = State { waiting, apart: VecDeque::new(), blamed, outage: None, sizer };
        Arc::new(Self { database, bodies, state: Mutex::new(state), wake: Default::default() })
    }

    /// Call it after looking in the journal. A request is refused if its batch has not begun by the claim's time, or has not
    /// ended by `latest`. A message gets [`Refusal::Failed`] for a row that cannot be read.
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
        let mut state = lock(&self.state);
        if state.outage.is_none() && !state.blamed.is_empty() && state.blamed.contains_key(&entry.key) {
            state.apart.push_back(Batch { entries: vec![entry], strikes: STRIKES_TO_BLAME, answers: 0 });
            self.wake(Lane::Apart);
            return Queued(self, None);
        }
        self.wake(Lane::New);
        Queued(self, Some(state.waiting.push(entry.priority.rank(), entry)))
    }

    fn refusal(&self) -> Refusal {
        let outage = lock(&self.state).outage.clone();
        outage.map_or_else(|| self.database.overloaded(), Refusal::Again)
    }

    fn wake(&self, lane: Lane) {
        self.wake[lane as usize].notify_one();
    }

    async fn run(self: Arc<Self>) {
        tokio::join!(biased; self.work(Lane::New), self.work(Lane::Apart));
    }

    async fn work(&self, lane: Lane) {
        let mut failures = 0;
        loop {
            let limit = self.limit();
            let next = if lane == Lane::New { self.next_new(limit) } else { self.next_apart(limit) };
            let Some(batch) = next else {
                self.wake[lane as usize].notified().await;
                // Requests that have arrived already join the batch.
                tokio::task::yield_now().await;
                continue;
            };
            let weight = batch.entries.iter().map(|entry| entry.size).sum();
            let began = Instant::now();
            match self.call(&batch).await {
                Ok(found) => {
                    let size = Size { weight, items: batch.entries.len() };
                    lock(&self.state).sizer.handle_success(size, began.elapsed(), weight >= limit / 2);
                    failures = 0;
                    self.answer(batch, found);
                }
                Err(problem) => {
                    lock(&self.state).sizer.handle_failure(weight, began.elapsed());
                    failures = if self.handle_failure(batch, problem) { 0 } else { failures + 1 };
                }
            }
            self.wake(if lane == Lane::New { Lane::Apart } else { Lane::New });
            let pause = pause_after(failures);
            if pause > Duration::ZERO {
                sleep(pause).await;
            }
        }
    }

    fn limit(&self) -> usize {
        let limit = lock(&self.state).sizer.limit();
        let has_bound = self.bodies == Bodies::Long || self.database.leaves_out_long_bodies();
        if has_bound { limit } else { limit.min(ROWS_MAX) }
    }

    /// In an outage, only what has failed is tried.
    fn next_new(&self, limit: usize) -> Option<Batch> {
        let state = &mut *lock(&self.state);
        let (mut batch, mut size) = (Batch::default(), 0);
        while size < limit
            && state.outage.is_none()
            && let Some(entry) =
                if Bug::AdmitsTwice.is_planted() { state.waiting.pop_oldest() } else { state.waiting.pop() }
        {
            size += entry.size;
            batch.entries.push(entry);
        }
        (!batch.entries.is_empty()).then_some(batch)
    }

    fn next_apart(&self, limit: usize) -> Option<Batch> {
        let state = &mut *lock(&self.state);
        let mut size = 0;
        let mut has_room = |entry: &Entry| {
            let is_first = size == 0;
            size += entry.size;
            is_first || size <= limit || Bug::RepeatsFailedReads.is_planted()
        };
        while let Some(mut batch) = state.apart.pop_front() {
            batch.entries.retain(|entry| !entry.answer.is_closed());
            let count = batch.entries.iter().take_while(|entry| has_room(entry)).count();
            if count < batch.entries.len() {
                state.apart.push_back(Batch { entries: batch.entries.split_off(count), ..batch });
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

    async fn call(&self, batch: &Batch) -> Result<Vec<Option<Found>>, String> {
        let all =
            batch.entries.iter().flat_map(|entry| entry.lookups.iter().map(|lookup| (entry.known, lookup.clone())));
        let (known, lookups): (Vec<_>, Vec<_>) = all.unzip();
        self.database.monitor.count(|stats| stats.lookups += lookups.len() as u64);
        let len_max = if self.bodies == Bodies::Short { BYTES_MAX / batch.entries.len() } else { usize::MAX };
        self.database.read(&known, &lookups, len_max).await
    }

    fn answer(&self, batch: Batch, found: Vec<Option<Found>>) {
        let mut state = lock(&self.state);
        state.outage = None;
        if batch.strikes > 0 {
            batch.entries.iter().for_each(|entry| _ = state.blamed.remove(&entry.key));
        }
        drop(state);
        let mut found = found.into_iter();
        for entry in batch.entries {
            // Collected first, so that a row that is out of date does not leave the next to another entry.
            let own = Vec::from_iter(found.by_ref().take(entry.lookups.len())).into_iter().collect::<Option<_>>();
            let _ = entry.answer.send(own.ok_or_else(Refusal::stale_answer));
        }
    }

    /// Returns whether the store has answered since the batch last failed.
    fn handle_failure(&self, mut batch: Batch, problem: String) -> bool {
        let answers = self.database.answers();
        let is_first_failure = batch.answers == 0;
        let is_store_up = std::mem::replace(&mut batch.answers, answers) < answers;
        batch.strikes += u32::from(is_store_up);
        let mut state = lock(&self.state);
        // The answers before a first failure may be older than the outage.
        if !(is_first_failure && is_store_up) {
            state.outage = (!is_store_up).then(|| problem.clone());
        }
        if !is_store_up || Bug::RepeatsFailedReads.is_planted() {
            state.apart.push_back(batch);
        } else if batch.entries.len() > 1 {
            let half = batch.entries.split_off(batch.entries.len() / 2);
            state.apart.push_back(Batch { entries: half, ..batch });
            state.apart.push_back(batch);
        } else if batch.strikes < STRIKES_TO_BLAME {
            state.apart.push_back(batch);
        } else {
            let entry = batch.entries.remove(0);
            state.blamed.insert(entry.key.clone(), ());
            drop(state);
            self.blame(entry, &problem);
        }
        is_store_up
    }

    fn blame(&self, Entry { key, priority, answer, .. }: Entry, problem: &str) {
        let reason = format!("the row of the key {key:?} is unreadable: {problem}");
        self.database.monitor.report(Problem::KeyFails, &reason);
        // To a caller, only an outcome with a receipt is final.
        let _ = answer.send(Err(if priority.kind() == Kind::Request {
            Refusal::Again(reason)
        } else {
            Refusal::Failed(reason)
        }));
    }
}
