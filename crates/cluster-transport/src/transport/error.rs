//! Why connecting fails, and why connections and streams end.

use std::net::SocketAddr;
use std::{fmt, io};

use cluster_types::{Blame, Blamed};

use super::CloseCode;
use super::token_refusal::TokenRefusal;

/// Why a connection ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectionError {
    /// This side closed it.
    #[error("closed by this node: {code}")]
    ClosedHere {
        /// The code given.
        code: CloseCode,
    },
    /// The other side closed it.
    #[error("closed by the peer: {code}")]
    ClosedByPeer {
        /// The code it gave.
        code: CloseCode,
    },
    /// The other side has no state for this connection: it has probably restarted. Connect again.
    #[error("reset: the peer no longer knows this connection")]
    Reset,
    /// The other side gave up the connection before it was established. Connect again later.
    #[error(
        "the peer abandoned the connection before it was established: it is shutting down, or has no capacity for this node"
    )]
    GivenUp,
    /// Nothing was received for the idle timeout. Connect again.
    #[error("nothing was heard from the peer within the idle timeout")]
    TimedOut,
    /// A certificate was refused; a dialler may learn this only after its handshake. Retrying does not help.
    #[error("{}", refusal_text(*.side, *.fault, .detail))]
    Certificate {
        /// The side that refused it.
        side: Side,
        /// What is wrong with the other side's certificate.
        fault: CertificateFault,
        /// The verifier's message.
        detail: String,
    },
    /// The two sides have no protocol in common.
    #[error("the peer speaks no protocol that this node does: {detail}")]
    Incompatible {
        /// The transport's message.
        detail: String,
    },
    /// One side broke the transport's rules.
    #[error("the transport failed: {detail}")]
    Transport {
        /// The transport's message.
        detail: String,
    },
}

impl Blamed for ConnectionError {
    fn blame(&self) -> Blame {
        match self {
            Self::ClosedHere { .. } | Self::Certificate { side: Side::Peer, .. } => Blame::CallerMisused,
            Self::Incompatible { .. } => Blame::PeerIncompatible,
            Self::Certificate { side: Side::Here, .. } | Self::Transport { .. } => Blame::PeerMisbehaved,
            Self::ClosedByPeer { .. } | Self::GivenUp | Self::Reset | Self::TimedOut => Blame::EnvironmentFailed,
        }
    }
}

/// The side of a handshake that refused the other's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// This side.
    Here,
    /// The other side.
    Peer,
}

/// What is wrong with a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum CertificateFault {
    /// It has expired.
    Expired,
    /// It is not valid yet.
    NotYetValid,
    /// It was signed by another authority, or by itself.
    OtherAuthority,
    /// The other side presented none.
    Missing,
    /// It was revoked.
    Revoked,
    /// It carries no identity of this cluster.
    WrongIdentity,
    /// Anything else.
    Invalid,
    /// It comes from a token that the other side does not have, or has under another cluster name.
    OtherToken,
}

impl fmt::Display for CertificateFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "has expired: issue a new one or, with a token, compare the clocks",
            Self::NotYetValid => "is not valid yet: compare the clocks",
            Self::OtherAuthority => "was signed by another authority: it belongs to another cluster, or to none",
            Self::Missing => "is missing: every member must show one",
            Self::Revoked => "was revoked",
            Self::WrongIdentity => "carries no identity of this cluster",
            Self::Invalid => "is invalid",
            Self::OtherToken => "comes from a wrong token: give both nodes the same token and cluster name",
        })
    }
}

/// Why a connection could not be made.
///
/// ```
/// use cluster_transport::{CertificateFault, ConnectError, ConnectionError, Side};
///
/// /// Whether this node needs another certificate.
/// fn wants_renewal(error: &ConnectError) -> bool {
///     let ConnectError::Handshake { source: ConnectionError::Certificate { side, fault, .. }, .. } = error else {
///         return false;
///     };
///     (*side, *fault) == (Side::Peer, CertificateFault::Expired)
/// }
///
/// let (side, fault) = (Side::Peer, CertificateFault::Expired);
/// let source = ConnectionError::Certificate { side, fault, detail: String::new() };
/// assert_eq!(source.to_string(), "the peer refused this node's certificate: it has expired: issue a new one or, with a token, compare the clocks");
/// assert!(wants_renewal(&ConnectError::Handshake { addr: "10.0.0.2:7946".parse()?, source }));
/// assert!(!wants_renewal(&ConnectError::ShuttingDown));
/// # Ok::<(), std::net::AddrParseError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// Nothing answered in time. Safe to retry.
    #[error("no answer from {addr}: it is down, unreachable, or drops what this node sends")]
    NoAnswer {
        /// The address dialled.
        addr: SocketAddr,
    },
    /// The address cannot be dialled at all.
    #[error("{addr} cannot be dialled: {reason}")]
    BadAddress {
        /// The address given.
        addr: SocketAddr,
        /// Why not.
        reason: String,
    },
    /// The address is an IPv6 address, and this node is bound to an IPv4 address.
    #[error(
        "{addr} is an IPv6 address, but this node is bound to {own}: bind one of the two to [::], which is dual-stack"
    )]
    NoCommonFamily {
        /// The address given.
        addr: SocketAddr,
        /// The address that this node is bound to.
        own: SocketAddr,
    },
    /// The handshake failed: a certificate was refused, the protocols differ, or the peer ended it.
    #[error("the handshake with {addr} failed")]
    Handshake {
        /// The address of the peer.
        addr: SocketAddr,
        /// Why.
        source: ConnectionError,
    },
    /// This side is shutting down.
    #[error("this node is shutting down")]
    ShuttingDown,
}

fn refusal_text(side: Side, fault: CertificateFault, detail: &str) -> String {
    if let Some(refusal) = TokenRefusal::parse(detail).filter(|_| fault == CertificateFault::OtherToken) {
        return refusal.in_words(side);
    }
    let detail = if detail.is_empty() { String::new() } else { format!(" ({detail})") };
    match side {
        Side::Here => format!("the peer's certificate {fault}{detail}"),
        Side::Peer => format!("the peer refused this node's certificate: it {fault}{detail}"),
    }
}

impl Blamed for ConnectError {
    fn blame(&self) -> Blame {
        match self {
            Self::NoAnswer { .. } | Self::NoCommonFamily { .. } => Blame::EnvironmentFailed,
            Self::BadAddress { .. } | Self::ShuttingDown => Blame::CallerMisused,
            Self::Handshake { source, .. } => source.blame(),
        }
    }
}

/// Why the other side ended a stream, while the connection goes on. Travels inside an [`io::Error`]; read it with
/// [`stream_code`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the peer ended the stream: {0}")]
pub struct StreamEnded(pub CloseCode);

impl From<StreamEnded> for io::Error {
    fn from(ended: StreamEnded) -> Self {
        Self::new(io::ErrorKind::ConnectionReset, ended)
    }
}

/// The code with which the other side ended a stream; `None` if the whole connection has ended or the error is
/// something else.
#[must_use]
pub fn stream_code(error: &io::Error) -> Option<CloseCode> {
    error.get_ref()?.downcast_ref::<StreamEnded>().map(|ended| ended.0)
}
