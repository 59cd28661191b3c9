//! Starts a node: assembles its parts on a host and runs them on a thread.

pub(crate) mod certificate;
pub(crate) mod node_thread;
pub(crate) mod tcp_port;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use cluster_gossip::keys::KEYS;
use cluster_gossip::seal::PROOFS;
use cluster_gossip::{MemberTable, SharedNodeRegistry, Swim};
use cluster_pool::identity::{CredentialsSource, Renewal, Signatures};
use cluster_pool::{
    ConnectionPool, Credentials, Hello, QuicTransport, Role, Router, Serving, SpannedSpawner, Spawner, StreamServer,
    Transport as _,
};
use cluster_types::{Claim, ClusterName, Event, Incarnation, Life, Seed, Subscription};
use tokio::sync::{mpsc, oneshot, watch};
use tracing::Instrument;

use crate::address::OwnAddrs;
use crate::certificate::{Certificate, Revoked, Users};
use crate::clock::Clock;
use crate::config::ClusterConfig;
use crate::discovery::{Discovery, SearchContext, Searches};
use crate::driver::{COMMANDS_MAX, Command, Driver, Ended, LeaseKeeper, Whereabouts};
use crate::engine::{Engine, LEASES, LeaseSetup};
use crate::error::StartError;
use crate::host::Host;
use crate::join::Seed as JoinSeed;
use crate::keys::{KeyContext, Keys};
use crate::leading::Leading;
use crate::name_guard::NameGuard;
use crate::peer_cache::PeerCache;
use crate::peers::{PeerContext, Peers};
use crate::planted::Bug;
use crate::readiness::Readiness;
use crate::seal::CertificateSeal;
use crate::standing::OwnStanding;
use crate::state_file::Remembered;
use crate::tcp_port::TcpPort;

/// What a started node passes to its handle.
pub(crate) struct Parts {
    pub(crate) held: Handles,
    /// Subscribed before anything can happen.
    pub(crate) events: Subscription<MemberTable, Event>,
    pub(crate) name_lost: watch::Receiver<Option<SocketAddr>>,
    /// Lets the loop's task, and its thread, end.
    pub(crate) release: oneshot::Sender<()>,
}

/// What the handle keeps for as long as it lives.
#[derive(Debug)]
pub(crate) struct Handles {
    pub(crate) own: Claim,
    pub(crate) cluster: ClusterName,
    pub(crate) pool: ConnectionPool,
    pub(crate) registry: SharedNodeRegistry,
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) spawner: Arc<dyn Spawner>,
    pub(crate) peers: Peers,
    pub(crate) keys: Keys,
    pub(crate) searches: Searches,
    pub(crate) certificate: Arc<Certificate>,
    /// If the credentials come from a source.
    pub(crate) renewal: Option<Renewal>,
    pub(crate) peer_cache: PeerCache,
    pub(crate) tcp_port: Weak<TcpPort>,
    pub(crate) standing: Arc<OwnStanding>,
    pub(crate) leading: Arc<Leading>,
    pub(crate) clock: Clock,
    /// The settings that the node was started with.
    pub(crate) config: ClusterConfig,
}

/// The options of a node that are not settings: handlers, discoveries, revocations, the source of its credentials, the
/// state file.
pub(crate) struct Options {
    pub(crate) streams: Arc<dyn StreamServer>,
    pub(crate) router: Router,
    pub(crate) discoveries: Vec<Arc<dyn Discovery>>,
    pub(crate) revoked: Revoked,
    pub(crate) source: Option<Arc<dyn CredentialsSource>>,
    pub(crate) state: Option<PathBuf>,
    /// If the node joins by itself: through these, and through the members in its state file.
    pub(crate) seeds: Option<Vec<JoinSeed>>,
    /// The address to advertise, with the bound port, unless the settings name one.
    pub(crate) found_ip: Option<IpAddr>,
    /// If the host is this machine.
    pub(crate) tcp_port: Weak<TcpPort>,
}

/// Runs the endpoint and the loop on this thread until the node ends.
pub(crate) fn io_thread(
    config: ClusterConfig,
    credentials: &Credentials,
    options: Options,
    links: Option<Arc<dyn Spawner>>,
    started: oneshot::Sender<Result<Parts, StartError>>,
) {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        // The starter may have gone away.
        Err(error) => return drop(started.send(Err(StartError::Thread(error)))),
    };
    runtime.block_on(async {
        let host = bind(&config, credentials)
            .map(|(host, tcp_port)| (Host { links, ..host }, Options { tcp_port, ..options }));
        match host.and_then(|(host, options)| assemble(host, config, credentials, options)) {
            Ok((node, parts)) => match started.send(Ok(parts)) {
                Ok(()) => node.run().await,
                // The starter has gone away.
                Err(_parts) => drop(node.pool.close(ABANDONED_TIMEOUT).await),
            },
            // As above.
            Err(error) => drop(started.send(Err(error))),
        }
    });
    // A file access or name lookup that is still in progress, on a disk or server that hangs, must not delay the end.
    runtime.shutdown_background();
}

/// How many ports are tried if any port will do: the port must be free over UDP, for links, and over TCP, for
/// lifelines.
const PORTS_TRIED: usize = 16;

/// Binds the node's port and returns this machine as its host.
fn bind(config: &ClusterConfig, credentials: &Credentials) -> Result<(Host, Weak<TcpPort>), StartError> {
    let mut tries = if config.bind.port() == 0 { PORTS_TRIED } else { 1 };
    loop {
        tries -= 1;
        let transport = QuicTransport::bind(config.bind, config.quic.clone(), credentials)?;
        let addr = transport.local_addr();
        let port = config.swim.lifelines.then(|| TcpPort::new(addr));
        let visitors = match port.as_ref().map(|port| port.listen()).transpose() {
            Ok(visitors) => visitors,
            Err(_) if tries > 0 => {
                transport.release();
                continue;
            }
            Err(error) => {
                tracing::warn!(%addr, %error, "cannot listen on TCP: a crash of this node will only be detected by timeout; retrying");
                None
            }
        };
        let transport = Arc::new(transport);
        let host = Host::system(Arc::clone(&transport) as _).map_err(StartError::Thread)?;
        let Some(port) = port else { return Ok((host, Weak::new())) };
        let tcp_port = Arc::downgrade(&port);
        host.spawner.spawn(Box::pin(TcpPort::serve(tcp_port.clone(), visitors, Arc::downgrade(&transport))));
        return Ok((Host { lifelines: Some(port), ..host }, tcp_port));
    }
}

/// How long an abandoned node may take to close.
const ABANDONED_TIMEOUT: Duration = Duration::from_millis(100);

/// A node that is assembled but not yet running.
pub(crate) struct Node {
    span: tracing::Span,
    driver: Driver,
    pool: ConnectionPool,
    registry: SharedNodeRegistry,
    released: oneshot::Receiver<()>,
}

impl Node {
    /// Runs the loop to its end. Afterwards, an abandoned node closes everything by itself; a stopped one waits until
    /// its shutdown says so.
    pub(crate) async fn run(self) {
        let abandoned = match self.driver.run().instrument(self.span).await {
            Ended::Abandoned => true,
            // An error means that the handle is gone, perhaps in the middle of a shutdown.
            Ended::Stopped => self.released.await.is_err(),
        };
        if abandoned {
            self.pool.close(ABANDONED_TIMEOUT).await;
            self.registry.close();
        }
    }
}

/// Assembles a node on its host.
pub(crate) fn assemble(
    host: Host,
    config: ClusterConfig,
    credentials: &Credentials,
    Options { streams, router, discoveries, revoked, source, state, seeds, found_ip, tcp_port }: Options,
) -> Result<(Node, Parts), StartError> {
    let Host { transport, spawner, links, lifelines, wall_clock, resolver, storage, seed: random } = host;
    let identity = credentials.identity();
    let Role::Node(node) = identity.role.clone() else {
        return Err(StartError::NotANode { identity: identity.uri() });
    };
    let span = tracing::info_span!("node", %node, cluster = %identity.cluster);
    let spanned = |spawner| Arc::new(SpannedSpawner::new(spawner, span.clone())) as Arc<dyn Spawner>;
    let (spawner, links) = (spanned(spawner), links.map(spanned));
    let bound = transport.local_addr();
    let addr = config.advertise.or_else(|| Some(SocketAddr::new(found_ip?, bound.port()))).unwrap_or(bound);
    let nowhere = |addr: &SocketAddr| addr.ip().is_unspecified() || addr.port() == 0;
    if let Some(addr) = [Some(addr), config.advertise_also].into_iter().flatten().find(nowhere) {
        transport.release();
        return Err(StartError::NotDialable { addr });
    }
    let clock = Clock::start(Arc::clone(&wall_clock));
    let boot = clock.start_unix_ms();
    let life = Life::new(boot, random as u32);
    let facts = match config.advertise_also {
        Some(_) => config.facts.with_second_address(config.advertise_also),
        // Unchanged to the byte: a node of a later version may include facts unknown here.
        None => config.facts.clone(),
    };
    let facts = facts.with_feature(PROOFS).with_feature(KEYS).with_feature(LEASES);
    let alive = Claim::alive(node.clone(), life, Incarnation::from_unix_ms(boot), addr);
    let own = Claim { facts: facts.clone(), ..alive };
    let registry = SharedNodeRegistry::new(node.clone());
    #[cfg(feature = "planted")]
    let registry = registry.with_bug(config.swim.bug);
    let names = (identity.cluster.clone(), node.clone(), addr);
    let state = state.filter(|_| config.planted() != Some(Bug::RememberNobody));
    let (file, reap_after) = ((state, config.planted()), config.swim.reap_after);
    let peer_cache = PeerCache::start(file, storage, names, reap_after, registry.clone(), &*spawner);
    let mut peer_cache = peer_cache.inspect_err(|_| transport.release())?;

    let guard = Arc::new(NameGuard {
        own: node,
        own_life: life,
        own_addr: addr,
        registry: registry.clone(),
        clock: clock.clone(),
        pool: OnceLock::new(),
    });
    let hello = Hello { facts, ..Hello::of(identity, life, own.incarnation, addr) };
    let signatures = Signatures::new(credentials).inspect_err(|_| transport.release())?;
    let signatures = Arc::new(signatures.with_grace(config.pool.certificate_grace));
    signatures.revoke(Arc::new(revoked.all()));
    let seal = Arc::new(CertificateSeal { signatures: Arc::clone(&signatures), wall_clock: Arc::clone(&wall_clock) });
    let serving = Serving { admission: Arc::clone(&guard) as _, streams, links };
    // Before any peer can connect.
    transport.revoke(Arc::new(revoked.all()));
    let (pool, events) = ConnectionPool::start_on(Arc::clone(&spawner), transport, hello, config.pool.clone(), serving);
    pool.revoke(revoked.all());
    // Set only here.
    let _ = guard.pool.set(pool.downgrade());

    let cluster = identity.cluster.clone();
    let bug = config.planted();
    let swim = Swim::new(
        config.swim.clone(),
        &cluster,
        own.clone(),
        config.metadata.clone(),
        clock.origin_unix_ms(),
        Seed::new(random),
        clock.now(),
    );
    let mut engine = Engine::over(swim.with_seal(Arc::clone(&seal) as _), Seed::new(random), clock.now());
    let advertised = [Some(addr), config.advertise_also].into_iter().flatten().collect();
    let own_addrs = OwnAddrs::new(bound, advertised, |ip| clock.has_address(ip));
    let (whereabouts, watched) = begin_joining(&mut engine, &clock, seeds, (&own_addrs, &peer_cache));
    let (saved, writer) = peer_cache.take_lease();
    let ClusterConfig { trust_kernel, expect, .. } = config;
    let (roster, needs_majority) = (config.roster.clone(), config.readiness == Readiness::Majority);
    let leading = Arc::new(Leading::new(clock.clone(), roster.clone()));
    engine.set_up_lease(clock.now(), LeaseSetup { saved, roster, trust_kernel, expect, needs_majority, bug: None });
    let (commands, receiver) = mpsc::channel(COMMANDS_MAX);
    let (name_lost_sender, name_lost) = watch::channel(None);
    let standing = Arc::new(OwnStanding::new(clock.clone()));
    let keys = Keys::new(KeyContext {
        own: own.node.clone(),
        life,
        seal: Arc::clone(&seal) as _,
        clock: clock.clone(),
        registry: registry.clone(),
        pool: pool.downgrade(),
        spawner: pool.spawner(),
    });
    let mut driver = Driver::new(
        (engine, seal, keys.clone(), bug),
        (clock.clone(), Arc::clone(&standing), LeaseKeeper::new(Arc::clone(&leading), writer)),
        (Arc::clone(&spawner), Arc::clone(&resolver), lifelines),
        registry.clone(),
        (pool.clone(), events),
        receiver,
        name_lost_sender,
    );
    driver.whereabouts = whereabouts;
    // Publish this node first, so that its handle finds it among the members.
    driver.dispatch();
    let first = registry.subscribe();
    let (release, released) = oneshot::channel();
    let node = Node { span, driver, pool: pool.clone(), registry: registry.clone(), released };
    let peers = Peers::new(PeerContext {
        own: own.node.clone(),
        pool: pool.clone(),
        router,
        registry: registry.clone(),
        spawner: Arc::clone(&spawner),
        links: pool.spawner(),
        config: config.peers.clone(),
        seed: Seed::new(random).derive("peers", 0),
        clock: clock.clone(),
    });
    let context = SearchContext {
        own: own.clone(),
        own_addrs,
        pool: pool.downgrade(),
        registry: registry.clone(),
        resolver,
        commands: commands.downgrade(),
        spawner: Arc::clone(&spawner),
        clock: clock.clone(),
        seed: Seed::new(random).derive("searches", 0),
    };
    let searches = Searches::start(context, discoveries, watched);
    let users = Users { pool: pool.downgrade(), signatures, commands: commands.downgrade() };
    let in_use = (credentials.clone(), revoked.by_source.clone());
    let certificate = Arc::new(Certificate::new(credentials.clone(), revoked, Arc::clone(&wall_clock), users));
    let renewal = source.map(|source| {
        let unix_s = move || wall_clock.unix_ms() / 1_000;
        Renewal::start(source, in_use, &*spawner, unix_s, Arc::clone(&certificate) as _)
    });
    let held = Handles {
        own,
        cluster,
        pool,
        registry,
        commands,
        spawner,
        peers,
        keys,
        searches,
        certificate,
        renewal,
        peer_cache,
        tcp_port,
        standing,
        leading,
        clock,
        config,
    };
    Ok((node, Parts { held, events: first, name_lost, release }))
}

/// Tells the engine whom to wait for, before anyone can ask whether the node is ready. Returns all that the node was
/// told of, and the part that it keeps looking at: the state file counts only if the node joins by itself.
fn begin_joining(
    engine: &mut Engine,
    clock: &Clock,
    seeds: Option<Vec<JoinSeed>>,
    (own, peer_cache): (&OwnAddrs, &PeerCache),
) -> (Whereabouts, Whereabouts) {
    engine.set_left_addrs(peer_cache.left_addrs());
    engine.set_own_addrs(own.clone(), peer_cache.last_seen_at(engine.swim().own().addr));
    let told = Whereabouts { seeds: Arc::default(), absentees: peer_cache.absentees() };
    let Some(mut seeds) = seeds else { return (told.clone(), Whereabouts { absentees: Arc::default(), ..told }) };
    told.seeds.add(seeds.clone());
    seeds.extend(peer_cache.remembered().iter().flat_map(Remembered::places).map(JoinSeed::Addr));
    seeds.retain(|seed| !matches!(seed, JoinSeed::Addr(addr) if own.contains(*addr)));
    if !seeds.is_empty() {
        engine.join(clock.now(), seeds, true);
    }
    (told.clone(), told)
}
