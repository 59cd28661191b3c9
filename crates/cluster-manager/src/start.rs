//! Starts a node: assembles its parts on a host and runs them on a thread.

mod assembly;
pub(crate) mod certificate;
pub(crate) mod node_thread;
pub(crate) mod tcp_port;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster_gossip::member_keys::KeyBatch;
use cluster_gossip::{MemberTable, SharedNodeRegistry};
use cluster_pool::identity::CredentialsSource;
use cluster_pool::internal::{Renewal, RouterInternals};
use cluster_pool::pool::StreamServer;
use cluster_pool::{ConnectionPool, Credentials, QuicTransport, Role, Router, Spawner, Transport as _};
use cluster_types::{Claim, ClusterName, Event, Seed, Subscription};
use tokio::sync::{SetOnce, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use crate::config::ClusterConfig;
use crate::discovery::{Discovery, Searches};
use crate::driver::standing::OwnStanding;
use crate::driver::{COMMANDS_MAX, Command, Driver, DriverContext, Ended, JoinProgress};
use crate::error::StartError;
use crate::joining::address_search::Found;
use crate::joining::first_join::FirstJoin;
use crate::joining::join::JoinSeed;
use crate::machine::clock::Clock;
use crate::machine::host::Host;
use crate::machine::storage::Storage;
use crate::services::keys::{KeySpace, Keys};
use crate::services::leading::Leading;
use crate::services::peers::Peers;
use crate::state::peer_cache::PeerCache;
use assembly::Assembly;
use certificate::{Certificate, Revoked, Users};
use tcp_port::TcpPort;

/// What a started node passes to its handle.
pub(crate) struct Parts {
    pub(crate) held: Handles,
    /// Subscribed before anything can happen.
    pub(crate) events: Subscription<MemberTable, Event>,
    pub(crate) name_lost: Arc<SetOnce<SocketAddr>>,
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
    pub(crate) first_join: Arc<FirstJoin>,
    pub(crate) searches: Searches,
    pub(crate) certificate: Arc<Certificate>,
    /// If the credentials come from a source.
    pub(crate) renewal: Option<Renewal>,
    pub(crate) peer_cache: PeerCache,
    pub(crate) ports: Ports,
    pub(crate) standing: Arc<OwnStanding>,
    pub(crate) leading: Arc<Leading>,
    pub(crate) clock: Clock,
    pub(crate) storage: Arc<dyn Storage>,
    /// For the random choices of the layers above.
    pub(crate) seed: Seed,
    /// The settings that the node was started with.
    pub(crate) config: ClusterConfig,
}

/// The options of a node that are not settings: handlers, discoveries, revocations, the source of its credentials, the
/// state file.
pub(crate) struct Options {
    pub(crate) streams: Arc<dyn StreamServer>,
    pub(crate) router: Router,
    pub(crate) keys: KeyBatch,
    pub(crate) discoveries: Vec<Arc<dyn Discovery>>,
    pub(crate) revoked: Revoked,
    pub(crate) source: Option<Arc<dyn CredentialsSource>>,
    pub(crate) state: Option<PathBuf>,
    /// The node joins through these, and through the members in its state file. `None` if a simulation joins it.
    pub(crate) seeds: Option<Vec<JoinSeed>>,
    pub(crate) first_join: Arc<FirstJoin>,
    /// The address to advertise, with the bound port, unless the settings name one.
    pub(crate) found_ip: Option<Found>,
    pub(crate) ports: Ports,
}

/// The node's port over both protocols, if the host is this machine.
#[derive(Debug, Default)]
pub(crate) struct Ports {
    pub(crate) udp: Weak<QuicTransport>,
    pub(crate) tcp: Weak<TcpPort>,
}

/// Runs the endpoint and the loop on this thread until the node ends.
pub(crate) fn io_thread(
    config: ClusterConfig,
    credentials: &Credentials,
    options: Options,
    links: Option<Arc<dyn Spawner>>,
    started: oneshot::Sender<Result<Parts, StartError>>,
) {
    // A start that was cancelled while it waited for its port must not take that port from the next one.
    if started.is_closed() {
        return;
    }
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        // The starter may have gone away.
        Err(error) => return drop(started.send(Err(StartError::Thread(error)))),
    };
    runtime.block_on(async {
        let host =
            bind(&config, credentials).map(|(host, ports)| (Host { links, ..host }, Options { ports, ..options }));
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
fn bind(config: &ClusterConfig, credentials: &Credentials) -> Result<(Host, Ports), StartError> {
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
        let udp = Arc::downgrade(&transport);
        let Some(port) = port else { return Ok((host, Ports { udp, tcp: Weak::new() })) };
        let tcp = Arc::downgrade(&port);
        host.spawner.spawn(Box::pin(TcpPort::serve(tcp.clone(), visitors, udp.clone())));
        return Ok((Host { lifelines: Some(port), ..host }, Ports { udp, tcp }));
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
    peers_closed: CancellationToken,
    tcp_port: Option<Arc<TcpPort>>,
}

impl Node {
    /// Runs the loop to its end. Afterwards, an abandoned node closes everything by itself; a stopped one waits until
    /// its shutdown says so.
    pub(crate) async fn run(self) {
        let ended = self.driver.run().instrument(self.span).await;
        // The TCP port closes with the loop, but a stopped node has yet to finish its clients' calls.
        if let (Some(port), Ended::Stopped) = (self.tcp_port, &ended) {
            port.reset_clients_on_drop();
        }
        let abandoned = match ended {
            Ended::Abandoned => true,
            // An error means that the handle is gone, perhaps in the middle of a shutdown.
            Ended::Stopped => self.released.await.is_err(),
        };
        if abandoned {
            self.peers_closed.cancelled().await;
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
    mut options: Options,
) -> Result<(Node, Parts), StartError> {
    let Role::Node(name) = &credentials.identity().role else {
        return Err(StartError::NotANode { identity: credentials.identity().uri() });
    };
    let transport = Arc::clone(&host.transport);
    let release = |_: &StartError| transport.release();
    let may_vote = options.state.is_some() || config.votes_without_state;
    if !may_vote && config.roster.as_ref().is_some_and(|roster| roster.contains(name)) {
        return Err(StartError::NoStateFile { node: name.clone() }).inspect_err(release);
    }
    let base = Assembly::begin(name, host, config, credentials, options.found_ip).inspect_err(release)?;
    let mut peer_cache = base.peer_cache(options.state.take()).inspect_err(release)?;
    let seal = base.seal(credentials, &options.revoked).inspect_err(release)?;
    let name_lost = Arc::new(SetOnce::new());
    let (pool, pool_events) = base.pool(credentials, &options, Arc::clone(&name_lost));
    let mut engine = base.engine(&seal);
    let remembers_members = peer_cache.remembered().iter().any(|member| !member.left);
    let holds = (Arc::clone(&options.first_join), options.router.client_hold());
    let join_progress = JoinProgress::new(holds, base.config.expect, options.discoveries.len(), remembers_members);
    let (whereabouts, watched) = base.begin_joining(&mut engine, options.seeds, &peer_cache);
    let keys_of = |space| base.keys(space, &pool, &seal, &options.first_join);
    let (leading, leases) = base.lease(&mut engine, &mut peer_cache, keys_of(KeySpace::FABRIC), may_vote);
    let (commands, receiver) = mpsc::channel(COMMANDS_MAX);
    let (standing, keys) = (Arc::new(OwnStanding::new(base.clock.clone())), keys_of(KeySpace::APPLICATION));
    let users = Users {
        pool: pool.downgrade(),
        signatures: Arc::clone(&seal.signatures),
        commands: commands.downgrade(),
        lapse_ended: Arc::default(),
    };
    let mut driver = Driver::new(DriverContext {
        engine,
        clock: base.clock.clone(),
        standing: Arc::clone(&standing),
        leases,
        spawner: Arc::clone(&base.host.spawner),
        registry: base.registry.clone(),
        pool: pool.clone(),
        pool_events,
        commands: receiver,
        resolver: Arc::clone(&base.host.resolver),
        seal,
        keys: keys.clone(),
        lifelines: base.host.lifelines.clone(),
        is_second_spare: base.is_second_spare,
        whereabouts,
        join_progress,
        name_lost: Arc::clone(&name_lost),
    });
    // Publish this node first, so that its handle finds it among the members.
    driver.dispatch();
    // A node that uses no keys runs no task for them.
    if options.keys != KeyBatch::new() {
        keys.apply(options.keys)?;
    }
    let events = base.registry.subscribe();
    let peers = base.peers(&pool, options.router);
    peers.relink_after(Arc::clone(&users.lapse_ended));
    let searches = Searches::start(base.search_context(&pool, &commands), options.discoveries, watched);
    let (certificate, renewal) = base.certificate(credentials, options.revoked, options.source, users);

    let Assembly { host: Host { spawner, storage, seed, .. }, config, span, own, cluster, clock, registry, .. } = base;
    let (release, released) = oneshot::channel();
    let node = Node {
        span,
        driver,
        pool: pool.clone(),
        registry: registry.clone(),
        released,
        peers_closed: peers.closed(),
        tcp_port: options.ports.tcp.upgrade(),
    };
    let held = Handles {
        own,
        cluster,
        pool,
        registry,
        commands,
        spawner,
        peers,
        keys,
        first_join: options.first_join,
        searches,
        certificate,
        renewal,
        peer_cache,
        ports: options.ports,
        standing,
        leading,
        clock,
        storage,
        seed: Seed::new(seed).derive("layers", 0),
        config,
    };
    Ok((node, Parts { held, events, name_lost, release }))
}
