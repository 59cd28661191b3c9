//! Why a typed or streaming call failed.
//!
//! A client retries by [`CallError::fate`], through [`MaybeUnsent`]. So a new variant may count as not sent only if no
//! handler can have acted on the call.
//!
//! A client never retries an error whose blame is `CallerMisused`, whatever its fate.

use std::io;

use cluster_transport::transport::{CloseCode, stream_code};
use cluster_types::{Blame, Blamed};

use super::ITEM_LEN_MAX;
use crate::client::{ClientError, MaybeUnsent};
use crate::handler::traits::HandlerError;
use crate::peer::{Fate, PeerError, Rejected};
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
    /// The handler failed part-way through.
    #[error("the remote handler failed: {0}")]
    Failed(String),
    /// The link or the stream ended before the outcome was known.
    #[error("the call was interrupted: {0}")]
    CutShort(String),
    /// The call's deadline has passed.
    #[error("its deadline has passed")]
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
    /// A client that is called as a [`Requester`](crate::calls::traits::Requester) has no connection to any host.
    #[error(transparent)]
    NoConnection(Box<ClientError>),
}

impl CallError {
    /// What is known about the call: whether the other side may have acted on it.
    #[must_use]
    pub const fn fate(&self) -> Fate {
        match self {
            Self::Peer(error) => error.fate(),
            Self::Refused(_) | Self::NotQueued(_) | Self::NoConnection(_) => Fate::NotSent,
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
}

impl Blamed for CallError {
    fn blame(&self) -> Blame {
        match self {
            Self::Peer(error) => error.blame(),
            Self::Typed(error) => error.blame(),
            Self::NotQueued(rejected) => rejected.blame(),
            Self::NoConnection(error) => error.blame(),
            Self::TooLong { .. } => Blame::CallerMisused,
            Self::Failed(_) => Blame::PeerMisbehaved,
            Self::Refused(_) | Self::CutShort(_) | Self::Late => Blame::EnvironmentFailed,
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
}

/// For a handler that makes calls of its own and has one fail. The handler may already have done part of its work.
impl From<CallError> for HandlerError {
    fn from(error: CallError) -> Self {
        Self::failed(error.to_string())
    }
}

/// Translates the error of a call's stream, by the code with which the other side has ended it. `name` is that of the
/// call. The router sends `UNSUPPORTED` and `ONLY_MEMBERS`, and a node that shuts down `DRAINING`, before any handler
/// runs, so these are refusals. There is no code if the whole link has ended, or the error has another cause.
pub(super) fn cut_short(name: &str, error: io::Error) -> CallError {
    match stream_code(&error) {
        Some(CloseCode::DEADLINE) => CallError::Late,
        Some(CloseCode::UNSUPPORTED) => CallError::Refused(format!("{NO_HANDLER} {name}")),
        Some(code @ CloseCode::ONLY_MEMBERS) => CallError::Refused(code.to_string()),
        Some(CloseCode::DRAINING) => CallError::Refused("the peer is shutting down".into()),
        Some(code) => CallError::CutShort(code.to_string()),
        None => CallError::CutShort(error.to_string()),
    }
}
