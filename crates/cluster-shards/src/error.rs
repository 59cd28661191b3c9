//! Why a group cannot be used, or a request was not answered.

use std::time::Duration;

use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::shards::SHARDS_MAX;
use cluster_manager::types::{Blame, Blamed};
use cluster_manager::{ChannelTaken, Fate, HandlerError, MessageError};

/// An error of [`Shards`](crate::Shards). [`fate`](Self::fate) says whether a request may have been handled.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ShardError {
    /// The name of the group is invalid. This is its beginning.
    #[error("{0:?} cannot name a group of shards: a name has 1 to 64 bytes and no control characters")]
    Name(String),
    /// The number of shards is out of range.
    #[error("a group cannot have {0} shards: give it 1 to {SHARDS_MAX}, about ten for each member")]
    Count(u32),
    /// The group has no shard with this number.
    #[error("there is no shard {shard}: the group has {count}, numbered from 0")]
    NoSuchShard {
        /// The number that was given.
        shard: u32,
        /// The number of shards.
        count: u32,
    },
    /// This node serves the group already, or something else on the channel of its requests.
    #[error(transparent)]
    ChannelTaken(#[from] ChannelTaken),
    /// No owner took the request in time. It was not handled.
    #[error("shard {shard} of {group:?} was not served within {timeout:?}: {reason}")]
    Unavailable {
        /// The group.
        group: String,
        /// The shard.
        shard: u32,
        /// The caller's timeout.
        timeout: Duration,
        /// What this node knows of the cause.
        reason: String,
    },
    /// The owner refused the request, failed or did not answer, or this node has stopped.
    #[error(transparent)]
    Request(#[from] MessageError),
}

impl ShardError {
    /// Whether the request may have been handled. If not, it is safe to repeat.
    #[must_use]
    pub const fn fate(&self) -> Fate {
        if let Self::Request(error) = self { error.fate() } else { Fate::NotSent }
    }

    /// Whether the request was refused because it could not have been answered in time. Repeat it only after a pause.
    #[must_use]
    pub fn is_overloaded(&self) -> bool {
        matches!(self, Self::Request(error) if error.is_overloaded())
    }
}

impl Blamed for ShardError {
    fn blame(&self) -> Blame {
        match self {
            Self::Name(_) | Self::Count(_) | Self::NoSuchShard { .. } | Self::ChannelTaken(_) => Blame::CallerMisused,
            Self::Unavailable { .. } => Blame::EnvironmentFailed,
            Self::Request(error) => error.blame(),
        }
    }
}

impl From<ShardError> for HandlerError {
    fn from(error: ShardError) -> Self {
        Self::failed(display_chain(&error))
    }
}
