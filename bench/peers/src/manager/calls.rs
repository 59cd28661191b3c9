//! Requests over a path of 10 ms: from 2,000 callers beside tonic, and at twice the rate that the handlers can serve.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster_manager::{Authority, Channel, Cluster, request_fn};
use tokio::task::JoinSet;

use super::{ask_by_name, authority, meet, router};
use crate::links::{Ask, Flavour, block, grpc};
use crate::raft::path::{NODES, lay};

const CALLERS: usize = 2_000;
const REQUESTS: usize = 100_000;

const WAITS: Channel = Channel(2);
const COMPUTES: Channel = Channel(3);

pub(super) fn compare() {
    // On a thread of its own, which stays in the namespace.
    let measured = std::thread::spawn(|| lay().map(|()| measure())).join().expect("it does not panic");
    measured.unwrap_or_else(|why| println!("{why}"));
}

async fn start(name: &str, authority: &Authority, ip: Ipv4Addr) -> Cluster {
    Cluster::local(name, authority).bind((ip, 0).into()).router(router()).start().await.expect("it starts")
}

/// Each side has one thread.
fn measure() {
    let authority = authority();
    let far = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let b = far.block_on(start("b", &authority, NODES[1]));
    Flavour::CurrentThread.runtime().block_on(async {
        let a = start("a", &authority, NODES[0]).await;
        meet(&a, &b).await;
        overload(&a, &b).await;
        let (channel, _server) = grpc::between(NODES[0], NODES[1], far.handle()).await;
        many_callers([ask_by_name(&a, b.node()), grpc::by(channel, grpc::ECHO).0]).await;
    });
}

async fn many_callers(contenders: [Ask; 2]) {
    let mut rates = [Vec::new(), Vec::new()];
    for _ in 0..5 {
        for (ask, rates) in contenders.iter().zip(&mut rates) {
            let began = Instant::now();
            block(ask, REQUESTS, CALLERS).await;
            rates.push(REQUESTS as f64 / began.elapsed().as_secs_f64());
        }
    }
    let [ours, tonic] = rates.map(|mut rates| *rates.select_nth_unstable_by(2, f64::total_cmp).1);
    println!("\n{CALLERS} callers, median of five: {ours:.0}/s, tonic {tonic:.0}/s, ratio {:.2}", ours / tonic);
}

async fn overload(a: &Cluster, b: &Cluster) {
    let waits = request_fn(|_, body| async {
        tokio::time::sleep(Duration::from_millis(19)).await;
        Ok(body)
    });
    let computes = request_fn(|_, body| async {
        let began = Instant::now();
        while began.elapsed() < Duration::from_micros(500) {}
        Ok(body)
    });
    b.router().on_request_limited(WAITS, waits, 40).expect("one handler");
    b.router().on_request(COMPUTES, computes).expect("one handler");
    println!(
        "| handlers | answered/s of 2,000 | of 4,000 | ratio | peak memory of both nodes |\n|---|---:|---:|---:|---:|"
    );
    for (what, channel) in [("40 at once that wait 20 ms", WAITS), ("that compute for 0.5 ms", COMPUTES)] {
        let peak = goodput(a, b, channel, 2_000).await;
        let overloaded = goodput(a, b, channel, 4_000).await;
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let memory = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap_or("unknown").trim();
        println!("| {what} | {peak:.0} | {overloaded:.0} | {:.2} | {memory} |", overloaded / peak);
    }
}

/// Replies a second under a load that does not slow down, once the queues have had time to fill.
async fn goodput(a: &Cluster, b: &Cluster, channel: Channel, rate: u32) -> f64 {
    let second = Duration::from_secs(1);
    let began = Instant::now();
    let counted = began + 4 * second..began + 10 * second;
    let mut running = JoinSet::new();
    let mut replies = Vec::new();
    for number in 0..10 * rate {
        tokio::time::sleep_until((began + number * second / rate).into()).await;
        let from = a.clone();
        let to = b.node().clone();
        let body = Bytes::from_static(&[7; 64]);
        running.spawn(async move { from.request(&to, channel, body, second).await.ok().map(|_| Instant::now()) });
        replies.extend(std::iter::from_fn(|| running.try_join_next()).flatten());
    }
    replies.extend(running.join_all().await);
    replies.iter().flatten().filter(|at| counted.contains(*at)).count() as f64 / 6.0
}
