//! The faults of a `TestNet`, and its random seed.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_manager::{Channel, Cluster, ConnectionConfig, Message, Router, State, message_fn, request_fn};
use cluster_testkit::TestNet;
use cluster_testkit::net::{Group, Latency, LinkModel};
use cluster_testkit::scenario::PathFault;
use tokio::time::{Instant, sleep, timeout};

const S: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);
const ECHO: Channel = Channel(1);
const WORK: Channel = Channel(2);

type Fault = fn(&TestNet, &str);

fn member(net: &TestNet, name: &str) -> Cluster {
    let router = Router::builder()
        .on_request(ECHO, request_fn(|_, body| async { Ok(body) }))
        .open_to_clients(ECHO)
        .build()
        .unwrap();
    net.start(name, |node| node.router(router).seeds(["a"]).state("state")).unwrap()
}

async fn three(net: &TestNet) -> [Cluster; 3] {
    let nodes = ["a", "b", "c"].map(|name| member(net, name));
    sleep(3 * S).await;
    nodes
}

async fn answers(from: &Cluster, to: &Cluster) -> bool {
    from.request(to.node(), ECHO, "", S).await.is_ok()
}

/// Counts every 100 ms, for ever.
async fn count(counter: Arc<AtomicUsize>) {
    loop {
        counter.fetch_add(1, Ordering::Relaxed);
        sleep(100 * MS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_one_way_cut_leaves_the_other_direction_open_until_it_is_healed() {
    let net = TestNet::new();
    let [a, b, c] = three(&net).await;
    assert!(answers(&b, &a).await);
    let handled = |node: &Cluster| node.router().stats().requests;
    net.cut_one_way(&["a"], &["b"]);
    assert!(!answers(&a, &b).await && !answers(&b, &a).await);
    assert_eq!((handled(&a), handled(&b)), (2, 0), "only the request to a has arrived");
    assert!(answers(&a, &c).await);
    net.heal();
    sleep(5 * S).await;
    assert!(answers(&a, &b).await);
}

#[tokio::test(start_paused = true)]
async fn an_isolated_node_is_cut_off_from_later_nodes_and_clients_too() {
    let net = TestNet::new();
    let [a, b, c] = three(&net).await;
    net.isolate("c");
    let d = net.start("d", |node| node.seeds(["c"])).unwrap();
    let client = net.client("app", ConnectionConfig::new(["c:7946"])).await.unwrap();
    assert!(client.get_connection().await.is_err());
    assert!(answers(&a, &b).await && !answers(&a, &c).await && !answers(&c, &a).await);
    assert_eq!(d.members().len(), 1);
    net.heal();
    assert_eq!(timeout(60 * S, a.wait_for(4)).await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn a_path_is_slow_or_clogged_until_it_is_healed() {
    let net = TestNet::new();
    let [a, b, _c] = three(&net).await;
    assert!(answers(&a, &b).await);
    let slow = PathFault::Like(LinkModel::lan().with_latency(Latency::Constant(300 * MS)));
    for (fault, took) in [(slow, 300..310), (PathFault::Hold, 500..510)] {
        net.fault(&["a"], &["b"], &fault);
        let began = Instant::now();
        let asked = async { answers(&a, &b).await.then(|| began.elapsed().as_millis()) };
        let (answered, ()) = tokio::join!(asked, async {
            sleep(500 * MS).await;
            net.heal();
        });
        assert!(answered.is_some_and(|ms| took.contains(&ms)), "{fault:?}: {answered:?}");
        sleep(S).await;
    }
}

#[tokio::test(start_paused = true)]
async fn heal_ends_the_faults_by_name_and_the_network_ends_all() {
    let net = TestNet::new();
    let _nodes = ["a", "b"].map(|name| member(&net, name));
    let open = || [net.net().is_open(0, 1), net.net().is_open(1, 0)];
    net.cut_one_way(&["a"], &["b"]);
    net.net().cut_one_way(Group::of([1]), Group::of([0])).keep();
    assert_eq!(open(), [false, false]);
    net.heal();
    assert_eq!(open(), [true, false]);
    net.isolate("a");
    net.net().heal();
    assert_eq!(open(), [true, true]);
}

#[tokio::test(start_paused = true)]
async fn a_crash_is_known_at_once_and_a_silent_machine_after_the_failure_timeout() {
    let faults: [(Fault, _); 2] = [(TestNet::crash, Duration::ZERO..100 * MS), (TestNet::power_off, 5 * S..8 * S)];
    for (fault, known_within) in faults {
        let net = TestNet::new();
        let [a, _b, c] = three(&net).await;
        let mut handles = vec![c];
        // The second round shows that the machine has returned whole.
        for _ in 0..2 {
            let began = Instant::now();
            fault(&net, "c");
            net.heal();
            net.net().heal();
            assert_eq!(timeout(60 * S, a.wait_until(|members| members.len() == 2)).await, Ok(true));
            assert!(known_within.contains(&began.elapsed()), "{:?}", began.elapsed());
            assert_eq!(a.member("c").unwrap().state, State::Failed);
            let c = member(&net, "c");
            assert_eq!(c.membership().remembered().len(), 2);
            sleep(5 * S).await;
            assert!(answers(&a, &c).await);
            handles.push(c);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_handlers_and_tasks_of_a_crashed_node_do_nothing_more() {
    let replace: Fault = |net, name| drop(member(net, name));
    for (fault, goes_on) in
        [(TestNet::crash as Fault, false), (TestNet::power_off, false), (replace, false), (TestNet::kill, true)]
    {
        let net = TestNet::new();
        let [a, b, _c] = three(&net).await;
        let counters: [Arc<AtomicUsize>; 3] = Default::default();
        let [of_request, of_message, of_task] = counters.clone();
        let on_request = request_fn(move |_, body| {
            let counting = count(Arc::clone(&of_request));
            async move {
                counting.await;
                Ok(body)
            }
        });
        let on_message = message_fn(move |_, _| {
            let counting = count(Arc::clone(&of_message));
            async move {
                counting.await;
                Ok(())
            }
        });
        b.router().on_request(WORK, on_request).unwrap();
        b.router().on_message(WORK, on_message).unwrap();
        b.spawner().spawn(Box::pin(count(of_task)));
        let _ticket = a.send(b.node(), Message::new(WORK, "")).await.unwrap();
        let counts = || counters.each_ref().map(|counter| counter.load(Ordering::Relaxed));
        let (_answer, ()) = tokio::join!(a.request(b.node(), WORK, "", 5 * S), async {
            sleep(S).await;
            let before = counts();
            assert!(!before.contains(&0), "{before:?}");
            fault(&net, "b");
            sleep(S).await;
            let has_counted: [bool; 3] = std::array::from_fn(|n| counts()[n] > before[n]);
            assert_eq!(has_counted, [goes_on; 3]);
        });
        timeout(2 * S, b.shutdown(S)).await.expect("the handle does not hang");
    }
}

#[tokio::test(start_paused = true)]
async fn a_crashed_client_sends_nothing_more() {
    let net = TestNet::new();
    let a = member(&net, "a");
    let client = net.client("app", ConnectionConfig::new(["a:7946"])).await.unwrap();
    let connection = client.get_connection().await.unwrap();
    connection.request(ECHO, "", S).await.unwrap();
    net.crash("app");
    assert!(timeout(2 * S, connection.request(ECHO, "", S)).await.expect("it ends").is_err());
    assert_eq!(a.router().stats().requests, 1);
}

#[tokio::test(start_paused = true)]
async fn a_fault_that_cannot_happen_panics() {
    let net = TestNet::new();
    let _nodes = ["a", "b"].map(|name| member(&net, name));
    let words = |fault: Fault, name| {
        *catch_unwind(AssertUnwindSafe(|| fault(&net, name))).unwrap_err().downcast::<String>().unwrap()
    };
    let faults: [Fault; 7] = [
        TestNet::kill,
        TestNet::crash,
        TestNet::power_off,
        TestNet::isolate,
        |net, name| net.partition(&[], &[name]),
        |net, name| net.cut_one_way(&["a"], &["b", name]),
        |net, name| net.fault(&[name], &["a"], &PathFault::Hold),
    ];
    for fault in faults {
        assert!(words(fault, "x").starts_with("no node named x was started"));
    }
    net.crash("b");
    assert!(words(TestNet::crash, "b").contains("it is not running"));
    net.power_off("b");
    assert!(words(TestNet::power_off, "b").contains("it is off"));
}

#[test]
fn the_seed_decides_the_losses_and_the_nodes_choices() {
    let run = |net: fn() -> TestNet| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let net = net();
            net.net().set_model(LinkModel::lan().with_loss(0.1));
            let [a, ..] = &three(&net).await;
            (a.life(), net.net().stats())
        })
    };
    let [first, again, other] = [|| TestNet::with_seed(1), || TestNet::with_seed(1), || TestNet::with_seed(2)].map(run);
    assert_eq!(first, again);
    assert!(first.0 != other.0 && first.1 != other.1);
    assert_eq!(run(TestNet::new), run(|| TestNet::with_seed(0)));
}
