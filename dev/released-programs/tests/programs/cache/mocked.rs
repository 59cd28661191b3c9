//! The cache's decisions, with mocks in place of the cluster.

use super::{Cache, Get, Put, READ_TIMEOUT, Replica, Unavailable};
use cluster_manager::cluster::traits::RequesterExt;
use cluster_manager::pool::Own;
use cluster_manager::pool::peer::Unknown;
use cluster_manager::{Change, Life, MemberInfo, MessageError, NodeId, Outcome, Reply, State, Ticket, Watch};
use cluster_testkit::mocks::{MockMessenger, MockNodeRegistry, alive_member};

const LIFE: Life = Life::new(1, 0);

#[tokio::test]
async fn a_read_fails_over_to_the_next_replica() {
    let mut registry = MockNodeRegistry::new();
    registry.expect_list_members().return_const(vec![alive_member("a"), alive_member("b")]);

    let mut messenger = MockMessenger::new();
    messenger.expect_call().times(2).returning(|node, request| {
        assert_eq!(request.read::<Get>()?.0, "colour");
        match node.as_str() {
            "a" => Err(MessageError::NotAMember { node: node.clone() }),
            _ => Ok(Reply::of::<Get>(Life::new(1, 0), &Some("blue".into()))?),
        }
    });

    let cache = Cache::new(registry, messenger);
    assert_eq!(cache.get("colour").await, Ok(Some("blue".into())));
}

/// `a` has failed, and `b` and `c` are alive.
fn registry_with_a_failed() -> MockNodeRegistry {
    let mut members = ["a", "b", "c"].map(alive_member);
    members[0].claim.state = State::Failed;
    let mut registry = MockNodeRegistry::new();
    registry.expect_list_members().return_const(members.to_vec());
    registry
}

#[tokio::test]
async fn a_read_tells_a_miss_from_an_outage_and_asks_no_failed_member() {
    let mut messenger = MockMessenger::new();
    let is_live = |node: &NodeId, _: &_| node.as_str() != "a";
    messenger.expect_call().withf(is_live).once().returning(|_, _| Ok(Reply::of::<Get>(LIFE, &None)?));
    messenger.expect_call().withf(is_live).times(3).returning(|_, _| Err(MessageError::ShuttingDown));

    let cache = Cache::new(registry_with_a_failed(), messenger);
    assert_eq!(cache.get("colour").await, Ok(None), "one of the two has answered");
    assert_eq!(cache.get("colour").await, Err(Unavailable));
}

#[tokio::test]
async fn a_write_counts_only_confirmed_copies() {
    let mut messenger = MockMessenger::new();
    messenger.expect_send().times(2).returning(|node, _| match node.as_str() {
        "b" => Ok(Ticket::ready(Outcome::MaybeDelivered(Unknown::LinkLost))),
        _ => Ok(Ticket::ready(Outcome::Delivered { life: LIFE })),
    });

    assert_eq!(Cache::new(registry_with_a_failed(), messenger).put("colour", "blue").await, 1);
}

#[tokio::test]
async fn only_a_newcomer_is_filled() {
    let replica = Replica::default();
    replica.insert("colour", "blue");
    let member = |name: &str| MemberInfo::new(name.parse().unwrap(), ([127, 0, 0, 1], 7946).into());
    let watch = Watch::from_changes([Change::Up(member("a")), Change::Up(member("b")), Change::Down(member("b"))]);

    let mut messenger = MockMessenger::new();
    messenger.expect_node().return_const(member("a").node);
    messenger.expect_send().once().returning(|node, message| {
        assert_eq!((node.as_str(), message.read()?), ("b", Put { key: "colour".into(), value: "blue".into() }));
        Ok(Ticket::ready(Outcome::Delivered { life: LIFE }))
    });

    replica.fill_newcomers(watch, messenger).await;
}

#[tokio::test]
async fn the_handlers_answer_without_a_network() {
    let replica = Replica::default();
    replica.insert("colour", "blue");
    let (node, _handling) = Own::new(&replica.router(), "a".parse().unwrap(), Life::new(1, 0));
    assert_eq!(node.ask(&Get("colour".into()), READ_TIMEOUT).await.unwrap(), Some("blue".into()));
    assert_eq!(node.ask(&Get("size".into()), READ_TIMEOUT).await.unwrap(), None);
}
