//! Runs the user's code, from bytes to bytes. It works on its own copy of the state, so a failure has nothing to undo.

use std::any::Any;
use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use cluster_manager::HandlerError;
use futures_util::FutureExt as _;
use tokio::time::timeout;

use super::Entity;
use super::turn::{Mode, Turn, TurnActions};
use crate::encoding::format::{self, ROW_OVERHEAD, Record, VALUE_LEN_MAX};
use crate::encoding::unknown_fields;
use crate::planted::Bug;
use crate::wire::Refusal;

const OUTBOX_WEIGHT_MAX: usize = 4 * 1024 * 1024;

/// The most characters of an error that are passed on.
const REASON_LEN_MAX: usize = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Request,
    Message { attempt: u32 },
}

pub(crate) struct Input<'a> {
    pub(crate) key: &'a str,
    pub(crate) id: &'a Bytes,
    pub(crate) record: Option<Bytes>,
    pub(crate) request: &'a [u8],
    /// Whether a later release of the group's servers may read the field of this number. Otherwise it need not be known.
    pub(crate) may_be_newer: &'a (dyn Fn(u32) -> bool + Sync),
    pub(crate) now: SystemTime,
    pub(crate) cause: Cause,
}

/// What a run leaves behind.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// The new value, or `None` to delete it.
    pub(crate) state: Option<Option<Bytes>>,
    pub(crate) actions: TurnActions,
}

pub(crate) struct Runner<'a, E> {
    pub(crate) entity: &'a E,
    pub(crate) group: &'a Arc<str>,
    pub(crate) mode: Mode,
}

fn brief(reason: &str) -> String {
    reason.chars().take(REASON_LEN_MAX).collect()
}

fn failed(reason: String) -> Refusal {
    Refusal::Failed(brief(&reason))
}

fn panicked(payload: Box<dyn Any + Send>) -> Refusal {
    let reason =
        payload.downcast_ref::<&str>().copied().or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    failed(format!("the handler panicked: {}", reason.unwrap_or("no message")))
}

fn refusal(error: HandlerError) -> Refusal {
    match error {
        HandlerError::Rejected(reason) => Refusal::Rejected(brief(&reason)),
        HandlerError::Overloaded(reason) => Refusal::Full(brief(&reason)),
        HandlerError::Failed(reason) => failed(format!("the handler failed: {reason}")),
        other => failed(format!("the handler failed: {other}")),
    }
}

/// The state in a record, or the default.
fn state_in<E: Entity>(record: Option<&[u8]>) -> Result<E::State, Refusal> {
    let Some(bytes) = record else { return Ok(E::State::default()) };
    let record = Record::read_state(bytes).map_err(failed)?;
    // In a rolling update, the next owner may have that version.
    record.check_version(E::VERSION).map_err(Refusal::Again)?;
    format::decode("the stored state", record.value).map_err(failed)
}

/// Fails as a request would, unless the record is only of a later version, which its reader may have.
pub(crate) fn check_state<E: Entity>(record: Option<&[u8]>) -> Result<(), Refusal> {
    match std::panic::catch_unwind(|| state_in::<E>(record).map(drop)).map_err(panicked)? {
        Err(Refusal::Again(_)) => Ok(()),
        other => other,
    }
}

/// The request of a later version passes only if this one reads all of it.
pub(crate) fn check_request<E: Entity>(version: u32, request: &[u8]) -> Result<(), Refusal> {
    let rewrite = || format::encode("", &format::decode::<E::Request>("", request)?, usize::MAX);
    if version <= E::VERSION
        || std::panic::catch_unwind(rewrite).is_ok_and(|same| same.is_ok_and(|same| same == request))
    {
        return Ok(());
    }
    Err(Refusal::Again(format!("the request needs version {version}, and the key's owner has {}", E::VERSION)))
}

impl<E: Entity> Runner<'_, E> {
    /// Returns the reply. After an error there are no changes. `inspect` sees the state and the reply before their encoding.
    pub(crate) async fn run(
        &self,
        input: Input<'_>,
        inspect: impl FnOnce(&E::State, &E::Reply) -> Result<(), String>,
    ) -> (Changes, Result<Bytes, Refusal>) {
        let mut changes = Changes::default();
        // The user's `Default` and serde code can panic too.
        let outcome = AssertUnwindSafe(self.apply(input, inspect, &mut changes)).catch_unwind().await;
        (changes, outcome.unwrap_or_else(|payload| Err(panicked(payload))))
    }

    async fn apply(
        &self,
        input: Input<'_>,
        inspect: impl FnOnce(&E::State, &E::Reply) -> Result<(), String>,
        changes: &mut Changes,
    ) -> Result<Bytes, Refusal> {
        // A newer program may be able to read them, so a message does not use up an attempt.
        let unread = |refusal: Refusal| {
            if input.cause == Cause::Request { refusal } else { Refusal::Again(refusal.into_reason()) }
        };
        let request = Self::request(&input).map_err(unread)?;
        let mut state = state_in::<E>(input.record.as_deref()).map_err(unread)?;
        // Not the stored bytes: a new field or the order of a `HashMap` is no change.
        let before = format::encode("the state", &state, usize::MAX).map_err(failed)?;
        let (attempt, time) = match input.cause {
            Cause::Request => (1, E::TIMEOUT),
            Cause::Message { attempt } => (attempt, E::MESSAGE_TIMEOUT),
        };
        let mut turn = Turn {
            attempt,
            key: input.key.to_owned(),
            group: Arc::clone(self.group),
            id: input.id.clone(),
            now: input.now,
            mode: self.mode,
            actions: TurnActions::default(),
            requests: PhantomData,
        };
        let outcome = match timeout(time, self.entity.handle(&mut turn, &mut state, request)).await {
            Ok(Ok(reply)) => Self::reply(&reply, input.cause)
                .and_then(|bytes| inspect(&state, &reply).map(|()| bytes))
                .map_err(failed),
            Ok(Err(error)) => Err(refusal(error)),
            Err(_elapsed) => Err(failed(format!("the handler did not end within {time:?}"))),
        };
        if outcome.is_err() && !matches!(self.mode, Mode::Serve if Bug::KeepsFailedChanges.is_planted()) {
            return outcome;
        }
        check_actions(&turn.actions).map_err(failed)?;
        changes.state = match turn.actions.removal {
            Some(_) => input.record.is_some().then_some(None),
            None => Self::new_state(input.record.as_deref(), &before, &state)?.map(Some),
        };
        changes.actions = turn.actions;
        outcome
    }

    fn request(input: &Input<'_>) -> Result<E::Request, Refusal> {
        let request = format::decode("the request", input.request).map_err(failed)?;
        match unknown_fields::used_fields(input.request, &request, input.may_be_newer).pop_first() {
            Some((_, name)) => Err(needs_newer_owner(&format!("the request's field {name:?}"))),
            None => Ok(request),
        }
    }

    fn reply(reply: &E::Reply, cause: Cause) -> Result<Bytes, String> {
        if cause != Cause::Request {
            return Ok(Bytes::new());
        }
        let bytes = format::encode("the reply", reply, VALUE_LEN_MAX)?;
        // Otherwise no repeat could ever tell its caller that it was applied.
        format::decode::<E::Reply>("the reply", &bytes)?;
        Ok(bytes)
    }

    /// `None` if it has not changed.
    fn new_state(record: Option<&[u8]>, before: &[u8], state: &E::State) -> Result<Option<Bytes>, Refusal> {
        let after = format::encode("the state", state, VALUE_LEN_MAX).map_err(failed)?;
        if after == before {
            return Ok(None);
        }
        // Otherwise the key could never be used again.
        format::decode::<E::State>("the new state", &after).map_err(failed)?;
        // What an earlier version has written has no fields of a later program, only some that were removed.
        let stored = record.and_then(|bytes| Record::read(bytes).ok()).filter(|record| record.version == E::VERSION);
        let Some(stored) = stored else { return Ok(Some(after)) };
        let kept = unknown_fields::keep_fields::<E::State>(stored.value, before, after);
        let kept = kept.ok_or_else(|| needs_newer_owner("a field of the state, and cannot keep it"))?;
        format::check_size("the state", &kept, VALUE_LEN_MAX).map(|()| Some(kept)).map_err(failed)
    }
}

/// The numbers of the fields that this program writes but never reads. It is left to the owner to refuse a request that
/// cannot be decoded.
pub(crate) fn unread_fields<E: Entity>(request: &[u8]) -> BTreeSet<u32> {
    let find =
        || Some(unknown_fields::used_fields(request, &format::decode::<E::Request>("", request).ok()?, &|_| true));
    std::panic::catch_unwind(find).ok().flatten().unwrap_or_default().into_keys().collect()
}

fn needs_newer_owner(what: &str) -> Refusal {
    let advice = "finish the rollout, or raise `VERSION` if the field was removed";
    Refusal::Again(format!("the key's owner does not know {}: {advice}", brief(what)))
}

fn check_actions(TurnActions { outbox, cancelled, failure, .. }: &TurnActions) -> Result<(), String> {
    failure.clone().map_or(Ok(()), Err)?;
    cancelled.iter().try_for_each(|name| format::check_len("a timer's name", name))?;
    let bytes: usize = outbox.iter().map(|message| message.value.len()).sum();
    if bytes + ROW_OVERHEAD * (outbox.len() + cancelled.len()) > OUTBOX_WEIGHT_MAX {
        return Err(
            "the handler's messages take more than 4 MiB, with 1 KiB for each: leave a message for the own key that \
                    sends the rest"
                .into(),
        );
    }
    Ok(())
}
