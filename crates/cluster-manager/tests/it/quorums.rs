//! Quorum calls, on a simulated network and through a mock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use cluster_manager::calls::{OtherOutcomes, QuorumCaller};
use cluster_manager::cluster::traits::MockMessenger;
use cluster_manager::pool::transport::RuntimeSpawner;
use cluster_manager::types::internal::sync::Mutex;
use cluster_manager::{
    Channel, Cluster, Fate, HandlerError, Life, MessageError, NodeId, OrderKey, Reply, Request, Router, TypedRequest,
};
use cluster_testkit::TestNet;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::member_list::{S, until};

const MS: Duration = Duration::from_millis(1);

/// The reply is the number that was written.
#[derive(Serialize, Deserialize)]
struct Put(u32, String);

impl TypedRequest for Put {
    const CHANNEL: Channel = Channel(1);
    type Reply = u32;
}

fn put(number: u32) -> Put {
    Put(number, String::new())
}

#[derive(Default)]
struct Replica {
    /// How long a write takes. `None` if writes fail.
    delay: Mutex<Option<Duration>>,
    written: Mutex<Vec<u32>>,
    running: Arc<()>,
}

struct Rig {
    net: TestNet,
    nodes: [Cluster; 3],
    names: [NodeId; 3],
    replicas: [Arc<Replica>; 3],
}

async fn rig(delays: [Option<Duration>; 3]) -> Rig {
    let net = TestNet::new();
    let replicas = delays.map(|delay| Arc::new(Replica { delay: Mutex::new(delay), ..Replica::default() }));
    let nodes = [0, 1, 2].map(|index| {
        let replica = Arc::clone(&replicas[index]);
        let write = move |_, Put(number, _)| {
            let replica = Arc::clone(&replica);
            async move {
                let (_running, delay) = (Arc::clone(&replica.running), *replica.delay.lock());
                sleep(delay.ok_or(HandlerError::failed("the disk is full"))?).await;
                replica.written.lock().push(number);
                Ok(number)
            }
        };
        let router = Router::builder().answer(write).build().unwrap();
        net.start(["a", "b", "c"][index], |node| node.router(router).seeds(["a"])).unwrap()
    });
    until(&nodes[0], |live| live.len() == 3).await;
    let names = nodes.each_ref().map(|node| node.node().clone());
    Rig { net, nodes, names, replicas }
}

fn names<T>(replies: &[(NodeId, T)]) -> String {
    replies.iter().map(|(node, _)| node.as_str()).collect()
}

async fn failed<T>(mut others: OtherOutcomes<T>) -> String {
    let mut failed = String::new();
    while let Some((node, outcome)) = others.next().await {
        failed.extend(outcome.is_err().then_some(node.as_str()));
    }
    failed
}

#[tokio::test(start_paused = true)]
async fn a_slow_replica_delays_no_call_and_gets_every_write_in_the_order_of_its_key() {
    let Rig { net: _net, nodes, names: all, replicas } = rig([Some(MS), Some(MS), Some(S)]).await;
    let caller = nodes[0].quorum_caller();
    for number in 0..100 {
        let (began, request) = (Instant::now(), Request::of(&put(number), 200 * S).unwrap());
        let quorum = caller.call(&all, 2, request.with_order_key(OrderKey::of("key"))).await.unwrap();
        assert!(began.elapsed() < S / 10 && names(&quorum.replies) == "ab");
    }
    sleep(101 * S).await;
    assert_eq!(*replicas[2].written.lock(), Vec::from_iter(0..100));
}

#[tokio::test(start_paused = true)]
async fn each_replica_outside_the_quorum_has_one_outcome() {
    for (delay, is_down, missed) in
        [(Some(S / 2), false, ""), (Some(2 * S), false, "c"), (None, false, "c"), (None, true, "c")]
    {
        let Rig { net, nodes, names: all, .. } = rig([Some(MS), Some(20 * MS), delay]).await;
        if is_down {
            net.crash("c");
            until(&nodes[0], |live| live.len() == 2).await;
        }
        let mut quorum = nodes[0].quorum_caller().ask(&all, 2, &put(7), S).await.unwrap();
        assert_eq!(quorum.replies, [(all[0].clone(), 7), (all[1].clone(), 7)]);
        let (node, outcome) = quorum.others.next().await.unwrap();
        assert_eq!((node.as_str(), outcome.ok()), ("c", missed.is_empty().then_some(7)));
        assert!(quorum.others.next().await.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_fails_as_soon_as_there_can_be_no_quorum_and_says_why() {
    let Rig { net: _net, nodes, names: all, replicas } = rig([Some(10 * S), None, None]).await;
    let (caller, began) = (nodes[0].quorum_caller(), Instant::now());
    let error = caller.ask(&all, 2, &put(1), 20 * S).await.unwrap_err();
    assert!(began.elapsed() < S);
    assert!(error.to_string().contains("c: the handler of c failed: the disk is full"), "{error}");
    assert_eq!(failed(error.others).await.len(), 2);
    assert_eq!(*replicas[0].written.lock(), [1]);

    let twice = caller.ask([&all[0], &all[0]], 2, &put(2), 20 * S).await.unwrap_err();
    assert_eq!(twice.to_string(), "no quorum: 2 good replies were needed, but there is only 1 replica to ask");
    let error: Box<dyn std::error::Error + Send + Sync> = Box::new(twice);
    drop(error);
    sleep(20 * S).await;
    assert_eq!(*replicas[0].written.lock(), [1], "nothing was sent");
}

#[tokio::test(start_paused = true)]
async fn a_hung_replica_holds_bounded_memory_and_is_used_again_when_it_recovers() {
    let Rig { net: _net, nodes, names: all, replicas } = rig([Some(MS), Some(MS), Some(1_000 * S)]).await;
    let long = Put(0, "x".repeat(1 << 20));
    let mut abandoned = 0;
    for _ in 0..40 {
        // The limit is the node's, not the handle's.
        let mut quorum = nodes[0].quorum_caller().ask([&all[0], &all[2]], 1, &long, 100 * S).await.unwrap();
        if let Ok(Some((_, Err(error)))) = timeout(MS, quorum.others.next()).await {
            assert!(matches!(error, MessageError::Abandoned { .. }) && error.fate() == Fate::MaybeDelivered);
            abandoned += 1;
        }
    }
    assert_eq!(abandoned, 40 - 31, "31 requests of 1 MiB and 4 KiB fit into 32 MiB");
    assert_eq!(nodes[0].metrics().await.value("cluster_limits_reached_total", "quorum_requests"), Some(9.0));
    // Even so, a quorum that needs the replica waits for it.
    *replicas[2].delay.lock() = Some(MS);
    assert_eq!(names(&nodes[0].quorum_caller().ask(&all, 3, &put(1), 200 * S).await.unwrap().replies).len(), 3);

    sleep(100 * S).await;
    let quorum = nodes[0].quorum_caller().ask([&all[0], &all[2]], 1, &long, 100 * S).await.unwrap();
    assert_eq!(failed(quorum.others).await, "");
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_gives_up_cancels_all_and_stragglers_do_not_keep_the_node_alive() {
    let Rig { net: _net, nodes, names: all, replicas } = rig([Some(MS), Some(50 * S), Some(50 * S)]).await;
    for node in &nodes {
        node.router().cancel_on_drop(Put::CHANNEL);
    }
    let caller = nodes[0].quorum_caller();
    timeout(S, caller.ask(&all, 2, &put(1), 100 * S)).await.unwrap_err();
    sleep(S).await;
    assert_eq!(replicas.each_ref().map(|replica| Arc::strong_count(&replica.running)), [1; 3]);

    let quorum = caller.ask(&all, 1, &put(2), 100 * S).await.unwrap();
    let [a, _b, _c] = nodes;
    let weak = a.downgrade();
    drop(a);
    assert!(weak.upgrade().is_none());
    assert_eq!(failed(quorum.others).await.len(), 2);
    assert!(caller.ask(&all, 1, &put(3), S).await.unwrap_err().to_string().contains("shutting down"));
}

#[tokio::test]
async fn only_good_replies_count_also_through_a_mock() {
    let all: [NodeId; 3] = ["a", "b", "c"].map(|name| name.parse().unwrap());
    let (mut messenger, calls) = (MockMessenger::new(), AtomicU32::new(0));
    let reply = move || Reply::of::<Put>(Life::new(1, 1), &calls.fetch_add(1, Relaxed));
    messenger.expect_call().times(3).returning(move |_, _| Ok(reply()?));
    let caller = QuorumCaller::new(Arc::new(messenger), Arc::new(RuntimeSpawner::current()));
    let mut quorum = caller.ask_counting(&all, 2, &put(0), S, |number| *number > 0).await.unwrap();
    assert_eq!(names(&quorum.replies), "bc");
    assert!(matches!(quorum.others.next().await, Some((node, Ok(0))) if node == all[0]));
}
