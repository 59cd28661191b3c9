//! The observed node loses the other members, but not the client.

use cluster_manager::pool::client::AvoidReason;
use tokio::time::sleep;

use super::rig::{Rig, S, in_use, load, reason};

const OTHERS: [&str; 4] = ["b", "c", "d", "e"];

#[tokio::test(start_paused = true)]
async fn a_client_stays_with_the_majority_when_its_observed_node_is_isolated() {
    let rig = Rig::of("abcde").await;
    let client = rig.follower().await;
    assert_eq!(in_use(&client).await, "abcde");
    rig.net.partition(&["a"], &OTHERS);
    rig.wait_until(&["a"], |members| members.len() == 1).await;
    load(&client, 5 * S).await;
    assert_eq!(in_use(&client).await, "bcde");
    assert_eq!(reason(&client, "a"), Some(AvoidReason::Departed));

    rig.net.heal();
    rig.wait_until(&["a", "b", "c", "d", "e"], |members| members.len() == 5).await;
    load(&client, 5 * S).await;
    assert_eq!(in_use(&client).await, "abcde");
}

#[tokio::test(start_paused = true)]
async fn an_idle_client_observes_another_node_before_the_isolated_one_reaches_a_verdict() {
    let mut rig = Rig::of("abcde").await;
    let client = rig.follower().await;
    assert_eq!(in_use(&client).await, "abcde");
    rig.net.partition(&["a"], &OTHERS);
    let a = rig.nodes.remove("a").unwrap();
    sleep(10 * S).await;
    assert!(a.health().await.isolated && a.live_members().len() == 5);
    rig.nodes.remove("e").unwrap().shutdown(S).await;
    sleep(S).await;
    assert_eq!(reason(&client, "e"), Some(AvoidReason::Departed));
}

#[tokio::test(start_paused = true)]
async fn a_client_keeps_its_list_while_only_an_isolated_node_answers() {
    let rig = Rig::of("abc").await;
    let client = rig.follower().await;
    assert_eq!(in_use(&client).await, "abc");
    rig.net.partition(&["a", "app"], &["b", "c"]);
    rig.wait_until(&["a"], |members| members.len() == 1).await;
    load(&client, 15 * S).await;
    let unreachable = Some(AvoidReason::Unreachable);
    assert_eq!(["a", "b", "c"].map(|node| reason(&client, node)), [None, unreachable, unreachable]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_restarts_while_it_is_cut_off_takes_no_member_from_the_list() {
    let mut rig = Rig::of("abc").await;
    let client = rig.follower().await;
    rig.net.partition(&["a", "app"], &["b", "c"]);
    rig.kill("a");
    rig.join("a", |node| node).await;
    sleep(30 * S).await;
    assert_eq!(rig.nodes["a"].live_members().len(), 1);
    assert!(["b", "c"].iter().all(|node| reason(&client, node) != Some(AvoidReason::Departed)), "{:?}", client.hosts());
}

#[tokio::test(start_paused = true)]
async fn the_last_node_still_reports_members_that_were_killed_or_have_left() {
    let mut rig = Rig::of("abc").await;
    let client = rig.follower().await;
    assert_eq!(in_use(&client).await, "abc");
    rig.nodes.remove("b").unwrap().shutdown(S).await;
    rig.kill("c");
    sleep(S).await;
    assert_eq!(["b", "c"].map(|node| reason(&client, node)), [Some(AvoidReason::Departed); 2]);
}
