//! Large traffic between whole nodes in simulation, while their carriers are reset, stalled and blocked.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::pool::link::LinkStream;
use cluster_manager::pool::stream_fn;
use cluster_manager::types::Seed;
use cluster_manager::{Channel, Cluster, Message, NodeId, Outcome, Router, State, message_fn, request_fn};
use cluster_testkit::net::{Bandwidth, Group, Latency, LinkModel};
use cluster_testkit::{Simulation, TestNet};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep};

const MS: Duration = Duration::from_millis(1);
const S: Duration = Duration::from_secs(1);
const MIB: usize = 1 << 20;
const ECHO: Channel = Channel(1);
const COUNT: Channel = Channel(2);

/// Bytes that show a shift, a gap or another call's content.
fn text(first: usize, len: usize) -> Bytes {
    let period: Vec<u8> = (0..251).collect();
    Bytes::from(period.repeat(len / 251 + 2)).slice(first % 251..).slice(..len)
}

/// Echoes requests and streams, and takes messages only in their order.
fn router() -> Router {
    let next = Arc::new(AtomicUsize::new(0));
    let count = message_fn(move |_, received: cluster_manager::Received| {
        let number = next.fetch_add(1, Ordering::Relaxed);
        async move {
            assert!(received.body == text(number, received.body.len()), "message {number} is another");
            Ok(())
        }
    });
    let echo = stream_fn(|_, mut stream: LinkStream| async move {
        if tokio::io::copy_buf(&mut tokio::io::BufReader::with_capacity(MIB, &mut stream.recv), &mut stream.send)
            .await
            .is_ok()
        {
            stream.send.finish();
        }
    });
    let router = Router::builder().on_request(ECHO, request_fn(|_, body| async { Ok(body) }));
    router.on_message(COUNT, count).on_stream(ECHO, echo).build().unwrap()
}

/// With a round trip of 2 ms.
fn short_path() -> LinkModel {
    LinkModel::lan().with_latency(Latency::Constant(MS))
}

async fn pair(net: &TestNet) -> [Cluster; 2] {
    net.net().set_model(short_path());
    let nodes = ["a", "b"].map(|name| net.start(name, |node| node.router(router()).seeds(["a"])).unwrap());
    assert!(nodes[0].wait_for(2).await);
    assert!(nodes[1].wait_for(2).await);
    nodes
}

async fn echo_on(mut stream: LinkStream, len: usize) {
    let sent = text(len, len);
    let mut echoed = Vec::new();
    let write = async {
        stream.send.write_all(&sent).await?;
        stream.send.shutdown().await
    };
    tokio::try_join!(write, stream.recv.read_to_end(&mut echoed)).unwrap();
    assert!(echoed == sent, "{} of {len} bytes came back, or others", echoed.len());
}

async fn echoes(from: &Cluster, to: &NodeId, lens: impl Iterator<Item = usize>) {
    for len in lens {
        let reply = from.request(to, ECHO, text(len, len), 20 * S).await.unwrap();
        assert!(reply.body == text(len, len), "an echo of {len} bytes differs");
    }
}

/// Every kind of large traffic at once. None may fail.
async fn traffic(from: &Cluster, to: &NodeId) {
    let messages = async {
        let mut tickets = Vec::new();
        for (number, len) in (0..400).zip([10, 3_000, 40_000, 900].into_iter().cycle()) {
            tickets.push(from.send(to, Message::new(COUNT, text(number, len))).await.unwrap());
        }
        for ticket in tickets {
            assert!(matches!(ticket.await, Outcome::Delivered { .. }));
        }
    };
    tokio::join!(
        messages,
        echoes(from, to, (0..30).map(|n| 1 + n * 11_000)),
        async { echo_on(from.open_stream(to, ECHO, 20 * S).await.unwrap(), 5 * MIB + 1).await },
        async { echo_on(from.open_bulk(to, ECHO, 20 * S).await.unwrap(), 6 * MIB + 3).await },
    );
}

fn has_carrier(from: &Cluster, to: &Cluster) -> bool {
    from.peer(to.node()).unwrap().explain().path.unwrap().has_carrier
}

#[tokio::test(start_paused = true)]
async fn most_large_traffic_is_carried_and_an_idle_carrier_closes() {
    let net = TestNet::new();
    let [a, b] = pair(&net).await;
    traffic(&a, b.node()).await;
    let stats = net.net().stats();
    assert!(stats.carried_bytes > 3 * stats.sent_bytes, "{stats:?}");
    let explained = a.explain(b.node()).await.unwrap().to_string();
    assert!(explained.contains("large traffic goes over a TCP carrier"), "{explained}");
    sleep(11 * S).await;
    assert!(!has_carrier(&a, &b));
    echoes(&a, b.node(), [MIB; 4].into_iter()).await;
    assert!(has_carrier(&a, &b), "it is dialled again");
}

#[tokio::test(start_paused = true)]
async fn small_requests_stay_on_udp_beside_a_carrier() {
    let net = TestNet::new();
    let [a, b] = pair(&net).await;
    echoes(&a, b.node(), [64, 64, MIB, MIB].into_iter()).await;
    assert!(has_carrier(&a, &b));
    let before = net.net().stats().carried_bytes;
    futures_util::future::join_all((0..100).map(|_| echoes(&a, b.node(), [4_000; 3].into_iter()))).await;
    assert_eq!(net.net().stats().carried_bytes, before);
}

#[tokio::test(start_paused = true)]
async fn no_call_fails_and_nobody_is_suspected_while_carriers_are_reset_and_stalled() {
    for seed in 0..8 {
        let net = TestNet::with_seed(seed);
        let [a, b] = pair(&net).await;
        let draws = Seed::new(seed);
        let faults = async {
            for fault in 0..10_000 {
                sleep(MS * (5 + draws.below(3 * fault, 25) as u32)).await;
                let stalled = match draws.below(3 * fault + 1, 3) {
                    0 => net.net().stall_carriers(Group::of([0]), Group::All),
                    1 => net.net().stall_carriers(Group::of([1]), Group::All),
                    _ => {
                        net.net().reset_carriers();
                        continue;
                    }
                };
                sleep(MS * draws.below(3 * fault + 2, 2_500) as u32).await;
                drop(stalled);
            }
        };
        echoes(&a, b.node(), [MIB; 2].into_iter()).await;
        tokio::select! {
            () = traffic(&a, b.node()) => {}
            () = faults => panic!("the traffic has not ended"),
        }
        assert_eq!(a.peer(b.node()).unwrap().explain().last_error, None);
        assert!(a.members().iter().chain(&b.members()).all(|member| member.state == State::Alive));
    }
}

#[tokio::test(start_paused = true)]
async fn a_stall_that_lasts_delays_calls_by_less_than_two_seconds() {
    let net = TestNet::new();
    let [a, b] = pair(&net).await;
    echoes(&a, b.node(), [MIB; 2].into_iter()).await;
    let _stalled = net.net().stall_carriers(Group::of([0]), Group::All);
    let began = Instant::now();
    echoes(&a, b.node(), [MIB; 2].into_iter()).await;
    assert!((S..2 * S).contains(&began.elapsed()), "{:?}", began.elapsed());
    assert!(!has_carrier(&a, &b));
}

#[tokio::test(start_paused = true)]
async fn where_tcp_is_blocked_no_call_waits_for_the_attempt() {
    let net = TestNet::new();
    let [a, b] = pair(&net).await;
    let _blocked = net.net().stall_carriers(Group::All, Group::All);
    let began = Instant::now();
    traffic(&a, b.node()).await;
    assert!(began.elapsed() < S, "{:?}", began.elapsed());
    assert_eq!(net.net().stats().carried_bytes, 0);
}

#[tokio::test(start_paused = true)]
async fn traffic_survives_a_nat_that_rebinds_and_forgets_the_carrier() {
    let net = TestNet::new();
    let [a, b] = pair(&net).await;
    echoes(&a, b.node(), [MIB; 2].into_iter()).await;
    let rebind = async {
        sleep(15 * MS).await;
        assert!(has_carrier(&a, &b));
        net.net().rebind(a.local_addr());
        net.net().reset_carriers();
    };
    tokio::join!(traffic(&a, b.node()), rebind);
    sleep(2 * S).await;
    echoes(&a, b.node(), [MIB; 4].into_iter()).await;
    assert!(!has_carrier(&a, &b), "the path is no longer direct");
}

#[tokio::test(start_paused = true)]
async fn a_long_path_gets_no_carrier_and_a_lossy_one_loses_it() {
    let net = TestNet::new();
    let [a, b] = pair(&net).await;
    net.net().set_model(LinkModel::lan().with_latency(Latency::Constant(10 * MS)));
    echoes(&a, b.node(), [MIB; 4].into_iter()).await;
    assert_eq!(net.net().stats().carried_bytes, 0);

    let net = TestNet::new();
    let [a, b] = pair(&net).await;
    echoes(&a, b.node(), [MIB; 2].into_iter()).await;
    assert!(has_carrier(&a, &b));
    net.net().set_model(short_path().with_loss(0.05));
    let began = Instant::now();
    echoes(&a, b.node(), std::iter::repeat(20_000).take_while(|_| has_carrier(&a, &b) && began.elapsed() < 5 * S))
        .await;
    assert!(began.elapsed() < 2 * S, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_transfer_leaves_a_carrier_that_begins_slowly_and_keeps_a_faster_one() {
    for (mbit_per_s, first_write, is_carried) in [(10, MS, false), (10, S, false), (100, MS, true), (100, S, true)] {
        let net = TestNet::new();
        let [a, b] = pair(&net).await;
        let bandwidth = Bandwidth { bytes_per_s: mbit_per_s * 125_000, queue_bytes: MIB as u64 };
        net.net().set_model(LinkModel { bandwidth: Some(bandwidth), ..short_path() });
        let stream = a.open_bulk(b.node(), ECHO, 20 * S).await.unwrap();
        sleep(first_write).await;
        echo_on(stream, 8 * MIB).await;
        let stats = net.net().stats();
        assert!(stats.carried_bytes > 0, "{stats:?}");
        assert_eq!(stats.carried_bytes > stats.sent_bytes, is_carried, "{stats:?}");
    }
}

/// Echoes a stream at this rate, once a request has asked for a carrier. Returns the bytes sent over TCP and over UDP.
async fn stream_at(mbit_per_s: u64, net: &TestNet, [a, b]: &[Cluster; 2]) -> (u64, u64) {
    echoes(a, b.node(), [MIB / 2].into_iter()).await;
    sleep(S).await;
    let bandwidth = Bandwidth { bytes_per_s: mbit_per_s * 125_000, queue_bytes: MIB as u64 };
    net.net().set_model(LinkModel { bandwidth: Some(bandwidth), ..short_path() });
    let before = net.net().stats();
    echo_on(a.open_stream(b.node(), ECHO, 20 * S).await.unwrap(), 8 * MIB).await;
    let after = net.net().stats();
    (after.carried_bytes - before.carried_bytes, after.sent_bytes - before.sent_bytes)
}

#[tokio::test(start_paused = true)]
async fn a_stream_leaves_a_carrier_that_begins_slowly_and_sends_nothing_twice() {
    let net = TestNet::new();
    let nodes = pair(&net).await;
    let _blocked = net.net().stall_carriers(Group::All, Group::All);
    let (_, udp_alone) = stream_at(10, &net, &nodes).await;

    let net = TestNet::new();
    let nodes = pair(&net).await;
    let (tcp, udp) = stream_at(10, &net, &nodes).await;
    assert!(tcp > MIB as u64 / 4 && tcp < udp, "{tcp} over TCP, {udp} over UDP");
    assert!(udp + tcp / 2 < udp_alone, "{tcp} over TCP, {udp} over UDP, {udp_alone} without a carrier");

    net.net().set_model(short_path());
    sleep(61 * S).await;
    let (tcp, udp) = stream_at(100, &net, &nodes).await;
    assert!(tcp > udp, "a later, faster carrier is kept: {tcp} over TCP, {udp} over UDP");
}

#[test]
fn a_run_with_carriers_repeats() {
    let simulation = Simulation::new(2).over(short_path()).seeds([1, 2]).system(|node| async move {
        let cluster = node.start(node.builder().router(router())).await?;
        assert!(cluster.wait_for(2).await);
        let peer = &node.peers()[0];
        echoes(&cluster, peer, [MIB; 4].into_iter()).await;
        node.expose(cluster.peer(peer).unwrap().explain().path.unwrap().carried);
        std::future::pending::<Result<(), cluster_testkit::BootError>>().await
    });
    let simulation = simulation
        .then_quiet(5 * S)
        .finally("it was carried", |node| node.exposed::<u64>().is_some_and(|len| *len > 0));
    assert_eq!(simulation.try_run_twice().map_err(|failure| failure.to_string()), Ok(()));
}
