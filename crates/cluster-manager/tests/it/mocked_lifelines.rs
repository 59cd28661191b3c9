//! What a node asks the kernels of other machines, and how it handles their answers.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_failure::{LifelineEnd, PortProbe};
use cluster_lifeline::Keys;
use cluster_manager::{Cluster, Host, Profile, State};
use cluster_testkit::memory::MemoryNet;
use cluster_testkit::mocks::{MockLifelines, MockResolver};
use outside_tools::wait;
use tokio::time::Instant;

use crate::mocked_manager::{TIMEOUT, authority, credentials, host, until};

/// The lifelines that a node tried to hold: time, address and keys.
type Asked = Arc<Mutex<Vec<(Instant, SocketAddr, Keys)>>>;

/// Nodes "a" and "b", which know each other, with the given lifelines.
async fn two(a: MockLifelines, b: MockLifelines) -> [Cluster; 2] {
    let (net, authority) = (MemoryNet::new(), authority());
    let start = |name: &str, lifelines: MockLifelines| {
        let credentials = credentials(&authority, name);
        let transport = Arc::new(net.transport(&credentials));
        let host = Host { lifelines: Some(Arc::new(lifelines)), ..host(transport, MockResolver::new()) };
        Cluster::builder(credentials, Profile::Local).start_on(host).unwrap()
    };
    let nodes = [start("a", a), start("b", b)];
    nodes[1].join([nodes[0].local_addr()]).await.unwrap();
    until("they know each other", || nodes.iter().all(|node| node.members().len() == 2)).await;
    nodes
}

/// Lifelines that accept those of others but cannot hold any. Also returns the keys that are currently admitted.
fn kept_only() -> (MockLifelines, Arc<Mutex<Vec<Keys>>>) {
    let (mut lifelines, admitted) = (MockLifelines::new(), Arc::new(Mutex::new(Vec::new())));
    let (let_in, let_go) = (Arc::clone(&admitted), Arc::clone(&admitted));
    lifelines.expect_admit().returning(move |keys| let_in.lock().unwrap().push(keys.clone()));
    lifelines.expect_dismiss().returning(move |keys| let_go.lock().unwrap().retain(|known| known != keys));
    lifelines.expect_hold().returning(|_, _| Err("not here".to_owned()));
    lifelines.expect_port_probe().returning(|_| PortProbe::Taken);
    (lifelines, admitted)
}

/// A process that answers is alive, whatever its kernel is reported to say.
#[tokio::test(start_paused = true)]
async fn a_lifeline_that_ends_is_a_question_and_the_process_may_answer_it() {
    let (mut lifelines, held, port_probed) = (MockLifelines::new(), Asked::default(), Arc::new(Mutex::new(Vec::new())));
    lifelines.expect_admit().return_const(());
    lifelines.expect_dismiss().return_const(());
    let holds = Arc::clone(&held);
    lifelines.expect_hold().returning(move |addr, keys| {
        holds.lock().unwrap().push((Instant::now(), addr, keys.clone()));
        Ok(Box::pin(async {
            tokio::time::sleep(Duration::from_secs(5)).await;
            LifelineEnd::Closed
        }))
    });
    let port_probes = Arc::clone(&port_probed);
    lifelines.expect_port_probe().returning(move |addr| {
        port_probes.lock().unwrap().push(addr);
        PortProbe::Refused
    });
    let (others, admitted) = kept_only();
    let nodes = two(lifelines, others).await;
    let there = nodes[1].local_addr();
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!((nodes[0].health().await.lifelines, nodes[0].health().await.lifelines_missing), (1, 0));
    tokio::time::sleep(Duration::from_secs(26)).await;

    let (held, port_probed) = (held.lock().unwrap().clone(), port_probed.lock().unwrap().clone());
    assert!(held.len() >= 4, "it is held again after each end: {held:?}");
    assert!(held.iter().all(|(_, addr, keys)| *addr == there && admitted.lock().unwrap().contains(keys)));
    assert!(port_probed.len() >= 3 && port_probed.iter().all(|addr| *addr == there), "{port_probed:?}");
    assert_eq!(nodes[0].member("b").unwrap().state, State::Alive);
    assert_eq!(nodes[0].metrics().await.value("cluster_events_total", "suspected").unwrap_or_default(), 0.0);
    for node in nodes {
        assert!(node.shutdown(TIMEOUT).await.is_clean());
    }
    assert!(admitted.lock().unwrap().is_empty(), "nobody may hold one to a node that has ended");
}

#[tokio::test(start_paused = true)]
async fn health_names_the_one_member_that_tcp_does_not_reach() {
    let (net, authority) = (MemoryNet::new(), authority());
    let start = |name: &str, lifelines: MockLifelines| {
        let credentials = credentials(&authority, name);
        let transport = Arc::new(net.transport(&credentials));
        let host = Host { lifelines: Some(Arc::new(lifelines)), ..host(transport, MockResolver::new()) };
        Cluster::builder(credentials, Profile::Local).start_on(host).unwrap()
    };
    let (open, walled) = (start("open", kept_only().0), start("walled", kept_only().0));
    let (mut lifelines, blocked) = (MockLifelines::new(), Arc::new(Mutex::new(Some(walled.local_addr()))));
    lifelines.expect_admit().return_const(());
    lifelines.expect_dismiss().return_const(());
    let firewall = Arc::clone(&blocked);
    lifelines.expect_hold().returning(move |addr, _| match *firewall.lock().unwrap() == Some(addr) {
        true => Err("no way".to_owned()),
        false => Ok(Box::pin(std::future::pending())),
    });
    let node = start("a", lifelines);
    for other in [&open, &walled] {
        other.join([node.local_addr()]).await.unwrap();
    }
    let problems_at = async |counts| {
        let look = async || Some(node.health().await).filter(|h| (h.lifelines, h.lifelines_missing) == counts);
        wait::until(TIMEOUT, Duration::from_millis(100), async || look().await.ok_or("other counts")).await.problems()
    };
    let problems = problems_at((1, 1)).await;
    assert!(matches!(&problems[..], [one] if one.starts_with("TCP does not get through to walled:")), "{problems:?}");
    *blocked.lock().unwrap() = None;
    assert_eq!(problems_at((2, 0)).await, [""; 0]);
}

/// A firewall that blocks TCP only makes crash detection slower, and the node retries now and then.
#[tokio::test(start_paused = true)]
async fn a_lifeline_that_cannot_be_held_is_reported_and_retried_ever_more_rarely() {
    let (mut lifelines, held) = (MockLifelines::new(), Asked::default());
    lifelines.expect_admit().return_const(());
    lifelines.expect_dismiss().return_const(());
    let holds = Arc::clone(&held);
    lifelines.expect_hold().returning(move |addr, keys| {
        holds.lock().unwrap().push((Instant::now(), addr, keys.clone()));
        Err("no way".to_owned())
    });
    let nodes = two(lifelines, kept_only().0).await;
    tokio::time::sleep(Duration::from_secs(120)).await;
    let tries: Vec<Instant> = held.lock().unwrap().iter().map(|(at, ..)| *at).collect();
    let waits: Vec<u128> = tries.windows(2).map(|pair| (pair[1] - pair[0]).as_millis()).collect();
    // The nodes may replace their first link by a better one, and then the delays start again.
    let doubling = [10, 20, 40, 80, 160, 320, 640, 1_280, 2_560, 5_120, 10_240, 20_480, 30_000, 30_000];
    assert!(waits.ends_with(&doubling), "{waits:?}");
    let health = nodes[0].health().await;
    assert_eq!((health.lifelines, health.lifelines_missing), (0, 1));
    assert!(health.is_ready() && health.to_string().contains("no other member is reachable over TCP"), "{health}");
    assert!(health.to_string().contains("TCP does not get through to b"), "{health}");
    for node in nodes {
        assert!(node.shutdown(TIMEOUT).await.is_clean());
    }
}
