//! Why a node did not start, did not join, or did not reach a member.

use cluster_pool::identity::PkiError;
use cluster_pool::identity::internal::display_chain;
use cluster_pool::peer::{PeerError, Rejected};
use cluster_pool::transport::BindError;
use cluster_pool::{CallError, Fate, HandlerError, TypedError};
use cluster_types::{Blame, Blamed, IdError, MetadataError, NodeId};

use crate::config::InvalidConfig;
use crate::joining::address::AddressError;
use crate::joining::join::{JoinReport, SeedError, SeedOutcome};

/// Why a node did not start. No thread, socket or task is left behind.
///
/// ```
/// use cluster_manager::{Cluster, StartError};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let authority = Cluster::local_authority("demo")?;
/// let started = Cluster::local("a", &authority).bind("0.0.0.0:0".parse()?).start().await;
/// match started {
///     Err(StartError::NotDialable { addr }) => println!("nobody can dial {addr}: set `advertise`, too"),
///     Err(StartError::Bind(error)) => println!("take another port: {error:?}"),
///     Err(error) => return Err(error.into()),
///     Ok(_cluster) => unreachable!("others would be told to dial 0.0.0.0"),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A setting cannot work.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// The address cannot be bound, or the credentials cannot be used.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The credentials could not be loaded or issued.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The metadata is invalid.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    /// The first keys exceed a limit.
    #[error(transparent)]
    Keys(#[from] cluster_gossip::member_keys::KeyError),
    /// The credentials are not a member's.
    #[error("{identity} is not a member's identity: a client cannot be a node")]
    NotANode {
        /// The identity in the credentials.
        identity: String,
    },
    /// The advertised address cannot be dialled.
    #[error(
        "{addr} cannot be dialled by others: bound to every interface, a node must be told which address to advertise"
    )]
    NotDialable {
        /// The address.
        addr: std::net::SocketAddr,
    },
    /// The address to advertise cannot be found out.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// A seed is neither an address nor a name.
    #[error(transparent)]
    Seed(#[from] SeedError),
    /// The state file exists but cannot be read.
    #[error("the state file {} cannot be used ({})", .path.display(), remedy(.source.kind()))]
    State {
        /// Its path.
        path: std::path::PathBuf,
        /// The error of the system.
        source: std::io::Error,
    },
    /// The roster names this node, which has no [state file](crate::ClusterBuilder::state).
    #[error(
        "{node} is a voter, and could repeat fencing tokens without a state file: give it one on a persistent disk, with \
         `--state` or `ClusterBuilder::state`"
    )]
    NoStateFile {
        /// This node.
        node: NodeId,
    },
    /// The system refused a thread or a runtime.
    #[error("the I/O thread cannot be started")]
    Thread(#[source] std::io::Error),
}

/// A path that was meant for something else needs no repair.
fn remedy(kind: std::io::ErrorKind) -> &'static str {
    let is_misplaced = kind == std::io::ErrorKind::AlreadyExists;
    if is_misplaced { "give another path" } else { "repair it, or give another path" }
}

impl Blamed for StartError {
    fn blame(&self) -> Blame {
        match self {
            Self::Config(e) => e.blame(),
            Self::Pki(e) => e.blame(),
            Self::Metadata(e) => e.blame(),
            Self::Keys(e) => e.blame(),
            Self::Bind(_) | Self::Thread(_) | Self::State { .. } => Blame::EnvironmentFailed,
            Self::NotANode { .. }
            | Self::NoStateFile { .. }
            | Self::NotDialable { .. }
            | Self::Address(_)
            | Self::Seed(_) => Blame::CallerMisused,
        }
    }
}

/// Why a node did not join.
///
/// Some failures pass by themselves; others last until someone changes something:
///
/// ```
/// use cluster_manager::membership::{JoinReport, SeedFailure, SeedOutcome};
/// use cluster_manager::types::JoinFailure;
/// use cluster_manager::{Cluster, JoinError};
///
/// fn may_pass(report: &JoinReport) -> bool {
///     report.seeds.iter().any(|(_seed, outcome)| match outcome {
///         SeedOutcome::Failed(SeedFailure { failure, .. }) => {
///             !matches!(failure, JoinFailure::Certificate | JoinFailure::OtherCluster | JoinFailure::Version)
///         }
///         _ => true,
///     })
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let production = Cluster::local("a", &Cluster::local_authority("production")?).start().await?;
/// let test = Cluster::local("b", &Cluster::local_authority("test")?).start().await?;
/// match test.join([production.local_addr()]).await {
///     Err(JoinError::AllFailed { report }) => assert!(!may_pass(&report), "it is another cluster for good"),
///     other => panic!("{other:?}"),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
    /// No seed accepted the node. Safe to retry.
    #[error("no seed let this node in: {}", reasons(.report))]
    AllFailed {
        /// Each seed, with the reason.
        report: JoinReport,
    },
    /// The node is shutting down, or has lost its name.
    #[error("this node is shutting down")]
    ShuttingDown,
    /// Another live process had this node's name first. Only from [`ready`](crate::Cluster::ready); end this node.
    #[error("another live process at {holder} has this node's name: stop that one, or give this one another name")]
    NameTaken {
        /// The address of that process.
        holder: std::net::SocketAddr,
    },
}

/// Why a member was not reached.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MessageError {
    /// No live member has that name. Nothing was sent.
    #[error("{node} is not a live member of the cluster")]
    NotAMember {
        /// The name.
        node: NodeId,
    },
    /// The text is not a valid name. Nothing was sent.
    #[error(transparent)]
    InvalidName(#[from] IdError),
    /// The name is this node's own, and a [`Peer`](cluster_pool::Peer) was requested. Messages, requests and streams to the
    /// node itself work without one. Nothing was sent.
    #[error("the target is this node, which has no link to itself")]
    Myself,
    /// The node is shutting down. Nothing was sent.
    #[error("this node is shutting down")]
    ShuttingDown,
    /// The message was not accepted; this returns it.
    #[error(transparent)]
    Rejected(#[from] Box<Rejected>),
    /// The value cannot be encoded. Nothing was sent.
    #[error(transparent)]
    Typed(#[from] TypedError),
    /// The member answered, but the reply cannot be decoded.
    #[error("the reply of {node} cannot be decoded")]
    Unreadable {
        /// The member.
        node: NodeId,
        /// Why the reply cannot be decoded.
        source: TypedError,
    },
    /// The request failed, or the peer could not be created.
    #[error(transparent)]
    Peer(#[from] PeerError),
    /// A request of a [quorum call](crate::calls::QuorumCaller) was cancelled after the call had returned. It may have been
    /// handled.
    #[error(
        "the request to {node} was cancelled after its quorum call: that replica is too far behind, or this node has ended"
    )]
    #[non_exhaustive]
    Abandoned {
        /// The replica.
        node: NodeId,
    },
    /// A store of `cluster-replicas` did not confirm that it has the request's layout and disk. The request may have been
    /// handled.
    #[error("{node} did not confirm the request: {reason}")]
    Unconfirmed {
        /// The store.
        node: NodeId,
        /// Why.
        reason: &'static str,
        /// Whether the store has a newer layout.
        is_outdated: bool,
    },
    /// A streaming call failed after it was opened.
    #[error(transparent)]
    Call(Box<CallError>),
}

impl From<CallError> for MessageError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Peer(error) => Self::Peer(error),
            CallError::NotQueued(rejected) => Self::Rejected(rejected),
            other => Self::Call(Box::new(other)),
        }
    }
}

/// The result has the same fate, except for a value that cannot be encoded, which counts as maybe delivered there.
impl From<MessageError> for CallError {
    fn from(error: MessageError) -> Self {
        match error {
            MessageError::Call(error) => *error,
            MessageError::Peer(error) => Self::Peer(error),
            MessageError::Rejected(rejected) => Self::NotQueued(rejected),
            MessageError::Typed(source) | MessageError::Unreadable { source, .. } => Self::Typed(source),
            MessageError::NotAMember { .. } => Self::Unreachable(error.to_string()),
            MessageError::Abandoned { .. } | MessageError::Unconfirmed { .. } => Self::CutShort(error.to_string()),
            MessageError::InvalidName(_) | MessageError::Myself | MessageError::ShuttingDown => {
                Self::Refused(error.to_string())
            }
        }
    }
}

impl MessageError {
    /// Whether the message or request may have been delivered.
    #[must_use]
    pub const fn fate(&self) -> Fate {
        match self {
            Self::Peer(error) => error.fate(),
            Self::Call(error) => error.fate(),
            Self::Unreadable { .. } | Self::Abandoned { .. } | Self::Unconfirmed { .. } => Fate::MaybeDelivered,
            Self::NotAMember { .. }
            | Self::InvalidName(_)
            | Self::Myself
            | Self::ShuttingDown
            | Self::Rejected(_)
            | Self::Typed(_) => Fate::NotSent,
        }
    }
}

/// For a handler that sends requests itself. The result is [`HandlerError::failed`], because the handler may have
/// changed something before its request failed. A handler that has changed nothing should return
/// [`HandlerError::rejected`]: its caller then retries.
impl From<MessageError> for HandlerError {
    fn from(error: MessageError) -> Self {
        Self::failed(display_chain(&error))
    }
}

impl MessageError {
    /// Whether the member is gone, or no link to it could be opened: nothing was sent, and another member may do.
    #[must_use]
    pub const fn is_unreachable(&self) -> bool {
        match self {
            Self::NotAMember { .. } => true,
            Self::Peer(error) => error.is_unreachable(),
            Self::Call(error) => error.is_unreachable(),
            _ => false,
        }
    }

    /// Whether there was no room for the message or request, here or at the member. It was not handled: retry it after
    /// a pause, or send it elsewhere.
    #[must_use]
    pub fn is_overloaded(&self) -> bool {
        match self {
            Self::Peer(error) => error.is_overloaded(),
            Self::Call(error) => error.is_overloaded(),
            Self::Rejected(rejected) => matches!(rejected.reason, cluster_pool::peer::RejectReason::Full { .. }),
            _ => false,
        }
    }

    /// Whether the two sides have different types for the request or its reply: unlike after a handler's rejection,
    /// asking that member again does not help.
    #[must_use]
    pub fn is_mismatch(&self) -> bool {
        match self {
            Self::Unreadable { .. } => true,
            Self::Peer(error) => error.is_mismatch(),
            Self::Call(error) => error.is_mismatch(),
            _ => false,
        }
    }

    /// Whether the member has no handler for the request, for example because it runs an older version of your program.
    /// The request was not handled, and another member may take it.
    #[must_use]
    pub fn is_unsupported(&self) -> bool {
        match self {
            Self::Peer(error) => error.is_unsupported(),
            Self::Call(error) => error.is_unsupported(),
            _ => false,
        }
    }
}

impl Blamed for MessageError {
    fn blame(&self) -> Blame {
        match self {
            Self::NotAMember { .. } | Self::InvalidName(_) | Self::Myself | Self::ShuttingDown => Blame::CallerMisused,
            Self::Rejected(e) => e.blame(),
            Self::Typed(e) | Self::Unreadable { source: e, .. } => e.blame(),
            Self::Peer(e) => e.blame(),
            Self::Call(e) => e.blame(),
            Self::Abandoned { .. } | Self::Unconfirmed { .. } => Blame::EnvironmentFailed,
        }
    }
}

fn reasons(report: &JoinReport) -> String {
    let reason = |(seed, outcome): &(String, SeedOutcome)| match outcome {
        SeedOutcome::Failed(failure) => format!("{seed}: {failure}"),
        SeedOutcome::Joined(_) | SeedOutcome::Unsettled => seed.clone(),
    };
    report.seeds.iter().map(reason).collect::<Vec<_>>().join("; ")
}

impl Blamed for JoinError {
    fn blame(&self) -> Blame {
        match self {
            Self::AllFailed { .. } => Blame::EnvironmentFailed,
            Self::ShuttingDown | Self::NameTaken { .. } => Blame::CallerMisused,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handler_passes_an_io_error_on_as_a_failure() {
        let handler = || -> Result<(), HandlerError> { Ok(Err(std::io::Error::other("the disk is full"))?) };
        assert_eq!(handler(), Err(HandlerError::failed("the disk is full")));
    }

    #[test]
    fn a_handler_that_passes_an_error_on_does_not_say_that_it_did_nothing() {
        let unsent = MessageError::ShuttingDown;
        assert_eq!(unsent.fate(), Fate::NotSent);
        assert_eq!(HandlerError::from(unsent), HandlerError::failed("this node is shutting down"));
    }
}
