//! Working clusters with several faults at the same time.

use cluster_testkit::internal::swarm_faults_up_to;
use cluster_testkit::scenario::Scenario;
use cluster_types::{Rng, Seed};

use super::{few, secs, settled};

/// Enough time for the slowest promise: the reconnector's back-off, then the exchange of member lists.
const QUIET: std::time::Duration = secs(60);

/// Ten failure timeouts: a single vote takes six.
const LASTING_MAX_MS: u64 = 63_000;

fn over(draws: &mut Rng, nodes: usize) -> Scenario {
    let begin = settled(draws);
    let scenario = Scenario::new("").cluster(nodes);
    swarm_faults_up_to(scenario, Seed::new(draws.below(u64::MAX)), begin..begin + secs(80), LASTING_MAX_MS)
        .then_quiet(QUIET)
}

pub(super) fn few_nodes(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    over(draws, nodes)
}

pub(super) fn many_nodes(draws: &mut Rng) -> Scenario {
    over(draws, 25)
}
