//! An observer that is read only through its snapshots.

use cluster_manager::Observer;
use tokio::time::{Instant, sleep};

use super::rig::{Rig, S};

/// The names in the last of some snapshots, which are 5 s apart. None of them may wait.
async fn after_snapshots(observer: &mut Observer, count: usize) -> String {
    let mut names = String::new();
    for _ in 0..count {
        sleep(5 * S).await;
        let began = Instant::now();
        names = observer.snapshot().await.iter().map(|member| member.node.as_str()).collect();
        assert_eq!(Instant::now(), began);
    }
    names
}

#[tokio::test(start_paused = true)]
async fn snapshots_continue_with_another_node_however_the_observed_one_ends() {
    for end in ["crash", "power_off", "leave"] {
        let rig = Rig::of("abc").await;
        let mut observer = Observer::new(rig.follower().await.preferring(&"a".parse().unwrap()));
        assert_eq!(observer.snapshot().await.len(), 3);
        match end {
            "crash" => rig.net.crash("a"),
            "power_off" => rig.net.power_off("a"),
            _ => assert!(rig.nodes["a"].shutdown(5 * S).await.is_clean()),
        }
        assert_eq!(after_snapshots(&mut observer, 8).await, "bc", "{end}");
    }
}

#[tokio::test(start_paused = true)]
async fn snapshots_alone_make_a_client_dial_again_after_an_outage() {
    let mut rig = Rig::of("ab").await;
    let mut observer = Observer::new(rig.client().await);
    assert_eq!(observer.snapshot().await.len(), 2);
    rig.net.isolate("app");
    rig.join("c", |node| node).await;
    assert_eq!(after_snapshots(&mut observer, 6).await, "ab");
    rig.net.heal();
    assert_eq!(after_snapshots(&mut observer, 8).await, "abc");
}

#[tokio::test(start_paused = true)]
async fn an_observer_ignores_an_isolated_node() {
    let rig = Rig::of("abc").await;
    let mut observer = Observer::new(rig.follower().await.preferring(&"a".parse().unwrap()));
    assert_eq!(observer.snapshot().await.len(), 3);
    rig.net.partition(&["a"], &["b", "c"]);
    assert_eq!(after_snapshots(&mut observer, 12).await, "bc");
}
