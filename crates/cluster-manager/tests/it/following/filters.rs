//! A client follows the primary, and must never call the replica, whatever becomes of the primary.

use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::{ClusterBuilder, ConnectionConfig, ConnectionManager, Fate, Metadata, Retry, follow_members};
use tokio::time::sleep;

use super::rig::{MS, Name, Rig, S, call, in_use};

fn role(role: &'static str) -> impl FnOnce(ClusterBuilder) -> ClusterBuilder {
    move |node| node.metadata([("role", role)])
}

/// The primary `a` and the replicas `b` and `c`. The client is configured with `a` and `b`.
async fn primary_and_replicas() -> (Rig, ConnectionManager) {
    let mut rig = Rig::of("").await;
    for (name, its) in [("a", "primary"), ("b", "replica"), ("c", "replica")] {
        rig.join(name, role(its)).await;
    }
    let client = rig.net.client("app", ConnectionConfig::new(["a:7946", "b:7946"])).await.unwrap();
    follow_members(&client, |member| member.metadata.value("role") == Some("primary")).await.unwrap();
    assert_eq!(in_use(&client).await, "a");
    (rig, client)
}

async fn set_role(rig: &Rig, node: &str, role: &str) {
    rig.nodes[node].set_metadata(Metadata::new([("role", role)]).unwrap()).await;
    sleep(2 * S).await;
}

async fn assert_no_call_is_answered(client: &ConnectionManager) {
    for retry in [Retry::WhenUnsent, Retry::Always].repeat(3) {
        assert_eq!(call(client, retry, 0, S).await.ok(), None);
        sleep(500 * MS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn calls_fail_after_the_primary_has_died_until_a_replica_is_promoted() {
    let (mut rig, client) = primary_and_replicas().await;
    rig.kill("a");
    assert_no_call_is_answered(&client).await;
    set_role(&rig, "c", "primary").await;
    assert_eq!(in_use(&client).await, "c");
}

#[tokio::test(start_paused = true)]
async fn a_primary_that_fails_its_calls_sends_none_to_a_replica() {
    let (rig, client) = primary_and_replicas().await;
    rig.reject_calls("a");
    assert_no_call_is_answered(&client).await;
}

#[tokio::test(start_paused = true)]
async fn a_primary_that_steps_down_gets_no_call_and_the_error_says_why() {
    let (rig, client) = primary_and_replicas().await;
    set_role(&rig, "a", "replica").await;
    assert_no_call_is_answered(&client).await;
    let error = client.ask(&Name { after_ms: 0 }, Retry::Always, S).await.unwrap_err();
    assert_eq!(error.fate(), Fate::NotSent);
    assert!(display_chain(&error).contains("the filter of `follow_members`"), "{}", display_chain(&error));
    assert!(client.get_connection_preferring(&"b".parse().unwrap()).await.is_err());
    set_role(&rig, "a", "primary").await;
    assert_eq!(in_use(&client).await, "a");
}

#[tokio::test(start_paused = true)]
async fn a_primary_that_restarts_at_its_address_gets_calls_only_in_the_same_role() {
    for its in ["replica", "primary"] {
        let (mut rig, client) = primary_and_replicas().await;
        rig.kill("a");
        rig.join("a", role(its)).await;
        sleep(10 * S).await;
        match its {
            "primary" => assert_eq!(in_use(&client).await, "a"),
            _ => assert_no_call_is_answered(&client).await,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_leaves_an_isolated_primary_for_the_one_that_a_replica_reports() {
    let (rig, client) = primary_and_replicas().await;
    rig.net.partition(&["a"], &["b", "c"]);
    rig.wait_until(&["a"], |members| members.len() == 1).await;
    rig.wait_until(&["b", "c"], |members| members.len() == 2).await;
    set_role(&rig, "c", "primary").await;
    assert_eq!(in_use(&client).await, "c");
}
