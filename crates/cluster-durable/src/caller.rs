//! Repeats a request under one id until it is answered, or its time is up.

pub(crate) mod address;

use std::marker::PhantomData;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::pool::context::deadline_after;
use cluster_manager::pool::in_words;
use cluster_manager::{Cluster, Fate};
use cluster_shards::{ShardError, Shards};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::encoding::format::{self, Record, millis};
use crate::entity::Entity;
use crate::entity::runner;
use crate::error::DurableError;
use crate::sync::lock;
use crate::wire::extension::{Extension, KeyRange, REFUSED_BY_0_5_0};
use crate::wire::{Attempt, Call, Operation, Refusal};

/// Beside its handler's time, an attempt gets this much for its turn, and again for its commit.
const SLACK: Duration = Duration::from_secs(2);

/// An id outlasts its deadline by this, since the caller's idea of the shard's clock lags by the way of an answer.
const EXPIRY_MARGIN: Duration = Duration::from_secs(5);

const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// How long a read waits for a change on a node that is stopping. Without a wait, a loop of reads would spin.
const STOPPING_WAIT: Duration = Duration::from_millis(250);

/// For the whole process, so that two handles of one group never make the same id.
static REQUESTS: AtomicU64 = AtomicU64::new(0);

pub(crate) enum Question<'a> {
    Ask { id: Option<&'a str>, request: Bytes },
    Read { unless: Option<u64> },
}

pub(crate) struct Caller<E> {
    shards: Shards<Call<E>>,
    /// Stands for this run of this node.
    origin: [u8; 12],
    /// By shard.
    heard: Box<[Mutex<Option<Heard>>]>,
    stopping: CancellationToken,
}

/// What a shard's last answer said of it.
#[derive(Clone, Copy)]
struct Heard {
    token: u64,
    clock: u64,
    at: Instant,
}

/// Why an attempt has brought no answer.
enum Miss {
    Final(DurableError),
    NotApplied(String),
    MaybeApplied(String),
}

impl<E: Entity> Caller<E> {
    /// That of one attempt.
    const TIMEOUT_MAX: Duration = E::TIMEOUT.saturating_add(SLACK).saturating_add(SLACK);

    pub(crate) fn new(cluster: &Cluster, name: &str, count: u32) -> Result<Self, ShardError> {
        let hash = blake3::hash(format!("{} {}", cluster.life().get(), cluster.node()).as_bytes());
        Ok(Self {
            shards: Shards::new(cluster, name, count)?,
            origin: *hash.as_bytes().first_chunk().expect("a hash has 32 bytes"),
            heard: (0..count).map(|_| Mutex::new(None)).collect(),
            stopping: cluster.stopping(),
        })
    }

    pub(crate) const fn shards(&self) -> &Shards<Call<E>> {
        &self.shards
    }

    pub(crate) async fn read(&self, key: &str, unless: Option<u64>, timeout: Duration) -> Result<Bytes, DurableError> {
        let began = Instant::now();
        let stopping = async {
            self.stopping.cancelled().await;
            sleep(STOPPING_WAIT).await;
        };
        tokio::select! {
            biased;
            record = self.call(key, Question::Read { unless }, timeout) => return record,
            () = stopping, if unless.is_some() => {}
        }
        Box::pin(self.call(key, Question::Read { unless: None }, timeout.saturating_sub(began.elapsed()))).await
    }

    pub(crate) async fn call(
        &self,
        key: &str,
        question: Question<'_>,
        timeout: Duration,
    ) -> Result<Bytes, DurableError> {
        let mut operation = self.operation(key, question).map_err(DurableError::Invalid)?;
        let shard = self.shards.shard_of(key);
        let began = Instant::now();
        let deadline = deadline_after(began, timeout);
        // A last attempt without time for its answer would turn "not applied" into "unknown".
        let last_attempt = deadline - SLACK.min((deadline - began) / 4);
        let mut may_be_applied = false;
        let mut pause = Duration::ZERO;
        let mut owner_is_of_0_5_0 = false;
        let error = loop {
            if let Operation::Ask { attempt: Some(attempt), .. } = &mut operation {
                *attempt =
                    if may_be_applied { Attempt { is_repeat: true, ..*attempt } } else { self.first(shard, deadline) };
            }
            // Only the last answer needs an unchanged state.
            let is_not_last = |now| now + Self::TIMEOUT_MAX.min(deadline - now) / 2 < last_attempt;
            let is_extended = !owner_is_of_0_5_0
                && match &operation {
                    Operation::Read { unless } => unless.is_some() && is_not_last(Instant::now()),
                    Operation::Ask { unread, .. } => !unread.is_empty(),
                };
            let reason = match self.attempt(shard, key, (&operation, is_extended), last_attempt, deadline).await {
                Ok(record) if is_unchanged(&operation, &record) && (is_extended || Instant::now() < last_attempt) => {
                    continue;
                }
                Err(Miss::Final(DurableError::Failed(reason)))
                    if is_extended && reason.starts_with(REFUSED_BY_0_5_0) =>
                {
                    owner_is_of_0_5_0 = true;
                    if Instant::now() < last_attempt || !can_apply(&operation) {
                        continue;
                    }
                    "the key's owner has 0.5.0, and no time is left to ask it again".to_owned()
                }
                Ok(answer) => return Ok(answer),
                // Under an automatic id these have a receipt, which stops every other attempt.
                Err(Miss::Final(error @ (DurableError::Rejected(_) | DurableError::Failed(_))))
                    if matches!(operation, Operation::Ask { attempt: Some(_), .. }) =>
                {
                    return Err(error);
                }
                Err(Miss::Final(DurableError::Overloaded(reason))) if may_be_applied => reason,
                Err(Miss::Final(error)) => break error,
                Err(Miss::NotApplied(reason)) => reason,
                Err(Miss::MaybeApplied(reason)) => {
                    may_be_applied |= can_apply(&operation);
                    reason
                }
            };
            if Instant::now() + pause >= last_attempt {
                break DurableError::Unavailable(reason);
            }
            // The key may have moved.
            owner_is_of_0_5_0 = false;
            if !pause.is_zero() {
                sleep(pause).await;
            }
            pause = (2 * pause).clamp(PAUSE_MIN, PAUSE_MAX);
        };
        Err(if may_be_applied { DurableError::Unknown(in_words(&error)) } else { error })
    }

    /// Any owner can list all keys, so each attempt asks the next shard.
    pub(crate) async fn list(&self, range: KeyRange, timeout: Duration) -> Result<Bytes, DurableError> {
        range.check().map_err(DurableError::Invalid)?;
        let deadline = deadline_after(Instant::now(), timeout);
        let (mut shard, mut pause) = (self.shards.shard_of(range.first()), PAUSE_MIN);
        loop {
            let timeout = Self::TIMEOUT_MAX.min(deadline.saturating_duration_since(Instant::now()));
            let answer = self.shards.ask_shard(shard, Extension::Keys(range.clone()).into_call(0), timeout).await;
            let reason = match answer.map(|answer| answer.outcome).map_err(Miss::from) {
                Ok(Ok(keys)) => return Ok(keys),
                Ok(Err(Refusal::Rejected(reason))) => return Err(DurableError::Failed(reason)),
                Ok(Err(Refusal::Failed(_))) => "a node of 0.5.0 was asked, which cannot list keys".to_owned(),
                Ok(Err(refusal)) => refusal.into_reason(),
                Err(Miss::Final(error)) => return Err(error),
                Err(Miss::NotApplied(reason) | Miss::MaybeApplied(reason)) => reason,
            };
            if Instant::now() + 2 * pause >= deadline {
                return Err(DurableError::Unavailable(reason));
            }
            sleep(pause).await;
            (shard, pause) = ((shard + 1) % self.heard.len() as u32, PAUSE_MAX.min(2 * pause));
        }
    }

    fn operation(&self, key: &str, question: Question<'_>) -> Result<Operation, String> {
        format::check_len("the key", key)?;
        let (id, attempt, request) = match question {
            Question::Read { unless } => return Ok(Operation::Read { unless }),
            Question::Ask { id: Some(id), request } => {
                format::check_len("the id", id)?;
                (format::given_id(key, id), None, request)
            }
            Question::Ask { id: None, request } => {
                let id = format::automatic_id(self.origin, REQUESTS.fetch_add(1, Ordering::Relaxed));
                (id, Some(Attempt::default()), request)
            }
        };
        let unread = runner::unread_fields::<E>(&request);
        Ok(Operation::Ask { id, attempt, version: E::VERSION, request, unread })
    }

    /// To a shard that has never answered, the attempt has expired already. The refusal tells its clock.
    fn first(&self, shard: u32, deadline: Instant) -> Attempt {
        let Some(heard) = *lock(&self.heard[shard as usize]) else { return Attempt::default() };
        let expires = heard.clock.saturating_add(millis(deadline - heard.at + EXPIRY_MARGIN));
        Attempt { token: heard.token, expires, is_repeat: false }
    }

    async fn attempt(
        &self,
        shard: u32,
        key: &str,
        (operation, is_extended): (&Operation, bool),
        last_attempt: Instant,
        deadline: Instant,
    ) -> Result<Bytes, Miss> {
        let now = Instant::now();
        let timeout = Self::TIMEOUT_MAX.min(deadline - now);
        let patience = if matches!(operation, Operation::Read { .. }) { last_attempt - now } else { SLACK };
        let (key, patience_ms) = (key.to_owned(), millis(patience.min(timeout / 2)));
        let call = match operation.clone() {
            Operation::Read { unless: Some(unless) } if is_extended => {
                Extension::Watch { key, unless }.into_call(patience_ms)
            }
            Operation::Ask { id, attempt, version, request, unread } if is_extended => {
                Extension::Ask { key, id, attempt, version, request, unread }.into_call(patience_ms)
            }
            operation => Call { key, patience_ms, operation, entity: PhantomData },
        };
        let answer = self.shards.ask_shard(shard, call, timeout).await.map_err(Miss::from)?;
        let at = Instant::now();
        *lock(&self.heard[shard as usize]) = Some(Heard { token: answer.token, clock: answer.clock, at });
        answer.outcome.map_err(|refusal| Miss::of(refusal, deadline - at >= Self::TIMEOUT_MAX))
    }
}

fn is_unchanged(operation: &Operation, record: &[u8]) -> bool {
    matches!(operation, Operation::Read { unless: Some(revision) } if *revision == Record::revision_of(record))
}

fn can_apply(operation: &Operation) -> bool {
    matches!(operation, Operation::Ask { attempt, .. } if attempt.is_none_or(|attempt| attempt.expires > 0))
}

impl Miss {
    /// A busy key is asked again only with the time for a whole attempt, or it would begin work that it cannot finish.
    fn of(refusal: Refusal, has_time: bool) -> Self {
        let busy = || "the key or the store has more requests than it can answer in time".to_owned();
        match refusal {
            Refusal::Rejected(reason) => Self::Final(DurableError::Rejected(reason)),
            Refusal::Failed(reason) => Self::Final(DurableError::Failed(reason)),
            Refusal::IdReused => Self::Final(DurableError::IdReused),
            Refusal::Full(reason) => Self::Final(DurableError::Overloaded(reason)),
            Refusal::Busy if has_time => Self::NotApplied(busy()),
            Refusal::Busy => Self::Final(DurableError::Overloaded(busy())),
            Refusal::Expired => Self::NotApplied("the request reached its owner too late".into()),
            Refusal::Again(reason) => Self::NotApplied(reason),
            Refusal::Unknown(reason) => Self::MaybeApplied(reason),
        }
    }
}

impl From<ShardError> for Miss {
    fn from(error: ShardError) -> Self {
        match error {
            ShardError::Unavailable { reason, .. } => Self::NotApplied(format!("the key has no owner: {reason}")),
            _ if error.is_overloaded() => Self::Final(DurableError::Overloaded(in_words(&error))),
            _ if error.fate() == Fate::NotSent => Self::Final(error.into()),
            _ => Self::MaybeApplied(in_words(&error)),
        }
    }
}
