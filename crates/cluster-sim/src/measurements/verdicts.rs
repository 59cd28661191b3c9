//! Every short schedule of faults, before the judge and its oracle.

use cluster_testkit::leaders::Schedule;
use cluster_testkit::scenario::Level;
use cluster_testkit::verdicts::{PACES, scenario};

use super::batch::run;

/// How many findings are printed for each size and pace; the others are only counted.
const PRINTED: usize = 10;

/// Plays all schedules on two to `nodes_max` nodes; returns whether no promise was broken.
pub(crate) fn verdicts(jobs: usize, nodes_max: usize, steps: usize) -> bool {
    let mut broken = 0;
    for (nodes, pace) in (2..=nodes_max).flat_map(|nodes| PACES.map(|pace| (nodes, pace))) {
        let schedules = Schedule::all(nodes, steps);
        let first_finding = |seed: usize| {
            let outcome = cluster_testkit::play::run(&scenario(&schedules[seed], pace), Level::L0, seed as u64);
            outcome.findings.first().map(ToString::to_string)
        };
        let outcomes = run(jobs, schedules.len(), first_finding).into_iter().zip(&schedules);
        let findings =
            outcomes.filter_map(|(outcome, of)| Some(format!("{of}: {}", outcome.unwrap_or(Some("a panic".into()))?)));
        let findings: Vec<String> = findings.collect();
        findings.iter().take(PRINTED).for_each(|finding| println!("{finding}"));
        println!("{nodes} nodes, {pace:?} apart: {} of {} schedules broke a promise", findings.len(), schedules.len());
        broken += findings.len();
    }
    broken == 0
}
