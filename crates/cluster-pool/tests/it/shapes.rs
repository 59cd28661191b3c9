//! Between two releases of a program, a value in postcard arrives as it was sent, or the call is a mismatch.

use std::time::Duration;

use bytes::Bytes;
use cluster_pool::client::{ClientHost, Retry, RetryError};
use cluster_pool::peer::{Compression, NotSent, OrderKey, OwnedPeer};
use cluster_pool::resolver::SystemResolver;
use cluster_pool::{
    CallError, Channel, ConnectionConfig, ConnectionManager, Fate, Message, Outcome, Own, PeerConfig, PoolConfig,
    Request, Router, StreamingCall, TypedMessage, TypedRequest, streaming_fn,
};
use cluster_testkit::links::TestNode;
use cluster_testkit::{TestCluster, Wire};
use cluster_transport::CloseCode;
use cluster_types::Life;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const S: Duration = Duration::from_secs(1);
const MISMATCH: Outcome = Outcome::NotSent(NotSent::Refused(CloseCode::MISMATCH));
const OTHER_SHAPE: &str = "other fields or variants";

/// The server's release.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Old {
    Ping,
    Get(u32, Bytes),
    Delete(u32, Bytes),
}

/// Its `Get` has the number of the old `Delete`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum New {
    Ping,
    List(u32, Bytes),
    Get(u32, Bytes),
}

/// Carries a `T`, which the server sends back, and reads that as a `P`.
#[derive(Debug, Serialize, Deserialize)]
struct Echo<T, P = T>(T, std::marker::PhantomData<P>);

fn echo<T, P>(value: T) -> Echo<T, P> {
    Echo(value, std::marker::PhantomData)
}

trait Value: Serialize + DeserializeOwned + Send + 'static {}
impl<T: Serialize + DeserializeOwned + Send + 'static> Value for T {}

impl<T: Value, P: Value> TypedRequest for Echo<T, P> {
    const CHANNEL: Channel = Channel(1);
    type Reply = P;
}

impl<T: Value> TypedMessage for Echo<T> {
    const CHANNEL: Channel = Channel(1);
}

impl<T: Value, P: Value> StreamingCall for Echo<T, P> {
    const CHANNEL: Channel = Channel(2);
    type Request = T;
    type Reply = P;
}

fn old_router() -> Router {
    let items = streaming_fn::<Echo<Old>, _, _>(async |_, mut asked, mut replies| {
        while let Some(item) = asked.next().await? {
            replies.send(&item).await?;
        }
        Ok(())
    });
    let router = Router::builder().answer(async |_, Echo(op, _): Echo<Old>| Ok(op)).on(async |_, _: Echo<Old>| Ok(()));
    router.on_stream(Channel(2), items).build().unwrap()
}

fn connected() -> (TestCluster, [TestNode; 2], OwnedPeer) {
    let mut cluster = TestCluster::new(Wire::memory());
    let server = cluster.node("server", old_router(), PoolConfig::default());
    let caller = cluster.node("caller", Router::new(), PoolConfig::default());
    let peer = caller.peer(&server, PeerConfig::default());
    (cluster, [server, caller], peer)
}

/// The first two requests of a link have streams of their own. Later ones take the lane, unless they are long.
const LENS: [usize; 6] = [0, 0, 0, 5_000, 100_000, 0];

fn padding(len: usize) -> Bytes {
    vec![7; len].into()
}

const REQUEST_OPTIONS: [fn(Request) -> Request; 4] = [
    |request| request,
    |request| request.with_order_key(OrderKey::of(1_u64)),
    |request| request.with_compression(Compression::Lz4),
    |request| request.with_order_key(OrderKey::of(1_u64)).with_compression(Compression::Lz4),
];

const MESSAGE_OPTIONS: [fn(Message) -> Message; 3] = [
    |message| message,
    |message| message.with_order_key(OrderKey::of(1_u64)),
    |message| message.with_compression(Compression::Lz4),
];

async fn check_requests(call: impl AsyncFn(Request) -> Result<cluster_pool::Reply, cluster_pool::peer::PeerError>) {
    for (way, options) in REQUEST_OPTIONS.into_iter().enumerate() {
        for len in LENS {
            let moved = Request::of(&echo::<_, Old>(New::Get(7, padding(len))), S).unwrap();
            let ran = call(options(moved)).await.map(|reply| reply.body[0]);
            let error = ran.expect_err("the handler has run with this variant");
            assert!(error.is_mismatch() && error.to_string().contains(OTHER_SHAPE), "{way} {len}: {error}");
            let same = Request::of(&echo::<_, New>(New::Ping), S).unwrap();
            assert_eq!(call(options(same)).await.unwrap().read::<Echo<New>>(), Ok(New::Ping));
        }
    }
}

async fn check_replies(call: impl AsyncFn(Request) -> Result<cluster_pool::Reply, cluster_pool::peer::PeerError>) {
    for (way, options) in REQUEST_OPTIONS.into_iter().enumerate() {
        for len in LENS {
            let delete = Old::Delete(7, padding(len));
            let reply = call(options(Request::of(&echo::<_, Old>(delete.clone()), S).unwrap())).await.unwrap();
            assert_eq!(reply.read::<Echo<Old>>(), Ok(delete));
            let error = reply.read::<Echo<Old, New>>().map(drop).expect_err("`Delete` is read as `Get`");
            assert!(error.to_string().contains(OTHER_SHAPE), "{way} {len}: {error}");
        }
    }
}

async fn check_messages(send: impl AsyncFn(Message) -> Outcome) {
    for (way, options) in MESSAGE_OPTIONS.into_iter().enumerate() {
        for len in LENS {
            let moved = Message::of(&echo(New::Get(7, padding(len)))).unwrap();
            assert_eq!(send(options(moved)).await, MISMATCH, "{way} {len}");
            let same = send(options(Message::of(&echo(New::Ping)).unwrap())).await;
            assert!(matches!(same, Outcome::Delivered { .. }), "{way} {len}: {same}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_with_a_moved_variant_is_a_mismatch_on_every_path() {
    let (_cluster, _nodes, peer) = connected();
    check_requests(async |request| peer.call(request).await).await;
    let error = peer.ask(&echo::<_, Old>(New::Get(7, padding(0))), S).await.unwrap_err();
    assert!(matches!(&error, CallError::Peer(error) if error.is_mismatch()) && error.fate() == Fate::NotSent);
}

#[tokio::test(start_paused = true)]
async fn a_reply_with_a_moved_variant_is_an_error_on_every_path() {
    let (_cluster, _nodes, peer) = connected();
    check_replies(async |request| peer.call(request).await).await;
    let error = peer.ask(&echo::<_, New>(Old::Delete(7, padding(0))), S).await.unwrap_err();
    assert_eq!(error.fate(), Fate::MaybeDelivered, "the handler has run");
}

#[tokio::test(start_paused = true)]
async fn a_message_with_a_moved_variant_is_a_mismatch_on_every_path() {
    let (_cluster, _nodes, peer) = connected();
    check_messages(async |message| peer.send(message).await.unwrap().await).await;
    assert_eq!(peer.tell(&echo(New::Get(7, padding(0)))).await.unwrap().await, MISMATCH);
}

#[tokio::test(start_paused = true)]
async fn a_message_in_an_inbox_is_checked_when_it_is_read() {
    let (_cluster, [server, caller], inbox) = connected();
    let to_caller = server.peer(&caller, PeerConfig::default());
    let _ticket = to_caller.tell(&echo(Old::Delete(7, padding(0)))).await.unwrap();
    let received = inbox.receive().await.unwrap();
    assert_eq!(received.read::<Echo<Old>>().unwrap().0, Old::Delete(7, padding(0)));
    assert!(received.read::<Echo<New>>().unwrap_err().to_string().contains(OTHER_SHAPE));
}

#[tokio::test(start_paused = true)]
async fn what_a_node_sends_to_itself_is_checked_too() {
    let (own, handling) = Own::new(&old_router(), "a".parse().unwrap(), Life::new(0, 1));
    let checks = async {
        check_requests(async |request| own.call(request).await).await;
        check_replies(async |request| own.call(request).await).await;
        check_messages(async |message| own.send(message).await.unwrap().await).await;
    };
    tokio::select! {
        () = checks => {}
        () = handling => unreachable!("`own` is alive"),
    }
}

#[tokio::test(start_paused = true)]
async fn each_attempt_of_a_client_is_checked() {
    let (mut cluster, [server, _caller], _peer) = connected();
    server.router.open_to_clients(Channel(1));
    let credentials = cluster.client_credentials("app");
    let (transport, spawner) = cluster.transport(&credentials);
    let host = ClientHost { transport, spawner, resolver: std::sync::Arc::new(SystemResolver), seed: 1 };
    let config = ConnectionConfig::new([server.addr.to_string()]);
    let client = ConnectionManager::start_on(host, &credentials, config).await.unwrap();
    let moved = echo::<_, Old>(New::Get(7, padding(0)));
    let error = client.ask(&moved, Retry::WhenUnsent, S).await.unwrap_err();
    assert!(matches!(error, RetryError::Operation { attempts: 2.., .. }) && error.fate() == Fate::NotSent, "{error}");
    let connection = client.get_connection().await.unwrap();
    assert!(connection.ask(&moved, S).await.unwrap_err().to_string().contains(OTHER_SHAPE));
    assert_eq!(client.ask(&echo::<_, New>(New::Ping), Retry::WhenUnsent, S).await.unwrap(), New::Ping);
}

#[tokio::test(start_paused = true)]
async fn each_streamed_item_is_checked_in_both_directions() {
    let (_cluster, _nodes, peer) = connected();
    let (mut asked, mut replies) = peer.open_call::<Echo<New>>(None, S).await.unwrap();
    for _ in 0..2 {
        asked.send(&New::Ping).await.unwrap();
        assert_eq!(replies.next().await.unwrap(), Some(New::Ping));
    }
    asked.send(&New::Get(7, padding(0))).await.unwrap();
    let error = replies.next().await.unwrap_err();
    assert!(matches!(&error, CallError::Failed(words) if words.contains(OTHER_SHAPE)), "{error}");

    let (mut asked, mut replies) = peer.open_call::<Echo<Old, New>>(None, S).await.unwrap();
    asked.send(&Old::Ping).await.unwrap();
    asked.send(&Old::Delete(7, padding(0))).await.unwrap();
    assert_eq!(replies.next().await.unwrap(), Some(New::Ping));
    let error = replies.next().await.unwrap_err();
    assert!(matches!(error, CallError::Typed(_)) && error.to_string().contains(OTHER_SHAPE), "{error}");
}

/// A node of 0.9.0 sends only the body.
#[tokio::test(start_paused = true)]
async fn a_value_without_a_checksum_is_accepted() {
    let (_cluster, _nodes, peer) = connected();
    let get = Old::Get(7, padding(1));
    let body = Request::of(&echo::<_, Old>(get.clone()), S).unwrap().body;
    let reply = peer.request(Channel(1), body.clone(), S).await.unwrap();
    assert_eq!(cluster_pool::Reply::new(reply.life, reply.body).read::<Echo<Old>>(), Ok(get));
    let outcome = peer.send(Message::new(Channel(1), body)).await.unwrap().await;
    assert!(matches!(outcome, Outcome::Delivered { .. }), "{outcome}");
}
