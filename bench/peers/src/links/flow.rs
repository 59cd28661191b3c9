//! One-way traffic: small messages, each acknowledged by the receiver, and large transfers; compared with one stream of
//! bare quinn with the same windows.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_pool::identity::Validity;
use cluster_pool::link::LinkStream;
use cluster_pool::router::StreamHandler;
use cluster_pool::{
    Authority, Channel, Context, Message, Peer, PeerConfig, PoolConfig, QuicConfig, Router, message_fn,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::Flavour;
use super::echo::{self, Node, Over, Pair};
use super::measure::{Sample, alternate};
use super::transfer::{Counted, Ends, Going};

const WORDS: Channel = Channel(2);
const BULK: Channel = Channel(3);

const TIMEOUT: Duration = Duration::from_secs(10);

/// Reads a stream to its end, and confirms it.
#[derive(Debug)]
struct Sink;

#[async_trait]
impl StreamHandler for Sink {
    async fn handle_stream(&self, _context: &Context, mut stream: LinkStream) {
        let mut buffer = vec![0; READ];
        while let Ok(1..) = stream.recv.read(&mut buffer).await {}
        stream.send.write_all(b"done").await.expect("the peer is waiting");
        stream.send.finish();
    }
}

/// How many bytes are read and written at once, on both sides of the comparison.
const READ: usize = 256 * 1024;

fn router() -> Router {
    let taken = message_fn(|_, _| async { Ok(()) });
    let builder = Router::builder().on_request(echo::ECHO, echo::echo()).on_message(WORDS, taken);
    builder.on_stream(BULK, Arc::new(Sink)).build().expect("one handler each")
}

async fn pair() -> Pair {
    echo::nodes_serving(PoolConfig::default(), router()).await
}

async fn tell(peer: &Peer, messages: usize, body: &Bytes) {
    for _ in 0..messages {
        let _ended = peer.send(Message::new(WORDS, body.clone())).await.expect("there is room in time");
    }
    peer.flushed().await;
}

/// The same over one stream: each message is preceded by its length, and only the end of the stream is confirmed.
async fn tell_bare(connection: &quinn::Connection, messages: usize, body: &Bytes) {
    let (mut send, mut recv) = connection.open_bi().await.expect("it is open");
    let length = (body.len() as u32).to_le_bytes();
    for _ in 0..messages {
        send.write_all(&length).await.expect("it is open");
        send.write_all(body).await.expect("it is open");
    }
    send.finish().expect("it is open");
    recv.read_to_end(16).await.expect("it has all");
}

fn print(what: &str, flavour: Flavour, bytes: usize, pair: &[Sample; 2]) {
    let [ours, bare] = pair;
    let rate = |sample: &Sample| 1.0 / sample.cpu.as_secs_f64();
    let gbit = |sample: &Sample| rate(sample) * bytes as f64 * 8.0 / 1e9;
    println!(
        "| {what} | {} | {:.0} | {:.0} | {:.2} | {:.2} | {:.2} |",
        flavour.name(),
        rate(ours),
        rate(bare),
        gbit(ours),
        gbit(bare),
        ours.cpu.as_secs_f64() / bare.cpu.as_secs_f64(),
    );
}

/// Rates per second of CPU time, which includes both ends.
const HEAD: &str =
    "| | runtime | a second of CPU | bare quinn | Gbit | bare quinn | CPU ratio |\n|---|---|---:|---:|---:|---:|---:|";

pub(crate) fn messages() {
    println!("{HEAD}");
    for flavour in super::FLAVOURS {
        let runtime = flavour.runtime();
        let (pair, bare) = runtime.block_on(async { (pair().await, echo::bare_sink().await) });
        for (len, count) in [(64, 20_000), (64 * 1024, 500)] {
            let body = Bytes::from(vec![7; len]);
            let sample = alternate(
                count,
                || runtime.block_on(tell(&pair.peer, count, &body)),
                || runtime.block_on(tell_bare(&bare.0, count, &body)),
            );
            print(&format!("messages of {len} B"), flavour, len, &sample);
        }
    }
}

const CHUNKS: usize = 256;

/// Sends 64 MiB, either on a separate connection or on the shared link.
async fn transfer(peer: &Peer, own: bool) {
    let opened = if own { peer.open_bulk(BULK, TIMEOUT).await } else { peer.open_stream(BULK, TIMEOUT).await };
    let mut stream = opened.expect("a stream");
    for _ in 0..CHUNKS {
        stream.send.write_all(&[7; READ]).await.expect("it is open");
    }
    stream.send.finish();
    stream.recv.read_to_end(&mut Vec::new()).await.expect("it has all");
}

/// Sends 64 MiB on one stream.
pub(crate) async fn transfer_bare(connection: &quinn::Connection) {
    let (mut send, mut recv) = connection.open_bi().await.expect("it is open");
    for _ in 0..CHUNKS {
        send.write_all(&[7; READ]).await.expect("it is open");
    }
    send.finish().expect("it is open");
    recv.read_to_end(16).await.expect("it has all");
}

/// Packets over TCP, compared with UDP.
pub(crate) fn bulk_over_tcp() {
    println!(
        "| over TCP / over UDP | runtime | a second of CPU | UDP | Gbit | UDP | CPU ratio |\n|---|---|---:|---:|---:|---:|---:|"
    );
    for flavour in super::FLAVOURS {
        let runtime = flavour.runtime();
        let over = |over| echo::nodes_over(over, PoolConfig::default(), router());
        let (tcp, udp) = runtime.block_on(async { (over(Over::Tcp).await, over(Over::Udp).await) });
        let sample = alternate(
            CHUNKS,
            || runtime.block_on(transfer(&tcp.peer, false)),
            || runtime.block_on(transfer(&udp.peer, false)),
        );
        print("64 MiB on the shared link", flavour, READ, &sample);
    }
}

pub(crate) fn bulk() {
    println!("{HEAD}");
    for flavour in super::FLAVOURS {
        let runtime = flavour.runtime();
        let (pair, bare) = runtime.block_on(async { (pair().await, echo::bare_sink().await) });
        for (what, own) in [("on the shared link", false), ("with a connection of its own", true)] {
            let ours = || transfer(&pair.peer, own);
            let bare = || transfer_bare(&bare.0);
            let sample = alternate(CHUNKS, || runtime.block_on(ours()), || runtime.block_on(bare()));
            print(&format!("64 MiB {what}"), flavour, READ, &sample);
        }
    }
}

/// Counts the bytes that arrive on a stream.
#[derive(Debug)]
struct Counting(Counted);

#[async_trait]
impl StreamHandler for Counting {
    async fn handle_stream(&self, _context: &Context, mut stream: LinkStream) {
        let mut buffer = vec![0; READ];
        while let Ok(len @ 1..) = stream.recv.read(&mut buffer).await {
            self.0.fetch_add(len as u64, Ordering::Relaxed);
        }
    }
}

/// A large transfer between two addresses, on a separate connection.
pub(super) fn over_path(counted: Counted, config: QuicConfig, near_at: SocketAddr, far_at: SocketAddr) -> Ends {
    let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    let authority = Authority::generate("bench".parse().expect("a name"), now).expect("keys");
    let issue = |name: &str| authority.issue(&name.parse().expect("a name"), Validity::days(now, 1)).expect("issued");
    let (a, b) = (issue("a"), issue("b"));
    let (name, quic) = (b.name().clone(), config.clone());
    let far = move || -> Going {
        let router = Router::builder().on_stream(BULK, Arc::new(Counting(counted))).build().expect("one handler");
        Box::pin(async move {
            let _node = Node::at(&b, far_at, router, quic);
            std::future::pending().await
        })
    };
    let near = move || -> Going {
        Box::pin(async move {
            let node = Node::at(&a, near_at, Router::new(), config);
            let peer = Peer::new(&node.pool, &node.router, name, far_at, PeerConfig::default());
            let (peer, driver) = peer.expect("an address");
            let send = async {
                let mut stream = peer.open_bulk(BULK, TIMEOUT).await.expect("a stream");
                while stream.send.write_all(&[7; READ]).await.is_ok() {}
            };
            tokio::join!(driver.drive(), send);
        })
    };
    [Box::new(far), Box::new(near)]
}
