//! Nodes for tests of links: a pool, a router and peers without membership, over memory, loopback or the simulated
//! network.
//!
//! The same test runs over each [`Wire`]: a peer must behave the same on all of them.

mod node;
mod server;
mod tcp;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use cluster_pool::hello::AdmitAll;
use cluster_pool::identity::Validity;
use cluster_pool::link::LinkStream;
use cluster_pool::{
    Admission, Authority, ConnectionPool, Credentials, Hello, Identity, Link, NodeSecret, PoolConfig, QuicConfig,
    QuicTransport, Role, Router, Serving, Spawner, StreamServer, Transport,
};
use cluster_types::{Incarnation, Life, Seed};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

pub use server::{ECHO, Script, TestServer};
pub use tcp::{Listening, transport_over_tcp};

use crate::host::gate::Gate;
use crate::host::machine::quic_seed;
use crate::memory::MemoryNet;
use crate::net::{LinkModel, SimNet};
use crate::panics::ProblemLog;
use crate::trace::Trace;
pub use node::TestNode;

/// The transport for the links of a [`TestCluster`].
#[derive(Debug, Clone)]
pub enum Wire {
    /// In memory: everything arrives at once.
    Memory(MemoryNet),
    /// Real packets on this machine's loopback interface.
    Loopback,
    /// Like [`Loopback`](Self::Loopback), but over TCP, as where UDP is blocked.
    Tcp,
    /// The simulated network, in virtual time. The runtime's clock must be paused.
    Simulated(SimNet, Seed),
}

impl Wire {
    /// Links in memory.
    #[must_use]
    pub fn memory() -> Self {
        Self::Memory(MemoryNet::new())
    }

    /// Links over simulated paths. The same seed gives the same faults. Must be called within a runtime whose clock is
    /// paused.
    #[must_use]
    pub fn simulated(seed: u64, paths: LinkModel) -> Self {
        let seed = Seed::new(seed);
        Self::Simulated(SimNet::new(seed.derive("net", 0), paths, Trace::default()), seed)
    }

    const fn is_simulated(&self) -> bool {
        matches!(self, Self::Simulated(..))
    }
}

/// The time at which simulated certificates are checked, in seconds since 1970. It is within their validity.
const SIMULATED_UNIX_S: u64 = 1_795_000_000;

/// Nodes of one cluster with their own certificate authority. Dropping it ends them all.
///
/// ```
/// use cluster_pool::{Channel, PeerConfig, PoolConfig, Router, request_fn};
/// use cluster_testkit::{TestCluster, TestNode, Wire};
/// use std::time::Duration;
///
/// const ECHO: Channel = Channel(1);
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// for wire in [Wire::memory(), Wire::Loopback] {
///     let mut cluster = TestCluster::new(wire);
///     let echo = Router::builder().on_request(ECHO, request_fn(|_from, body| async move { Ok(body) })).build()?;
///     let server: TestNode = cluster.node("server", echo, PoolConfig::new());
///     let client: TestNode = cluster.node("client", Router::new(), PoolConfig::new());
///
///     let peer = client.peer(&server, PeerConfig::new());
///     let reply = peer.request(ECHO, "hello", Duration::from_secs(5)).await?;
///     assert_eq!((reply.body, server.messages()), ("hello".into(), 1));
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct TestCluster {
    wire: Wire,
    authority: Arc<Authority>,
    /// Dropping these tasks ends them.
    _tasks: JoinSet<()>,
    next_host: usize,
    troubles: ProblemLog,
    quic: QuicConfig,
    listening: Mutex<Vec<Listening>>,
}

impl TestCluster {
    /// Creates a cluster without nodes. Must be called within a tokio runtime.
    ///
    /// # Panics
    /// The system cannot provide randomness for keys.
    #[must_use]
    pub fn new(wire: Wire) -> Self {
        let mut tasks = JoinSet::new();
        if let Wire::Simulated(net, _) = &wire {
            tasks.spawn(net.clone().carry());
        }
        let name = "test".parse().unwrap_or_else(|e| panic!("a name: {e}"));
        let authority = Authority::generate(name, Self::unix_s(&wire));
        let authority = authority.unwrap_or_else(|e| panic!("a test needs an authority: {e}"));
        Self {
            wire,
            authority: Arc::new(authority),
            _tasks: tasks,
            next_host: 1,
            troubles: ProblemLog::default(),
            quic: QuicConfig::default(),
            listening: Mutex::default(),
        }
    }

    /// Sets the transport settings of nodes started from now on. The wire still controls randomness and time.
    #[must_use]
    pub fn with_quic(mut self, quic: QuicConfig) -> Self {
        self.quic = quic;
        self
    }

    fn unix_s(wire: &Wire) -> u64 {
        let real = std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
        if wire.is_simulated() { SIMULATED_UNIX_S } else { real }
    }

    /// The authority that signs the nodes' certificates.
    #[must_use]
    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// The transport for the nodes' links.
    #[must_use]
    pub const fn wire(&self) -> &Wire {
        &self.wire
    }

    /// The panics in nodes' tasks, as text. Recorded only over the simulated network, where each node runs its own
    /// tasks.
    #[must_use]
    pub fn troubles(&self) -> Vec<String> {
        self.troubles.all()
    }

    /// Issues credentials for a member.
    ///
    /// # Panics
    /// The name is invalid.
    #[must_use]
    pub fn credentials(&self, name: &str) -> Credentials {
        self.issue(Role::Node(name.parse().unwrap_or_else(|e| panic!("{name:?}: {e}"))))
    }

    /// Issues credentials for a client.
    ///
    /// # Panics
    /// The name is invalid.
    #[must_use]
    pub fn client_credentials(&self, name: &str) -> Credentials {
        self.issue(Role::Client(name.parse().unwrap_or_else(|e| panic!("{name:?}: {e}"))))
    }

    fn issue(&self, role: Role) -> Credentials {
        let holder = format!("{role:?}");
        let identity = Identity { cluster: self.authority.cluster().clone(), role };
        let issued = self.authority.issue_identity(identity, Validity::days(Self::unix_s(&self.wire), 30));
        let issued = issued.unwrap_or_else(|e| panic!("a test needs certificates: {e}"));
        let Wire::Simulated(_, seed) = &self.wire else { return issued };
        // Connection ids are derived from the secret.
        issued.with_secret(NodeSecret::from_bytes(quic_seed(seed.derive(&holder, self.next_host as u64))))
    }

    /// Creates a transport with a new address, and the spawner for its owner's tasks.
    ///
    /// # Panics
    /// No port can be bound.
    pub fn transport(&mut self, credentials: &Credentials) -> (Arc<dyn Transport>, Arc<dyn Spawner>) {
        let host = self.next_host;
        self.next_host += 1;
        let (transport, gate) = self.transport_of(host, 0, credentials);
        (transport, Arc::new(gate))
    }

    fn transport_of(&self, host: usize, boot: u64, credentials: &Credentials) -> (Arc<dyn Transport>, Gate) {
        let gate = Gate::new(Handle::current(), credentials.name().to_string(), self.troubles.clone());
        let transport: Arc<dyn Transport> = match &self.wire {
            Wire::Memory(net) if boot == 0 => Arc::new(net.transport(credentials)),
            Wire::Memory(net) => {
                Arc::new(net.transport_at(SocketAddr::from(([127, 0, 0, 1], host as u16)), credentials))
            }
            Wire::Loopback => {
                let any = SocketAddr::from(([127, 0, 0, 1], 0));
                let bound = QuicTransport::bind(any, self.quic.clone(), credentials);
                Arc::new(bound.unwrap_or_else(|e| panic!("a test needs a port: {e}")))
            }
            Wire::Tcp => {
                let (transport, listening) = transport_over_tcp(self.quic.clone(), credentials);
                self.listening.lock().unwrap_or_else(PoisonError::into_inner).push(listening);
                transport
            }
            Wire::Simulated(net, seed) => {
                let [high, low] = (host as u16).to_be_bytes();
                let socket = net.bind(host, SocketAddr::from(([10, 1, high, low], 7_000)));
                let draws = seed.derive("host", host as u64).derive("boot", boot);
                let mut rng_seed = [0; 32];
                rng_seed[..8].copy_from_slice(&draws.draw(0).to_le_bytes());
                let config = QuicConfig {
                    rng_seed: Some(rng_seed),
                    unix_time: Some(Arc::new(|| Duration::from_secs(SIMULATED_UNIX_S))),
                    ..self.quic.clone()
                };
                let over = QuicTransport::over(Arc::new(socket), Arc::new(gate.clone()), config, credentials);
                Arc::new(over.unwrap_or_else(|e| panic!("invalid credentials: {e}")))
            }
        };
        (transport, gate)
    }

    /// Starts a node with these pool settings and this router.
    ///
    /// # Panics
    /// The name is invalid, or no port can be bound.
    pub fn node(&mut self, name: &str, router: Router, config: PoolConfig) -> TestNode {
        self.node_admitting(name, router, config, Arc::new(AdmitAll))
    }

    /// Like [`node`](Self::node), with an admission policy.
    ///
    /// # Panics
    /// Like [`node`](Self::node).
    pub fn node_admitting(
        &mut self,
        name: &str,
        router: Router,
        config: PoolConfig,
        admission: Arc<dyn Admission>,
    ) -> TestNode {
        let (credentials, host) = (self.credentials(name), self.next_host);
        self.next_host += 1;
        let parts = Parts { credentials, host, config, admission };
        self.boot(parts, router, 0)
    }

    fn boot(&self, parts: Parts, router: Router, boot: u64) -> TestNode {
        let (transport, gate) = self.transport_of(parts.host, boot, &parts.credentials);
        let addr = transport.local_addr();
        let hello = Hello::of(
            parts.credentials.identity(),
            Life::new(1_000 + boot, parts.host as u32),
            Incarnation::from_raw(1 + boot),
            addr,
        );
        let counted = Arc::new(Counted { router: router.clone(), ..Counted::default() });
        let admission =
            Arc::new(CountedAdmission { counted: Arc::clone(&counted), admission: Arc::clone(&parts.admission) });
        let serving = Serving { streams: Arc::clone(&counted) as _, admission, links: None };
        // Without membership there are no control links, so no events need to be read.
        let (pool, _events) = ConnectionPool::start_on(
            Arc::new(gate.clone()),
            Arc::clone(&transport),
            hello,
            parts.config.clone(),
            serving,
        );
        TestNode { pool, router, addr, transport, gate, counted, parts, boot, peers: Mutex::default() }
    }

    /// Restarts a killed node with a new life. It gets its old address if the wire supports that.
    pub fn restart(&self, killed: Killed, router: Router) -> TestNode {
        let Killed { parts, boot } = killed;
        self.boot(parts, router, boot + 1)
    }
}

#[derive(Debug)]
struct Parts {
    credentials: Credentials,
    host: usize,
    config: PoolConfig,
    admission: Arc<dyn Admission>,
}

/// What is needed to restart a killed node.
#[derive(Debug)]
pub struct Killed {
    parts: Parts,
    boot: u64,
}

/// Counts incoming connections and streams.
#[derive(Debug, Default)]
struct Counted {
    router: Router,
    connections: AtomicU64,
    streams: AtomicU64,
}

#[async_trait]
impl StreamServer for Counted {
    async fn serve(&self, link: &Link, stream: LinkStream) {
        self.streams.fetch_add(1, Ordering::Relaxed);
        self.router.serve(link, stream).await;
    }
}

#[derive(Debug)]
struct CountedAdmission {
    counted: Arc<Counted>,
    admission: Arc<dyn Admission>,
}

#[async_trait]
impl Admission for CountedAdmission {
    async fn admit(&self, hello: &Hello, class: cluster_pool::LinkClass) -> Result<(), cluster_pool::Refusal> {
        self.counted.connections.fetch_add(1, Ordering::Relaxed);
        self.admission.admit(hello, class).await
    }
}
