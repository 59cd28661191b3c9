//! The recovery invariant, on loads whose successes are scripted.

use std::ops::Range;
use std::time::Duration;

use cluster_testkit::{Act, Simulation};

const SECOND: Duration = Duration::from_secs(1);

/// The checks that fail if 100 operations a second succeed, less `lost` of them in some seconds after a fault at 2 s.
fn failed_checks(lost: u32, seconds: Range<u32>, load_seconds: u32) -> Vec<&'static str> {
    let simulation = Simulation::new(1).restart(SECOND..2 * SECOND, 0).then_quiet(30 * SECOND).recovering();
    let simulation = simulation.workload(move |node| {
        let seconds = seconds.clone();
        async move {
            let has_crashed = node.boot() > 1;
            let first = if has_crashed { 2 } else { 0 };
            node.sleep(SECOND / 2).await;
            for second in first..load_seconds {
                let lost = if has_crashed && seconds.contains(&second) { lost } else { 0 };
                (lost..100).for_each(|_| node.note_success());
                node.sleep(SECOND).await;
            }
        }
    });
    checks(&simulation)
}

fn checks(simulation: &Simulation) -> Vec<&'static str> {
    simulation.try_run().err().iter().flat_map(|failure| &failure.findings).map(|finding| finding.check).collect()
}

#[test]
fn goodput_has_ten_seconds_to_recover() {
    assert_eq!(failed_checks(100, 2..12, 30), [""; 0]);
    assert_eq!(failed_checks(100, 2..13, 30), ["goodput recovers"]);
}

#[test]
fn goodput_must_reach_95_percent_and_stay_there() {
    assert_eq!(failed_checks(5, 2..30, 30), [""; 0]);
    assert_eq!(failed_checks(6, 2..30, 30), ["goodput recovers"]);
    assert_eq!(failed_checks(100, 24..25, 30), ["goodput recovers"]);
}

#[test]
fn a_load_that_ends_too_early_fails() {
    assert_eq!(failed_checks(0, 2..30, 16), ["goodput can be compared"]);
}

#[test]
fn the_successes_of_clients_count() {
    let simulation = Simulation::new(1).at(SECOND, Act::Heal).recovering().client(|client| async move {
        for _ in 0..20 {
            client.sleep(SECOND).await;
            client.note_success();
        }
    });
    assert_eq!(checks(&simulation), [""; 0]);
}
