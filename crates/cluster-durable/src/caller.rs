//! The calling side: it retries a request under one idempotency key, with exponential back-off, until the key's owner
//! answers or the time is up.
//!
//! The owner stores each reply under that id, so a repeat is never applied twice. An *automatic* id also carries an
//! expiry on its shard's clock, after which the owner refuses it and can forget it. `miss` decides which failures are
//! retried.
//!
//! A *record* is a key's stored state, and its *revision* rises with each change. A read with `unless` is a long poll,
//! which waits while the key has that revision. An `Extension` is a further kind of call, sent with an empty key.

pub(crate) mod address;
pub(crate) mod affinity;
mod flight;
mod miss;
pub(crate) mod shared_reads;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::Cluster;
use cluster_manager::failure::internal::Doubling;
use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::pool::internal::deadline_after;
use cluster_manager::types::internal::sync::Mutex;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};

use crate::encoding::format::{self, millis};
use crate::encoding::record::Record;
use crate::encoding::request_id;
use crate::error::DurableError;
use crate::wire::extension::{Extension, KeyRange};
use crate::wire::{Answer, Ask, Attempt, Call, Operation, Refusal};
use address::Address;
use miss::Miss;

/// Beside its handler's time, an attempt gets this much for its turn, and again for its commit.
const SLACK: Duration = Duration::from_secs(2);

/// An id outlasts its deadline by this, since the shard's clock has moved on by the time that an answer arrives.
const EXPIRY_MARGIN: Duration = Duration::from_secs(5);

const BACKOFF: Doubling = Doubling::new(Duration::from_millis(2), Duration::from_millis(500));

/// The future is boxed, because the body of an `async fn` would be compiled again in the user's crate.
type Calling<'a> = BoxFuture<'a, Result<Bytes, DurableError>>;

pub(crate) struct Caller {
    pub(crate) address: Arc<Address>,
    /// Stands for this run of this node in automatic ids.
    origin: [u8; 12],
    /// All handles of the node share this counter, so no two make the same id.
    next_id: Arc<AtomicU64>,
    /// What each shard's last answer said.
    clocks: Box<[Mutex<Option<ShardClock>>]>,
}

#[derive(Clone, Copy)]
struct ShardClock {
    /// The fencing token of the shard's owner.
    token: u64,
    /// The milliseconds for which the shard had been served.
    clock: u64,
    received: Instant,
}

/// How a read goes on while the key has the revision that it names.
#[derive(Default)]
struct Poll {
    /// A revalidation returns at once. Any other read waits for a change until shortly before its timeout.
    is_revalidation: bool,
    /// The record of that revision, if this node has it. The owner then never has to send it.
    copy: Option<Bytes>,
}

impl Caller {
    pub(crate) fn new(cluster: &Cluster, address: Arc<Address>, next_id: Arc<AtomicU64>) -> Self {
        let hash = blake3::hash(format!("{} {}", cluster.life().get(), cluster.node()).as_bytes());
        let origin = *hash.as_bytes().first_chunk().expect("a hash has 32 bytes");
        let clocks = (0..address.count).map(|_| Mutex::new(None)).collect();
        Self { address, origin, next_id, clocks }
    }

    /// Gives a request the user's id, or an automatic one. Only the latter has an `Attempt`. `unread` has the positions
    /// of the request's fields that this program writes but never reads, which the owner may therefore ignore.
    pub(crate) fn identify(
        &self,
        key: &str,
        id: Option<&str>,
        request: Bytes,
        unread: BTreeSet<u32>,
    ) -> Result<Ask, String> {
        format::check_len("the key", key)?;
        let attempt = id.is_none().then(Attempt::default);
        let id = match id {
            Some(id) => format::check_len("the id", id).map(|()| request_id::given_id(key, id))?,
            None => request_id::automatic_id(self.origin, self.next_id.fetch_add(1, Ordering::Relaxed)),
        };
        Ok(Ask { id, attempt, version: self.address.entity.version, request, unread })
    }

    /// Returns the reply.
    pub(crate) fn ask<'a>(&'a self, key: &'a str, ask: Ask, timeout: Duration) -> Calling<'a> {
        Box::pin(self.retry(key, Operation::Ask(ask), timeout, Poll::default()))
    }

    /// Returns the key's record.
    pub(crate) fn read<'a>(&'a self, key: &'a str, timeout: Duration) -> Calling<'a> {
        Box::pin(self.retry(key, Operation::Read { unless: None }, timeout, Poll::default()))
    }

    /// Returns a page of keys. Any owner can list all keys, so each attempt asks the next shard.
    pub(crate) fn list(&self, range: KeyRange, timeout: Duration) -> Calling<'_> {
        Box::pin(async move {
            range.check().map_err(DurableError::Invalid)?;
            let deadline = deadline_after(Instant::now(), timeout);
            let mut shard = self.address.shards.shard_of(range.first());
            let mut pause = Duration::ZERO;
            loop {
                let timeout = self.attempt_timeout().min(deadline - Instant::now());
                let answer = self.address.ask(shard, Extension::Keys(range.clone()), timeout).await;
                let reason = match answer.map_err(Miss::from) {
                    Ok(Ok(keys)) => return Ok(keys),
                    Ok(Err(Refusal::Rejected(reason))) => return Err(DurableError::Failed(reason)),
                    Ok(Err(refusal)) => refusal.into_reason(),
                    Err(Miss::Final(error)) => return Err(error),
                    Err(Miss::NotApplied(reason) | Miss::MaybeApplied(reason)) => reason,
                };
                pause = BACKOFF.after(pause);
                if Instant::now() + 2 * pause >= deadline {
                    return Err(DurableError::Unavailable(reason));
                }
                sleep(pause).await;
                shard = (shard + 1) % self.address.count;
            }
        })
    }

    fn attempt_timeout(&self) -> Duration {
        self.address.entity.timeout.saturating_add(2 * SLACK)
    }

    async fn retry(
        &self,
        key: &str,
        mut operation: Operation,
        timeout: Duration,
        poll: Poll,
    ) -> Result<Bytes, DurableError> {
        let shard = self.address.shards.shard_of(key);
        let began = Instant::now();
        let deadline = deadline_after(began, timeout);
        let last_attempt = last_attempt(began, deadline);
        let poll_ends = if poll.is_revalidation { began } else { last_attempt };
        let has_automatic_id = matches!(operation, Operation::Ask(Ask { attempt: Some(_), .. }));
        let mut may_be_applied = false;
        let mut pause = Duration::ZERO;
        let error = loop {
            if let Operation::Ask(Ask { attempt: Some(attempt), .. }) = &mut operation {
                // Once an attempt may be applied, its expiry must stay, or a repeat could outlive the stored reply.
                let repeat = Attempt { is_repeat: true, ..*attempt };
                *attempt = if may_be_applied { repeat } else { self.first_attempt(shard, deadline) };
            }
            let now = Instant::now();
            let timeout = self.attempt_timeout().min(deadline - now);
            let is_read = matches!(operation, Operation::Read { .. });
            let wait = if is_read { poll_ends - now } else { SLACK };
            // Only the last answer of a long poll needs to carry an unchanged state.
            let needs_record = is_read && wait <= timeout / 2 && poll.copy.is_none();
            // The owner may wait for half of the attempt's time, which leaves the rest for its work and its answer.
            let call = call_for(key, &operation, wait.min(timeout / 2), needs_record);
            let is_extension = call.key.is_empty();
            let answer = self.address.shards.ask_shard(shard, call, timeout).await;
            let now = Instant::now();
            let miss = match answer.map(|answer| self.note_clock(shard, answer)) {
                Ok(Ok(record)) if is_unchanged(&operation, &record) => {
                    // For an unchanged key, `Extension::Watch` returns only the revision.
                    let whole = if is_extension { poll.copy.clone() } else { Some(record) };
                    match whole {
                        Some(record) if now >= poll_ends => return Ok(record),
                        _ => continue,
                    }
                }
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(refusal)) => Miss::of(refusal, deadline - now >= self.attempt_timeout()),
                Err(error) => error.into(),
            };
            may_be_applied |= matches!(miss, Miss::MaybeApplied(_)) && can_apply(&operation);
            let reason = match miss {
                // Under an automatic id the owner stores these errors too, which stops every other attempt.
                Miss::Final(error @ (DurableError::Rejected(_) | DurableError::Failed(_))) if has_automatic_id => {
                    return Err(error);
                }
                // The loop goes on, because only a reply can settle what became of the earlier attempt.
                Miss::Final(DurableError::Overloaded(reason)) if may_be_applied => reason,
                Miss::Final(error) => break error,
                Miss::NotApplied(reason) | Miss::MaybeApplied(reason) => reason,
            };
            if now + pause >= last_attempt {
                break DurableError::Unavailable(reason);
            }
            if !pause.is_zero() {
                sleep(pause).await;
            }
            pause = BACKOFF.after(pause);
        };
        Err(if may_be_applied { DurableError::Unknown(display_chain(&error)) } else { error })
    }

    /// For a shard that has never answered, the attempt has expired already, and its refusal tells the shard's clock.
    fn first_attempt(&self, shard: u32, deadline: Instant) -> Attempt {
        let Some(last) = *self.clocks[shard as usize].lock() else { return Attempt::default() };
        let expires = last.clock.saturating_add(millis(deadline - last.received + EXPIRY_MARGIN));
        Attempt { token: last.token, expires, is_repeat: false }
    }

    fn note_clock(&self, shard: u32, Answer { token, clock, outcome }: Answer) -> Result<Bytes, Refusal> {
        *self.clocks[shard as usize].lock() = Some(ShardClock { token, clock, received: Instant::now() });
        outcome
    }
}

/// When the last attempt may begin. One without time for its answer would turn "not applied" into "unknown".
fn last_attempt(began: Instant, deadline: Instant) -> Instant {
    deadline - SLACK.min((deadline - began) / 4)
}

/// The owner may keep the call waiting for `wait`, for its key's turn or for a change.
fn call_for(key: &str, operation: &Operation, wait: Duration, needs_record: bool) -> Call {
    let key = key.to_owned();
    let patience_ms = millis(wait);
    match operation.clone() {
        Operation::Read { unless: Some(unless) } if !needs_record => {
            Extension::Watch { key, unless }.into_call(patience_ms)
        }
        Operation::Ask(Ask { id, attempt, version, request, unread }) if !unread.is_empty() => {
            Extension::Ask { key, id, attempt, version, request, unread }.into_call(patience_ms)
        }
        operation => Call { key, patience_ms, operation },
    }
}

fn is_unchanged(operation: &Operation, record: &[u8]) -> bool {
    matches!(operation, Operation::Read { unless: Some(revision) } if *revision == Record::revision_of(record))
}

/// Neither a read nor an attempt that has expired from the start can change anything.
fn can_apply(operation: &Operation) -> bool {
    matches!(operation, Operation::Ask(ask) if ask.attempt.is_none_or(|attempt| attempt.expires > 0))
}
