//! What a receiver refuses, and what it says about it.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_pool::internal::PeerInternals;
use cluster_pool::link::{Link, LinkStream};
use cluster_pool::peer::{NotSent, OrderKey, PeerError};
use cluster_pool::pool::StreamServer;
use cluster_pool::router::ReadLimits;
use cluster_pool::{
    Channel, Fate, HandlerError, Message, Outcome, Peer, PeerConfig, PoolConfig, QuicConfig, Request, Router, Serving,
    message_fn, request_fn,
};
use cluster_testkit::links::TestNode;
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use cluster_transport::CloseCode;
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::node::{Node, authority, credentials};
use crate::warnings::Warnings;

const S: Duration = Duration::from_secs(1);
const WORK: Channel = Channel(1);

fn nodes(limits: ReadLimits) -> (TestCluster, [TestNode; 3]) {
    let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
    let router = || Router::builder().read_limits(limits).build().unwrap();
    let nodes = ["a", "b", "c"].map(|name| cluster.node(name, router(), PoolConfig::default()));
    (cluster, nodes)
}

fn answer_after_a_second(node: &TestNode, reply: Bytes) {
    let slow = request_fn(move |_, _| {
        let reply = reply.clone();
        async move {
            tokio::time::sleep(S).await;
            Ok(reply)
        }
    });
    node.router.on_request(WORK, slow).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_short_requests_takes_half_of_the_memory_and_leaves_room_for_others() {
    let mut limits = ReadLimits::default();
    limits.short_bytes_max = 199 * 1_024;
    let (_cluster, [a, b, c]) = nodes(limits);
    answer_after_a_second(&b, Bytes::new());
    let [flooding, modest] = [&a, &c].map(|node| node.peer(&b, PeerConfig::default()));
    let beside = async {
        tokio::time::sleep(S / 2).await;
        modest.request(WORK, "", 5 * S).await
    };
    let (flood, beside) = tokio::join!(join_all((0..300).map(|_| flooding.request(WORK, "", 5 * S))), beside);
    assert_eq!(flood.iter().filter(|result| result.is_ok()).count(), 100);
    assert!(
        flood.into_iter().filter_map(Result::err).all(|error| error.is_overloaded() && error.fate() == Fate::NotSent)
    );
    beside.unwrap();
}

#[tokio::test(start_paused = true)]
async fn replies_beyond_their_memory_are_dropped_and_their_callers_told() {
    let mut limits = ReadLimits::default();
    limits.reply_bytes_max = 64 << 20;
    let (_cluster, [a, b, _]) = nodes(limits);
    answer_after_a_second(&b, vec![0; 16 << 20].into());
    let peer = a.peer(&b, PeerConfig::default());
    let results = join_all((0..6).map(|_| peer.request(WORK, "", 60 * S))).await;
    let errors = Vec::from_iter(results.into_iter().filter_map(Result::err));
    assert!(matches!(errors[..], [PeerError::ReplyTooLong { .. }, PeerError::ReplyTooLong { .. }]), "{errors:?}");
}

/// Each side has memory for one request, and its handler asks back.
#[tokio::test(start_paused = true)]
async fn long_requests_that_wait_for_each_others_memory_are_refused() {
    let (_cluster, [a, b, _]) = nodes(ReadLimits::default().with_bytes_max(10_000, 1 << 20));
    let peers =
        [(&a, &b), (&b, &a)].map(|(node, other)| {
            let peer = node.peer(other, PeerConfig::default());
            let back = Peer::clone(&peer);
            let ask_back = request_fn(move |_, body| {
                let back = back.clone();
                async move {
                    Ok(back.request(WORK, body, 60 * S).await.map_err(|e| HandlerError::failed(e.to_string()))?.body)
                }
            });
            node.router.on_request(WORK, ask_back).unwrap();
            peer
        });
    let began = Instant::now();
    let error = peers[0].request(WORK, vec![0; 9_000], 60 * S).await.unwrap_err().to_string();
    assert!(error.contains("overloaded") && began.elapsed() < 2 * S, "{error}");
}

#[tokio::test(start_paused = true)]
async fn an_unserved_channel_and_a_stuck_one_are_logged_once() {
    let warnings = Warnings::listen();
    let (_cluster, [a, b, _]) = nodes(ReadLimits::default());
    b.router.on_message(WORK, message_fn(|_, _| std::future::pending())).unwrap();
    let peer = a.peer(&b, PeerConfig::default());
    for channel in [Channel(9), Channel(9), WORK] {
        drop(peer.send(Message::new(channel, "")).await.unwrap());
    }
    tokio::time::sleep(50 * S).await;
    for words in ["no handler for channel 9", "messages to b on channel 1", "messages from a on channel 1"] {
        assert_eq!(warnings.count(words), 1, "{words}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_without_handlers_may_begin_to_read_its_inbox_late() {
    let (_cluster, [a, b, _]) = nodes(ReadLimits::default());
    let sending = a.peer(&b, PeerConfig::default());
    let reading = b.peer(&a, PeerConfig::default());
    reading.set_claimed(false);
    let ticket = sending.send(Message::new(WORK, "early")).await.unwrap();
    tokio::time::sleep(50 * S).await;
    assert_eq!(tokio::time::timeout(S, reading.receive()).await.unwrap().unwrap().body, "early");
    assert!(matches!(ticket.await, Outcome::Delivered { .. }));
}

/// An application's own server, which refuses the keyed lane.
#[derive(Debug)]
struct KnowsNoKeys;

#[async_trait]
impl StreamServer for KnowsNoKeys {
    async fn serve(&self, _: &Link, mut stream: LinkStream) {
        let first = cluster_pool::frame::read_frame(&mut stream, 100).await.unwrap();
        assert_eq!(first.kind, 83, "a keyed lane");
        stream.recv.stop(CloseCode::UNSUPPORTED);
        stream.send.reset(CloseCode::UNSUPPORTED);
    }
}

#[tokio::test]
async fn a_node_that_cannot_order_by_key_refuses_such_items() {
    let authority = authority("prod");
    let serving = Serving { streams: Arc::new(KnowsNoKeys), ..Serving::default() };
    let any = "127.0.0.1:0".parse().unwrap();
    let server = Node::serving(
        &credentials(&authority, "server"),
        1,
        any,
        PoolConfig::default(),
        serving,
        QuicConfig::default(),
    );
    let caller = Node::fresh(&credentials(&authority, "caller"));
    let (peer, driver) =
        Peer::new(&caller.pool, &Router::new(), "server".parse().unwrap(), server.pool.local_addr(), PeerConfig::new())
            .unwrap();
    let _driving = tokio::task::JoinSet::from_iter([driver.drive()]);
    let key = OrderKey::of("actor");
    let error = peer.call(Request::new(WORK, "", 30 * S).with_order_key(key)).await.unwrap_err();
    assert!(error.fate() == Fate::NotSent && error.to_string().contains("cannot order by key"), "{error}");
    let ticket = peer.send(Message::new(WORK, "").with_order_key(key)).await.unwrap();
    let refused = Outcome::NotSent(NotSent::Refused(CloseCode::UNSUPPORTED));
    assert_eq!(tokio::time::timeout(30 * S, ticket).await, Ok(refused));
}
