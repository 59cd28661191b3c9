//! Every short schedule of faults, before the judge and its oracle.

use std::path::Path;

use cluster_sim::leaders::Schedule;
use cluster_sim::verdicts::{PACES, scenario};
use cluster_testkit::internal::Saved;
use cluster_testkit::scenario::Level;

use super::batch::run;

/// How many findings are printed and saved for each size and pace; the others are only counted.
const PRINTED: usize = 10;

const SAVED_IN: &str = "target/sim";

/// Plays all schedules on two to `nodes_max` nodes; returns whether no promise was broken.
pub(crate) fn verdicts(jobs: usize, nodes_max: usize, steps: usize) -> bool {
    let mut broken = 0;
    for (nodes, pace) in (2..=nodes_max).flat_map(|nodes| PACES.map(|pace| (nodes, pace))) {
        let schedules = Schedule::all(nodes, steps);
        let first_finding = |seed: usize| {
            let outcome = cluster_testkit::play::run(&scenario(&schedules[seed], pace), Level::L0, seed as u64);
            outcome.findings.first().map(ToString::to_string)
        };
        let outcomes = run(jobs, schedules.len(), first_finding).into_iter().enumerate();
        let findings = outcomes.filter_map(|(seed, outcome)| Some((seed, outcome.unwrap_or(Some("a panic".into()))?)));
        let findings = Vec::from_iter(findings);
        for (seed, finding) in findings.iter().take(PRINTED) {
            println!("{}: {finding}", schedules[*seed]);
            let file = Path::new(SAVED_IN).join(format!("verdicts-{nodes}-{}-{seed}.json", pace.as_secs()));
            let saved = Saved::new(Level::L0, *seed as u64, scenario(&schedules[*seed], pace));
            match std::fs::create_dir_all(SAVED_IN).and_then(|()| saved.save(&file)) {
                Ok(()) => println!("  again: cargo xtask sim replay --trace {}", file.display()),
                Err(error) => println!("  the schedule cannot be written to {}: {error}", file.display()),
            }
        }
        println!("{nodes} nodes, {pace:?} apart: {} of {} schedules broke a promise", findings.len(), schedules.len());
        broken += findings.len();
    }
    broken == 0
}
