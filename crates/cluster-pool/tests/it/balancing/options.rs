//! The deadline, the retry budget, and what a request may carry.

use std::time::Duration;

use cluster_pool::client::{ClientError, Retry, RetryError};
use cluster_pool::peer::OrderKey;
use cluster_pool::{Bytes, Channel, Context, Fate, Headers, Request, RetryBudget, request_fn};
use cluster_testkit::links::TestNode;
use outside_tools::sized;
use tokio::time::timeout;

use super::rig::{ASK, HOUR, MS, PLAIN, Query, Rig, S, STUCK, Work, failed, load};

#[tokio::test(start_paused = true)]
async fn the_deadline_covers_dials_when_all_hosts_are_down() {
    let mut rig = Rig::on_lan(3);
    let client = rig.connected(|config| config.deadline = Some(200 * MS)).await;
    for server in 0..3 {
        rig.stop(server).await;
    }
    let call = async |_| {
        let error = timeout(201 * MS, client.ask(&PLAIN, Retry::Always, 200 * MS)).await.unwrap().unwrap_err();
        assert_eq!(error.fate(), Fate::NotSent);
        match timeout(201 * MS, client.get_connection()).await.unwrap().unwrap_err() {
            ClientError::Deadline { failures } | ClientError::AllFailed { failures } => assert_eq!(failures.len(), 3),
            other => panic!("{other}"),
        }
    };
    load(20, S, call).await;
}

#[tokio::test(start_paused = true)]
async fn the_deadline_covers_attempts_and_their_delays() {
    let mut rig = Rig::in_memory(3);
    let client = rig.connected(|config| config.deadline = Some(250 * MS)).await;
    let ask = async |work| timeout(251 * MS, client.ask(&Query(Some(work)), Retry::Always, HOUR)).await.unwrap();
    let stuck = ask(STUCK).await.unwrap_err();
    assert!(matches!(stuck, RetryError::Deadline { attempts: 1 }) && stuck.fate() == Fate::MaybeDelivered, "{stuck}");
    let rejected = ask(Work::Rejects).await;
    assert!(matches!(rejected, Err(RetryError::Operation { attempts: 2, .. })), "{rejected:?}");
}

#[tokio::test(start_paused = true)]
async fn the_budget_bounds_the_load_on_busy_servers() {
    let mut rig = Rig::in_memory(3);
    let client = rig.client(|config| config.retry_budget = Some(RetryBudget::default())).await;
    rig.set(0..3, Work::Rejects);
    let calls = sized(500, 2_000);
    load(calls, 10 * MS, async |_| ASK.call(&client, PLAIN, S).await).await;
    let (calls, handled) = (u64::from(calls), rig.total(TestNode::messages));
    // The burst, a fifth of the calls, and ten for each second until the last retry.
    assert!((calls + 100..=calls + 100 + calls / 5 + calls / 10 + 10).contains(&handled), "{handled}");
    let metrics = client.metrics();
    assert_eq!((metrics.calls, metrics.failed, metrics.retries), (calls, calls, handled - calls));
}

#[tokio::test(start_paused = true)]
async fn servers_that_reject_everything_do_not_drain_the_budget() {
    let mut rig = Rig::in_memory(3);
    let client = rig.client(|config| config.retry_budget = Some(RetryBudget::default())).await;
    rig.set(0..2, Work::Rejects);
    assert_eq!(failed(&load(1_000, 5 * MS, async |_| ASK.call(&client, PLAIN, S).await).await), 0);
}

#[tokio::test(start_paused = true)]
async fn extreme_deadlines_and_budgets_allow_all_retries_or_none() {
    for (deadline, budget, retries) in
        [(Duration::MAX, u32::MAX, 3), (Duration::MAX, 0, 0), (Duration::from_nanos(1), u32::MAX, 0)]
    {
        let mut rig = Rig::in_memory(1);
        let budget = Some(RetryBudget::new(budget, budget, budget));
        let client = rig.client(|config| (config.deadline, config.retry_budget) = (Some(deadline), budget)).await;
        assert_eq!(ASK.call(&client, Query(Some(Work::Rejects)), Duration::MAX).await, None);
        assert_eq!(client.metrics().retries, retries, "{deadline:?}, {budget:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_may_have_headers_but_no_order_key() {
    let mut rig = Rig::in_memory(1);
    let tenant =
        request_fn(|from: Context, _| async move { Ok(Bytes::copy_from_slice(from.headers().get("tenant").unwrap())) });
    rig.server(0).router.on_request(Channel(2), tenant).unwrap();
    rig.server(0).router.open_to_clients(Channel(2));
    let client = rig.client(|_| {}).await;
    let mut headers = Headers::default();
    headers.insert("tenant", "acme").unwrap();
    let request = || Request::new(Channel(2), "", S).with_headers(headers.clone());
    assert_eq!(client.get_connection().await.unwrap().call(request()).await.unwrap().body, "acme");
    for _ in 0..5 {
        let keyed = client.execute_with_retry(Retry::Always, |node| async move {
            node.call(request().with_order_key(OrderKey::of(1))).await
        });
        let Err(RetryError::Operation { attempts: 1, source, .. }) = keyed.await else {
            panic!("it was not refused at once")
        };
        assert!(cluster_identity::internal::display_chain(&source).contains("order_key"), "{source}");
    }
    assert_eq!((rig.server(0).messages(), client.hosts()[0].failures), (1, 0));
}
