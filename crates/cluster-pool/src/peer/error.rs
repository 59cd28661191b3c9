//! Why a peer could not do something, and what is known about the message or request.
//!
//! Callers decide on a retry by [`PeerError::fate`], so a new variant may count as not sent only if no handler can have
//! seen the request.
//!
//! The compiler asks for a new variant in `fate` and `blame`, but not in the `is_` methods, nor where
//! `client/connection.rs` judges a host by its errors.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_identity::internal::words::counted;
use cluster_transport::CloseCode;
use cluster_types::{Blame, Blamed, NodeId};

use super::config::PeerConfigError;
use crate::message::{HEADERS_LEN_MAX, HeadersTooLong, Message, NAME_LEN_MAX};
use crate::wire::frame::FrameError;

/// What is known about a request that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(alias = "delivery status")]
pub enum Fate {
    /// It was certainly not handled by the other side: safe to repeat.
    NotSent,
    /// It may have been handled: repeating it may do it twice.
    MaybeDelivered,
}

/// Why a peer could not be made, or a request failed.
///
/// ```
/// use cluster_pool::peer::PeerError;
/// use cluster_pool::transport::CloseCode;
/// use cluster_pool::types::Life;
/// use cluster_pool::{Channel, Fate, Own, Request, Router};
/// use std::time::Duration;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let router = Router::new(); // without handlers
/// let (node, _handling) = Own::new(&router, "a".parse()?, Life::new(0, 1));
/// let error = node.call(Request::new(Channel(1), "hello", Duration::from_secs(1))).await.unwrap_err();
/// assert!(matches!(error, PeerError::Refused { code: CloseCode::UNSUPPORTED, .. }));
/// assert_eq!(error.fate(), Fate::NotSent, "another node may be asked");
/// # Ok(())
/// # }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PeerError {
    /// No node can be at this address.
    #[error("{node} cannot be reached at {addr}: {reason}")]
    InvalidAddress {
        /// The peer.
        node: NodeId,
        /// The address.
        addr: SocketAddr,
        /// Why.
        reason: &'static str,
    },
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] PeerConfigError),
    /// The peer was closed by its owner, as a node does with members that have failed or left. Nothing was sent.
    #[error("{node} is closed as a peer: it has failed or left, or this node is stopping")]
    Closed {
        /// The peer.
        node: NodeId,
    },
    /// The body is too long. Nothing was sent: use a stream.
    #[error("a message of {len} bytes to {node}: at most {max} are allowed, use a stream for larger payloads")]
    TooLong {
        /// The peer.
        node: NodeId,
        /// Bytes of the body.
        len: usize,
        /// Bytes allowed.
        max: usize,
    },
    /// So many attempts to connect have failed that no more are made for a while. Nothing was sent.
    #[error("the circuit breaker is open, so {node} is not tried for {}: {} in a row failed, the last one because: {last}", in_words(*.retry_in), counted(.failures, "attempt"))]
    BreakerOpen {
        /// The peer.
        node: NodeId,
        /// Time until the next attempt, unless the peer is heard from before.
        retry_in: Duration,
        /// Consecutive failed attempts.
        failures: u32,
        /// Why the last one failed.
        last: String,
    },
    /// There was no link within the deadline, or no room on it. Nothing was sent.
    #[error("nothing could be sent to {node} within {timeout:?}: {last}")]
    NotConnected {
        /// The peer.
        node: NodeId,
        /// How long the caller waited.
        timeout: Duration,
        /// Why the last attempt to connect failed, or what the call was waiting for.
        last: String,
    },
    /// The maximum number of requests was in flight for as long as this one could wait. Nothing was sent.
    #[error("{max} requests to {node} were in flight for the whole {timeout:?}")]
    Busy {
        /// The peer.
        node: NodeId,
        /// How long the caller waited.
        timeout: Duration,
        /// The maximum number of requests in flight.
        max: usize,
    },
    /// No reply came before the deadline. If the request was sent, the other side stops it too.
    #[error("no reply from {node} within {timeout:?}")]
    Timeout {
        /// The peer.
        node: NodeId,
        /// How long the caller waited.
        timeout: Duration,
    },
    /// The link ended after the request was sent.
    #[error("the link to {node} ended before its reply")]
    LinkLost {
        /// The peer.
        node: NodeId,
        /// The error of the stream.
        source: FrameError,
    },
    /// The link ended before the request was sent.
    #[error("the link to {node} ended before the request was written")]
    Unwritten {
        /// The peer.
        node: NodeId,
        /// The cause.
        reason: String,
    },
    /// The request was refused before anything was done: by the receiver, or here because it is
    /// [overloaded](Self::is_overloaded).
    #[error("{} ({code}): {words}", refusal_of(.node, *.code))]
    Refused {
        /// The peer.
        node: NodeId,
        /// The code of the refusal.
        code: CloseCode,
        /// The receiver's reason.
        words: String,
    },
    /// The request was handled, but its reply is longer than one of the sides accepts.
    #[error("the reply from {node} is too long: {words}")]
    ReplyTooLong {
        /// The peer.
        node: NodeId,
        /// The reply's length, and the limit.
        words: String,
    },
    /// The receiver's handler failed.
    #[error("the handler of {node} failed: {words}")]
    HandlerFailed {
        /// The peer.
        node: NodeId,
        /// The handler's error message.
        words: String,
    },
    /// The answer is not a valid reply.
    #[error("{node} answered with something that is not a reply")]
    Malformed {
        /// The peer.
        node: NodeId,
        /// What is wrong with it.
        source: FrameError,
    },
    /// The headers, or one of their names, are too long. Nothing was sent.
    #[error("the call to {node} was not sent: {}", headers_too_long(*.len, *.name_len))]
    #[non_exhaustive]
    HeadersTooLong {
        /// The peer.
        node: NodeId,
        /// Bytes of all headers.
        len: usize,
        /// Bytes of the longest name.
        name_len: usize,
    },
}

impl HeadersTooLong {
    pub(crate) fn error(self, node: &NodeId) -> PeerError {
        PeerError::HeadersTooLong { node: node.clone(), len: self.len, name_len: self.name_len }
    }

    pub(crate) const fn reason(self) -> RejectReason {
        RejectReason::HeadersTooLong { len: self.len, name_len: self.name_len }
    }
}

fn headers_too_long(len: usize, name_len: usize) -> String {
    if name_len > NAME_LEN_MAX {
        format!("the name of a header has {name_len} bytes, at most {NAME_LEN_MAX} are allowed: shorten it")
    } else {
        format!("its headers have {len} bytes, at most {HEADERS_LEN_MAX} are allowed: put long values into the body")
    }
}

/// An overload may be that of this side.
fn refusal_of(node: &NodeId, code: CloseCode) -> String {
    if code == CloseCode::OVERLOADED {
        format!("no room for the request to {node}")
    } else {
        format!("{node} refused it")
    }
}

fn in_words(span: Duration) -> String {
    format!("{:.1} s", span.as_secs_f64())
}

impl PeerError {
    /// Whether the request may have been handled.
    #[must_use]
    pub const fn fate(&self) -> Fate {
        match self {
            Self::InvalidAddress { .. }
            | Self::Config(_)
            | Self::Closed { .. }
            | Self::TooLong { .. }
            | Self::HeadersTooLong { .. }
            | Self::BreakerOpen { .. }
            | Self::NotConnected { .. }
            | Self::Busy { .. }
            | Self::Unwritten { .. }
            | Self::Refused { .. } => Fate::NotSent,
            Self::Timeout { .. }
            | Self::LinkLost { .. }
            | Self::ReplyTooLong { .. }
            | Self::HandlerFailed { .. }
            | Self::Malformed { .. } => Fate::MaybeDelivered,
        }
    }
}

impl PeerError {
    /// Whether the peer could not be reached: another peer may do, or this one later. `false` if the peer itself
    /// answered with an error.
    #[must_use]
    pub const fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::Closed { .. } | Self::BreakerOpen { .. } | Self::NotConnected { .. } | Self::Unwritten { .. }
        )
    }

    /// Whether there was no room for the request, here or at the peer. It was not handled: retry it after a pause, or
    /// send it elsewhere.
    #[must_use]
    pub const fn is_overloaded(&self) -> bool {
        matches!(self, Self::Busy { .. } | Self::Refused { code: CloseCode::OVERLOADED, .. })
    }

    /// Whether the peer's handler expects another type, or another version of it: unlike after a handler's rejection,
    /// asking that peer again does not help.
    #[must_use]
    pub const fn is_mismatch(&self) -> bool {
        matches!(self, Self::Refused { code: CloseCode::MISMATCH, .. })
    }

    /// Whether the peer has no handler for the request, for example because it runs an older version of your program.
    /// For a client, a handler that is not [open to it](crate::Router::open_to_clients) counts as none. The request was
    /// not handled, and another peer may take it.
    #[must_use]
    pub const fn is_unsupported(&self) -> bool {
        matches!(self, Self::Refused { code: CloseCode::UNSUPPORTED, .. })
    }
}

impl Blamed for PeerError {
    fn blame(&self) -> Blame {
        match self {
            Self::Refused { code: CloseCode::MISMATCH, .. } => Blame::PeerIncompatible,
            // The application decides what it sends as one message or reply, on both sides.
            Self::InvalidAddress { .. }
            | Self::Config(_)
            | Self::Closed { .. }
            | Self::TooLong { .. }
            | Self::HeadersTooLong { .. }
            | Self::Refused { code: CloseCode::TOO_LARGE, .. }
            | Self::ReplyTooLong { .. } => Blame::CallerMisused,
            Self::BreakerOpen { .. }
            | Self::NotConnected { .. }
            | Self::Busy { .. }
            | Self::Timeout { .. }
            | Self::LinkLost { .. }
            | Self::Unwritten { .. }
            | Self::Refused { .. } => Blame::EnvironmentFailed,
            Self::HandlerFailed { .. } | Self::Malformed { .. } => Blame::PeerMisbehaved,
        }
    }
}

/// A message that was not queued, handed back.
///
/// ```
/// use cluster_pool::peer::{RejectReason, Rejected};
/// use cluster_pool::router::ReadLimits;
/// use cluster_pool::types::Life;
/// use cluster_pool::{Channel, Message, Own, Router};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let limits = ReadLimits::default().with_message_len_max(4);
/// let router = Router::builder().read_limits(limits).build()?;
/// let (node, _handling) = Own::new(&router, "a".parse()?, Life::new(0, 1));
/// let Rejected { reason, message, .. } = node.send(Message::new(Channel(1), "too long")).await.unwrap_err();
/// assert_eq!(reason, RejectReason::TooLong { len: 8, max: 4 });
/// assert_eq!(message.body, "too long");
/// # Ok(())
/// # }
/// ```
#[derive(Debug, thiserror::Error)]
#[error("the message to {node} was not accepted: {reason}")]
#[non_exhaustive]
pub struct Rejected {
    /// The peer.
    pub node: NodeId,
    /// Why.
    pub reason: RejectReason,
    /// The message as it was given.
    pub message: Message,
}

impl Rejected {
    /// A message that is handed back, for a mock to return.
    #[must_use]
    pub const fn new(node: NodeId, reason: RejectReason, message: Message) -> Self {
        Self { node, reason, message }
    }
}

/// Why a message was not queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RejectReason {
    /// The queue is full, and the [`Overflow`](super::Overflow) setting makes no room for this message. It also counts
    /// as full while an earlier sender waits for room, however little it holds.
    #[error("the queue is full: {len} messages ({bytes} bytes) are waiting")]
    Full {
        /// Messages in the queue, or those of the message's order key if that is at its own limit.
        len: usize,
        /// Their bytes.
        bytes: usize,
    },
    /// The message is too long: use a stream.
    #[error("it has {len} bytes, at most {max} are allowed: use a stream for larger payloads")]
    TooLong {
        /// Bytes of the body.
        len: usize,
        /// Bytes allowed.
        max: usize,
    },
    /// The peer was closed.
    #[error("it is closed as a peer: it has failed or left, or this node is stopping")]
    Closed,
    /// The headers, or one of their names, are too long.
    #[error("{}", headers_too_long(*.len, *.name_len))]
    #[non_exhaustive]
    HeadersTooLong {
        /// Bytes of all headers.
        len: usize,
        /// Bytes of the longest name.
        name_len: usize,
    },
}

impl Blamed for Rejected {
    fn blame(&self) -> Blame {
        match self.reason {
            RejectReason::Full { .. } => Blame::EnvironmentFailed,
            RejectReason::TooLong { .. } | RejectReason::HeadersTooLong { .. } | RejectReason::Closed => {
                Blame::CallerMisused
            }
        }
    }
}
