//! A server without membership, started with one call.

use std::net::SocketAddr;

use cluster_pool::{
    Channel, ConnectionPool, Credentials, Peer, PeerConfig, PoolConfig, QuicConfig, Router, request_fn,
};
use cluster_transport::{BindError, LinkClass};
use tokio::task::JoinSet;

use crate::clients::client;
use crate::node::{Node, TIMEOUT, authority, credentials, unix_s, until};

const ECHO: Channel = Channel(1);

fn any() -> SocketAddr {
    ([127, 0, 0, 1], 0).into()
}

fn echoing(addr: SocketAddr, credentials: &Credentials, config: PoolConfig) -> Result<ConnectionPool, BindError> {
    let router = Router::builder().on_request(ECHO, request_fn(|_, body| async { Ok(body) })).build().unwrap();
    ConnectionPool::bind(addr, credentials, router, config, QuicConfig::default())
}

#[tokio::test]
async fn a_server_answers_and_has_a_later_life_after_its_restart() {
    let (prod, began) = (authority("prod"), unix_s());
    let caller = echoing(any(), &credentials(&prod, "caller"), PoolConfig::new()).unwrap();
    let of_server = credentials(&prod, "server");
    let first = echoing(any(), &of_server, PoolConfig::new()).unwrap();
    let (addr, former) = (first.local_addr(), first.life());
    assert!(former.boot().as_secs() >= began, "{former}");
    let (peer, driver) =
        Peer::new(&caller, &Router::new(), of_server.name().clone(), addr, PeerConfig::standalone()).unwrap();
    let _driving = JoinSet::from_iter([driver.drive()]);
    let reply = peer.request(ECHO, "one", TIMEOUT).await.unwrap();
    assert_eq!((&reply.body[..], reply.life), (&b"one"[..], former));

    first.close(TIMEOUT).await;
    let second = echoing(addr, &of_server, PoolConfig::new()).unwrap();
    assert!(second.life() > former);
    until("the former link has ended", || caller.open_links(LinkClass::Data) == 0).await;
    assert_eq!(peer.request(ECHO, "two", TIMEOUT).await.unwrap().life, second.life());
}

#[tokio::test]
async fn a_server_admits_clients_as_its_settings_say() {
    let prod = authority("prod");
    let mut config = PoolConfig::new();
    config.max_per_client = 1;
    let server = echoing(any(), &credentials(&prod, "server"), config).unwrap();
    let app = client(&prod, "app");
    let (first, second) = (Node::fresh(&app), Node::fresh(&app));
    let _held = first.pool.get_or_create_at(server.local_addr()).await.unwrap();
    second.pool.get_or_create_at(server.local_addr()).await.unwrap_err();
}

#[tokio::test]
async fn an_address_that_is_taken_is_named() {
    let of_server = credentials(&authority("prod"), "server");
    let first = echoing(any(), &of_server, PoolConfig::new()).unwrap();
    let error = echoing(first.local_addr(), &of_server, PoolConfig::new()).unwrap_err();
    assert!(matches!(error, BindError::Socket { addr, .. } if addr == first.local_addr()), "{error}");
}
