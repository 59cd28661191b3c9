//! With the smallest values that its limits accept, a pool is slow, but every kind of work gets through.

use std::time::Duration;

use bytes::Bytes;
use cluster_pool::link::LinkStream;
use cluster_pool::peer::{OrderKey, Priority};
use cluster_pool::{
    Channel, Message, Outcome, Peer, PeerConfig, PoolConfig, Request, Router, message_fn, request_fn, stream_fn,
};
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

const ECHO: Channel = Channel(1);
const FETCH: Channel = Channel(2);
const LONG: usize = 20_000;

/// Less than `rest_after`, at which idle lanes close and so make room.
const TIMEOUT: Duration = Duration::from_secs(5);

fn router() -> Router {
    let echo = stream_fn(|_, mut stream: LinkStream| async move {
        if tokio::io::copy(&mut stream.recv, &mut stream.send).await.is_ok() {
            stream.send.finish();
        }
    });
    let builder = Router::builder()
        .on_message(ECHO, message_fn(|_, _| async { Ok(()) }))
        .on_request(ECHO, request_fn(|_, body: Bytes| async move { Ok(body) }))
        .on_request(FETCH, request_fn(|_, _| async { Ok(Bytes::from(vec![7; LONG])) }))
        .on_stream(ECHO, echo);
    builder.build().unwrap()
}

/// Opens all five lanes, and then uses each kind of stream beside them.
async fn every_kind(peer: &Peer) {
    let messages = Priority::ALL.map(|priority| Message::new(ECHO, "x").with_priority(priority));
    let keyed = Message::new(ECHO, "x").with_order_key(OrderKey::of(1));
    let sent = messages.into_iter().chain([keyed]).map(async |message| peer.send(message).await.unwrap().await);
    for outcome in join_all(sent).await {
        assert!(matches!(outcome, Outcome::Delivered { .. }), "{outcome}");
    }
    for (channel, len, reply_len) in [(ECHO, 1, 1), (FETCH, 1, LONG), (ECHO, LONG, LONG)] {
        for reply in join_all([(); 4].map(|()| peer.call(Request::new(channel, vec![7; len], 2 * TIMEOUT)))).await {
            assert_eq!(reply.unwrap().body.len(), reply_len);
        }
    }
    for is_bulk in [false, true] {
        let opened =
            if is_bulk { peer.open_bulk(ECHO, 2 * TIMEOUT).await } else { peer.open_stream(ECHO, 2 * TIMEOUT).await };
        let (mut stream, mut echoed) = (opened.unwrap(), Vec::new());
        stream.write_all(b"x").await.unwrap();
        stream.send.finish();
        stream.read_to_end(&mut echoed).await.unwrap();
        assert_eq!(echoed, b"x");
    }
}

/// Whether work gets through in both directions, from so many peers on each side of the link.
async fn passes(pool: &PoolConfig, peer: &PeerConfig, peers: usize) -> bool {
    let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
    let [a, b] = ["a", "b"].map(|name| cluster.node(name, router(), pool.clone()));
    let both = Vec::from_iter((0..peers).flat_map(|_| [a.peer(&b, peer.clone()), b.peer(&a, peer.clone())]));
    timeout(TIMEOUT, join_all(both.iter().map(|peer| every_kind(peer)))).await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn lanes_take_nothing_from_the_limit_on_served_streams() {
    let mut stuck = Vec::new();
    for (limit, peers) in [(1, 1), (2, 1), (3, 1), (5, 1), (8, 3)] {
        let mut pool = PoolConfig::new();
        pool.streams_served_max = limit;
        if !passes(&pool, &PeerConfig::default(), peers).await {
            stuck.push(limit);
        }
    }
    assert_eq!(stuck, [0_usize; 0]);
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_work_passes_with_all_other_counts_at_one() {
    let (mut pool, mut peer) = (PoolConfig::new(), PeerConfig::default());
    [pool.dials_max, pool.handshakes_max, pool.open_streams_max, pool.event_queue_len] = [1; 4];
    [pool.max_per_peer, pool.max_bulk_per_peer] = [1; 2];
    [peer.queue_len_max, peer.in_flight_len_max, peer.requests_max, peer.request_bytes_max] = [1; 4];
    for max_total in [1, 2, 3] {
        pool.max_total = max_total;
        assert!(passes(&pool, &peer, 1).await, "{max_total} connections");
    }
}
