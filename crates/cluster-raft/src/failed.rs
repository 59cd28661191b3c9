//! Why another member did not answer.

use cluster_manager::pool::transport::{CloseCode, stream_code};
use cluster_manager::{MessageError, PeerError};

use crate::RaftId;
use crate::encoding::FormatError;
use crate::hearing::Unheard;
use crate::wire::Unreadable;

/// How a member begins its refusal of a request that it cannot read, since version 0.2.0.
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
    Stream(#[from] std::io::Error),
    #[error("{UNDECODABLE}: {0}")]
    Unreadable(#[from] Unreadable),
    #[error("it cannot be encoded: {0}")]
    Unwritten(#[from] FormatError),
    #[error("the network works, but the types of the two nodes do not fit, or the other one needs an upgrade: {0}")]
    Types(Box<Self>),
}

impl Failed {
    /// Whether this node could not write the request in its format, or the other one could not read it.
    pub(crate) fn is_of_the_format(&self) -> bool {
        match self {
            Self::Unwritten(_) => true,
            Self::Message(MessageError::Peer(PeerError::Refused { words, .. })) => words.starts_with(UNDECODABLE),
            Self::Stream(error) => stream_code(error) == Some(CloseCode::PROTOCOL),
            _ => false,
        }
    }
}
