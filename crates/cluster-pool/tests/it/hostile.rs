//! Peers with valid certificates that misbehave: this costs them their stream, and no other peer notices.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_pool::peer::{OwnedPeer, PeerError};
use cluster_pool::pool::Lease;
use cluster_pool::transport::stream_code;
use cluster_pool::{
    Channel, ConnectionPool, Message, Outcome, Peer, PeerConfig, PoolConfig, QuicConfig, QuicTransport, Router,
    Serving, Transport, message_fn, request_fn,
};
use cluster_transport::CloseCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

use crate::node::{Node, TIMEOUT, authority, credentials, hello, until};

const ECHO: Channel = Channel(1);

struct Scene {
    victim: Node,
    router: Router,
    hostile: Lease,
    _attacker: Node,
    friend: OwnedPeer,
    _friends: (Node, JoinSet<()>),
}

/// A server, a hostile peer, and a friendly one that must not notice anything.
async fn scene() -> Scene {
    let authority = authority("prod");
    let router = Router::builder()
        .on_request(ECHO, request_fn(|_, body: Bytes| async move { Ok(body) }))
        .on_message(ECHO, message_fn(|_, _| async { Ok(()) }))
        .build()
        .unwrap();
    let serving = Serving { streams: Arc::new(router.clone()), ..Serving::default() };
    let any = "127.0.0.1:0".parse().unwrap();
    let of_victim = credentials(&authority, "victim");
    let victim = Node::serving(&of_victim, 1, any, PoolConfig::default(), serving, QuicConfig::default());
    let attacker = Node::fresh(&credentials(&authority, "attacker"));
    let hostile = attacker.data(&victim).await;
    let friend_node = Node::fresh(&credentials(&authority, "friend"));
    let (friend, driver) =
        Peer::new(&friend_node.pool, &Router::new(), victim.name.clone(), victim.addr, PeerConfig::default()).unwrap();
    let mut drivers = JoinSet::new();
    drivers.spawn(driver.drive());
    let scene = Scene { victim, router, hostile, _attacker: attacker, friend, _friends: (friend_node, drivers) };
    scene.friend_is_healthy().await;
    scene
}

impl Scene {
    async fn friend_is_healthy(&self) {
        let reply = self.friend.request(ECHO, "well?", TIMEOUT).await.unwrap();
        assert_eq!(reply.body, "well?");
        let ticket = self.friend.send(Message::new(ECHO, "news")).await.unwrap();
        let outcome = tokio::time::timeout(TIMEOUT, ticket).await.unwrap();
        assert!(matches!(outcome, Outcome::Delivered { .. }), "{outcome}");
        assert_eq!(self.friend.metrics().connects, 1, "nothing happened to its link");
    }

    /// The code with which a stream ends after these bytes were sent on it.
    async fn said(&self, bytes: &[u8]) -> Option<CloseCode> {
        let mut stream = self.hostile.open_bi().await.unwrap();
        stream.send.write_all(bytes).await.unwrap();
        let read = tokio::time::timeout(TIMEOUT, stream.recv.read_to_end(&mut Vec::new())).await.unwrap();
        stream_code(&read.expect_err("nobody answers that"))
    }
}

fn frame(kind: u16, body: &[u8]) -> Vec<u8> {
    let mut bytes = cluster_types::internal::envelope::header(kind, body.len()).to_vec();
    bytes.extend_from_slice(body);
    bytes
}

#[tokio::test]
async fn a_malformed_or_unknown_frame_ends_only_its_own_stream() {
    let scene = scene().await;
    let another_version = [9, 70, 0, 4, 0, 0, 0];
    let too_long = cluster_types::internal::envelope::header(70, 1 << 30);
    let bad: [(&str, Vec<u8>); 6] = [
        ("garbage", vec![0xff; 64]),
        ("another version", another_version.to_vec()),
        ("a request without a channel", frame(70, b"\x01x")),
        ("a lane without a priority", frame(64, &[0])),
        ("a message before its lane", frame(65, &[2, 1, 0])),
        (
            "a lane with something else on it",
            [frame(64, &[9, 0, 0, 0, 0, 0, 0, 0, 0, 0]), frame(70, &[6, 1, 0, 1, 0, 0, 0])].concat(),
        ),
    ];
    for (what, bytes) in &bad {
        assert_eq!(scene.said(bytes).await, Some(CloseCode::PROTOCOL), "{what}");
    }
    assert_eq!(scene.router.stats().violations, bad.len() as u64);
    // The node does not wait for an announced gigabyte, and tells the sender.
    let mut stream = scene.hostile.open_bi().await.unwrap();
    stream.send.write_all(&too_long).await.unwrap();
    let mut answer = Vec::new();
    tokio::time::timeout(TIMEOUT, stream.recv.read_to_end(&mut answer)).await.unwrap().unwrap();
    let words = "a request of 1073741824 bytes, but at most 67108864 are accepted";
    assert!(answer.ends_with(words.as_bytes()), "{}", String::from_utf8_lossy(&answer));
    // A stream for a channel that has no handler is not a violation.
    assert_eq!(scene.said(&frame(73, &[2, 9, 0])).await, Some(CloseCode::UNSUPPORTED));
    // Nor is a frame that only a later version knows.
    for later in [frame(999, b"x"), frame(64, &[9, 7, 0, 0, 0, 0, 0, 0, 0, 0])] {
        assert_eq!(scene.said(&later).await, Some(CloseCode::UNSUPPORTED));
    }
    let stats = scene.router.stats();
    assert_eq!((stats.violations, stats.unknown), (bad.len() as u64, 2));
    scene.friend_is_healthy().await;
    assert!(!scene.hostile.is_dead(), "and its link is whole");
}

/// More requests than a lane accepts, which are never answered, and a second lane: the second lane is refused, and when
/// the link ends, all requests end with it.
#[tokio::test]
async fn requests_that_wait_for_ever_end_with_their_link() {
    struct Left(Arc<AtomicUsize>);
    impl Drop for Left {
        fn drop(&mut self) {
            self.0.fetch_sub(1, Ordering::SeqCst);
        }
    }
    let held = Arc::new(AtomicUsize::new(0));
    let never = {
        let held = Arc::clone(&held);
        request_fn(move |_, _| {
            held.fetch_add(1, Ordering::SeqCst);
            let left = Left(Arc::clone(&held));
            async move {
                let _left = left;
                std::future::pending().await
            }
        })
    };
    let authority = authority("prod");
    let router = Router::builder().on_request_limited(ECHO, never, 1_000).cancel_on_drop(ECHO).build().unwrap();
    let serving = Serving { streams: Arc::new(router.clone()), ..Serving::default() };
    let any = "127.0.0.1:0".parse().unwrap();
    let of_victim = credentials(&authority, "victim");
    let victim = Node::serving(&of_victim, 1, any, PoolConfig::default(), serving, QuicConfig::default());
    let attacker = Node::fresh(&credentials(&authority, "attacker"));
    let link = attacker.data(&victim).await;
    let request = |number: u64| {
        let head = [&[14][..], &ECHO.0.to_le_bytes(), &u32::MAX.to_le_bytes(), &number.to_le_bytes()].concat();
        frame(70, &head)
    };
    let mut lane = link.open_bi().await.unwrap();
    lane.send.write_all(&frame(75, &[0])).await.unwrap();
    lane.send.write_all(&(0..1_000).flat_map(request).collect::<Vec<u8>>()).await.unwrap();
    until("the lane is full", || held.load(Ordering::SeqCst) == 257).await;
    let mut second = link.open_bi().await.unwrap();
    second.send.write_all(&frame(75, &[0])).await.unwrap();
    let refused = tokio::time::timeout(TIMEOUT, second.recv.read_to_end(&mut Vec::new())).await.unwrap();
    assert_eq!(stream_code(&refused.unwrap_err()), Some(CloseCode::PROTOCOL));
    link.close(CloseCode::DONE);
    until("nothing is left of them", || held.load(Ordering::SeqCst) == 0).await;
}

/// A peer opens as many streams as it may, and sends nothing on them, or half a frame.
#[tokio::test]
async fn a_thousand_streams_wait_in_the_transport() {
    let scene = scene().await;
    let mut opened = Vec::new();
    let open = async {
        loop {
            let mut stream = scene.hostile.open_bi().await.unwrap();
            // Half a frame makes the stream visible.
            stream.send.write_all(&[1, 70]).await.unwrap();
            opened.push(stream);
        }
    };
    assert!(tokio::time::timeout(Duration::from_millis(500), open).await.is_err());
    assert!((32..=100).contains(&opened.len()), "{} streams were granted", opened.len());
    scene.friend_is_healthy().await;
    // They hold only the peer's own places: one that goes on is answered, and another is granted for each that ends.
    let mut first = opened.swap_remove(0);
    first.send.write_all(&frame(70, &[6, 1, 0, 0x10, 0x27, 0, 0, b'x'])[2..]).await.unwrap();
    let mut reply = Vec::new();
    tokio::time::timeout(TIMEOUT, first.recv.read_to_end(&mut reply)).await.unwrap().unwrap();
    assert_eq!(reply, frame(71, b"\0x"));
    opened.truncate(10);
    tokio::time::timeout(TIMEOUT, scene.hostile.open_bi()).await.unwrap().unwrap();
}

/// A peer asks for megabytes and reads nothing: its own streams fill up, but no others.
#[tokio::test]
async fn a_peer_that_does_not_read_its_replies_blocks_only_itself() {
    let scene = scene().await;
    let mut unread = Vec::new();
    // A head of six bytes: the channel, and how long the caller waits.
    let mut request = vec![6, 1, 0];
    request.extend_from_slice(&60_000u32.to_le_bytes());
    request.resize(1 << 19, 7);
    for _ in 0..24 {
        let mut stream = scene.hostile.open_bi().await.unwrap();
        stream.send.write_all(&frame(70, &request)).await.unwrap();
        stream.send.finish();
        unread.push(stream);
    }
    until("all are asked", || scene.router.stats().requests >= 25).await;
    scene.friend_is_healthy().await;
    // If the peer reads after all, it gets the replies.
    for mut stream in unread {
        let mut reply = Vec::new();
        tokio::time::timeout(TIMEOUT, stream.recv.read_to_end(&mut reply)).await.unwrap().unwrap();
        assert_eq!(reply.len(), (1 << 19) - 7 + 8);
    }
}

/// A peer with a certificate makes hundreds of handshakes at once: those beyond the limit are refused, and connected
/// peers stay connected.
#[tokio::test]
async fn a_flood_of_handshakes_is_bounded() {
    let scene = scene().await;
    let authority = authority("elsewhere");
    let stranger =
        QuicTransport::bind("127.0.0.1:0".parse().unwrap(), QuicConfig::default(), &credentials(&authority, "x"));
    let stranger = Arc::new(stranger.unwrap());
    let mut dials = JoinSet::new();
    for _ in 0..600 {
        let (stranger, addr) = (Arc::clone(&stranger), scene.victim.addr);
        dials.spawn(async move { stranger.connect(addr, cluster_transport::LinkClass::Data).await.is_ok() });
    }
    scene.friend_is_healthy().await;
    let outcomes = tokio::time::timeout(Duration::from_secs(30), dials.join_all()).await.unwrap();
    assert!(outcomes.iter().all(|connected| !connected), "another cluster's certificate");
    assert!(scene.victim.pool.refused_handshakes() > 0, "handshakes over the limit are refused and counted");
    scene.friend_is_healthy().await;
}

/// The answer to a request is untrusted input, too.
#[tokio::test]
async fn a_malformed_answer_is_reported_as_such() {
    #[derive(Debug)]
    struct Says(Vec<u8>);
    #[async_trait::async_trait]
    impl cluster_pool::pool::StreamServer for Says {
        async fn serve(&self, _link: &cluster_pool::link::Link, mut stream: cluster_pool::link::LinkStream) {
            let _ = stream.recv.read_u8().await;
            let _ = stream.send.write_all(&self.0).await;
            stream.send.finish();
        }
    }
    let prod = authority("prod");
    let mut told = Vec::new();
    for says in [vec![0xff; 20], frame(72, b"x"), frame(65, b"xx"), Vec::new(), frame(71, b"ok")[..6].to_vec()] {
        let serving = Serving { streams: Arc::new(Says(says)), ..Serving::default() };
        let of_liar = credentials(&prod, "liar");
        let transport = QuicTransport::bind("127.0.0.1:0".parse().unwrap(), QuicConfig::default(), &of_liar).unwrap();
        let addr = transport.local_addr();
        let (_liar, _events) =
            ConnectionPool::start(Arc::new(transport), hello(&of_liar, 1, addr), PoolConfig::default(), serving);
        let asker = Node::fresh(&credentials(&prod, "asker"));
        let (peer, driver) =
            Peer::new(&asker.pool, &Router::new(), "liar".parse().unwrap(), addr, PeerConfig::default()).unwrap();
        let mut drivers = JoinSet::new();
        drivers.spawn(driver.drive());
        let error = peer.request(ECHO, "well?", TIMEOUT).await.unwrap_err();
        assert!(matches!(error, PeerError::Malformed { .. } | PeerError::LinkLost { .. }), "{error}");
        let cause = std::error::Error::source(&error).map(ToString::to_string).unwrap_or_default();
        told.push(format!("{error}: {cause}"));
    }
    insta::assert_snapshot!(told.join("\n"));
}

/// While many callers wait for a dead peer, a caller that wants another peer is served at once.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_dead_peer_with_a_hundred_waiters_delays_nobody() {
    let prod = authority("prod");
    let mut long_dials = PoolConfig::default();
    // Ten times as long as the other dial may take.
    long_dials.dial_timeout = Duration::from_secs(2);
    let (a, b) = (Node::with(&credentials(&prod, "a"), long_dials), Node::fresh(&credentials(&prod, "b")));
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let nowhere = silent.local_addr().unwrap();
    let mut waiters = JoinSet::new();
    for _ in 0..100 {
        let pool = a.pool.clone();
        waiters.spawn(async move { pool.get_or_create(&"dead".parse().unwrap(), nowhere).await.is_err() });
    }
    until("the dial is in flight", || a.pool.stats().places == 1).await;
    let lease = a.data(&b).await;
    assert!(!waiters.is_empty() && waiters.try_join_next().is_none(), "the dial of the dead peer is still in flight");
    drop(lease);
    assert!(waiters.join_all().await.iter().all(|failed| *failed));
    assert_eq!(a.pool.stats().places, 1, "and keeps no place");
}
