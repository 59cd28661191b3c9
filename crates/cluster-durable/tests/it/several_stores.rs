//! Replicas that serve one group from each of two stores, and their readiness while only one store admits them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_durable::store::{Arbiter, Tables};
use cluster_durable::{Durable, Settings, StoreReadiness};
use cluster_manager::Roster;
use cluster_manager::health::Health;
use cluster_testkit::{SimStore, StackConfig, StackWorld, StoreFault};
use futures_util::future::join_all;

use crate::fleet::{Copies, MS, S, Texts, append};
use crate::replicas::P;

const SHARDS: u32 = 8;

/// Enough that each shard has one.
const KEYS: u32 = 40;

struct Replica {
    texts: Durable<Texts>,
    copies: Durable<Copies>,
    /// Its own connections to each store.
    pools: [SimStore<Tables>; 2],
}

struct Service {
    world: StackWorld,
    stores: [SimStore<Tables>; 2],
    settings: [Settings; 2],
    replicas: BTreeMap<usize, Replica>,
}

impl Service {
    fn new(readiness: [StoreReadiness; 2]) -> Self {
        let settings = readiness.map(|readiness| {
            let mut settings = Settings::default();
            (settings.arbiter, settings.waits_for_store, settings.readiness) = (Some(Arbiter::Store), true, readiness);
            settings
        });
        Self {
            world: StackWorld::new(StackConfig { lifelines: true, ..StackConfig::default() }, 1),
            stores: [(); 2].map(|()| SimStore::new(Tables::default(), 2 * MS, 64)),
            settings,
            replicas: BTreeMap::new(),
        }
    }

    fn of_three(readiness: [StoreReadiness; 2]) -> Self {
        let mut service = Self::new(readiness);
        (0..3).for_each(|node| service.start(node, [None; 2]));
        service.until_all_serve();
        service
    }

    /// Starts a node, whose own connections have these faults, and returns when it has called `serve` for both groups.
    fn start(&mut self, node: usize, faults: [Option<StoreFault>; 2]) {
        self.start_node(node);
        for (store, fault) in faults.into_iter().enumerate() {
            self.replicas[&node].pools[store].set_pool_fault(fault);
            self.serve(node, store);
        }
    }

    fn start_node(&mut self, node: usize) {
        self.world.start(node, &[]);
        let cluster = self.world.cluster(node).clone();
        let (texts, copies) = self.world.block_on(async {
            (Durable::new(&cluster, "texts", SHARDS).unwrap(), Durable::new(&cluster, "copies", SHARDS).unwrap())
        });
        self.replicas.insert(node, Replica { texts, copies, pools: self.stores.each_ref().map(|store| store.pool(4)) });
    }

    fn serve(&mut self, node: usize, store: usize) {
        let Replica { texts, copies, pools } = &self.replicas[&node];
        let (pool, settings) = (Arc::new(pools[store].clone()), self.settings[store].clone());
        match store {
            0 => self.world.block_on(texts.serve(Texts, pool, settings)).unwrap(),
            _ => self.world.block_on(copies.serve(Copies, pool, settings)).unwrap(),
        }
    }

    fn health(&mut self, node: usize) -> Health {
        let cluster = self.world.cluster(node).clone();
        self.world.block_on(cluster.health())
    }

    fn ready(&mut self) -> Vec<usize> {
        let nodes = Vec::from_iter(self.replicas.keys().copied());
        nodes.into_iter().filter(|node| self.health(*node).is_ready()).collect()
    }

    fn has_problem(&mut self, node: usize, kind: &str) -> bool {
        self.health(node).diagnose().iter().any(|problem| problem.kind.as_str() == kind)
    }

    /// How many writes through a node succeed in each group, of one for each key.
    fn writes(&mut self, node: usize) -> [u32; 2] {
        let Replica { texts, copies, .. } = &self.replicas[&node];
        let text = async |key: u32| texts.ask(&key.to_string(), vec![append("x")], 2 * S).await.is_ok().into();
        let copy = async |key: u32| copies.ask(&key.to_string(), vec![append("x")], 2 * S).await.is_ok().into();
        let (texts, copies): (Vec<u32>, Vec<u32>) = self
            .world
            .block_on(async { tokio::join!(biased; join_all((0..KEYS).map(text)), join_all((0..KEYS).map(copy))) });
        [texts, copies].map(|outcomes| outcomes.into_iter().sum())
    }

    fn until(&mut self, what: &str, holds: impl Fn(&mut Self) -> bool) {
        for _ in 0..1_200 {
            if holds(self) {
                return;
            }
            self.world.run_for(50 * MS);
        }
        let nodes = Vec::from_iter(self.replicas.keys().copied());
        panic!("never: {what}\n{}", String::from_iter(nodes.iter().map(|node| format!("{}\n", self.health(*node)))));
    }

    fn until_all_serve(&mut self) {
        let nodes = Vec::from_iter(self.replicas.keys().copied());
        self.until("all serve", |it| it.ready() == nodes && nodes.iter().all(|node| it.writes(*node) == [KEYS; 2]));
    }

    /// Lets time pass, and looks at which nodes are ready twenty times a second.
    fn watch(&mut self, span: Duration, is_right: impl Fn(&[usize]) -> bool) {
        for _ in 0..span.as_millis() / 50 {
            let ready = self.ready();
            assert!(is_right(&ready), "{ready:?} are ready");
            self.world.run_for(50 * MS);
        }
    }
}

const ANY: [StoreReadiness; 2] = [StoreReadiness::Any; 2];

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn an_outage_of_either_store_fails_only_its_own_group_and_one_of_both_makes_all_unready() {
    for fault in [StoreFault::Down, StoreFault::Slow(60 * S)] {
        let mut service = Service::of_three(ANY);
        for (store, writes) in [(0, [0, KEYS]), (1, [KEYS, 0])] {
            service.stores[store].set_fault(Some(fault));
            service.watch(2 * P, |ready| ready == [0, 1, 2]);
            assert_eq!([0, 1, 2].map(|node| service.writes(node)), [writes; 3], "{fault:?}");
            assert!(service.has_problem(0, "durable_store_lost"));

            service.stores[1 - store].set_fault(Some(fault));
            service.world.run_for(P + S);
            assert_eq!(service.ready(), [0; 0], "{fault:?}");
            assert!(service.has_problem(0, "durable_stores_unusable"));
            service.stores.iter().for_each(|store| store.set_fault(None));
            service.until_all_serve();
        }
    }
}

#[test]
fn only_the_outage_of_a_required_store_makes_a_node_unready() {
    let mut service = Service::new([StoreReadiness::default(), StoreReadiness::Any]);
    service.start(0, [None; 2]);
    for (store, ready) in [(0, &[][..]), (1, &[0])] {
        service.until_all_serve();
        service.stores[store].set_fault(Some(StoreFault::Down));
        service.world.run_for(P + S);
        assert_eq!(service.ready(), ready);
        service.stores[store].set_fault(None);
    }
}

#[test]
fn a_store_whose_group_has_voters_keeps_a_node_ready_only_if_no_store_is_an_arbiter() {
    for (arbiter, ready) in [(Arbiter::Store, &[][..]), (Arbiter::Voters, &[0])] {
        let mut service = Service::new(ANY);
        (service.settings[0].arbiter, service.settings[1].arbiter) = (Some(Arbiter::Voters), Some(arbiter));
        service.start_node(0);
        let roster = Roster::new([service.world.name(0).clone()]).unwrap();
        service.world.cluster(0).set_roster(roster).unwrap();
        (0..2).for_each(|store| service.serve(0, store));
        service.until_all_serve();
        service.stores.iter().for_each(|store| store.set_fault(Some(StoreFault::Down)));
        service.world.run_for(P + S);
        assert_eq!(service.ready(), ready, "{arbiter:?}");
        service.stores.iter().for_each(|store| store.set_fault(None));
        service.until_all_serve();
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn all_replicas_can_be_replaced_during_an_outage_and_some_are_ready_throughout_the_stores_return() {
    for store in [0, 1] {
        let mut service = Service::of_three(ANY);
        service.stores[store].set_fault(Some(StoreFault::Down));
        service.world.run_for(P + S);
        for node in 0..3 {
            service.start(node + 3, [None; 2]);
            service.until("the new one is ready", |it| it.ready().contains(&(node + 3)));
            service.replicas.remove(&node);
            service.world.leave(node);
        }
        service.watch(P, |ready| ready == [3, 4, 5]);
        assert_eq!(service.writes(3)[1 - store], KEYS);
        // The rows of the old replicas are still in this store, so the new ones wait before they serve.
        service.stores[store].set_fault(None);
        service.watch(3 * P, |ready| !ready.is_empty());
        service.until_all_serve();
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_newcomer_that_alone_cannot_use_a_store_is_never_ready_and_a_server_that_loses_it_forwards() {
    for fault in [StoreFault::Down, StoreFault::Slow(60 * S)] {
        let mut service = Service::of_three(ANY);
        service.start(3, [None, Some(fault)]);
        service.watch(2 * P, |ready| ready == [0, 1, 2]);
        assert!(service.has_problem(3, "durable_store_awaited"));
        service.replicas[&3].pools[1].set_pool_fault(None);
        service.until_all_serve();

        service.replicas[&3].pools[1].set_pool_fault(Some(fault));
        service.watch(2 * P, |ready| ready == [0, 1, 2, 3]);
        assert_eq!(service.writes(3), [KEYS; 2], "{fault:?}");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn in_an_even_partition_each_stores_winning_side_is_ready_and_serves_its_group() {
    // The side with a store's youngest row loses there.
    for (second_order, ready, writes) in
        [([0, 1, 2, 3], &[0, 1][..], [[KEYS, KEYS], [0, 0]]), ([3, 2, 1, 0], &[0, 1, 2, 3], [[KEYS, 0], [0, KEYS]])]
    {
        let mut service = Service::new(ANY);
        (0..4).for_each(|node| service.start_node(node));
        for (store, order) in [[0, 1, 2, 3], second_order].into_iter().enumerate() {
            for node in order {
                service.serve(node, store);
                service.world.run_for(S);
            }
        }
        service.until_all_serve();
        service.world.partition(&[0, 1], &[2, 3]);
        service.watch(3 * P, |now| ready.iter().all(|node| now.contains(node)));
        service.watch(3 * P, |now| now == ready);
        assert_eq!([0, 3].map(|node| service.writes(node)), writes);
        service.world.heal();
        service.until_all_serve();
    }
}
