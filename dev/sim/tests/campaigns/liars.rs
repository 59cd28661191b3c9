//! One member lies with everything that the wire format allows. `cargo xtask sim liars` runs a hundred thousand such
//! clusters.

use cluster_gossip::SwimConfig;
use cluster_sim::bugs::FOR_LIARS;
use cluster_sim::liars::run_world;
use cluster_sites::internal::Bug;

#[test]
fn no_lie_fails_an_honest_member_nor_takes_its_name() {
    let mut lies = 0;
    // In 30,831 a newcomer withdraws what the liar had told it about a dead member. That is no sign of life.
    // In 44,025 the liar is the only member that a newcomer knows.
    for seed in (1..=40).chain([30_831, 44_025]) {
        let outcome = run_world(&SwimConfig::lan(), seed);
        assert_eq!(outcome.findings, Vec::<String>::new(), "seed {seed}");
        lies += outcome.lies;
    }
    assert!(lies > 40 * 100, "{lies}");
}

/// Each mistake that lets a liar succeed is planted, and found.
#[test]
fn each_mistake_that_believes_a_liar_is_found() {
    for (bug, shows, first) in [
        (Bug::BelievesVotes, "declared", 560),
        (Bug::BelievesLeaves, "to have left", 1),
        (Bug::NameLostUnseen, "gave up its name", 1),
    ] {
        assert!(FOR_LIARS.contains(&bug));
        let _planted = bug.plant();
        let config = SwimConfig::lan();
        let found =
            (first..first + 60).find(|seed| run_world(&config, *seed).findings.iter().any(|what| what.contains(shows)));
        assert!(found.is_some(), "{bug:?} is not found");
    }
}
