//! A node can tell by itself whether the others may have declared it failed. `cargo xtask sim standings` runs ten
//! thousand such clusters.

use cluster_gossip::SwimConfig;
use cluster_testkit::standings::{Partitions, run_world};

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

#[cfg(feature = "planted")]
#[test]
fn a_smaller_side_that_takes_itself_for_everybody_is_found() {
    let mut config = SwimConfig::lan();
    config.bug = Some(cluster_gossip::planted::Bug::ForgetsTheMissing);
    let found = (1..=40).find(|seed| {
        let findings = run_world(&config, Partitions::Follow, *seed).findings;
        findings.iter().any(|what| what.contains("both in good standing"))
    });
    assert!(found.is_some());
}

#[test]
fn the_handle_reports_how_long_standing_lasts_and_since_when_it_is_lost() {
    use cluster_manager::Standing;
    use cluster_testkit::{StackConfig, StackWorld};
    let secs = std::time::Duration::from_secs;
    let mut world = StackWorld::new(StackConfig::default(), 1);
    world.start_cluster(3);
    let after = |world: &mut StackWorld, seconds| {
        world.run_for(secs(seconds));
        let cluster = world.cluster(0).clone();
        world.block_on(async move { cluster.standing() })
    };
    after(&mut world, 2);
    let good = after(&mut world, 10);
    let Standing::Good { left, epoch: first } = good else { panic!("{good:?}") };
    assert!(good.is_good() && secs(2) < left && left < secs(5), "{left:?}");
    // While the loop is stopped, the standing expires by the clock alone.
    world.pause(0);
    world.partition(&[0], &[1, 2]);
    assert_eq!(after(&mut world, 6), Standing::Isolated { lasts: secs(6) - left });
    world.resume(0);
    let lost = after(&mut world, 4);
    assert!(
        !lost.is_good() && matches!(lost, Standing::Isolated { lasts } if secs(3) < lasts && lasts < secs(9)),
        "{lost:?}"
    );
    world.heal();
    assert!(matches!(after(&mut world, 30), Standing::Good { epoch, .. } if epoch != first));
}
