//! Durable state under the counters' faults of network and operator, and under faults of its store.
//! `SIMULATION_SEED=1000..1500` tries other seeds.

mod process;

use std::sync::Mutex;
use std::time::Duration;

use cluster_durable::store::Tables;
use cluster_durable::{Bug, Durable};
use cluster_manager::Fate;
use cluster_testkit::{Nemesis, SimStore, Simulation, StaleServer, StoreFault};

use crate::history::NOT_LINEARIZABLE;
use crate::nemesis;
use crate::world::{Failure, NODES, S, World};
use process::{Accounts, KEYS, LONG, member};

const NOT_CONSERVED: &str = "money is not conserved";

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

async fn audit(nemesis: &Nemesis) -> Result<(), Failure> {
    nemesis.sleep(LONG).await;
    let pending = nemesis.shared::<SimStore<Tables>>().inspect(Tables::pending_messages);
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
    Ok(())
}

fn simulation(bug: Option<Bug>) -> Simulation {
    Simulation::new(NODES)
        .at_least(NODES)
        .sharing(World::new)
        .sharing(|| SimStore::new(Tables::default(), Duration::from_millis(20), 32))
        .system(move |node| member(node, bug))
        .nemesis(10 * S..160 * S, |nemesis| async move {
            tokio::join!(biased; nemesis::run(nemesis.clone()), disturb_store(&nemesis), add_stale_servers(&nemesis))
                .0?;
            audit(&nemesis).await
        })
        .then_quiet(S)
        .at_the_end("the history is linearizable", |end| end.shared::<Mutex<World>>().lock().unwrap().history.check())
        .finally("the audit has ended", |node| {
            !node.shared::<Mutex<World>>().lock().unwrap().history.written.is_empty()
        })
}

#[test]
fn durable_state_is_linearizable_and_conserves_money() {
    simulation(None).seeds(0..6).try_run().unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn a_seed_of_durable_state_gives_the_same_run_twice() {
    simulation(None).seeds(6..8).try_run_twice().unwrap_or_else(|failure| panic!("{failure}"));
}

fn assert_found(bugs: &[Bug]) {
    for &bug in bugs {
        let failures = (0..20).filter_map(|seed| simulation(Some(bug)).seeds([seed]).try_run().err());
        let mut words = failures.map(|failure| failure.to_string());
        assert!(
            words.any(|words| words.contains(NOT_LINEARIZABLE) || words.contains(NOT_CONSERVED)),
            "{bug:?} was not found"
        );
    }
}

#[test]
fn each_planted_mistake_in_durable_state_is_found() {
    assert_found(&[
        Bug::AssumesCommitFailed,
        Bug::RevealsUncommitted,
        Bug::KeepsFailedChanges,
        Bug::EvictsUncommitted,
        Bug::ForgetsIdsEarly,
        Bug::RedeliversMessages,
    ]);
}

#[test]
fn planted_trust_in_a_stale_server_is_found() {
    assert_found(&[Bug::TrustsStaleStates, Bug::TrustsStaleMessages]);
}
