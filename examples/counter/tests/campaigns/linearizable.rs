//! The counters behave like one machine's, whatever happens. `SIMULATION_SEED=1000..1500` tries other seeds.

mod process;

use std::sync::Mutex;

use campaign_support::history::NOT_LINEARIZABLE;
use campaign_support::nemesis;
use campaign_support::world::{NODES, S, World};
use cluster_sites::internal::Bug;
use cluster_testkit::Simulation;

use process::{Server, member, set_weight};

fn simulation() -> Simulation {
    Simulation::new(NODES)
        .at_least(NODES)
        .sharing(World::new)
        .sharing(Mutex::<Server>::default)
        .system(member)
        .nemesis(10 * S..140 * S, |nemesis| nemesis::run(nemesis, set_weight))
        .then_quiet(S)
        .at_the_end("the history is linearizable", |end| end.shared::<Mutex<World>>().lock().unwrap().history.check())
        .finally("goodput is back", |node| node.shared::<Mutex<World>>().lock().unwrap().has_recovered)
}

/// The operator's acts are not in a schedule, so a failure is not shrunk.
#[track_caller]
fn check(simulation: &Simulation) {
    simulation.try_run().unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn counters_are_linearizable_under_faults_and_goodput_returns() {
    check(&simulation().seeds(0..4));
}

#[test]
fn the_same_holds_when_kernels_are_trusted() {
    check(&simulation().configure(|config| config.trust_kernel = true).seeds(4..6));
}

#[test]
fn a_seed_of_shards_gives_the_same_run_twice() {
    simulation().seeds(6..8).try_run_twice().unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn each_planted_mistake_breaks_linearizability() {
    for bug in [Bug::RepeatsUnknown, Bug::ServesAfterTerm, Bug::UsesStaleState] {
        let _planted = bug.plant();
        let mut failures = (0..20).filter_map(|seed| simulation().seeds([seed]).try_run().err());
        assert!(failures.any(|failure| failure.to_string().contains(NOT_LINEARIZABLE)), "{bug:?} was not found");
    }
}
