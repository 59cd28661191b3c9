//! A watch and an observer judge a member by the metadata of its present process.

use cluster_manager::{Change, ClusterBuilder, ConnectionConfig, MemberInfo, Observer};
use cluster_testkit::TestNet;
use tokio::time::{sleep, timeout};

use crate::member_list::S;

fn is_primary(member: &MemberInfo) -> bool {
    member.metadata.value("role") == Some("primary")
}

#[tokio::test(start_paused = true)]
async fn a_member_that_restarts_is_never_reported_in_its_former_role() {
    let cases = [("replica", &["down"][..]), ("primary", &["down", "up"])];
    // Long metadata arrives after the member.
    for (padding, is_announced) in [(0, false), (2_000, false), (0, true), (2_000, true)] {
        for (role, expected) in cases {
            let net = TestNet::new();
            let with = |role: &str, node: ClusterBuilder| {
                node.metadata([("role", role), ("padding", &"x".repeat(padding))]).seeds(["a"])
            };
            let a = net.start("a", |node| node).unwrap();
            let b = net.start("b", |node| with("primary", node)).unwrap();
            let mut watch = a.watch_where(is_primary);
            timeout(5 * S, watch.next()).await.unwrap();
            sleep(2 * S).await;
            if is_announced {
                b.shutdown_to_restart(60 * S, 5 * S).await;
            }
            let _b = net.start("b", |node| with(role, node)).unwrap();
            let mut seen = Vec::new();
            while let Ok(Some(change)) = timeout(10 * S, watch.next()).await {
                seen.push(match change {
                    Change::Up(_) => "up",
                    Change::Updated(_) => "updated",
                    Change::Down(_) => "down",
                });
            }
            assert_eq!(seen, expected, "as a {role}, with {padding} bytes, announced: {is_announced}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_observer_reports_a_member_only_with_its_own_metadata() {
    for (padding, is_announced) in [(0, false), (2_000, false), (0, true), (2_000, true)] {
        let net = TestNet::new();
        let with = |role: &str, node: ClusterBuilder| {
            node.metadata([("role", role), ("padding", &"x".repeat(padding))]).seeds(["a"])
        };
        let _a = net.start("a", |node| node).unwrap();
        let mut observer = Observer::new(net.client("app", ConnectionConfig::new(["a:7946"])).await.unwrap());
        timeout(5 * S, observer.snapshot()).await.unwrap();
        let mut changes = async || {
            let mut seen = Vec::new();
            while let Ok(change) = timeout(10 * S, observer.next()).await {
                let kind = match change {
                    Change::Up(_) => "up",
                    Change::Updated(_) => "updated",
                    Change::Down(_) => "down",
                };
                seen.push(format!("{} {kind}", change.member().metadata.value("role").unwrap_or("no role")));
            }
            seen
        };
        let b = net.start("b", |node| with("primary", node)).unwrap();
        let mut seen = changes().await;
        if is_announced {
            b.shutdown_to_restart(60 * S, 5 * S).await;
        }
        let _b = net.start("b", |node| with("replica", node)).unwrap();
        seen.extend(changes().await);
        assert_eq!(seen, ["primary up", "primary down", "replica up"], "{padding} bytes, announced: {is_announced}");
    }
}
