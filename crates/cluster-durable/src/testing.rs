//! Runs a handler once, without a node or a store, but with the real encoding, limits and timeouts.
//!
//! Both functions also fail if a value would not come back from its encoding as it was. In the messages that a run leaves, they
//! find only a `Some` that is lost, as a node does. For the full check, pass such a message to [`deliver`].
//!
//! ```
//! use cluster_durable::{Channel, Entity, HandlerError, Turn, testing};
//! use std::time::UNIX_EPOCH;
//!
//! struct Counters;
//!
//! impl Entity for Counters {
//!     const CHANNEL: Channel = Channel(10);
//!     type State = u64;
//!     type Request = u64;
//!     type Reply = u64;
//!
//!     async fn handle(&self, turn: &mut Turn<Self>, count: &mut u64, amount: u64) -> Result<u64, HandlerError> {
//!         *count += amount;
//!         if turn.key() != "total" {
//!             turn.send("total", amount);
//!         }
//!         Ok(*count)
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), cluster_durable::DurableError> {
//! let handled = testing::ask(&Counters, "visits", UNIX_EPOCH, 40, 2).await?;
//! assert_eq!((handled.reply, handled.state), (42, 42));
//! let sent = &handled.messages::<Counters>()[0];
//! assert_eq!((&*sent.key, sent.request), ("total", 2));
//! # Ok(())
//! # }
//! ```

use std::any::TypeId;
use std::fmt::Debug;
use std::time::SystemTime;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::encoding::ambiguous_options;
use crate::encoding::format::{self, VALUE_LEN_MAX};
use crate::encoding::record::{Record, StoredState};
use crate::entity::erased::{Cause, Input, Output, RunError, StateChange};
use crate::entity::runner;
use crate::entity::turn::{Outgoing, Removal};
use crate::entity::{Entity, EntityType};
use crate::error::DurableError;

/// A map of two entries has the same order this often in a row only by a chance of one in billions.
const ENCODINGS: usize = 32;

/// What a run would have committed.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Handled<S, R> {
    /// The reply. That of a message is dropped.
    pub reply: R,
    /// The state that the next run gets.
    pub state: S,
    /// The names of the timers that were cancelled and not set again, in alphabetical order.
    pub cancelled: Vec<String>,
    /// Whether the key was [erased](crate::Turn::erase).
    pub is_erased: bool,
    outbox: Vec<Outgoing>,
}

/// A message or a timer that a run has left.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sent<R> {
    /// The receiver.
    pub key: String,
    /// What its handler gets.
    pub request: R,
    /// The time of a timer.
    pub at: Option<SystemTime>,
    /// The [name](crate::Turn::set_timer) of a timer.
    pub name: Option<String>,
}

impl<S, R> Handled<S, R> {
    /// The messages and timers for the group of `F`, in the order in which they were left.
    #[must_use]
    #[expect(clippy::missing_panics_doc, reason = "the run has decoded each")]
    pub fn messages<F: Entity>(&self) -> Vec<Sent<F::Request>> {
        let sent = |Outgoing { key, value, at, name, .. }| Sent {
            key,
            request: format::decode("it", &value).expect("it was decoded before"),
            at,
            name,
        };
        self.outbox.iter().filter(|message| message.to.id == TypeId::of::<F>()).cloned().map(sent).collect()
    }
}

/// Handles a request for a key that has this state.
///
/// # Errors
/// Those of [`Durable::ask`](crate::Durable::ask), or a value does not outlast its encoding. It is also
/// [invalid](DurableError::Invalid) if the request's bytes vary, as with a flattened `HashMap`, because a repeat under
/// the caller's own id would be refused.
pub async fn ask<E>(
    entity: &E,
    key: &str,
    now: SystemTime,
    state: E::State,
    request: E::Request,
) -> Result<Handled<E::State, E::Reply>, DurableError>
where
    E: Entity<State: PartialEq + Debug, Request: PartialEq + Debug, Reply: PartialEq + Debug>,
{
    let request = encode("the request", &request, VALUE_LEN_MAX).map_err(DurableError::Invalid)?;
    check_bytes_are_stable::<E>(&request).map_err(DurableError::Invalid)?;
    let check_reply = |reply: &E::Reply| encode("the reply", reply, VALUE_LEN_MAX).map(drop);
    let decode_reply = |bytes: &[u8]| format::decode("the reply", bytes);
    handle(entity, (key, now, Cause::Request), state, &request, check_reply, decode_reply).await
}

/// Handles a message or a timer in this [attempt](crate::Turn::attempt), which counts from 1.
///
/// # Errors
/// The message would be tried again, or a value does not outlast its encoding.
pub async fn deliver<E>(
    entity: &E,
    key: &str,
    now: SystemTime,
    state: E::State,
    message: E::Request,
    attempt: u32,
) -> Result<Handled<E::State, ()>, DurableError>
where
    E: Entity<State: PartialEq + Debug, Request: PartialEq + Debug>,
{
    let message = encode("the message", &message, usize::MAX).map_err(DurableError::Invalid)?;
    EntityType::of::<E>().check_message_len("the message", &message).map_err(DurableError::Invalid)?;
    handle(entity, (key, now, Cause::Message { attempt }), state, &message, |_| Ok(()), |_| Ok(())).await
}

/// Calls the server's own `runner` with a made-up group, id and revision. No other release takes part, so no field may
/// be newer.
async fn handle<E: Entity<State: PartialEq + Debug>, R>(
    entity: &E,
    (key, now, cause): (&str, SystemTime, Cause),
    state: E::State,
    request: &Bytes,
    check_reply: impl FnOnce(&E::Reply) -> Result<(), String>,
    decode_reply: impl FnOnce(&[u8]) -> Result<R, String>,
) -> Result<Handled<E::State, R>, DurableError> {
    format::check_len("the key", key).map_err(DurableError::Invalid)?;
    let stored = encode("the state", &state, VALUE_LEN_MAX).map_err(DurableError::Invalid)?;
    let group = &"testing".into();
    let state = StoredState::Record(Record { version: E::VERSION, revision: 1, value: &stored }.to_bytes());
    let id = &[key.as_bytes(), request].concat().into();
    let input = Input { group, key, id, state, request, may_be_newer: &|_| false, now, cause };
    let inspect =
        |state: &E::State, reply: &E::Reply| encode("the new state", state, usize::MAX).and(check_reply(reply));
    let outcome = runner::run(entity, input, inspect).await;
    let Output { reply, state, actions } = outcome.map_err(|error| match error {
        RunError::Rejected(reason) => DurableError::Rejected(reason),
        RunError::Overloaded(reason) => DurableError::Overloaded(reason),
        other => DurableError::Failed(other.to_string()),
    })?;
    let state = match state {
        StateChange::Keep => format::decode("the new state", &stored),
        StateChange::Write(value) => format::decode("the new state", &value),
        StateChange::Delete => Ok(E::State::default()),
    };
    let is_set = |name: &String| actions.outbox.iter().any(|message| message.name.as_ref() == Some(name));
    Ok(Handled {
        reply: decode_reply(&reply).map_err(DurableError::Failed)?,
        state: state.map_err(DurableError::Failed)?,
        cancelled: actions.cancelled.into_iter().filter(|name| !is_set(name)).collect(),
        is_erased: actions.removal == Some(Removal::All),
        outbox: actions.outbox,
    })
}

/// Fails unless the value comes back as it is.
fn encode<T: Serialize + DeserializeOwned + PartialEq + Debug>(
    what: &str,
    value: &T,
    len_max: usize,
) -> Result<Bytes, String> {
    let bytes = format::encode(what, value, len_max)?;
    ambiguous_options::check(what, value, &bytes)?;
    let decoded: T = format::decode(what, &bytes)?;
    let is_comparable = decoded == format::decode(what, &bytes)?;
    // A NaN equals nothing.
    if decoded == *value || (!is_comparable && format!("{decoded:?}").contains("NaN")) {
        return Ok(bytes);
    }
    Err(format!(
        "{what} does not come back as it was: a skipped field becomes its default, and an untagged variant the first that \
         fits; {value:?} has become {decoded:?}"
    ))
}

fn check_bytes_are_stable<E: Entity>(request: &[u8]) -> Result<(), String> {
    let as_sent = || runner::encode_request::<E>(&format::decode("the request", request)?, true);
    let first = as_sent()?;
    for _ in 0..ENCODINGS {
        if as_sent()? != first {
            let advice = "use a `BTreeMap` instead of a flattened `HashMap`";
            return Err(format!(
                "the request's bytes vary, so a repeat under the same id would get `IdReused`: {advice}"
            ));
        }
    }
    Ok(())
}
