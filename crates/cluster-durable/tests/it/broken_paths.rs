//! Small faults of the network between replicas, which must stay small: one broken path, or one replica's lost packets.

use std::sync::Arc;

use cluster_durable::Durable;
use cluster_durable::store::Store;
use cluster_testkit::StoreFault;
use cluster_testkit::net::LinkModel;
use cluster_testkit::scenario::PathFault;
use outside_tools::{first_of, sized};

use crate::fleet::{MS, S};
use crate::partitions::started_in_order;
use crate::platforms::Visits;
use crate::replicas::{P, Replicas};

/// The groups of a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Serves {
    OnlyVisits,
    Both,
}

fn visits_at(replicas: &mut Replicas, node: usize) -> Durable<Visits> {
    let cluster = replicas.world.cluster(node).clone();
    replicas.world.block_on(async { Durable::new(&cluster, "visits", 8) }).unwrap()
}

fn start_worker(replicas: &mut Replicas, node: usize, serves: Serves) -> Durable<Visits> {
    replicas.world.start(node, &[]);
    let store: Arc<dyn Store> = Arc::new(replicas.store.pool(4));
    if serves == Serves::Both {
        replicas.serve(node, |_| Arc::clone(&store));
    }
    let visits = visits_at(replicas, node);
    let (served, settings) = (visits.clone(), replicas.settings.clone());
    replicas.world.spawn_on(node, async move { served.serve(Visits, store, settings).await.unwrap() });
    replicas.settle();
    visits
}

/// Takes 20 s, so that a decision that does not last is noticed.
fn assert_served(replicas: &mut Replicas, visits: &Durable<Visits>) {
    for key in 0..20 {
        replicas.world.block_on(visits.ask(&key.to_string(), (), 2 * S)).unwrap();
        replicas.world.run_for(S);
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn one_broken_path_to_the_only_server_of_a_group_leaves_all_groups_served() {
    for (serves, servers_of_marks) in [(Serves::OnlyVisits, &[0, 2][..]), (Serves::Both, &[0, 2, 3])] {
        let mut replicas = started_in_order(3);
        start_worker(&mut replicas, 3, serves);
        let visits = visits_at(&mut replicas, 0);
        replicas.world.partition(&[1], &[3]);
        replicas.world.run_for(3 * P);
        assert_served(&mut replicas, &visits);
        assert!(replicas.serve_all(servers_of_marks), "{serves:?}");
        assert!(!replicas.health(1).is_ready(), "it would get requests that it cannot pass on");
        replicas.world.heal();
        replicas.settle();
        replicas.audit();
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_partition_between_the_only_servers_of_two_groups_keeps_no_successor_out() {
    let mut replicas = started_in_order(1);
    start_worker(&mut replicas, 1, Serves::OnlyVisits);
    replicas.world.partition(&[0, 2], &[1]);
    replicas.world.run_for(3 * P);
    let visits = start_worker(&mut replicas, 2, Serves::OnlyVisits);
    assert_served(&mut replicas, &visits);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_only_server_of_a_group_makes_room_for_a_successor_if_it_reaches_nobody() {
    let mut replicas = started_in_order(3);
    start_worker(&mut replicas, 3, Serves::OnlyVisits);
    replicas.world.partition(&[0, 1, 2, 4], &[3]);
    replicas.world.run_for(3 * P);
    let visits = start_worker(&mut replicas, 4, Serves::OnlyVisits);
    assert_served(&mut replicas, &visits);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_replica_that_loses_most_of_its_packets_fails_few_requests() {
    // Each case has the replica, the shares that are lost from it and to it, and the time to notice. Milder loss lets
    // more probes pass, and so takes longer.
    let cases = [(0, 0.7, 0.7, 3 * P), (2, 0.7, 0.7, 3 * P), (0, 0.6, 0.6, 8 * P), (1, 0.85, 0.0, 8 * P)];
    for (lossy, outgoing, incoming, time_to_notice) in first_of(1, cases) {
        let mut replicas = started_in_order(3);
        let others = Vec::from_iter((0..3).filter(|node| *node != lossy));
        let losing = |share| PathFault::Like(LinkModel::lan().with_loss(share));
        replicas.world.fault(0, &[lossy], &others, &losing(outgoing));
        replicas.world.fault(1, &others, &[lossy], &losing(incoming));
        replicas.world.run_for(time_to_notice);
        let (failed, sent) = replicas.failures_during(sized(20, 60) * S);
        assert!(failed * 100 <= sent, "{:?}: {failed} of {sent} have failed", (lossy, outgoing, incoming));
        replicas.world.heal();
        replicas.settle();
        replicas.audit();
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_replica_that_is_cut_off_gives_way_in_time_although_some_of_its_heartbeats_fail() {
    for one_in in first_of(1, [3, 5, 7]) {
        let mut replicas = started_in_order(3);
        replicas.world.partition(&[0], &[1, 2]);
        replicas.pools[&0].set_pool_fault(Some(StoreFault::LostReplies { one_in }));
        replicas.until(3 * P, "the others serve", |replicas| replicas.serve_all(&[1, 2]));
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn repeated_pauses_are_not_taken_for_a_bad_path() {
    for pause in first_of(1, [5 * S, 2_500 * MS]) {
        let mut replicas = started_in_order(3);
        let began = replicas.now();
        for _ in 0..5 {
            replicas.world.pause(1);
            replicas.world.run_for(pause);
            replicas.world.resume(1);
            replicas.world.run_for(3 * S);
        }
        assert!(replicas.owners_since(began).iter().all(|owners| owners.len() == 1), "{pause:?}");
    }
}
