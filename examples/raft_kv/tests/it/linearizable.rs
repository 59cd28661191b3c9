//! The whole store in the simulated world: whatever happens to its nodes, clients must see a linearizable store.

use std::time::Duration;

use bytes::Bytes;
use cluster_manager::pool::ConnectionConfig;
use cluster_testkit::{SimClient, SimNode, Simulation};
use raft_kv::Failure;
use raft_kv::change::{Change, Outcome};
use raft_kv::client::Client;
use raft_kv::node::Node;

use crate::disk::{Syncs, store_of};
use crate::history::{History, Said};

const S: Duration = Duration::from_secs(1);

const NODES: usize = 5;
const CLIENTS: usize = 4;
const KEYS: u64 = 3;

/// Bugs that are typical of such stores. Each must be found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Planted {
    Nothing,
    /// Every node answers reads from its own state.
    StaleReads,
    /// A change that is sent again is applied again.
    DoubleApplies,
    /// Synced data is not really on the disk.
    LostSyncs,
}

/// A node of the store, restarted whenever its disk has failed.
async fn serve(node: SimNode, planted: Planted) -> Result<(), Failure> {
    let syncs = if planted == Planted::LostSyncs { Syncs::Forgotten } else { Syncs::Kept };
    let cluster = node.start(node.builder()).await?;
    loop {
        let started = async {
            let store = store_of(&node, syncs).await?;
            let serving = Node::start(&cluster, &store).await?;
            serving.found(&node.names()).await?;
            Ok::<_, Failure>(serving)
        };
        match started.await {
            Ok(serving) => {
                let why = serving.failed().await;
                node.note(&format!("the store has failed: {why}"));
                serving.stop().await;
            }
            Err(why) => node.note(&format!("the store does not start: {why}")),
        }
        node.sleep(S).await;
    }
}

/// Reads and writes a few keys, until some time after the last fault.
async fn use_it(client: SimClient, planted: Planted) -> Result<(), Failure> {
    let connections = client.connect(ConnectionConfig::new(client.hosts())).await?;
    let (mut draws, tickets) = (client.rng("operations"), client.rng("tickets"));
    let tickets = std::sync::Mutex::new(tickets);
    let store = Client::new(connections, 4 * S, move || tickets.lock().expect("nobody panics").next_u64());
    let history = client.shared::<History>();
    while client.now() < 60 * S {
        let key = format!("key-{}", draws.below(KEYS));
        let called = client.now();
        if draws.below(2) == 0 {
            let value = match planted {
                Planted::StaleReads => store.peek(&key).await,
                _ => store.get(&key).await,
            };
            if let Ok(value) = value {
                history.note(client.index(), (called, Some(client.now())), &key, Said::Read(value));
            }
        } else {
            let value = Bytes::from(draws.below(1 << 32).to_string());
            let put = Change::Put(key.clone(), value.clone());
            let outcome = match planted {
                Planted::DoubleApplies => store.change_at_least_once(put).await,
                _ => store.change(put).await,
            };
            match outcome {
                Ok(Outcome::Done(before)) => {
                    let said = Said::Written(Some(value), Some(before));
                    history.note(client.index(), (called, Some(client.now())), &key, said);
                }
                Ok(other) => return Err(format!("{other:?} where there is no condition").into()),
                Err(given_up) if given_up.maybe_done => {
                    history.note(client.index(), (called, None), &key, Said::Written(Some(value), None));
                }
                Err(_certainly_not_done) => {}
            }
        }
        client.sleep(Duration::from_millis(draws.below(200))).await;
    }
    Ok(())
}

fn world(planted: Planted) -> Simulation {
    let mut world = Simulation::new(NODES)
        .sharing(History::default)
        .system(move |node| serve(node, planted))
        .at_the_end("it is one store", |end| end.shared::<History>().check())
        .at_the_end("it was used", |end| match end.shared::<History>().answered() {
            few @ 0..100 => Err(format!("only {few} operations were answered")),
            _ => Ok(()),
        });
    for _ in 0..CLIENTS {
        world = world.client(move |client| use_it(client, planted));
    }
    world
}

/// Random faults that affect some of the nodes at a time.
fn storm(planted: Planted) -> Simulation {
    world(planted).swarm(5 * S..45 * S).then_quiet(20 * S)
}

/// All nodes lose power for a moment, twice.
fn power_cuts(planted: Planted) -> Simulation {
    let mut world = world(planted);
    for at in [15, 30] {
        for node in 0..NODES {
            world = world.restart(at * S..(at + 2) * S, node);
        }
    }
    world.then_quiet(30 * S)
}

#[test]
fn it_is_one_store_whatever_happens_to_its_nodes() {
    // Regressions. Seed 17: replies that a former leader did not read kept links in use, and no node could shut down
    // cleanly. Seed 418: two returning nodes declared a member failed after two seconds of silence, because they
    // ignored what the others had heard.
    storm(Planted::Nothing).named("raft_kv").seeds((0..4).chain([17, 418])).run();
}

#[test]
fn acknowledged_writes_survive_a_power_cut() {
    power_cuts(Planted::Nothing).named("raft_kv in the dark").seeds(0..4).run();
}

/// The findings for the first seed that reveals a planted bug.
fn found(simulation: &Simulation) -> String {
    let failure = simulation.try_run().expect_err("it is a mistake");
    failure.findings.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

#[test]
fn planted_mistakes_are_found() {
    for simulation in [
        storm(Planted::StaleReads).named("raft_kv with stale reads").seeds(0..16),
        // Seeds 0 and 1 do not reveal it.
        storm(Planted::DoubleApplies).named("raft_kv that does things twice").seeds(2..16),
        power_cuts(Planted::LostSyncs).named("raft_kv on a disk that forgets").seeds(0..4),
    ] {
        let how = found(&simulation);
        assert!(how.contains("it is one store"), "{how}");
    }
}
