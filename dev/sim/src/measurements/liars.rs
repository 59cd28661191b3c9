//! Thousands of clusters, each with one lying member.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_gossip::SwimConfig;
use cluster_sim::bugs;
use cluster_sim::liars::{Outcome, run_world};
use cluster_sites::internal::Bug;

use super::batch::run;

/// How many findings are printed; the others are only counted.
const PRINTED: usize = 20;

/// How often progress is printed.
const TOLD_EVERY: usize = 5_000;

/// Prints what a liar achieved in this many clusters; returns whether it achieved nothing forbidden.
pub(crate) fn liars(jobs: usize, base: u64, seeds: usize, plant: Option<&str>) -> bool {
    let bug = match core_bug(plant) {
        Ok(bug) => bug,
        Err(reason) => {
            eprintln!("error: {reason}");
            return false;
        }
    };
    let done = AtomicUsize::new(0);
    let outcomes: Vec<Outcome> = run(jobs, seeds, |i| {
        let _planted = bug.map(Bug::plant);
        let outcome = run_world(&SwimConfig::lan(), base + i as u64);
        let count = done.fetch_add(1, Ordering::Relaxed) + 1;
        if count.is_multiple_of(TOLD_EVERY) {
            eprintln!("{count} of {seeds}");
        }
        outcome
    })
    .into_iter()
    .map(Option::unwrap_or_default)
    .collect();
    let lies: u64 = outcomes.iter().map(|outcome| outcome.lies).sum();
    let suspicions: usize = outcomes.iter().map(|outcome| outcome.suspicions).sum();
    let mut declared: Vec<Duration> = outcomes.iter().filter_map(|outcome| outcome.declared_after).collect();
    declared.sort();
    let failed = outcomes.iter().filter(|outcome| !outcome.findings.is_empty()).count();
    println!("{seeds} clusters with a liar, {lies} lies: honest members suspected {suspicions} times");
    if let Some(last) = declared.last() {
        let at = |share: usize| declared[(declared.len() - 1) * share / 100].as_secs_f64();
        let (median, most, last) = (at(50), at(99), last.as_secs_f64());
        println!(
            "{} deaths, known to all after {median:.1} s (median), {most:.1} s (99 %), {last:.1} s",
            declared.len()
        );
    }
    let findings = outcomes
        .iter()
        .enumerate()
        .flat_map(|(i, outcome)| outcome.findings.iter().map(move |finding| (base + i as u64, finding)));
    for (seed, finding) in findings.take(PRINTED) {
        println!("seed {seed}: {finding}");
    }
    println!("{failed} of {seeds} broke a promise");
    failed == 0
}

/// The bug of the membership core with this name, if a name is given.
pub(super) fn core_bug(plant: Option<&str>) -> Result<Option<Bug>, String> {
    let Some(name) = plant else { return Ok(None) };
    let bug = bugs::named(name)?;
    if Bug::MEMBERSHIP.contains(&bug) {
        Ok(Some(bug))
    } else {
        Err(format!("{name:?} is not a planted bug of the core"))
    }
}
