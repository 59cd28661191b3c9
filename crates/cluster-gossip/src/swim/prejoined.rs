//! A cluster that starts joined: one view is built and given to every member. For simulations of thousands of nodes, in
//! which joining would take longer than the part of interest.

use std::sync::Arc;

use cluster_types::{Claim, ClusterName, Instant, Member, Metadata, NodeId, Seed};

use super::Swim;
use super::known::view::View;
use crate::PlanKind;
use crate::config::SwimConfig;
use crate::plan::{ProbePlan, RingPlan, RoundRobinPlan};

/// What every member of a cluster knows about all members. The cores created from it share this data.
#[derive(Debug)]
pub struct Prejoined {
    config: SwimConfig,
    view: View,
    rings: RingPlan,
    everybody: Vec<NodeId>,
}

impl Prejoined {
    /// Creates a view of these members. Each is considered to be in its claimed state since `now`.
    #[must_use]
    pub fn new(config: SwimConfig, cluster: &ClusterName, claims: &[Claim], seed: Seed, now: Instant) -> Self {
        let mut view = View::new(seed.derive("view", 0));
        let first = claims.first().map_or_else(nobody, |claim| claim.node.clone());
        let mut rings = RingPlan::new(cluster, first, config.observers, config.budget.period(), seed);
        for claim in claims {
            rings.insert(now, &claim.node, "");
            view.set(Arc::new(Member::new(claim.clone(), now)), now + config.reap_after);
        }
        Self { config, view, rings, everybody: claims.iter().map(|claim| claim.node.clone()).collect() }
    }

    /// Creates the core of one of the members.
    #[must_use]
    pub fn core_of(&self, own: Claim, origin_unix_ms: u64, seed: Seed, now: Instant) -> Swim {
        let plan: Box<dyn ProbePlan> = match self.config.plan {
            PlanKind::Rings => Box::new(self.rings.for_node(own.node.clone(), seed)),
            PlanKind::RoundRobin => {
                let mut plan = RoundRobinPlan::new(own.node.clone(), self.config.budget.period(), seed, now);
                for node in &self.everybody {
                    plan.insert(now, node, "");
                }
                Box::new(plan)
            }
        };
        let mut view = self.view.clone();
        view.remove(&own.node);
        let config = self.config.clone();
        let mut swim = Swim::with_plan(config, plan, own, Metadata::default(), origin_unix_ms, seed, now);
        swim.shared.view = view;
        swim
    }
}

fn nobody() -> NodeId {
    NodeId::new("nobody").unwrap_or_else(|e| unreachable!("a name: {e}"))
}
