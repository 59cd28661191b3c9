//! What a client holds against a host, and what it says when it reaches none.

use std::time::Duration;

use cluster_pool::client::ClientError;
use cluster_pool::peer::PeerError;
use cluster_pool::{ConnectionConfig, ConnectionManager, Router, request_fn};

use crate::clients::client;
use crate::node::{Node, authority, credentials};
use crate::speakers::{ECHO, Speaker};

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn only_a_timeout_of_a_second_counts_against_a_host_and_only_once() {
    let prod = authority("prod");
    let silent = Router::builder()
        .on_request(ECHO, request_fn(|_, _| std::future::pending()))
        .open_to_clients(ECHO)
        .build()
        .unwrap();
    let host = Speaker::new(&credentials(&prod, "a"), silent);
    let config = ConnectionConfig::new([host.node.addr.to_string()]);
    let manager = ConnectionManager::start(&client(&prod, "app"), config).await.unwrap();
    let connection = manager.get_connection().await.unwrap();
    for (timeout_ms, failures) in [(10, 0), (1_000, 1), (1_000, 1)] {
        let error = connection.request(ECHO, "", Duration::from_millis(timeout_ms)).await.unwrap_err();
        assert!(matches!(error, PeerError::Timeout { .. }), "{error}");
        assert_eq!(manager.hosts()[0].failures, failures, "after {timeout_ms} ms");
    }
    drop(connection);
    assert_eq!(manager.hosts()[0].in_use, 0);
}

#[tokio::test]
async fn a_client_that_no_host_accepts_names_each_once_with_its_reason() {
    let (prod, other) = (authority("prod"), authority("prod"));
    let hosts = ["a", "b"].map(|name| Node::fresh(&credentials(&other, name)));
    let (app, addrs) = (client(&prod, "app"), hosts.each_ref().map(|host| host.addr.to_string()));
    let manager = ConnectionManager::start(&app, ConnectionConfig::new(&addrs)).await.unwrap();
    let error = manager.get_connection().await.unwrap_err().to_string();
    assert!(addrs.iter().all(|addr| error.matches(addr).count() == 1) && error.contains("certificate"), "{error}");
    assert!(manager.hosts().iter().all(|host| host.failures == 1));
    assert!(manager.reload(&client(&prod, "another")).is_err(), "a client keeps its name");
    let without = ConnectionManager::start(&app, ConnectionConfig::new([""; 0])).await;
    assert!(matches!(without, Err(ClientError::NoHosts)), "{without:?}");
}
