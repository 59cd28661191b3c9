//! Thousands of clusters in which some nodes are away, and return.

use cluster_sim::returns::run_world;

use super::batch::run;

/// How many clusters with findings are printed; the others are only counted.
const PRINTED: usize = 20;

/// Prints the first finding of each cluster; returns whether there was none.
pub(crate) fn returns(jobs: usize, base: u64, seeds: usize) -> bool {
    let findings = run(jobs, seeds, |i| run_world(base + i as u64).into_iter().next());
    let findings: Vec<_> = (base..).zip(findings).filter_map(|(seed, finding)| Some((seed, finding??))).collect();
    for (seed, finding) in findings.iter().take(PRINTED) {
        println!("seed {seed}: {finding}");
    }
    println!("{} of {seeds} clusters with returning nodes broke a promise", findings.len());
    findings.is_empty()
}
