//! Builds and starts a node from credentials and settings.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;

use cluster_gossip::internal::keys::Writer;
use cluster_gossip::member_keys::KeyBatch;
use cluster_pool::identity::{CredentialsSource, Identity, PkiError, Revocations, TokenSource, Validity};
use cluster_pool::internal::anywhere;
use cluster_pool::pool::StreamServer;
use cluster_pool::transport::RuntimeSpawner;
use cluster_pool::{Authority, Credentials, Router, Spawner};
use cluster_types::{ClusterName, Facts, Feature, Features, Instant, Life, MetadataError, NodeId};
use tokio::sync::oneshot;

use super::weak::{OwnHandle, Served};
use super::{Cluster, Events, Running, observer};
use crate::config::file::FileError;
use crate::config::{ClusterConfig, Profile};
use crate::discovery::Discovery;
use crate::error::StartError;
use crate::joining::address_search::{AddressSearch, Found};
use crate::joining::join::{JoinSeed, SeedError};
use crate::machine::clock::unix_ms;
use crate::machine::host::Host;
use crate::report::layers::Layers;
use crate::start::certificate::Revoked;
use crate::start::node_thread::NodeThread;
use crate::start::{Options, assemble, io_thread};

/// Collects what a node needs to start.
///
/// ```
/// use cluster_manager::{Cluster, ClusterBuilder, Feature};
///
/// const SNAPSHOTS: u8 = 1;
///
/// // The same in production and in tests.
/// fn as_store(node: ClusterBuilder) -> ClusterBuilder {
///     node.features(Feature::application(SNAPSHOTS)).metadata([("role", "store")])
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Cluster::local("db-1", &Cluster::local_authority("demo")?);
/// let cluster = as_store(node).start().await?;
///
/// let own = cluster.member("db-1").expect("a node knows itself");
/// assert_eq!((own.metadata.value("role"), own.features.is_empty()), (Some("store"), false));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct ClusterBuilder {
    credentials: Result<Credentials, PkiError>,
    config: ClusterConfig,
    streams: Option<Arc<dyn StreamServer>>,
    router: Router,
    keys: KeyBatch,
    discoveries: Vec<Arc<dyn Discovery>>,
    revoked: Revoked,
    source: Option<Arc<dyn CredentialsSource>>,
    state: Option<PathBuf>,
    seeds: Option<Result<Vec<JoinSeed>, SeedError>>,
    /// Whether a node without seeds joins through its state file.
    rejoins: bool,
    /// Whether the node may be one of production. Its constructor decides that, so that no setting can.
    is_deployed: bool,
    /// If the node is to find its address: what to route to, besides the seeds.
    towards: Option<Vec<JoinSeed>>,
    found_ip: Option<Found>,
    /// Why the metadata is invalid; reported by the start.
    metadata_error: Option<MetadataError>,
}

/// # Starting a node
impl Cluster {
    /// Builds a node that issues its own certificate from a token. It binds [every interface](crate::joining::address::everywhere)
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

    /// Builds a node whose credentials come from a source: [files](cluster_pool::identity::CredentialFiles) that
    /// another program replaces, a [directory](cluster_pool::identity::Pki::source) with an authority, or your own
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
        // A service on one machine may well choose the profile `local`.
        Ok(ClusterBuilder { is_deployed: true, ..Self::builder(credentials, profile) }.renewed_by(source, revoked))
    }

    /// Builds a node from credentials and the settings of a profile.
    ///
    /// These credentials are never renewed. Health warns when their certificate has a week or a quarter of its lifetime
    /// left, whichever is shorter.
    #[must_use]
    pub fn builder(credentials: Credentials, profile: Profile) -> ClusterBuilder {
        ClusterBuilder::new(Ok(credentials), profile)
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
}

impl ClusterBuilder {
    fn new(credentials: Result<Credentials, PkiError>, profile: Profile) -> Self {
        Self {
            credentials,
            config: ClusterConfig::new(profile),
            streams: None,
            router: Router::new(),
            keys: KeyBatch::new(),
            discoveries: Vec::new(),
            revoked: Revoked::default(),
            source: None,
            state: None,
            seeds: None,
            rejoins: true,
            is_deployed: profile != Profile::Local,
            towards: None,
            found_ip: None,
            metadata_error: None,
        }
    }

    /// The UDP address to bind; port 0 picks a free one.
    #[must_use]
    pub const fn bind(mut self, addr: SocketAddr) -> Self {
        self.config.bind = addr;
        self
    }

    /// Changes any setting.
    #[must_use]
    pub fn configure(mut self, change: impl FnOnce(&mut ClusterConfig)) -> Self {
        change(&mut self.config);
        self
    }

    /// Sets the keys that the text of a [settings file](ClusterConfig::from_toml) names, and keeps all other settings.
    ///
    /// - `meta` adds to the metadata, and replaces the values of the keys that it names. `zone` is its key of that name.
    /// - `profile` sets `pause`, `period`, `wake`, `probe_timeout`, `death_grace` and `initial_rtt`, unless the file
    ///   names them too. It also decides whether a voter needs a state file.
    /// - `[peers.backoff]` and `[peers.breaker]` each count as one setting, with the default for a key that is left out.
    ///
    /// # Errors
    /// The text is not TOML, or has an unknown key or a value that cannot be read. [`start`](Self::start) checks the
    /// ranges, and whether the settings fit together.
    pub fn apply_toml(mut self, text: &str) -> Result<Self, FileError> {
        self.config.apply_toml(text)?;
        Ok(self)
    }

    /// The settings so far.
    #[must_use]
    pub const fn settings(&self) -> &ClusterConfig {
        &self.config
    }

    /// The identity in the node's credentials.
    ///
    /// # Errors
    /// There are no credentials; [`start`](Self::start) would return the same error.
    pub fn identity(&self) -> Result<&Identity, &PkiError> {
        self.credentials.as_ref().map(Credentials::identity)
    }

    /// The node's metadata, by key: its role, its zone, its version. Adds to the metadata so far, and replaces only
    /// the values of these keys. To change it while the node runs, see [`Cluster::edit_metadata`].
    #[must_use]
    pub fn metadata<K: Into<String>, V: Into<String>>(mut self, pairs: impl IntoIterator<Item = (K, V)>) -> Self {
        match self.config.metadata.with(pairs.into_iter().map(|(key, value)| (key.into(), Some(value.into())))) {
            Ok(metadata) => self.config.metadata = metadata,
            // The start returns this error.
            Err(error) => self.metadata_error = Some(error),
        }
        self
    }

    /// Adds to the node's first [keys](Cluster::keys). No member sees a version from before them.
    /// They arrive a moment after the member itself, so wait for them with [`Keys::watch`](crate::Keys::watch).
    #[must_use]
    pub fn keys(mut self, keys: KeyBatch) -> Self {
        self.keys = self.keys.followed_by(keys);
        self
    }

    /// Adds features of the application that this node supports. See [`Cluster::features_on`].
    #[must_use]
    pub fn features(mut self, features: impl IntoIterator<Item = Feature>) -> Self {
        let features: Features = features.into_iter().collect();
        self.config.facts = Facts::of(self.config.facts.features().union(features));
        self
    }

    /// Passes messages and requests from members to handlers. Without a router, messages arrive in the inbox of
    /// [`Cluster::peer`], and requests are refused.
    ///
    /// Handlers run on the tokio runtime in which the node is [started](Self::start), as its links do. A handler that
    /// blocks its thread or computes for long delays the others there, but no probe. If yours do, give links [threads
    /// of their own](cluster_pool::QuicConfig::threads). Handlers that blocked are logged and counted
    /// (`cluster_handled_total`, `blocked`).
    ///
    /// After a restart, members' calls wait for up to 2 s until this node knows its cluster, so that handlers can forward.
    #[must_use]
    pub fn router(mut self, router: Router) -> Self {
        self.router = router;
        self
    }

    /// Serves all streams that members open to this node on data links, in a protocol of your own. This replaces the
    /// router: the node then does not understand what members send with [`Cluster::send`] or [`Cluster::request`].
    #[must_use]
    pub fn streams(mut self, handler: Arc<dyn StreamServer>) -> Self {
        self.streams = Some(handler);
        self
    }

    /// Queries a discovery for as long as the node lives, and joins through every new address. May be called more than
    /// once.
    ///
    /// The node keeps dialling each address at which it knows no live member, and backs off to once a minute. A node
    /// that is alone queries sooner than usual. In its first two minutes it does so at least every 3 s, until the name
    /// has resolved.
    #[must_use]
    pub fn discover(mut self, discovery: impl Discovery + 'static) -> Self {
        self.discoveries.push(Arc::new(discovery));
        self
    }

    /// Joins by itself from the start, through these seeds and the members in its [state file](Self::state), as
    /// [`Cluster::join_retrying`](crate::membership::Membership::join_retrying) does. Each is an address or a name, with the [default port](JoinSeed::DEFAULT_PORT) unless
    /// it has one. This node may be among them, so all nodes can share one list. The start does not wait for the
    /// join: [`Cluster::ready`] does.
    ///
    /// The node retries at least every 2 s, or less often if a seed is overloaded. Until it has joined, it reads and
    /// writes its own keys, but no watch reports `CaughtUp`. The calls of members and clients wait meanwhile, for 2 s
    /// in all, so that its handlers do not run before it knows the members. Operators' calls do not wait.
    ///
    /// After the join, the node polls its seeds about every 12 s. Polling a load balancer costs a TLS handshake, so
    /// clusters of eight or more members do it less often. When the only seed of a small cluster leaves, the others poll
    /// faster for a while. The system's resolver looks up names, and its answer is used even if it takes a minute.
    ///
    /// A node whose only seed is a load balancer that always leads back to the node itself stays alone, and is ready
    /// after ten seconds. Give it a second seed, and set `expect` to 2 or more.
    ///
    /// A start costs each node at least one TLS handshake for each neighbour. If hundreds of nodes start together on a
    /// few cores, that takes many seconds. Meanwhile a crash is noticed late, and the seed may be suspected.
    /// For such a start, give each node a state file, and let it join through a DNS name that lists many members. Do
    /// not throttle the CPU of the seeds. A larger cluster needs no higher limit on open files.
    #[must_use]
    pub fn seeds(mut self, seeds: impl IntoIterator<Item = impl ToString>) -> Self {
        self.seeds = Some(seeds.into_iter().map(|seed| JoinSeed::with_default_port(&seed.to_string())).collect());
        self
    }

    /// If the node is bound to every interface and has no address to advertise, the start finds one: the source of the
    /// route to a [seed](Self::seeds) or to one of these, or else the machine's only address, not counting
    /// bridges for containers. No packet is sent to them. It avoids floating and temporary addresses, and advertises
    /// one of each family if the seeds have both.
    ///
    /// - With both families, IPv4 comes first. A private IPv4 address is left out if the seed's is public.
    /// - On Linux, a stable IPv6 address takes the place of a temporary one.
    /// - If the machine has the seed's own address, that may move between machines. The node then takes its primary
    ///   address on that network or interface.
    /// - Under IPVS, every machine has the addresses of all Kubernetes services. The node advertises none of them, and
    ///   treats such a seed as itself.
    /// - Without a route to a seed, IPv4 is preferred. The bridges of Docker, Podman, libvirt and LXC are ignored.
    ///
    /// The start waits while the machine has no address, or no route to any seed. On a machine with several addresses,
    /// it also waits while a seed's name cannot be resolved. It fails there if the node has no seed other than itself.
    ///
    /// Set the advertised address yourself on machines where this can go wrong. If the seed is a name, the node can
    /// choose the address of a VPN or of an unusual container bridge while that is the only interface up. Health
    /// reports this once the node has met a member. The node recognises a floating IPv6 address only if that is a
    /// seed's address and a /128. Outside Linux, it can also advertise a temporary IPv6 address.
    #[must_use]
    pub fn find_address(mut self, towards: impl IntoIterator<Item = JoinSeed>) -> Self {
        self.towards.get_or_insert_default().extend(towards);
        self
    }

    /// [Finds the address](Self::find_address) now, and waits for as long as the machine's network may still be coming
    /// up, where the start would fail or guess. Logs what it waits for. Call it after the seeds and addresses are set.
    ///
    /// # Errors
    /// The machine has several addresses, and no seed can tell which one others reach.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn wait_for_network(mut self) -> Result<Self, StartError> {
        if let Some(search) = self.address_search()? {
            self.found_ip = Some(anywhere(pin!(search.wait())).await?);
        }
        Ok(self)
    }

    /// `None` if there is no address to find.
    fn address_search(&self) -> Result<Option<AddressSearch>, SeedError> {
        let bound = self.config.bind.ip();
        let is_open = bound.is_unspecified() && self.config.advertise.is_none() && self.found_ip.is_none();
        let seeds = self.seeds.clone().transpose()?.unwrap_or_default();
        Ok(self.towards.clone().filter(|_| is_open).map(|towards| AddressSearch::new(bound, [seeds, towards].concat())))
    }

    /// Saves the addresses of all members in this file. After a restart, the node joins through them as it does through
    /// [seeds](Self::seeds). A file that is damaged or belongs to another node is set aside and reported. A voter
    /// needs this file, except in the profile `local`.
    #[must_use]
    pub fn state(mut self, path: impl Into<PathBuf>) -> Self {
        self.state = Some(path.into());
        self
    }

    /// Rejects these identities from the start; see [`Cluster::revoke`](crate::cluster::ThisNode::revoke).
    #[must_use]
    pub fn revoked(mut self, revoked: Revocations) -> Self {
        self.revoked.by_owner = revoked;
        self
    }

    /// Sets the source that the credentials are read from again, and the revocations that it returned at first.
    fn renewed_by(mut self, source: Arc<dyn CredentialsSource>, revoked: Revocations) -> Self {
        (self.source, self.revoked.by_source) = (Some(source), revoked);
        self
    }

    /// Checks the settings and returns the parts of the node, with the slot in which its handlers find its handle.
    fn parts(self) -> Result<(Credentials, ClusterConfig, Options, Arc<OwnHandle>), StartError> {
        let Self {
            credentials,
            config,
            streams,
            router,
            keys,
            discoveries,
            revoked,
            source,
            state,
            seeds,
            rejoins,
            found_ip,
            metadata_error,
            ..
        } = self;
        let seeds = seeds.transpose()?.or_else(|| rejoins.then(Vec::new));
        let first_join = Arc::default();
        metadata_error.map_or(Ok(()), Err)?;
        config.check()?;
        // A trial, so that the start fails before anything runs.
        Writer::new(Life::from_raw(0)).apply(Instant::ORIGIN, keys.clone())?;
        let handle = Arc::new(OwnHandle::new());
        observer::serve(&router);
        let router = router.owned_by(Arc::clone(&handle) as _);
        let served =
            Served { router: router.clone(), handle: Arc::clone(&handle), first_join: Arc::clone(&first_join) };
        let streams = streams.unwrap_or_else(|| Arc::new(served));
        Ok((
            credentials?,
            config,
            Options {
                streams,
                router,
                keys,
                discoveries,
                revoked,
                source,
                state,
                seeds,
                first_join,
                found_ip,
                ports: crate::start::Ports::default(),
            },
            handle,
        ))
    }

    /// Starts the node: it binds its port and begins to accept members. It does not wait for its join.
    ///
    /// Membership runs on a thread of its own, so that an application that blocks cannot delay acknowledgements. The
    /// links that carry messages run on the runtime in which this is called, next to the code that uses them, which
    /// saves every request a switch between threads; or on [threads of their own](cluster_pool::QuicConfig::threads).
    /// If that runtime ends before the node, its links end, and new ones run on the membership thread.
    ///
    /// # Errors
    /// See [`StartError`]; no thread, socket or task is left behind.
    ///
    /// # Cancel safety
    /// Safe: dropping the future ends the node.
    pub async fn start(self) -> Result<Cluster, StartError> {
        self.start_subscribed().await.map(|(cluster, _events)| cluster)
    }

    /// As [`start`](Self::start), with a subscription that begins before any peer can connect. Peers dial a node that
    /// returns to a known address at once, and the events that follow may have happened before [`Cluster::subscribe`]
    /// is called.
    ///
    /// ```
    /// use cluster_manager::{Cluster, Delivery, EventKind, Events};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let authority = Cluster::local_authority("demo")?;
    /// let (a, mut events): (Cluster, Events) = Cluster::local("a", &authority).start_subscribed().await?;
    /// let b = Cluster::local("b", &authority).start().await?;
    /// b.join([a.local_addr()]).await?;
    ///
    /// let first = events.recv().await.expect("the node runs");
    /// assert!(matches!(first, Delivery::Snapshot { .. }), "how it was when the node started");
    /// while let Some(delivery) = events.recv().await {
    ///     if let Delivery::Event { event, .. } = delivery
    ///         && let EventKind::Joined(member) = &event.kind
    ///     {
    ///         assert_eq!(member.node(), b.node());
    ///         break;
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`start`](Self::start).
    ///
    /// # Cancel safety
    /// As for [`start`](Self::start).
    pub async fn start_subscribed(self) -> Result<(Cluster, Events), StartError> {
        anywhere(pin!(self.start_thread())).await
    }

    async fn start_thread(self) -> Result<(Cluster, Events), StartError> {
        let search = self.address_search()?;
        let layers = Layers::new(self.is_deployed);
        let (credentials, config, mut options, handle) = self.parts()?;
        if let Some(search) = search {
            options.found_ip = Some(search.find().await?);
        }
        // Links with threads of their own do not use this runtime.
        let links = (config.quic.threads == 0).then(|| Arc::new(RuntimeSpawner::current()) as Arc<dyn Spawner>);
        let (started, ready) = oneshot::channel();
        let name = format!("cluster {}", credentials.name());
        let port = config.bind.port();
        let thread = NodeThread::spawn(name, port, move || io_thread(config, &credentials, options, links, started));
        let mut thread = thread.map_err(StartError::Thread)?;
        match ready.await {
            Ok(Ok(parts)) => {
                thread.set_port(parts.held.pool.local_addr().port());
                Ok(Cluster::assembled(parts, Running::Thread(thread), layers, &handle))
            }
            Ok(Err(error)) => {
                // The thread has nothing left to do; if it panicked, the panic hook has reported that.
                thread.join().await;
                Err(error)
            }
            Err(_dropped) => Err(StartError::Thread(std::io::Error::other("the I/O thread exited during startup"))),
        }
    }

    /// Starts the node on a given host, over its transport and with its tasks: for a simulated world, or for an
    /// application that has its own endpoint. `bind` is ignored. Must be called within a tokio runtime, whose clock the
    /// node uses.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start_on(self, host: Host) -> Result<Cluster, StartError> {
        let layers = Layers::new(self.is_deployed);
        let (credentials, config, options, handle) = self.parts()?;
        let spawner = Arc::clone(&host.spawner);
        let (node, parts) = assemble(host, config, &credentials, options)?;
        let (ended, running) = oneshot::channel();
        spawner.spawn(Box::pin(async move {
            node.run().await;
            // The handle may be gone.
            let _ = ended.send(());
        }));
        Ok(Cluster::assembled(parts, Running::Task(running), layers, &handle).0)
    }
}

/// What sibling crates need of [`ClusterBuilder`].
pub trait BuilderInternals {
    /// Advertises these addresses with the bound port, as if they had been found. `spare` is used if there is no
    /// `also`, but does not keep the node live once `ip` is gone.
    #[must_use]
    fn found_addresses(self, ip: IpAddr, also: Option<IpAddr>, spare: Option<IpAddr>) -> Self;

    /// For the testkit, whose schedules decide when a node without seeds joins, although every machine has a state file.
    #[must_use]
    fn without_rejoining(self) -> Self;

    /// For the testkit, and for a program that starts without credentials: the node is not deployed.
    #[must_use]
    fn for_trials(self) -> Self;
}

impl BuilderInternals for ClusterBuilder {
    fn found_addresses(mut self, ip: IpAddr, also: Option<IpAddr>, spare: Option<IpAddr>) -> Self {
        self.found_ip = Some(Found { ip, also, spare });
        self
    }

    fn without_rejoining(mut self) -> Self {
        self.rejoins = false;
        self
    }

    fn for_trials(mut self) -> Self {
        self.is_deployed = false;
        self
    }
}
