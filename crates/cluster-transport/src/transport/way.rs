//! How the packets of a connection reach the peer.

/// The route that packets take.
///
/// ```
/// use cluster_transport::{Connection, PathStats, Way};
///
/// /// Describes a connection that does not go over UDP from the usual port.
/// fn detour(connection: &dyn Connection) -> Option<String> {
///     let (way, PathStats { sent, lost, .. }) = (connection.way(), connection.path().unwrap_or_default());
///     (way != Way::Usual).then(|| format!("by {}: {lost} of {sent} packets are lost", way.as_str()))
/// }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
#[doc(alias = "transport")]
pub enum Way {
    /// Over UDP, from the port that other nodes know.
    #[default]
    Usual,
    /// Over UDP, from a separate port, because packets between the usual port and the peer's are dropped on the way.
    OtherPort,
    /// Over TCP, because UDP does not get through. When it does again, the connection returns to UDP.
    Tcp,
}

impl Way {
    /// The word used in events and JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Usual => "usual",
            Self::OtherPort => "other_port",
            Self::Tcp => "tcp",
        }
    }
}
