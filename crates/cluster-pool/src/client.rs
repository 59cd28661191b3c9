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
mod config;
mod connection;
mod driver;
mod error;
mod further_links;
mod health;
mod lifeline;
mod need;
mod options;
mod outlier;
mod report;
mod retry;
mod retry_budget;
mod table;

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster_identity::{Credentials, CredentialsSource, Role};
use cluster_transport::quic::{QuicConfig, QuicTransport};
use cluster_transport::spawn::{RuntimeSpawner, Spawner};
use cluster_transport::transport::Transport;
use cluster_types::sync::Mutex;
use cluster_types::{Incarnation, Life, NodeId, Seed};
use futures_util::stream::{Stream, StreamExt};
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

pub use config::{ConnectionConfig, Policy};
#[doc(hidden)]
pub use connection::late_outcome::LateOutcome;
pub use connection::{ManagedConnection, TrackedCall};
pub use error::{ClientError, HostFailure, RetryError};
pub use health::CallOutcome;
pub use report::{AvoidReason, ClientMetrics, HostHealth};
pub use retry::{MaybeUnsent, Retry};
pub use retry_budget::RetryBudget;
pub use table::MemberHost;

use crate::message::{Channel, Request};
use crate::peer::{PeerError, Reply};
use crate::pool::renewal::Renewal;
use crate::pool::{ConnectionPool, NoStreams, PoolStats, Serving};
use crate::resolver::{Resolver, SystemResolver};
use crate::sync::deadline::after;
use crate::wire::hello::Hello;
pub(crate) use attempts::Attempts;
use driver::{Driver, sleep_until_some};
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

/// A client's connections. Cheap to clone; clones share everything. [`preferring`](Self::preferring) and
/// [`with_deadline`](Self::with_deadline) return clones with other options for their calls.
///
/// ```no_run
/// # async fn example(credentials: cluster_pool::Credentials) -> Result<(), Box<dyn std::error::Error>> {
/// use cluster_pool::{Channel, ConnectionConfig, ConnectionManager, Retry, RetryBudget};
/// use std::time::Duration;
///
/// let config = ConnectionConfig::new(["db-1.example:7946", "db-2.example:7946"])
///     .with_deadline(Duration::from_secs(5))
///     .with_retry_budget(RetryBudget::default());
/// let manager = ConnectionManager::start(&credentials, config).await?;
/// let reply = manager
///     .execute_with_retry(Retry::WhenUnsent, |connection| async move {
///         connection.request(Channel(1), "get answer", Duration::from_secs(2)).await
///     })
///     .await?;
/// # Ok(()) }
/// ```
///
/// # Choosing a host
/// A *host* is one address, and all calls to it share one connection. Each call narrows the hosts in these steps, and
/// skips a step that would leave none. The [`Policy`] chooses among the rest.
///
/// 1. It keeps the hosts that are not avoided for a failure. If all are avoided, all share the load.
/// 2. It prefers followed members, then configured addresses that lead to one, and then departed members. Once a list
///    has arrived, it leaves out the hosts that no list has admitted.
/// 3. It keeps the hosts that it has not tried. On the second and later retries, and on the last one, it prefers such a
///    host even if that is avoided.
/// 4. It keeps the hosts that do not look stuck. A host with five unanswered calls and 250 ms of silence gets one call
///    a second. A preferred node may be silent for that much longer than its last successful call took.
/// 5. It prefers the node that [`preferring`](Self::preferring) or
///    [`get_connection_preferring`](Self::get_connection_preferring) names, and then hosts whose node is unknown.
/// 6. It keeps the hosts whose connection has room for another stream. `ask` needs none, and skips this step.
/// 7. It keeps the hosts that are not avoided for failing a clearly larger share of their calls than others do.
///
/// A new member is dialled at once. Calls start all other dials and look-ups, and these go on if the caller gives up. A
/// host whose dial has failed is dialled again with a back-off, while calls go elsewhere. With no usable host, calls
/// wait for one shared dial of each.
///
/// # Avoided hosts
/// [`AvoidReason`] lists why a host is avoided. A successful trial call restores the host. So does a new process at its
/// address, unless the application has marked the host. The caller's mistakes and the client's own limits never count
/// against a host. A stream counts only if it is from [`open_call`](Self::open_call), through
/// [`ManagedConnection::track`], or inside [`execute_with_retry`](Self::execute_with_retry).
///
/// A host that fails only some calls, such as its writes, is compared with the others. It takes eight or more errors or
/// timeouts to avoid it, and errors that are as frequent on the other hosts do not. The time doubles as for other
/// failures, but only three times. Afterwards the host gets one call at a time until it has served 32. Calls that
/// prefer its node still go to it, and do not count in the comparison. It also gets calls while they queue up at the
/// others, that is, while over twice as many are open as when it was first avoided.
///
/// If calls that prefer a node go to other hosts, and three in a row fail there, the node is tried again at once. That
/// holds if it only looks stuck or is avoided for errors.
///
/// In [`hosts`](Self::hosts), a configured host keeps its text, such as `a:7946`. Use the field `node` to find a server
/// by its name.
#[derive(Debug, Clone)]
pub struct ConnectionManager(Handle);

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

    /// A connection for an observer, which may lead to a member that gets no calls. The nodes in `passed_over` come last,
    /// and the more often one is named, the later.
    ///
    /// # Errors
    /// As for [`get_connection`](Self::get_connection).
    #[doc(hidden)]
    pub async fn get_connection_to_observe(&self, passed_over: &[NodeId]) -> Result<ManagedConnection, ClientError> {
        self.0.check_has_time()?;
        let tried = self.0.inner.driver.update(|table, _| table.hosts_of(passed_over));
        self.0.inner.connect(self.0.options.preferred.as_ref(), &tried, Need::Observation, self.0.deadline()).await
    }

    /// Sends a request to this node and to no other, even if the node is avoided. It is not retried.
    ///
    /// # Errors
    /// No host of the client leads to the node, or the request fails.
    #[doc(hidden)]
    pub async fn call_node(&self, node: &NodeId, mut request: Request) -> Result<Reply, PeerError> {
        let timeout = request.timeout;
        let deadline = after(Instant::now(), timeout);
        let connection = self.0.inner.connect(Some(node), &[], Need::Node, Some(deadline)).await.map_err(|error| {
            let last = match error {
                ClientError::AllFailed { failures } if failures.is_empty() => {
                    "it is not among the client's hosts".into()
                }
                other => other.to_string(),
            };
            PeerError::NotConnected { node: node.clone(), timeout, last }
        })?;
        request.timeout = deadline.saturating_duration_since(Instant::now());
        connection.call(request).await
    }

    /// Waits until no dial is running.
    #[doc(hidden)]
    pub async fn dials_ended(&self) {
        self.0.inner.driver.dials_ended().await;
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

    /// Like [`execute_with_retry`](Self::execute_with_retry) with [`Retry::WhenUnsent`], for an operation that may last
    /// for hours, such as an upload. The deadline limits connecting and retrying, but does not cancel an attempt. The
    /// operation owns its connection, and [tracks](ManagedConnection::track) its call itself.
    ///
    /// # Errors
    /// The last failure, and the number of attempts.
    #[doc(hidden)]
    pub async fn execute_stream<T, E: MaybeUnsent, D: Future<Output = Result<T, E>>>(
        &self,
        may_retry: bool,
        operation: impl FnMut(ManagedConnection) -> D,
    ) -> Result<T, RetryError<E>> {
        Attempts::new(Cow::Borrowed(&self.0), Retry::WhenUnsent, Need::Stream)
            .run_stream(may_retry, operation)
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

    /// Runs the client's tasks.
    #[doc(hidden)]
    #[must_use]
    pub fn spawner(&self) -> &Arc<dyn Spawner> {
        &self.0.inner.driver.spawner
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
