//! The handle of a node: the API for the application that owns it.

mod asking;
mod builder;
mod credentials;
mod diagnostics;
mod ending;
mod joining;
mod leaders;
mod live;
mod member_changes;
mod members;
mod messages;
mod observer;
mod quorum;
mod seats;
mod service;
#[doc(hidden)]
pub mod shutdown;
pub mod traits;
mod views;
mod weak;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_gossip::{BroadcastError, ForgetError, MemberTable};
use cluster_pool::identity::{CredentialsSource, TokenSource, Validity};
use cluster_pool::{Authority, CloseCode, Credentials, Lease, Link, LinkClass, PkiError, PoolError, Spawner};
use cluster_types::sync::Mutex;
use cluster_types::{ClusterName, Event, Life, Metadata, MetadataError, NodeId, Subscription};
use tokio::sync::{Mutex as AsyncMutex, SetOnce, oneshot};

use crate::config::Profile;
use crate::driver::Command;
use crate::driver::metadata_change::MetadataChange;
use crate::machine::clock::unix_ms;
use crate::problem::Slots;
use crate::report::layers::Layers;
use crate::services::keys::Keys;
use crate::start::node_thread::NodeThread;
use crate::start::{Handles, Parts};
use shutdown::ShutdownReport;
use weak::OwnHandle;

pub use asking::Replies;
pub use builder::ClusterBuilder;
pub use leaders::LeaderWatch;
pub use live::{Change, Watch};
pub use members::MemberInfo;
pub use messages::Outcomes;
pub use observer::{FollowConfig, Observer, follow_members, follow_members_with};
pub use quorum::{NoQuorum, OtherOutcomes, QuorumCaller, QuorumReplies};
pub use seats::PLACE_KEY;
pub use service::MemberService;
pub use views::{View, ViewChanges};
pub use weak::WeakCluster;

#[derive(Debug)]
struct Inner {
    held: Handles,
    problems: Slots,
    layers: Layers,
    stragglers: Arc<quorum::Stragglers>,
    /// The address of the process that has this node's name, once the name is lost.
    name_lost: Arc<SetOnce<SocketAddr>>,
    /// Locked for the whole shutdown: a second call waits and gets the same report.
    shutdown: AsyncMutex<Option<ShutdownReport>>,
    /// Releases the loop and waits for its end; taken by the shutdown. After `held`, whose drop makes the loop leave.
    running: Mutex<Option<(oneshot::Sender<()>, Running)>>,
}

/// What the loop runs on.
#[derive(Debug)]
enum Running {
    /// A thread of its own.
    Thread(NodeThread),
    /// A task on the spawner of its host.
    Task(oneshot::Receiver<()>),
}

impl Running {
    /// Waits for the loop to end; returns whether it ended in an orderly way.
    async fn ended(self) -> bool {
        match self {
            Self::Thread(thread) => thread.join().await,
            Self::Task(ended) => ended.await.is_ok(),
        }
    }
}

impl std::ops::Deref for Inner {
    type Target = Handles;

    fn deref(&self) -> &Handles {
        &self.held
    }
}

/// A node of a cluster. Cheap to clone; clones are the same node.
///
/// | To talk to a member | bytes | typed | you get |
/// |---|---|---|---|
/// | a message | [`send`](Self::send) | [`tell`](Self::tell) | a ticket for its outcome |
/// | a request | [`request`](Self::request); with headers, [`call`](Self::call) | [`ask`](Self::ask) | the reply |
/// | a stream | [`open_stream`](Self::open_stream), [`open_stream_with`](Self::open_stream_with) | [`open_call`](Self::open_call) | both directions |
/// | a large transfer | [`open_bulk`](Self::open_bulk) | | a stream on a connection of its own |
/// | many members | [`send_to`](Self::send_to) | [`ask_where`](Self::ask_where) | an outcome or a reply for each |
/// | a key's replicas | [`quorum_caller`](Self::quorum_caller) | the same | the first good replies |
/// | all members, by gossip | [`broadcast`](Self::broadcast) | | no outcome |
/// | a handle to keep | [`peer`](Self::peer); for tower, [`service`](Self::service); the bare [`link`](Self::link) | | |
///
/// | To follow members | use |
/// |---|---|
/// | who is there now | [`live_members`](Self::live_members), [`members`](Self::members), [`member`](Self::member) |
/// | each change of the live set | [`watch`](Self::watch), [`watch_where`](Self::watch_where) |
/// | changes in batches, with an id for each view | [`view_changes`](Self::view_changes) |
/// | every event, with its evidence | [`subscribe`](Self::subscribe); as a stream, [`events`](Self::events) |
/// | wait for a number or a condition | [`wait_for`](Self::wait_for), [`wait_until`](Self::wait_until) |
/// | from a process that is no member | [`Observer`] |
///
/// Dropping the last clone without [`shutdown`](Self::shutdown) also ends the node: it tells the others that it
/// leaves, sends its queued messages for up to 0.3 s, and aborts its handlers. That takes up to half a second. The end
/// of the tokio runtime waits for it, for at most a second, so returning from `main` is enough; outside a runtime, the
/// drop itself waits. `std::process::exit` does not.
///
/// Its methods may be awaited on any executor. Code that is tested with mocks takes its [`traits`] instead.
#[derive(Debug, Clone)]
pub struct Cluster(Arc<Inner>);

/// A snapshot of the members, then every later event, numbered. [`ClusterBuilder::start_subscribed`] has an example.
pub type Events = Subscription<MemberTable, Event>;

impl Cluster {
    /// Returns the handle of an assembled node and its events from the first on, and gives the node's handlers access
    /// to it.
    fn assembled(parts: Parts, running: Running, handle: &OwnHandle) -> (Self, Events) {
        let Parts { held, events, name_lost, release } = parts;
        let inner = Inner {
            held,
            problems: Slots::default(),
            layers: Layers::default(),
            stragglers: Arc::default(),
            name_lost,
            shutdown: AsyncMutex::new(None),
            running: Mutex::new(Some((release, running))),
        };
        let cluster = Self(Arc::new(inner));
        // Set only here.
        let _ = handle.set(cluster.downgrade());
        (cluster, events)
    }

    /// Builds a node from credentials and the settings of a profile.
    ///
    /// These credentials are never renewed. Health warns when their certificate has a week or a quarter of its lifetime
    /// left, whichever is shorter.
    #[must_use]
    pub fn builder(credentials: Credentials, profile: Profile) -> ClusterBuilder {
        ClusterBuilder::new(Ok(credentials), profile)
    }

    /// Builds a node whose credentials come from a source: [files](cluster_pool::identity::CredentialFiles) that
    /// another program replaces, a [directory](cluster_pool::Pki::source) with an authority, or your own
    /// implementation. The node reads the source again for as long as it lives, every 30 s or twelve times in the life
    /// of a certificate. New credentials and revocations take effect at once; a renewal closes no link.
    ///
    /// Health warns when the certificate has a week or a twentieth of its lifetime left, whichever is shorter. Once it
    /// has expired, the other nodes report `breaker_open` for this node, until it has a valid certificate again.
    ///
    /// # Errors
    /// The credentials or revocations cannot be read, or a revocation list cannot be verified.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn from_source(source: Arc<dyn CredentialsSource>, profile: Profile) -> Result<ClusterBuilder, PkiError> {
        let (credentials, revoked) = (source.credentials(unix_ms() / 1_000).await?, source.revocations().await?);
        revoked.check(&credentials)?;
        Ok(Self::builder(credentials, profile).renewed_by(source, revoked))
    }

    /// Builds a node that issues its own certificate from a token. It binds [every interface](crate::address::everywhere)
    /// and [finds](ClusterBuilder::find_address) the address to advertise. **Whoever has the token can take any name.**
    ///
    /// ```no_run
    /// use cluster_manager::{Cluster, Profile, TokenSource};
    ///
    /// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
    /// let token = TokenSource::from_env()?; // CLUSTER_TOKEN, from `cluster token new`
    /// let node = Cluster::from_token(token, Profile::Lan).await?;
    /// let cluster = node.seeds(["db.internal"]).start().await?;
    /// cluster.ready().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The token cannot be read, or the node has no name and the host's is not a valid one.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn from_token(token: TokenSource, profile: Profile) -> Result<ClusterBuilder, PkiError> {
        Ok(Self::from_source(Arc::new(token), profile)
            .await?
            .bind(crate::joining::address::everywhere())
            .find_address([]))
    }

    /// Builds a node for use on one machine: a free port of 127.0.0.1, short timeouts, and credentials from an
    /// authority in memory.
    #[must_use]
    pub fn local(name: &str, authority: &Authority) -> ClusterBuilder {
        let issue = |name: &NodeId| authority.issue(name, Validity::days(unix_ms() / 1_000, 30));
        let credentials = NodeId::new(name).map_err(PkiError::from).and_then(|n| issue(&n));
        ClusterBuilder::new(credentials, Profile::Local)
    }

    /// Creates an authority in memory, for [`Cluster::local`]. It lasts as long as the process.
    ///
    /// # Errors
    /// The name is invalid, or the system has no randomness.
    pub fn local_authority(cluster: &str) -> Result<Authority, PkiError> {
        let name = ClusterName::new(cluster)?;
        Authority::generate(name, unix_ms() / 1_000)
    }

    /// This node's name.
    #[must_use]
    pub fn node(&self) -> &NodeId {
        &self.0.own.node
    }

    /// The spawner that runs this node's handlers, for tasks that must run in production and in a simulated world alike.
    ///
    /// In a simulated world, its tasks pause and end with the node's process. **On a real node they outlive the node**:
    /// they run on the runtime that started it, and a shutdown neither waits for them nor cancels them. So let each task
    /// end by itself, for example when its [`Watch`] ends.
    #[must_use]
    pub fn spawner(&self) -> Arc<dyn Spawner> {
        self.0.pool.spawner()
    }

    /// The life of this process, which distinguishes it from other processes of the same name.
    #[must_use]
    pub fn life(&self) -> Life {
        self.0.own.life
    }

    /// The cluster's name.
    #[must_use]
    pub fn cluster_name(&self) -> &ClusterName {
        &self.0.cluster
    }

    /// The address this node is bound to.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.0.pool.local_addr()
    }

    /// The address that other members dial.
    #[must_use]
    pub fn advertised_addr(&self) -> SocketAddr {
        self.0.own.addr
    }

    async fn command(&self, command: Command) -> Option<()> {
        self.0.commands.send(command).await.ok()
    }

    /// A snapshot of the members, then every later event, numbered. A slow subscriber is told how many events it missed
    /// and gets a new snapshot; it slows nothing down. Earlier events are only reflected in the snapshot: to receive
    /// those from the start on, use [`start_subscribed`](ClusterBuilder::start_subscribed).
    ///
    /// Act on a failure, and not on a suspicion. Packet loss, a dead path or a healed partition can cause suspicions,
    /// which are then refuted.
    ///
    /// A node that loses most packets stays a member as long as one of the nodes that monitor it hears it. A node whose
    /// network comes and goes fails and returns each time. So give requests a timeout, and try another member.
    #[must_use]
    pub fn subscribe(&self) -> Events {
        self.0.registry.subscribe()
    }

    /// Replaces this node's metadata and announces it to all members. When this returns, this node's own member list
    /// shows the change.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn set_metadata(&self, metadata: Metadata) {
        // The metadata is checked already.
        let _ = self.apply_to_metadata(MetadataChange::All(metadata)).await;
    }

    async fn apply_to_metadata(&self, change: MetadataChange) -> Result<(), MetadataError> {
        let (done, outcome) = oneshot::channel();
        // An error means that the node has stopped.
        let _ = self.command(Command::SetMetadata { change, done }).await;
        outcome.await.unwrap_or(Ok(()))
    }

    /// Changes some keys of this node's metadata and announces it to all members: each key gets a new value, or is
    /// removed by `None`. Other keys stay as they are, even if they are changed concurrently. When this returns, this
    /// node's own member list shows the change.
    ///
    /// Each change sends all of this node's metadata again, so keep it small.
    ///
    /// # Errors
    /// A key is empty, or the metadata would exceed 64 KiB in total. Then nothing has changed.
    ///
    /// # Cancel safety
    /// Safe: the change may have been made.
    pub async fn change_metadata(
        &self,
        changes: impl IntoIterator<Item = (String, Option<String>)>,
    ) -> Result<(), MetadataError> {
        let changes = changes.into_iter().collect();
        self.apply_to_metadata(MetadataChange::Changed(changes)).await
    }

    /// As [`change_metadata`](Self::change_metadata), with borrowed texts: `&[("role", Some("db")), ("rack", None)]`.
    ///
    /// # Errors
    /// As for [`change_metadata`](Self::change_metadata).
    ///
    /// # Cancel safety
    /// Safe: the change may have been made.
    pub async fn edit_metadata(&self, changes: &[(&str, Option<&str>)]) -> Result<(), MetadataError> {
        let owned: Vec<_> = changes.iter().map(|(key, value)| ((*key).to_owned(), value.map(str::to_owned))).collect();
        self.change_metadata(owned).await
    }

    /// The keys of all members: to write this node's own, and to read and watch everyone's.
    #[must_use]
    pub fn keys(&self) -> Keys {
        self.0.keys.clone()
    }

    /// Sets whether the application on top of this node is healthy. A process whose application hangs still answers
    /// probes; its answers then say so, and the others report `health_check_failed`. They do not declare this node
    /// failed for it.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn set_healthy(&self, healthy: bool) {
        self.0.leading.servers.is_unhealthy.set(!healthy);
        // An error means that the node has stopped.
        let _ = self.command(Command::SetHealth(healthy)).await;
    }

    /// Drains this node, or takes it back. A drained node moves its shards to the other members, and stays a member, a
    /// voter and a caller. It still serves a group that only drained members take. A restart ends the drain.
    pub fn set_drained(&self, is_drained: bool) {
        crate::services::shards::set_drained(&self.0.leading, is_drained);
    }

    /// Broadcasts a small message, of at most 200 bytes, to every other member by gossip.
    ///
    /// Delivery is best effort: each of them receives it at most once, as the event `broadcast`, and there is no
    /// acknowledgement. This node gets no event for its own broadcast.
    ///
    /// # Errors
    /// The message is too long, too many are in flight, or this node is leaving or has stopped.
    ///
    /// # Cancel safety
    /// Safe; once the call has reached the node, the message goes out.
    pub async fn broadcast(&self, payload: impl Into<Vec<u8>>) -> Result<(), BroadcastError> {
        let (done, outcome) = oneshot::channel();
        let command = Command::Broadcast { payload: payload.into(), done };
        self.command(command).await.ok_or(BroadcastError::Leaving)?;
        outcome.await.unwrap_or(Err(BroadcastError::Leaving))
    }

    /// Forgets a member that has failed or left and will not return, before its time. This node is then no
    /// longer unready because of it, no longer looks for it, and no longer lists it. The other members follow within
    /// about half a minute; those that are away, when they are back. A new process of that name may join.
    ///
    /// Failed members are otherwise dialled for 72 hours, so many of them multiply the idle traffic of a small cluster.
    /// Each also delays the healing of a long partition by a quarter of a second. The setting `reap_after` shortens
    /// that time. Give all nodes the same value, because the shortest one applies to the whole cluster.
    ///
    /// A removed member leaves about 1.3 KiB on each node: its certificate while that is among the last 4,096, and a
    /// tombstone for a week. The record that detects its duplicate messages stays for an hour after the last one, or
    /// for `queue_age_max` if the member has left. That record is freed when the next member is removed after that
    /// time.
    ///
    /// # Errors
    /// The member is not known here, not even from the state file, or it takes part or is expected back.
    ///
    /// # Cancel safety
    /// Safe; once the call has reached the node, the member is forgotten.
    pub async fn forget(&self, node: &NodeId) -> Result<(), ForgetError> {
        let (done, outcome) = oneshot::channel();
        // A node that has ended knows no members.
        let unknown = || ForgetError::Unknown { node: node.clone() };
        self.command(Command::Forget { node: node.clone(), done }).await.ok_or_else(unknown)?;
        outcome.await.unwrap_or_else(|_ended| Err(unknown()))
    }

    /// Leases the data link to a member; dials it if there is none.
    ///
    /// A new link discovers its path's MTU. That sends about 70 kB each way with jumbo frames, and 145 kB on loopback.
    /// Lower the setting `mtu_max` if links are short-lived.
    ///
    /// # Errors
    /// See [`PoolError`]; a node that is not a live member is not dialled.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn link(&self, node: &NodeId) -> Result<Lease, PoolError> {
        let member = self.member(node.as_str()).filter(|member| member.state.is_live());
        let member = member.ok_or_else(|| PoolError::NotAMember { node: node.clone() })?;
        self.0.pool.get_or_create(node, member.addr).await
    }

    /// Dials an address, and returns the life of the process that answers there, without making it a member.
    ///
    /// # Cancel safety
    /// Safe.
    #[doc(hidden)]
    pub async fn life_at(&self, addr: SocketAddr, timeout: Duration) -> Option<Life> {
        self.0.pool.who_is_at(addr, timeout).await.map(|hello| hello.life)
    }

    /// The current links of a class, one per member.
    #[must_use]
    pub fn links(&self, class: LinkClass) -> Vec<Link> {
        self.0.pool.links(class)
    }

    /// The number of links of a class that have not ended; see
    /// [`open_links`](cluster_pool::ConnectionPool::open_links).
    #[must_use]
    pub fn open_links(&self, class: LinkClass) -> usize {
        self.0.pool.open_links(class)
    }

    /// Closes this node's links to a member; returns whether there were any. They are dialled again when needed. For
    /// tests, and for a fresh start when a path has changed. Streams and requests on them are aborted.
    pub fn close_links(&self, node: &NodeId) -> bool {
        let classes = [LinkClass::Control, LinkClass::Data, LinkClass::Private, LinkClass::Bulk];
        let links = classes.into_iter().flat_map(|class| self.links(class));
        links.filter(|link| link.remote().node == *node).inspect(|link| link.close(CloseCode::DONE)).count() > 0
    }

    /// Waits until this node's name turns out to belong to another live process that had it first, and returns that
    /// process's address. Otherwise, waits for ever. Any number of callers may wait.
    ///
    /// This node then stays out of the cluster, even when the name becomes free: shut it down, and start a new one.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn name_lost(&self) -> SocketAddr {
        *self.0.name_lost.wait().await
    }
}
