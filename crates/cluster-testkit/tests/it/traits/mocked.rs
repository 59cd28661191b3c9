//! The mocks of the layers can return everything that the real types do, and the typed calls work on them.

use std::net::SocketAddr;
use std::sync::Arc;

use cluster_gossip::SharedNodeRegistry;
use cluster_manager::cluster::traits::{
    HealthMonitor, MemberWatch, Messenger, MessengerExt, NodeRegistry, Pool, RequesterExt,
};
use cluster_manager::shutdown::{Phase, ShutdownReport};
use cluster_manager::{
    CallError, Change, Cluster, Delivery, EventKind, Fate, Life, MemberInfo, MessageError, Outcome, Profile, Reply,
    Ticket, Watch,
};
use cluster_pool::client::{ClientError, HostFailure};
use cluster_pool::identity::PkiError;
use cluster_pool::peer::{Receipt, RejectReason, Rejected, Unknown};
use cluster_pool::pool::{DialError, PoolError};
use cluster_testkit::mocks::{
    MockCredentialsSource, MockHealthMonitor, MockMemberWatch, MockMessenger, MockNodeRegistry, MockPool,
    MockRequester, alive_member,
};
use cluster_testkit::{TestCluster, Wire};
use cluster_types::{HealthFault, Instant};
use futures_util::{FutureExt, StreamExt};

use super::{Double, Note, TIMEOUT, name};

const LIFE: Life = Life::new(1, 0);

fn addr() -> SocketAddr {
    ([127, 0, 0, 1], 7946).into()
}

fn info(node: &str) -> MemberInfo {
    MemberInfo::new(name(node), addr())
}

#[tokio::test]
async fn a_mock_decodes_a_typed_request_and_its_reply_is_decoded_in_turn() {
    let mut node = MockMessenger::new();
    node.expect_call()
        .once()
        .returning(|_, request| Ok(Reply::of::<Double>(LIFE, &(2 * request.read::<Double>()?.0))?));
    node.expect_call().once().returning(|_, _| Ok(Reply::new(LIFE, "")));
    assert_eq!(node.ask(&name("b"), &Double(21), TIMEOUT).await.unwrap(), 42);
    let unreadable = node.ask(&name("b"), &Double(21), TIMEOUT).await.unwrap_err();
    assert!(matches!(&unreadable, MessageError::Unreadable { node, .. } if node.as_str() == "b"), "{unreadable:?}");
}

#[tokio::test]
async fn a_mock_returns_tickets_and_hands_messages_back() {
    let (b, note) = (name("b"), Note("hello".to_owned()));
    let (pending, resolve) = Ticket::pending();
    let mut node = MockMessenger::new();
    node.expect_send().once().returning(|_, _| Ok(Ticket::ready(Outcome::Delivered { life: LIFE })));
    node.expect_send().once().return_once(|_, _| Ok(pending));
    node.expect_send().once().returning(|to, message| {
        Err(Box::new(Rejected::new(to.clone(), RejectReason::Full { len: 1, bytes: 1 }, message)).into())
    });

    assert_eq!(node.tell(&b, &note).await.unwrap().await, Outcome::Delivered { life: LIFE });

    let mut ticket = node.tell(&b, &note).await.unwrap();
    assert_eq!((&mut ticket).now_or_never(), None);
    let mut receipt = Receipt::new(Outcome::MaybeDelivered(Unknown::HandlerFailed));
    receipt.reason = Some("the disk is full".to_owned());
    resolve(receipt.clone());
    assert_eq!(ticket.receipt().await, receipt);

    let error = node.tell(&b, &note).await.unwrap_err();
    assert!(error.is_overloaded());
    let MessageError::Rejected(rejected) = error else { panic!("{error:?}") };
    assert_eq!(rejected.message.read(), Ok(note));
}

#[tokio::test]
async fn a_ticket_that_is_never_resolved_ends_as_a_lost_link() {
    let (ticket, resolve) = Ticket::pending();
    drop(resolve);
    assert_eq!(ticket.await, Outcome::MaybeDelivered(Unknown::LinkLost));
}

#[tokio::test]
async fn a_mock_returns_a_shutdown_report() {
    let mut node = MockMessenger::new();
    node.expect_shutdown().once().returning(|_| ShutdownReport::for_test(&[]));
    node.expect_shutdown().once().returning(|_| ShutdownReport::for_test(&[Phase::Connections]));
    let clean = node.shutdown(TIMEOUT).await.into_result().unwrap();
    assert_eq!(Vec::from_iter(clean.phases.iter().map(|it| it.phase)), Phase::ALL);
    let error = node.shutdown(TIMEOUT).await.into_result().unwrap_err();
    assert_eq!(error.to_string(), "the shutdown was cut short in: connections (after 0 ms)");
}

#[tokio::test]
async fn a_mock_pool_lends_a_mock_connection_or_fails() {
    let no_link = || PoolError::DialAt { addr: addr(), source: Arc::new(DialError::Closing) };
    let mut connection = MockRequester::new();
    connection.expect_call().once().returning(|_| Ok(Reply::of::<Double>(LIFE, &2)?));
    connection.expect_call().once().returning(move |_| {
        let failures = vec![HostFailure::new("db:7946", addr(), no_link())];
        Err(CallError::NoConnection(Box::new(ClientError::AllFailed { failures })))
    });
    let mut pool = MockPool::new();
    pool.expect_connection().once().return_once(|_| Ok(Arc::new(connection)));
    pool.expect_connection().once().returning(move |_| Err(no_link()));

    let connection = pool.connection(addr()).await.unwrap();
    assert_eq!(connection.ask(&Double(1), TIMEOUT).await.unwrap(), 2);
    let error = connection.ask(&Double(1), TIMEOUT).await.unwrap_err();
    assert_eq!(error.fate(), Fate::NotSent);
    assert_eq!(error.to_string(), "no host can be reached: db:7946 (127.0.0.1:7946): this node is shutting down");
    assert!(matches!(pool.connection(addr()).await, Err(PoolError::DialAt { .. })));
}

#[tokio::test]
async fn a_watch_plays_its_changes_and_ends() {
    let changes = [Change::Up(info("b")), Change::Up(info("a")), Change::Updated(info("a")), Change::Down(info("b"))];
    let watch = Watch::from_changes(changes.clone());
    assert_eq!(MemberWatch::members(&watch), [info("a")]);
    assert_eq!(watch.into_stream().collect::<Vec<_>>().await, changes);

    let mut mock = MockMemberWatch::new();
    mock.expect_next_change().once().return_const(Change::Down(info("b")));
    assert_eq!(mock.next_change().await, Some(Change::Down(info("b"))));
}

#[test]
fn mocks_return_members_events_and_subscriptions() {
    let source = SharedNodeRegistry::new(name("a"));
    let overdue = HealthFault::Overdue { phi_milli: 9_000 };
    let failed = EventKind::HealthCheckFailed { member: Arc::new(alive_member("b")), fault: overdue };
    let mut monitor = MockHealthMonitor::new();
    monitor.expect_check().return_const(vec![failed.clone()]);
    let mut registry = MockNodeRegistry::new();
    registry.expect_lookup_member().returning(|node| Some(alive_member(node.as_str())));
    let subscription = source.subscribe();
    registry.expect_subscribe().return_once(|| subscription);

    assert!(registry.lookup_member(&name("b")).is_some_and(|it| it.node().as_str() == "b" && it.state().is_live()));
    let mut events = registry.subscribe();
    monitor.check(Instant::ORIGIN, &source).into_iter().for_each(|kind| source.note(Instant::ORIGIN, kind));
    assert!(matches!(events.try_recv(), Ok(Delivery::Snapshot { .. })));
    assert!(matches!(events.try_recv(), Ok(Delivery::Event { event, .. }) if event.kind == failed));
}

#[tokio::test]
async fn a_node_does_not_start_from_a_source_that_cannot_tell_its_revocations() {
    let credentials = TestCluster::new(Wire::memory()).credentials("a");
    let mut source = MockCredentialsSource::new();
    source.expect_credentials().once().return_once(|_| Ok(credentials));
    source.expect_revocations().once().returning(|| Err(PkiError::NoAuthority { dir: "pki".into() }));
    let error = Cluster::from_source(Arc::new(source), Profile::Local).await.unwrap_err();
    assert!(matches!(error, PkiError::NoAuthority { .. }), "{error:?}");
}
