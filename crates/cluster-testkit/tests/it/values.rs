//! The values that a unit test makes are like those that a cluster hands out.

use std::time::Duration;

use cluster_manager::MemberInfo;
use cluster_pool::{Channel, Context, Headers, Message, PeerConfig, PoolConfig, Received, Router};
use cluster_testkit::{TestCluster, Wire};
use cluster_types::{NodeId, State};

const S: Duration = Duration::from_secs(1);

#[test]
fn a_member_is_alive_and_its_metadata_has_arrived() {
    let member = MemberInfo::new("a".parse().unwrap(), ([127, 0, 0, 1], 1).into());
    assert_eq!((member.state, member.metadata_arrived, member.metadata.len()), (State::Alive, true, 0));
}

#[tokio::test(start_paused = true)]
async fn a_context_runs_out_of_time_and_is_cancelled_by_the_test() {
    let from: NodeId = "a".parse().unwrap();
    let of = |timeout| Context::for_test(&from, Channel(3), Headers::new(), timeout);
    let context = of(Some(3 * S));
    assert!(tokio::time::timeout(S, context.winding_down()).await.is_err());
    assert_eq!(context.time_left(), Some(2 * S));
    assert!(!context.cancellation().is_cancelled());
    context.cancellation().cancel();
    assert!(context.cancellation().is_cancelled());
    assert_eq!(of(None).time_left(), None);
    assert!(of(Some(Duration::MAX)).time_left() > Some(86_400 * S));
}

#[tokio::test(start_paused = true)]
async fn a_message_equals_one_that_has_arrived() {
    let mut cluster = TestCluster::new(Wire::memory());
    let [a, b] = ["a", "b"].map(|name| cluster.node(name, Router::new(), PoolConfig::new()));
    let (to_b, to_a) = (a.peer(&b, PeerConfig::new()), b.peer(&a, PeerConfig::new()));
    let _ticket = to_b.try_send(Message::new(Channel(3), "x")).unwrap();
    let arrived = tokio::time::timeout(S, to_a.receive()).await.unwrap().unwrap();
    assert_eq!(arrived, Received::new(arrived.life, Channel(3), "x"));
}
