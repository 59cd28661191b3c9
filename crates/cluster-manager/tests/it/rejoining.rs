//! A node with a state file rejoins the members in it, and places no key before it knows its cluster.

use std::time::Duration;

use cluster_manager::discovery::FixedDiscovery;
use cluster_manager::{Cluster, ClusterBuilder, JoinSeed};
use cluster_testkit::TestNet;
use tokio::time::{sleep, timeout};

const S: Duration = Duration::from_secs(1);

/// `a` runs, and has forgotten `b`, whose state file names `a`. So only `b` can bring them together.
async fn forgotten() -> (TestNet, Cluster) {
    let net = TestNet::new();
    let [a, b] = ["a", "b"].map(|name| net.start(name, |node| node.seeds(["a"]).state("state")).unwrap());
    sleep(3 * S).await;
    net.kill("b");
    sleep(10 * S).await;
    a.membership().forget(b.node()).await.unwrap();
    drop(b);
    sleep(2 * S).await;
    (net, a)
}

fn restart(net: &TestNet, build: impl FnOnce(ClusterBuilder) -> ClusterBuilder) -> Cluster {
    net.start("b", |node| build(node.state("state"))).unwrap()
}

fn nobody() -> JoinSeed {
    "10.9.9.9:7946".parse().unwrap()
}

fn places(node: &Cluster) -> usize {
    node.placement(|_| 1).len()
}

#[tokio::test(start_paused = true)]
async fn a_state_file_is_enough_to_rejoin() {
    let builds: [fn(ClusterBuilder) -> ClusterBuilder; 3] =
        [|node| node, |node| node.seeds([nobody()]), |node| node.discover(FixedDiscovery::new([nobody()]))];
    for build in builds {
        let (net, _a) = forgotten().await;
        let b = restart(&net, build);
        timeout(5 * S, b.ready()).await.unwrap().unwrap();
        assert_eq!(b.live_members().len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_goes_on_looking_for_its_members_after_a_join_of_its_program_has_failed() {
    let (net, a) = forgotten().await;
    net.partition(&["a"], &["b"]);
    let b = restart(&net, |node| node);
    b.join([nobody()]).await.unwrap_err();
    sleep(30 * S).await;
    let health = b.health().await;
    assert!(!health.is_ready() && health.to_string().contains("the members in its state file"), "{health}");
    net.heal();
    timeout(30 * S, b.ready()).await.unwrap().unwrap();
    assert_eq!(a.live_members().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_node_stops_waiting_for_members_that_are_forgotten_or_not_expected() {
    for is_expected in [true, false] {
        let (net, a) = forgotten().await;
        net.partition(&["a"], &["b"]);
        let b = restart(&net, |node| node.configure(|config| config.expect = (!is_expected).then_some(1)));
        if is_expected {
            b.membership().forget(a.node()).await.unwrap();
        }
        timeout(30 * S, b.ready()).await.unwrap().unwrap();
        assert_eq!(places(&b), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn nobody_owns_a_key_while_the_first_join_is_pending() {
    let builds: [fn(ClusterBuilder) -> ClusterBuilder; 2] =
        [|node| node.seeds(["a"]), |node| node.configure(|config| config.expect = Some(2)).seeds(["a"])];
    for build in builds {
        let net = TestNet::new();
        let a = net.start("a", |node| node).unwrap();
        assert_eq!(places(&a), 1, "it has nobody to join");
        let b = net.start("b", build).unwrap();
        assert_eq!(b.placement(|_| 1).owner("key"), None);
        timeout(5 * S, b.ready()).await.unwrap().unwrap();
        assert_eq!(places(&b), 2);
    }
    let (net, _a) = forgotten().await;
    assert_eq!(places(&restart(&net, |node| node)), 0, "it joins through its state file");
}

/// A program that places keys when it is told of members must not be left with the empty placement.
#[tokio::test(start_paused = true)]
async fn keys_have_owners_once_a_wait_for_members_is_over() {
    let net = TestNet::new();
    let _a = net.start("a", |node| node).unwrap();
    let [b, c, d] = ["b", "c", "d"].map(|name| net.start(name, |node| node.seeds(["a"])).unwrap());
    let alone = net.start("alone", |node| node.seeds(["alone"])).unwrap();
    let waits = async {
        tokio::join!(
            async { (b.wait_for(2).await, places(&b) >= 2) },
            async { (c.watch().next().await.is_some(), places(&c) >= 2) },
            async { (d.membership().view_changes_within(Duration::ZERO).next().await.is_some(), places(&d) >= 2) },
            async { (alone.watch().next().await.is_some(), places(&alone) == 1) },
        )
    };
    assert_eq!(<[_; 4]>::from(timeout(30 * S, waits).await.unwrap()), [(true, true); 4]);
}

#[tokio::test(start_paused = true)]
async fn waits_for_members_end_with_a_node_that_has_never_joined() {
    let net = TestNet::new();
    let b = net.start("b", |node| node.seeds([nobody()])).unwrap();
    let mut watch = b.watch();
    let waits = async { tokio::join!(b.wait_for(2), async { while watch.next().await.is_some() {} }, b.shutdown(S)) };
    assert!(!timeout(30 * S, waits).await.unwrap().0);
}
