//! Simulated nodes look for failed members as real ones do: with a short question, and a dial only if it is answered.

use std::time::Duration;

use cluster_manager::State;
use cluster_testkit::{StackConfig, StackWorld, TestNet};
use tokio::time::sleep;

const S: Duration = Duration::from_secs(1);
const SPAN: Duration = Duration::from_secs(60);

/// An attempt is two packets of 16 bytes, each with 28 bytes of headers.
const ATTEMPT_BYTES: u64 = 2 * (16 + 28);

/// An attempt waits 2 s for an answer, and the backoff is between 1.5 and 3 s.
const APART_MIN: Duration = Duration::from_millis(3_500);
const APART_MAX: Duration = Duration::from_secs(5);

fn attempts(apart: Duration) -> u64 {
    (SPAN.as_millis() / apart.as_millis()) as u64
}

/// The bytes that all nodes send within [`SPAN`], and the packets that go where no process is.
async fn traffic(net: &TestNet) -> (u64, u64) {
    let before = net.net().stats();
    sleep(SPAN).await;
    let after = net.net().stats();
    (after.sent_bytes - before.sent_bytes, after.astray - before.astray)
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_failed_member_costs_each_observer_two_short_packets_every_few_seconds() {
    const FAILED: u64 = 20;
    let net = TestNet::new();
    let survivors = ["a", "b", "c"].map(|name| net.start(name, |node| node.seeds(["a"])).unwrap());
    sleep(10 * S).await;
    let (at_rest, _) = traffic(&net).await;
    for n in 0..FAILED {
        let name = format!("failed-{n}");
        let _node = net.start(&name, |node| node.seeds(["a"])).unwrap();
        sleep(S).await;
        net.kill(&name);
    }
    sleep(SPAN).await;
    for survivor in &survivors {
        assert_eq!(survivor.health().await.lost as u64, FAILED);
    }
    let (bytes, astray) = traffic(&net).await;
    let pairs = survivors.len() as u64 * FAILED;
    assert!(bytes <= at_rest + pairs * attempts(APART_MIN) * ATTEMPT_BYTES, "{bytes} B, and {at_rest} B at rest");
    // A node makes at most four attempts a second in all, which is one every 5 s for each of twenty.
    assert!(astray >= pairs * 2 * (attempts(APART_MAX) - 1), "only {astray} packets look for them");
}

#[test]
fn nodes_of_a_later_version_ask_first_too() {
    let mut world = StackWorld::new(StackConfig { later: [0].into(), ..StackConfig::default() }, 1);
    world.start_cluster(3);
    world.run_for(5 * S);
    world.crash(2);
    world.run_for(SPAN);
    assert_eq!([0, 1].map(|i| world.state(i, 2)), [Some(State::Failed); 2]);
    let before = world.packets().astray;
    world.run_for(SPAN);
    let astray = world.packets().astray - before;
    assert!(astray <= 2 * 2 * (attempts(APART_MIN) + 1), "{astray} packets");
}

/// Neither side has the other as a seed any more, so only the questions can join them.
#[test]
fn a_partition_heals_although_a_nat_has_forgotten_the_flows_meanwhile() {
    let mut world = StackWorld::new(StackConfig::default(), 1);
    world.start_cluster(3);
    world.run_for(5 * S);
    world.leave(0);
    world.run_for(5 * S);
    world.partition(&[1], &[2]);
    world.run_for(30 * S);
    assert_eq!([world.state(1, 2), world.state(2, 1)], [Some(State::Failed); 2]);
    world.forget_flows(1);
    world.heal();
    assert!(world.run_until(APART_MAX + S, StackWorld::is_converged).is_some());
}
