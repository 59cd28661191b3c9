//! What every `Requester` does.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use cluster_manager::cluster::traits::{Pool, Requester, RequesterExt};
use cluster_manager::{
    CallError, Channel, ConnectionConfig, Fate, HandlerError, Life, OrderKey, Request, Router, request_fn,
};
use cluster_pool::client::ClientError;
use cluster_pool::peer::PeerError;
use cluster_pool::{Own, PoolConfig};
use cluster_testkit::{TestCluster, TestNet, Wire};
use tokio::time::Instant;

use super::{Double, TIMEOUT, name, two_nodes};

/// The body of a request on this channel tells the handler what to do.
const OBEY: Channel = Channel(1);
const UNSERVED: Channel = Channel(2);

#[derive(Default)]
struct Server {
    /// The requests that have reached the handler of `OBEY` since the last look.
    handled: Arc<AtomicU32>,
}

impl Server {
    fn router(&self) -> Router {
        let handled = Arc::clone(&self.handled);
        let obey = request_fn(move |_from, body| {
            handled.fetch_add(1, Ordering::Relaxed);
            async move {
                match &body[..] {
                    b"reject" => Err(HandlerError::rejected("told to")),
                    b"fail" => Err(HandlerError::failed("told to")),
                    b"stall" => std::future::pending().await,
                    _ => Ok(body),
                }
            }
        });
        let double = |_from, Double(number)| async move { Ok(2 * number) };
        Router::builder()
            .on_request(OBEY, obey)
            .answer(double)
            .open_to_clients(OBEY)
            .open_to_clients(<Double as cluster_pool::TypedRequest>::CHANNEL)
            .build()
            .unwrap()
    }

    fn take_handled(&self) -> u32 {
        self.handled.swap(0, Ordering::Relaxed)
    }
}

fn order(body: &'static str) -> Request {
    Request::new(OBEY, body, TIMEOUT)
}

async fn conforms(requester: impl Requester, server: &Server) {
    assert_eq!(requester.call(order("echo")).await.unwrap().body, "echo");
    assert_eq!(requester.ask(&Double(21), TIMEOUT).await.unwrap(), 42);
    assert_eq!(server.take_handled(), 1);

    let failed = requester.call(order("fail")).await.unwrap_err();
    assert!(matches!(failed, CallError::Peer(PeerError::HandlerFailed { .. })), "{failed:?}");
    assert_eq!((failed.fate(), server.take_handled()), (Fate::MaybeDelivered, 1), "it is not sent again");

    let began = Instant::now();
    let late = requester.call(order("stall")).await.unwrap_err();
    assert!(matches!(late, CallError::Peer(PeerError::Timeout { .. })), "{late:?}");
    assert_eq!((late.fate(), server.take_handled()), (Fate::MaybeDelivered, 1), "it is not sent again");
    assert_eq!(began.elapsed().as_secs_f64().round(), TIMEOUT.as_secs_f64());

    for request in [order("reject"), Request::new(UNSERVED, "", TIMEOUT)] {
        let refused = requester.call(request).await.unwrap_err();
        assert!(matches!(refused, CallError::Peer(PeerError::Refused { .. })), "{refused:?}");
        assert_eq!(refused.fate(), Fate::NotSent);
    }
    assert_eq!(requester.call(order("again")).await.unwrap().body, "again");
}

async fn refuses_an_order_key(requester: &impl Requester) {
    let error = requester.call(order("echo").with_order_key(OrderKey::of(1))).await.unwrap_err();
    assert!(matches!(&error, CallError::Peer(PeerError::Config(why)) if why.field == "order_key"), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn a_peer_conforms() {
    let (net, server) = (TestNet::new(), Server::default());
    let [a, b] = two_nodes(&net, |node| node.router(server.router())).await;
    conforms(Arc::new(a.peer(b.node()).unwrap()) as Arc<dyn Requester>, &server).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_conforms() {
    let (net, server) = (TestNet::new(), Server::default());
    let _nodes = two_nodes(&net, |node| node.router(server.router())).await;
    let client = net.client("app", ConnectionConfig::new(["a:7946", "b:7946"])).await.unwrap();
    refuses_an_order_key(&client).await;
    conforms(Arc::new(client) as Arc<dyn Requester>, &server).await;
}

#[tokio::test(start_paused = true)]
async fn a_pooled_connection_conforms() {
    let (mut cluster, server) = (TestCluster::new(Wire::memory()), Server::default());
    let a = cluster.node("a", Router::new(), PoolConfig::default());
    let b = cluster.node("b", server.router(), PoolConfig::default());
    let connection = a.pool.connection(b.addr).await.unwrap();
    refuses_an_order_key(&connection).await;
    conforms(connection, &server).await;
}

#[tokio::test(start_paused = true)]
async fn the_handlers_of_the_node_itself_conform() {
    let server = Server::default();
    let (own, _handling) = Own::new(&server.router(), name("a"), Life::new(1, 0));
    conforms(Arc::new(own) as Arc<dyn Requester>, &server).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_takes_a_rejected_request_to_another_host() {
    let (net, server) = (TestNet::new(), Server::default());
    let _without_handlers = net.start("a", |node| node).unwrap();
    let _b = net.start("b", |node| node.router(server.router())).unwrap();
    let client = net.client("app", ConnectionConfig::new(["a:7946", "b:7946"])).await.unwrap();
    for _ in 0..4 {
        assert_eq!(Requester::call(&client, order("echo")).await.unwrap().body, "echo");
    }
    assert!(client.metrics().retries > 0, "a was tried");
}

#[tokio::test(start_paused = true)]
async fn a_client_tells_a_request_that_was_not_sent_from_one_that_its_deadline_has_cut() {
    let (net, server) = (TestNet::new(), Server::default());
    let _a = net.start("a", |node| node.router(server.router())).unwrap();
    let config = || ConnectionConfig::new(["a:7946"]).with_deadline(TIMEOUT / 2);

    let client = net.client("app", config()).await.unwrap();
    let cut = Requester::call(&client, order("stall")).await.unwrap_err();
    assert!(matches!(cut, CallError::Late), "{cut:?}");
    assert_eq!((cut.fate(), server.take_handled()), (Fate::MaybeDelivered, 1));

    let client = net.client("cut-off", config()).await.unwrap();
    net.partition(&["cut-off"], &["a"]);
    let unsent = Requester::call(&client, order("echo")).await.unwrap_err();
    let CallError::NoConnection(cause) = &unsent else { panic!("{unsent:?}") };
    assert!(matches!(**cause, ClientError::Deadline { .. } | ClientError::AllFailed { .. }), "{cause:?}");
    assert_eq!((unsent.fate(), server.take_handled()), (Fate::NotSent, 0));
}
