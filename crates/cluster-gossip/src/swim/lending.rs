//! What each deciding part may read.

use cluster_types::{Instant, NodeId};

use super::Swim;
use super::known::records::Records;
use super::probe::policy::ProbePolicy;
use super::spread::lists::Lists;
use super::verdict::dossier::{Dossier, Judge};

impl Swim {
    pub(super) fn records(&self, now: Instant) -> Records<'_> {
        let Self { own, view, tombstones, solitude, exits, .. } = self;
        let (own_proof, is_sealed) = (self.own_proof.as_ref(), self.seal.is_demanded());
        Records { now, own, own_proof, view, tombstones, solitude, exits, is_sealed }
    }

    pub(super) fn lists(&self, now: Instant) -> Lists<'_> {
        let Self { own_metadata, strangers, config, .. } = self;
        Lists { records: self.records(now), own_metadata, strangers, config }
    }

    pub(super) fn probe_policy(&self, now: Instant) -> ProbePolicy<'_> {
        let Self { own, config, view, links, solitude, .. } = self;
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
            solitude,
        }
    }

    /// What this node knows about a member.
    pub(super) fn dossier(&self, now: Instant, node: &NodeId) -> Option<Dossier<'_>> {
        let Self { own, config, view, links, solitude, .. } = self;
        let (health, awake_at) = (self.health.score(), self.timers.judge_after);
        let judge = Judge { now, own, config, view, links, plan: &*self.plan, solitude, health, awake_at };
        Some(Dossier::new(judge, view.get(node)?))
    }
}
