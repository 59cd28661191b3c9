//! The state that the handles of a pool and its tasks share, and what spans several of its tables: eviction, the pool's
//! hello, and spawning.
//!
//! There is one [`Shared`] for each pool, built in `ConnectionPool::start_on`. Each table in it has its own lock, so a
//! link may change between two calls here. That is why eviction chooses a link first, and checks again when it removes
//! it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use cluster_identity::Revocations;
use cluster_sites::{planted, reachable, sometimes};
use cluster_transport::{CloseCode, LinkClass, Spawner, Transport};
use cluster_types::internal::sync::RwLock;
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio_util::task::TaskTracker;

use super::Serving;
use super::config::PoolConfig;
use super::error::DialError;
use super::event::{ClientLifelines, PoolEvent};
use super::happy_eyeballs::SecondAddresses;
use super::limit_counters::LimitCounters;
use super::shutdown::Shutdown;
use super::stats::{Counters, PeerCounter};
use super::table::addresses::Addresses;
use super::table::handshake_limits::HandshakeLimits;
use super::table::permits::{Full, Holders, Limits};
use super::table::registry::Registry;
use super::table::slots::Slots;
use super::too_old::TooOldLog;
use crate::flow::finisher::Finisher;
use crate::link::credit::{Credit, Requester};
use crate::link::{Link, LinkId, LinkOptions};
use crate::message::compression;
use crate::sites;
use crate::sync::latest::Latest;
use crate::sync::rate_limited_log::RateLimitedLog;
use crate::wire::hello::Hello;

/// State shared by the pool's tasks.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) config: PoolConfig,
    /// What new links are told about this node. The owner changes it with `set_hello`.
    pub(super) hello: RwLock<Hello>,
    /// The shared control link of each member.
    pub(super) control: Slots,
    /// The shared data link of each member.
    pub(super) data: Slots,
    /// Always empty. Private and bulk links have no slot, and this lets `slots` return a table for every class.
    pub(super) private: Slots,
    /// Every link that has not ended, whether or not it is in a slot.
    pub(super) open: Registry,
    /// The permits of the data connections.
    pub(super) limits: Limits,
    /// Which node answers at which address, for callers that know no name.
    pub(super) addresses: Addresses,
    pub(super) second: SecondAddresses,
    /// The statistics by peer.
    pub(super) counters: Counters,
    /// The queue to the pool's owner.
    pub(super) events: mpsc::Sender<PoolEvent>,
    pub(super) serving: Serving,
    /// The port at which clients may hold lifelines, if the owner has one.
    pub(super) client_lifelines: OnceLock<Weak<dyn ClientLifelines>>,
    /// Limits the outbound handshakes in flight.
    pub(super) dials: Semaphore,
    /// Limits the inbound handshakes in flight.
    pub(super) handshakes: Arc<HandshakeLimits>,
    pub(super) next_link: AtomicU64,
    pub(super) dropped_datagrams: AtomicU64,
    pub(super) refused_handshakes: AtomicU64,
    pub(super) too_old: TooOldLog,
    /// Set when a peer refuses this node's certificate, until the owner asks.
    pub(super) was_certificate_refused: AtomicBool,
    /// The finished streams that were not acknowledged when their links ended, and one for each link that broke
    /// while it was draining open streams.
    pub(super) cut_streams: AtomicU64,
    pub(super) limit_counters: LimitCounters,
    pub(super) shutdown: Shutdown,
    /// Set by the first data connection that runs on `links`, which moves the transport's receiving of packets there.
    pub(super) receives_with_links: AtomicBool,
    pub(super) rate_limited_log: RateLimitedLog,
    /// The revoked certificates. Each link's task watches them.
    pub(super) revoked: Latest<Arc<Revocations>>,
    /// Signals that a peer accepted so far may no longer be.
    pub(super) trust_changed: Notify,
    /// All tasks of the pool, so that `close` can wait for them.
    pub(super) tasks: TaskTracker,
    /// Runs the handlers whose callers have gone.
    pub(super) finisher: Finisher,
    pub(super) spawner: Arc<dyn Spawner>,
    /// Runs the data links, if `spawner` does not.
    pub(super) links: Option<Arc<dyn Spawner>>,
}

impl Shared {
    /// Remembers if a handshake failed because the peer refused this node's certificate, whichever side dialled.
    pub(super) fn note_failure(&self, error: &DialError) {
        self.was_certificate_refused.fetch_or(error.refuses_own_certificate(), Ordering::Relaxed);
    }

    /// This side's hello, with the fields that the pool sets itself.
    pub(super) fn hello(&self) -> Hello {
        let hello = self.hello.read().clone();
        Hello {
            draining: self.shutdown.is_draining(),
            unpacks: compression::BUILT_IN,
            offers_lifelines: self.offers_lifelines(),
            ..hello
        }
    }

    /// The hello for a peer that dials. A process that is stopping says so, because its successor may be asking.
    pub(super) fn hello_to_dialler(&self) -> Hello {
        let hello = self.hello();
        Hello { draining: hello.draining || self.shutdown.announcement().is_cancelled(), ..hello }
    }

    /// Adds the cut streams of a link that has ended to the pool's, and its reuses: how often a caller got it without a
    /// dial. A second call would count the cut streams again. `Counters::note_end` alone may be repeated.
    pub(super) fn note_end(&self, link: &Link) {
        if !planted!(CutsFinishedStreams) {
            self.cut_streams.fetch_add(link.cut_streams() as u64, Ordering::Relaxed);
        }
        self.counters.note_end(link);
    }

    pub(super) const fn slots(&self, class: LinkClass) -> &Slots {
        match class {
            LinkClass::Control => &self.control,
            LinkClass::Data => &self.data,
            LinkClass::Private | LinkClass::Bulk => &self.private,
        }
    }

    /// Calls `take`, which tries to take a permit. If the pool is full, evicts the connection under the same
    /// total that has been idle longest, and calls it again. Fails if none is idle, or the limit is that of one peer.
    pub(super) fn evicting<T>(&self, take: impl Fn() -> Result<T, Full>) -> Result<T, Full> {
        loop {
            let full = match take() {
                Ok(taken) => return Ok(taken),
                // Evicting another peer's connection does not help a peer that has reached its own limit.
                Err(full) if full.of == Holders::Peer => return Err(full),
                Err(full) => full,
            };
            let Some(idle) = self.longest_idle(full.of) else {
                reachable!(sites::POOL_FULL);
                return Err(full);
            };
            reachable!(sites::ROOM_MADE);
            // The loop goes on only while there are idle links. If another task was faster, a permit is free or the
            // next idle link is tried.
            self.evict(&idle, CloseCode::OVERLOADED);
        }
    }

    /// The links that may be closed when idle: the shared data links of members, and those opened by clients. A
    /// member's private or bulk link ends with the last lease of the side that has dialled it.
    pub(super) fn evictable(&self) -> Vec<Link> {
        let mut links = self.data.all();
        links.extend(self.open.of_clients());
        links
    }

    /// Removes links that have ended from their slots, without waiting for the links' own tasks to do so.
    pub(super) fn remove_dead(&self) {
        for link in self.data.all().iter().filter(|link| link.is_dead()) {
            self.counters.note_end(link);
            self.data.remove_idle(link);
        }
    }

    /// Chooses for `evicting`, its only caller: a dead link, or else the one that has been idle longest.
    /// It must not keep returning a link that `evict` leaves alone, or that loop would never end.
    pub(super) fn longest_idle(&self, of: Holders) -> Option<Link> {
        let links = if of == Holders::Clients { self.open.of_clients() } else { self.data.all() };
        // A client's link gives up its permit when it dies or is evicted, but stays in `open` for a while.
        // `holds_permit` is false only for such a link.
        let idle = links.into_iter().filter(|link| link.holds_permit() && (link.is_dead() || link.is_idle()));
        idle.min_by_key(|link| (!link.is_dead(), link.last_used()))
    }

    /// Winds an idle link down and removes it from its slot, if it has one. It gives up its permit at once, and closes
    /// when the peer has confirmed that nothing is in flight. A link that is in use again is left alone.
    pub(super) fn evict(&self, link: &Link, code: CloseCode) {
        // `remove_idle` checks again under the slot's lock, and frees the slot's permit unless a dial or another link
        // on its way needs it. A client's link has no slot, and holds the permit that `release_permit` frees.
        let gone = if link.remote().client { link.is_idle() } else { self.data.remove_idle(link) };
        sometimes!(sites::EVICTION_LOST_THE_RACE, !gone);
        if gone {
            self.counters.note(link.node(), PeerCounter::Evicted);
            link.release_permit();
            link.wind_down(code);
        }
    }

    pub(super) fn link_options(&self, outbound: bool) -> LinkOptions {
        let requester = if self.hello.read().client { Requester::Client } else { Requester::Member };
        let credit = Credit::new(self.config.open_streams_max, requester);
        LinkOptions {
            // A draining pool cancels this. A link dialled while it drains only inbound lasts until the full drain.
            winding_down: self.shutdown.token_for_link(outbound),
            credit,
            finisher: self.finisher.clone(),
        }
    }

    /// The class whose settings the transport applies to a connection.
    pub(super) fn settings_for(&self, class: LinkClass, is_outbound: bool) -> LinkClass {
        // The planted bug gives data links the settings of bulk links, whose streams share one flow-control window
        // unless the transport has its own credit. It has none if the link is dialled as a control link.
        match class {
            LinkClass::Data if planted!(StreamsShareCredit) => {
                if is_outbound {
                    LinkClass::Control
                } else {
                    LinkClass::Bulk
                }
            }
            _ => class,
        }
    }

    pub(super) fn new_link_id(&self) -> LinkId {
        LinkId(self.next_link.fetch_add(1, Ordering::Relaxed))
    }

    /// Spawns a task that belongs to a link of that class.
    pub(super) fn spawn_for(&self, class: LinkClass, task: impl Future<Output = ()> + Send + 'static) {
        match &self.links {
            Some(there) if class != LinkClass::Control => there.spawn(Box::pin(self.tasks.track_future(task))),
            _ => self.spawn(task),
        }
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawner.spawn(Box::pin(self.tasks.track_future(task)));
    }
}
