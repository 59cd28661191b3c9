//! What all parts of a node are made from, and how each is made.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use cluster_gossip::internal::keys::KEYS;
use cluster_gossip::internal::seal::PROOFS;
use cluster_gossip::{SharedNodeRegistry, Swim};
use cluster_pool::identity::CredentialsSource;
use cluster_pool::identity::internal::Signatures;
use cluster_pool::internal::{PoolInternals, Renewal};
use cluster_pool::pool::PoolEvent;
use cluster_pool::transport::SpannedSpawner;
use cluster_pool::{ConnectionPool, Credentials, Hello, Router, Serving, Spawner};
use cluster_sites::planted;
use cluster_types::{Claim, ClusterName, Incarnation, Life, NodeId, Seed};
use tokio::sync::{SetOnce, mpsc};

use super::Options;
use super::certificate::{Certificate, Revoked, Users};
use crate::config::ClusterConfig;
use crate::config::readiness::Readiness;
use crate::discovery::SearchContext;
use crate::driver::seal::CertificateSeal;
use crate::driver::{Command, LeaseKeeper, Whereabouts};
use crate::engine::{Engine, LEASES, LeaseSetup};
use crate::error::StartError;
use crate::joining::address::OwnAddrs;
use crate::joining::address_search::Found;
use crate::joining::first_join::FirstJoin;
use crate::joining::join::JoinSeed;
use crate::joining::lookups::Lookups;
use crate::joining::name_guard::NameGuard;
use crate::machine::clock::Clock;
use crate::machine::host::Host;
use crate::services::keys::{ANNOUNCEMENTS, KeyContext, KeySpace, Keys};
use crate::services::leading::Leading;
use crate::services::peers::{PeerContext, Peers};
use crate::services::shards::set_drained;
use crate::state::peer_cache::PeerCache;
use crate::state::state_file::Remembered;

/// Who the node is, and what it runs on.
pub(super) struct Assembly {
    /// Its spawners run their tasks in `span`.
    pub(super) host: Host,
    pub(super) config: ClusterConfig,
    pub(super) span: tracing::Span,
    pub(super) own: Claim,
    pub(super) cluster: ClusterName,
    pub(super) clock: Clock,
    pub(super) registry: SharedNodeRegistry,
    /// Whether the second address is [`Found::spare`].
    pub(super) is_second_spare: bool,
    own_addrs: OwnAddrs,
}

impl Assembly {
    pub(super) fn begin(
        node: &NodeId,
        host: Host,
        mut config: ClusterConfig,
        credentials: &Credentials,
        found_ip: Option<Found>,
    ) -> Result<Self, StartError> {
        let cluster = credentials.cluster().clone();
        let span = tracing::info_span!("node", %node, %cluster);
        let spanned = |spawner| Arc::new(SpannedSpawner::new(spawner, span.clone())) as Arc<dyn Spawner>;
        let host = Host { spawner: spanned(host.spawner), links: host.links.map(spanned), ..host };
        let bound = host.transport.local_addr();
        let addr = config.advertise.or_else(|| Some(SocketAddr::new(found_ip?.ip, bound.port()))).unwrap_or(bound);
        let unconfigured = found_ip.filter(|_| config.advertise.is_none() && config.advertise_also.is_none());
        let is_second_spare = unconfigured.is_some_and(|found| found.also.is_none() && found.spare.is_some());
        if let Some(found) = unconfigured {
            config.advertise_also = found.also.or(found.spare).map(|ip| SocketAddr::new(ip, bound.port()));
        }
        let advertised: Vec<SocketAddr> = [Some(addr), config.advertise_also].into_iter().flatten().collect();
        if let Some(&addr) = advertised.iter().find(|addr| addr.ip().is_unspecified() || addr.port() == 0) {
            return Err(StartError::NotDialable { addr });
        }
        let clock = Clock::start(Arc::clone(&host.wall_clock));
        let own = first_claim(node, addr, &config, clock.start_unix_ms(), host.seed);
        let registry = SharedNodeRegistry::new(node.clone());
        let own_addrs = OwnAddrs::new(bound, advertised, |ip| clock.has_address(ip));
        Ok(Self { host, config, span, own, cluster, clock, registry, is_second_spare, own_addrs })
    }

    pub(super) fn peer_cache(&self, state: Option<PathBuf>) -> Result<PeerCache, StartError> {
        let Self { host, config, own, .. } = self;
        let file = state.filter(|_| !planted!(RememberNobody));
        let (storage, names) = (Arc::clone(&host.storage), (self.cluster.clone(), own.node.clone(), own.addr));
        PeerCache::start(file, storage, names, config.swim.reap_after, self.registry.clone(), &*host.spawner)
    }

    pub(super) fn seal(
        &self,
        credentials: &Credentials,
        revoked: &Revoked,
    ) -> Result<Arc<CertificateSeal>, StartError> {
        let signatures = Arc::new(Signatures::new(credentials)?.with_grace(self.config.pool.certificate_grace));
        signatures.revoke(Arc::new(revoked.all()));
        Ok(Arc::new(CertificateSeal { signatures, wall_clock: Arc::clone(&self.host.wall_clock) }))
    }

    /// From here on, peers can connect.
    pub(super) fn pool(
        &self,
        credentials: &Credentials,
        options: &Options,
        name_lost: Arc<SetOnce<SocketAddr>>,
    ) -> (ConnectionPool, mpsc::Receiver<PoolEvent>) {
        let Self { host, own, .. } = self;
        let guard = Arc::new(NameGuard {
            own: own.node.clone(),
            own_life: own.life,
            own_addr: own.addr,
            registry: self.registry.clone(),
            clock: self.clock.clone(),
            name_lost,
            pool: OnceLock::new(),
        });
        let hello = Hello {
            facts: own.facts.clone(),
            ..Hello::of(credentials.identity(), own.life, own.incarnation, own.addr)
        };
        let (streams, links) = (Arc::clone(&options.streams), host.links.clone());
        let serving = Serving { admission: Arc::clone(&guard) as _, streams, links };
        // Before any peer can connect.
        host.transport.revoke(Arc::new(options.revoked.all()));
        let (spawner, transport) = (Arc::clone(&host.spawner), Arc::clone(&host.transport));
        let (pool, events) = ConnectionPool::start_on(spawner, transport, hello, self.config.pool.clone(), serving);
        pool.pace_handshakes();
        pool.offer_lifelines(options.ports.tcp.clone());
        pool.revoke(options.revoked.all());
        // Set only here.
        let _ = guard.pool.set(pool.downgrade());
        (pool, events)
    }

    pub(super) fn engine(&self, seal: &Arc<CertificateSeal>) -> Engine {
        let Self { config, clock, cluster, own, .. } = self;
        let (swim, metadata) = (config.swim.clone(), config.metadata.clone());
        let swim = Swim::new(swim, cluster, own.clone(), metadata, clock.origin_unix_ms(), self.seed(), clock.now());
        Engine::over(swim.with_seal(Arc::clone(seal) as _), self.seed(), clock.now())
    }

    /// Tells the engine whom to wait for, before anyone can ask whether the node is ready. Returns all that the node was
    /// told of, and the part that it keeps looking at: the state file counts only if the node joins by itself.
    pub(super) fn begin_joining(
        &self,
        engine: &mut Engine,
        seeds: Option<Vec<JoinSeed>>,
        peer_cache: &PeerCache,
    ) -> (Whereabouts, Whereabouts) {
        engine.set_left_addrs(peer_cache.left_addrs());
        engine.set_own_addrs(self.own_addrs.clone(), peer_cache.last_seen_at(engine.swim().own().addr));
        for member in peer_cache.remembered().iter().filter(|member| !member.left) {
            engine.remember_features(&member.node, member.features);
        }
        let told = Whereabouts { seeds: Arc::default(), absentees: peer_cache.absentees() };
        let Some(mut seeds) = seeds else { return (told.clone(), Whereabouts { absentees: Arc::default(), ..told }) };
        told.seeds.add(seeds.clone());
        seeds.extend(peer_cache.remembered().iter().flat_map(Remembered::places).map(JoinSeed::Addr));
        seeds.retain(|seed| !matches!(seed, JoinSeed::Addr(addr) if self.own_addrs.contains(*addr)));
        if !seeds.is_empty() {
            engine.join(self.clock.now(), seeds, true);
        }
        (told.clone(), told)
    }

    /// Gives the engine the lease that the state file holds.
    pub(super) fn lease(
        &self,
        engine: &mut Engine,
        peer_cache: &mut PeerCache,
        announcements: Keys,
        may_vote: bool,
    ) -> (Arc<Leading>, LeaseKeeper) {
        let (saved, writer) = peer_cache.take_lease();
        let ClusterConfig { trust_kernel, expect, .. } = self.config;
        let (roster, needs_majority) = (self.config.roster.clone(), self.config.readiness == Readiness::Majority);
        let pause_budget = self.config.swim.budget.total();
        let own = self.own.node.clone();
        let leading =
            Arc::new(Leading::new(own, self.clock.clone(), pause_budget, roster.clone(), may_vote, announcements));
        if self.config.drained {
            set_drained(&leading, true);
        }
        let setup = LeaseSetup { saved, roster, trust_kernel, expect, needs_majority, cannot_vote: !may_vote };
        engine.set_up_lease(self.clock.now(), setup);
        (Arc::clone(&leading), LeaseKeeper::new(leading, writer))
    }

    pub(super) fn keys(
        &self,
        space: KeySpace,
        pool: &ConnectionPool,
        seal: &Arc<CertificateSeal>,
        first_join: &Arc<FirstJoin>,
    ) -> Keys {
        Keys::new(KeyContext {
            first_join: Arc::clone(first_join),
            space,
            own: self.own.node.clone(),
            life: self.own.life,
            seal: Arc::clone(seal) as _,
            clock: self.clock.clone(),
            registry: self.registry.clone(),
            pool: pool.downgrade(),
            spawner: pool.spawner(),
        })
    }

    pub(super) fn peers(&self, pool: &ConnectionPool, router: Router) -> Peers {
        Peers::new(PeerContext {
            own: self.own.node.clone(),
            pool: pool.clone(),
            router,
            registry: self.registry.clone(),
            spawner: Arc::clone(&self.host.spawner),
            links: pool.spawner(),
            config: self.config.peers.clone(),
            seed: self.seed().derive("peers", 0),
            clock: self.clock.clone(),
        })
    }

    pub(super) fn search_context(&self, pool: &ConnectionPool, commands: &mpsc::Sender<Command>) -> SearchContext {
        SearchContext {
            own: self.own.clone(),
            own_addrs: self.own_addrs.clone(),
            pool: pool.downgrade(),
            registry: self.registry.clone(),
            lookups: Lookups::new(Arc::clone(&self.host.resolver)),
            commands: commands.downgrade(),
            spawner: Arc::clone(&self.host.spawner),
            clock: self.clock.clone(),
            seed: self.seed().derive("searches", 0),
        }
    }

    /// The credentials in use, and their renewal if they have a source.
    pub(super) fn certificate(
        &self,
        credentials: &Credentials,
        revoked: Revoked,
        source: Option<Arc<dyn CredentialsSource>>,
        users: Users,
    ) -> (Arc<Certificate>, Option<Renewal>) {
        let wall_clock = Arc::clone(&self.host.wall_clock);
        let in_use = (credentials.clone(), revoked.by_source.clone());
        let certificate = Arc::new(Certificate::new(credentials.clone(), revoked, Arc::clone(&wall_clock), users));
        let renewal = source.map(|source| {
            let unix_s = move || wall_clock.unix_ms() / 1_000;
            Renewal::start(source, in_use, &*self.host.spawner, unix_s, Arc::clone(&certificate) as _)
        });
        (certificate, renewal)
    }

    const fn seed(&self) -> Seed {
        Seed::new(self.host.seed)
    }
}

/// What a node that started at `boot_unix_ms` first says about itself.
fn first_claim(node: &NodeId, addr: SocketAddr, config: &ClusterConfig, boot_unix_ms: u64, random: u64) -> Claim {
    let facts = match config.advertise_also {
        Some(_) => config.facts.with_second_address(config.advertise_also),
        // Unchanged to the byte: a node of a later version may include facts unknown here.
        None => config.facts.clone(),
    };
    let facts = facts.with_feature(PROOFS).with_feature(KEYS).with_feature(LEASES).with_feature(ANNOUNCEMENTS);
    let (life, incarnation) = (Life::new(boot_unix_ms, random as u32), Incarnation::from_unix_ms(boot_unix_ms));
    Claim { facts, ..Claim::alive(node.clone(), life, incarnation, addr) }
}
