//! What a pool does besides handing out links: it lists them, grants streams, tries second addresses, and closes.

use std::time::Duration;

use cluster_pool::link::Link;
use cluster_transport::LinkClass;
use cluster_types::Incarnation;
use tokio::io::AsyncWriteExt;

use crate::node::{Node, TIMEOUT, authority, credentials, echo_on, until};
use crate::speakers::in_time;

fn nodes<const N: usize>(names: [&str; N]) -> [Node; N] {
    let prod = authority("prod");
    names.map(|name| Node::fresh(&credentials(&prod, name)))
}

#[tokio::test]
async fn links_are_listed_by_class_and_name_and_carry_the_latest_hello() {
    let [a, b, c] = nodes(["a", "b", "c"]);
    c.pool.downgrade().upgrade().unwrap().set_hello(|hello| hello.incarnation = Incarnation::from_raw(77));
    let leases = [a.data(&c).await, a.data(&b).await];
    assert_eq!(leases[0].remote().incarnation, Incarnation::from_raw(77));
    assert!(a.pool.links(LinkClass::Data).iter().map(Link::node).eq([&b.name, &c.name]));
    assert!(a.pool.links(LinkClass::Control).is_empty());
    let stats = a.pool.stats();
    assert!(stats.places == 2 && stats.total.packets_sent >= 4, "{stats:?}");
}

#[tokio::test]
async fn a_node_is_reached_at_its_second_address_if_the_first_is_silent() {
    let [a, b] = nodes(["a", "b"]);
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    a.pool.set_second_address(&b.name, Some(b.addr));
    assert_eq!(a.pool.get_or_create(&b.name, silent.local_addr().unwrap()).await.unwrap().remote_addr(), b.addr);
}

#[tokio::test]
async fn a_peer_gets_a_hundred_streams_once_it_uses_most_of_its_first_ones() {
    let [a, b] = nodes(["a", "b"]);
    let (lease, served) = (a.data(&b).await, b.pool.link_to(LinkClass::Data, &a.name).await);
    let mut streams = Vec::new();
    // A stream counts on the other side when it has carried something.
    for n in 0..60 {
        streams.push(in_time("a stream", lease.open_bi()).await.unwrap());
        if n < 47 {
            streams[n].send.write_u8(0).await.unwrap();
        }
    }
    until("they are served", || served.active_streams() == 47).await;
    while let Ok(stream) = tokio::time::timeout(Duration::from_millis(100), lease.open_bi()).await {
        streams.push(stream.unwrap());
    }
    assert!(streams.len() <= 64, "{} streams", streams.len());
    streams[47].send.write_u8(0).await.unwrap();
    while streams.len() < 99 {
        streams.push(in_time("more streams", lease.open_bi()).await.unwrap());
    }
}

#[tokio::test]
async fn a_pool_that_closes_lets_its_open_streams_finish() {
    let [a, b] = nodes(["a", "b"]);
    let (lease, served) = (a.data(&b).await, b.pool.link_to(LinkClass::Data, &a.name).await);
    let mut stream = lease.open_bi().await.unwrap();
    stream.send.write_all(b"be").await.unwrap();
    until("it is served", || served.active_streams() == 1).await;
    let mut closing = std::pin::pin!(b.pool.close(TIMEOUT));
    tokio::time::timeout(Duration::from_millis(600), &mut closing).await.expect_err("a stream is open");
    assert_eq!(tokio::join!(closing, echo_on(stream, b"gun")), (true, b"begun".to_vec()));
}
