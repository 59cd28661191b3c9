//! Builds the read-only contexts from which the pure parts decide.

pub(super) mod assessment;
pub(super) mod lists;
pub(super) mod outbox;
pub(super) mod timers;

use cluster_types::{Instant, NodeId};

use super::Swim;
use super::known::records::Records;
use super::probe::policy::ProbePolicy;
use assessment::{Assessment, Judge};
use lists::Lists;

impl Swim {
    pub(super) fn records(&self, now: Instant) -> Records<'_> {
        let Self { own, view, tombstones, isolation, exits, .. } = self;
        let (own_proof, is_sealed) = (self.own_proof.as_ref(), self.seal.is_demanded());
        Records { now, own, own_proof, view, tombstones, isolation, exits, is_sealed }
    }

    pub(super) fn lists(&self, now: Instant) -> Lists<'_> {
        let Self { own_metadata, unproven, config, .. } = self;
        Lists { records: self.records(now), own_metadata, unproven, config }
    }

    pub(super) fn probe_policy(&self, now: Instant) -> ProbePolicy<'_> {
        let Self { own, config, view, links, isolation, .. } = self;
        let is_surge = self.surge.is_on(now);
        ProbePolicy {
            now,
            is_surge,
            own: &own.node,
            config,
            view,
            links,
            plan: &*self.plan,
            health: self.health,
            isolation,
        }
    }

    /// What this node knows about a member.
    pub(super) fn assessment(&self, now: Instant, node: &NodeId) -> Option<Assessment<'_>> {
        let Self { own, config, view, links, isolation, .. } = self;
        let (health, awake_at) = (self.health.score(), self.timers.judge_after);
        let judge = Judge { now, own, config, view, links, plan: &*self.plan, isolation, health, awake_at };
        Some(Assessment::new(judge, view.get(node)?))
    }
}
