//! A member that is known to lack a feature keeps it off, wherever that member is.

use cluster_manager::{Cluster, EventKind, Feature};
use cluster_testkit::TestNet;
use tokio::time::sleep;

use crate::member_list::S;

const NEW: Feature = Feature::application(0).unwrap();

/// Whether the feature is on, and how often an event has said so.
fn seen(node: &Cluster) -> (bool, usize) {
    let events = node.membership().recent_events();
    (node.features_on().has(NEW), events.iter().filter(|it| it.kind == EventKind::FeatureOn { feature: NEW }).count())
}

const OFF: (bool, usize) = (false, 0);
const ON: (bool, usize) = (true, 1);

async fn problem(node: &Cluster) -> Option<String> {
    let problems = node.health().await.diagnose();
    problems.into_iter().find(|problem| problem.kind.as_str() == "feature_blocked").map(|problem| problem.text)
}

fn new(net: &TestNet, name: &str) -> Cluster {
    net.start(name, |node| node.features([NEW]).state("state").seeds(["a", "b"])).unwrap()
}

/// Two upgraded nodes, and the last old one.
async fn upgrading(net: &TestNet) -> [Cluster; 3] {
    let nodes = [new(net, "a"), new(net, "b"), net.start("c", |node| node.seeds(["a"])).unwrap()];
    sleep(20 * S).await;
    assert_eq!((seen(&nodes[0]), problem(&nodes[0]).await), (OFF, None));
    nodes
}

#[tokio::test(start_paused = true)]
async fn an_old_node_that_has_failed_keeps_a_feature_off_until_it_is_forgotten() {
    let faults: [fn(&TestNet); 3] = [|net| net.isolate("c"), |net| net.kill("c"), |net| net.power_off("c")];
    for fault in faults {
        let net = TestNet::new();
        let [a, b, c] = upgrading(&net).await;
        fault(&net);
        sleep(30 * S).await;
        let newcomer = net.start("d", |node| node.features([NEW]).seeds(["a"])).unwrap();
        sleep(60 * S).await;
        assert_eq!([&a, &b, &newcomer].map(seen), [OFF; 3]);
        let text = problem(&a).await.expect("health names the member");
        assert!(text.contains("application-0") && text.contains("`cluster forget c`"), "{text}");
        assert!(a.health().await.is_ready());

        a.membership().forget(c.node()).await.unwrap();
        sleep(60 * S).await;
        assert_eq!(([&a, &b, &newcomer].map(seen), problem(&a).await), ([ON; 3], None));
    }
}

/// No running node knows the old one, so only the state files do.
#[tokio::test(start_paused = true)]
async fn an_old_node_keeps_a_feature_off_across_restarts_until_it_is_forgotten_or_upgraded() {
    for is_upgraded in [false, true] {
        let net = TestNet::new();
        let [mut a, mut b, c] = upgrading(&net).await;
        net.kill("c");
        for restarts in 1..=2 {
            [a, b] = ["a", "b"].map(|name| new(&net, name));
            sleep(60 * S).await;
            assert_eq!(([&a, &b].map(seen), a.member("c")), ([OFF; 2], None), "after {restarts}");
            assert!(problem(&a).await.is_some_and(|text| text.contains("`cluster forget c`")));
        }
        let _c = is_upgraded.then(|| new(&net, "c"));
        if !is_upgraded {
            a.membership().forget(c.node()).await.unwrap();
            b.membership().forget(c.node()).await.unwrap();
        }
        sleep(20 * S).await;
        assert_eq!(([&a, &b].map(seen), problem(&a).await), ([ON; 2], None));
    }
}

#[tokio::test(start_paused = true)]
async fn a_missing_node_that_has_the_feature_or_has_left_keeps_nothing_off() {
    let net = TestNet::new();
    let [_a, _b, c] = upgrading(&net).await;
    let _d = new(&net, "d");
    c.shutdown(5 * S).await;
    sleep(5 * S).await;
    net.kill("d");
    let [a, b] = ["a", "b"].map(|name| new(&net, name));
    sleep(20 * S).await;
    assert_eq!(([&a, &b].map(seen), problem(&a).await), ([ON; 2], None));
}

#[tokio::test(start_paused = true)]
async fn an_old_node_that_was_forgotten_while_this_one_was_down_keeps_nothing_off() {
    let net = TestNet::new();
    let [a, _b, c] = upgrading(&net).await;
    net.kill("b");
    c.shutdown(5 * S).await;
    sleep(S).await;
    a.membership().forget(c.node()).await.unwrap();
    let b = new(&net, "b");
    sleep(20 * S).await;
    assert_eq!((seen(&b), problem(&b).await), (ON, None));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_expects_others_turns_nothing_on_before_it_has_met_them() {
    let net = TestNet::new();
    let a = net.start("a", |node| node.features([NEW]).configure(|config| config.expect = Some(2))).unwrap();
    sleep(60 * S).await;
    assert_eq!(seen(&a), OFF);
    let _b = new(&net, "b");
    sleep(20 * S).await;
    assert_eq!(seen(&a), ON);
}
