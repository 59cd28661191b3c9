//! Which limit made a server refuse as full. [`Refusal::Full`](super::Refusal::Full) has no field for it, so it is
//! passed beside the error, and sent in the refusal's text, which versions up to 0.6 ignore.
//!
//! The pool's admission, in `pool/tasks/accept.rs`, sets a [`LimitReached`] when it gets no permit, and chooses the
//! limit by the link's class and by whether the peer is a client. Once that is set, the refusal is sent as full,
//! whatever the error. `encode` and `decode`, in `codec`, carry the setting's name as its text. The server logs that
//! name, and a client's error shows it as the setting to raise.
//!
//! The texts are compared exactly, and must not change. A new limit must also be listed in `of_setting`. A dialler that
//! does not know a text still sees the refusal as full, without a limit. `docs/dev/wire.md` lists the texts.

use std::sync::OnceLock;

/// Set during one hello, if it is refused at a known limit.
pub(crate) type LimitReached = OnceLock<ConnectionLimit>;

/// A limit on a pool's data connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionLimit {
    /// All data connections of the pool.
    Total,
    /// Those with one member.
    PerPeer,
    /// Those of all processes that present one client certificate.
    PerClient,
    /// The connections for large transfers with one member.
    BulkPerPeer,
}

impl ConnectionLimit {
    /// The name of the field of `PoolConfig`, after `[pool]`. This is also its form on the wire.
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
