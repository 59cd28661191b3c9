//! A real server on loopback whose behaviour a test controls, for testing clients and how they handle failures.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_pool::router::Handled;
use cluster_pool::{
    Admission, Channel, CloseCode, Context, Credentials, HandlerError, Hello, LinkClass, PoolConfig, Received, Refusal,
    RequestHandler, Router, message_fn,
};
use cluster_types::NodeId;

use super::{TestCluster, TestNode, Wire};

/// The channel on which a [`TestServer`] echoes requests and accepts messages.
pub const ECHO: Channel = Channel(1);

/// How a server behaves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Script {
    /// Answers each request with its own body.
    #[default]
    Echo,
    /// The same, after this delay.
    Delay(Duration),
    /// Rejects every request before handling it.
    Refuse,
    /// Fails this many requests half way, then echoes.
    FailFirst(u64),
    /// Closes the connection in the middle of a request.
    DieMidRequest,
    /// Accepts requests, but never answers.
    Stall,
    /// Refuses new connections. Existing ones are still served.
    RefuseConnections,
}

#[derive(Debug, Default)]
struct Acting {
    /// Locked only to read or change the script.
    script: Mutex<Script>,
    failed: AtomicU64,
}

impl Acting {
    fn script(&self) -> Script {
        *self.script.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl RequestHandler for Acting {
    async fn handle_request(&self, context: &Context, body: Bytes) -> Handled {
        match self.script() {
            Script::Echo | Script::RefuseConnections => Ok(body),
            Script::Delay(span) => {
                tokio::time::sleep(span).await;
                Ok(body)
            }
            Script::Refuse => Err(HandlerError::rejected("it was told to refuse")),
            Script::FailFirst(count) => {
                if self.failed.fetch_add(1, Ordering::AcqRel) < count {
                    return Err(HandlerError::failed("it was told to fail"));
                }
                Ok(body)
            }
            Script::DieMidRequest => {
                context.link().into_iter().for_each(|link| link.close(CloseCode::DONE));
                std::future::pending().await
            }
            _ => std::future::pending().await,
        }
    }
}

#[async_trait]
impl Admission for Acting {
    async fn admit(&self, _hello: &Hello, _class: LinkClass) -> Result<(), Refusal> {
        let refuses = self.script() == Script::RefuseConnections;
        if refuses { Err(Refusal::Other("it was told to let nobody in".into())) } else { Ok(()) }
    }
}

/// A server on a free port of 127.0.0.1, with real QUIC. It echoes requests on [`ECHO`] and accepts messages there.
///
/// ```
/// use cluster_pool::{ConnectionConfig, ConnectionManager};
/// use cluster_testkit::links::{ECHO, TestServer};
/// use std::time::Duration;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let server = TestServer::start();
/// let config = ConnectionConfig::new([server.addr().to_string()]);
/// let manager = ConnectionManager::start(&server.client("app"), config).await?;
/// let connection = manager.get_connection().await?;
/// let reply = connection.request(ECHO, "hello", Duration::from_secs(5)).await?;
/// assert_eq!((reply.body, server.requests(), server.connections()), ("hello".into(), 1, 1));
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct TestServer {
    cluster: TestCluster,
    node: TestNode,
    acting: Arc<Acting>,
}

impl TestServer {
    /// Starts a server in a cluster of its own. Must be called within a tokio runtime.
    ///
    /// # Panics
    /// If no port can be bound.
    #[must_use]
    pub fn start() -> Self {
        Self::start_all(1).remove(0)
    }

    /// Starts a server whose first `n` requests fail.
    ///
    /// # Panics
    /// As [`start`](Self::start).
    #[must_use]
    pub fn start_with_failures(n: u64) -> Self {
        let server = Self::start();
        server.act(Script::FailFirst(n));
        server
    }

    /// Starts `count` servers of one cluster, named `server-0`, `server-1` and so on.
    ///
    /// # Panics
    /// As [`start`](Self::start).
    #[must_use]
    pub fn start_all(count: usize) -> Vec<Self> {
        let mut first = TestCluster::new(Wire::Loopback);
        let mut nodes = Vec::new();
        for i in 0..count {
            let acting = Arc::new(Acting::default());
            let take = message_fn(|_, _: Received| async { Ok(()) });
            let router = Router::builder().on_request(ECHO, Arc::clone(&acting) as _).on_message(ECHO, take).build();
            let router = router.unwrap_or_else(|e| panic!("one handler per channel: {e}"));
            let config = PoolConfig::default();
            nodes
                .push((first.node_admitting(&format!("server-{i}"), router, config, Arc::clone(&acting) as _), acting));
        }
        let authority = first.authority.clone();
        let clusters =
            (0..count).map(|_| TestCluster { authority: authority.clone(), ..TestCluster::new(Wire::Loopback) });
        nodes.into_iter().zip(clusters).map(|((node, acting), cluster)| Self { cluster, node, acting }).collect()
    }

    /// The address of the server.
    #[must_use]
    pub const fn addr(&self) -> SocketAddr {
        self.node.addr
    }

    /// The name of the server.
    #[must_use]
    pub fn name(&self) -> &NodeId {
        self.node.name()
    }

    /// The node underneath, with its links.
    #[must_use]
    pub const fn node(&self) -> &TestNode {
        &self.node
    }

    /// Issues credentials for a client of the server's cluster.
    ///
    /// # Panics
    /// If `name` is not a valid name.
    #[must_use]
    pub fn client(&self, name: &str) -> Credentials {
        self.cluster.client_credentials(name)
    }

    /// Issues credentials for another member of the server's cluster.
    ///
    /// # Panics
    /// If `name` is not a valid name.
    #[must_use]
    pub fn member(&self, name: &str) -> Credentials {
        self.cluster.credentials(name)
    }

    /// Changes the server's behaviour from now on.
    pub fn act(&self, script: Script) {
        self.acting.failed.store(0, Ordering::Release);
        *self.acting.script.lock().unwrap_or_else(PoisonError::into_inner) = script;
    }

    /// The number of incoming connections that got as far as their hello.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.node.connections()
    }

    /// The number of streams that others opened.
    #[must_use]
    pub fn streams(&self) -> u64 {
        self.node.streams()
    }

    /// The number of requests received.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.node.router.stats().requests
    }

    /// The number of messages received.
    #[must_use]
    pub fn messages(&self) -> u64 {
        self.node.router.stats().messages
    }

    /// Shuts the server down. Returns whether everything ended by itself within five seconds.
    ///
    /// # Cancel safety
    /// Cancel safe, but whatever is still open then stays open until the next call.
    pub async fn stop(&self) -> bool {
        self.node.stop(Duration::from_secs(5)).await
    }
}
