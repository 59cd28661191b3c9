//! Why a dial or a call to the pool failed. A [`DialError`] describes one attempt, and is shared by all callers that
//! waited for it. A [`PoolError`] is what one caller gets. `Blamed` says whose fault each is.
//!
//! Callers base their retries on the promises in the comments, such as "nothing was sent". A new variant needs an arm
//! in `blame`.
//!
//! `CallerMisused` blames this side's application, which here includes a call beyond the pool's limits or after its
//! shutdown.
//!
//! The pool never returns [`PoolError::NotAMember`] itself: `cluster-manager` does, before it asks the pool.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_transport::{ConnectError, ConnectionError, Side, Silence};
use cluster_types::{Blame, Blamed, NodeId};

use crate::wire::hello::HelloError;

/// Why a dial produced no link.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DialError {
    /// No connection could be made.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The connection was made, but the hello failed.
    #[error(transparent)]
    Hello(#[from] HelloError),
    /// No link in time. Safe to retry.
    #[error("no link to {addr} within {timeout:?}: {}", why(*.silence))]
    Timeout {
        /// The address dialled.
        addr: SocketAddr,
        /// How long the dial was allowed to take.
        timeout: Duration,
        /// What a further check found out. Made only when joining through an address.
        silence: Option<Silence>,
    },
    /// This side already has all the connections that it may have to the node that answered at an address. A refusal by
    /// a peer that is full is a [`Hello`](Self::Hello) error instead.
    #[error("{current} of {max} connections to the peer at that address are in use")]
    Full {
        /// Connections in use.
        current: usize,
        /// Connections allowed.
        max: usize,
    },
    /// The pool is closing.
    #[error("this node is shutting down")]
    Closing,
}

/// The end of a timeout's message: the cause that was found, or else the usual ones.
fn why(silence: Option<Silence>) -> String {
    silence
        .map_or_else(|| "it is down, unreachable, or drops what this node sends".to_owned(), |found| found.to_string())
}

impl Blamed for DialError {
    fn blame(&self) -> Blame {
        match self {
            Self::Connect(e) => e.blame(),
            Self::Hello(e) => e.blame(),
            Self::Timeout { .. } => Blame::EnvironmentFailed,
            Self::Closing | Self::Full { .. } => Blame::CallerMisused,
        }
    }
}

impl DialError {
    /// Whether the peer has refused this node's certificate. The pool remembers that for `take_certificate_refused`.
    pub(super) const fn refuses_own_certificate(&self) -> bool {
        // `Side::Peer` is the side that refused. The refusal may arrive in the handshake, or only during the hello.
        matches!(
            self,
            Self::Connect(ConnectError::Handshake { source, .. }) | Self::Hello(HelloError::Connection(source))
                if matches!(source, ConnectionError::Certificate { side: Side::Peer, .. })
        )
    }

    /// This error and all its causes, in one line.
    #[must_use]
    pub fn chain(&self) -> String {
        let mut text = self.to_string();
        let mut cause = std::error::Error::source(self);
        while let Some(error) = cause {
            text = format!("{text}: {error}");
            cause = error.source();
        }
        text
    }
}

/// Why the pool returned no link.
///
/// ```
/// use cluster_pool::hello::HelloError;
/// use cluster_pool::pool::{DialError, PoolError};
/// use std::sync::Arc;
///
/// fn advice(error: &PoolError) -> &'static str {
///     let (PoolError::Dial { source, .. } | PoolError::DialAt { source, .. }) = error else {
///         return "nobody was dialled: try again later";
///     };
///     match &**source {
///         DialError::Hello(HelloError::NameTaken { .. }) => "two processes have one name: stop one of them",
///         DialError::Hello(HelloError::Draining | HelloError::Full { .. }) => "ask another node",
///         DialError::Connect(_) | DialError::Timeout { .. } => "look at the network",
///         _ => "read what it says",
///     }
/// }
///
/// let source = Arc::new(DialError::Hello(HelloError::Draining));
/// let error = PoolError::DialAt { addr: "10.0.0.2:7946".parse()?, source };
/// assert_eq!(advice(&error), "ask another node");
/// # Ok::<(), std::net::AddrParseError>(())
/// ```
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum PoolError {
    /// The peer could not be dialled; nothing was sent. Safe to retry.
    #[error("no link to {node} at {addr}")]
    Dial {
        /// The peer.
        node: NodeId,
        /// The address tried.
        addr: SocketAddr,
        /// Why; shared by all callers that waited for the same dial.
        source: Arc<DialError>,
    },
    /// No node could be reached at an address; nothing was sent. Safe to retry.
    #[error("no link to {addr}")]
    DialAt {
        /// The address tried.
        addr: SocketAddr,
        /// Why; shared by all callers that waited for the same dial.
        source: Arc<DialError>,
    },
    /// The limit of connections, to this peer or in all, is reached, and none is idle; nothing was sent. Safe to retry
    /// later.
    #[error("the pool is full: {current} of {max} connections are in use")]
    PoolFull {
        /// Connections in use.
        current: usize,
        /// Connections allowed.
        max: usize,
    },
    /// No live member has that name; nothing was sent.
    #[error("{node} is not a live member of the cluster")]
    NotAMember {
        /// The name.
        node: NodeId,
    },
    /// The pool is closing.
    #[error("the pool is closing")]
    Closing,
}

impl Blamed for PoolError {
    fn blame(&self) -> Blame {
        match self {
            Self::Dial { source, .. } | Self::DialAt { source, .. } => source.blame(),
            Self::NotAMember { .. } | Self::Closing | Self::PoolFull { .. } => Blame::CallerMisused,
        }
    }
}
