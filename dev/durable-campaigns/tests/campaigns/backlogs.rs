//! Durable state beside drawn neighbours, and then under load through a drawn fault of its store.
//! `SIMULATION_SEED=1000..1500` tries other seeds.

mod isolation;
pub(crate) mod process;
mod recovery;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use campaign_support::world::{Failure, S};
use cluster_durable::Durable;
use cluster_durable::store::Tables;
use cluster_manager::types::Seed;
use cluster_sites::internal::Bug;
use cluster_testkit::internal::SimulationInternals;
use cluster_testkit::storage::StoreCosts;
use cluster_testkit::{Nemesis, SimStore, Simulation};

use process::{Keys, member};

const MS: Duration = Duration::from_millis(1);

/// More than the calls that two nodes give up in the longest stall. A real store cancels those, and this one does not.
const WORKERS: usize = 64;

const OVERTAKEN: &str = "a message was overtaken";

/// What a seed has drawn for the whole run.
#[derive(Debug, Clone, Copy)]
struct Setup {
    /// Of a call to the store, in all.
    latency: Duration,
    /// The eighths of it that pass on the way there, and on the way back.
    ways: [u32; 2],
    places: u32,
    /// Beside the first node, which only votes and calls.
    servers: usize,
}

/// One trial's view of the world.
struct Trial {
    nemesis: Nemesis,
    setup: Setup,
    keys: Durable<Keys>,
    store: SimStore<Tables>,
}

struct HasEnded(AtomicBool);

impl Setup {
    fn draw(seed: u64) -> Self {
        let mut draws = Seed::new(seed).stream();
        Self {
            latency: MS.mul_f64(500_f64.powf(draws.fraction())),
            ways: [(); 2].map(|()| draws.below(4) as u32),
            places: [16, 256, 4_096][draws.below(3) as usize],
            servers: 1 + draws.below(2) as usize,
        }
    }

    fn costs(self) -> StoreCosts {
        let mut costs = StoreCosts::default();
        [costs.there, costs.back] = self.ways.map(|eighths| self.latency * eighths / 8);
        costs
    }

    /// The work that a call is given.
    fn budget(self) -> Duration {
        300 * MS + self.latency
    }
}

async fn run(nemesis: Nemesis, setup: Setup) -> Result<(), Failure> {
    nemesis.note(&format!("{setup:?}"));
    let keys = nemesis.nodes()[0].exposed::<Durable<Keys>>().ok_or("the first node has not started")?;
    let store = SimStore::clone(&nemesis.shared::<SimStore<Tables>>());
    let trial = Trial { keys: Durable::clone(&keys), store, nemesis, setup };
    isolation::run(&trial).await?;
    recovery::run(&trial).await?;
    trial.nemesis.shared::<HasEnded>().0.store(true, Ordering::Relaxed);
    Ok(())
}

fn simulation() -> Simulation {
    Simulation::drawn(|seed| {
        let setup = Setup::draw(seed);
        let StoreCosts { there, back, .. } = setup.costs();
        Simulation::new(1 + setup.servers)
            .at_least(1 + setup.servers)
            .sharing(move || SimStore::new(Tables::default(), setup.latency - there - back, WORKERS))
            .sharing(process::Neighbours::default)
            .sharing(|| HasEnded(false.into()))
            .system(move |node| member(node, setup))
            .nemesis(20 * S..400 * S, move |nemesis| run(nemesis, setup))
            .finally("the trial has ended", |node| node.shared::<HasEnded>().0.load(Ordering::Relaxed))
    })
}

#[test]
fn light_keys_stay_within_their_bounds_and_goodput_returns() {
    simulation().seeds(0..4).try_run().unwrap_or_else(|failure| panic!("{failure}"));
}

/// A look-up beside an unreadable row, a message behind one that seemed so, an evicted state, commits that grew, and a long
/// search for an unreadable message.
#[test]
fn seeds_that_have_broken_a_bound_keep_it() {
    simulation().seeds([1192, 1303, 1528, 1535, 3111]).try_run().unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn a_seed_with_backlogs_gives_the_same_run_twice() {
    simulation().seeds([8]).try_run_twice().unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
#[expect(clippy::print_stderr, reason = "it tells where the search should begin")]
fn each_planted_mistake_in_the_scheduling_of_durable_state_is_found() {
    // With the seed that is likeliest to show each.
    for (bug, words, first) in [
        (Bug::QueuesAllMessages, isolation::REQUEST_BEHIND_MESSAGES, 0),
        (Bug::AdmitsTwice, recovery::NO_GOODPUT, 5),
        (Bug::CommitsGrow, recovery::NO_GOODPUT, 0),
        (Bug::RepeatsFailedReads, isolation::LIGHT_REQUEST, 1),
        (Bug::BacklogTakesAllPlaces, isolation::LIGHT_MESSAGE, 6),
    ] {
        let _planted = bug.plant();
        let mut failures = (first..30).chain(0..first).filter_map(|seed| simulation().seeds([seed]).try_run().err());
        let found = failures.find(|failure| failure.to_string().contains(words));
        eprintln!("{bug:?} is found by seed {}", found.unwrap_or_else(|| panic!("{bug:?} was not found")).seed);
    }
}
