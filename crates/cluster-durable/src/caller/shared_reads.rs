//! Request coalescing (single flight) for the readers that wait for a change, so that each state reaches a node once.
//!
//! The readers of one key and revision share one long poll. Its answer may have left the owner before some of them
//! arrived, so it could be stale for those. The rule that keeps reads linearizable is that **a reader takes only the
//! answer of a call that began after it arrived**. So the others share a second call, which *revalidates* the record, as
//! HTTP's `If-None-Match` does, and carries a state only if that has changed again.
//!
//! A *record* is a key's stored state, and its *revision* rises with each change. A `Flight` is a future that its
//! waiters poll together, and that is dropped with the last of them. `Caller::retry` makes the call, and `last_attempt`
//! is the time shortly before a deadline after which it begins no retry.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::pool::internal::deadline_after;
use cluster_manager::types::internal::sync::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use super::flight::Flight;
use super::{Caller, Calling, Poll, last_attempt};
use crate::encoding::record::Record;
use crate::error::DurableError;
use crate::wire::Operation;

/// Each reader of a key decodes its own copy of a new state, so this bounds the work for one change.
const READERS_MAX: usize = 1_024;

/// How long a read waits for a change on a node that is stopping. Without a wait, a loop of reads would spin.
const STOPPING_WAIT: Duration = Duration::from_millis(250);

/// A call to the owner. It yields an error only if the owner has refused it. After any other failure, the readers
/// that have time left share a new call.
type SharedCall = Flight<Option<CommonError>>;

#[derive(Clone)]
enum CommonError {
    Failed(String),
    Overloaded(String),
}

pub(crate) struct SharedReads {
    caller: Arc<Caller>,
    /// A key has an entry for as long as it has readers.
    keys: Mutex<HashMap<Arc<str>, Arc<Mutex<KeyReads>>>>,
    stopping: CancellationToken,
}

#[derive(Default)]
struct KeyReads {
    readers: usize,
    /// Counts the readers that have ever arrived, which orders readers and calls.
    arrivals: u64,
    /// The last answer, with the number of readers that had arrived when its call began.
    last: Option<(Bytes, u64)>,
    flights: Vec<(Purpose, Weak<SharedCall>)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Waits while the key has this revision.
    Poll(u64),
    Revalidate,
}

struct Reader<'a> {
    reads: &'a SharedReads,
    key: Arc<str>,
    shared: Arc<Mutex<KeyReads>>,
    /// The value of `KeyReads::arrivals` that first counted this reader.
    arrival: u64,
    deadline: Instant,
    is_over_limit: bool,
}

/// What a reader does next.
enum Step {
    Return(Bytes),
    /// The reader waits for another reader's call, and then chooses its step again.
    Join(Purpose, Arc<SharedCall>),
    /// The reader has begun the call, with its own timeout, and so also gets the call's error.
    Lead(Purpose, Arc<SharedCall>, oneshot::Receiver<Result<Bytes, DurableError>>),
}

impl SharedReads {
    pub(crate) fn new(caller: Arc<Caller>, stopping: CancellationToken) -> Self {
        Self { caller, keys: Mutex::default(), stopping }
    }

    /// Returns the key's record once it no longer has the revision `unless`, or shortly before the timeout.
    pub(crate) fn wait<'a>(&'a self, key: &'a str, unless: u64, timeout: Duration) -> Calling<'a> {
        Box::pin(async move {
            let reader = self.enter(key, timeout);
            // A reader over the limit may not wait, but still gets a change that has happened already.
            if reader.is_over_limit {
                let record = reader.read(None).await?;
                let full = || DurableError::Overloaded(format!("{READERS_MAX} readers on this node wait for the key"));
                return if Record::revision_of(&record) == unless { Err(full()) } else { Ok(record) };
            }
            let stopping = async {
                self.stopping.cancelled().await;
                sleep(STOPPING_WAIT).await;
            };
            tokio::select! {
                biased;
                record = reader.read(Some(unless)) => record,
                () = stopping => reader.read(None).await,
            }
        })
    }

    fn enter(&self, key: &str, timeout: Duration) -> Reader<'_> {
        let key = Arc::<str>::from(key);
        let mut keys = self.keys.lock();
        let shared = keys.entry(Arc::clone(&key)).or_default();
        let mut state = shared.lock();
        state.readers += 1;
        state.arrivals += 1;
        Reader {
            reads: self,
            key,
            shared: Arc::clone(shared),
            arrival: state.arrivals,
            deadline: deadline_after(Instant::now(), timeout),
            is_over_limit: state.readers > READERS_MAX,
        }
    }
}

impl Reader<'_> {
    /// Without `unless`, any current record will do.
    async fn read(&self, mut unless: Option<u64>) -> Result<Bytes, DurableError> {
        let poll_ends = last_attempt(Instant::now(), self.deadline);
        loop {
            // With less time than this, a new long poll could not be answered.
            unless.take_if(|_| Instant::now() >= poll_ends);
            match self.next_step(unless) {
                Step::Return(record) => return Ok(record),
                Step::Lead(purpose, flight, outcome) => {
                    flight.wait().await;
                    let record = outcome.await.expect("a call sends its outcome before it ends")?;
                    let has_to_wait = purpose == Purpose::Revalidate && unless == Some(Record::revision_of(&record));
                    if !has_to_wait {
                        return Ok(record);
                    }
                }
                Step::Join(purpose, flight) => {
                    let until = if purpose == Purpose::Revalidate { self.deadline } else { poll_ends };
                    match (timeout_at(until, flight.wait()).await, purpose) {
                        (Ok(None), _) | (Err(_), Purpose::Poll(_)) => {}
                        (Ok(Some(CommonError::Failed(reason))), _) => return Err(DurableError::Failed(reason)),
                        (Ok(Some(CommonError::Overloaded(reason))), _) => return Err(DurableError::Overloaded(reason)),
                        (Err(_), Purpose::Revalidate) => {
                            return Err(DurableError::Unavailable("the key's owner has not answered in time".into()));
                        }
                    }
                }
            }
        }
    }

    fn next_step(&self, unless: Option<u64>) -> Step {
        let mut state = self.shared.lock();
        let purpose = match (&state.last, unless) {
            (None, Some(revision)) => Purpose::Poll(revision),
            (Some((record, _)), Some(revision)) if Record::revision_of(record) == revision => Purpose::Poll(revision),
            (Some((record, arrivals)), _) if *arrivals >= self.arrival => return Step::Return(record.clone()),
            _ => Purpose::Revalidate,
        };
        state.flights.retain(|(_, flight)| flight.upgrade().is_some_and(|flight| !flight.has_ended()));
        if let Some(flight) = state.flights.iter().find(|(own, _)| *own == purpose).and_then(|(_, it)| it.upgrade()) {
            return Step::Join(purpose, flight);
        }
        let call = self.call(purpose, &state);
        let (sender, outcome) = oneshot::channel();
        let flight = Arc::new(Flight::new(async {
            let outcome = call.await;
            let error = match &outcome {
                Err(DurableError::Failed(reason)) => Some(CommonError::Failed(reason.clone())),
                Err(DurableError::Overloaded(reason)) => Some(CommonError::Overloaded(reason.clone())),
                _ => None,
            };
            drop(sender.send(outcome));
            error
        }));
        state.flights.push((purpose, Arc::downgrade(&flight)));
        Step::Lead(purpose, flight, outcome)
    }

    /// A call to the owner, which leaves its answer for the other readers.
    fn call(&self, purpose: Purpose, state: &KeyReads) -> impl Future<Output = Result<Bytes, DurableError>> + use<> {
        let copy = state.last.as_ref().map(|(record, _)| record.clone());
        let unless = match purpose {
            Purpose::Poll(revision) => Some(revision),
            Purpose::Revalidate => copy.as_deref().map(Record::revision_of),
        };
        let poll = Poll { is_revalidation: purpose == Purpose::Revalidate && copy.is_some(), copy };
        let timeout = self.deadline - Instant::now();
        let arrivals = state.arrivals;
        let caller = Arc::clone(&self.reads.caller);
        let key = Arc::clone(&self.key);
        let shared = Arc::clone(&self.shared);
        async move {
            let record = caller.retry(&key, Operation::Read { unless }, timeout, poll).await?;
            shared.lock().last = Some((record.clone(), arrivals));
            Ok(record)
        }
    }
}

impl Drop for Reader<'_> {
    fn drop(&mut self) {
        let mut keys = self.reads.keys.lock();
        let mut state = self.shared.lock();
        state.readers -= 1;
        if state.readers == 0 {
            keys.remove(&self.key);
        }
    }
}
