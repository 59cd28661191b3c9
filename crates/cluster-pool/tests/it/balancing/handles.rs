//! Handles whose calls prefer a node, or have another deadline than their client's.

use std::time::Duration;

use cluster_pool::client::{ClientError, MemberHost, Policy, Retry, RetryError};
use cluster_pool::{CallError, ConnectionManager, Fate};
use cluster_testkit::links::TestNode;
use cluster_transport::LinkClass;
use futures_util::stream;
use tokio::time::{Instant, sleep};

use super::rig::{ASK, HOUR, MS, PLAIN, Query, Rig, S, SOUND, STUCK, WAYS, Work, load, shares};

fn preferring(rig: &Rig, client: &ConnectionManager, server: usize) -> ConnectionManager {
    client.preferring(rig.server(server).name())
}

#[tokio::test(start_paused = true)]
async fn a_handle_prefers_its_node_and_shares_the_connections_and_metrics() {
    let mut rig = Rig::in_memory(3);
    let client = rig.connected(|config| config.policy = Policy::RoundRobin).await;
    let calls_before = client.metrics().calls;
    let to_second = preferring(&rig, &client, 1);
    for way in WAYS {
        assert_eq!(shares(&load(9, 10 * MS, async |_| way.call(&to_second, PLAIN, S).await).await), [0, 9, 0]);
        assert_eq!(shares(&load(9, 10 * MS, async |_| way.call(&client, PLAIN, S).await).await), [3, 3, 3]);
    }
    let executed = to_second.execute_with_retry(Retry::Always, |node| async move { node.ask(&PLAIN, S).await });
    assert_eq!(executed.await.unwrap(), 1);
    // The later choice counts.
    assert_eq!(ASK.call(&preferring(&rig, &to_second, 2), PLAIN, S).await, Some(2));
    assert_eq!(rig.prefer(&to_second, 0, PLAIN, S).await, Some(0));
    assert_eq!((client.metrics().calls - calls_before, rig.total(TestNode::connections)), (9 + 9 + 2, 3));
}

#[tokio::test(start_paused = true)]
async fn a_call_goes_elsewhere_if_its_node_rejects_it_is_down_or_is_unknown() {
    let mut rig = Rig::on_lan(3);
    let client = rig.connected(|_| {}).await;
    let to_first = preferring(&rig, &client, 0);
    rig.set([0], Work::Rejects);
    assert!(matches!(ASK.call(&to_first, PLAIN, S).await, Some(1 | 2)));
    assert_eq!(client.metrics().retries, 1);
    rig.set([0], SOUND);
    assert_eq!(ASK.call(&to_first, PLAIN, S).await, Some(0));
    rig.stop(0).await;
    for handle in [to_first, client.preferring(&"nobody".parse().unwrap())] {
        assert!(matches!(ASK.call(&handle, PLAIN, S).await, Some(1 | 2)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_handles_deadline_replaces_the_configured_one_for_each_of_its_calls() {
    let mut rig = Rig::in_memory(3);
    let client = rig.connected(|config| config.deadline = Some(2 * S)).await;
    let short = client.with_deadline(100 * MS);
    let long = preferring(&rig, &client, 1).with_deadline(10 * S);
    for (handle, deadline) in [(&short, 100 * MS), (&long, 10 * S), (&client, 2 * S), (&short, 100 * MS)] {
        let began = Instant::now();
        let error = handle.ask(&Query(Some(STUCK)), Retry::Always, HOUR).await.unwrap_err();
        assert!(matches!(error, RetryError::Deadline { attempts: 1 }), "{error:?}");
        assert_eq!(began.elapsed(), deadline);
    }
    // Each option keeps the other.
    let slow = Query(Some(Work::Takes(5 * S)));
    assert_eq!(ASK.call(&long, slow, HOUR).await, Some(1));
    assert_eq!(ASK.call(&preferring(&rig, &client.with_deadline(Duration::MAX), 2), slow, HOUR).await, Some(2));
}

#[tokio::test(start_paused = true)]
async fn a_call_without_time_sends_nothing() {
    let mut rig = Rig::in_memory(1);
    let late = rig.connected(|_| {}).await.with_deadline(Duration::ZERO);
    let handled = rig.total(TestNode::messages);
    let error = late.ask(&PLAIN, Retry::Always, S).await.unwrap_err();
    assert!(matches!(error, RetryError::NoConnection { attempts: 1, source: ClientError::Deadline { .. }, .. }));
    assert_eq!(error.fate(), Fate::NotSent);
    assert!(matches!(late.get_connection().await, Err(ClientError::Deadline { .. })));
    sleep(S).await;
    assert_eq!(rig.total(TestNode::messages), handled);
}

#[tokio::test(start_paused = true)]
async fn a_handle_is_dropped_and_closed_like_a_clone() {
    let mut rig = Rig::in_memory(1);
    let client = rig.connected(|_| {}).await;
    drop(client.with_deadline(S));
    let handle = preferring(&rig, &client, 0);
    drop(client);
    sleep(S).await;
    assert_eq!((ASK.call(&handle, PLAIN, S).await, rig.total(TestNode::connections)), (Some(0), 1));
    drop(handle);
    sleep(S).await;
    assert_eq!(rig.server(0).pool.open_links(LinkClass::Data), 0);

    let client = rig.connected(|_| {}).await;
    assert!(client.with_deadline(S).close(S).await);
    assert!(matches!(client.get_connection().await, Err(ClientError::Closed)));
}

#[tokio::test(start_paused = true)]
async fn the_source_of_followed_hosts_gets_a_handle_without_options() {
    let mut rig = Rig::in_memory(1);
    let client = rig.connected(|_| {}).await;
    let mut of_source = None;
    let source = |client| {
        of_source = Some(client);
        stream::pending::<Vec<MemberHost>>()
    };
    client.with_deadline(Duration::ZERO).follow_hosts(source).unwrap();
    assert_eq!(ASK.call(&of_source.unwrap(), PLAIN, S).await, Some(0));
}

#[tokio::test(start_paused = true)]
async fn the_fate_of_a_repeated_call_covers_all_its_attempts() {
    let mut rig = Rig::in_memory(2);
    let client = rig.connected(|config| config.max_retries = 1).await;
    rig.set([0], Work::Fails);
    rig.set([1], Work::Rejects);
    let fate = async |first, retry| {
        let error: RetryError<CallError> = preferring(&rig, &client, first).ask(&PLAIN, retry, S).await.unwrap_err();
        error.fate()
    };
    assert_eq!(fate(0, Retry::Always).await, Fate::MaybeDelivered);
    assert_eq!(fate(1, Retry::Always).await, Fate::MaybeDelivered);
    assert_eq!(fate(0, Retry::WhenUnsent).await, Fate::MaybeDelivered);
    assert_eq!(fate(1, Retry::WhenUnsent).await, Fate::MaybeDelivered);
    rig.set([0], Work::Rejects);
    assert_eq!(fate(0, Retry::Always).await, Fate::NotSent);
}

#[tokio::test(start_paused = true)]
async fn a_call_whose_only_server_has_died_during_its_handler_may_have_had_an_effect() {
    let mut rig = Rig::in_memory(1);
    let client = rig.connected(|config| config.max_retries = 2).await;
    let crash = async {
        sleep(100 * MS).await;
        rig.stop(0).await
    };
    let (asked, _stopped) = tokio::join!(client.ask(&Query(Some(STUCK)), Retry::Always, S), crash);

    let error = asked.unwrap_err();
    assert!(matches!(error, RetryError::NoConnection { .. }), "{error:?}");
    assert_eq!(error.fate(), Fate::MaybeDelivered);
    assert!(error.to_string().contains("an earlier one may have had an effect"), "{error}");
    assert_eq!(client.ask(&PLAIN, Retry::Always, S).await.unwrap_err().fate(), Fate::NotSent);
}
