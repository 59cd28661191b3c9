//! A node that ends while its join is under way has left, or was never known.

use std::time::Duration;

use cluster_manager::{Cluster, State};
use cluster_testkit::TestNet;
use cluster_testkit::net::{Group, Latency, LinkModel};
use tokio::time::{Instant, sleep};

const MS: Duration = Duration::from_millis(1);
const S: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(8);

/// What a shutdown may take beyond its timeout.
const GRACE: Duration = Duration::from_millis(600);

/// Longer than the members need to declare a silent one failed.
const VERDICT: Duration = Duration::from_secs(12);

const MEMBERS: [&str; 3] = ["a", "b", "c"];

fn one_way(delay: Duration) -> LinkModel {
    LinkModel::lan().with_latency(Latency::Uniform(delay, delay))
}

/// Three members on a local network, which all other machines reach over `path`.
async fn members(path: LinkModel) -> (TestNet, [Cluster; 3]) {
    let net = TestNet::new();
    let members = MEMBERS.map(|name| net.start(name, |node| node.seeds(["a"])).unwrap());
    net.net().degrade(Group::of(0..3), Group::of(3..100), path.clone()).keep();
    net.net().degrade(Group::of(3..100), Group::of(0..3), path).keep();
    sleep(3 * S).await;
    (net, members)
}

/// Shuts a node down, and ends its process.
async fn stop(net: &TestNet, node: &Cluster, timeout: Duration) {
    let began = Instant::now();
    node.shutdown(timeout).await;
    assert!(began.elapsed() <= timeout + GRACE, "{} took {:?}", node.node(), began.elapsed());
    net.kill(node.node().as_str());
}

/// Starts a newcomer for each of these moments, and shuts it down that long after its start.
async fn sweep(path: LinkModel, seeds: &[&str], moments: impl Iterator<Item = Duration>) {
    let (net, members) = members(path).await;
    for after in moments {
        let node = net.start(&format!("after-{}", after.as_millis()), |node| node.seeds(seeds)).unwrap();
        sleep(after).await;
        stop(&net, &node, TIMEOUT).await;
    }
    sleep(VERDICT).await;
    assert_all_have_left(&members);
}

fn assert_all_have_left(members: &[Cluster]) {
    for member in members {
        let known = member.members().into_iter().filter(|known| !MEMBERS.contains(&known.node.as_str()));
        let (left, others): (Vec<_>, Vec<_>) = known.partition(|known| known.state == State::Left);
        let others = Vec::from_iter(others.iter().map(|known| (known.node.as_str(), known.state)));
        assert_eq!(others, [], "at {}", member.node());
        assert!(!left.is_empty(), "the sweep ended before the first join");
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_at_any_moment_of_a_join_is_no_failure() {
    sweep(LinkModel::lan(), &["a"], (0..24).map(|n| n * MS)).await;
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_during_a_join_through_several_seeds_is_no_failure() {
    sweep(LinkModel::wan(), &["a", "b", "c", "10.9.9.9"], (0..16).map(|n| n * 30 * MS)).await;
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_during_a_join_over_a_slow_path_is_no_failure() {
    sweep(one_way(280 * MS), &["a"], (0..14).map(|n| n * 200 * MS)).await;
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_during_a_join_over_a_lossy_path_is_no_failure() {
    sweep(one_way(20 * MS).with_loss(0.2), &["a"], (0..30).map(|n| (60 + n * 10) * MS)).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_dropped_during_its_join_has_not_failed() {
    let (net, members) = members(LinkModel::lan()).await;
    for after in 8..22 {
        let name = format!("after-{after}");
        let node = net.start(&name, |node| node.seeds(["a"])).unwrap();
        sleep(after * MS).await;
        drop(node);
        sleep(S).await;
        net.kill(&name);
    }
    sleep(VERDICT).await;
    assert_all_have_left(&members);
}

/// A member that knows the name takes the new process in on its hello, before the link is up at the newcomer.
#[tokio::test(start_paused = true)]
async fn a_restarted_member_that_shuts_down_during_its_join_has_not_failed() {
    let (net, members) = members(one_way(20 * MS)).await;
    let first = net.start("d", |node| node.seeds(["a"])).unwrap();
    first.ready().await.unwrap();
    stop(&net, &first, TIMEOUT).await;
    for after in (0..16).map(|n| n * 15 * MS) {
        let node = net.start("d", |node| node.seeds(["a"])).unwrap();
        sleep(after).await;
        stop(&net, &node, TIMEOUT).await;
        sleep(S).await;
        let states = members.each_ref().map(|member| member.member("d").map(|d| d.state));
        assert_eq!(states, [Some(State::Left); 3], "after {after:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_seed_that_falls_silent_during_the_join_holds_no_shutdown_beyond_its_timeout() {
    let (net, _members) = members(one_way(20 * MS)).await;
    for after in (0..10).map(|n| n * 20 * MS) {
        let name = format!("after-{}", after.as_millis());
        let node = net.start(&name, |node| node.seeds(["a"])).unwrap();
        sleep(after).await;
        net.partition(&MEMBERS, &[&name]);
        stop(&net, &node, S).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_seed_that_has_never_answered_does_not_delay_a_shutdown() {
    let net = TestNet::new();
    let node = net.start("a", |node| node.seeds(["10.9.9.9"])).unwrap();
    sleep(S).await;
    let report = node.shutdown(TIMEOUT).await;
    assert!(report.is_clean() && report.phases[0].took.is_zero(), "{report}");
}
