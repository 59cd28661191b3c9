//! Every short schedule of faults, on clusters that elect a leader and keep their standing.

use cluster_sim::leaders::{Majority, PACES, Schedule, Trial};

use super::batch::run;

/// How many findings are printed for each trial; the others are only counted.
const PRINTED: usize = 10;

/// Plays all schedules on two to `nodes_max` nodes; returns whether no promise was broken.
pub(crate) fn leaders(jobs: usize, nodes_max: usize, steps: usize, has_roster: bool) -> bool {
    let mut broken = 0;
    for (nodes, pace) in (2..=nodes_max).flat_map(|nodes| PACES.map(|pace| (nodes, pace))) {
        let trial = Trial::new(if has_roster { Majority::OfRoster } else { Majority::OfExpected }, pace);
        let schedules = Schedule::all(nodes, steps);
        let outcomes = run(jobs, schedules.len(), |i| trial.play(&schedules[i]));
        let panicked = |schedule| Err(format!("a panic: {schedule}"));
        let outcomes =
            outcomes.into_iter().zip(&schedules).map(|(outcome, of)| outcome.unwrap_or_else(|| panicked(of)));
        let findings: Vec<String> = outcomes.filter_map(Result::err).collect();
        findings.iter().take(PRINTED).for_each(|finding| println!("{finding}"));
        println!(
            "{nodes} nodes, steps {pace:?} apart: {} of {} schedules broke a promise",
            findings.len(),
            schedules.len()
        );
        broken += findings.len();
    }
    broken == 0
}
