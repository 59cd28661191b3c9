//! Durable state under faults of network and operator, and under faults of its store.
//! `SIMULATION_SEED=1000..1500` tries other seeds.

mod lateness;
mod platform;
mod process;
mod sequences;
mod transit;

use std::sync::Mutex;
use std::time::Duration;

use campaign_support::history::NOT_LINEARIZABLE;
use campaign_support::nemesis;
use campaign_support::world::{Failure, NODES, S, World};
use cluster_durable::Durable;
use cluster_durable::store::{Arbiter, Tables};
use cluster_manager::Fate;
use cluster_sites::internal::Bug;
use cluster_testkit::storage::{StaleServer, StoreCosts};
use cluster_testkit::{Nemesis, SimStore, Simulation, StoreFault};

use process::{Accounts, KEYS, LONG, REST, Way, member};

const NOT_CONSERVED: &str = "money is not conserved";

/// When the nemesis is stopped.
const END: Duration = Duration::from_secs(160);

async fn disturb_store(nemesis: &Nemesis) {
    let store = nemesis.shared::<SimStore<Tables>>();
    let mut draws = nemesis.rng("store");
    while nemesis.now() < 55 * S {
        let one_in = 1 + draws.below(4);
        let span = Duration::from_millis(2 << draws.below(13));
        let fault = match draws.below(8) {
            0 => Some(StoreFault::Down),
            1 => Some(StoreFault::Slow(span)),
            2 => Some(StoreFault::LostReplies { one_in }),
            3 => Some(StoreFault::LateWrites { one_in, by: span }),
            _ => None,
        };
        nemesis.note(&format!("the store's fault is {fault:?}"));
        store.set_fault(fault);
        nemesis.sleep(Duration::from_millis(64 << draws.below(7))).await;
    }
    store.set_fault(None);
}

async fn add_stale_servers(nemesis: &Nemesis) {
    let store = nemesis.shared::<SimStore<Tables>>();
    let mut draws = nemesis.rng("stale servers");
    while nemesis.now() < 55 * S {
        let one_in = 1 + draws.below(4);
        let stale = match draws.below(4) {
            0 => Some(StaleServer::Replica { one_in }),
            1 => Some(StaleServer::FormerPrimary { one_in }),
            _ => None,
        };
        nemesis.note(&format!("the store's stale server is {stale:?}"));
        store.set_stale(stale);
        nemesis.sleep(Duration::from_millis(256 << draws.below(5))).await;
    }
    store.set_stale(None);
}

async fn audit(nemesis: &Nemesis, way: Way) -> Result<(), Failure> {
    nemesis.sleep(LONG).await;
    let count_pending = || nemesis.shared::<SimStore<Tables>>().inspect(Tables::pending_messages);
    // One key may have gathered its messages throughout the faults, and handles them one at a time.
    if let backlog @ 1.. = count_pending() {
        nemesis.sleep(REST * backlog as u32).await;
    }
    let pending = count_pending();
    let accounts = nemesis.nodes()[0].exposed::<Durable<Accounts>>().ok_or("the first node does not serve")?;
    let world = nemesis.shared::<Mutex<World>>();
    let mut paid = Vec::new();
    let mut received = Vec::new();
    for key in 0..KEYS {
        let (number, add) = world.lock().unwrap().history.begin(key.to_string(), true);
        let account = accounts.read(&add.key, None, LONG).await?.state;
        world.lock().unwrap().history.end(number, Ok::<_, (Fate, _)>(account.paid.iter().sum()));
        paid.extend(account.paid);
        received.extend(account.received);
    }
    paid.sort_unstable();
    received.sort_unstable();
    if paid != received || !paid.is_sorted_by(|a, b| a < b) || pending > 0 {
        return Err(
            format!("{NOT_CONSERVED}: {} paid, {} received, {pending} pending", paid.len(), received.len()).into()
        );
    }
    world.lock().unwrap().history.written.extend(paid);
    sequences::audit(&accounts, way).await
}

/// Rows take time to return, so a read can be answered after a later commit.
fn store() -> SimStore<Tables> {
    let store = SimStore::new(Tables::default(), Duration::from_millis(20), 32);
    let mut costs = StoreCosts::default();
    costs.row_read = Duration::from_millis(3);
    store.set_costs(costs);
    store
}

fn simulation(arbiter: Arbiter) -> Simulation {
    simulation_of(arbiter, Way::Direct)
}

fn simulation_of(arbiter: Arbiter, way: Way) -> Simulation {
    Simulation::new(NODES)
        .at_least(NODES)
        .sharing(World::new)
        .sharing(store)
        .system(move |node| member(node, (arbiter, way)))
        .nemesis(10 * S..END, move |nemesis| async move {
            let faults = async {
                match arbiter {
                    Arbiter::Store => platform::run(nemesis.clone()).await,
                    // The nodes keep their weights in this campaign.
                    _ => nemesis::run(nemesis.clone(), |_, _| {}).await,
                }
            };
            let damage = sequences::damage_rows(&nemesis);
            let delays = lateness::disturb(&nemesis);
            let run = async {
                tokio::join!(biased; faults, disturb_store(&nemesis), add_stale_servers(&nemesis), damage, delays).0?;
                audit(&nemesis, way).await?;
                if arbiter == Arbiter::Store {
                    lateness::disturb_for_long(&nemesis, END).await;
                }
                Ok(())
            };
            lateness::watching(&nemesis, run).await
        })
        .then_quiet(S)
        .at_the_end("the history is linearizable", |end| end.shared::<Mutex<World>>().lock().unwrap().history.check())
        .finally("the audit has ended", |node| {
            !node.shared::<Mutex<World>>().lock().unwrap().history.written.is_empty()
        })
}

#[test]
fn durable_state_is_linearizable_and_conserves_money() {
    // In 2,701,022,272, a key begins a long backlog only after the pause that follows a crash.
    // In the last, fences without an answer come between the owners of a shard that has marked messages.
    let seeds = (0..6).chain([2_701_022_272, 70_015]);
    simulation(Arbiter::Voters).seeds(seeds).try_run().unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn replicas_without_voters_are_linearizable_conserve_money_and_settle() {
    // In 2,701,021,210, a commit with messages lands over ten seconds after their date.
    // In the last two, the last that a node reads of a failed member is not a packet of membership.
    let seeds = (0..6).chain([2_701_021_210, 3_004, 8_178]);
    simulation(Arbiter::Store).seeds(seeds).try_run().unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn money_is_conserved_across_groups() {
    let simulation = simulation_of(Arbiter::Store, Way::ThroughTransit);
    // In the last, a stand-in is nearer to the store than the member to which it hands a shard over.
    simulation.seeds([0, 1, 2, 8_147]).try_run().unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn a_planted_run_of_a_cancelled_timer_is_found() {
    let _planted = Bug::RunsWithdrawnMessages.plant();
    let simulation = simulation_of(Arbiter::Store, Way::ThroughTransit);
    assert!(simulation.seeds([0]).try_run().is_err_and(|failure| failure.to_string().contains(NOT_CONSERVED)));
}

#[test]
fn a_planted_hold_on_unserved_shards_is_found() {
    let _planted = Bug::KeepsUnservedShards.plant();
    let run = |seed| simulation(Arbiter::Store).seeds([seed]).try_run().err();
    assert!((0..20).filter_map(run).any(|failure| failure.to_string().contains(lateness::KEPT)));
}

#[test]
fn a_seed_of_durable_state_gives_the_same_run_twice() {
    simulation(Arbiter::Voters).seeds(6..8).try_run_twice().unwrap_or_else(|failure| panic!("{failure}"));
    simulation(Arbiter::Store).seeds([6]).try_run_twice().unwrap_or_else(|failure| panic!("{failure}"));
}

/// Each search begins with the seed that is likeliest to show its mistake.
#[expect(clippy::print_stderr, reason = "it tells where the search should begin")]
fn assert_found(bugs: &[(Bug, u64)]) {
    for &(bug, first) in bugs {
        let _planted = bug.plant();
        let run = |seed| simulation(Arbiter::Voters).seeds([seed]).try_run().err();
        let mut failures = (first..20).chain(0..first).filter_map(run);
        let found =
            failures.find(|it| [NOT_LINEARIZABLE, NOT_CONSERVED].iter().any(|words| it.to_string().contains(words)));
        eprintln!("{bug:?} is found by seed {}", found.unwrap_or_else(|| panic!("{bug:?} was not found")).seed);
    }
}

#[test]
fn each_planted_mistake_in_durable_state_is_found() {
    assert_found(&[
        (Bug::AssumesCommitFailed, 0),
        (Bug::RevealsUncommitted, 1),
        (Bug::KeepsFailedChanges, 0),
        (Bug::EvictsUncommitted, 0),
        (Bug::ForgetsIdsEarly, 0),
        (Bug::RedeliversMessages, 0),
    ]);
}

#[test]
fn planted_trust_in_a_stale_server_is_found() {
    assert_found(&[(Bug::TrustsStaleStates, 0), (Bug::TrustsStaleMessages, 0)]);
}

#[test]
fn a_planted_overtaking_of_a_failing_message_and_blame_for_the_stores_trouble_are_found() {
    for (bug, symptom) in
        [(Bug::OvertakesFailed, sequences::OVERTAKEN), (Bug::CountsUnreadableState, sequences::USED_ATTEMPT)]
    {
        let _planted = bug.plant();
        let run = |seed| simulation_of(Arbiter::Store, Way::ThroughTransit).seeds([seed]).try_run().err();
        assert!((0..20).filter_map(run).any(|failure| failure.to_string().contains(symptom)), "{bug:?} was not found");
    }
}
