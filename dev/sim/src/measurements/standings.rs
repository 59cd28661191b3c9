//! Thousands of clusters whose nodes ask for their own standing.

use cluster_gossip::SwimConfig;
use cluster_sim::standings::{Outcome, Partitions, run_world};
use cluster_sites::internal::Bug;

use super::batch::run;
use super::liars::core_bug;

/// How many findings are printed; the others are only counted.
const PRINTED: usize = 20;

/// Prints what the nodes of this many clusters were told about their own standing; returns whether it was always true.
pub(crate) fn standings(jobs: usize, base: u64, seeds: usize, overlap: bool, plant: Option<&str>) -> bool {
    let bug = match core_bug(plant) {
        Ok(bug) => bug,
        Err(reason) => {
            eprintln!("error: {reason}");
            return false;
        }
    };
    let partitions = if overlap { Partitions::Overlap } else { Partitions::Follow };
    let outcomes: Vec<Outcome> = run(jobs, seeds, |i| {
        let _planted = bug.map(Bug::plant);
        run_world(&SwimConfig::lan(), partitions, base + i as u64)
    })
    .into_iter()
    .map(Option::unwrap_or_default)
    .collect();
    let declared: usize = outcomes.iter().map(|outcome| outcome.declared).sum();
    let good: u64 = outcomes.iter().map(|outcome| outcome.good).sum();
    let failed = outcomes.iter().filter(|outcome| !outcome.findings.is_empty()).count();
    println!("{seeds} clusters: nodes in good standing declared live members failed {declared} times");
    println!(
        "nodes that could answer were in good standing for {:.1} % of the time",
        good as f64 / seeds as f64 / 10.0
    );
    let findings = outcomes.iter().enumerate();
    let findings = findings.flat_map(|(i, outcome)| outcome.findings.iter().map(move |what| (base + i as u64, what)));
    for (seed, finding) in findings.take(PRINTED) {
        println!("seed {seed}: {finding}");
    }
    println!("{failed} of {seeds} broke a promise");
    failed == 0
}
