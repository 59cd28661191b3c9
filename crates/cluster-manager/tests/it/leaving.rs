//! Leaving the cluster: for good, temporarily, and all nodes at once.

use std::time::Duration;

use cluster_testkit::internal::EngineWorldInternals;
use cluster_testkit::{EngineWorld, WorldConfig};

use crate::engine::{first_reports, met, secs};

#[test]
fn a_leave_is_known_to_all_at_once_and_acknowledged() {
    let mut world = met(16, 9, WorldConfig::default());
    let told = world.now();
    world.leave(3);
    world.run_for(Duration::from_millis(100));
    assert_eq!(first_reports(&world, "left", told).len(), 15);
    let leaving = world.engine(3).swim().leave_progress().unwrap();
    assert_eq!(leaving.waiting, 0);
    assert!(leaving.asked >= 10 && leaving.acknowledged == leaving.asked, "{leaving:?}");
    world.crash(3);
    world.run_for(secs(30));
    assert_eq!(world.count("failed") + world.count("suspected"), 0);
}

#[test]
fn an_away_member_fails_only_if_it_does_not_return_in_time() {
    for comes_back in [true, false] {
        let mut world = met(16, 9, WorldConfig::default());
        let told = world.now();
        world.go_away(3, secs(10));
        world.run_for(Duration::from_millis(100));
        assert_eq!(first_reports(&world, "away", told).len(), 15);
        assert_eq!(world.engine(3).swim().leave_progress().unwrap().waiting, 0);
        world.crash(3);
        world.run_for(secs(5));
        if comes_back {
            world.start(3, &[0]);
        }
        world.run_for(secs(30));
        assert_eq!(world.count("left") + world.count("suspected"), 0);
        let (alive, failed) = (first_reports(&world, "alive", told), first_reports(&world, "failed", told));
        assert_eq!((alive.len(), failed.len()), if comes_back { (15, 0) } else { (0, 15) });
        // Each node checks once a second.
        assert!(failed.values().all(|took| (secs(10)..secs(12)).contains(took)), "{failed:?}");
    }
}

#[test]
fn a_whole_cluster_can_leave_at_the_same_moment() {
    let mut world = met(16, 9, WorldConfig::default());
    (0..16).for_each(|i| world.leave(i));
    let all_heard =
        |w: &EngineWorld| (0..16).all(|i| w.engine(i).swim().leave_progress().is_some_and(|f| f.waiting == 0));
    let took = world.run_until(secs(5), all_heard).expect("all leaves are heard");
    assert!(took <= Duration::from_millis(500), "{took:?}");
    assert_eq!(world.count("failed") + world.count("suspected"), 0);
}
