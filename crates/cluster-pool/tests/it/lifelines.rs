//! A client's lifeline to a server that keeps running: the lifeline is refused, or reports an exit that has not happened.

use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_lifeline::{Acceptor, Keys};
use cluster_pool::client::{AvoidReason, ClientHost, HostHealth, Retry};
use cluster_pool::internal::{ClientLifelines, PoolInternals};
use cluster_pool::resolver::SystemResolver;
use cluster_pool::{ConnectionConfig, ConnectionManager, PoolConfig, QuicConfig, Router, request_fn};
use cluster_testkit::links::{ECHO, TestNode};
use cluster_testkit::{TestCluster, Wire};
use cluster_transport::OverTcp;
use outside_tools::wait::{bounded, ensure, until};
use tokio::sync::Notify;

const TIMEOUT: Duration = Duration::from_secs(30);
const LOOK: Duration = Duration::from_millis(5);

/// Always offers lifelines, and only records the keys that the pool admits.
#[derive(Debug, Default)]
struct Port(Mutex<Vec<Keys>>);

impl ClientLifelines for Port {
    fn is_listening(&self) -> bool {
        true
    }

    fn admit_client(&self, keys: &Keys) {
        self.0.lock().unwrap().push(keys.clone());
    }

    fn dismiss_client(&self, keys: &Keys) {
        self.0.lock().unwrap().retain(|admitted| admitted != keys);
    }
}

/// An echo server with a [`Port`]. It holds the request `wait` until it may answer.
struct Rig {
    cluster: TestCluster,
    server: TestNode,
    port: Arc<Port>,
    has_begun: Arc<Notify>,
    may_answer: Arc<Notify>,
}

impl Rig {
    /// `listen` takes the server's TCP port. Another test may have that, so this tries several.
    async fn start<T>(listen: impl Fn(&TestNode) -> std::io::Result<T>) -> (Self, T) {
        until(TIMEOUT, LOOK, async || {
            let (has_begun, may_answer) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
            let signals = (Arc::clone(&has_begun), Arc::clone(&may_answer));
            let echo = request_fn(move |_, body| {
                let (has_begun, may_answer) = signals.clone();
                async move {
                    if body == "wait" {
                        has_begun.notify_one();
                        may_answer.notified().await;
                    }
                    Ok(body)
                }
            });
            let without_tcp = QuicConfig { tcp: OverTcp::Never, ..QuicConfig::default() };
            let mut cluster = TestCluster::new(Wire::Loopback).with_quic(without_tcp);
            let port = Arc::<Port>::default();
            let server = cluster.node(
                "a",
                Router::builder().on_request(ECHO, echo).open_to_clients(ECHO).build().unwrap(),
                PoolConfig::new(),
            );
            server.pool.offer_lifelines(Arc::<Port>::downgrade(&port));
            listen(&server).map(|listener| (Self { cluster, server, port, has_begun, may_answer }, listener))
        })
        .await
    }

    fn config(&self) -> ConnectionConfig {
        ConnectionConfig::new([self.server.addr.to_string()])
    }

    async fn client(&self) -> ConnectionManager {
        ConnectionManager::start(&self.cluster.client_credentials("app"), self.config()).await.unwrap()
    }

    fn keys(&self) -> Vec<Keys> {
        self.port.0.lock().unwrap().clone()
    }
}

async fn echo(client: &ConnectionManager, body: &'static str) {
    let asked = client.execute_with_retry(Retry::WhenUnsent, |it| async move { it.request(ECHO, body, TIMEOUT).await });
    assert_eq!(bounded(TIMEOUT, body, asked).await.unwrap().body, body);
}

async fn until_host(client: &ConnectionManager, holds: impl Fn(&HostHealth) -> bool) {
    until(TIMEOUT, LOOK, async || ensure(holds(&client.hosts()[0]), format!("{:?}", client.hosts()))).await;
}

#[tokio::test]
async fn a_false_report_aborts_no_call_and_the_server_is_used_again() {
    let (rig, acceptor) = Rig::start(|server| Acceptor::listen(server.addr)).await;
    let client = rig.client().await;
    // Whether or not the first lifeline is refused, calls are served, and the client tries again.
    echo(&client, "first").await;
    rig.keys().iter().for_each(|keys| acceptor.admit_client(keys));
    until_host(&client, |host| host.has_lifeline).await;
    let link = client.get_connection().await.unwrap().link().clone();

    let report_falsely = async {
        rig.has_begun.notified().await;
        drop(acceptor);
        until_host(&client, |host| host.avoided_because == Some(AvoidReason::ProcessEnded)).await;
        // The link outlasts the 250 ms in which silence would confirm the report.
        assert!(tokio::time::timeout(Duration::from_millis(600), link.closed()).await.is_err());
        rig.may_answer.notify_one();
    };
    tokio::join!(echo(&client, "wait"), bounded(TIMEOUT, "the report", report_falsely));
    // Nothing listens on TCP any more, as behind a firewall.
    echo(&client, "again").await;
    let host = client.hosts().remove(0);
    assert_eq!((host.avoided_because, host.has_lifeline, client.metrics().retries), (None, false, 0));
}

#[tokio::test]
async fn keys_are_admitted_before_the_welcome_and_only_while_their_link_lasts() {
    let (rig, ()) = Rig::start(|_| Ok(())).await;
    let client = rig.client().await;
    drop(client.get_connection().await.unwrap());
    assert_eq!(rig.keys().len(), 1);
    client.close(TIMEOUT).await;
    until(TIMEOUT, LOOK, async || ensure(rig.keys().is_empty(), "the keys are dismissed")).await;
}

#[tokio::test]
async fn a_client_in_a_given_environment_opens_no_socket() {
    let (mut rig, listener) = Rig::start(|server| TcpListener::bind(server.addr)).await;
    let credentials = rig.cluster.client_credentials("app");
    let (transport, spawner) = rig.cluster.transport(&credentials);
    let host = ClientHost { transport, spawner, resolver: Arc::new(SystemResolver), seed: 1 };
    let client = ConnectionManager::start_on(host, &credentials, rig.config()).await.unwrap();
    echo(&client, "first").await;
    listener.set_nonblocking(true).unwrap();
    assert_eq!(listener.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);

    // An ordinary client connects, and does not wait for the answer that never comes.
    let ordinary = rig.client().await;
    echo(&ordinary, "second").await;
    until(TIMEOUT, LOOK, async || listener.accept()).await;
}
