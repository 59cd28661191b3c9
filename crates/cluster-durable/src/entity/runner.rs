//! Decodes a request and a state, calls the user's handler, and encodes what it leaves.
//!
//! The handler works on its own copy of the state, so a failure has nothing to undo. The generic code here is compiled
//! for each entity type, in the user's crate, so put whatever does not need the type into the server instead.
//!
//! A *request* has a caller that waits for the reply. A *message* was left by a handler, is stored, and is tried again
//! after a failure. Both are an `Entity::Request`. `RunError::NotYet` makes either wait for a newer program.
//!
//! An *unknown* field is one that a later release has written and the user's type ignores. `used_fields` finds those
//! that have a value, by their *numbers*, which are their positions among the entries of all maps.
//! A state with such a field waits, and `Reading::keep_fields` copies the empty ones into the new state. A struct with
//! `UnknownFields` *carries* them itself, so they count as known except within `without_carried`.

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use cluster_sites::planted;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::time::timeout;

use super::Entity;
use super::erased::{Cause, ErasedEntity, Input, OperatorRequest, Output, RunError, StateChange, truncated};
use super::turn::{Turn, TurnActions};
use crate::encoding::format::{self, ROW_OVERHEAD, VALUE_LEN_MAX};
use crate::encoding::record::{Record, StoredState};
use crate::encoding::unknown_fields::carrier::without_carried;
use crate::encoding::unknown_fields::shape::{self, Shaped};
use crate::encoding::unknown_fields::{self, Reading};
use crate::encoding::{ambiguous_options, canonical, strict_json};

/// The bytes of one run's messages, which all go into one commit.
const OUTBOX_WEIGHT_MAX: usize = 4 * 1024 * 1024;

impl<E: Entity> ErasedEntity for E {
    fn run<'a>(&'a self, input: Input<'a>) -> BoxFuture<'a, Result<Output, RunError>> {
        Box::pin(run(self, input, |_, _| Ok(())))
    }

    fn check_state(&self, state: &StoredState) -> Result<(), RunError> {
        match catch_unwind(|| decode_state::<E>(state).map(drop)).map_err(RunError::panicked)? {
            Err(RunError::NotYet(_)) => Ok(()),
            other => other,
        }
    }

    fn reads_all_of(&self, request: &[u8]) -> bool {
        let rewrite = || format::encode("", &format::decode::<E::Request>("", request)?, usize::MAX);
        matches!(without_carried(|| catch_unwind(rewrite)), Ok(Ok(rewritten)) if rewritten == request)
    }

    fn operator_state(&self, json: &str) -> Result<Bytes, String> {
        let encode = || {
            let state: E::State = serde_json::from_str(json).map_err(|error| truncated(&error.to_string()))?;
            format::encode("it", &state, VALUE_LEN_MAX)
        };
        catch_unwind(encode).map_err(|_panic| "the program has panicked while it read the state")?
    }

    fn operator_request(&self, json: &str) -> Result<Option<OperatorRequest>, String> {
        let encode = || {
            let request = strict_json::parse(json)?;
            if !E::operator_may_ask(&request) {
                return Ok(None);
            }
            let bytes = encode_request::<E>(&request, true)?;
            Ok(Some(OperatorRequest { unread: unread_fields::<E>(&bytes), bytes }))
        };
        catch_unwind(encode).map_err(|_panic| "the program has panicked while it read the request")?
    }
}

/// Runs the handler once. `inspect` lets a test check the new state and the reply while they have their types.
pub(crate) async fn run<E: Entity>(
    entity: &E,
    input: Input<'_>,
    inspect: impl FnOnce(&E::State, &E::Reply) -> Result<(), String>,
) -> Result<Output, RunError> {
    // The user's `Default` and serde code can panic too.
    AssertUnwindSafe(run_unguarded(entity, input, inspect)).catch_unwind().await.map_err(RunError::panicked)?
}

async fn run_unguarded<E: Entity>(
    entity: &E,
    input: Input<'_>,
    inspect: impl FnOnce(&E::State, &E::Reply) -> Result<(), String>,
) -> Result<Output, RunError> {
    // A message can wait for a newer program that decodes it.
    let undecoded = |error: RunError| match input.cause {
        Cause::Request => error,
        Cause::Message { .. } => RunError::NotYet(error.to_string()),
    };
    let request = decode_request::<E>(&input).map_err(undecoded)?;
    let mut state = decode_state::<E>(&input.state).map_err(undecoded)?;
    // The stored bytes would not do for finding a change: they may lack a new field, or order a `HashMap` differently.
    let before = format::encode("the state", &state, usize::MAX).map_err(RunError::failed)?;
    let stored = value_of_version(&input.state, E::VERSION).unwrap_or(&before);
    let reading = Reading { stored, rewritten: &before, round_trip: shape::round_trip::<E::State> };
    check_state_fields(reading)?;
    let (attempt, limit) = match input.cause {
        Cause::Request => (1, E::TIMEOUT),
        Cause::Message { attempt } => (attempt, E::MESSAGE_TIMEOUT),
    };
    let mut turn = Turn {
        attempt,
        key: input.key.to_owned(),
        group: Arc::clone(input.group),
        id: input.id.clone(),
        now: input.now,
        actions: TurnActions::default(),
        requests: PhantomData,
    };
    let reply = match timeout(limit, entity.handle(&mut turn, &mut state, request)).await {
        Ok(Ok(reply)) => {
            let bytes = encode_reply::<E>(&reply, input.cause).map_err(RunError::failed)?;
            inspect(&state, &reply).map_err(RunError::failed)?;
            bytes
        }
        Ok(Err(_)) if planted!(KeepsFailedChanges) => Bytes::new(),
        Ok(Err(error)) => return Err(error.into()),
        Err(_elapsed) => return Err(RunError::failed(format!("the handler did not end within {limit:?}"))),
    };
    check_actions(&turn.actions).map_err(RunError::failed)?;
    let state = if turn.actions.removal.is_some() {
        if input.state == StoredState::Absent { StateChange::Keep } else { StateChange::Delete }
    } else if let Some(after) = encode_if_changed::<E>(&before, &state).map_err(RunError::failed)? {
        StateChange::Write(with_unknown_fields(reading, after, &|| shape::encode(&state))?)
    } else {
        StateChange::Keep
    };
    Ok(Output { reply, state, actions: turn.actions })
}

fn decode_request<E: Entity>(input: &Input<'_>) -> Result<E::Request, RunError> {
    let request = format::decode("the request", input.request).map_err(RunError::failed)?;
    check_fields(input.cause, &|| unknown_fields::used_fields(input.request, &request, input.may_be_newer))?;
    Ok(request)
}

/// Holds back a request or a message that uses an unknown field. A field that its struct carries holds back only a
/// request, whose caller expects it to take effect. A message has no caller, and may never get a newer owner.
fn check_fields(cause: Cause, used_fields: &dyn Fn() -> BTreeMap<u32, String>) -> Result<(), RunError> {
    let (mut used, remedy) = match cause {
        Cause::Request => (without_carried(used_fields), ""),
        Cause::Message { .. } => {
            (used_fields(), "; after a rollback, `cluster durable retry --ignore-unknown-fields` releases it")
        }
    };
    let Some((_, name)) = used.pop_first() else { return Ok(()) };
    Err(RunError::NotYet(needs_newer_owner(&format!("the request's field {name:?}")) + remedy))
}

fn decode_state<E: Entity>(stored: &StoredState) -> Result<E::State, RunError> {
    let StoredState::Record(bytes) = stored else { return Ok(E::State::default()) };
    let record = Record::read_state(bytes).map_err(RunError::failed)?;
    // In a rolling update, the next owner may have the record's version.
    record.check_version(E::VERSION).map_err(RunError::NotYet)?;
    format::decode("the stored state", record.value).map_err(RunError::failed)
}

fn encode_reply<E: Entity>(reply: &E::Reply, cause: Cause) -> Result<Bytes, String> {
    if cause != Cause::Request {
        return Ok(Bytes::new());
    }
    let bytes = format::encode("the reply", reply, VALUE_LEN_MAX)?;
    // With a reply that cannot be decoded, no caller could ever learn that its request was applied.
    format::decode::<E::Reply>("the reply", &bytes)?;
    ambiguous_options::check("the reply", reply, &bytes)?;
    Ok(bytes)
}

/// `before` is the encoding of the state that the handler was given.
fn encode_if_changed<E: Entity>(before: &[u8], state: &E::State) -> Result<Option<Bytes>, String> {
    let after = format::encode("the state", state, VALUE_LEN_MAX)?;
    // This comes first, because a change from `None` to `Some(None)` leaves the bytes as they were.
    ambiguous_options::check("the new state", state, &after)?;
    if after == before {
        return Ok(None);
    }
    // With a state that cannot be decoded, the key could never be used again.
    format::decode::<E::State>("the new state", &after)?;
    Ok(Some(after))
}

/// Only a value of the program's own version has unknown fields to keep. An earlier version's were removed on purpose.
fn value_of_version(stored: &StoredState, version: u32) -> Option<&[u8]> {
    let StoredState::Record(bytes) = stored else { return None };
    Record::read(bytes).ok().filter(|record| record.version == version).map(|record| record.value)
}

/// Holds back a state that uses an unknown field. The handler would act on a part of it, as on a balance of 0 after the
/// field was renamed.
fn check_state_fields(reading: Reading<'_>) -> Result<(), RunError> {
    let Some(name) = reading.used_field_of_state() else { return Ok(()) };
    let remedy = r#"; if it was renamed, keep its stored name with `#[serde(rename = "...")]`"#;
    Err(RunError::NotYet(needs_newer_owner(&format!("the stored state's field {name:?}")) + remedy))
}

/// Decodes a state for a reader, who damages nothing. So an unknown field is refused only beside a missing one, as after a
/// rename, and the state of a release that has just added a field can be read.
pub(crate) fn decode_for_reader<E: Entity>(record: &Record<'_>) -> Result<E::State, String> {
    let state = format::decode("the state", record.value)?;
    // An earlier version's unknown fields were removed on purpose.
    if record.version >= E::VERSION
        && let Ok(rewritten) = &format::encode("", &state, usize::MAX)
        && let Some((unknown, missing)) =
            (Reading { stored: record.value, rewritten, round_trip: shape::round_trip::<E::State> })
                .replaced_field_of_state()
    {
        let fields = truncated(&format!("uses the unknown field {unknown:?} and lacks the field {missing:?}"));
        return Err(format!(
            "the state {fields}: if one was renamed, keep its stored name with `#[serde(rename = \"...\")]`, and otherwise \
             read it with the release that has stored it"
        ));
    }
    Ok(state)
}

fn with_unknown_fields(
    reading: Reading<'_>,
    after: Bytes,
    shaped: &dyn Fn() -> Option<Shaped>,
) -> Result<Bytes, RunError> {
    let value = reading.keep_fields(after, shaped).map_err(|name| {
        let what = format!("the stored state's field {name:?}, for which the changed state has no place");
        RunError::NotYet(needs_newer_owner(&what))
    })?;
    format::check_size("the state", &value, VALUE_LEN_MAX).map(|()| value).map_err(RunError::failed)
}

/// Encodes a request as a caller sends it. Under the caller's own id, a retry is encoded anew and needs the same bytes.
pub(crate) fn encode_request<E: Entity>(request: &E::Request, has_own_id: bool) -> Result<Bytes, String> {
    let bytes = format::encode("the request", request, VALUE_LEN_MAX)?;
    ambiguous_options::check("the request", request, &bytes)?;
    Ok(if has_own_id { canonical::sorted(request, bytes) } else { bytes })
}

/// The numbers of the fields that this program writes but never reads, including those that it only carries. Refusing a
/// request that cannot be decoded is left to the owner.
pub(crate) fn unread_fields<E: Entity>(request: &[u8]) -> BTreeSet<u32> {
    let find =
        || Some(unknown_fields::used_fields(request, &format::decode::<E::Request>("", request).ok()?, &|_| true));
    without_carried(|| catch_unwind(find)).ok().flatten().unwrap_or_default().into_keys().collect()
}

fn needs_newer_owner(what: &str) -> String {
    let advice = "finish the rollout, or raise `VERSION` if the field was removed";
    format!("the key's owner does not know {}: {advice}", truncated(what))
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
