//! Events of the pool for its owner, and the traits that serve the peers' streams.
//!
//! The pool's tasks send [`PoolEvent`]s through one bounded channel. `LinkUp`, `LinkDown` and `Dialled` wait for room
//! in it, because membership must not miss them. The others are dropped or refused when it is full, and counted. A new
//! event must choose one of the two. [`PoolEvent`] is `non_exhaustive`, so it may get variants. The fields of its
//! variants, of [`DialTarget`] and of [`Serving`] are fixed, because applications build or match them in full.
//!
//! [`Serving`] is how the layers above plug into the pool, which does not know them. Applications implement
//! [`StreamServer`], so a new method needs a default.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_lifeline::Keys;
use cluster_transport::{CloseCode, Spawner};
use cluster_types::NodeId;
use tokio::sync::oneshot;

use super::error::DialError;
use crate::link::{Link, LinkRecv, LinkStream};
use crate::wire::frame::Frame;
use crate::wire::hello::{Admission, AdmitAll};

/// A node to dial.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct DialTarget {
    /// Its address.
    pub addr: SocketAddr,
    /// The node that must answer; `None` accepts any member of the cluster, as for a seed.
    pub node: Option<NodeId>,
}

/// What happened on the control links.
///
/// ```no_run
/// use cluster_pool::pool::{DialTarget, InboundRequest, PoolEvent};
/// use cluster_pool::ConnectionPool;
/// use std::net::SocketAddr;
/// use tokio::sync::mpsc::Receiver;
///
/// /// Links this node to a seed, and answers what comes.
/// async fn run(pool: ConnectionPool, mut events: Receiver<PoolEvent>, seed: SocketAddr) {
///     pool.dial_control(DialTarget { addr: seed, node: None });
///     while let Some(event) = events.recv().await {
///         match event {
///             PoolEvent::LinkUp(link) => println!("{} is linked", link.node()),
///             PoolEvent::LinkDown { link, reason, .. } => println!("{} is gone: {reason}", link.node()),
///             PoolEvent::Dialled { target, outcome: Err(error) } => println!("{}: {}", target.addr, error.chain()),
///             PoolEvent::Request(request) => echo(request),
///             _ => {}
///         }
///     }
/// }
///
/// fn echo(request: InboundRequest) {
///     let frame = request.frame.clone();
///     request.answer(frame.kind, frame.body);
/// }
/// ```
#[derive(Debug)]
#[non_exhaustive]
pub enum PoolEvent {
    /// A control link to a peer is up, or a better one has replaced the previous one.
    LinkUp(Link),
    /// The control link to a peer has ended and left the pool.
    LinkDown {
        /// The link that ended.
        link: Link,
        /// Why it ended, as text.
        reason: String,
        /// Whether the peer announced that it is shutting down.
        leaving: bool,
    },
    /// A control dial ended. If it succeeded, `LinkUp` came before.
    Dialled {
        /// What was dialled.
        target: DialTarget,
        /// The link now in use, or why there is none.
        outcome: Result<Link, Arc<DialError>>,
    },
    /// The system refused to send to an address: no route, or a firewall. Reported at most five times a second.
    SendRefused {
        /// The address.
        addr: SocketAddr,
    },
    /// A datagram on a control link.
    Datagram {
        /// The link it came on.
        link: Link,
        /// Its content.
        bytes: Bytes,
    },
    /// A request on a stream of a control link.
    Request(InboundRequest),
}

/// A request that waits for its answer, for five seconds at most. Dropping it resets the stream.
#[derive(Debug)]
#[must_use = "dropping it rejects the request"]
pub struct InboundRequest {
    /// The link it came on.
    pub link: Link,
    /// The request's kind and body.
    pub frame: Frame,
    pub(super) answer: oneshot::Sender<Frame>,
}

impl InboundRequest {
    /// Sends the answer. If the peer no longer waits, nothing happens.
    pub fn answer(self, kind: u16, body: Vec<u8>) {
        // The receiver is gone only when the request was given up.
        let _ = self.answer.send(Frame { kind, body });
    }
}

/// Serves the streams that peers open on data links, each in its own task, which the pool joins at shutdown.
///
/// A [`Router`](crate::Router) serves them by channel. Without one:
///
/// ```no_run
/// use cluster_pool::hello::AdmitAll;
/// use cluster_pool::link::{Link, LinkStream};
/// use cluster_pool::pool::StreamServer;
/// use cluster_pool::{ConnectionPool, PoolConfig, Serving};
/// use std::sync::Arc;
///
/// /// Echoes each stream.
/// #[derive(Debug)]
/// struct Echo;
///
/// #[async_trait::async_trait]
/// impl StreamServer for Echo {
///     async fn serve(&self, link: &Link, mut stream: LinkStream) {
///         match tokio::io::copy(&mut stream.recv, &mut stream.send).await {
///             Ok(_) => stream.send.finish(),
///             Err(error) => println!("a stream of {} ended early: {error}", link.node()),
///         }
///     }
/// }
///
/// # fn example(transport: Arc<dyn cluster_pool::Transport>, hello: cluster_pool::Hello) {
/// let serving = Serving { streams: Arc::new(Echo), admission: Arc::new(AdmitAll), links: None };
/// let (pool, events) = ConnectionPool::start(transport, hello, PoolConfig::new(), serving);
/// # }
/// ```
#[cfg_attr(feature = "mock", mockall::automock)]
#[async_trait]
pub trait StreamServer: Send + Sync + fmt::Debug {
    /// Serves one stream to its end. A pool that closes waits only while the stream is open, so after finishing it,
    /// wait for the sending half's `poll_stopped`, which is ready once the peer has received everything or reads no
    /// more. A [`Router`](crate::Router) spares its handlers that.
    async fn serve(&self, link: &Link, stream: LinkStream);

    /// Serves one stream on which only the peer sends. The default refuses it.
    async fn serve_uni(&self, link: &Link, mut stream: LinkRecv) {
        tracing::debug!(peer = %link.node(), "no handler for an incoming unidirectional stream");
        stream.half.stop(CloseCode::UNSUPPORTED);
    }
}

/// Refuses every stream: for owners that serve none.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoStreams;

#[async_trait]
impl StreamServer for NoStreams {
    async fn serve(&self, _link: &Link, mut stream: LinkStream) {
        stream.recv.stop(CloseCode::UNSUPPORTED);
        stream.send.reset(CloseCode::UNSUPPORTED);
    }
}

/// The TCP port at which clients hold lifelines. It has the number of the pool's own port. A simulated node has none.
pub trait ClientLifelines: Send + Sync + fmt::Debug {
    /// Whether this process listens on the port.
    fn is_listening(&self) -> bool;

    /// From now on, a client with these keys may hold a lifeline.
    fn admit_client(&self, keys: &Keys);

    /// Revokes these keys.
    fn dismiss_client(&self, keys: &Keys);
}

/// What serves and admits peers.
///
/// An admission that needs the pool holds a weak reference to it, because the pool holds the admission:
///
/// ```no_run
/// use cluster_pool::hello::{Admission, Refusal};
/// use cluster_pool::pool::{NoStreams, WeakPool};
/// use cluster_pool::transport::LinkClass;
/// use cluster_pool::{ConnectionPool, Hello, PoolConfig, Serving};
/// use std::sync::{Arc, OnceLock};
///
/// /// Lets clients in only while the pool has fewer than forty connections.
/// #[derive(Debug, Default)]
/// struct WhileQuiet(OnceLock<WeakPool>);
///
/// #[async_trait::async_trait]
/// impl Admission for WhileQuiet {
///     async fn admit(&self, hello: &Hello, _class: LinkClass) -> Result<(), Refusal> {
///         let places = self.0.get().and_then(WeakPool::upgrade).map_or(0, |pool| pool.stats().places);
///         if hello.client && places >= 40 { Err(Refusal::Full { limit: None }) } else { Ok(()) }
///     }
/// }
///
/// # fn example(transport: Arc<dyn cluster_pool::Transport>, hello: Hello) {
/// let admission = Arc::new(WhileQuiet::default());
/// let serving = Serving { streams: Arc::new(NoStreams), admission: admission.clone(), links: None };
/// let (pool, events) = ConnectionPool::start(transport, hello, PoolConfig::new(), serving);
/// admission.0.set(pool.downgrade()).expect("set once");
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Serving {
    /// Serves the streams that peers open on data links.
    pub streams: Arc<dyn StreamServer>,
    /// Decides which peers become links.
    pub admission: Arc<dyn Admission>,
    /// Runs the data links and the code that serves their streams. `None` uses the [transport's
    /// choice](crate::Transport::links), or else the spawner of the pool's other tasks. Packets are received there,
    /// too. Control links stay on the pool's own spawner, which takes over receiving whenever this one does not keep
    /// up. So blocking or overloading this one stops none of membership's probes. If its runtime ends before the pool,
    /// its links end, and new ones run with the pool.
    pub links: Option<Arc<dyn Spawner>>,
}

impl Default for Serving {
    fn default() -> Self {
        Self { streams: Arc::new(NoStreams), admission: Arc::new(AdmitAll), links: None }
    }
}
