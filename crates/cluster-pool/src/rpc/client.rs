//! A client's connections to the nodes of a cluster: a list of hosts, with one shared connection to each, chosen by
//! load and health.
//!
//! A client is not a member. It knows hosts by name or address, and learns from their certificates which nodes answer
//! there. A host that fails is avoided for a while. It is tried again after that, or when no other host is left.

mod attempts;
mod config;
mod connection;
mod error;
mod hosts;
mod retry;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster_types::{Incarnation, Life, NodeId, Seed};
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::Instant as Moment;

pub use config::{ConnectionConfig, Policy};
pub use error::{ClientError, HostFailure, RetryError};
pub use hosts::HostHealth;
pub use retry::{MaybeUnsent, Retry};

use crate::deadline::after;
use crate::hello::Hello;
use crate::identity::{Credentials, CredentialsSource, Renewal, Role};
use crate::pool::{ConnectionPool, NoStreams, PoolError, PoolStats, Serving};
use crate::quic::{QuicConfig, QuicTransport};
use crate::resolver::{Resolver, SystemResolver};
use crate::spawn::{RuntimeSpawner, Spawner};
use crate::transport::Transport;
use attempts::Attempts;
pub use connection::ManagedConnection;
use hosts::{Host, Hosts};

/// A failed name lookup is not repeated for this long.
const LOOK_UP_AGAIN: Duration = Duration::from_secs(1);

/// The environment that a client runs in.
#[derive(Debug, Clone)]
pub struct ClientHost {
    /// Connects to nodes.
    pub transport: Arc<dyn Transport>,
    /// Runs the client's tasks.
    pub spawner: Arc<dyn Spawner>,
    /// Looks up host names.
    pub resolver: Arc<dyn Resolver>,
    /// Seeds the client's random choices and delays.
    pub seed: u64,
}

#[derive(Debug)]
struct Inner {
    pool: ConnectionPool,
    config: ConnectionConfig,
    hosts: Hosts,
    resolver: Arc<dyn Resolver>,
    /// How long the last name lookup is valid. Locked during a lookup.
    looked_up: AsyncMutex<Option<Moment>>,
    seed: Seed,
    /// Numbers the random draws, so that no two callers get the same one.
    draws: AtomicU64,
    /// Numbers the retried operations, so that each has its own delays.
    operations: AtomicU64,
    /// Memory for replies.
    /// Set if the credentials come from a source.
    renewal: OnceLock<Renewal>,
}

/// A client's connections. Cheap to clone; clones share everything.
///
/// ```no_run
/// # async fn example(credentials: cluster_pool::Credentials) -> Result<(), Box<dyn std::error::Error>> {
/// use cluster_pool::{Channel, ConnectionConfig, ConnectionManager, Retry};
/// use std::time::Duration;
///
/// let config = ConnectionConfig::new(["db-1.example:7946", "db-2.example:7946"]);
/// let manager = ConnectionManager::start(&credentials, config).await?;
/// let reply = manager
///     .execute_with_retry(Retry::WhenUnsent, |connection| async move {
///         connection.request(Channel(1), "get answer", Duration::from_secs(2)).await
///     })
///     .await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct ConnectionManager(Arc<Inner>);

impl ConnectionManager {
    /// Starts a manager on a free local port and the current tokio runtime. Looks up the hosts but connects to none of
    /// them yet.
    ///
    /// # Errors
    /// The credentials are not a client's, the list of hosts is empty, no host can be found, or no port can be bound.
    pub async fn start(credentials: &Credentials, config: ConnectionConfig) -> Result<Self, ClientError> {
        // IPv6 and IPv4, if the machine has both.
        let bind = |any: IpAddr| QuicTransport::bind(SocketAddr::from((any, 0)), QuicConfig::default(), credentials);
        let transport = bind(Ipv6Addr::UNSPECIFIED.into()).or_else(|_none| bind(Ipv4Addr::UNSPECIFIED.into()))?;
        let mut bytes = [0; 8];
        getrandom::fill(&mut bytes).map_err(|e| ClientError::Randomness { reason: e.to_string() })?;
        let host = ClientHost {
            transport: Arc::new(transport),
            spawner: Arc::new(RuntimeSpawner::current()),
            resolver: Arc::new(SystemResolver),
            seed: u64::from_le_bytes(bytes),
        };
        Self::start_on(host, credentials, config).await
    }

    /// Like [`start`](Self::start), with credentials from a source. The source is read again for as long as the manager
    /// lives: renewed credentials are in use within a minute, and no connection ends because of it.
    ///
    /// # Errors
    /// As for [`start`](Self::start), or the source has no credentials, or a revocation list that cannot be verified.
    pub async fn from_source(
        source: Arc<dyn CredentialsSource>,
        config: ConnectionConfig,
    ) -> Result<Self, ClientError> {
        let unix_s = || std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let none = |source| ClientError::Credentials { source };
        let (credentials, revoked) =
            (source.credentials(unix_s()).await.map_err(none)?, source.revocations().await.map_err(none)?);
        revoked.check(&credentials).map_err(none)?;
        let manager = Self::start(&credentials, config).await?;
        manager.0.pool.revoke(revoked.clone());
        let user = Arc::new(manager.0.pool.downgrade());
        let renewal = Renewal::start(source, (credentials, revoked), &RuntimeSpawner::current(), unix_s, user);
        // This is the only place that sets it.
        let _ = manager.0.renewal.set(renewal);
        Ok(manager)
    }

    /// Like [`start`](Self::start), in the given environment.
    ///
    /// # Errors
    /// As for [`start`](Self::start).
    pub async fn start_on(
        host: ClientHost,
        credentials: &Credentials,
        config: ConnectionConfig,
    ) -> Result<Self, ClientError> {
        let Role::Client(_) = &credentials.identity().role else {
            return Err(ClientError::NotAClient { identity: credentials.identity().uri() });
        };
        config.check()?;
        let seed = Seed::new(host.seed);
        let hello = Hello::of(
            credentials.identity(),
            Life::from_raw(seed.derive("client", 0).get()),
            Incarnation::from_raw(0),
            host.transport.local_addr(),
        );
        let serving = Serving { streams: Arc::new(NoStreams), ..Serving::default() };
        // Events come from control links, which a client does not have.
        let (pool, _events) =
            ConnectionPool::start_on(host.spawner, host.transport, hello, config.pool.clone(), serving);
        let inner = Inner {
            pool,
            hosts: Hosts::default(),
            resolver: host.resolver,
            looked_up: AsyncMutex::new(None),
            seed: seed.derive("choices", 0),
            draws: AtomicU64::new(0),
            operations: AtomicU64::new(0),
            renewal: OnceLock::new(),
            config,
        };
        let manager = Self(Arc::new(inner));
        manager.look_up().await?;
        Ok(manager)
    }

    /// A connection to one of the nodes, chosen by the policy, which avoids unhealthy hosts. Each host is tried once,
    /// the unhealthy ones last. If a host has not answered after a second, the next one is tried in parallel. Dropping
    /// the connection returns it.
    ///
    /// # Errors
    /// No host could be reached. The error lists each host and its failure.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn get_connection(&self) -> Result<ManagedConnection, ClientError> {
        self.connect(None).await
    }

    /// Like [`get_connection`](Self::get_connection), but prefers this node if it answers: for requests that every
    /// other node would have to forward, such as those to the leader of a group. Hosts whose node is not known yet are
    /// tried before those of other nodes.
    ///
    /// # Errors
    /// As for [`get_connection`](Self::get_connection).
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn get_connection_preferring(&self, node: &NodeId) -> Result<ManagedConnection, ClientError> {
        self.connect(Some(node)).await
    }

    async fn connect(&self, preferred: Option<&NodeId>) -> Result<ManagedConnection, ClientError> {
        let inner = &self.0;
        // If the names cannot be looked up now, the addresses found earlier still serve.
        if let Err(error) = self.look_up().await
            && inner.hosts.is_empty()
        {
            return Err(error);
        }
        let mut failures = Vec::new();
        let draw = inner.draws.fetch_add(1, Ordering::Relaxed);
        let order = inner.hosts.in_order(inner.config.policy, inner.seed, draw, preferred);
        let mut attempts = Attempts::new(order, |host: &Arc<Host>| {
            let (pool, addr) = (inner.pool.clone(), host.addr());
            async move { pool.get_or_create_at(addr).await }
        });
        while let Some((host, outcome)) = attempts.next().await {
            match outcome {
                Ok(lease) => {
                    return Ok(ManagedConnection::new(lease, host, inner.config.avoid));
                }
                Err(PoolError::Closing) => return Err(ClientError::Closed),
                Err(error) => {
                    // A full pool is this side's limit, not the host's fault.
                    if !matches!(error, PoolError::PoolFull { .. }) {
                        host.note_failure(inner.config.avoid);
                    }
                    failures.push(HostFailure { host: host.name().to_owned(), addr: host.addr(), source: error });
                }
            }
        }
        // All hosts failed, so their addresses may have changed: look them up again next time, unless a lookup is
        // running or has just failed.
        if let Ok(mut good_until) = inner.looked_up.try_lock()
            && good_until.is_some_and(|until| until > Moment::now() + LOOK_UP_AGAIN)
        {
            *good_until = None;
        }
        Err(ClientError::AllFailed { failures })
    }

    /// Returns a connection, as dropping it does.
    pub fn return_connection(&self, connection: ManagedConnection) {
        drop(connection);
    }

    /// Avoids a node for a while, for callers that know more about its health than the connection does. Returns whether
    /// the node is known here.
    pub fn mark_node_unhealthy(&self, node: &NodeId) -> bool {
        let hosts = self.0.hosts.of_node(node);
        hosts.iter().for_each(|host| host.note_failure(self.0.config.avoid));
        !hosts.is_empty()
    }

    /// Runs an operation with a connection. If it fails, runs it again with another one, after 100, 200, 400 ms and so
    /// on, each multiplied by a random factor of 1 to 1.5. An operation that may already have taken effect is repeated
    /// only with [`Retry::Always`].
    ///
    /// # Errors
    /// The last failure, and the number of attempts.
    ///
    /// # Cancel safety
    /// As cancel safe as the operation.
    pub async fn execute_with_retry<T, E: MaybeUnsent, D>(
        &self,
        retry: Retry,
        mut operation: impl FnMut(Arc<ManagedConnection>) -> D,
    ) -> Result<T, RetryError<E>>
    where
        D: Future<Output = Result<T, E>>,
    {
        let entity = self.0.operations.fetch_add(1, Ordering::Relaxed);
        let mut delays = self.0.config.delays(self.0.seed.derive("retries", entity));
        let mut attempts = 0;
        loop {
            attempts += 1;
            let failed = match self.get_connection().await {
                Ok(connection) => {
                    let connection = Arc::new(connection);
                    match operation(Arc::clone(&connection)).await {
                        Ok(done) => {
                            connection.host.note_success();
                            return Ok(done);
                        }
                        Err(source) if source.is_callers_fault() => {
                            return Err(RetryError::Operation { attempts, source });
                        }
                        Err(source) => {
                            connection.note_failure();
                            let again = retry == Retry::Always || source.is_unsent();
                            let error = RetryError::Operation { attempts, source };
                            if !again {
                                return Err(error);
                            }
                            error
                        }
                    }
                }
                Err(ClientError::Closed) => {
                    return Err(RetryError::NoConnection { attempts, source: ClientError::Closed });
                }
                Err(source) => RetryError::NoConnection { attempts, source },
            };
            if attempts > self.0.config.max_retries {
                return Err(failed);
            }
            tokio::time::sleep(delays.note_failure(cluster_types::Instant::ORIGIN)).await;
        }
    }

    /// Every host, with the node that answers there and its health.
    #[must_use]
    pub fn hosts(&self) -> Vec<HostHealth> {
        self.0.hosts.all().iter().map(|host| host.health()).collect()
    }

    /// Statistics of the connections.
    #[must_use]
    pub fn stats(&self) -> PoolStats {
        self.0.pool.stats()
    }

    /// Uses other credentials from now on; see [`Transport::reload`].
    ///
    /// # Errors
    /// The credentials are for another identity or cannot be used. The old ones stay in use.
    pub fn reload(&self, credentials: &Credentials) -> Result<(), crate::identity::ReloadError> {
        self.0.pool.reload(credentials)
    }

    /// Waits up to `timeout` for work in progress, then closes every connection. Returns whether everything ended by
    /// itself in time.
    ///
    /// # Cancel safety
    /// Safe, but connections that are still open stay open until the next call.
    pub async fn close(&self, timeout: Duration) -> bool {
        self.0.pool.close(timeout).await
    }

    /// Looks up the names if the last lookup has expired.
    async fn look_up(&self) -> Result<(), ClientError> {
        let inner = &self.0;
        let mut looked_up = match inner.looked_up.try_lock() {
            Ok(looked_up) => looked_up,
            // A lookup is already running. With known hosts there is no need to wait for it.
            Err(_held) if !inner.hosts.is_empty() => return Ok(()),
            Err(_held) => inner.looked_up.lock().await,
        };
        if looked_up.is_some_and(|until| Moment::now() < until) {
            return Ok(());
        }
        let (mut found, mut failures, mut unknown) = (Vec::new(), Vec::new(), Vec::new());
        for name in &inner.config.hosts {
            let answer = match name.parse() {
                Ok(addr) => Ok(vec![addr]),
                Err(_no_address) => inner.resolver.resolve(name).await,
            };
            match answer {
                Ok(addrs) if addrs.is_empty() => failures.push(format!("{name}: it has no address")),
                Ok(addrs) => found.extend(addrs.into_iter().map(|addr| (name.clone(), addr))),
                Err(reason) => {
                    failures.push(format!("{name}: {reason}"));
                    unknown.push(name.as_str());
                }
            }
        }
        if found.is_empty() {
            // Callers must not take turns asking a name server that does not answer.
            *looked_up = Some(Moment::now() + LOOK_UP_AGAIN);
            return Err(ClientError::NothingFound { failures });
        }
        for failure in &failures {
            tracing::warn!(target: "cluster_pool::client", %failure, "a host cannot be looked up");
        }
        inner.hosts.replace(found, &unknown);
        *looked_up = Some(after(Moment::now(), inner.config.resolve_interval));
        Ok(())
    }
}
