//! Connections to a real PostgreSQL that take longer to open than a call waits, or that never open.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_durable::store::{self, Options, Store};
use futures_util::future::try_join_all;
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;
use tokio::time::{sleep, timeout};

use crate::fleet::{MS, S, append};
use crate::node::Node;
use crate::postgres::until;

const SESSIONS: &str = "FROM pg_stat_activity WHERE application_name = 'cluster-durable'";

/// Options whose callback for the password takes this time, by the number of its call. With `None`, it never returns.
fn password_after(delay: fn(usize) -> Option<Duration>) -> Options {
    let calls = AtomicUsize::new(0);
    Options::default().password(move || {
        let delay = delay(calls.fetch_add(1, Ordering::Relaxed));
        async move {
            let Some(delay) = delay else { return pending().await };
            sleep(delay).await;
            Ok(String::new())
        }
    })
}

/// Repeats a call until it succeeds within `limit`, as a node does.
async fn until_it_answers_within(limit: Duration, store: &dyn Store) {
    until(async || matches!(timeout(limit, store.find("g")).await, Ok(Ok(_)))).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_is_back_after_a_slow_login_and_health_names_that_step() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let node = Node::start_as_replica(&server.url(), Options::default()).await;
    node.ask("k", &[append("a")]).await;
    server.sql("ALTER SYSTEM SET pre_auth_delay = 6").await.unwrap();
    server.sql(&format!("SELECT pg_reload_conf(); SELECT pg_terminate_backend(pid) {SESSIONS}")).await.unwrap();
    for kind in ["durable_store_fails", "durable_store_hindered"] {
        until(async || node.problem(kind).await.is_some_and(|text| text.contains("logging in"))).await;
    }
    assert_eq!(node.ask("k", &[append("b")]).await, 2);
    until(async || node.cluster.health().await.is_ready()).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_replica_starts_although_its_password_is_slow_and_health_names_that_step() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let node = Node::start_as_replica(&server.url(), password_after(|_| Some(6 * S))).await;
    let problem = node.problem("durable_store_awaited").await.unwrap();
    assert!(problem.contains("getting the password"), "{problem}");
    assert_eq!(node.ask("k", &[append("a")]).await, 1);
}

#[tokio::test]
async fn attempts_that_hang_or_panic_hold_up_neither_new_ones_nor_an_open_connection() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    store::connect(&server.url()).await.unwrap();
    let options = password_after(|number| {
        assert_ne!(number, 0, "the callback has a bug");
        (number == 11).then_some(Duration::ZERO)
    });
    let store = store::connect_with(&server.url(), options.lazy()).await.unwrap();
    assert!(store.find("g").await.unwrap_err().to_string().contains("panicked"));
    for _ in 1..11 {
        timeout(20 * MS, store.find("g")).await.unwrap_err();
    }
    timeout(30 * S, try_join_all((0..20).map(|_| store.find("g")))).await.unwrap().unwrap();
}

#[tokio::test]
async fn attempts_that_hang_are_bounded_and_end_with_their_store() {
    let running = Arc::new(());
    let weak = Arc::downgrade(&running);
    let options = Options::default().lazy().password(move || {
        let counted = weak.upgrade();
        async move {
            let _counted = counted;
            pending().await
        }
    });
    let dir = tempfile::tempdir().unwrap();
    let url = format!("postgres://u@/d?host={}", dir.path().display());
    let store = store::connect_with(&url, options).await.unwrap();
    for _ in 0..20 {
        timeout(5 * MS, store.find("g")).await.unwrap_err();
    }
    until(async || Arc::strong_count(&running) == 1 + 4).await;
    drop(store);
    // The attempts' own timeout would end them only after a minute.
    timeout(20 * S, until(async || Arc::strong_count(&running) == 1)).await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_connection_that_leaves_its_first_call_too_little_time_serves_the_next() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let store = store::connect_with(&server.url(), password_after(|_| Some(1200 * MS))).await.unwrap();
    let slow = "CREATE OR REPLACE FUNCTION durable_begin() RETURNS void LANGUAGE sql AS 'SELECT pg_sleep(1)'";
    server.sql(slow).await.unwrap();
    store.reconnect();
    until_it_answers_within(2 * S, &*store).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_migration_that_takes_longer_than_a_call_is_resumed_by_the_next() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let slow = "CREATE FUNCTION slow() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(3); END';
        CREATE EVENT TRIGGER slow ON ddl_command_start WHEN TAG IN ('CREATE VIEW') EXECUTE FUNCTION slow()";
    server.sql(slow).await.unwrap();
    let store = store::connect_with(&server.url(), Options::default().lazy()).await.unwrap();
    until_it_answers_within(S, &*store).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_group_opens_although_each_attempt_has_time_for_only_one_call() {
    skip_without!(POSTGRES);
    let server = Postgres::new().await.unwrap();
    let store = store::connect(&server.url()).await.unwrap();
    let slow = "CREATE OR REPLACE FUNCTION durable_begin() RETURNS void LANGUAGE sql AS 'SELECT pg_sleep(1)'";
    server.sql(slow).await.unwrap();
    until(async || matches!(timeout(1800 * MS, store.open("g", 1, 1)).await, Ok(Ok(_)))).await;
}
