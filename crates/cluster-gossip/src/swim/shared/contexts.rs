//! Builds the read-only contexts from which the pure parts decide.

use cluster_types::{Instant, NodeId};

use super::Shared;
use super::assessment::{Assessment, Judge};
use super::lists::Lists;
use crate::swim::known::records::Records;

impl Shared {
    pub(crate) fn records(&self, now: Instant) -> Records<'_> {
        let Self { own, view, tombstones, isolation, exits, .. } = self;
        let own_proof = self.own_proof.as_ref();
        let is_sealed = self.seal.is_demanded();
        Records { now, own, own_proof, view, tombstones, isolation, exits, is_sealed }
    }

    pub(crate) fn lists(&self, now: Instant) -> Lists<'_> {
        let Self { own_metadata, unproven, config, .. } = self;
        Lists { records: self.records(now), own_metadata, unproven, config }
    }

    /// What this node knows about a member.
    pub(crate) fn assessment(&self, now: Instant, node: &NodeId) -> Option<Assessment<'_>> {
        let Self { own, config, view, links, isolation, .. } = self;
        let health = self.health.score();
        let awake_at = self.timers.judge_after;
        let judge = Judge { now, own, config, view, links, plan: &*self.plan, isolation, health, awake_at };
        Some(Assessment::new(judge, view.get(node)?))
    }
}
