//! A client that follows the members, on a simulated network.

mod filters;
mod isolation;
mod panics;
mod rig;
mod snapshots;

use std::sync::Arc;

use cluster_manager::metrics::{CLIENT_TABLE, Metrics};
use cluster_manager::pool::RetryBudget;
use cluster_manager::pool::client::{AvoidReason, ClientError};
use cluster_manager::{ConnectionConfig, MemberInfo, Metadata, Observer, Retry, follow_members};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use rig::{Echo, MS, NOWHERE, Rig, S, call, in_use, load, reason};

#[tokio::test(start_paused = true)]
async fn one_address_leads_to_all_members_and_to_newcomers() {
    let mut rig = Rig::of("abc").await;
    let client = rig.follower().await;
    assert_eq!(client.hosts().len(), 3, "the first list is there when the call returns");
    assert_eq!(in_use(&client).await, "abc");
    rig.join("d", |node| node).await;
    assert_eq!(in_use(&client).await, "abcd");
    assert!(matches!(follow_members(&client, |_| true).await, Err(ClientError::Config { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_first_burst_is_spread_over_all_members() {
    // The last pause is longer than the idle timeout of the links.
    for pause in [0, 5, 100] {
        let mut rig = Rig::of("abc").await;
        let client = rig.follower().await;
        let burst = async || {
            let answers = join_all((0..60).map(|_| call(&client, Retry::WhenUnsent, 20, S))).await;
            let answers = String::from_iter(answers.into_iter().map(Result::unwrap));
            ["a", "b", "c", "d"].map(|name| answers.matches(name).count())
        };
        sleep(pause * S).await;
        assert_eq!(burst().await, [20, 20, 20, 0], "after {pause} s");
        rig.join("d", |node| node).await;
        assert_eq!(burst().await, [15; 4], "after {pause} s");
    }
}

#[tokio::test(start_paused = true)]
async fn the_filter_follows_the_metadata() {
    let mut rig = Rig::of("ab").await;
    rig.join("c", |node| node.metadata([("role", "store")])).await;
    let client = rig.client().await;
    follow_members(&client, |member| member.metadata.value("role") == Some("store")).await.unwrap();
    assert_eq!(call(&client, Retry::Always, 0, S).await.unwrap(), "c");
    assert_eq!(reason(&client, "a"), Some(AvoidReason::Unlisted));
    for (node, role, used) in [("b", "store", "bc"), ("c", "spare", "b"), ("b", "spare", ""), ("c", "store", "c")] {
        rig.nodes[node].set_metadata(Metadata::new([("role", role)]).unwrap()).await;
        let has_role =
            |member: &MemberInfo| member.node.as_str() == node && member.metadata.value("role") == Some(role);
        rig.wait_until(&["a", "b", "c"], |members| members.iter().any(has_role)).await;
        match used {
            "" => assert_eq!(call(&client, Retry::Always, 0, S).await.ok(), None),
            _ => assert_eq!(in_use(&client).await, used),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeatable_call_leaves_a_killed_member_at_once_and_no_other_does() {
    let mut rig = Rig::of("abc").await;
    let client = rig.follower().await;
    assert_eq!(in_use(&client).await, "abc");
    let began = Instant::now();
    let one_to_each = async |retry| {
        let answers = join_all((0..3).map(|_| call(&client, retry, 20, 3 * S))).await;
        (answers.iter().flatten().count(), began.elapsed())
    };
    rig.kill("c");
    let (always, once) = tokio::join!(one_to_each(Retry::Always), one_to_each(Retry::WhenUnsent));
    assert!(always.0 == 3 && always.1 < 300 * MS, "{always:?}");
    assert!(once.0 == 2 && once.1 >= 3 * S, "{once:?}");
    assert_eq!((client.metrics().retries, reason(&client, "c")), (1, Some(AvoidReason::Departed)));
    rig.join("c", |node| node).await;
    load(&client, 5 * S).await;
    assert_eq!(in_use(&client).await, "abc");
}

#[tokio::test(start_paused = true)]
async fn a_draining_member_finishes_its_calls_and_streams() {
    for (leaver, others) in [("a", "bc"), ("c", "ab")] {
        let rig = Rig::of("abc").await;
        let client = rig.follower().await;
        assert_eq!(in_use(&client).await, "abc");
        let connection = client.get_connection_preferring(&leaver.parse().unwrap()).await.unwrap();
        let (mut send, mut echoes) = connection.open_call::<Echo>(None, S).await.unwrap();
        let calls = join_all((0..3).map(|_| call(&client, Retry::WhenUnsent, 3_000, 5 * S)));
        let leaving = async {
            sleep(10 * MS).await;
            rig.nodes[leaver].shutdown(10 * S).await
        };
        let streaming = async {
            sleep(2 * S).await;
            assert_eq!(reason(&client, leaver), Some(AvoidReason::Departed));
            assert_eq!(in_use(&client).await, others);
            send.send(&7).await.unwrap();
            assert_eq!(echoes.next().await.unwrap(), Some(7));
            drop((send, echoes, connection));
        };
        let (mut answers, report, ()) = tokio::join!(calls, leaving, streaming);
        answers.sort();
        assert_eq!(String::from_iter(answers.into_iter().flatten()), "abc");
        assert!(report.is_clean(), "{report}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_away_gets_no_call_until_it_is_back() {
    let mut rig = Rig::of("abc").await;
    let client = rig.follower().await;
    assert_eq!(in_use(&client).await, "abc");
    rig.nodes["c"].shutdown_to_restart(60 * S, S).await;
    rig.kill("c");
    assert_eq!(in_use(&client).await, "ab");
    rig.join("c", |node| node).await;
    assert_eq!(in_use(&client).await, "abc");
}

#[tokio::test(start_paused = true)]
async fn calls_that_fail_move_the_observer_before_its_link_times_out() {
    let faults: [fn(&mut Rig); 2] = [|rig| rig.kill("a"), |rig| rig.net.partition(&["a"], &["b", "c", "app"])];
    for fault in faults {
        let mut rig = Rig::of("abc").await;
        let client = rig.follower().await;
        assert_eq!(in_use(&client).await, "abc");
        fault(&mut rig);
        load(&client, 2 * S).await;
        rig.nodes.remove("c").unwrap().shutdown(S).await;
        rig.join("d", |node| node).await;
        assert!(client.hosts()[0].is_connected, "the link to the first node has yet to time out");
        assert_eq!((client.hosts().len(), reason(&client, "c")), (4, Some(AvoidReason::Departed)));
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_client_outlives_its_first_address_and_every_member() {
    let mut rig = Rig::of("abc").await;
    let client = rig.follower().await;
    for (old, new) in [("a", "d"), ("b", "e"), ("c", "f")] {
        rig.kill(old);
        rig.join(new, |node| node).await;
        sleep(10 * S).await;
    }
    assert_eq!(in_use(&client).await, "def");
}

#[tokio::test(start_paused = true)]
async fn a_minority_that_takes_the_others_for_dead_is_left_when_it_fails_calls() {
    for is_killed in [false, true] {
        let mut rig = Rig::of("abcde").await;
        let client = rig.follower().await;
        rig.net.partition(&["a", "e"], &["b", "c", "d"]);
        rig.wait_until(&["a"], |members| members.len() == 2).await;
        assert_eq!(in_use(&client).await, "ae");
        for node in ["a", "e"] {
            if is_killed { rig.kill(node) } else { rig.reject_calls(node) }
        }
        // The observer may first try the other dead node, for up to five seconds.
        load(&client, 12 * S).await;
        assert_eq!(["a", "b", "c"].map(|node| reason(&client, node)), [Some(AvoidReason::Departed), None, None]);
        assert_eq!(in_use(&client).await, "bcd");
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_address_serves_while_no_advertised_one_can_be_reached() {
    let mut rig = Rig::of("").await;
    rig.join("a", |node| node.configure(|config| config.advertise = Some(NOWHERE))).await;
    let client = rig.follower().await;
    assert!(load(&client, 15 * S).await < 300 * MS);
    let reasons = Vec::from_iter(client.hosts().iter().filter_map(|host| host.avoided_because));
    assert_eq!(reasons, [AvoidReason::Unlisted, AvoidReason::Unreachable]);
    assert!(load(&client, 5 * S).await < 50 * MS);
}

#[tokio::test(start_paused = true)]
async fn members_that_only_the_client_cannot_reach_delay_no_call() {
    let rig = Rig::of("abc").await;
    let client = rig.client().await;
    rig.net.partition(&["app"], &["b", "c"]);
    follow_members(&client, |_| true).await.unwrap();
    assert!(load(&client, 12 * S).await < 50 * MS);
    assert_eq!(reason(&client, "b"), Some(AvoidReason::Unreachable));
}

#[tokio::test(start_paused = true)]
async fn a_second_address_is_used_only_if_the_first_fails() {
    for is_first_right in [true, false] {
        let mut rig = Rig::of("ab").await;
        let right = Some(rig.nodes["b"].local_addr());
        rig.kill("b");
        let addrs = if is_first_right { (right, Some(NOWHERE)) } else { (Some(NOWHERE), right) };
        rig.join("b", |node| node.configure(|config| (config.advertise, config.advertise_also) = addrs)).await;
        let client = rig.follower().await;
        load(&client, 12 * S).await;
        assert_eq!(in_use(&client).await, "ab");
        assert_eq!(client.hosts().len(), if is_first_right { 2 } else { 3 });
    }
}

#[tokio::test(start_paused = true)]
async fn following_begins_when_a_node_answers_at_last() {
    let rig = Rig::of("ab").await;
    let client = rig.client().await;
    rig.net.partition(&["app"], &["a"]);
    let began = Instant::now();
    follow_members(&client, |_| true).await.unwrap();
    assert_eq!((began.elapsed().as_secs(), client.hosts().len()), (5, 1));
    rig.net.heal();
    sleep(5 * S).await;
    assert_eq!(in_use(&client).await, "ab");
}

#[tokio::test(start_paused = true)]
async fn a_server_without_observers_is_asked_about_once_a_second_and_still_serves() {
    let rig = Rig::of("a").await;
    let router = rig.refuse_observers("a");
    let client = rig.client().await;
    assert!(timeout(5 * S, Observer::new(client.clone()).next()).await.is_err());
    follow_members(&client, |_| true).await.unwrap();
    assert!((10..30).contains(&router.stats().refused), "{:?}", router.stats());
    assert_eq!(in_use(&client).await, "a");
}

#[tokio::test(start_paused = true)]
async fn closing_or_dropping_the_client_ends_following() {
    let rig = Rig::of("a").await;
    for is_closed in [true, false] {
        let client = rig.client().await;
        let in_filter = Arc::new(true);
        let task = Arc::downgrade(&in_filter);
        follow_members(&client, move |_| *in_filter).await.unwrap();
        assert_eq!((task.strong_count(), rig.nodes["a"].router().handlers_running()), (1, 1));
        if is_closed {
            assert!(client.close(S).await)
        } else {
            drop(client)
        }
        sleep(100 * MS).await;
        assert_eq!((task.strong_count(), rig.nodes["a"].router().handlers_running()), (0, 0));
    }
    let client = rig.client().await;
    client.close(S).await;
    assert!(matches!(follow_members(&client, |_| true).await, Err(ClientError::Closed)));
}

#[tokio::test(start_paused = true)]
async fn metrics_count_calls_and_hosts_as_documented() {
    let rig = Rig::of("a").await;
    let config = ConnectionConfig::new(["a:7946"]).with_retry_budget(RetryBudget::new(0, 0, 4));
    let client = rig.net.client("app", config).await.unwrap();
    let check = |lines: &[&str]| {
        let page = Metrics::of_client("app", &client).page();
        for line in lines {
            assert!(page.contains(&format!("cluster_client_{line}\n")), "{line}: {page}");
        }
    };
    call(&client, Retry::Always, 0, S).await.unwrap();
    check(&[r#"hosts{node="app",avoided="no"} 1"#, r#"hosts{node="app",avoided="errors"} 0"#]);
    rig.reject_calls("a");
    for _ in 0..2 {
        call(&client, Retry::Always, 0, S).await.unwrap_err();
    }
    check(&[r#"hosts{node="app",avoided="no"} 0"#, r#"hosts{node="app",avoided="errors"} 1"#]);
    check(&[r#"calls_total{node="app"} 3"#, r#"calls_failed_total{node="app"} 2"#]);
    check(&[r#"retries_total{node="app"} 4"#, r#"retries_denied_total{node="app"} 1"#]);
    for metric in CLIENT_TABLE {
        let mut rows = include_str!("../../../../docs/reference/metrics.md").lines();
        assert!(rows.any(|row| row.contains(metric.name) && row.contains(metric.meaning)), "{metric:?}");
    }
}
