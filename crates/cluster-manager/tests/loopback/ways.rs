//! Faults between the nodes: outdated address translations, paths that are dead or too narrow, and blocked ports.

mod seeds;

use std::net::{Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::{Duration, Instant};

use cluster_manager::membership::SeedOutcome;
use cluster_manager::types::{JoinFailure, State};
use cluster_manager::{Channel, Cluster, ClusterBuilder, JoinError, JoinSeed, NodeId, TypedRequest};
use cluster_pool::transport::Way;
use cluster_pool::{Authority, Router};
use cluster_testkit::internal::Relay;
use futures_util::future::join_all;
use outside_tools::stage::{TIMEOUT, checked, until};
use outside_tools::wait::{self, ensure};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

/// QUIC itself would close a link after about this time without a packet.
const BEFORE_QUIC: Duration = Duration::from_secs(28);

#[derive(Serialize, Deserialize)]
struct Ping;

impl TypedRequest for Ping {
    const CHANNEL: Channel = Channel(1);
    type Reply = String;
}

#[derive(Serialize, Deserialize)]
struct Burden(Vec<u8>);

impl TypedRequest for Burden {
    const CHANNEL: Channel = Channel(2);
    type Reply = usize;
}

/// A node that answers with its name, or with the number of bytes it was sent.
fn node(name: &'static str, authority: &Authority) -> ClusterBuilder {
    let answer = move |_, Ping| async move { Ok(name.to_owned()) };
    let weigh = |_, Burden(ballast): Burden| async move { Ok(ballast.len()) };
    let router = Router::builder().answer(answer).answer(weigh);
    let router = router.build().expect("two handlers");
    Cluster::local(name, authority).router(router)
}

/// Starts a node that advertises the given address, which need not be its own.
async fn start(name: &'static str, authority: &Authority, advertised: Option<SocketAddr>) -> Cluster {
    let node = node(name, authority).configure(|config| config.advertise = advertised);
    node.start().await.expect("it starts")
}

fn authority() -> Authority {
    Cluster::local_authority("ways").expect("an authority")
}

/// A free port on loopback, for a node whose address must be known in advance.
fn free_port() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], outside_tools::free_port().expect("a port")))
}

async fn all_see(nodes: &[&Cluster], count: usize) {
    until("all see all", || {
        nodes.iter().all(|node| node.members().iter().filter(|member| member.state == State::Alive).count() == count)
    })
    .await;
}

/// The path between one pair of ports is dead. The two nodes find another path and report it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_path_that_is_dead_for_one_port_is_gone_round() {
    let authority = authority();
    let place = free_port();
    let relay = Relay::to(place).await;
    let b = node("b", &authority).bind(place).configure(|config| config.advertise = Some(relay.addr()));
    let b = b.start().await.expect("it starts");
    let a = start("a", &authority, None).await;
    relay.kill_path_of(a.local_addr());
    // The other side does not dial, because it knows no other node.
    let joined = Instant::now();
    a.join([JoinSeed::Addr(relay.addr())]).await.expect("by another port");
    let joined = joined.elapsed();
    all_see(&[&a, &b], 2).await;
    let told = a.explain(b.node()).await.expect("known").to_string();
    assert!(told.contains("the path from the usual one is dead, and the host is alive"), "{told}");
    assert_eq!(a.health().await.detours, [(b.node().clone(), Way::OtherPort)]);
    assert_eq!(a.ask(b.node(), &Ping, TIMEOUT).await.expect("by another port"), "b");
    for node in [a, b] {
        assert!(node.shutdown(TIMEOUT).await.is_clean());
    }
    checked(2, &format!("one pair of ports dead: joined by another one after {:.1} s", joined.as_secs_f64()));
}

/// The path under a link dies while both ends are alive and heard by others: first for one pair of ports, then for all
/// of UDP. The link is given up long before QUIC would do so, and the next one takes another path.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_link_whose_path_dies_is_replaced_by_one_that_goes_another_way() {
    let authority = authority();
    let (at_a, at_b) = (free_port(), free_port());
    let (to_a, to_b) = (Relay::to(at_a).await, Relay::to(at_b).await);
    let behind = |name, place, relay: &Relay| {
        let addr = relay.addr();
        node(name, &authority).bind(place).configure(move |config| config.advertise = Some(addr)).start()
    };
    let a = behind("a", at_a, &to_a).await.expect("it starts");
    let b = behind("b", at_b, &to_b).await.expect("it starts");
    let c = start("c", &authority, None).await;
    for node in [&a, &b] {
        node.join([JoinSeed::Addr(c.local_addr())]).await.expect("let in");
    }
    all_see(&[&a, &b, &c], 3).await;
    let found = async |way| {
        let began = Instant::now();
        let look = async || {
            let ways = [a.health().await.detours, b.health().await.detours].concat();
            ensure(ways.iter().any(|(_, found)| *found == way), format!("no other way: {ways:?}"))
        };
        wait::until(BEFORE_QUIC, Duration::from_millis(50), look).await;
        began.elapsed()
    };
    for node in [&a, &b] {
        let is_linked = async || ensure(node.health().await.links_up >= 2, "not linked to both others");
        wait::until(TIMEOUT, Duration::from_millis(20), is_linked).await;
    }
    to_a.kill_path_of(at_b);
    to_b.kill_path_of(at_a);
    let one_pair = found(Way::OtherPort).await;
    let over_tcp = (to_a.listen_over_tcp(), to_b.listen_over_tcp());
    to_a.narrow_to(0);
    to_b.narrow_to(0);
    let all_of_udp = found(Way::Tcp).await;
    assert_eq!(a.ask(b.node(), &Ping, TIMEOUT).await.expect("over TCP"), "b");
    for node in [a, b, c] {
        node.shutdown(TIMEOUT).await;
    }
    drop(over_tcp);
    let [one_pair, all_of_udp] = [one_pair, all_of_udp].map(|took| took.as_secs_f64());
    checked(3, &format!("a path died under a link: {one_pair:.1} s for one pair of ports, {all_of_udp:.1} s for UDP"));
}

/// UDP is blocked but TCP is not. The two nodes find that out, and switch to UDP when it works again, without losing a
/// link.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn where_udp_is_blocked_packets_go_over_tcp() {
    let authority = authority();
    let place = free_port();
    let relay = Relay::to(place).await;
    let tcp = relay.listen_over_tcp();
    relay.narrow_to(0);
    let b = node("b", &authority).bind(place).configure(|config| config.advertise = Some(relay.addr()));
    let (a, b) = (start("a", &authority, None).await, b.start().await.expect("it starts"));
    let began = Instant::now();
    a.join([JoinSeed::Addr(relay.addr())]).await.expect("over TCP");
    let joined = began.elapsed();
    all_see(&[&a, &b], 2).await;
    assert_eq!(a.ask(b.node(), &Ping, TIMEOUT).await.expect("over TCP"), "b");
    let health = a.health().await;
    assert_eq!(health.detours, [(b.node().clone(), Way::Tcp)]);
    assert!(health.to_string().contains("b is reached over TCP only"), "{health}");
    let link = || a.explain(b.node());
    assert!(link().await.expect("known").to_string().contains("over TCP: UDP does not get through"));
    relay.narrow_to(usize::MAX);
    let is_back = async || ensure(a.health().await.detours.is_empty(), "back on UDP");
    wait::until(TIMEOUT, Duration::from_millis(50), is_back).await;
    // The existing links continue without TCP.
    drop(tcp);
    assert_eq!(a.ask(b.node(), &Ping, TIMEOUT).await.expect("over UDP"), "b");
    let lost = a.members().iter().filter(|member| member.state != State::Alive).count();
    assert_eq!(lost, 0);
    for node in [a, b] {
        assert!(node.shutdown(TIMEOUT).await.is_clean());
    }
    checked(
        2,
        &format!("UDP blocked: joined over TCP after {:.1} s, back on UDP when it passed", joined.as_secs_f64()),
    );
}

/// A node restarts behind an address translation that still leads to its former address. Every attempt of its peers
/// keeps the old translation alive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_translation_that_is_out_of_date_keeps_nobody_apart() {
    let authority = authority();
    let (former, later) = (free_port(), free_port());
    let relay = Relay::to(former).await;
    let behind = |place| {
        let node = Cluster::local("b", &authority).bind(place);
        node.configure(|config| config.advertise = Some(relay.addr())).start()
    };
    let (a, b) = (start("a", &authority, None).await, behind(former).await.expect("it starts"));
    a.join([JoinSeed::Addr(relay.addr())]).await.expect("let in");
    all_see(&[&a, &b], 2).await;
    let name = b.node().clone();
    // No node hears it leave, as if it had been killed.
    relay.narrow_to(0);
    drop(b);
    until("its end is known", || a.member(name.as_str()).is_some_and(|member| member.state == State::Failed)).await;
    relay.narrow_to(usize::MAX);
    relay.lead_to(later);
    let (began, b) = (Instant::now(), behind(later).await.expect("it starts"));
    // It knows no other node, so the other one has to find it.
    all_see(&[&a, &b], 2).await;
    let found = began.elapsed();
    for node in [a, b] {
        assert!(node.shutdown(TIMEOUT).await.is_clean());
    }
    checked(2, &format!("an old translation: found behind it after {:.1} s", found.as_secs_f64()));
}

/// If a node advertises an address that cannot be dialled, both the node and the others report it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn an_address_that_cannot_be_dialled_is_reported_on_both_sides() {
    let authority = authority();
    let nowhere = free_port();
    let (a, b) = (start("a", &authority, None).await, start("b", &authority, Some(nowhere)).await);
    b.join([JoinSeed::Addr(a.this_node().advertised_addr())]).await.expect("let in");
    let both_report = async || {
        let (at_a, at_b) = (a.health().await, b.health().await);
        let is_reported = !at_a.not_reached.is_empty() && !at_b.unreached_by.is_empty();
        if is_reported { Ok((at_a, at_b)) } else { Err(format!("{at_a}\n{at_b}")) }
    };
    let (at_a, at_b) = wait::until(TIMEOUT, Duration::from_millis(20), both_report).await;
    assert_eq!(at_a.not_reached, [(b.node().clone(), nowhere)]);
    assert_eq!(at_b.unreached_by, [(a.node().clone(), nowhere)]);
    assert!(at_b.problems()[0].contains(&format!("a does not reach this node at {nowhere}")), "{at_b}");
    for node in [a, b] {
        node.shutdown(TIMEOUT).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_advertised_address_at_which_another_node_answers_is_reported() {
    let authority = authority();
    let (a, other) = (start("a", &authority, None).await, start("other", &authority, None).await);
    let b = start("b", &authority, Some(other.local_addr())).await;
    b.join([JoinSeed::Addr(a.this_node().advertised_addr())]).await.expect("let in");
    let expected = [(b.node().clone(), other.local_addr())];
    let is_reported = async || {
        let health = a.health().await;
        ensure(health.not_reached == expected, health)
    };
    wait::until(TIMEOUT, Duration::from_millis(20), is_reported).await;
    join_all([a, b, other].iter().map(|node| node.shutdown(TIMEOUT))).await;
}

/// The reasons for a failed join that can be told apart from outside. Each has its own kind and says what to do.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn reasons_for_silence_are_told_apart() {
    let authority = authority();
    let (a, b) = (start("a", &authority, None).await, start("b", &authority, None).await);
    let narrow = Relay::to(b.local_addr()).await;
    narrow.narrow_to(1_172);
    // Accepts TCP connections, but ignores what arrives over UDP.
    let (tcp, udp) = loop {
        let tcp = TcpListener::bind("127.0.0.1:0").expect("a port");
        if let Ok(udp) = UdpSocket::bind(tcp.local_addr().expect("an address")) {
            break (tcp, udp);
        }
    };
    let mute = UdpSocket::bind("127.0.0.1:0").expect("a port").local_addr().expect("an address");
    let other_family: SocketAddr = "[::1]:7000".parse().expect("an address");
    let seeds = [narrow.addr(), tcp.local_addr().expect("an address"), mute, other_family];
    let Err(JoinError::AllFailed { report }) = a.join(seeds.map(JoinSeed::Addr)).await else {
        panic!("nobody is there")
    };
    let failure = |addr: SocketAddr| {
        let outcome = report.seeds.iter().find(|(seed, _)| *seed == addr.to_string()).map(|(_, outcome)| outcome);
        let Some(SeedOutcome::Failed(failure)) = outcome else { panic!("{outcome:?}") };
        (failure.failure, failure.reason.clone())
    };
    let told = seeds.map(failure);
    let expected = [
        (JoinFailure::PathTooNarrow, "IP packets of 1200 bytes at most"),
        (JoinFailure::UdpBlocked, "answers over TCP and not over UDP"),
        (JoinFailure::NobodyListens, "nothing is listening on that port"),
        (JoinFailure::NoCommonFamily, "bind one of the two to [::]"),
    ];
    for ((kind, reason), (expected, words)) in told.iter().zip(expected) {
        assert!(*kind == expected && reason.contains(words), "{expected:?}: {kind:?}, {reason}");
    }
    drop((tcp, udp));
    for node in [a, b] {
        assert!(node.shutdown(TIMEOUT).await.is_clean());
    }
}

/// One node has an IPv4 and an IPv6 address, and each of the others has only one. All are members, and nodes that can
/// reach each other talk, whichever address is dialled.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_of_both_families_is_reached_by_those_of_either() {
    let Ok(port) = UdpSocket::bind("[::]:0").and_then(|socket| socket.local_addr()).map(|addr| addr.port()) else {
        return checked(0, "this machine has no IPv6");
    };
    let authority = authority();
    let [v4, v6] = [SocketAddr::from(([127, 0, 0, 1], port)), SocketAddr::from((Ipv6Addr::LOCALHOST, port))];
    let both = node("both", &authority).bind(SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)));
    let both = both.configure(move |config| (config.advertise, config.advertise_also) = (Some(v4), Some(v6)));
    let both = both.start().await.expect("it starts");
    let old = start("old", &authority, None).await;
    let new = node("new", &authority).bind(SocketAddr::from((Ipv6Addr::LOCALHOST, 0))).start().await;
    let new = new.expect("it starts");
    old.join([JoinSeed::Addr(v4)]).await.expect("over IPv4");
    new.join([JoinSeed::Addr(v6)]).await.expect("over IPv6");
    all_see(&[&both, &old, &new], 3).await;
    for (asker, asked) in [(&old, &both), (&new, &both), (&both, &old), (&both, &new)] {
        let answered = asker.ask(asked.node(), &Ping, TIMEOUT).await;
        assert_eq!(answered.expect("by the address of its family"), asked.node().as_str());
    }
    let nobody = [&both, &old, &new].map(|node| async { node.health().await.not_reached });
    for (not_reached, name) in join_all(nobody).await.into_iter().zip(["both", "old", "new"]) {
        assert_eq!(not_reached, [], "{name}");
    }
    for node in [old, new, both] {
        node.shutdown(TIMEOUT).await;
    }
}

/// A member that does not answer does not delay requests to another one. Its callers are told when their timeout is
/// over, however many requests wait for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_silent_member_keeps_nobody_from_asking_the_others() {
    const PHASE: Duration = Duration::from_secs(5);
    const PATIENT_FOR: Duration = Duration::from_secs(2);
    let authority = authority();
    let place = free_port();
    let relay = Relay::to(place).await;
    let c = node("c", &authority).bind(place).configure(|config| config.advertise = Some(relay.addr()));
    let (a, b, c) = (start("a", &authority, None).await, start("b", &authority, None).await, c.start().await);
    let c = c.expect("it starts");
    for node in [&b, &c] {
        node.join([JoinSeed::Addr(a.local_addr())]).await.expect("let in");
    }
    all_see(&[&a, &b, &c], 3).await;
    let asked = async |node: &NodeId, timeout| {
        let (began, mut asking) = (Instant::now(), JoinSet::new());
        let mut ticks = tokio::time::interval(Duration::from_micros(3_333));
        while began.elapsed() < PHASE {
            ticks.tick().await;
            let (a, node) = (a.clone(), node.clone());
            asking.spawn(async move {
                let (began, ballast) = (Instant::now(), vec![7; 4_096]);
                let answered = a.ask(&node, &Burden(ballast), timeout).await.is_ok();
                (began.elapsed(), answered)
            });
        }
        let mut all = asking.join_all().await;
        all.sort_unstable();
        all
    };
    let usual = tokio::join!(asked(b.node(), TIMEOUT), asked(c.node(), TIMEOUT));
    relay.narrow_to(0);
    let silent = tokio::join!(asked(b.node(), TIMEOUT), asked(c.node(), PATIENT_FOR));
    let p99 = |all: &[(Duration, bool)]| all[all.len() * 99 / 100].0;
    for all in [&usual.0, &usual.1, &silent.0] {
        assert!(all.iter().all(|(_, answered)| *answered), "{:?}", all.last());
    }
    let told = silent.1.last().expect("many").0;
    assert!(silent.1.iter().all(|(_, answered)| !answered));
    for node in [a, b, c] {
        node.shutdown(TIMEOUT).await;
    }
    checked(
        3,
        &format!(
            "one member silent: 99 of 100 answers of the other one within {:.1} ms, {:.1} before; told after {:.2} s of 2",
            p99(&silent.0).as_secs_f64() * 1e3,
            p99(&usual.0).as_secs_f64() * 1e3,
            told.as_secs_f64()
        ),
    );
}
