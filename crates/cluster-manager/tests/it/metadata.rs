//! Metadata at L0: how soon all nodes know it.

use std::time::Duration;

use cluster_testkit::internal::name_of;
use cluster_testkit::{EngineWorld, WorldConfig};
use cluster_types::{EventKind, Metadata};

/// Metadata of node `i` with `len` bytes.
fn body(i: usize, len: usize) -> Metadata {
    Metadata::new([("who".to_owned(), format!("{i:>len$}"))]).expect("it is short enough")
}

/// How long it takes until all nodes know the new metadata of the first `changed` nodes.
fn known_after(world: &mut EngineWorld, nodes: usize, changed: usize, len: usize) -> Duration {
    (0..changed).for_each(|i| world.set_metadata(i, body(i, len)));
    let known = |world: &EngineWorld, i, j| world.member(i, j).is_some_and(|member| member.metadata == body(j, len));
    let all = |world: &EngineWorld| (0..nodes).all(|i| (0..changed).all(|j| known(world, i, j)));
    world.run_until(Duration::from_secs(60), all).expect("it reaches all within a minute")
}

/// As after a rollout, when most nodes are not linked to a node that has the news. `cargo xtask sim membership --part
/// metadata` measures larger clusters.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn simultaneous_metadata_changes_reach_all_members_within_seconds() {
    for (nodes, len) in [(16, 8), (40, 8), (40, 2_000), (100, 8)] {
        let mut world = EngineWorld::new(WorldConfig::default(), 1);
        world.start_joined(nodes);
        world.run_for(Duration::from_secs(15));
        let took = known_after(&mut world, nodes, 1, len);
        assert!(took < Duration::from_secs(2), "one of {nodes}, {len} bytes: {took:?}");
        let took = known_after(&mut world, nodes, nodes, len + 1);
        assert!(took < Duration::from_secs(5), "{nodes}, {len} bytes: {took:?}");
    }
}

/// An application that decides by zone or role when a member joins cannot use metadata that arrives later.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_joined_event_carries_the_metadata_of_the_new_member() {
    for seed in 0..5 {
        let nodes = 20;
        let mut world = EngineWorld::new(WorldConfig::default(), seed);
        (0..nodes).for_each(|i| world.start_with_meta(i, body(i, 8), if i == 0 { &[] } else { &[0] }));
        world.run_until(Duration::from_secs(30), EngineWorld::is_converged).expect("they meet");
        world.run_for(Duration::from_secs(1));
        let mut joined = 0;
        for reported in world.trace() {
            if let EventKind::Joined(member) = &reported.kind {
                let i = (0..nodes).find(|i| name_of(*i) == *member.node()).expect("one of them");
                assert_eq!(member.metadata, body(i, 8), "{i} at {}, seed {seed}", reported.by);
                joined += 1;
            }
        }
        assert_eq!(joined, nodes * (nodes - 1));
    }
}
