//! Clients of a simulation: programs outside the cluster, on machines of their own without faults.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, SystemTime};

use cluster_manager::Credentials;
use cluster_manager::host::WallClock;
use cluster_manager::pool::client::ClientHost;
use cluster_pool::client::ClientError;
use cluster_pool::identity::NodeSecret;
use cluster_pool::resolver::Resolver;
use cluster_pool::{ConnectionConfig, ConnectionManager, QuicConfig, QuicTransport, Spawner};
use cluster_types::{Rng, Seed};
use tokio::time::Instant;

use super::node::shared;
use super::system::Ending;
use crate::host::gate::Gate;
use crate::host::machine::quic_seed;
use crate::host::{SimWallClock, Values};
use crate::naming::addr_of;
use crate::net::SimNet;
use crate::program::successes::Successes;
use crate::trace::Trace;

/// Clients' machines are numbered from here. There are always fewer nodes than this.
pub(crate) const CLIENTS_FROM: usize = 200_000;

/// A program that talks to the cluster without being a member.
#[derive(Debug, Clone)]
pub struct SimClient {
    pub(crate) index: usize,
    pub(crate) nodes: usize,
    pub(crate) shared: Values,
    pub(crate) trace: Trace,
    pub(crate) seed: Seed,
    pub(crate) origin: Instant,
    pub(crate) tasks: Gate,
    pub(crate) net: SimNet,
    pub(crate) credentials: Credentials,
    pub(crate) wall_clock: Arc<SimWallClock>,
    pub(crate) resolver: Arc<dyn Resolver>,
    /// How often this client has connected.
    pub(crate) connected: Arc<AtomicU16>,
}

/// The program of a client.
pub(crate) type ClientProgram = Arc<dyn Fn(SimClient) -> Ending + Send + Sync>;

impl SimClient {
    /// The number of this client, from 0.
    #[must_use]
    pub const fn index(&self) -> usize {
        self.index
    }

    /// The addresses of the schedule's nodes, in order of their numbers, as a client's list of hosts.
    #[must_use]
    pub fn hosts(&self) -> Vec<String> {
        (0..self.nodes).map(|node| addr_of(node).to_string()).collect()
    }

    /// Creates this client's connections to the nodes over the simulated network, from a new port. It does not connect
    /// to any node yet.
    ///
    /// # Errors
    /// See [`ConnectionManager::start`].
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn connect(&self, config: ConnectionConfig) -> Result<ConnectionManager, ClientError> {
        let place = CLIENTS_FROM + self.index;
        let nth = self.connected.fetch_add(1, Ordering::Relaxed);
        let mut addr = addr_of(place);
        addr.set_port(addr.port() + nth);
        let socket = Arc::new(self.net.bind(place, addr));
        let seed = self.seed.derive("connections", u64::from(nth));
        let clock = Arc::clone(&self.wall_clock);
        let unix_time = Arc::new(move || Duration::from_millis(clock.unix_ms())) as _;
        let quic = QuicConfig { rng_seed: Some(quic_seed(seed)), unix_time: Some(unix_time), ..QuicConfig::default() };
        let credentials = self.credentials.clone().with_secret(NodeSecret::from_bytes(quic_seed(self.seed)));
        let transport = QuicTransport::over(socket, Arc::new(self.tasks.clone()), quic, &credentials)?;
        let host = ClientHost {
            transport: Arc::new(transport),
            spawner: Arc::new(self.tasks.clone()),
            resolver: Arc::clone(&self.resolver),
            seed: seed.draw(0),
        };
        ConnectionManager::start_on(host, &self.credentials, config).await
    }

    /// The value that [`Simulation::sharing`](crate::Simulation::sharing) made for this world.
    ///
    /// # Panics
    /// This world shares no value of this type.
    #[must_use]
    pub fn shared<T: Any + Send + Sync>(&self) -> Arc<T> {
        shared(&self.shared)
    }

    /// Counts one operation towards the goodput that [`Simulation::recovering`](crate::Simulation::recovering) checks.
    /// Do not count one that was refused, or that ended too late to be of use.
    pub fn note_success(&self) {
        Successes::note(&self.shared);
    }

    /// Writes a line to the trace, for instance a request or its reply.
    pub fn note(&self, text: &str) {
        self.trace.note_text(self.now(), &format!("client {}: {text}", self.index));
    }

    /// Time since the world began.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    /// The time on this machine's wall clock.
    #[must_use]
    pub fn clock(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.wall_clock.unix_ms())
    }

    /// Random numbers that repeat with the seed. Each purpose and each client has a sequence of its own.
    #[must_use]
    pub fn rng(&self, purpose: &str) -> Rng {
        self.seed.derive(purpose, 0).stream()
    }

    /// Spawns a task that ends with this client.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        Spawner::spawn(&self.tasks, Box::pin(task));
    }

    /// Waits in virtual time.
    pub async fn sleep(&self, span: Duration) {
        tokio::time::sleep(span).await;
    }
}
