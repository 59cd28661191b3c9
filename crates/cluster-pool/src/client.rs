//! A client's connections to the nodes of a cluster: client-side load balancing over a list of hosts, with one shared
//! connection to each, outlier detection and retries.
//!
//! A client is not a member. It knows hosts by name or address, and learns from their certificates which nodes answer
//! there. A host that fails is avoided for a while. It is tried again after that, or when no other host is left.

// # Terms
// - A *call* is what the application asks for, and consists of one or more *attempts*.
// - An *avoided* host gets calls only if no other can.
// - A process has *departed* when it has left the list of members that the client follows.
//
// # The way of an attempt
// The table counts two things for each host, and each count must be undone exactly once:
//
// 1. The table chooses a host, and counts the caller as one of its *users*. The caller gets a `ManagedConnection`,
//    and dropping that calls the table's `handle_returned`.
// 2. A request or an operation on that connection is an *open call*, from the table's `begin_call` until its
//    `handle_outcome`. A `TrackedCall` makes both calls. The outcome decides the host's health.
//
// A user may have no open call, or many. The larger of the two counts is the host's load.
//
// The table is reached only through `Driver::update`, which locks it for one closure, and then starts the dials and
// look-ups that it has asked for. The table's time is a `cluster_types::Instant` from `Driver::now`, which counts from
// the client's start. Deadlines and sleeps use tokio's `Instant`.

mod attempts;
pub(crate) mod config;
pub(crate) mod connection;
mod driver;
mod error;
mod further_links;
pub(crate) mod handle;
mod health;
pub(crate) mod internal;
mod lifeline;
mod need;
mod options;
mod outlier;
mod report;
mod retry;
pub(crate) mod retry_budget;
mod table;

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster_identity::{Credentials, CredentialsSource, Role};
use cluster_transport::{QuicConfig, QuicTransport, RuntimeSpawner, Spawner, Transport};
use cluster_types::internal::sync::Mutex;
use cluster_types::{Incarnation, Life, NodeId, Seed};
use futures_util::stream::{Stream, StreamExt};
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

pub(crate) use config::ConnectionConfig;
pub use config::Policy;
pub(crate) use connection::ManagedConnection;
pub use connection::TrackedCall;
pub(crate) use connection::late_outcome::LateOutcome;
pub use error::{ClientError, HostFailure, RetryError};
pub use health::CallOutcome;
pub use report::{AvoidReason, ClientMetrics, HostHealth};
pub use retry::{MaybeUnsent, Retry};
pub use table::MemberHost;

use crate::message::Channel;
use crate::pool::renewal::Renewal;
use crate::pool::{ConnectionPool, NoStreams, PoolStats, Serving};
use crate::resolver::{Resolver, SystemResolver};
use crate::wire::hello::Hello;
pub(crate) use attempts::Attempts;
use driver::{Driver, sleep_until_some};
pub(crate) use handle::ConnectionManager;
pub(crate) use need::Need;
use options::CallOptions;
use retry_budget::RetryAccount;
use table::HostId;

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

/// What all clones of a [`ConnectionManager`] share.
#[derive(Debug)]
struct Inner {
    pool: ConnectionPool,
    config: ConnectionConfig,
    driver: Arc<Driver>,
    seed: Seed,
    /// The retry budget and the metrics.
    account: Arc<Mutex<RetryAccount>>,
    /// Set by the first call of `follow_hosts`.
    is_following: AtomicBool,
    /// The task that reads the credentials again, if they come from a source. It ends when this is dropped.
    renewal: OnceLock<Renewal>,
}

#[derive(Debug, Clone)]
struct Handle {
    inner: Arc<Inner>,
    /// Ends the tasks when the last handle is dropped. The handle that such a task holds has none.
    _owner: Option<Arc<DropGuard>>,
    options: CallOptions,
}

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
        Self::assemble(host, credentials, config).await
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
        // The renewal takes the first credentials and revocations to be in use already, and passes on only changes.
        manager.0.inner.pool.revoke(revoked.clone());
        let user = Arc::new(manager.0.inner.pool.downgrade());
        let renewal = Renewal::start(source, (credentials, revoked), &RuntimeSpawner::current(), unix_s, user);
        // This is the only place that sets it.
        let _ = manager.0.inner.renewal.set(renewal);
        Ok(manager)
    }

    /// Like [`start`](Self::start), in the given environment. The client opens no socket of its own, and so holds no
    /// [lifelines](ConnectionConfig::lifelines).
    ///
    /// # Errors
    /// As for [`start`](Self::start).
    pub async fn start_on(
        host: ClientHost,
        credentials: &Credentials,
        config: ConnectionConfig,
    ) -> Result<Self, ClientError> {
        Self::assemble(host, credentials, config.with_lifelines(false)).await
    }

    async fn assemble(
        host: ClientHost,
        credentials: &Credentials,
        config: ConnectionConfig,
    ) -> Result<Self, ClientError> {
        let Role::Client(_) = &credentials.identity().role else {
            return Err(ClientError::NotAClient { identity: credentials.identity().uri() });
        };
        config.check()?;
        let seed = Seed::new(host.seed);
        // A hello is what each side of a new link says about itself. A client is in no list of members, so it draws its
        // life from the seed, and its incarnation is always 0.
        let hello = Hello::of(
            credentials.identity(),
            Life::from_raw(seed.derive("client", 0).get()),
            Incarnation::from_raw(0),
            host.transport.local_addr(),
        );
        let serving = Serving { streams: Arc::new(NoStreams), ..Serving::default() };
        let limits = config.pool.clone().with_max_per_peer(config.pool.max_per_peer.max(config.connections_per_host));
        // Events come from the links that carry membership, which a client does not have.
        let (pool, _events) =
            ConnectionPool::start_on(Arc::clone(&host.spawner), host.transport, hello, limits, serving);
        let driver = Driver::start(&pool, &config, host.resolver, host.spawner, seed.derive("choices", 0)).await?;
        let owner = Arc::new(driver.closed.clone().drop_guard());
        let inner = Inner {
            pool,
            driver,
            seed,
            account: Arc::new(Mutex::new(RetryAccount::new(config.retry_budget))),
            is_following: AtomicBool::new(false),
            renewal: OnceLock::new(),
            config,
        };
        Ok(Self(Handle::new(Arc::new(inner), Some(owner))))
    }

    /// A connection to one of the nodes, chosen by the policy, which avoids unhealthy hosts. The call waits at most
    /// 250 ms for a dial if another host has a link. If none has, each host is tried once, the unhealthy ones too.
    /// Dropping the connection returns it. With a deadline, that wait takes at most a quarter of the time left.
    ///
    /// # Errors
    /// No host could be reached. The error lists each host and its failure.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn get_connection(&self) -> Result<ManagedConnection, ClientError> {
        self.0.check_has_time()?;
        self.0.inner.connect(self.0.options.preferred.as_ref(), &[], Need::Stream, self.0.deadline()).await
    }

    /// Like [`get_connection`](Self::get_connection), but prefers this node if it answers: for requests that every
    /// other node would have to forward, such as those to the leader of a group. Hosts whose node is not known yet are
    /// tried before those of other nodes. The call waits up to a second for such a dial, and at most for half of
    /// the time until its deadline.
    ///
    /// # Errors
    /// As for [`get_connection`](Self::get_connection).
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn get_connection_preferring(&self, node: &NodeId) -> Result<ManagedConnection, ClientError> {
        self.0.check_has_time()?;
        self.0.inner.connect(Some(node), &[], Need::Stream, self.0.deadline()).await
    }

    /// Takes the hosts from a stream, each item of which lists all servers that calls should go to. `cluster-manager`
    /// builds on this to follow a cluster's members. `source` gets a handle that does not keep the client open, and the
    /// stream is read until the client is closed or dropped. If it ends or panics, its last list stays.
    ///
    /// From the first list on, calls go only to processes that a list has named, and a new one is dialled at once. The
    /// last 16 that have left the list remain the last resort, unless they are [rejected](MemberHost::rejected). When a
    /// process leaves the list, its calls with [`Retry::Always`] are repeated elsewhere at once, if they have a retry
    /// left. All others go on.
    ///
    /// # Errors
    /// The client already follows a stream.
    pub fn follow_hosts<S>(&self, source: impl FnOnce(Self) -> S) -> Result<(), ClientError>
    where
        S: Stream<Item = Vec<MemberHost>> + Send + 'static,
    {
        if self.0.inner.is_following.swap(true, Ordering::Relaxed) {
            let reason = "the client already follows a list of hosts: start another client for another list".to_owned();
            return Err(ClientError::Config { reason });
        }
        let lists = source(Self(Handle::new(Arc::clone(&self.0.inner), None)));
        let driver = Arc::clone(&self.0.inner.driver);
        let take = move |list: std::thread::Result<Vec<MemberHost>>| match list {
            Ok(members) => driver.set_members(&members),
            Err(_panic) => tracing::error!("the stream of hosts has panicked: the client keeps its last list"),
        };
        self.0.inner.driver.spawn(AssertUnwindSafe(lists).catch_unwind().map(take).collect());
        Ok(())
    }

    /// Avoids a node for a while, for callers that know more about its health than the connection does. Returns whether
    /// the node is known here.
    pub fn mark_node_unhealthy(&self, node: &NodeId) -> bool {
        self.0.inner.driver.update(|table, now| table.handle_marked(now, node))
    }

    /// Runs an operation with a connection. If it fails, runs it again with another one, after 100, 200, 400 ms and so
    /// on, each multiplied by a random factor of 1 to 1.5. An operation that may already have taken effect is repeated
    /// only with [`Retry::Always`]. The [deadline](ConnectionConfig::deadline) and the
    /// [budget](ConnectionConfig::retry_budget) end the retries earlier, if they are set.
    ///
    /// The handlers of the operation's requests are told the deadline if it comes before their timeout. Those of its
    /// streams are not, because a stream may outlast the operation.
    ///
    /// # Errors
    /// The last failure, and the number of attempts.
    ///
    /// # Cancel safety
    /// As cancel safe as the operation.
    pub async fn execute_with_retry<T, E: MaybeUnsent, D>(
        &self,
        retry: Retry,
        operation: impl FnMut(Arc<ManagedConnection>) -> D,
    ) -> Result<T, RetryError<E>>
    where
        D: Future<Output = Result<T, E>>,
    {
        self.execute_needing(Need::Stream, retry, operation).await
    }

    /// The same for an operation whose need is known.
    pub(crate) async fn execute_needing<T, E: MaybeUnsent, D: Future<Output = Result<T, E>>>(
        &self,
        need: Need,
        retry: Retry,
        operation: impl FnMut(Arc<ManagedConnection>) -> D,
    ) -> Result<T, RetryError<E>> {
        Attempts::new(Cow::Borrowed(&self.0), retry, need)
            .run(operation)
            .await
            .inspect_err(|_| self.0.inner.account.lock().metrics.failed += 1)
    }

    /// The attempts of a streaming call, which ends at `ends`.
    pub(crate) fn attempts_of_call(&self, channel: Channel, retry: Retry, ends: Option<Instant>) -> Attempts<'static> {
        Attempts::new(Cow::Owned(self.0.clone()), retry, Need::Call(channel)).until(ends)
    }

    /// Every host, with the node that answers there and its health.
    #[must_use]
    pub fn hosts(&self) -> Vec<HostHealth> {
        self.0.inner.driver.report()
    }

    /// Counts of the calls and their retries.
    #[must_use]
    pub fn metrics(&self) -> ClientMetrics {
        self.0.inner.account.lock().metrics
    }

    /// Statistics of the connections.
    #[must_use]
    pub fn stats(&self) -> PoolStats {
        self.0.inner.pool.stats()
    }

    /// Uses other credentials from now on; see [`Transport::reload`].
    ///
    /// # Errors
    /// The credentials are for another identity or cannot be used. The old ones stay in use.
    pub fn reload(&self, credentials: &Credentials) -> Result<(), cluster_identity::ReloadError> {
        self.0.inner.pool.reload(credentials)
    }

    /// Waits up to `timeout` for work in progress, then closes every connection. Returns whether everything ended by
    /// itself in time. This closes the client for all its clones, whatever their options.
    ///
    /// # Cancel safety
    /// Safe, but connections that are still open stay open until the next call.
    pub async fn close(&self, timeout: Duration) -> bool {
        // Draining makes new calls fail with `Closed`. Cancelling ends the driver's tasks, and wakes the calls that
        // wait for a host or for a retry.
        self.0.inner.pool.drain();
        self.0.inner.driver.closed.cancel();
        self.0.inner.pool.close(timeout).await
    }
}

impl Inner {
    /// A connection for one attempt. `tried` has the hosts on which the call's earlier attempts have failed.
    async fn connect(
        &self,
        preferred: Option<&NodeId>,
        tried: &[HostId],
        need: Need,
        deadline: Option<Instant>,
    ) -> Result<ManagedConnection, ClientError> {
        tokio::select! {
            biased;
            connected = self.driver.connect(&self.pool, preferred, tried, need, deadline) => {
                connected.map(|(lease, chosen)| ManagedConnection::new(lease, &chosen, Arc::clone(&self.driver)))
            }
            () = sleep_until_some(deadline) => Err(ClientError::Deadline { failures: self.driver.update(|table, _| table.failures()) }),
        }
    }
}
