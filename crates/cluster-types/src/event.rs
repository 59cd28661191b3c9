//! What happened in the cluster, as seen by one node: one [`Event`] for each transition, with the evidence for it.

mod evidence;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::feature::Feature;
use crate::id::NodeId;
use crate::incarnation::Incarnation;
use crate::member::Member;
use crate::time::Instant;
pub use evidence::{Accusation, Evidence, Finding};

/// What is wrong with a member that is unhealthy but has not failed.
///
/// ```
/// use cluster_types::HealthFault;
///
/// fn in_words(fault: HealthFault) -> String {
///     match fault {
///         HealthFault::Overdue { phi_milli } => format!("answers late: phi {:.1}", phi_milli as f64 / 1e3),
///         HealthFault::Unhealthy => "its application is unhealthy".to_owned(),
///         _ => "unhealthy".to_owned(),
///     }
/// }
/// assert_eq!(in_words(HealthFault::Overdue { phi_milli: 8_200 }), "answers late: phi 8.2");
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum HealthFault {
    /// The member is silent for unusually long: its phi exceeded the threshold.
    Overdue {
        /// Phi in thousandths.
        phi_milli: u64,
    },
    /// The member answers, and reports that its application is unhealthy.
    Unhealthy,
}

/// Why a node could not join through a seed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum JoinFailure {
    /// The seed's name does not resolve to an address.
    UnknownName,
    /// Nothing at that address answers.
    Silent,
    /// The machine answers, but no process listens on that port.
    NobodyListens,
    /// The port answers over TCP but not over UDP.
    UdpBlocked,
    /// The path does not carry packets of the size that QUIC requires.
    PathTooNarrow,
    /// The peer did not finish the handshake in time, or this node has no connection left for it.
    Busy,
    /// One side has only an IPv4 address, and the other only an IPv6 address.
    NoCommonFamily,
    /// One side rejected the other's certificate.
    Certificate,
    /// The peer belongs to another cluster.
    OtherCluster,
    /// The two clocks disagree: they are more than a day apart, or one of the certificates is not valid yet.
    Clock,
    /// The two sides have no protocol version in common.
    Version,
    /// Another live process uses this node's name.
    NameTaken,
    /// The address is this node's own.
    Myself,
    /// The member there does not accept new connections at the moment.
    Refused,
    /// Another reason, which only the text describes.
    Other,
}

impl JoinFailure {
    /// The name used in events and JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::UnknownName => "unknown_name",
            Self::Silent => "silent",
            Self::NobodyListens => "nobody_listens",
            Self::UdpBlocked => "udp_blocked",
            Self::PathTooNarrow => "path_too_narrow",
            Self::Busy => "busy",
            Self::NoCommonFamily => "no_common_family",
            Self::Certificate => "certificate",
            Self::OtherCluster => "other_cluster",
            Self::Clock => "clock",
            Self::Version => "version",
            Self::NameTaken => "name_taken",
            Self::Myself => "myself",
            Self::Refused => "refused",
            Self::Other => "other",
        }
    }
}

/// What happened.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum EventKind {
    /// This node learnt of a new member, which is alive or suspect.
    Joined(Arc<Member>),
    /// The member refuted a reported suspicion, came back after it had failed or left, or restarted.
    Alive(Arc<Member>),
    /// The member is suspected of having failed.
    Suspected(Arc<Member>, Evidence),
    /// The member was declared failed.
    Failed(Arc<Member>, Evidence),
    /// The member left temporarily. It will be back within the time in its [facts](crate::Facts::returns_within), and
    /// keeps its place until then.
    Away(Arc<Member>),
    /// The member left.
    Left(Arc<Member>),
    /// The member changed its address or metadata.
    Updated(Arc<Member>),
    /// A member that had failed or left was removed from the member list after the retention time.
    Reaped(Arc<Member>),
    /// A member is unhealthy, but that is no reason to declare it failed. Reported once until it recovers.
    HealthCheckFailed {
        /// The subject.
        member: Arc<Member>,
        /// What is wrong.
        fault: HealthFault,
    },
    /// A control link to the node is up.
    LinkUp {
        /// The peer.
        node: NodeId,
        /// The incarnation in the peer's hello.
        incarnation: Incarnation,
        /// The peer's address.
        addr: SocketAddr,
    },
    /// The last control link to the node is gone.
    LinkDown {
        /// The peer.
        node: NodeId,
        /// The incarnation in the peer's hello.
        incarnation: Incarnation,
        /// The reason, as text.
        reason: String,
    },
    /// The circuit breaker opened: user connections to the node are not dialled for now.
    BreakerOpen(NodeId),
    /// The circuit breaker allows a trial dial.
    BreakerHalfOpen(NodeId),
    /// Dialling works again.
    BreakerClosed(NodeId),
    /// Members that this node had declared failed are back after a pause or a partition.
    Merged {
        /// How many members came back.
        members: usize,
    },
    /// A member broadcast a message to all members.
    Broadcast {
        /// The sender.
        node: NodeId,
        /// The message.
        payload: Arc<[u8]>,
    },
    /// Another live process uses this node's name.
    Conflict {
        /// The name in use twice.
        node: NodeId,
        /// The incarnation of the other process.
        incarnation: Incarnation,
        /// The address of the other process.
        addr: SocketAddr,
        /// What this means for this node, as text.
        reason: String,
    },
    /// Every member that has not left supports a feature that this node supports, so it may be used. Reported again only
    /// after a `FeatureOff`.
    FeatureOn {
        /// Which feature.
        feature: Feature,
    },
    /// A member does not support a feature that was on, so it must not be used any more.
    FeatureOff {
        /// Which feature.
        feature: Feature,
        /// A member that does not support it. There may be others.
        node: NodeId,
    },
    /// This node could not join through a seed in this round.
    JoinFailed {
        /// The seed's address as given by the user.
        seed: String,
        /// Why.
        failure: JoinFailure,
        /// The reason as text, with advice.
        reason: String,
    },
    /// This node hears no member, so what it knows of them may be outdated. It is reported once, and is over with the
    /// next `Alive`.
    Isolated {
        /// For how long it has heard none.
        silence: Duration,
    },
}

impl EventKind {
    /// The names of all kinds.
    pub const NAMES: &[&str] = &[
        "joined",
        "alive",
        "suspected",
        "failed",
        "away",
        "left",
        "updated",
        "reaped",
        "health_check_failed",
        "link_up",
        "link_down",
        "conflict",
        "breaker_open",
        "breaker_half_open",
        "breaker_closed",
        "merged",
        "broadcast",
        "feature_on",
        "feature_off",
        "join_failed",
        "isolated",
    ];

    /// The name used in JSON lines, logs and metrics.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Joined(_) => "joined",
            Self::Alive(_) => "alive",
            Self::Suspected(..) => "suspected",
            Self::Failed(..) => "failed",
            Self::Away(_) => "away",
            Self::Left(_) => "left",
            Self::Updated(_) => "updated",
            Self::Reaped(_) => "reaped",
            Self::HealthCheckFailed { .. } => "health_check_failed",
            Self::LinkUp { .. } => "link_up",
            Self::LinkDown { .. } => "link_down",
            Self::BreakerOpen(_) => "breaker_open",
            Self::BreakerHalfOpen(_) => "breaker_half_open",
            Self::BreakerClosed(_) => "breaker_closed",
            Self::Merged { .. } => "merged",
            Self::Broadcast { .. } => "broadcast",
            Self::Conflict { .. } => "conflict",
            Self::FeatureOn { .. } => "feature_on",
            Self::FeatureOff { .. } => "feature_off",
            Self::JoinFailed { .. } => "join_failed",
            Self::Isolated { .. } => "isolated",
        }
    }

    /// The member that the event is about, if any.
    #[must_use]
    pub const fn member(&self) -> Option<&Arc<Member>> {
        match self {
            Self::Joined(m)
            | Self::Alive(m)
            | Self::Suspected(m, _)
            | Self::Failed(m, _)
            | Self::Away(m)
            | Self::Left(m)
            | Self::Updated(m)
            | Self::Reaped(m)
            | Self::HealthCheckFailed { member: m, .. } => Some(m),
            _ => None,
        }
    }

    /// The name of the node that the event is about, if any.
    #[must_use]
    pub fn node(&self) -> Option<&NodeId> {
        match self {
            Self::LinkUp { node, .. } | Self::LinkDown { node, .. } | Self::Conflict { node, .. } => Some(node),
            Self::Broadcast { node, .. } | Self::FeatureOff { node, .. } => Some(node),
            Self::BreakerOpen(node) | Self::BreakerHalfOpen(node) | Self::BreakerClosed(node) => Some(node),
            Self::Merged { .. } | Self::FeatureOn { .. } | Self::JoinFailed { .. } => None,
            other => other.member().map(|m| m.node()),
        }
    }

    /// The incarnation of the node that the event is about, if known.
    #[must_use]
    pub fn incarnation(&self) -> Option<Incarnation> {
        match self {
            Self::LinkUp { incarnation, .. }
            | Self::LinkDown { incarnation, .. }
            | Self::Conflict { incarnation, .. } => Some(*incarnation),
            other => other.member().map(|m| m.claim.incarnation),
        }
    }
}

impl fmt::Display for EventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// One transition. The bus that carries it numbers it.
#[derive(Debug, Clone, PartialEq)]
pub struct Event {
    /// When it happened on this node's monotonic clock.
    pub at: Instant,
    /// What happened.
    pub kind: EventKind,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Claim, Life};

    /// One event of each kind, with its name and its subject.
    #[test]
    fn every_kind_knows_its_word_and_its_subject() {
        let claim = Claim::alive(
            "x".parse().unwrap(),
            Life::new(1, 1),
            Incarnation::from_raw(7),
            "10.0.0.1:1".parse().unwrap(),
        );
        let member = Arc::new(Member::new(claim, Instant::ORIGIN));
        let m = || Arc::clone(&member);
        let (node, addr) = (member.node().clone(), member.claim.addr);
        let evidence = Evidence::bare(Accusation::Gossip);
        let seven = Incarnation::from_raw(7);
        let reason = String::new;
        let kinds = [
            EventKind::Joined(m()),
            EventKind::Alive(m()),
            EventKind::Suspected(m(), evidence.clone()),
            EventKind::Failed(m(), evidence),
            EventKind::Away(m()),
            EventKind::Left(m()),
            EventKind::Updated(m()),
            EventKind::Reaped(m()),
            EventKind::HealthCheckFailed { member: m(), fault: HealthFault::Overdue { phi_milli: 8_000 } },
            EventKind::LinkUp { node: node.clone(), incarnation: seven, addr },
            EventKind::LinkDown { node: node.clone(), incarnation: seven, reason: reason() },
            EventKind::Conflict { node: node.clone(), incarnation: seven, addr, reason: reason() },
            EventKind::BreakerOpen(node.clone()),
            EventKind::BreakerHalfOpen(node.clone()),
            EventKind::BreakerClosed(node),
            EventKind::Merged { members: 3 },
            EventKind::Broadcast { node: member.node().clone(), payload: b"hi".as_slice().into() },
            EventKind::FeatureOn { feature: Feature::application(3).unwrap() },
            EventKind::FeatureOff { feature: Feature::application(3).unwrap(), node: member.node().clone() },
            EventKind::JoinFailed { seed: reason(), failure: JoinFailure::Silent, reason: reason() },
            EventKind::Isolated { silence: Duration::ZERO },
        ];
        assert_eq!(kinds.each_ref().map(EventKind::as_str), EventKind::NAMES);
        let mut table = String::new();
        for kind in &kinds {
            let (node, incarnation) = (kind.node().map_or("-", |n| n.as_str()), kind.incarnation());
            let member = if kind.member().is_some() { "member" } else { "-" };
            table += &format!("{:<20} {node} {:<2} {member}\n", kind.as_str(), incarnation.map_or(0, Incarnation::get));
        }
        insta::assert_snapshot!(table);
    }

    #[test]
    fn accusations_have_words() {
        let words = [Accusation::ProbeUnanswered, Accusation::Phi, Accusation::Gossip].map(Accusation::as_str);
        assert_eq!(words, ["probe_unanswered", "phi", "gossip"]);
    }
}
