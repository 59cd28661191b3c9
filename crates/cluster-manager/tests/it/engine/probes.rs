//! Probes: how often they are sent, and what follows when one is not answered.

use std::collections::BTreeSet;

use cluster_testkit::internal::{EngineWorldInternals, name_of};
use cluster_testkit::{EngineWorld, WorldConfig};
use cluster_types::{EventKind, Metadata, State};

use super::{first_reports, met, reports, secs};

/// Only news keeps the gossip tick running: a cluster in which nothing happens exchanges only probes and their answers.
#[test]
fn a_quiet_cluster_sends_nothing_but_probes() {
    for n in [2, 5] {
        let mut world = met(n, 3, WorldConfig::default());
        world.run_for(secs(60));
        let before = world.sent().datagrams;
        world.run_for(secs(100));
        let sent = world.sent().datagrams - before;
        // One ping and one ack per second and node. Gossip on every tick would be five times as much.
        assert!(sent <= 2 * 102 * n as u64, "{n} nodes sent {sent} datagrams in 100 s");
    }
}

/// Each member is probed once per period, whatever the size of the cluster. This is what a cluster costs.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn every_subject_is_probed_once_a_second_in_clusters_of_any_size() {
    for n in [2, 5, 11, 12, 50] {
        let mut world = met(n, 4, WorldConfig::default());
        world.run_for(secs(60));
        let before = world.sent();
        world.run_for(secs(100));
        let sent = world.sent() - before;
        let per_node = sent.datagrams as f64 / (n as f64 * 100.0);
        assert!((1.9..=2.1).contains(&per_node), "{n} nodes: {per_node} datagrams a second, a ping and an ack");
        assert!(sent.wire as f64 / (n as f64 * 100.0) <= 600.0, "{sent:?}");
    }
}

/// Zones are learnt from metadata. Once all nodes know them, all compute the same graph, and no member is left out.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn zones_change_who_watches_whom_and_nobody_is_lost() {
    let mut world = met(30, 12, WorldConfig::default());
    for i in 0..30 {
        let zone = ["a", "b", "c"][i % 3].to_owned();
        world.set_metadata(i, Metadata::new([("zone".to_owned(), zone)]).unwrap());
    }
    world.run_for(secs(60));
    let wanted: Vec<BTreeSet<String>> = (0..30)
        .map(|i| world.engine(i).swim().wanted_links().iter().map(|(node, _)| node.to_string()).collect())
        .collect();
    let name = |i: usize| name_of(i).to_string();
    for i in 0..30 {
        assert!(wanted[i].len() >= 10);
        assert!((0..30).all(|j| wanted[i].contains(&name(j)) == wanted[j].contains(&name(i))), "{i}");
    }
    assert_eq!(world.count("suspected") + world.count("failed"), 0);
    let crashed = world.now();
    world.crash(29);
    world.run_for(secs(8));
    assert_eq!(first_reports(&world, "failed", crashed).len(), 29);
}

/// Two of three paths to a member are cut. Nodes that probe it through the others get an answer over the third path.
#[test]
fn a_helper_without_a_path_of_its_own_accuses_nobody() {
    let mut world = met(4, 23, WorldConfig::default());
    world.partition(&[1, 2], &[3]);
    world.run_for(secs(120));
    assert_eq!(world.count("suspected") + world.count("failed"), 0);
}

/// All nodes hear it, but it hears none. It must not get the others declared failed.
#[test]
fn a_deaf_node_does_not_fail_the_others() {
    let mut world = met(12, 8, WorldConfig::default());
    let others: Vec<usize> = (1..12).collect();
    world.cut_one_way(&others, &[0]);
    // Longer than its own vote alone would need for a verdict.
    world.run_for(secs(90));
    let failed_among_others =
        reports(&world, "failed").filter(|r| r.by != 0 && r.kind.node().is_some_and(|n| n.as_str() != "n000"));
    assert_eq!(failed_among_others.count(), 0);
}

#[test]
fn test_ack_timeout_triggers_indirect_ping() {
    // The path between 1 and 2 is cut, but the other nodes see both. Without indirect probes, 1 and 2 would accuse each
    // other.
    let mut world = met(4, 17, WorldConfig::default());
    world.partition(&[1], &[2]);
    world.run_for(secs(120));
    assert_eq!(world.count("suspected") + world.count("failed"), 0);
    assert!(world.engine(1).swim().stats().unanswered == 0, "each round was answered through a helper");
}

#[test]
fn an_unanswered_indirect_probe_makes_a_suspect_with_evidence() {
    let mut world = met(4, 17, WorldConfig::default());
    world.crash(3);
    let suspected = |w: &EngineWorld| (0..3).all(|i| w.state(i, 3) == Some(State::Suspect));
    let took = world.run_until(secs(5), suspected).expect("suspected by all");
    assert!(took < secs(4), "{took:?}");
    let EventKind::Suspected(_, evidence) = &reports(&world, "suspected").next().unwrap().kind else { panic!() };
    assert!(!evidence.accusers.is_empty() && evidence.votes_needed == 2, "{evidence:?}");
}
