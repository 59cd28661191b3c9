//! Measures links: the cost of a connection from a pool, of a request over a peer compared with bare QUIC and gRPC, and
//! of an idle connection in memory; and what it would cost to hold a lock during a round trip. Everything runs in one
//! process, over loopback.
//!
//! Ratios compare blocks in the order A B B A, so that a slower machine affects both sides; the figures are medians
//! over the blocks. Time is the CPU time of the whole process, which contains both ends.

pub(crate) mod echo;
pub(crate) mod flow;
pub(crate) mod grpc;
pub(crate) mod measure;
mod memory;
mod open_loop;
pub(crate) mod paths;
mod pools;
mod transfer;
mod waiting;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::{Builder, Runtime};

use measure::{Sample, alternate};

/// Echoes a request: 64 bytes in each direction.
pub(crate) type Ask = Arc<dyn Fn(Bytes) -> Pin<Box<dyn Future<Output = Bytes> + Send>> + Send + Sync>;

/// The kind of runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flavour {
    CurrentThread,
    MultiThread,
}

impl Flavour {
    pub(crate) fn runtime(self) -> Runtime {
        let built = match self {
            Self::CurrentThread => Builder::new_current_thread().enable_all().build(),
            Self::MultiThread => Builder::new_multi_thread().worker_threads(2).enable_all().build(),
        };
        built.expect("a runtime")
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::CurrentThread => "one thread",
            Self::MultiThread => "two threads",
        }
    }
}

pub(crate) const FLAVOURS: [Flavour; 2] = [Flavour::CurrentThread, Flavour::MultiThread];

/// Sends this many requests, with `in_flight` of them at a time.
pub(crate) async fn block(ask: &Ask, requests: usize, in_flight: usize) {
    let mut workers = tokio::task::JoinSet::new();
    for _ in 0..in_flight {
        let ask = Arc::clone(ask);
        workers.spawn(async move {
            for _ in 0..requests / in_flight {
                let reply = ask(Bytes::from_static(&[7; 64])).await;
                assert_eq!(reply.len(), 64);
            }
        });
    }
    workers.join_all().await;
}

pub(crate) fn row(what: &str, flavour: &str, in_flight: usize, pair: &[Sample; 2]) {
    let [a, b] = pair;
    println!(
        "| {what} | {flavour} | {in_flight} | {:.1} | {:.1} | {:.2} | {:.1} | {:.1} | {:.2} |",
        a.cpu.as_secs_f64() * 1e6,
        b.cpu.as_secs_f64() * 1e6,
        pair_ratio(pair, |s| s.cpu),
        a.wall.as_secs_f64() * 1e6,
        b.wall.as_secs_f64() * 1e6,
        pair_ratio(pair, |s| s.wall),
    );
}

fn pair_ratio([a, b]: &[Sample; 2], of: impl Fn(&Sample) -> Duration) -> f64 {
    of(a).as_secs_f64() / of(b).as_secs_f64()
}

/// The parts by name.
const PARTS: [(&str, &str, fn()); 11] = [
    ("pool", "A connection from a pool that has one", pools::compare),
    ("request", "A request of 64 bytes and its reply", requests),
    ("messages", "Messages, each acknowledged by its receiver", flow::messages),
    ("bulk", "Large transfers", flow::bulk),
    ("paths", "One large transfer over long, lossy and unruly paths", paths::compare),
    ("beside", "A large transfer beside TCP at 200 ms, ten times", paths::beside_tcp),
    ("tcp", "Packets over TCP, as where UDP is blocked", over_tcp),
    ("thread", "Endpoint and driver on a thread of their own, beside one runtime of two threads for all", threads),
    ("latency", "Latency at a fixed load", open_loop::compare),
    ("memory", "Memory of an idle pair of connections", memory::measure),
    ("lock", "A lock held over the round trip", waiting::compare),
];

pub(crate) fn compare(part: Option<&str>) {
    for (word, title, compare) in PARTS {
        if part.is_none_or(|part| part == word) {
            println!("## {title}\n");
            compare();
            println!();
        }
    }
}

pub(crate) const HEAD: &str = "runtime | in flight | CPU us | other | ratio | wall us | other | ratio |\n|---|---|---:|---:|---:|---:|---:|---:|---:|";

pub(crate) const fn requests_for(in_flight: usize) -> usize {
    if in_flight == 1 { 2_000 } else { 12_800 }
}

fn requests() {
    println!("| ours / other | {HEAD}");
    for flavour in FLAVOURS {
        let runtime = flavour.runtime();
        let (bare, peer) = runtime.block_on(async { (echo::bare().await, echo::peer().await) });
        let grpc = runtime.block_on(grpc::grpc());
        for in_flight in [1, 64] {
            let run = |ask: &Ask| runtime.block_on(block(ask, requests_for(in_flight), in_flight));
            for (what, other) in [("peer / bare quinn", &bare), ("peer / tonic over TLS", &grpc)] {
                let pair = alternate(requests_for(in_flight), || run(&peer.ask), || run(&other.ask));
                row(what, flavour.name(), in_flight, &pair);
            }
        }
        let channels = [(); 4].map(|()| runtime.block_on(grpc::grpc()));
        let requests = requests_for(64);
        let spread = || futures_util::future::join_all(channels.iter().map(|one| block(&one.ask, requests / 4, 16)));
        let ours = || runtime.block_on(block(&peer.ask, requests, 64));
        let pair = alternate(requests, ours, || drop(runtime.block_on(spread())));
        row("peer / tonic over TLS, 4 channels", flavour.name(), 64, &pair);
    }
}

fn over_tcp() {
    println!("| over TCP / other | {HEAD}");
    for flavour in FLAVOURS {
        let runtime = flavour.runtime();
        let (tcp, udp) = runtime.block_on(async { (echo::peer_over_tcp().await, echo::peer().await) });
        let grpc = runtime.block_on(grpc::grpc());
        for in_flight in [1, 64] {
            let run = |ask: &Ask| runtime.block_on(block(ask, requests_for(in_flight), in_flight));
            for (what, other) in [("over TCP / over UDP", &udp), ("over TCP / tonic over TLS", &grpc)] {
                let pair = alternate(requests_for(in_flight), || run(&tcp.ask), || run(&other.ask));
                row(what, flavour.name(), in_flight, &pair);
            }
        }
    }
    println!();
    flow::bulk_over_tcp();
}

fn threads() {
    println!("| own thread / shared | {HEAD}");
    let apart = echo::own_thread();
    let runtime = Flavour::MultiThread.runtime();
    let shared = runtime.block_on(echo::peer());
    for in_flight in [1, 64] {
        let run = |ask: &Ask| runtime.block_on(block(ask, requests_for(in_flight), in_flight));
        let pair = alternate(requests_for(in_flight), || run(&apart.0.ask), || run(&shared.ask));
        row("peer", "callers on two threads", in_flight, &pair);
    }
}
