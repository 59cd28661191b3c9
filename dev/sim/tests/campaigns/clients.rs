//! Clients drawn from a seed, which call whole nodes in an open loop under drawn faults.
//!
//! `SIMULATION_SEED=A..B cargo xtask campaigns drawn_clients` runs other seeds.

mod ledger;
mod plan;
mod programs;

use cluster_sites::internal::Bug;
use cluster_testkit::Simulation;
use cluster_testkit::internal::SimulationInternals;

use ledger::{AVOIDANCE, GOODPUT, INVARIANTS, Ledger, NAMES, SHARE, UPKEEP};
use plan::{CALL_MAX, Plan};

/// The seeds within which a planted bug must be found.
const SEARCH: std::ops::Range<u64> = 0..40;

fn simulation(seed: u64) -> Simulation {
    let plan = Plan::draw(seed);
    let mut simulation = Simulation::new(plan.servers).at_least(plan.servers).system(programs::serve);
    let mut last_act = std::time::Duration::ZERO;
    for (at, act) in plan.acts() {
        simulation = simulation.at(at, act);
        last_act = at;
    }
    for _ in &plan.clients {
        simulation = simulation.client(programs::drive);
    }
    for (name, check) in INVARIANTS {
        simulation = simulation.at_the_end(name, move |end| end.shared::<Ledger>().check(check));
    }
    simulation.then_quiet(plan.judged().end + CALL_MAX - last_act).sharing(move || Ledger::new(plan.clone()))
}

#[test]
fn drawn_clients_keep_every_invariant() {
    Simulation::drawn(simulation).seeds(0..80).run();
}

#[test]
fn a_seed_of_clients_repeats() {
    Simulation::drawn(simulation).seeds(0..3).try_run_twice().unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn each_mistake_of_a_client_is_found() {
    for &bug in Bug::CLIENT {
        let invariant = match bug {
            Bug::ClientLoadsOneHost => GOODPUT,
            Bug::ClientAwaitsDeadHost => UPKEEP,
            Bug::ClientAvoidsRestartedHost => SHARE,
            Bug::ClientOverlooksPartialFaults => AVOIDANCE,
            Bug::ClientTrustsFormerAddress => NAMES,
            _ => panic!("no invariant is named for {bug:?}"),
        };
        let _planted = bug.plant();
        let mut failures = SEARCH.filter_map(|seed| Simulation::drawn(simulation).seeds([seed]).try_run().err());
        assert!(failures.any(|failure| failure.to_string().contains(invariant)), "{bug:?} is not found");
    }
}
