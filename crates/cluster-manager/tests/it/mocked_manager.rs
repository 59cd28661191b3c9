//! The manager's units with mocks at their boundaries: the calls that they make, and how they handle the answers.

mod state_file;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_manager::discovery::DiscoveryError;
use cluster_manager::shutdown::Phase;
use cluster_manager::{Cluster, Host, JoinError, JoinSeed, Profile, State};
use cluster_pool::identity::Validity;
use cluster_pool::transport::{CloseCode, RuntimeSpawner, TransportDrops};
use cluster_pool::{Authority, Credentials, Spawner, Transport};
use cluster_testkit::memory::MemoryNet;
use cluster_testkit::mocks::{MockDiscovery, MockResolver, MockSpawner, MockStorage, MockTransport, MockWallClock};
use cluster_types::Incarnation;
use outside_tools::wait::{self, ensure};
use tokio::time::Instant;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
const NOW_MS: u64 = 1_795_000_000_000;

pub(crate) fn authority() -> Authority {
    Authority::generate("test".parse().unwrap(), NOW_MS / 1_000).unwrap()
}

pub(crate) fn credentials(authority: &Authority, name: &str) -> Credentials {
    authority.issue(&name.parse().unwrap(), Validity::days(NOW_MS / 1_000, 30)).unwrap()
}

fn wall_clock() -> MockWallClock {
    let mut clock = MockWallClock::new();
    clock.expect_unix_ms().return_const(NOW_MS);
    clock.expect_suspended().return_const(Duration::ZERO);
    clock.expect_withheld().return_const(Duration::ZERO);
    clock.expect_has_address().return_const(true);
    clock
}

/// A host with this transport and this resolver.
pub(crate) fn host(transport: Arc<dyn Transport>, resolver: MockResolver) -> Host {
    Host {
        links: None,
        lifelines: None,
        transport,
        spawner: Arc::new(RuntimeSpawner::current()),
        wall_clock: Arc::new(wall_clock()),
        resolver: Arc::new(resolver),
        storage: Arc::new(MockStorage::new()),
        seed: 7,
    }
}

fn start(net: &MemoryNet, authority: &Authority, name: &str, resolver: MockResolver) -> Cluster {
    let credentials = credentials(authority, name);
    let transport = Arc::new(net.transport(&credentials));
    Cluster::builder(credentials, Profile::Local).start_on(host(transport, resolver)).unwrap()
}

pub(crate) async fn until(what: &str, state: impl Fn() -> bool) {
    wait::until(TIMEOUT, Duration::from_millis(10), async || ensure(state(), what)).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_takes_its_time_from_its_wall_clock() {
    let (net, authority) = (MemoryNet::new(), authority());
    let node = start(&net, &authority, "a", MockResolver::new());
    let own = node.member("a").expect("itself");
    assert_eq!((own.state, own.incarnation), (State::Alive, Incarnation::from_unix_ms(NOW_MS)));
    assert!(node.shutdown(TIMEOUT).await.is_clean());
}

#[tokio::test(start_paused = true)]
async fn a_join_resolves_its_names_in_each_round_and_reports_the_answers() {
    let (net, authority) = (MemoryNet::new(), authority());
    let mut resolver = MockResolver::new();
    resolver.expect_resolve().withf(|name| name == "db:1").times(1).returning(|_| Err("no such host".into()));
    let node = start(&net, &authority, "a", resolver);
    let seed: JoinSeed = "db:1".parse().unwrap();
    let JoinError::AllFailed { report } = node.join([seed]).await.unwrap_err() else { panic!("not a failed join") };
    assert_eq!(report.seeds.len(), 1);
    assert!(format!("{report:?}").contains("the name cannot be resolved: no such host"), "{report:?}");
    node.shutdown(TIMEOUT).await;
}

/// The names that a discovery returns are resolved and used as seeds. A known member is not dialled again for that.
#[tokio::test(start_paused = true)]
async fn discovered_names_are_resolved_and_used_as_seeds() {
    let (net, authority) = (MemoryNet::new(), authority());
    let first = start(&net, &authority, "a", MockResolver::new());
    let addr = first.local_addr();
    let mut resolver = MockResolver::new();
    resolver.expect_resolve().withf(|name| name == "a.internal:1").returning(move |_| Ok(vec![addr]));
    let discovery = discovery_of("a.internal:1");
    let credentials = credentials(&authority, "b");
    let transport = Arc::new(net.transport(&credentials));
    let builder = Cluster::builder(credentials, Profile::Local).discover(discovery);
    let second = builder.start_on(host(transport, resolver)).unwrap();
    until("a joined", || second.member("a").is_some()).await;
    until("b joined", || first.member("b").is_some()).await;
    let status = second.health().await.discoveries.pop().expect("it has one");
    assert_eq!((status.what.as_str(), status.found, status.strangers, status.last_error), ("a mock", 1, 1, None));
    tokio::time::sleep(Duration::from_secs(60)).await;
    let status = second.health().await.discoveries.pop().expect("it has one");
    assert!(status.answers >= 2 && status.strangers == 0, "{status:?}");
    for node in [first, second] {
        assert!(node.shutdown(TIMEOUT).await.is_clean());
    }
}

/// A discovery that gives one name every 30 s, as `--discover dns:` does.
fn discovery_of(name: &'static str) -> MockDiscovery {
    let mut discovery = MockDiscovery::new();
    discovery.expect_describe().return_const("a mock".to_owned());
    discovery.expect_period().return_const(Duration::from_secs(30));
    discovery.expect_take_left_out().return_const(0_usize);
    discovery.expect_find().returning(move || Ok(vec![name.parse().unwrap()]));
    discovery
}

#[tokio::test(start_paused = true)]
async fn a_new_node_joins_within_seconds_of_its_names_first_answer() {
    for seconds in [20, 30, 40, 50] {
        let (net, authority) = (MemoryNet::new(), authority());
        let first = start(&net, &authority, "a", MockResolver::new());
        let (addr, answers_at) = (first.local_addr(), Instant::now() + Duration::from_secs(seconds));
        let mut resolver = MockResolver::new();
        let answer = move || if Instant::now() < answers_at { Err("no such host".into()) } else { Ok(vec![addr]) };
        resolver.expect_resolve().returning(move |_| answer());
        let credentials = credentials(&authority, "b");
        let transport = Arc::new(net.transport(&credentials));
        let builder = Cluster::builder(credentials, Profile::Local).discover(discovery_of("db:1"));
        let second = builder.start_on(host(transport, resolver)).unwrap();
        tokio::time::sleep_until(answers_at).await;
        until("a joined", || second.member("a").is_some()).await;
        let delay = answers_at.elapsed();
        assert!(delay < Duration::from_secs(4), "{delay:?} after a first answer at {seconds} s");
    }
}

/// `--discover dns:` and `DnsDiscovery` resolve their names themselves, so it is the discovery that fails.
#[tokio::test(start_paused = true)]
async fn a_discovery_that_does_not_know_its_name_is_asked_every_few_seconds() {
    for reason in [
        "failed to lookup address information: Name or service not known",
        "failed to lookup address information: Name does not resolve",
        "there is no name db",
    ] {
        let mut discovery = MockDiscovery::new();
        discovery.expect_describe().return_const("a mock".to_owned());
        discovery.expect_period().return_const(Duration::from_secs(30));
        let error = DiscoveryError::Unavailable { what: "db".into(), reason: reason.into() };
        discovery.expect_find().returning(move || Err(error.clone()));
        let credentials = credentials(&authority(), "a");
        let transport = Arc::new(MemoryNet::new().transport(&credentials));
        let builder = Cluster::builder(credentials, Profile::Local).discover(discovery);
        let node = builder.start_on(host(transport, MockResolver::new())).unwrap();
        tokio::time::sleep(Duration::from_secs(60)).await;
        let health = node.health().await;
        assert!(health.discoveries[0].failures >= 20, "{reason}: {:?}", health.discoveries);
        assert!(health.to_string().contains("cached"), "{health}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_that_never_resolves_is_asked_for_less_often_after_two_minutes() {
    let (net, authority) = (MemoryNet::new(), authority());
    let queries = Arc::new(AtomicU64::new(0));
    let (counted, mut resolver) = (Arc::clone(&queries), MockResolver::new());
    resolver.expect_resolve().returning(move |_| {
        counted.fetch_add(1, Ordering::Relaxed);
        Err("no such host".into())
    });
    let credentials = credentials(&authority, "a");
    let transport = Arc::new(net.transport(&credentials));
    let builder = Cluster::builder(credentials, Profile::Local).discover(discovery_of("db:1"));
    let _node = builder.start_on(host(transport, resolver)).unwrap();
    tokio::time::sleep(Duration::from_secs(240)).await;
    let before = queries.load(Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(150)).await;
    // The pauses are between half of the period of 30 s and all of it.
    let later = queries.load(Ordering::Relaxed) - before;
    assert!((4..=11).contains(&later), "{later} queries in 150 s");
}

#[tokio::test(start_paused = true)]
async fn health_says_that_the_absence_of_a_name_may_be_cached() {
    let (net, authority) = (MemoryNet::new(), authority());
    let mut resolver = MockResolver::new();
    resolver.expect_resolve().returning(|_| Err("no such host".into()));
    let credentials = credentials(&authority, "a");
    let transport = Arc::new(net.transport(&credentials));
    let builder = Cluster::builder(credentials, Profile::Local).seeds(["seed:1"]).discover(discovery_of("db:1"));
    let node = builder.start_on(host(transport, resolver)).unwrap();
    for name in ["seed:1", "db:1"] {
        let problem = async || node.health().await.problems().into_iter().find(|text| text.contains(name));
        let text = wait::until(TIMEOUT, Duration::from_millis(10), async || problem().await.ok_or(name)).await;
        assert!(text.contains("cached"), "{text}");
    }
}

/// A name server often starts together with its clients, so it is asked as often as for a new name.
#[tokio::test(start_paused = true)]
async fn health_blames_a_dead_name_server_and_no_cache() {
    // The words of glibc and of musl, for a server that is silent and for one that reports a failure.
    for reason in [
        "Temporary failure in name resolution",
        "Try again",
        "Non-recoverable failure in name resolution",
        "Non-recoverable error",
    ] {
        let mut resolver = MockResolver::new();
        resolver.expect_resolve().returning(move |_| Err(format!("failed to lookup address information: {reason}")));
        let credentials = credentials(&authority(), "a");
        let transport = Arc::new(MemoryNet::new().transport(&credentials));
        let builder = Cluster::builder(credentials, Profile::Local).seeds(["seed:1"]).discover(discovery_of("db:1"));
        let node = builder.start_on(host(transport, resolver)).unwrap();
        let asked_often = async || ensure(node.health().await.discoveries[0].answers >= 20, reason);
        wait::until(TIMEOUT, Duration::from_millis(100), asked_often).await;
        let problems = node.health().await.problems();
        for name in ["seed:1", "db:1"] {
            let text = problems.iter().find(|text| text.contains(name)).expect(name);
            assert!(text.contains("the name server does not answer"), "{text}");
            assert!(!text.contains("cached") && !text.contains("check its name"), "{text}");
        }
    }
}

/// An answer that is too long is truncated. The names that are not resolved are counted, and so are those that the
/// discovery itself left out.
#[tokio::test(start_paused = true)]
async fn discovery_results_over_the_limit_are_counted() {
    let (net, authority) = (MemoryNet::new(), authority());
    let mut resolver = MockResolver::new();
    resolver.expect_resolve().times(256).returning(|_| Ok(Vec::new()));
    let mut discovery = MockDiscovery::new();
    discovery.expect_describe().return_const("a mock".to_owned());
    discovery.expect_period().return_const(Duration::from_secs(3_600));
    let names: Vec<JoinSeed> = (0..300).map(|n| format!("n{n}.internal:1").parse().unwrap()).collect();
    discovery.expect_find().returning(move || Ok(names.clone()));
    discovery.expect_take_left_out().times(1).return_const(7_usize);
    let credentials = credentials(&authority, "a");
    let transport = Arc::new(net.transport(&credentials));
    let builder = Cluster::builder(credentials, Profile::Local).discover(discovery);
    let node = builder.start_on(host(transport, resolver)).unwrap();
    tokio::time::sleep(Duration::from_millis(300)).await;
    let left_out = node.metrics().await.value("cluster_limits_reached_total", "discovery");
    assert_eq!(left_out, Some(f64::from(300 - 256 + 7)));
    assert!(node.shutdown(TIMEOUT).await.is_clean());
}

/// A node that is alone asks again after a second, then at growing intervals, but never less often than configured.
/// Errors are reported and counted.
#[tokio::test(start_paused = true)]
async fn a_discovery_that_fails_is_asked_again_and_again() {
    let (net, authority) = (MemoryNet::new(), authority());
    let asked = Arc::new(std::sync::Mutex::new(Vec::new()));
    let mut discovery = MockDiscovery::new();
    discovery.expect_describe().return_const("a mock".to_owned());
    discovery.expect_period().return_const(Duration::from_secs(8));
    let times = Arc::clone(&asked);
    discovery.expect_find().returning(move || {
        times.lock().unwrap().push(Instant::now());
        Err(DiscoveryError::Unavailable { what: "a mock".into(), reason: "it sleeps".into() })
    });
    let credentials = credentials(&authority, "a");
    let transport = Arc::new(net.transport(&credentials));
    let builder = Cluster::builder(credentials, Profile::Local).discover(discovery);
    let node = builder.start_on(host(transport, MockResolver::new())).unwrap();
    until("seven questions", || asked.lock().unwrap().len() >= 7).await;
    let waits: Vec<u128> = asked.lock().unwrap().windows(2).map(|pair| (pair[1] - pair[0]).as_millis()).collect();
    assert!((500..=1_001).contains(&waits[0]) && (1_000..=2_001).contains(&waits[1]), "{waits:?}");
    assert!(waits[3..].iter().all(|wait| (4_000..=8_001).contains(wait)), "{waits:?}");
    let health = node.health().await;
    assert!(health.joining && !health.is_ready(), "nobody has said yet whether there is a cluster");
    assert!(health.to_string().contains("discovery is failing: a mock: it sleeps"), "{health}");
    let failures = node.metrics().await.value("cluster_discovery_failures_total", "a mock");
    assert!(failures >= Some(7.0), "{failures:?}");
    assert!(node.shutdown(TIMEOUT).await.is_clean(), "it is not waited for");
    let asked_then = asked.lock().unwrap().len();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(asked.lock().unwrap().len(), asked_then, "a node that has stopped asks nobody");
}

/// A transport at this address without incoming connections.
fn silent(addr: SocketAddr) -> MockTransport {
    let mut transport = MockTransport::new();
    transport.expect_links().returning(|| None);
    transport.expect_local_addr().return_const(addr);
    transport.expect_accept().returning(|| None);
    transport.expect_send_refused().return_const(addr);
    transport.expect_revoke().return_const(());
    transport.expect_drops().return_const(TransportDrops::default());
    transport
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_closes_its_transport_once_and_reports_each_phase() {
    let authority = authority();
    let addr = SocketAddr::from(([127, 0, 0, 1], 1));
    let mut transport = silent(addr);
    transport.expect_close().withf(|code| *code == CloseCode::SHUTDOWN).times(1).return_const(());
    transport.expect_wait_idle().times(1).return_const(());
    transport.expect_release().times(1).return_const(());
    let builder = Cluster::builder(credentials(&authority, "a"), Profile::Local);
    let node = builder.start_on(host(Arc::new(transport), MockResolver::new())).unwrap();
    let report = node.shutdown(TIMEOUT).await;
    assert!(report.is_clean(), "{report}");
    assert_eq!(report.phases.iter().map(|phase| phase.phase).collect::<Vec<_>>(), Phase::ALL);
    assert_eq!(report.phases[0].acks, Some((0, 0)), "nobody was there to be told");
    assert_eq!(node.shutdown(TIMEOUT).await, report, "the second call does nothing");
    assert!(!node.health().await.is_live() && node.health().await.leaving);
}

/// No spawned task ever runs, as on a machine that hangs. Each phase of the shutdown ends at its limit, and so does the
/// whole.
#[tokio::test(start_paused = true)]
async fn a_shutdown_of_a_node_that_does_not_turn_ends_at_its_limits() {
    let (net, authority) = (MemoryNet::new(), authority());
    let held = Arc::new(std::sync::Mutex::new(Vec::new()));
    let mut spawner = MockSpawner::new();
    let hold = Arc::clone(&held);
    spawner.expect_spawn().returning(move |task| hold.lock().unwrap().push(task));
    let credentials = credentials(&authority, "a");
    let transport = Arc::new(net.transport(&credentials));
    let host = Host { spawner: Arc::new(spawner), ..host(transport, MockResolver::new()) };
    let node = Cluster::builder(credentials, Profile::Local).start_on(host).unwrap();
    let health = node.health().await;
    assert!(!health.loop_answers && !health.is_live(), "it does not answer, and that is said: {health}");
    let began = Instant::now();
    let report = node.shutdown(TIMEOUT).await;
    assert!(began.elapsed() <= TIMEOUT + Duration::from_millis(600), "{report}");
    let cut: Vec<Phase> = report.phases.iter().filter(|phase| !phase.ok).map(|phase| phase.phase).collect();
    assert_eq!(cut, [Phase::Leave, Phase::Gossip, Phase::Connections], "{report}");
    // Handlers get what the phases before have left, and closing gets its 0.6 s.
    let left = u64::try_from(TIMEOUT.as_millis()).unwrap() - 5_100 - 750 + 600;
    let limits = [5_100, 750, 0, left, 0, 0].map(Duration::from_millis);
    for (phase, limit) in report.phases.iter().zip(limits) {
        assert!(phase.took <= limit, "{report}");
    }
    let error = report.into_result().unwrap_err().to_string();
    assert!(error.starts_with("the shutdown was cut short in: leave (after 5"), "{error}");
}

/// As after a panic on the thread that runs the loop: a process that waits for its node to stop is told, so it can exit
/// as well.
#[tokio::test(start_paused = true)]
async fn a_node_whose_loop_is_gone_has_stopped() {
    let (net, authority) = (MemoryNet::new(), authority());
    let held = Arc::new(std::sync::Mutex::new(Vec::new()));
    let mut spawner = MockSpawner::new();
    let hold = Arc::clone(&held);
    spawner.expect_spawn().returning(move |task| hold.lock().unwrap().push(task));
    let credentials = credentials(&authority, "a");
    let transport = Arc::new(net.transport(&credentials));
    let host = Host { spawner: Arc::new(spawner), ..host(transport, MockResolver::new()) };
    let node = Cluster::builder(credentials, Profile::Local).start_on(host).unwrap();
    let still_there = tokio::time::timeout(TIMEOUT, node.stopped()).await;
    assert!(still_there.is_err(), "it is there, if it does not turn");
    held.lock().unwrap().clear();
    tokio::time::timeout(TIMEOUT, node.stopped()).await.expect("told");
}

/// An address that others cannot dial is rejected before any task runs, and the transport is released.
#[tokio::test(start_paused = true)]
async fn an_address_that_cannot_be_advertised_starts_nothing() {
    let authority = authority();
    let mut transport = silent(SocketAddr::from(([0, 0, 0, 0], 1)));
    transport.expect_release().times(1).return_const(());
    let mut spawner = MockSpawner::new();
    spawner.expect_spawn().never();
    let host = Host { spawner: Arc::new(spawner), ..host(Arc::new(transport), MockResolver::new()) };
    let error = Cluster::builder(credentials(&authority, "a"), Profile::Local).start_on(host).unwrap_err();
    assert!(error.to_string().starts_with("0.0.0.0:1 cannot be dialled by others"), "{error}");
}

/// Every task of a node runs on its host's spawner, and ends with the node.
#[tokio::test(start_paused = true)]
async fn every_task_of_a_node_is_its_hosts_and_ends() {
    let (net, authority) = (MemoryNet::new(), authority());
    let running = Arc::new(AtomicU64::new(0));
    let (begun, inner) = (Arc::clone(&running), RuntimeSpawner::current());
    let mut spawner = MockSpawner::new();
    spawner.expect_spawn().returning(move |task| {
        begun.fetch_add(1, Ordering::Relaxed);
        let ended = Arc::clone(&begun);
        inner.spawn(Box::pin(async move {
            task.await;
            ended.fetch_sub(1, Ordering::Relaxed);
        }));
    });
    let credentials = credentials(&authority, "a");
    let transport = Arc::new(net.transport(&credentials));
    let other = start(&net, &authority, "b", MockResolver::new());
    let host = Host { spawner: Arc::new(spawner), ..host(transport, MockResolver::new()) };
    let node = Cluster::builder(credentials, Profile::Local).start_on(host).unwrap();
    node.join([other.local_addr()]).await.unwrap();
    assert!(running.load(Ordering::Relaxed) > 2);
    assert!(node.shutdown(TIMEOUT).await.is_clean());
    until("every task has ended", || running.load(Ordering::Relaxed) == 0).await;
    other.shutdown(TIMEOUT).await;
}
