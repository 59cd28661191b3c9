//! A node can tell by itself whether the others may have declared it failed. `cargo xtask sim standings` runs ten
//! thousand such clusters.

use cluster_gossip::SwimConfig;
use cluster_sim::standings::{Partitions, run_world};
use cluster_sites::internal::Bug;

#[test]
fn members_in_good_standing_never_declare_each_other_failed() {
    let mut declared = 0;
    for seed in 1..=40 {
        let outcome = run_world(&SwimConfig::lan(), Partitions::Follow, seed);
        assert_eq!(outcome.findings, Vec::<String>::new(), "seed {seed}");
        declared += outcome.declared;
    }
    assert!(declared > 40, "{declared}");
}

/// Bugs that this test found. A member that was cut off accused another, reached only nodes that could not hear that
/// one, and declared it failed half a minute after everything was healed. Another one that was cut off believed a
/// verdict of others that had been cut off, too, before P was over.
#[test]
fn a_formerly_isolated_node_causes_no_wrong_verdict_later() {
    for seed in [10_581, 16_178, 17_594] {
        assert_eq!(run_world(&SwimConfig::lan(), Partitions::Follow, seed).findings, Vec::<String>::new(), "{seed}");
    }
}

#[test]
fn a_smaller_side_that_takes_itself_for_everybody_is_found() {
    let _planted = Bug::ForgetsTheMissing.plant();
    let config = SwimConfig::lan();
    let found = (1..=40).find(|seed| {
        let findings = run_world(&config, Partitions::Follow, *seed).findings;
        findings.iter().any(|what| what.contains("both in good standing"))
    });
    assert!(found.is_some());
}
