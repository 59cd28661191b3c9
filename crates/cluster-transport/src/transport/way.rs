//! How the packets of a connection reach the peer.

/// The route that packets take.
///
/// ```no_run
/// use cluster_pool::{ConnectionPool, LinkClass, PathStats, Way};
///
/// /// Prints the peers that are not reached over UDP from the usual port.
/// fn print_detours(pool: &ConnectionPool) {
///     for link in pool.links(LinkClass::Data).iter().filter(|link| link.way() != Way::Usual) {
///         let PathStats { sent, lost, .. } = link.path().unwrap_or_default();
///         println!("{} by {}: {lost} of {sent} packets are lost", link.node(), link.way().as_str());
///     }
/// }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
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
