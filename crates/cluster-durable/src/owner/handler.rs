//! Runs the user's code, from bytes to bytes. It works on its own copy of the state, so a failure has nothing to undo.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use cluster_manager::HandlerError;
use cluster_shards::Shards;
use futures_util::FutureExt as _;
use tokio::time::timeout;

use super::database::Database;
use crate::entity::{Entity, Outgoing, Turn};
use crate::format::{self, MESSAGE_LEN_MAX, PLAIN_MESSAGE, ROW_OVERHEAD, Record, TIMER, VALUE_LEN_MAX, millis};
use crate::journal::{Effects, Letter};
use crate::planted::Bug;
use crate::wire::{Call, Refusal};

const OUTBOX_WEIGHT_MAX: usize = 4 * 1024 * 1024;

/// The most characters of an error that are passed on.
const WORDS_MAX: usize = 1_000;

pub(super) struct Handler<E> {
    pub(super) entity: E,
    pub(super) group: Arc<str>,
    pub(super) shards: Shards<Call<E>>,
    pub(super) database: Arc<Database>,
    pub(super) bug: Option<Bug>,
}

pub(super) struct Input<'a> {
    pub(super) key: &'a str,
    pub(super) id: &'a Bytes,
    pub(super) record: Option<Bytes>,
    pub(super) request: &'a [u8],
    pub(super) unix_ms: u64,
    pub(super) cause: Cause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Request,
    Message { attempt: u32 },
}

fn brief(words: &str) -> String {
    words.chars().take(WORDS_MAX).collect()
}

fn failed(words: String) -> Refusal {
    Refusal::Failed(brief(&words))
}

fn panicked(payload: Box<dyn Any + Send>) -> Refusal {
    let words =
        payload.downcast_ref::<&str>().copied().or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    failed(format!("the handler panicked: {}", words.unwrap_or("no message")))
}

impl<E: Entity> Handler<E> {
    /// Returns the reply. After an error there are no effects.
    pub(super) async fn run(&self, input: Input<'_>) -> (Effects, Result<Bytes, Refusal>) {
        let mut effects = Effects { version: E::VERSION, ..Effects::default() };
        // The user's `Default` and serde code can panic too.
        let outcome = AssertUnwindSafe(self.apply(input, &mut effects)).catch_unwind().await;
        (effects, outcome.unwrap_or_else(|payload| Err(panicked(payload))))
    }

    /// The state in a record, or the default.
    fn state(record: Option<&[u8]>) -> Result<E::State, Refusal> {
        let Some(bytes) = record else { return Ok(E::State::default()) };
        let record = Record::read(bytes).map_err(failed)?;
        // In a rolling update, the next owner may have that version.
        record.check_version(E::VERSION).map_err(Refusal::Again)?;
        format::decode("the stored state", record.value).map_err(failed)
    }

    /// Fails as a request would, unless the record is only of a later version, which its reader may have.
    pub(super) fn check(record: Option<&[u8]>) -> Result<(), Refusal> {
        match std::panic::catch_unwind(|| Self::state(record).map(drop)).map_err(panicked)? {
            Err(Refusal::Again(_)) => Ok(()),
            other => other,
        }
    }

    /// The request of a later version passes only if this one reads all of it.
    pub(super) fn check_request(version: u32, request: &[u8]) -> Result<(), Refusal> {
        let rewrite = || format::encode("", &format::decode::<E::Request>("", request)?, usize::MAX);
        if version <= E::VERSION
            || std::panic::catch_unwind(rewrite).is_ok_and(|same| same.is_ok_and(|same| same == request))
        {
            return Ok(());
        }
        Err(Refusal::Again(format!("the request needs version {version}, and the key's owner has {}", E::VERSION)))
    }

    async fn apply(&self, input: Input<'_>, effects: &mut Effects) -> Result<Bytes, Refusal> {
        let request = format::decode("the request", input.request).map_err(failed)?;
        let mut state = Self::state(input.record.as_deref())?;
        // Not the stored bytes: a new field or the order of a `HashMap` is no change.
        let before = format::encode("the state", &state, usize::MAX).map_err(failed)?;
        let (attempt, time) = match input.cause {
            Cause::Request => (1, E::TIMEOUT),
            Cause::Message { attempt } => (attempt, E::MESSAGE_TIMEOUT),
        };
        let mut turn = Turn {
            attempt,
            key: input.key.to_owned(),
            group: Arc::clone(&self.group),
            id: input.id.clone(),
            now: UNIX_EPOCH + Duration::from_millis(input.unix_ms),
            outbox: Vec::new(),
            is_deleted: false,
        };
        let outcome = match timeout(time, self.entity.handle(&mut turn, &mut state, request)).await {
            Ok(Ok(_dropped)) if input.cause != Cause::Request => Ok(Bytes::new()),
            Ok(Ok(reply)) => Self::encode_reply(&reply).map_err(failed),
            Ok(Err(HandlerError::Rejected(words))) => Err(Refusal::Rejected(brief(&words))),
            Ok(Err(HandlerError::Overloaded(words))) => Err(Refusal::Full(brief(&words))),
            Ok(Err(HandlerError::Failed(words))) => Err(failed(format!("the handler failed: {words}"))),
            Ok(Err(other)) => Err(failed(format!("the handler failed: {other}"))),
            Err(_elapsed) => Err(failed(format!("the handler did not end within {time:?}"))),
        };
        if outcome.is_err() && !Bug::KeepsFailedChanges.is(self.bug) {
            return outcome;
        }
        let sent = self.letters(turn.outbox).map_err(failed)?;
        if turn.is_deleted {
            effects.state = input.record.is_some().then_some((turn.key, None));
        } else {
            let after = format::encode("the state", &state, VALUE_LEN_MAX).map_err(failed)?;
            if after != before {
                // Otherwise the key could never be used again.
                format::decode::<E::State>("the new state", &after).map_err(failed)?;
                effects.state = Some((turn.key, Some(after)));
            }
        }
        effects.sent = sent;
        outcome
    }

    fn encode_reply(reply: &E::Reply) -> Result<Bytes, String> {
        let bytes = format::encode("the reply", reply, VALUE_LEN_MAX)?;
        // Otherwise no repeat could ever tell its caller that it was applied.
        format::decode::<E::Reply>("the reply", &bytes)?;
        Ok(bytes)
    }

    /// None is due before now, or it would count as late from the start.
    fn letters(&self, outbox: Vec<Outgoing<E::Request>>) -> Result<Vec<Letter>, String> {
        if outbox.is_empty() {
            return Ok(Vec::new());
        }
        let now = self.database.now();
        let mut letters = Vec::new();
        let mut weight = 0;
        for Outgoing { key, request, at } in outbox {
            format::check_len("a message's key", &key)?;
            let value = format::encode("a message", &request, MESSAGE_LEN_MAX)?;
            format::decode::<E::Request>("a message", &value)?;
            weight += ROW_OVERHEAD + value.len();
            if weight > OUTBOX_WEIGHT_MAX {
                return Err(
                    "the handler's messages take more than 4 MiB, with 1 KiB for each: leave a message for the \
                            own key that sends the rest"
                        .into(),
                );
            }
            let (kind, due) = match at {
                Some(at) => (TIMER, millis(at.duration_since(UNIX_EPOCH).unwrap_or_default()).max(now.earliest())),
                None => (PLAIN_MESSAGE, now.plain),
            };
            letters.push(Letter { kind, shard: self.shards.shard_of(&key), key, due, value });
        }
        Ok(letters)
    }
}
