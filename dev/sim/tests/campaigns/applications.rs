//! Applications drawn from a seed, on whole nodes with default settings, under an open-loop load and drawn faults.
//!
//! `SIMULATION_SEED=A..B cargo xtask campaigns drawn_applications` runs other seeds.

mod faults;
mod isolation;
mod ledger;
mod model;
mod process;
mod stalls;

use std::sync::Arc;

use cluster_sites::internal::Bug;
use cluster_testkit::Simulation;
use cluster_testkit::internal::SimulationInternals;

use ledger::Ledger;
use model::Application;

/// The seeds within which a planted bug must be found.
const SEARCH: std::ops::Range<u64> = 0..40;

fn simulation(seed: u64) -> Simulation {
    let app = Arc::new(Application::draw(seed));
    let cluster = Simulation::new(app.nodes).at_least(app.nodes);
    let faulty = app.faults.iter().fold(cluster, |simulation, (at, act)| simulation.at(*at, act.clone()));
    faulty
        .then_quiet(app.end() - app.calm())
        .sharing(move || Ledger::new(Arc::clone(&app)))
        .system(process::run)
        .recovering()
        .at_the_end("the application", |end| end.shared::<Ledger>().check())
}

#[test]
fn drawn_applications_keep_every_invariant() {
    Simulation::drawn(simulation).seeds(0..10).run();
}

fn crowded(seed: u64) -> Simulation {
    let app = Arc::new(Application::draw(seed).crowded());
    Simulation::new(app.nodes)
        .at_least(app.nodes)
        .over(isolation::path())
        .then_quiet(isolation::END)
        .sharing(move || Ledger::new(Arc::clone(&app)))
        .system(process::run)
        .at_the_end("the application", |end| end.shared::<Ledger>().check())
}

#[test]
fn drawn_applications_leave_a_light_flow_its_latency() {
    Simulation::drawn(crowded).seeds(0..10).run();
}

/// Asserts that some seed breaks this invariant with the bug, and passes without it.
fn assert_found(simulation: fn(u64) -> Simulation, bug: Bug, invariant: &str) {
    let planted = bug.plant();
    let mut failures = SEARCH.filter_map(|seed| Simulation::drawn(simulation).seeds([seed]).try_run().err());
    let jam = failures.find(|failure| failure.to_string().contains(invariant));
    let failure = jam.expect("no seed jams");
    drop(planted);
    Simulation::drawn(simulation).seeds([failure.seed]).run();
}

#[test]
fn requests_that_share_permits_are_found() {
    assert_found(simulation, Bug::RequestsSharePermits, "goodput recovers");
}

#[test]
fn an_inbox_that_waits_for_ever_is_found() {
    assert_found(simulation, Bug::InboxWaitsForEver, ledger::OUTCOME);
}

#[test]
fn handlers_that_wait_to_send_are_found() {
    assert_found(simulation, Bug::HandlersWaitToSend, ledger::OUTCOME);
}

#[test]
fn lanes_that_share_their_room_are_found() {
    assert_found(crowded, Bug::LanesShareRoom, isolation::ISOLATION);
}

#[test]
fn writes_that_stop_handlers_are_found() {
    assert_found(crowded, Bug::WritesStopHandlers, isolation::ISOLATION);
}
