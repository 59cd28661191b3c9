//! Why another member did not answer.

use cluster_manager::MessageError;

use crate::RaftId;
use crate::hearing::Unheard;
use crate::wire::Unreadable;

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
    #[error("its message cannot be decoded: {0}")]
    Unreadable(#[from] Unreadable),
    #[error("it cannot be encoded: {0}")]
    Unwritten(#[from] postcard::Error),
}
