//! Which limit made a server refuse as full. [`Refusal::Full`](super::Refusal::Full) has no field for it, so it is
//! passed beside the error, and sent in the refusal's text, which versions up to 0.6 ignore.

use std::sync::OnceLock;

/// Set during one hello, if it is refused at a known limit.
pub(crate) type LimitReached = OnceLock<ConnectionLimit>;

/// A limit on a pool's data connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionLimit {
    Total,
    PerPeer,
    PerClient,
    BulkPerPeer,
}

impl ConnectionLimit {
    /// The setting's name, which is also its form on the wire.
    pub(crate) const fn setting(self) -> &'static str {
        match self {
            Self::Total => "[pool] max_total",
            Self::PerPeer => "[pool] max_per_peer",
            Self::PerClient => "[pool] max_per_client",
            Self::BulkPerPeer => "[pool] max_bulk_per_peer",
        }
    }

    pub(super) fn of_setting(text: &str) -> Option<Self> {
        [Self::Total, Self::PerPeer, Self::PerClient, Self::BulkPerPeer]
            .into_iter()
            .find(|limit| limit.setting() == text)
    }
}
