//! Why a typed or streaming call failed.
//!
//! A client retries by [`CallError::fate`], through [`MaybeUnsent`]. So a new variant may count as not sent only if no
//! handler can have acted on the call.
//!
//! A client never retries an error whose blame is `CallerMisused`, whatever its fate.

use std::io;

use cluster_identity::internal::display_chain;
use cluster_transport::{CloseCode, stream_code};
use cluster_types::{Blame, Blamed};

use super::ITEM_LEN_MAX;
use crate::client::{ClientError, MaybeUnsent, RetryError};
use crate::handler::traits::HandlerError;
use crate::message::means_unhandled;
use crate::peer::{Fate, PeerError, RejectReason, Rejected};
use crate::typed::TypedError;
use crate::wire::ONLY_MEMBERS;

/// How the reason begins for which a streaming call without a handler is refused.
const NO_HANDLER: &str = "the peer has no handler for";

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// A request failed, or no stream could be opened.
    #[error(transparent)]
    Peer(#[from] PeerError),
    /// The other side rejected the call before doing anything.
    ///
    /// [`Peer::ask`](crate::Peer::ask) reports a rejection as [`PeerError::Refused`] inside [`Self::Peer`] instead.
    #[error("the call was rejected: {0}")]
    Refused(String),
    /// The handler of a streaming call cannot decode its first item, and has done nothing.
    #[error("the call was rejected as a type mismatch: {0}")]
    Mismatch(String),
    /// The other side had no room for a streaming call, and has done nothing.
    #[error("the call was rejected as overloaded: {0}")]
    Overloaded(String),
    /// The handler of a streaming call has found an item too long or too deeply nested, and has done nothing.
    #[error("the call was rejected as too large: {0}")]
    TooLarge(String),
    /// The node is not a live member. Nothing was sent.
    #[error("the call was not sent: {0}")]
    Unreachable(String),
    /// The handler failed part-way through.
    #[error("the remote handler failed: {0}")]
    Failed(String),
    /// The link or the stream ended before the outcome was known.
    #[error("the call was interrupted: {0}")]
    CutShort(String),
    /// The call's deadline has passed.
    #[error("the call's deadline has passed")]
    Late,
    /// An item could not be encoded, or what was received could not be decoded.
    #[error(transparent)]
    Typed(#[from] TypedError),
    /// The item is too long: send it as several.
    #[error("the item is {len} bytes long: at most {ITEM_LEN_MAX} are allowed")]
    TooLong {
        /// Its length in bytes.
        len: usize,
    },
    /// A message was not queued, and is handed back.
    #[error(transparent)]
    NotQueued(Box<Rejected>),
    /// A client has no connection to any host.
    #[error(transparent)]
    NoConnection(Box<ClientError>),
}

impl CallError {
    /// What is known about the call: whether the other side may have acted on it.
    #[must_use]
    pub const fn fate(&self) -> Fate {
        match self {
            Self::Peer(error) => error.fate(),
            Self::Refused(_)
            | Self::Mismatch(_)
            | Self::Overloaded(_)
            | Self::TooLarge(_)
            | Self::Unreachable(_)
            | Self::NotQueued(_)
            | Self::NoConnection(_) => Fate::NotSent,
            // This includes `TooLong` and `Typed`: they may follow items that were sent, or be about the reply.
            _ => Fate::MaybeDelivered,
        }
    }

    /// Whether the other side has no handler for the call: see [`PeerError::is_unsupported`].
    #[must_use]
    pub fn is_unsupported(&self) -> bool {
        match self {
            Self::Peer(error) => error.is_unsupported(),
            // The README shows this variant with only its text, so it has no room for a code.
            Self::Refused(reason) => reason.starts_with(NO_HANDLER) || reason.starts_with(ONLY_MEMBERS),
            _ => false,
        }
    }

    /// Whether the two sides have different types for the call, so that calling that node again does not help.
    #[must_use]
    pub fn is_mismatch(&self) -> bool {
        match self {
            Self::Peer(error) => error.is_mismatch(),
            Self::Typed(error) => error.blame() == Blame::PeerIncompatible,
            other => matches!(other, Self::Mismatch(_)),
        }
    }

    /// Whether there was no room for the call, here or on the other side: see [`PeerError::is_overloaded`].
    #[must_use]
    pub const fn is_overloaded(&self) -> bool {
        match self {
            Self::Peer(error) => error.is_overloaded(),
            Self::NotQueued(rejected) => matches!(rejected.reason, RejectReason::Full { .. }),
            other => matches!(other, Self::Overloaded(_)),
        }
    }

    /// Whether the other side could not be reached, so that nothing was sent: see [`PeerError::is_unreachable`].
    #[must_use]
    pub const fn is_unreachable(&self) -> bool {
        match self {
            Self::Peer(error) => error.is_unreachable(),
            other => matches!(other, Self::Unreachable(_) | Self::NoConnection(_)),
        }
    }

    /// For a half that is used after the end of its call.
    pub(super) fn ended() -> Self {
        Self::CutShort("it has ended already".into())
    }

    /// A copy of the error that has ended a streaming call. The variants that cannot be cloned end none.
    pub(super) fn repeated(&self) -> Self {
        match self {
            Self::Refused(words) => Self::Refused(words.clone()),
            Self::Mismatch(words) => Self::Mismatch(words.clone()),
            Self::Overloaded(words) => Self::Overloaded(words.clone()),
            Self::TooLarge(words) => Self::TooLarge(words.clone()),
            Self::Failed(words) => Self::Failed(words.clone()),
            Self::CutShort(words) => Self::CutShort(words.clone()),
            Self::Late => Self::Late,
            Self::Typed(error) => Self::Typed(error.clone()),
            other => Self::CutShort(display_chain(other)),
        }
    }
}

impl RetryError<CallError> {
    /// [`CallError::is_mismatch`] of the last attempt.
    #[must_use]
    pub fn is_mismatch(&self) -> bool {
        matches!(self, Self::Operation { source, .. } if source.is_mismatch())
    }

    /// [`CallError::is_overloaded`] of the last attempt.
    #[must_use]
    pub const fn is_overloaded(&self) -> bool {
        matches!(self, Self::Operation { source, .. } if source.is_overloaded())
    }

    /// Whether the last attempt has reached no host.
    #[must_use]
    pub const fn is_unreachable(&self) -> bool {
        match self {
            Self::Operation { source, .. } => source.is_unreachable(),
            other => matches!(other, Self::NoConnection { .. }),
        }
    }
}

/// The error of the last attempt, unless its fate would hide that an earlier one may have had an effect.
impl From<RetryError<Self>> for CallError {
    fn from(error: RetryError<Self>) -> Self {
        match error {
            RetryError::Operation { source, earlier, .. } if earlier == Fate::NotSent || !source.is_unsent() => source,
            RetryError::NoConnection { source, earlier: Fate::NotSent, .. } => source.into(),
            RetryError::Deadline { .. } => Self::Late,
            other => Self::CutShort(display_chain(&other)),
        }
    }
}

impl From<ClientError> for CallError {
    fn from(error: ClientError) -> Self {
        Self::NoConnection(Box::new(error))
    }
}

impl Blamed for CallError {
    fn blame(&self) -> Blame {
        match self {
            Self::Peer(error) => error.blame(),
            Self::Typed(error) => error.blame(),
            Self::NotQueued(rejected) => rejected.blame(),
            Self::NoConnection(error) => error.blame(),
            Self::TooLong { .. } | Self::TooLarge(_) | Self::Unreachable(_) => Blame::CallerMisused,
            Self::Mismatch(_) => Blame::PeerIncompatible,
            Self::Failed(_) => Blame::PeerMisbehaved,
            Self::Refused(_) | Self::Overloaded(_) | Self::CutShort(_) | Self::Late => Blame::EnvironmentFailed,
        }
    }
}

impl MaybeUnsent for CallError {
    fn is_unsent(&self) -> bool {
        self.fate() == Fate::NotSent
    }

    fn is_callers_fault(&self) -> bool {
        self.blame() == Blame::CallerMisused
    }

    fn has_no_handler(&self) -> bool {
        self.is_unsupported()
    }

    fn is_unreadable(&self) -> bool {
        matches!(self, Self::Mismatch(_))
    }
}

/// For a handler that makes calls of its own and has one fail. The handler may already have done part of its work.
impl From<CallError> for HandlerError {
    fn from(error: CallError) -> Self {
        Self::failed(display_chain(&error))
    }
}

/// The same for a call through a client.
impl From<RetryError<CallError>> for HandlerError {
    fn from(error: RetryError<CallError>) -> Self {
        Self::failed(display_chain(&error))
    }
}

/// Translates the outcome that follows a handler's items.
pub(super) fn outcome(code: CloseCode, words: String) -> Result<(), CallError> {
    Err(match code {
        CloseCode::DONE => return Ok(()),
        CloseCode::FAILED => CallError::Failed(words),
        // A channel that is closed to clients has this code too.
        CloseCode::MISMATCH if !words.starts_with(ONLY_MEMBERS) => CallError::Mismatch(words),
        CloseCode::OVERLOADED => CallError::Overloaded(words),
        CloseCode::TOO_LARGE => CallError::TooLarge(words),
        _ if means_unhandled(code) => CallError::Refused(words),
        _ => CallError::Failed(format!("{words} ({code})")),
    })
}

/// Translates the error of a call's stream, by the code with which the other side has ended it. `name` is that of the
/// call. The router sends `UNSUPPORTED` and `ONLY_MEMBERS`, and a node that shuts down `DRAINING`, before any handler
/// runs, so these are refusals. There is no code if the whole link has ended, or the error has another cause.
pub(super) fn cut_short(name: &str, error: &io::Error) -> CallError {
    match stream_code(error) {
        Some(CloseCode::DEADLINE) => CallError::Late,
        Some(CloseCode::UNSUPPORTED) => CallError::Refused(format!("{NO_HANDLER} {name}")),
        Some(code @ CloseCode::ONLY_MEMBERS) => CallError::Refused(code.to_string()),
        Some(CloseCode::DRAINING) => CallError::Refused("the peer is shutting down".into()),
        Some(code) => CallError::CutShort(code.to_string()),
        None => CallError::CutShort(error.to_string()),
    }
}
