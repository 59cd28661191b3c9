//! Conditions drawn for every scenario besides its own theme: path latencies, background traffic, the order in which
//! tasks run, lifelines, and rare branches (`buggify!`).

use std::time::Duration;

use cluster_testkit::Act;
use cluster_testkit::net::{Latency, LinkModel};
use cluster_testkit::scenario::Scenario;
use cluster_types::Seed;

use super::{Entry, ms};

/// One-way latencies in milliseconds: within a rack, a building, a city and a continent. Paths around the world are
/// left out, because some operations take longer on them than promised so far (docs/dev/corner-cases.md).
const PATHS: [(u64, u64); 4] = [(0, 1), (1, 2), (5, 10), (40, 60)];

/// Longer scenarios run without traffic, which would take up almost all of the run.
const TALKS_FOR: Duration = Duration::from_secs(600);

/// Scenarios whose nodes take longer than this per message get no background traffic.
const HANDLED_WITHIN: Duration = Duration::from_secs(2);

pub(super) fn draw(entry: &Entry, scenario: &mut Scenario, seed: Seed) {
    // Scenarios that choose their own path model keep it.
    if scenario.links == LinkModel::lan() {
        let (low, high) = PATHS[seed.below(0, PATHS.len() as u64) as usize];
        scenario.links.latency = Latency::Uniform(ms(low), ms(high));
    }
    let short = ms(scenario.until_ms) <= TALKS_FOR;
    // Traffic and rare branches cost bytes.
    let costs = scenario.expect.bytes_per_s_max.is_some();
    scenario.shuffled = !entry.large && seed.below(2, 2) == 0;
    // If handling a message takes longer than its deadline, a queue of them cannot finish in time.
    let handled = ms(scenario.limits.handling_ms.unwrap_or(0)) < HANDLED_WITHIN;
    // A load brings its own traffic, with deadlines that allow for the wait.
    let loaded = scenario.steps.iter().any(|step| matches!(step.act, Act::Saturate { .. }));
    scenario.traffic = short && !entry.large && !costs && handled && !loaded;
    // Production has them, and detection by silence alone is the harder case.
    scenario.lifelines |= seed.below(3, 2) == 0;
    // A node that answers late while its end is forged to all observers cannot be told from a dead one
    // (docs/evaluation/limitations.md).
    let forged = scenario.steps.iter().any(|step| matches!(step.act, Act::Forge { .. }));
    scenario.storm = short && !entry.large && !costs && !forged && seed.below(1, 2) == 0;
}
