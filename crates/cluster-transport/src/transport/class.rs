//! What a connection is for.

use std::fmt;

/// The purpose of a connection. Probes must never share a congestion window with user data, and small requests must not
/// share flow-control credit with large transfers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LinkClass {
    /// For membership: datagrams and a few short streams.
    Control,
    /// For user data, shared by all users: many streams.
    Data,
    /// For one user alone, in addition to the shared one.
    Private,
    /// For one large transfer alone.
    Bulk,
}

impl LinkClass {
    /// The name used in logs and metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Control => "control",
            Self::Data => "data",
            Self::Private => "private",
            Self::Bulk => "bulk",
        }
    }
}

/// Whether all users of the peer share it.
pub const fn is_shared(class: LinkClass) -> bool {
    matches!(class, LinkClass::Control | LinkClass::Data)
}

impl fmt::Display for LinkClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
