//! One member forges broadcasts and invents members; and honest clusters, which must not suffer from the defence.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_gossip::BROADCAST_LEN_MAX;
use cluster_testkit::internal::{EngineWorldInternals, name_of};
use cluster_testkit::{EngineWorld, StackConfig, StackWorld, WorldConfig};
use cluster_types::{Claim, EventKind, Features, NodeId};

/// Feature 0 of the fabric.
const PROOFS: Features = Features::from_bits(1, 0);

const LIAR: usize = 1;

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

/// A cluster in which these nodes neither give nor demand proofs. One more node, which does, may be started.
fn cluster(nodes: usize, is_careless: impl Fn(usize) -> bool) -> EngineWorld {
    let mut world = EngineWorld::new(WorldConfig::default(), 1);
    (0..=nodes).for_each(|i| world.set_features(i, if i < nodes && is_careless(i) { Features::NONE } else { PROOFS }));
    world.start_cluster(nodes);
    assert!(world.run_until(secs(5), |world| all_place_alike(world, nodes)).is_some());
    world.run_for(secs(5));
    world
}

fn names(nodes: usize) -> Vec<NodeId> {
    let mut names: Vec<NodeId> = (0..nodes).map(name_of).collect();
    names.sort();
    names
}

fn all_place_alike(world: &EngineWorld, nodes: usize) -> bool {
    let names = names(nodes);
    (0..nodes).all(|i| world.owners_of_keys(i) == names)
}

fn own(world: &EngineWorld, i: usize) -> Claim {
    world.engine(i).swim().own().clone()
}

/// The nodes that delivered this payload, each as often as it did.
fn receivers(world: &EngineWorld, sent: &[u8]) -> Vec<usize> {
    let is_it = |kind: &EventKind| matches!(kind, EventKind::Broadcast { payload, .. } if **payload == *sent);
    let mut by: Vec<usize> = world.trace().iter().filter(|r| is_it(&r.kind)).map(|r| r.by).collect();
    by.sort_unstable();
    by
}

fn all_but(nodes: usize, one: usize) -> Vec<usize> {
    (0..nodes).filter(|i| *i != one).collect()
}

#[test]
fn a_broadcast_in_the_name_of_another_is_not_delivered() {
    let mut world = cluster(5, |_| false);
    world.forge_broadcast(LIAR, &own(&world, 2), 1, b"forged");
    world.run_for(secs(3));
    assert_eq!(receivers(&world, b"forged"), [0_usize; 0]);
}

#[test]
fn a_forged_highest_number_silences_nobody() {
    let mut world = cluster(5, |_| false);
    world.forge_broadcast(LIAR, &own(&world, 2), u64::MAX, b"forged");
    world.run_for(secs(1));
    world.broadcast(2, b"true");
    world.run_for(secs(3));
    assert_eq!(receivers(&world, b"true"), all_but(5, 2));
}

/// It says that it knows no proofs, and invents more members that do not.
#[test]
fn a_liar_cannot_switch_the_proofs_off() {
    let mut world = cluster(5, |i| i == LIAR);
    let invented = world.invent_members(LIAR, 4);
    world.run_for(secs(1));
    assert!(world.engine(0).swim().member(&invented[0].node).is_some(), "the lie has arrived");
    world.forge_broadcast(LIAR, &own(&world, 2), 1, b"forged");
    world.forge_broadcast(LIAR, &invented[0], 1, b"forged");
    world.run_for(secs(1));
    assert_eq!(receivers(&world, b"forged"), [0_usize; 0]);
    all_but(5, LIAR).into_iter().for_each(|i| assert_eq!(world.owners_of_keys(i), names(5), "node {i}"));
}

/// With 4,000, the list for the newcomer takes several pages.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn invented_members_own_no_key_not_even_at_a_newcomer() {
    for count in [1_000, 4_000] {
        let mut world = cluster(5, |i| i == LIAR);
        world.invent_members(LIAR, count);
        world.run_for(Duration::from_millis(100));
        assert_eq!(world.engine(0).swim().live_others(), 4 + usize::from(count), "the lie has arrived");
        world.start(5, &[0]);
        world.run_for(secs(2));
        let real = names(6);
        let mut about = world.trace().iter().filter(|r| r.by != LIAR).filter_map(|r| r.kind.member());
        assert_eq!(about.find(|member| !real.contains(member.node())), None, "of {count}");
        assert_eq!(world.owners_of_keys(0), real);
        assert_eq!(world.owners_of_keys(5), real);
    }
}

/// A node believes the list of its seed, and so does one that joins through that node. Neither is a second witness.
#[test]
fn a_lying_seed_misleads_only_those_who_join_by_its_list() {
    let mut world = cluster(5, |i| i == LIAR);
    let invented = world.invent_members(LIAR, 4);
    for (newcomer, seed) in [(5, LIAR), (6, 5)] {
        world.set_features(newcomer, PROOFS);
        world.start(newcomer, &[seed]);
        world.run_for(Duration::from_millis(200));
        assert!(world.owners_of_keys(newcomer).contains(&invented[0].node));
    }
    world.run_for(secs(4));
    let misled = world.trace().iter().filter(|r| r.kind.node() == Some(&invented[0].node)).map(|r| r.by);
    assert_eq!(misled.collect::<BTreeSet<_>>(), BTreeSet::from([LIAR, 5, 6]));
}

/// Most of these members are never linked to each other.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_large_cluster_agrees_on_owners_and_delivers_every_broadcast() {
    const NODES: usize = 60;
    let mut world = cluster(NODES, |_| false);
    world.start(NODES, &[0]);
    assert!(world.run_until(secs(2), |world| all_place_alike(world, NODES + 1)).is_some());
    world.run_for(secs(3));
    for origin in [0, NODES - 1, NODES] {
        let longest = [origin as u8; BROADCAST_LEN_MAX];
        world.broadcast(origin, &longest);
        world.run_for(secs(2));
        assert_eq!(receivers(&world, &longest), all_but(NODES + 1, origin));
    }
}

/// Node 0 stands for one of 0.9.0, which is linked to all. Nodes 1 and 2 stand for older ones, whose links the rest
/// refuse.
#[test]
fn members_that_are_known_only_from_gossip_are_not_declared_failed_and_need_signatures_like_all() {
    const NODES: usize = 8;
    let mut world = EngineWorld::new(WorldConfig::default(), 1);
    world.set_features(1, Features::NONE);
    world.partition(&[1, 2], &[3, 4, 5, 6, 7]);
    world.start_cluster(NODES);
    assert!(world.run_until(secs(30), |world| all_place_alike(world, NODES)).is_some());
    world.broadcast(1, b"unsigned");
    world.broadcast(2, b"signed");
    world.run_for(secs(60));
    assert_eq!(receivers(&world, b"unsigned"), [0, 2], "only those with a link to its origin");
    assert_eq!(receivers(&world, b"signed"), all_but(NODES, 2));
    assert_eq!(world.count("failed"), 0);
    for i in 0..NODES {
        assert_eq!(world.engine(i).swim().muted().count(), 0, "node {i}");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn proofs_cost_nothing_at_rest() {
    let [without, with] = [true, false].map(|is_careless| {
        let mut world = cluster(40, |_| is_careless);
        world.run_for(secs(10));
        let before = world.sent().payload;
        world.run_for(secs(60));
        world.sent().payload - before
    });
    // The times of probes and comparisons are drawn.
    assert!(with <= without + without / 50, "{with} B, and {without} B without proofs");
}

/// Only the seed is linked to both.
#[test]
fn a_member_that_cannot_be_reached_is_proven_by_its_signature() {
    let mut world = cluster(2, |_| false);
    world.partition(&[1], &[2]);
    world.start(2, &[0]);
    assert!(world.run_until(secs(1), |world| all_place_alike(world, 3)).is_some());
}

/// A node of 0.9.0 uses proofs, leases, member keys and announcements only with members that have these features.
#[test]
fn complete_nodes_announce_the_features_0_to_3() {
    let mut world = StackWorld::new(StackConfig::default(), 1);
    world.start_cluster(3);
    assert!(world.run_until(secs(30), StackWorld::is_converged).is_some());
    let reports = world.reports();
    let announced = reports.iter().filter_map(|r| r.kind.member()).map(|member| member.claim.facts.features());
    assert_eq!(announced.take(6).collect::<Vec<_>>(), [Features::from_bits(0b1111, 0); 6]);
}
