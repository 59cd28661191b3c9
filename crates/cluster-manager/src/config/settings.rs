//! The fields of a node's settings. The parent module fills and checks them.

use std::net::SocketAddr;

use cluster_gossip::SwimConfig;
use cluster_lease::Roster;
use cluster_pool::{PeerConfig, PoolConfig, QuicConfig};
use cluster_types::{Facts, Metadata};

use super::readiness::Readiness;

/// The settings of a node.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ClusterConfig {
    /// The UDP address to bind; port 0 picks a free one.
    pub bind: SocketAddr,
    /// The address that other members dial, if it differs from the bound one: behind NAT, or bound to 0.0.0.0.
    pub advertise: Option<SocketAddr>,
    /// A second address of this node, for example an IPv6 address next to an IPv4 one. Others try both, and use the one
    /// that answers first.
    pub advertise_also: Option<SocketAddr>,
    /// How many members, including this node, must have been present at once before it is
    /// [ready](crate::health::Health::is_ready). Default: none; the node is ready when another member has accepted it, or if it
    /// was told of no others. With 1, a node that finds no others starts a cluster of its own. Without a
    /// roster, [standing](crate::Cluster::standing) and [`Readiness::Majority`] need more than half of this many.
    pub expect: Option<usize>,
    /// How much of its cluster the node must reach to stay ready. Default: any other member.
    pub readiness: Readiness,
    /// The nodes that vote on [leaders](crate::Cluster::lead). With a roster, [standing](crate::Cluster::standing) is a
    /// lease from them. Each needs a [state file](crate::ClusterBuilder::state), except in [`Profile::Local`](super::profile::Profile::Local). Default: none,
    /// until the first call of `lead`.
    pub roster: Option<Roster>,
    /// Set by the profile `local` and by the testkit. After a restart, such a voter's fencing tokens rest on its clock.
    pub(crate) votes_without_state: bool,
    /// Whether this voter ends a leader's lease as soon as a kernel reports that its process has ended, instead of after
    /// the failure timeout. A device that forges such reports can then cause two leaders. Default: no.
    pub trust_kernel: bool,
    /// Whether the node starts [drained](crate::cluster::ThisNode::set_drained), and so takes no shards. Default: no.
    pub drained: bool,
    /// Settings of the membership core.
    pub swim: SwimConfig,
    /// Settings of the transport.
    pub quic: QuicConfig,
    /// Settings of the pool.
    pub pool: PoolConfig,
    /// Settings of the peers that carry messages to members.
    pub peers: PeerConfig,
    /// The node's metadata.
    pub metadata: Metadata,
    /// The features that this node supports; default none. The node announces them to all members, and the events
    /// `feature_on` and `feature_off` report when all members support one. See
    /// [`features`](crate::ClusterBuilder::features).
    pub facts: Facts,
}
