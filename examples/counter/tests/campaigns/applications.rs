//! Sharded applications drawn from a seed, over a store that takes time, under a load that does not slow down.
//!
//! `SIMULATION_SEED=A..B cargo xtask campaigns drawn_services` runs other seeds.

mod faults;
mod ledger;
mod model;
mod process;

use cluster_sites::internal::Bug;
use cluster_testkit::Simulation;
use cluster_testkit::internal::SimulationInternals;

use ledger::Ledger;
use model::{Application, FAULTS, NODES};

fn simulation() -> Simulation {
    Simulation::drawn(|seed| {
        let app = Application::draw(seed);
        Simulation::new(NODES)
            .at_least(NODES)
            .sharing(move || Ledger::new(app))
            .system(process::run)
            .nemesis(FAULTS.start..app.calm(), faults::run)
            .then_quiet(app.end() - app.calm())
            .recovering()
            .at_the_end("the application", |end| end.shared::<Ledger>().check())
    })
}

#[test]
fn drawn_services_keep_every_invariant() {
    // The store's faults are not in a schedule, so a failure is not shrunk.
    simulation().seeds(0..10).try_run().unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn a_seed_of_a_drawn_service_gives_the_same_run_twice() {
    simulation().seeds([10]).try_run_twice().unwrap_or_else(|failure| panic!("{failure}"));
}

/// In these, a retry or a stand-in can get ahead of the request that waits for a cycle's shard to be loaded again.
#[test]
fn the_reload_after_a_cycle_costs_no_other_request() {
    let seeds = [70_156, 70_215, 70_235, 70_279, 70_339, 70_461, 70_497];
    simulation().seeds(seeds).try_run().unwrap_or_else(|failure| panic!("{failure}"));
}

/// The search begins with the seed that is likeliest to show it.
fn assert_found(bug: Bug, invariant: &str, first: u64) {
    let planted = bug.plant();
    let mut failures = (first..40).chain(0..first).filter_map(|seed| simulation().seeds([seed]).try_run().err());
    let found = failures.find(|failure| failure.to_string().contains(invariant));
    let seed = found.unwrap_or_else(|| panic!("{bug:?} was not found")).seed;
    drop(planted);
    assert!(simulation().seeds([seed]).try_run().is_ok(), "seed {seed} fails without {bug:?} too");
}

#[test]
fn the_planted_collapse_of_never_shedding_is_found() {
    assert_found(Bug::NeverSheds, ledger::HOT_KEY, 0);
}

#[test]
fn the_planted_collapse_of_loading_all_at_once_is_found() {
    assert_found(Bug::LoadsAllAtOnce, ledger::GOODPUT, 28);
}

#[test]
fn the_planted_collapse_of_ignoring_cycles_is_found() {
    assert_found(Bug::IgnoresCycles, ledger::CYCLES, 4);
}

#[test]
fn the_planted_collapse_of_forgetting_arrivals_is_found() {
    assert_found(Bug::ForgetsArrivals, ledger::STATE, 0);
}
