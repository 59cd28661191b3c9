//! What a call asks of its host, which the table takes into account when it chooses one.

use crate::message::Channel;

/// What a call may need of its host's link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// It makes only requests on this channel. A link always has room for them.
    Requests(Channel),
    /// It is a request that only the preferred node may get, even while that node is avoided.
    Node,
    /// It is a streaming call on this channel, and so prefers a link that has a stream free.
    Call(Channel),
    /// It may open a stream to a handler, as each gRPC call does, and so prefers a link that has one free.
    Stream,
    /// It opens a stream to observe the cluster, which any member can serve, whether or not it is among those followed.
    Observation,
}

impl Need {
    pub(crate) const fn channel(self) -> Option<Channel> {
        match self {
            Self::Requests(channel) | Self::Call(channel) => Some(channel),
            Self::Node | Self::Stream | Self::Observation => None,
        }
    }
}
