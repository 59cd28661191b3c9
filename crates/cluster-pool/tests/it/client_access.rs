//! A server that has only a pool and a router, and a client with the name of one of its members.

use cluster_pool::peer::NotSent;
use cluster_pool::service::{Inbound, service_handler};
use cluster_pool::{
    Channel, ConnectionConfig, ConnectionManager, Context, Message, Outcome, Peer, PeerConfig, PoolConfig, Router,
    message_fn, request_fn,
};
use cluster_testkit::{TestCluster, Wire};
use cluster_transport::CloseCode;
use tokio::io::AsyncReadExt;

use crate::node::{Node, TIMEOUT};

const WHO: Channel = Channel(1);

fn who(from: &Context) -> bytes::Bytes {
    format!("{} {}", if from.is_client() { "client" } else { "member" }, from.node()).into()
}

#[derive(Clone)]
struct Who;

impl tower_service::Service<Inbound> for Who {
    type Response = bytes::Bytes;
    type Error = std::convert::Infallible;
    type Future = std::future::Ready<Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _cx: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), Self::Error>> {
        std::task::Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Inbound) -> Self::Future {
        std::future::ready(Ok(who(&request.context)))
    }
}

#[tokio::test]
async fn a_function_and_a_service_answer_a_client_only_once_their_channel_is_open_and_can_tell_it_from_a_member() {
    for handler in [request_fn(|from, _| async move { Ok(who(&from)) }), service_handler(Who)] {
        let mut cluster = TestCluster::new(Wire::Loopback);
        let router = Router::builder().on_request(WHO, handler).build().unwrap();
        let server = cluster.node("server", router, PoolConfig::default());
        let member = cluster.node("a", Router::new(), PoolConfig::default());
        let config = ConnectionConfig::new([server.addr.to_string()]);
        let client = ConnectionManager::start(&cluster.client_credentials("a"), config).await.unwrap();
        let connection = client.get_connection().await.unwrap();

        let refused = connection.request(WHO, "", TIMEOUT).await.unwrap_err();
        assert_eq!(
            refused.to_string(),
            "server refused it (unsupported): only members may call channel 1: the server needs \
             `Router::open_to_clients(Channel(1))`"
        );
        let peer = member.peer(&server, PeerConfig::default());
        assert_eq!(peer.request(WHO, "", TIMEOUT).await.unwrap().body, "member a");
        server.router.open_to_clients(WHO);
        assert_eq!(connection.request(WHO, "", TIMEOUT).await.unwrap().body, "client a");
    }
}

/// A `ConnectionManager` sends no messages, but a pool with a client's certificate can.
#[tokio::test]
async fn a_clients_message_reaches_only_an_open_handler_and_never_an_inbox() {
    const NOTE: Channel = Channel(2);
    let mut cluster = TestCluster::new(Wire::Loopback);
    let router = Router::builder().on_message(WHO, message_fn(|_, _| async { Ok(()) })).open_to_clients(NOTE);
    let server = cluster.node("server", router.build().unwrap(), PoolConfig::default());
    let member = cluster.node("a", Router::new(), PoolConfig::default());
    let inbox = server.peer(&member, PeerConfig::default());
    let client = Node::fresh(&cluster.client_credentials("a"));
    let (peer, driver) =
        Peer::new(&client.pool, &Router::new(), server.name().clone(), server.addr, PeerConfig::default()).unwrap();
    let send = async |channel| peer.send(Message::new(channel, "")).await.unwrap().receipt().await;
    let sends = async {
        let unhandled = Outcome::NotSent(NotSent::Refused(CloseCode::UNSUPPORTED));
        let refused = send(WHO).await;
        assert!(refused.outcome == unhandled && refused.to_string().contains("open_to_clients"), "{refused}");
        assert_eq!(send(NOTE).await.outcome, unhandled);
        server.router.open_to_clients(WHO);
        assert!(matches!(send(WHO).await.outcome, Outcome::Delivered { .. }));
    };
    tokio::select! {
        _ = driver.drive() => panic!("the peer has ended"),
        received = inbox.receive() => panic!("{received:?}"),
        sent = tokio::time::timeout(TIMEOUT, sends) => sent.unwrap(),
    }
}

/// A client of 0.9.0 shows the reason of this code, and does not hold it against the server.
#[tokio::test]
async fn the_refusal_of_a_call_has_the_code_of_a_mismatch_on_the_wire() {
    struct Scan;
    impl cluster_pool::StreamingCall for Scan {
        const CHANNEL: Channel = WHO;
        type Request = ();
        type Reply = ();
    }
    let (mut cluster, router) = (TestCluster::new(Wire::Loopback), Router::new());
    router.on_call::<Scan, _, _>(|_, _, _| async { Ok(()) }).unwrap();
    let server = cluster.node("server", router, PoolConfig::default());
    let config = ConnectionConfig::new([server.addr.to_string()]);
    let client = ConnectionManager::start(&cluster.client_credentials("app"), config).await.unwrap();
    let connection = client.get_connection().await.unwrap();
    let mut stream = connection.open_stream(WHO, cluster_pool::Headers::new(), None, TIMEOUT).await.unwrap();
    let mut frame = Vec::new();
    tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut frame)).await.unwrap().unwrap();
    // A refusal has the length of its fields, the code 18, and the reason.
    let body = &frame[cluster_types::internal::envelope::HEADER_LEN..];
    assert!(body.starts_with(b"\x04\x12\0\0\0only members may call channel 1"), "{body:?}");
}
