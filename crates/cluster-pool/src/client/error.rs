//! Why a client has no connection, or why its operation failed.
//!
//! [`ClientError`] comes from starting a client or getting a connection, and [`RetryError`] from a call with retries.
//! Applications decide by [`RetryError::fate`] whether to repeat a call, so it may say `NotSent` only if no handler can
//! have acted on the last attempt.

use std::net::SocketAddr;

use cluster_identity::PkiError;
use cluster_identity::internal::words::counted;
use cluster_transport::BindError;
use cluster_types::{Blame, Blamed, NodeId};

use super::retry::MaybeUnsent;
use crate::peer::Fate;
use crate::pool::PoolError;

/// Why a host could not be reached.
#[derive(Debug)]
#[non_exhaustive]
pub struct HostFailure {
    /// The host as given in the configuration.
    pub host: String,
    /// Its address.
    pub addr: SocketAddr,
    /// The cause.
    pub source: PoolError,
}

impl HostFailure {
    /// A host's failure, for a mock to return in a [`ClientError`].
    pub fn new(host: impl Into<String>, addr: SocketAddr, source: PoolError) -> Self {
        Self { host: host.into(), addr, source }
    }

    /// The cause as text, without the address that a failed dial would repeat.
    pub(super) fn words(&self) -> String {
        match &self.source {
            PoolError::Dial { source, .. } | PoolError::DialAt { source, .. } => source.chain(),
            other => other.to_string(),
        }
    }

    /// The cause with the host and its address in front, as far as it does not name them itself.
    fn in_full(&self) -> String {
        let (at, words) = (self.addr.to_string(), self.words());
        match self.host == at {
            true if words.contains(&at) => words,
            true => format!("{at}: {words}"),
            false => format!("{} ({at}): {words}", self.host),
        }
    }
}

/// Why there is no connection.
///
/// ```
/// use cluster_pool::client::ClientError;
/// use cluster_pool::identity::{Identity, Validity};
/// use cluster_pool::{Authority, ConnectionConfig, ConnectionManager, Role};
/// use std::time::Duration;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let now = std::time::UNIX_EPOCH.elapsed()?.as_secs();
/// let authority = Authority::generate("demo".parse()?, now)?;
/// let app = Identity { cluster: authority.cluster().clone(), role: Role::Client("app".parse()?) };
/// let credentials = authority.issue_identity(app, Validity::days(now, 1))?;
///
/// let mut config = ConnectionConfig::new(["127.0.0.1:1"]); // nobody is there
/// config.pool.dial_timeout = Duration::from_millis(200);
/// let manager = ConnectionManager::start(&credentials, config).await?;
/// match manager.get_connection().await {
///     Err(ClientError::AllFailed { failures }) => assert_eq!(failures[0].host, "127.0.0.1:1"),
///     other => panic!("{other:?}"),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The list of hosts is empty.
    #[error("the list of hosts is empty: give at least one, as NAME:PORT or ADDRESS:PORT")]
    NoHosts,
    /// None of the hosts has an address.
    #[error("none of the hosts can be found: {}", failures.join("; "))]
    NothingFound {
        /// Each host and its failure.
        failures: Vec<String>,
    },
    /// The source has no credentials.
    #[error("the initial credentials cannot be loaded")]
    Credentials {
        /// The cause.
        source: PkiError,
    },
    /// The credentials are not a client's.
    #[error("{identity} is not a client's identity: issue a certificate for cluster://CLUSTER/client/NAME")]
    NotAClient {
        /// The identity in them.
        identity: String,
    },
    /// A setting is invalid.
    #[error("invalid settings: {reason}")]
    Config {
        /// Which one, and why.
        reason: String,
    },
    /// No port can be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The operating system provides no randomness.
    #[error("the system has no randomness: {reason}")]
    Randomness {
        /// Its error message.
        reason: String,
    },
    /// No host could be reached. Safe to retry.
    #[error("no host can be reached: {}", all_of(failures))]
    AllFailed {
        /// Each host and its failure.
        failures: Vec<HostFailure>,
    },
    /// Only servers that are not among the followed members could be reached. Safe to retry.
    #[error(
        "no followed member can be reached: {}; the filter of `follow_members` has not admitted {}",
        all_of(failures),
        Vec::from_iter(left_out.iter().map(NodeId::as_str)).join(", ")
    )]
    NoneListed {
        /// The nodes that answer, but get no calls.
        left_out: Vec<NodeId>,
        /// Each other host and its failure.
        failures: Vec<HostFailure>,
    },
    /// The manager was closed.
    #[error("the manager was closed")]
    Closed,
    /// The [deadline](super::ConnectionConfig::deadline) passed before any host was reached. Safe to retry.
    #[error("no host was reached before the deadline: {}", all_of(failures))]
    Deadline {
        /// Each host and its last failure.
        failures: Vec<HostFailure>,
    },
}

fn all_of(failures: &[HostFailure]) -> String {
    if failures.is_empty() {
        return "none was tried".to_owned();
    }
    failures.iter().map(HostFailure::in_full).collect::<Vec<_>>().join("; ")
}

impl Blamed for ClientError {
    fn blame(&self) -> Blame {
        match self {
            Self::Credentials { source } => source.blame(),
            Self::NoHosts | Self::NotAClient { .. } | Self::Config { .. } | Self::Closed => Blame::CallerMisused,
            Self::NothingFound { .. }
            | Self::Bind(_)
            | Self::Randomness { .. }
            | Self::AllFailed { .. }
            | Self::NoneListed { .. }
            | Self::Deadline { .. } => Blame::EnvironmentFailed,
        }
    }
}

/// Why an operation failed despite all attempts.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RetryError<E> {
    /// There was no connection for the last attempt.
    #[error("no connection after {}{}", counted(.attempts, "attempt"), warning(*.earlier))]
    NoConnection {
        /// Attempts made.
        attempts: u32,
        /// Whether an attempt before the last may have had an effect.
        earlier: Fate,
        /// The cause.
        source: ClientError,
    },
    /// The last attempt failed.
    #[error("failed after {}{}", counted(.attempts, "attempt"), warning(*.earlier))]
    Operation {
        /// Attempts made.
        attempts: u32,
        /// Whether an attempt before the last may have had an effect.
        earlier: Fate,
        /// The error of the last attempt.
        source: E,
    },
    /// The [deadline](super::ConnectionConfig::deadline) passed during an attempt, which was cancelled and may have had
    /// an effect.
    #[error("the deadline passed during attempt {attempts}")]
    Deadline {
        /// Attempts made.
        attempts: u32,
    },
}

/// The cause speaks only of the last attempt, and may say that nothing was sent.
const fn warning(earlier: Fate) -> &'static str {
    if matches!(earlier, Fate::NotSent) { "" } else { ", of which an earlier one may have had an effect" }
}

impl<E: MaybeUnsent> RetryError<E> {
    /// Whether any attempt may have had an effect.
    pub fn fate(&self) -> Fate {
        match self {
            Self::NoConnection { earlier, .. } => *earlier,
            Self::Operation { earlier, source, .. } if source.is_unsent() => *earlier,
            Self::Operation { .. } | Self::Deadline { .. } => Fate::MaybeDelivered,
        }
    }

    /// Whether the host of the last attempt has no handler for the call: see
    /// [`PeerError::is_unsupported`](crate::peer::PeerError::is_unsupported).
    pub fn is_unsupported(&self) -> bool {
        matches!(self, Self::Operation { source, .. } if source.has_no_handler())
    }
}
