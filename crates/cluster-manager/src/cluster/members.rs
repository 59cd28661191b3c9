//! The members, as the application sees them.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_pool::transport::LinkClass;
use cluster_types::{Claim, Features, Incarnation, Instant, Life, Member, Metadata, NodeId, State};

use super::Cluster;
use crate::engine::reported_features;

/// One member, as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberInfo {
    /// Its name.
    pub node: NodeId,
    /// Its life, which identifies one process of that name.
    pub life: Life,
    /// The address at which it is reached.
    pub addr: SocketAddr,
    /// Its second address, if it has one.
    pub also_at: Option<SocketAddr>,
    /// Its state, as this node judges it.
    pub state: State,
    /// How long it has been in that state for this node. `None` in what a [`Watch`](crate::Watch) or an
    /// [`Observer`](crate::Observer) reports.
    pub state_for: Option<Duration>,
    /// The incarnation that the state belongs to; a higher one is more recent.
    pub incarnation: Incarnation,
    /// Round-trip time of the control link to it, if there is one.
    pub rtt: Option<Duration>,
    /// What it says about itself, as far as that has [arrived](Self::metadata_arrived).
    pub metadata: Metadata,
    /// Whether `metadata` comes from the member's current process. For a moment after a member was first heard of or
    /// came back, it does not: `metadata` is then empty or that of the previous process, and an `updated` event
    /// follows. A [`Watch`](crate::Watch) and an [`Observer`](crate::Observer) wait for that.
    pub metadata_arrived: bool,
    /// How often the metadata has changed since the process began. Of two versions of one [`life`](Self::life), the
    /// higher one is later.
    pub metadata_version: u32,
    /// The features that it supports.
    pub features: Features,
    /// Whether this node has proof that the member exists: a link to it, its signature, or the word of two members. It is
    /// false only for a failed member, which any member could have made up.
    pub is_proven: bool,
}

impl From<Member> for MemberInfo {
    fn from(member: Member) -> Self {
        Self::of(&member)
    }
}

impl MemberInfo {
    /// A member that is alive and has empty metadata, for a mock to return or for a [`Change`](crate::Change). Its
    /// [`metadata_arrived`](Self::metadata_arrived) is true. Assign to the fields that the test is about.
    #[must_use]
    pub fn new(node: NodeId, addr: SocketAddr) -> Self {
        let claim = Claim::alive(node, Life::new(1, 0), Incarnation::from_raw(1), addr);
        Self { metadata_arrived: true, ..Self::of(&Member::new(claim, Instant::ORIGIN)) }
    }

    pub(super) fn of(member: &Member) -> Self {
        let Claim { node, life, addr, state, incarnation, facts, meta_version } = member.claim.clone();
        Self {
            node,
            life,
            addr,
            also_at: facts.also_at(),
            state,
            state_for: None,
            incarnation,
            rtt: None,
            metadata: member.metadata.clone(),
            metadata_arrived: member.metadata_arrived,
            metadata_version: meta_version,
            features: reported_features(&facts),
            is_proven: member.is_proven,
        }
    }
}

/// # The member list
impl Cluster {
    /// The members that take part now (alive or suspected), by name, including this node.
    #[must_use]
    pub fn live_members(&self) -> Vec<MemberInfo> {
        self.members().into_iter().filter(|member| member.state.is_live()).collect()
    }

    /// All known members, by name, including this node, those that have failed (for 72 h) and those that have left (for
    /// an hour).
    #[must_use]
    pub fn members(&self) -> Vec<MemberInfo> {
        self.0.held.registry.snapshot().iter().map(|member| self.info(member)).collect()
    }

    /// One member, by name.
    #[must_use]
    pub fn member(&self, node: &str) -> Option<MemberInfo> {
        self.0.held.registry.snapshot().member(node).map(|member| self.info(member))
    }

    /// The features that may be used: those that this node [supports](crate::ClusterBuilder::features) and that every
    /// member has supported for one failure timeout. The event `feature_on` announces each one once;
    /// `feature_off` withdraws it when a member appears that does not support it. Each node decides for itself, within
    /// about a second of the others.
    ///
    /// A member that has failed may only be cut off, so it counts until it is [forgotten](crate::membership::Membership::forget) or reaped. So does
    /// one that this node knows only from its [state file](crate::ClusterBuilder::state). If such a member keeps a feature
    /// off, [health](crate::health::ProblemKind::FEATURE_BLOCKED) names it.
    #[must_use]
    pub fn features_on(&self) -> Features {
        self.0.held.registry.snapshot().features_on()
    }

    pub(super) fn info(&self, member: &Member) -> MemberInfo {
        let link = self.0.held.pool.current(LinkClass::Control, member.node());
        MemberInfo {
            state_for: Some(self.0.held.clock.now().since(member.since)),
            rtt: link.map(|link| link.rtt()),
            ..MemberInfo::of(member)
        }
    }
}
