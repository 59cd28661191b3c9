//! Large transfers that never get going: whatever part of their streams has arrived, both sides let go of the link.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use cluster_pool::frame::write_frame;
use cluster_pool::link::{Link, LinkStream};
use cluster_pool::pool::{Lease, StreamServer};
use cluster_pool::transport::stream_code;
use cluster_pool::{PeerConfig, PoolConfig, QuicConfig, Router, Serving};
use cluster_transport::{CloseCode, LinkClass};
use tokio::io::AsyncReadExt;

use crate::node::{Node, TIMEOUT, authority, credentials, until};
use crate::speakers::{Speaker, WORDS};

/// Less than the 10 s after which a receiver gives up a transfer by itself.
const AT_ONCE: Duration = Duration::from_secs(5);

/// A router without handlers that shows the test its end of the bulk link.
#[derive(Debug)]
struct Watched {
    router: Router,
    link: OnceLock<Link>,
}

#[async_trait]
impl StreamServer for Watched {
    async fn serve(&self, link: &Link, stream: LinkStream) {
        if link.class() == LinkClass::Bulk {
            self.link.get_or_init(|| link.clone());
        }
        self.router.serve(link, stream).await;
    }
}

struct Scene {
    sender: Speaker,
    receiver: Node,
    watched: Arc<Watched>,
}

impl Scene {
    fn new() -> Self {
        let authority = authority("prod");
        let watched = Arc::new(Watched { router: Router::new(), link: OnceLock::new() });
        let serving = Serving { streams: Arc::clone(&watched) as _, ..Serving::default() };
        let (any, quic) = ("127.0.0.1:0".parse().unwrap(), QuicConfig::default());
        let receiver = Node::serving(&credentials(&authority, "b"), 1, any, PoolConfig::default(), serving, quic);
        Self { sender: Speaker::new(&credentials(&authority, "a"), Router::new()), receiver, watched }
    }

    async fn until_the_receiver_holds(&self, streams: usize) {
        let held = || self.watched.link.get().map(Link::active_streams);
        until(&format!("the receiver holds {streams} streams"), || held() == Some(streams)).await;
    }

    /// Begins a transfer, of which the receiver then has 10 of the 32 streams.
    async fn begin(&self) -> (Lease, Vec<LinkStream>) {
        let link = self.sender.node.pool.open_bulk(&self.receiver.name, self.receiver.addr).await.unwrap();
        let mut streams = Vec::new();
        for place in 0..10 {
            streams.push(open(&link, place).await);
        }
        self.until_the_receiver_holds(10).await;
        (link, streams)
    }

    async fn until_nothing_is_left(&self) {
        self.until_the_receiver_holds(0).await;
        let open = |node: &Node| node.pool.open_links(LinkClass::Bulk);
        until("both sides close the link", || (open(&self.sender.node), open(&self.receiver)) == (0, 0)).await;
        assert_eq!(self.watched.router.stats().violations, 0);
    }
}

/// Opens the stream at this place of a transfer, with the first frame that docs/dev/wire.md gives it.
async fn open(link: &Lease, place: u8) -> LinkStream {
    let mut stream = link.open_bi().await.unwrap();
    let (kind, body) = if place == 0 { (73, &[8, 1, 0, 0, 0, 0, 0, 0, 0][..]) } else { (74, &[1, place][..]) };
    write_frame(&mut *stream.send, kind, body).await.unwrap();
    stream
}

async fn all_end_with(code: CloseCode, streams: Vec<LinkStream>) {
    for mut stream in streams {
        let read = tokio::time::timeout(AT_ONCE, stream.recv.read_to_end(&mut Vec::new())).await;
        assert_eq!(stream_code(&read.expect("the receiver lets go").expect_err("nothing is answered")), Some(code));
    }
}

#[tokio::test]
async fn a_transfer_that_arrives_during_a_shutdown_is_refused_and_does_not_hold_it_up() {
    let scene = Scene::new();
    let (link, streams) = scene.begin().await;
    let mut late = Vec::new();
    for _ in 10..32 {
        late.push(link.open_bi().await.unwrap());
    }
    scene.receiver.pool.drain();
    write_frame(&mut *late[0].send, 74, &[1, 10]).await.unwrap();
    all_end_with(CloseCode::DRAINING, streams).await;
    assert!(scene.receiver.pool.close(AT_ONCE).await, "nothing is left open");
}

#[tokio::test]
async fn a_transfer_with_a_cancelled_stream_is_ended_as_a_whole() {
    let scene = Scene::new();
    let (link, streams) = scene.begin().await;
    drop(link.open_bi().await.unwrap());
    all_end_with(CloseCode::CANCELLED, streams).await;
    all_end_with(CloseCode::CANCELLED, vec![open(&link, 11).await]).await;
    drop(link);
    scene.until_nothing_is_left().await;
}

#[tokio::test]
async fn a_transfer_whose_sender_stops_opening_streams_is_ended() {
    let scene = Scene::new();
    let (link, streams) = scene.begin().await;
    drop(link);
    all_end_with(CloseCode::CANCELLED, streams).await;
    scene.until_nothing_is_left().await;
}

/// The streams that have arrived refer to their link. If the link kept them, neither would ever be freed.
#[tokio::test]
async fn a_transfer_whose_link_ends_leaves_no_stream_behind() {
    let scene = Scene::new();
    let (link, _streams) = scene.begin().await;
    link.close(CloseCode::DONE);
    scene.until_nothing_is_left().await;
}

#[tokio::test]
async fn a_transfer_on_a_channel_without_a_handler_is_refused_and_its_link_closes() {
    let mut scene = Scene::new();
    let peer = scene.sender.peer_at(scene.receiver.name.clone(), scene.receiver.addr, PeerConfig::default());
    let stream = peer.open_bulk(WORDS, TIMEOUT).await.unwrap();
    all_end_with(CloseCode::UNSUPPORTED, vec![stream]).await;
    scene.until_nothing_is_left().await;
}

#[tokio::test]
async fn the_fifth_transfer_shares_a_connection() {
    let hold = cluster_pool::stream_fn(|_, stream| async move {
        let _held = stream;
        std::future::pending().await
    });
    let (mut a, b) = crate::speakers::pair(Router::builder().on_stream(WORDS, hold).build().unwrap());
    let (peer, mut held) = (a.peer(&b), Vec::new());
    for (own, shared) in [(1, 0), (2, 0), (3, 0), (4, 0), (4, 1)] {
        held.push(peer.open_bulk(WORDS, TIMEOUT).await.unwrap());
        until("its link is open", || a.node.pool.open_links(LinkClass::Bulk) == own).await;
        assert_eq!(a.node.pool.lease(&b.node.name).unwrap().active_streams(), shared);
    }
}
