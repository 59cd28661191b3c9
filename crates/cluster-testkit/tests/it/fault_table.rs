//! The calls in the table of `docs/testing/faults.md` have the effects that it names.
//!
//! The other calls are in `asked_faults` (lost data and DNS), `simulation` (clocks), `test_net_faults` and `kills`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_manager::{Channel, Cluster, Host, Profile, Router, State, request_fn};
use cluster_pool::transport::LinkClass;
use cluster_pool::{PeerConfig, PoolConfig, Transport};
use cluster_testkit::net::{Latency, LinkModel};
use cluster_testkit::scenario::{DiskFault, PathFault};
use cluster_testkit::{Act, KillableNode, Paths, SimNode, Simulation, TestCluster, TestNet, Wire};
use cluster_types::internal::sync::Mutex;
use outside_tools::wait::bounded;
use tokio::time::{Instant, sleep, sleep_until};

type Error = Box<dyn std::error::Error + Send + Sync>;

const S: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);
const ECHO: Channel = Channel(1);

fn echo() -> Router {
    Router::builder().on_request(ECHO, request_fn(|_, body| async { Ok(body) })).build().unwrap()
}

/// What node 0 has found wrong at each of its looks.
type Seen = Mutex<Vec<Vec<&'static str>>>;

/// Node 1 counts. Node 0 looks for symptoms before, during and after a fault that lasts from 2 s to 4 s.
async fn look_for_symptoms(node: SimNode) -> Result<(), Error> {
    let booted = Instant::now();
    let cluster = node.start(node.builder().router(echo())).await?;
    let ticks = node.shared::<AtomicUsize>();
    if node.index() == 1 {
        loop {
            ticks.fetch_add(1, Ordering::Relaxed);
            node.sleep(10 * MS).await;
        }
    }
    let file = node.disk().open("file").await?;
    for second in [1, 3, 9] {
        sleep_until(booted + second * S).await;
        let (began, ticks_before) = (Instant::now(), ticks.load(Ordering::Relaxed));
        let is_answered = cluster.request(&node.names()[1], ECHO, "", 500 * MS).await.is_ok();
        let (is_written, is_read) = (file.append(b"+").await.is_ok(), file.read().await.is_ok());
        let is_slow = is_answered && began.elapsed() >= 100 * MS;
        node.sleep(20 * MS).await;
        let symptoms = [
            ("gone", node.peers().is_empty()),
            ("silent", !is_answered),
            ("idle", ticks.load(Ordering::Relaxed) == ticks_before),
            ("slow", is_slow),
            ("unwritable", !is_written),
            ("unreadable", !is_read),
        ];
        let found = symptoms.into_iter().filter(|(_, is_found)| *is_found).map(|(name, _)| name);
        node.shared::<Seen>().lock().push(found.collect());
    }
    Ok(())
}

#[test]
fn each_act_has_its_symptoms_until_it_is_ended() {
    let start = || Act::Start { node: 1, seeds: vec![0] };
    let split = || Act::Split(vec![0], vec![1]);
    let path = |fault| Act::Fault { id: 1, from: vec![1], to: vec![0], fault };
    let disk = |slow_by_ms, full| Act::Disk { node: 0, slow_by_ms, full };
    let disk_fault = |fault| Act::DiskFault { node: 0, fault };
    let slow = LinkModel::lan().with_latency(Latency::Constant(150 * MS));
    let rows: [(&[Act], &[Act], &[&str]); 15] = [
        (&[Act::Crash(1)], &[start()], &["gone", "silent", "idle"]),
        (&[split(), Act::Crash(1)], &[Act::Heal, start()], &["silent", "idle"]),
        (&[Act::Leave(1)], &[start()], &["gone", "silent", "idle"]),
        (&[Act::GoAway { node: 1, back_within_ms: 5_000 }], &[start()], &["gone", "silent", "idle"]),
        (&[Act::Pause(1)], &[Act::Resume(1)], &["silent", "idle"]),
        (&[Act::HalfStop(1)], &[Act::Resume(1)], &["silent", "idle"]),
        (&[Act::BlockApplication(1)], &[Act::Resume(1)], &["idle"]),
        (&[split()], &[Act::Heal], &["silent"]),
        (&[Act::Cut { from: vec![1], to: vec![0] }], &[Act::Heal], &["silent"]),
        (&[path(PathFault::Like(slow.clone()))], &[Act::Mend(1)], &["slow"]),
        (&[path(PathFault::Hold)], &[Act::Mend(1)], &["silent"]),
        (&[Act::Links(slow)], &[Act::Links(LinkModel::lan())], &["slow"]),
        (&[disk(100, false)], &[disk(0, false)], &["slow"]),
        (&[disk(0, true)], &[disk(0, false)], &["unwritable"]),
        (&[disk_fault(Some(DiskFault::ReadError))], &[disk_fault(None)], &["unreadable"]),
    ];
    let mut failures = Vec::new();
    for (fault, end, symptoms) in rows {
        let acts = fault.iter().map(|act| (2 * S, act)).chain(end.iter().map(|act| (4 * S, act)));
        let expected = [vec![], symptoms.to_vec(), vec![]];
        let simulation = acts
            .fold(Simulation::new(2), |simulation, (at, act)| simulation.at(at, act.clone()))
            .then_quiet(8 * S)
            .sharing(AtomicUsize::default)
            .sharing(Seen::default)
            .system(look_for_symptoms)
            .at_the_end("the symptoms", move |end| {
                let seen = end.shared::<Seen>().lock().clone();
                if seen == expected { Ok(()) } else { Err(format!("{seen:?}")) }
            });
        failures.extend(simulation.try_run().err().map(|failure| failure.to_string()));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Node 1 connects to node 0 before and after the acts at 2.5 s. Node 0 tells what has changed about the connection.
async fn compare_links(node: SimNode) -> Result<(), Error> {
    let booted = Instant::now();
    let cluster = node.start(node.builder().router(echo())).await?;
    let mut links = Vec::new();
    // A NAT uses its new mapping only if node 1 sends first, so the second request follows the acts at once.
    for at_ms in [1_000, 2_501] {
        sleep_until(booted + at_ms * MS).await;
        if node.index() == 1 {
            cluster.request(&node.names()[0], ECHO, "", S).await?;
        } else {
            node.sleep(S / 2).await;
            let link = cluster.links().of_class(LinkClass::Data).pop().ok_or("there is no connection")?;
            links.push((link.id(), link.remote_addr(), link.remote_fingerprint()));
        }
    }
    if let [before, after] = &links[..] {
        node.expose([before.0 != after.0, before.1 != after.1, before.2 != after.2]);
    }
    Ok(())
}

#[test]
fn acts_replace_a_connection_its_address_and_its_certificate() {
    let close = || Act::CloseLinks { node: 1, to: 0 };
    for (acts, changed) in [
        (vec![], [false, false, false]),
        (vec![close()], [true, false, false]),
        (vec![Act::Rebind(1)], [false, true, false]),
        (vec![Act::Rotate { node: 1, valid_s: 86_400 }, close()], [true, false, true]),
    ] {
        acts.into_iter()
            .fold(Simulation::new(2), |simulation, act| simulation.at(2_500 * MS, act))
            .then_quiet(6 * S)
            .system(compare_links)
            .finally("it has seen the change", move |node| {
                node.index() == 1 || node.exposed::<[bool; 3]>().as_deref() == Some(&changed)
            })
            .run();
    }
}

/// The faults that a node's own handle injects. `a` has both others as members.
async fn close_links_and_shut_down(a: &Cluster, b: &Cluster, c: &Cluster) {
    assert!(bounded(10 * S, "three members", a.wait_for(3)).await);
    let link = a.link(b.node()).await.unwrap();
    assert!(a.close_links(b.node()));
    assert_ne!(a.link(b.node()).await.unwrap().id(), link.id());
    drop(link);

    b.shutdown(5 * S).await;
    c.shutdown_to_restart(60 * S, 5 * S).await;
    assert!(bounded(10 * S, "both are gone", a.wait_until(|members| members.len() == 1)).await);
    assert_eq!(["b", "c"].map(|name| a.member(name).unwrap().state), [State::Left, State::Away]);
}

#[tokio::test(start_paused = true)]
async fn nodes_on_a_test_net_close_their_links_and_shut_down() {
    let net = TestNet::new();
    let [a, b, c] = ["a", "b", "c"].map(|name| net.start(name, |node| node.seeds(["a"])).unwrap());
    sleep(3 * S).await;
    close_links_and_shut_down(&a, &b, &c).await;
}

#[tokio::test]
async fn real_members_have_faulty_paths_close_their_links_and_shut_down() {
    let (paths, authority) = (Paths::new(), TestCluster::new(Wire::Loopback));
    let [a, b, c] = ["a", "b", "c"].map(|name| {
        let credentials = authority.credentials(name);
        let host = Host::system(Arc::new(paths.transport(&credentials))).unwrap();
        Cluster::builder(credentials, Profile::Lan).router(echo()).start_on(host).unwrap()
    });
    for node in [&b, &c] {
        node.join([a.local_addr()]).await.unwrap();
    }
    let (here, there) = (a.local_addr(), b.local_addr());
    let faults: [&dyn Fn(); 4] = [
        &|| paths.cut(here, there),
        &|| paths.cut_one_way(here, there),
        &|| paths.fault(here, there, &PathFault::Hold),
        &|| paths.fault(here, there, &PathFault::Like(LinkModel::lan().with_loss(1.0))),
    ];
    for fault in faults {
        fault();
        assert!(b.request(a.node(), ECHO, "", 50 * MS).await.is_err());
        paths.mend();
        b.request(a.node(), ECHO, "", 10 * S).await.unwrap();
    }
    close_links_and_shut_down(&a, &b, &c).await;
}

#[tokio::test]
#[should_panic(expected = "get no faults")]
async fn paths_refuse_to_hold_the_packets_of_a_node_that_does_not_send_through_them() {
    let (paths, mut cluster) = (Paths::new(), TestCluster::new(Wire::Loopback));
    let inside = paths.transport(&cluster.credentials("inside"));
    let outside = cluster.node("outside", Router::new(), PoolConfig::new());
    paths.fault(outside.addr, inside.local_addr(), &PathFault::Hold);
}

#[tokio::test]
async fn paths_cut_off_a_node_that_does_not_send_through_them() {
    let (paths, authority) = (Paths::new(), TestCluster::new(Wire::Loopback));
    let [inside, outside] = [("inside", &paths), ("outside", &Paths::new())].map(|(name, paths)| {
        let credentials = authority.credentials(name);
        let host = Host::system(Arc::new(paths.transport(&credentials))).unwrap();
        Cluster::builder(credentials, Profile::Lan).router(echo()).start_on(host).unwrap()
    });
    outside.join([inside.local_addr()]).await.unwrap();
    outside.request(inside.node(), ECHO, "", 10 * S).await.unwrap();
    paths.cut(inside.local_addr(), outside.local_addr());
    assert!(outside.request(inside.node(), ECHO, "", 100 * MS).await.is_err());
    assert_eq!(inside.router().stats().requests, 1);
    paths.mend();
    outside.request(inside.node(), ECHO, "", 10 * S).await.unwrap();
}

#[tokio::test]
async fn a_paused_test_node_answers_once_it_is_resumed() {
    let mut cluster = TestCluster::new(Wire::Loopback);
    let server = cluster.node("server", echo(), PoolConfig::new());
    let caller = cluster.node("caller", Router::new(), PoolConfig::new());
    let peer = caller.peer(&server, PeerConfig::new());
    peer.request(ECHO, "", 10 * S).await.unwrap();
    server.pause();
    assert!(peer.request(ECHO, "", 50 * MS).await.is_err());
    server.resume();
    peer.request(ECHO, "", 10 * S).await.unwrap();
}

#[tokio::test]
async fn a_killed_member_goes_silent() {
    let authority = Cluster::local_authority("test").unwrap();
    let start = |name| KillableNode::start(&authority, name, ([127, 0, 0, 1], 0).into(), |node| node.router(echo()));
    let (a, b) = (start("a"), start("b"));
    b.cluster().join([a.cluster().local_addr()]).await.unwrap();
    let name = a.cluster().node().clone();
    b.cluster().request(&name, ECHO, "", 10 * S).await.unwrap();
    a.kill();
    assert!(b.cluster().request(&name, ECHO, "", 50 * MS).await.is_err());
    assert_ne!(b.cluster().member("a").unwrap().state, State::Left);
}
