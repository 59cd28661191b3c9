//! An entity as the server sees it: a trait object that takes bytes and returns bytes.
//!
//! This type erasure is why the server is compiled once, and not for each entity type. Keep type parameters out of this
//! interface. `runner` implements it for every `Entity`.
//!
//! A *request* has a caller that waits for the reply. A *message* was left by a handler, is stored, and is tried again
//! after a failure. Both are an `Entity::Request`.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use cluster_manager::HandlerError;
use futures_util::future::BoxFuture;

use super::turn::TurnActions;
use crate::encoding::record::StoredState;
use crate::encoding::unknown_fields::Entry;
use crate::wire::Refusal;

/// The most characters of an error that are passed on.
const REASON_LEN_MAX: usize = 1_000;

/// No method panics, even if the user's code does.
pub(crate) trait ErasedEntity: Send + Sync {
    /// Runs the handler once, within its timeout.
    fn run<'a>(&'a self, input: Input<'a>) -> BoxFuture<'a, Result<Output, RunError>>;

    /// Fails if the state cannot be decoded. A state of a later version passes, since its reader may have that version.
    fn check_state(&self, state: &StoredState) -> Result<(), RunError>;

    /// Whether a request keeps its bytes when it is decoded and encoded again, without the fields that an
    /// `UnknownFields` holds. Only such a request is accepted from a caller with a later `Entity::VERSION`.
    fn reads_all_of(&self, request: &[u8]) -> bool;

    /// Encodes a state that an operator has written as JSON, as this program would store it.
    fn operator_state(&self, json: &str) -> Result<Bytes, String>;

    /// Encodes a request that an operator has written as JSON. It is `None` if the entity does not allow it.
    fn operator_request(&self, json: &str) -> Result<Option<OperatorRequest>, String>;
}

pub(crate) struct OperatorRequest {
    pub(crate) bytes: Bytes,
    /// The fields that this program writes but never reads, as for any caller's request.
    pub(crate) unread: BTreeSet<u32>,
}

/// What a handler is run for. A message's attempts count from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Request,
    Message { attempt: u32 },
}

pub(crate) struct Input<'a> {
    pub(crate) group: &'a Arc<str>,
    pub(crate) key: &'a str,
    /// The id of the request or the message.
    pub(crate) id: &'a Bytes,
    pub(crate) state: StoredState,
    pub(crate) request: &'a [u8],
    /// Whether a later release may read this field of the request. If this program would ignore a value in such a
    /// field, the run ends with `NotYet`.
    pub(crate) may_be_newer: &'a (dyn Fn(Entry) -> bool + Sync),
    pub(crate) now: SystemTime,
    pub(crate) cause: Cause,
}

pub(crate) struct Output {
    /// The reply is empty for a message.
    pub(crate) reply: Bytes,
    pub(crate) state: StateChange,
    /// The messages, cancellations and removal that must be committed with the state.
    pub(crate) actions: TurnActions,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum StateChange {
    #[default]
    Keep,
    /// The new value, in MessagePack.
    Write(Bytes),
    Delete,
}

/// Why a run has changed nothing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    /// The handler has refused on purpose, with `HandlerError::Rejected`.
    #[error("{0}")]
    Rejected(String),
    /// The handler has returned `HandlerError::Overloaded`.
    #[error("{0}")]
    Overloaded(String),
    /// The handler has failed, panicked or timed out, or a value is too large or cannot be encoded or decoded.
    #[error("{0}")]
    Failed(String),
    /// The run needs a newer program, or a group that the store does not have yet. A message uses no attempt for this.
    #[error("{0}")]
    NotYet(String),
}

pub(crate) fn truncated(reason: &str) -> String {
    reason.chars().take(REASON_LEN_MAX).collect()
}

impl RunError {
    pub(super) fn failed(reason: String) -> Self {
        Self::Failed(truncated(&reason))
    }

    pub(super) fn panicked(payload: Box<dyn Any + Send>) -> Self {
        let literal = payload.downcast_ref::<&str>().copied();
        let reason = literal.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
        Self::failed(format!("the handler panicked: {}", reason.unwrap_or("no message")))
    }
}

impl From<HandlerError> for RunError {
    fn from(error: HandlerError) -> Self {
        match error {
            HandlerError::Rejected(reason) => Self::Rejected(truncated(&reason)),
            HandlerError::Overloaded(reason) => Self::Overloaded(truncated(&reason)),
            HandlerError::Failed(reason) => Self::failed(format!("the handler failed: {reason}")),
            other => Self::failed(format!("the handler failed: {other}")),
        }
    }
}

impl From<RunError> for Refusal {
    fn from(error: RunError) -> Self {
        match error {
            RunError::Rejected(reason) => Self::Rejected(reason),
            RunError::Overloaded(reason) => Self::Full(reason),
            RunError::Failed(reason) => Self::Failed(reason),
            RunError::NotYet(reason) => Self::Again(reason),
        }
    }
}
