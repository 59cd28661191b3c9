//! The snapshots that a client gives its application: the health of each host, and the counts of calls and retries.
//!
//! These are plain data. The table fills in [`HostHealth`], and the retry loop counts into [`ClientMetrics`]. The names
//! in [`AvoidReason::as_str`] appear in logs and metrics, so they must not change.
//!
//! `cluster-manager` exports these as metrics, in `report/metrics/client.rs`. It lists the counts and the reasons by
//! hand, so a new one must be added there too. The table's `Host::avoid_reason` decides which reason is shown if
//! several apply; the order of the variants plays no part in that.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use cluster_types::NodeId;

/// The health of a host.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostHealth {
    /// The host as given in the configuration, or the name of a member that the client has learnt of.
    pub host: String,
    /// Its address.
    pub addr: SocketAddr,
    /// The node that last answered there.
    pub node: Option<NodeId>,
    /// Connections in use: the callers that hold one to this host, or wait for one. They all share one link.
    pub in_use: usize,
    /// Failures since the last success. A failure is what makes the client avoid the host: a fault that ends many calls
    /// counts once, and so do five errors in a row. After that, each failed trial call counts once more.
    pub failures: u32,
    /// How much longer it is avoided. After that it gets one call at a time until one succeeds, if it can be reached.
    pub avoided_for: Option<Duration>,
    /// Why other hosts are preferred to it. A failure shows here until a call succeeds, or a new process answers.
    pub avoided_because: Option<AvoidReason>,
    /// Why its last dial failed, if it did.
    pub dial_error: Option<String>,
    /// Whether there is a link to it.
    pub is_connected: bool,
    /// Whether the client holds a [lifeline](super::ConnectionConfig::lifelines) to its process.
    pub has_lifeline: bool,
}

/// Why a client prefers other hosts to this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum AvoidReason {
    /// A dial failed or was refused.
    Unreachable,
    /// Its link ended under a call.
    LinkLost,
    /// Calls have timed out or were given up, while it served no other call. That takes one timeout of a second or
    /// more, or five calls that were given up after 250 ms of silence.
    NoAnswer,
    /// It has failed or refused five calls in a row, or a clearly larger share of its calls than other hosts have. In
    /// that comparison, timeouts count too.
    Errors,
    /// The application has called [`mark_node_unhealthy`](super::ConnectionManager::mark_node_unhealthy).
    Marked,
    /// It is no longer among the members that the client follows.
    Departed,
    /// It is a configured address that none of the followed members advertises, or its process is not among them.
    Unlisted,
    /// Its kernel has reported the end of its process, through a [lifeline](super::ConnectionConfig::lifelines).
    ProcessEnded,
}

impl AvoidReason {
    /// The reason's name in logs and metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::LinkLost => "link_lost",
            Self::NoAnswer => "no_answer",
            Self::Errors => "errors",
            Self::Marked => "marked",
            Self::Departed => "departed",
            Self::Unlisted => "unlisted",
            Self::ProcessEnded => "process_ended",
        }
    }
}

impl fmt::Display for AvoidReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// What `ask`, `execute_with_retry` and gRPC calls have done since the client started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClientMetrics {
    /// Calls begun.
    pub calls: u64,
    /// Calls that have returned an error, also in the middle of a gRPC response. A status that answers the request,
    /// such as `NOT_FOUND`, is no error here.
    pub failed: u64,
    /// Attempts after a call's first.
    pub retries: u64,
    /// Retries that the budget did not allow.
    pub retries_denied: u64,
}
