//! Why another member did not answer.

use cluster_manager::MessageError;
use cluster_manager::pool::peer::PeerError;
use cluster_manager::pool::transport::{CloseCode, stream_code};

use crate::RaftId;
use crate::encoding::FormatError;
use crate::hearing::Unheard;

/// How a member begins its refusal of a request that it cannot read. The sender goes by these words.
const UNDECODABLE: &str = "its message cannot be decoded";

/// Why there is no reply, or none that can be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failed {
    #[error(transparent)]
    Unheard(#[from] Unheard),
    #[error("{0:?} is not a valid member name")]
    NoName(RaftId),
    #[error(transparent)]
    Message(#[from] MessageError),
    #[error("it was cancelled")]
    Ended,
    #[error("its stream failed: {0}")]
    Stream(std::io::Error),
    #[error("{UNDECODABLE}: {0}")]
    Unreadable(Unreadable),
    #[error("it cannot be encoded: {0}")]
    Unwritten(FormatError),
    #[error("the network works, but the types of the two nodes do not fit, or the other one needs an upgrade: {0}")]
    Types(Box<Self>),
    #[error("its Raft has stopped: {0}")]
    Stopped(String),
}

/// Why a message cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error("it is empty")]
    Empty,
    #[error("unknown request kind {0}: the sender runs a newer version")]
    UnknownKind(u8),
    #[error("it is damaged, or uses a different type configuration: {0}")]
    Damaged(FormatError),
    #[error("it wants a snapshot of {len} bytes from byte {start} on")]
    Beyond { start: u64, len: u64 },
    #[error("the received snapshot does not match what was sent; restarting the transfer")]
    Changed,
    #[error("{speaker} claims to be another member")]
    NotItsVote { speaker: RaftId },
}

impl From<FormatError> for Unreadable {
    fn from(error: FormatError) -> Self {
        Self::Damaged(error)
    }
}

impl From<std::io::Error> for Failed {
    fn from(error: std::io::Error) -> Self {
        Self::Stream(error)
    }
}

impl From<Unreadable> for Failed {
    fn from(error: Unreadable) -> Self {
        Self::Unreadable(error)
    }
}

impl From<FormatError> for Failed {
    fn from(error: FormatError) -> Self {
        Self::Unwritten(error)
    }
}

impl Failed {
    /// Whether the other node does not know this kind of request.
    pub(crate) fn is_unknown(&self, kind: u8) -> bool {
        let unknown = format!("{UNDECODABLE}: unknown request kind {kind}:");
        matches!(self, Self::Message(MessageError::Peer(PeerError::Refused { words, .. })) if words.starts_with(&unknown))
    }

    pub(crate) const fn is_timeout(&self) -> bool {
        matches!(self, Self::Message(MessageError::Peer(PeerError::Timeout { .. })))
    }

    /// Whether the request may be sent again at once: it then waits for a new link.
    pub(crate) const fn is_of_the_link(&self) -> bool {
        matches!(self, Self::Message(MessageError::Peer(PeerError::LinkLost { .. })) | Self::Stream(_))
    }

    /// Whether this node could not write the request in its format, or the other one could not read it.
    pub(crate) fn is_of_the_format(&self) -> bool {
        match self {
            Self::Unwritten(_) => true,
            Self::Message(MessageError::Peer(PeerError::Refused { words, .. })) => words.starts_with(UNDECODABLE),
            Self::Stream(error) => matches!(stream_code(error), Some(CloseCode::PROTOCOL | CloseCode::MISMATCH)),
            _ => false,
        }
    }
}
