//! The evidence behind a suspicion or a verdict.

use std::fmt;
use std::time::Duration;

use crate::id::NodeId;

/// Why a node is accused of having failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "suspicion")]
pub enum Accusation {
    /// This node probed it directly and through helpers, and got no answer.
    ProbeUnanswered,
    /// Its phi exceeded the threshold.
    Phi,
    /// Another member accused it.
    Gossip,
    /// The kernel of its machine reported that its process has ended.
    ProcessEnded,
    /// It left temporarily, and is not back within the time that it announced.
    NotBack,
}

impl Accusation {
    /// The name used in events and JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::ProbeUnanswered => "probe_unanswered",
            Self::Phi => "phi",
            Self::Gossip => "gossip",
            Self::ProcessEnded => "process_ended",
            Self::NotBack => "not_back",
        }
    }
}

impl fmt::Display for Accusation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// What the kernel of a silent node's machine says about the node's process. Silence alone cannot tell these three
/// cases apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Finding {
    /// The process has ended: the kernel closed its connections and refuses new ones.
    ProcessEnded,
    /// The kernel answers but the process does not: it is stopped, or it hangs. Check whether a debugger, swapping or a
    /// signal has frozen it.
    ProcessHangs,
    /// Not even the kernel answers: the machine or the path to it is down.
    MachineSilent,
}

impl Finding {
    /// The name used in events and JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::ProcessEnded => "process_ended",
            Self::ProcessHangs => "process_hangs",
            Self::MachineSilent => "machine_silent",
        }
    }
}

/// Why a node is suspected or was declared failed.
///
/// ```
/// use cluster_types::{Accusation, Evidence, Finding};
///
/// // Where to look first.
/// fn look_at(evidence: &Evidence) -> &'static str {
///     match (evidence.accusation, evidence.finding) {
///         (Accusation::NotBack, _) => "why it does not start",
///         (_, Some(Finding::ProcessEnded)) => "its last log lines",
///         (_, Some(Finding::ProcessHangs)) => "what its process waits for",
///         _ => "its machine, and the network",
///     }
/// }
///
/// let stopped = Evidence { finding: Some(Finding::ProcessHangs), ..Evidence::bare(Accusation::Gossip) };
/// assert_eq!(look_at(&stopped), "what its process waits for");
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evidence {
    /// How this node learnt that something is wrong.
    pub accusation: Accusation,
    /// The names of the members that accuse it. This node is among them if its own probe failed.
    pub accusers: Vec<NodeId>,
    /// The number of accusers needed for the short deadline.
    pub votes_needed: u8,
    /// Time since any accuser last received an authenticated sign of life.
    pub silence: Duration,
    /// Time since the first unanswered probe of this suspicion, if this node probed.
    pub unanswered_for: Option<Duration>,
    /// How many other observers this node asked to probe the subject, if this node probed.
    pub helpers_asked: usize,
    /// How many of these reported that they got no answer either. The others did not reply.
    pub helpers_agreed: usize,
    /// Smoothed round-trip time from when the subject still answered this node.
    pub rtt: Option<Duration>,
    /// Local health score of this node, from 0 (healthy) to 8.
    pub local_health: u8,
    /// Whether the operating system refused to send to the subject (no route, a firewall) since its last sign of life.
    pub send_refused: bool,
    /// What the kernel of its machine says, if this node or another member asked it.
    pub finding: Option<Finding>,
}

impl Evidence {
    /// An accusation without further evidence.
    #[must_use]
    pub const fn bare(accusation: Accusation) -> Self {
        Self {
            accusation,
            accusers: Vec::new(),
            votes_needed: 0,
            silence: Duration::ZERO,
            unanswered_for: None,
            helpers_asked: 0,
            helpers_agreed: 0,
            rtt: None,
            local_health: 0,
            send_refused: false,
            finding: None,
        }
    }
}
