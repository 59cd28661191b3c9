//! Which limit made a server refuse as full. The server logs its name, and the dialler's error shows it as the setting
//! to raise.
//!
//! The name travels as the refusal's text and is compared exactly, so it must not change. A new limit must also be
//! listed in `of_setting`. A dialler that does not know a text still sees the refusal as full, without a limit.

/// A limit on a pool's data connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConnectionLimit {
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
    #[must_use]
    pub const fn setting(self) -> &'static str {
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

/// The end of the dialler's error message.
pub(super) fn in_words(limit: Option<ConnectionLimit>) -> String {
    match limit {
        Some(limit @ ConnectionLimit::PerClient) => {
            format!(" `{}`, which counts all processes with this certificate", limit.setting())
        }
        Some(limit) => format!(" `{}`", limit.setting()),
        None => String::new(),
    }
}
