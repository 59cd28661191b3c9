//! A client's start, idleness and end, and its look-ups.

use std::sync::atomic::Ordering;

use cluster_pool::client::{ClientError, Retry, RetryError};
use cluster_testkit::Wire;
use cluster_testkit::links::TestNode;
use cluster_transport::LinkClass;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

use super::rig::{ASK, HOUR, MS, PLAIN, Query, Rig, S, Work, failed, load, shares};

fn links(server: &TestNode) -> u64 {
    server.pool.open_links(LinkClass::Data) as u64
}

#[tokio::test(start_paused = true)]
async fn closing_releases_the_calls_that_wait_for_a_dial_or_a_retry() {
    // The dial fails after five seconds.
    for wait in [S, 6 * S] {
        let mut rig = Rig::on_lan(1);
        let client = rig.client(|config| config.retry_delay = 10 * S).await;
        rig.stop(0).await;
        let close = async {
            sleep(wait).await;
            client.close(S).await
        };
        let (asked, _) = tokio::join!(timeout(wait + 10 * MS, client.ask(&PLAIN, Retry::Always, S)), close);
        assert!(matches!(asked, Ok(Err(RetryError::NoConnection { source: ClientError::Closed, .. }))), "{asked:?}");
        assert!(matches!(client.get_connection().await, Err(ClientError::Closed)));
    }
}

#[tokio::test(start_paused = true)]
async fn dropping_the_last_clone_closes_the_links_even_during_a_dial() {
    let mut rig = Rig::on_lan(3);
    let client = rig.connected(|_| {}).await;
    rig.stop(0).await;
    ASK.call(&client, PLAIN, S).await.unwrap();
    for (handle, left) in [(client.clone(), 2), (client, 0)] {
        drop(handle);
        sleep(S).await;
        assert_eq!(rig.total(links), left);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_is_silent_before_its_first_call_and_when_idle() {
    let mut rig = Rig::on_lan(3);
    let client = rig.client(|_| {}).await;
    rig.stop(0).await;
    let Wire::Simulated(net, _) = rig.cluster.wire() else { unreachable!() };
    let efforts = || (net.stats().sent, rig.names.look_ups.load(Ordering::Relaxed));
    sleep(100 * S).await;
    assert_eq!(efforts(), (0, 1));
    load(20, 100 * MS, async |_| ASK.call(&client, PLAIN, S).await.unwrap()).await;
    // Links that have been idle for a minute are closed every 30 s.
    sleep(100 * S).await;
    let before = efforts();
    sleep(600 * S).await;
    assert_eq!((efforts(), rig.total(links)), (before, 0));
    assert!(ASK.call(&client, PLAIN, S).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_resolver_that_is_slow_hangs_or_fails_costs_no_call_and_is_asked_again() {
    for (delay, servers) in [(5 * S, 0..2), (HOUR, 0..2), (MS, 0..0)] {
        let mut rig = Rig::in_memory(2);
        let client = rig.connected(|_| {}).await;
        let call = async |_| timeout(300 * MS, ASK.call(&client, PLAIN, S)).await.ok()?;
        rig.resolve(delay, servers);
        assert_eq!(failed(&load(100, S, call).await), 0, "{delay:?}");
        rig.resolve(MS, [1]);
        // A look-up is given up after a minute.
        assert_eq!(shares(&load(82, S, call).await[62..]), [0, 20, 0], "{delay:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_host_that_leaves_the_name_finishes_its_work() {
    let mut rig = Rig::in_memory(2);
    let client = rig.connected(|_| {}).await;
    rig.resolve(MS, [1]);
    let long = rig.prefer(&client, 0, Query(Some(Work::Takes(200 * S))), HOUR);
    let (long, later) = tokio::join!(long, load(10, 31 * S, async |_| ASK.call(&client, PLAIN, S).await));
    assert_eq!((long, shares(&later[1..])), (Some(0), [0, 9, 0]));
}

#[tokio::test(start_paused = true)]
async fn a_name_whose_addresses_alternate_leaves_no_tasks_behind() {
    let mut rig = Rig::in_memory(2);
    let client = rig.connected(|config| config.resolve_interval = S).await;
    let tasks = load(40, 2 * S, async |number| {
        rig.resolve(MS, [number as usize % 2]);
        ASK.call(&client, PLAIN, S).await.unwrap();
        sleep(S).await;
        Handle::current().metrics().num_alive_tasks()
    })
    .await;
    assert!(tasks[39] <= tasks[3], "{tasks:?}");
}
