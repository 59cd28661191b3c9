//! Processes that have the replicas' token and database, but not their network.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster_durable::store::{Heartbeat, Store as _};
use cluster_manager::ClusterConfig;
use cluster_testkit::{StackConfig, StackWorld, StoreFault};

use crate::fleet::{MS, S};
use crate::replicas::{P, Replicas};

const APART: &str = "durable_nodes_apart";

/// Starts `count` replicas. The next node will advertise what `address` makes of the first one's address.
fn before_one_that_advertises(count: usize, address: fn(SocketAddr) -> SocketAddr) -> Replicas {
    let advertised = Arc::new(OnceLock::new());
    let read = Arc::clone(&advertised);
    let configure = move |node: usize, config: &mut ClusterConfig| {
        if node == count {
            config.advertise = read.get().copied();
        }
    };
    let config = StackConfig { lifelines: true, configure_one: Some(Arc::new(configure)), ..StackConfig::default() };
    let mut replicas = Replicas::empty();
    replicas.world = StackWorld::new(config, 1);
    replicas.start(count);
    replicas.settle();
    advertised.set(address(replicas.world.cluster(0).this_node().advertised_addr())).unwrap();
    replicas
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn health_names_a_stray_process_that_holds_the_shards_and_both_of_its_remedies_work() {
    for is_stopped in [true, false] {
        let mut replicas = Replicas::of(1);
        let laptop = replicas.start(1)[0];
        replicas.world.partition(&[laptop], &[0]);
        replicas.world.run_for(S);
        replicas.stop(&[0]);
        replicas.until(P, "the laptop has the shards", |replicas| replicas.shards_of(laptop).len() == 24);
        let deployed = replicas.start(3);
        replicas.world.partition(&[laptop], &deployed);
        replicas.world.run_for(2 * S);
        let problem = replicas.problem(deployed[0], APART).unwrap();
        let advice = "if n001 should not hold the shards, stop it or cut it off from the database";
        assert!(problem.contains(advice) && problem.contains("CLUSTER_ADVERTISE"), "{problem}");
        if is_stopped {
            replicas.stop(&[laptop]);
        } else {
            replicas.pools[&laptop].set_pool_fault(Some(StoreFault::Down));
        }
        replicas.until(2 * P, "the replicas serve", |replicas| replicas.serve_all(&deployed));
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_process_that_cannot_be_dialled_stays_out_and_holds_up_no_rollout() {
    let nobodys: fn(SocketAddr) -> SocketAddr = |_| ([192, 168, 1, 7], 7946).into();
    for address in [nobodys, |of_a_server| of_a_server] {
        let mut replicas = before_one_that_advertises(2, address);
        let began = replicas.now();
        let laptop = replicas.start(1)[0];
        for _ in 0..30 {
            replicas.world.run_for(500 * MS);
            assert!(replicas.serve_all(&[0, 1]) && !replicas.health(laptop).is_ready());
        }
        let problem = replicas.problem(laptop, APART).unwrap_or_default();
        for old in [0, 1] {
            let new = replicas.start(1)[0];
            replicas.until(3 * S, "the new one has shards", |replicas| !replicas.shards_of(new).is_empty());
            replicas.stop(&[old]);
        }
        replicas.until(S, "the new ones serve", |replicas| replicas.serve_all(&[3, 4]));
        let ended = replicas.calls_since(began).into_iter().filter_map(|call| Some(call.end?.0 - call.began));
        assert!(ended.max().unwrap() < S && replicas.failures().is_empty());
        assert!(problem.contains("the servers cannot dial n002"), "{problem}");
    }
}

#[test]
fn a_process_behind_a_nat_that_forwards_its_port_is_admitted() {
    let mut replicas = Replicas::of(2);
    replicas.start(1);
    replicas.world.rebind(2);
    replicas.until(S, "it has shards", |replicas| !replicas.shards_of(2).is_empty());
}

/// It has the name and the advertised address of node 0, on a network of its own.
fn start_namesake(replicas: &mut Replicas) {
    replicas.world.start_replacement(1, 0, &[]);
    replicas.world.partition(&[0], &[1]);
    replicas.serve(1, |pool| Arc::new(pool));
}

#[test]
fn a_process_with_the_same_name_and_address_evicts_no_running_replica() {
    let mut replicas = before_one_that_advertises(1, |same| same);
    start_namesake(&mut replicas);
    replicas.world.run_for(P);
    assert!(replicas.serve_all(&[0]) && replicas.shards_of(1).is_empty());
    // Once it was seen running, it has the whole failure timeout.
    replicas.world.pause(0);
    replicas.world.run_for(4 * S);
    replicas.world.resume(0);
    replicas.world.run_for(P);
    assert!(replicas.serve_all(&[0]) && replicas.failures().is_empty());
}

#[test]
fn a_successor_with_the_same_name_and_address_on_another_machine_waits_for_three_missed_heartbeats() {
    let mut replicas = before_one_that_advertises(1, |same| same);
    replicas.crash(0);
    start_namesake(&mut replicas);
    let took = replicas.time_to_serve_all(1, Duration::ZERO);
    assert!((P / 4..P / 4 + S).contains(&took), "{took:?}");
}

/// Without these, 0.9.0 would take the replica for an old one. It would not ask it to dial back, and would choose
/// other sides in a partition.
#[test]
fn a_replica_sends_the_signals_that_0_9_0_reads() {
    let mut replicas = Replicas::of(1);
    let mut observer = Heartbeat::default();
    observer.id = 1;
    observer.beat = 1;
    observer.is_new = true;
    observer.body = Some("".into());
    let rows = replicas.world.block_on(replicas.store.arbitrate(&observer)).unwrap().rows.unwrap();
    let body = &rows.iter().find(|(id, _)| **id != observer.id).unwrap().1.body;
    let row = rmpv::decode::read_value(&mut &body[..]).unwrap();
    assert_eq!(["dials_back", "spares_last_servers"].map(|field| row[field].as_bool()), [Some(true); 2]);
}
