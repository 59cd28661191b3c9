//! The connection pool: at most one shared link per peer and class. It is dialled once for all callers (single flight),
//! and removed when it ends.
//!
//! There are two shared classes. *Control* links belong to membership, which decides which ones to dial, and is told of
//! every such link that comes up or ends, of every datagram and of every request. *Data* links belong to the users, and
//! are dialled when a caller asks for one. A link that the peer has dialled carries this side's traffic as well.
//! *Private* and *bulk* links serve one caller, and are not shared. A *data connection* is a link of any class but
//! control.

// # Rules
// - A permit is taken before a data connection is made or admitted, and is returned by dropping it.
// - The pool's tasks are spawned by `Shared`, so that `close` can wait for them. They hold an `Arc<Shared>` and never
//   a `ConnectionPool`, which would keep the pool from stopping when its last handle is dropped. `Owner` is the drop
//   guard that stops it, and `Owned` is a handle to that which dereferences to `Shared`.
// - `Link::close` ends a link at once, and discards what is in flight. `Link::wind_down` returns at once too, and the
//   link's task then drains a data connection. Both take a `CloseCode`, which tells the peer why.
// - Times come from `tokio::time`, never from `std::time::Instant`, because simulations and tests run in virtual time.

mod address_probe;
mod bind;
mod checkout;
mod client_lifelines;
mod close;
pub(crate) mod config;
mod error;
pub(crate) mod event;
pub(crate) mod handle;
mod happy_eyeballs;
pub(crate) mod internal;
mod lease;
mod limit_counters;
mod owner;
pub(crate) mod renewal;
mod shared;
mod shutdown;
mod stats;
mod table;
mod tasks;
mod too_old;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use cluster_identity::{Credentials, ReloadError, Revocations};
use cluster_sites::planted;
use cluster_transport::internal::FallbackSpawner;
use cluster_transport::{CloseCode, LinkClass, RuntimeSpawner, Spawner, Transport};
use cluster_types::internal::sync::RwLock;
use cluster_types::{Life, NodeId};
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio_util::task::TaskTracker;

pub(crate) use config::PoolConfig;
pub use error::{DialError, PoolError};
#[cfg(feature = "mock")]
pub use event::MockStreamServer;
pub(crate) use event::Serving;
pub use event::{DialTarget, InboundRequest, NoStreams, PoolEvent, StreamServer};
pub use lease::Lease;
pub use limit_counters::LimitsReached;
pub use stats::{PeerStats, PoolStats};
pub(crate) use tasks::heartbeat::close_if_silent;
pub use too_old::TooOldPeers;

use crate::flow::finisher::Finisher;
use crate::link::Link;
use crate::sync::latest::Latest;
use crate::sync::rate_limited_log::RateLimitedLog;
use crate::wire::hello::{Hello, read_hello};
pub(crate) use handle::ConnectionPool;
use happy_eyeballs::SecondAddresses;
use limit_counters::{Limit, LimitCounters};
use owner::{Owned, Owner};
use renewal::CredentialsUser;
pub use renewal::{RenewalError, RenewalStatus};
use shared::Shared;
use shutdown::Shutdown;
use stats::Counters;
use table::addresses::Addresses;
use table::handshake_limits::HandshakeLimits;
use table::permits::{Limits, Max};
use table::registry::Registry;
use table::slots::Slots;
use tasks::abandoned::BesideLinks;
use tasks::{accept, certificates, dial, maintenance};
use too_old::TooOldLog;

/// A weak reference, for objects that the pool itself holds, such as an [`Admission`](crate::hello::Admission).
#[derive(Debug, Clone)]
pub struct WeakPool(Weak<Owner>);

impl WeakPool {
    /// The pool, if it still exists.
    #[must_use]
    pub fn upgrade(&self) -> Option<ConnectionPool> {
        self.0.upgrade().map(|owner| ConnectionPool(Owned::of(owner)))
    }
}

/// If the pool is gone, there is nothing to update.
impl CredentialsUser for WeakPool {
    fn reload(&self, credentials: &Credentials) -> Result<(), ReloadError> {
        self.upgrade().map_or(Ok(()), |pool| pool.reload(credentials))
    }

    fn revoke(&self, revoked: Revocations) {
        if let Some(pool) = self.upgrade() {
            pool.revoke(revoked);
        }
    }
}

impl ConnectionPool {
    /// Starts accepting and dialling over `transport`, on the current tokio runtime. A node without membership
    /// usually needs only [`bind`](Self::bind).
    ///
    /// Without membership, drop the receiver. Otherwise it must be read: events of control links are not dropped, but
    /// wait. Only datagrams are dropped, and counted.
    ///
    /// # Panics
    /// Outside a tokio runtime, or if [`PoolConfig::check`] rejects the settings.
    #[must_use]
    pub fn start(
        transport: Arc<dyn Transport>,
        hello: Hello,
        config: PoolConfig,
        serving: Serving,
    ) -> (Self, mpsc::Receiver<PoolEvent>) {
        Self::start_on(Arc::new(RuntimeSpawner::current()), transport, hello, config, serving)
    }

    /// Like [`start`](Self::start), with its tasks run by `spawner`.
    ///
    /// # Panics
    /// If [`PoolConfig::check`] rejects the settings.
    #[must_use]
    pub fn start_on(
        spawner: Arc<dyn Spawner>,
        transport: Arc<dyn Transport>,
        hello: Hello,
        config: PoolConfig,
        serving: Serving,
    ) -> (Self, mpsc::Receiver<PoolEvent>) {
        if let Err(error) = config.check() {
            panic!("invalid pool settings: {error}");
        }
        let (events, receiver) = mpsc::channel(config.event_queue_len);
        // The spawner for data connections. If its runtime ends, new tasks go to `spawner` instead.
        let links = serving.links.clone().or_else(|| transport.links());
        let links = links.map(|there| Arc::new(FallbackSpawner::new(there, Arc::clone(&spawner))) as Arc<dyn Spawner>);
        let shutdown = Shutdown::default();
        let beside_links =
            BesideLinks { links: Arc::clone(links.as_ref().unwrap_or(&spawner)), stopped: shutdown.stop_token() };
        let shared = Arc::new(Shared {
            transport,
            hello: RwLock::new(hello),
            control: Slots::default(),
            data: Slots::default(),
            private: Slots::default(),
            limits: Limits::new(Max {
                total: config.max_total,
                per_peer: config.max_per_peer,
                per_client: config.max_per_client,
                bulk_per_peer: config.max_bulk_per_peer,
            }),
            open: Registry::default(),
            addresses: Addresses::default(),
            second: SecondAddresses::default(),
            counters: Counters::default(),
            events,
            serving,
            client_lifelines: OnceLock::new(),
            dials: Semaphore::new(config.dials_max),
            handshakes: HandshakeLimits::new(config.handshakes_max),
            next_link: AtomicU64::new(1),
            dropped_datagrams: AtomicU64::new(0),
            refused_handshakes: AtomicU64::new(0),
            too_old: TooOldLog::default(),
            was_certificate_refused: AtomicBool::new(false),
            cut_streams: AtomicU64::new(0),
            limit_counters: LimitCounters::default(),
            shutdown,
            receives_with_links: AtomicBool::new(false),
            rate_limited_log: RateLimitedLog::default(),
            revoked: Latest::new(Arc::default()),
            trust_changed: Notify::new(),
            tasks: TaskTracker::new(),
            finisher: Finisher::new(Arc::new(beside_links)),
            spawner,
            links,
            config,
        });
        shared.spawn(accept::accept_loop(Arc::clone(&shared)));
        shared.spawn(maintenance::report_refused(Arc::clone(&shared)));
        shared.spawn(maintenance::close_idle(Arc::clone(&shared)));
        shared.spawn(certificates::watch(Arc::clone(&shared)));
        (Self(Owned::new(shared)), receiver)
    }

    /// A handle that does not keep the pool alive.
    #[must_use]
    pub fn downgrade(&self) -> WeakPool {
        WeakPool(self.0.downgrade())
    }

    /// The address at which peers reach this pool.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.0.transport.local_addr()
    }

    /// The life of this process.
    #[must_use]
    pub fn life(&self) -> Life {
        self.0.hello.read().life
    }

    /// Changes this side's hello from now on. Links that are up are not told. The pool itself sets `draining`,
    /// `unpacks`, `offers_lifelines` and, when it dials, `dial` (the number of the new link).
    pub fn set_hello(&self, change: impl FnOnce(&mut Hello)) {
        change(&mut self.0.hello.write());
    }

    /// A number that is unique within this pool.
    pub(crate) fn number(&self) -> u64 {
        self.0.new_link_id().0
    }

    /// Where links with user data run. The drivers of [peers](crate::Peer) should run there, too.
    #[must_use]
    pub fn spawner(&self) -> Arc<dyn Spawner> {
        Arc::clone(self.0.links.as_ref().unwrap_or(&self.0.spawner))
    }

    /// Waits until there is a link of a shared class (control or data) to a peer, whichever side dials it. For any
    /// other class, this never returns.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn link_to(&self, class: LinkClass, node: &NodeId) -> Link {
        self.0.slots(class).wait_for(node).await
    }

    /// Uses other credentials and trusts their authorities; see [`Transport::reload`]. Only links to peers whose
    /// authority is no longer trusted are drained, and dialled again if the peer has another certificate by then.
    ///
    /// # Errors
    /// The credentials are for another identity or cannot be used. The old ones stay in use.
    pub fn reload(&self, credentials: &Credentials) -> Result<(), ReloadError> {
        self.0.transport.reload(credentials)?;
        self.0.trust_changed.notify_one();
        Ok(())
    }

    /// Replaces the list of revoked certificates, and closes every link that uses one. Returns how many links were
    /// closed because of a name or fingerprint; those revoked by key or by an authority's list follow a moment later.
    pub fn revoke(&self, revoked: Revocations) -> usize {
        let revoked = Arc::new(revoked);
        // New handshakes first: a closed peer may dial again at once.
        self.0.transport.revoke(Arc::clone(&revoked));
        let is_hit = |link: &Link| revoked.covers(link.remote_identity(), link.remote_fingerprint());
        let hit: Vec<Link> = self.0.open.all().into_iter().filter(is_hit).collect();
        hit.iter().for_each(|link| link.close(CloseCode::REVOKED));
        // Connections that are about to become links check this themselves.
        self.0.revoked.replace(revoked);
        // `certificates::watch` finds the links that `covers` cannot judge from a name or fingerprint.
        self.0.trust_changed.notify_one();
        hit.len()
    }

    /// Closes the links for messages, requests and streams to a process that another one has replaced. If it was
    /// killed, they would look usable until they time out. A link that it is draining may finish.
    pub fn close_superseded(&self, node: &NodeId, life: Life) {
        let links = self.links_of(node, life).into_iter().filter(Link::is_usable);
        links.for_each(|link| link.close(CloseCode::SUPERSEDED));
    }

    /// Closes the same links to a process that was declared failed, so that its callers need not wait for a timeout.
    pub fn close_failed(&self, node: &NodeId, life: Life) {
        self.links_of(node, life).iter().for_each(|link| link.close(CloseCode::DECLARED_FAILED));
    }

    /// The data, private and bulk links to one life of a member.
    fn links_of(&self, node: &NodeId, life: Life) -> Vec<Link> {
        if planted!(KeepsLinkToDeadLife) {
            return Vec::new();
        }
        let is_its = |link: &Link| link.node() == node && link.life() == life && !link.remote().client;
        self.0.open.of_users().into_iter().filter(is_its).collect()
    }

    /// Statistics of the data connections, by peer and in total.
    #[must_use]
    pub fn stats(&self) -> PoolStats {
        // A caller that knows of a link's end must not find its permit still taken.
        self.0.remove_dead();
        let places = self.0.limits.taken();
        let counted = self.0.counters.snapshot(&self.0.data.all());
        let limits = self.0.limit_counters.read(counted.limits.peer_counts, self.0.transport.drops());
        PoolStats { places, limits, ..counted }
    }

    /// Counts a caller that was rejected because the pool is full.
    fn note_full(&self) {
        self.0.limit_counters.note(Limit::Callers);
    }

    /// Dials a control link; the outcome comes as [`PoolEvent::Dialled`].
    pub fn dial_control(&self, target: DialTarget) {
        self.0.spawn(dial::run(Arc::clone(&self.0), LinkClass::Control, target, None));
    }

    /// The current link of a shared class to a peer, if there is a live one.
    #[must_use]
    pub fn current(&self, class: LinkClass, node: &NodeId) -> Option<Link> {
        self.0.slots(class).current(node)
    }

    /// How many peers have a live link of a shared class. For private and bulk links, this is always 0.
    #[must_use]
    pub fn len(&self, class: LinkClass) -> usize {
        self.0.slots(class).len()
    }

    /// Whether no peer has a live link of a shared class.
    #[must_use]
    pub fn is_empty(&self, class: LinkClass) -> bool {
        self.len(class) == 0
    }

    /// Every live link of a class: for shared classes the current one of each peer, for the others all of them.
    #[must_use]
    pub fn links(&self, class: LinkClass) -> Vec<Link> {
        let mut links = match class {
            LinkClass::Control | LinkClass::Data => self.0.slots(class).all(),
            LinkClass::Private | LinkClass::Bulk => self.0.open.of_class(class),
        };
        links.retain(|link| !link.is_dead());
        links
    }

    /// Links of a class that have not ended. Besides the current ones, these are links that were replaced or evicted
    /// and finish their streams. A control link has ten seconds for that.
    #[must_use]
    pub fn open_links(&self, class: LinkClass) -> usize {
        self.0.open.count(class)
    }

    /// Datagrams dropped because the owner did not read its events fast enough.
    #[must_use]
    pub fn dropped_datagrams(&self) -> u64 {
        self.0.dropped_datagrams.load(Ordering::Relaxed)
    }

    /// Handshakes of peers that were refused because too many were in progress.
    #[must_use]
    pub fn refused_handshakes(&self) -> u64 {
        self.0.refused_handshakes.load(Ordering::Relaxed)
    }

    /// The peers that were refused because they run a version older than 0.9.0.
    #[must_use]
    pub fn too_old_peers(&self) -> TooOldPeers {
        self.0.too_old.peers()
    }

    /// Asks which node is at an address: connects, reads the hello and disconnects. `None` if no node of this cluster
    /// answers within `timeout`.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn who_is_at(&self, addr: SocketAddr, timeout: Duration) -> Option<Hello> {
        let ask = async {
            let connection = self.0.transport.connect(addr, LinkClass::Control).await.ok()?;
            let heard = read_hello(&*connection).await.ok();
            connection.close(CloseCode::DONE);
            heard
        };
        tokio::time::timeout(timeout, ask).await.ok().flatten()
    }
}
