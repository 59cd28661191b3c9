//! `Cluster::standing` on whole nodes, in virtual time.

use cluster_manager::membership::Standing;
use cluster_testkit::{StackConfig, StackWorld};

#[test]
fn the_handle_reports_how_long_standing_lasts_and_since_when_it_is_lost() {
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
