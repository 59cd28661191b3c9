//! The whole store in the simulated world: whatever happens to its nodes, clients must see a linearizable store.

use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::pool::ConnectionConfig;
use cluster_raft::config;
use cluster_raft::openraft::{Config, SnapshotPolicy};
use cluster_sites::internal::Bug;
use cluster_sites::planted;
use cluster_testkit::{Nemesis, SimClient, SimNode, Simulation};
use raft_kv::Failure;
use raft_kv::change::{Change, Outcome};
use raft_kv::client::Client;
use raft_kv::node::Replica;
use raft_kv::protocol::{Answer, Asked, Operation};
use tokio::time::Instant;

use crate::disk::store_of;
use crate::history::{History, Said};

const S: Duration = Duration::from_secs(1);

const NODES: usize = 5;
const CLIENTS: usize = 4;
const KEYS: u64 = 3;

/// One clock for the history of all nodes and clients.
#[derive(Default)]
struct Clock(OnceLock<Instant>);

impl Clock {
    fn now(&self) -> Duration {
        self.0.get_or_init(Instant::now).elapsed()
    }
}

/// A node of the store, restarted whenever its disk has failed.
async fn serve(node: SimNode, config: Config) -> Result<(), Failure> {
    let cluster = node.start(node.builder()).await?;
    loop {
        let started = async {
            let store = store_of(&node).await?;
            let serving = Replica::start_as(&cluster, &store, |group| group.config(config.clone())).await?;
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
async fn use_it(client: SimClient, until: Duration) -> Result<(), Failure> {
    let connections = client.connect(ConnectionConfig::new(client.hosts())).await?;
    let (mut draws, tickets) = (client.rng("operations"), client.rng("tickets"));
    let tickets = std::sync::Mutex::new(tickets);
    let store = Client::new(connections, 4 * S, move || tickets.lock().expect("nobody panics").next_u64());
    let (history, clock) = (client.shared::<History>(), client.shared::<Clock>());
    while client.now() < until {
        let key = format!("key-{}", draws.below(KEYS));
        let called = clock.now();
        if draws.below(2) == 0 {
            let value = if planted!(ClientReadsStale) { store.peek(&key).await } else { store.get(&key).await };
            if let Ok(value) = value {
                history.note(client.index(), (called, Some(clock.now())), &key, Said::Read(value));
            }
        } else {
            let value = Bytes::from(draws.below(1 << 32).to_string());
            let put = Change::Put(key.clone(), value.clone());
            let outcome =
                if planted!(AppliesTwice) { store.change_at_least_once(put).await } else { store.change(put).await };
            match outcome {
                Ok(Outcome::Done(before)) => {
                    let said = Said::Written(Some(value), Some(before));
                    history.note(client.index(), (called, Some(clock.now())), &key, said);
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

/// Adds the clients, and the checks of what they have seen.
fn used(world: Simulation, until: Duration) -> Simulation {
    let mut world = world
        .sharing(History::default)
        .sharing(Clock::default)
        .at_the_end("it is one store", |end| end.shared::<History>().check())
        .at_the_end("it was used", |end| match end.shared::<History>().answered() {
            few @ 0..100 => Err(format!("only {few} operations were answered")),
            _ => Ok(()),
        });
    for _ in 0..CLIENTS {
        world = world.client(move |client| use_it(client, until));
    }
    world
}

fn world() -> Simulation {
    used(Simulation::new(NODES).system(|node| serve(node, config())), 60 * S)
}

/// Random faults that affect some of the nodes at a time.
fn storm() -> Simulation {
    world().swarm(5 * S..45 * S).then_quiet(20 * S)
}

/// All nodes lose power for a moment, twice.
fn power_cuts() -> Simulation {
    let mut world = world();
    for at in [15, 30] {
        for node in 0..NODES {
            world = world.restart(at * S..(at + 2) * S, node);
        }
    }
    world.then_quiet(30 * S)
}

async fn read(serving: &Replica, key: String) -> Option<Option<Bytes>> {
    let operation = if planted!(NodeReadsStale) { Operation::Peek(key) } else { Operation::Get(key) };
    match serving.answer(Asked { operation, forwarded: true }).await {
        Ok(Answer::Value(value)) => Some(value),
        _ => None,
    }
}

/// Serves before the node has found the others, and reads every key as soon as it can, unless another node leads: a
/// client would need longer to find the leader.
async fn serve_and_read(node: SimNode) -> Result<(), Failure> {
    let node = &node;
    let cluster = node.start_alone(node.builder())?;
    let store = store_of(node).await?;
    // Left open, as in openraft's own defaults.
    let config = Config { enable_leader_restore: None, ..config() };
    let serving = &Replica::start_as(&cluster, &store, |group| group.config(config)).await?;
    serving.found(&node.names()).await?;
    let join = async {
        let seeds: Vec<_> = node.seeds().iter().cloned().chain(cluster.membership().remembered()).collect();
        if seeds.is_empty() { Ok(()) } else { cluster.membership().join_retrying(seeds).await.map(drop) }
    };
    let history = &node.shared::<History>();
    let clock = &node.shared::<Clock>();
    let reads = (0..KEYS).map(|key| async move {
        let key = format!("key-{key}");
        while serving.leader().is_none_or(|leader| leader == serving.raft().id()) {
            let called = clock.now();
            if let Some(value) = read(serving, key.clone()).await {
                return history.note(CLIENTS + node.index(), (called, Some(clock.now())), &key, Said::Read(value));
            }
            node.sleep(S / 100).await;
        }
    });
    tokio::join!(biased; join, futures_util::future::join_all(reads)).0?;
    Err(serving.failed().await.into())
}

/// All of three nodes lose power at once, three times, and come back in any order.
fn reads_after_power_cuts() -> Simulation {
    let cut = async |nemesis: Nemesis| {
        let mut draws = nemesis.rng("power");
        for _ in 0..3 {
            nemesis.sleep(Duration::from_millis(2_000 + draws.below(1_000))).await;
            let mut dark = vec![0, 1, 2];
            for node in &dark {
                nemesis.crash(*node).await?;
            }
            while !dark.is_empty() {
                nemesis.sleep(Duration::from_millis(draws.below(300))).await;
                nemesis.start(dark.swap_remove(draws.below(dark.len() as u64) as usize)).await?;
            }
        }
        Ok::<_, Failure>(())
    };
    let world = Simulation::new(3).system(serve_and_read);
    used(world.nemesis(S..13 * S, cut).then_quiet(10 * S), 14 * S)
}

#[test]
fn reads_straight_after_a_power_cut_are_up_to_date() {
    reads_after_power_cuts().named("raft_kv at dawn").seeds(0..2).run();
}

#[test]
fn a_stale_read_after_a_power_cut_is_found() {
    let _planted = Bug::NodeReadsStale.plant();
    let how = found(&reads_after_power_cuts().named("raft_kv too early").seeds(0..2));
    assert!(how.contains("it is one store"), "{how}");
}

#[test]
fn a_seed_gives_the_same_run_again() {
    let world = reads_after_power_cuts().named("raft_kv twice").seeds(0..1);
    world.try_run_twice().unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn it_is_one_store_whatever_happens_to_its_nodes() {
    // Regressions. Seed 17: replies that a former leader did not read kept links in use, and no node could shut down
    // cleanly. Seed 418: two returning nodes declared a member failed after two seconds of silence, because they
    // ignored what the others had heard.
    storm().named("raft_kv").seeds((0..4).chain([17, 418])).run();
}

/// It takes snapshots so often that a node that was away needs one.
fn short_logs(nodes: usize) -> Simulation {
    let snapshot_policy = SnapshotPolicy::LogsSinceLast(20);
    let config = Config { snapshot_policy, max_in_snapshot_log_to_keep: 2, ..config() };
    Simulation::new(nodes).system(move |node| serve(node, config.clone()))
}

#[test]
fn it_is_one_store_through_rolling_restarts_with_snapshots() {
    let mut world = short_logs(3);
    for (turn, node) in (1..).zip([0, 1, 2, 0, 1, 2]) {
        world = world.restart(4 * turn * S..(4 * turn + 2) * S, node);
    }
    used(world.then_quiet(10 * S), 30 * S).named("raft_kv restarted").seeds(0..1).run();
}

#[test]
fn it_is_one_store_with_snapshots_whatever_happens() {
    let world = short_logs(NODES).swarm(5 * S..35 * S).then_quiet(20 * S);
    used(world, 50 * S).named("raft_kv with snapshots").seeds(0..1).run();
}

#[test]
fn acknowledged_writes_survive_a_power_cut() {
    power_cuts().named("raft_kv in the dark").seeds(0..4).run();
}

/// The findings for the first seed that reveals a planted bug.
fn found(simulation: &Simulation) -> String {
    let failure = simulation.try_run().expect_err("it is a mistake");
    failure.findings.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

#[test]
fn planted_mistakes_are_found() {
    for (bug, simulation) in [
        (Bug::ClientReadsStale, storm().named("raft_kv with stale reads").seeds(0..16)),
        // Seeds 0 and 1 do not reveal it.
        (Bug::AppliesTwice, storm().named("raft_kv that does things twice").seeds(2..16)),
        (Bug::LosesSyncs, power_cuts().named("raft_kv on a disk that forgets").seeds(0..4)),
    ] {
        let _planted = bug.plant();
        let how = found(&simulation);
        assert!(how.contains("it is one store"), "{how}");
    }
}
