//! The peers of a node: one for each member that the application has sent something to. A peer is created on first use
//! and closed when the member fails or leaves.

mod breaker;
mod flush;
mod itself;
mod ledger;
mod moving;
mod relink;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use self::breaker::PublishedBreaker;
use self::itself::{Itself, Place};
use self::ledger::Ledger;
use cluster_failure::breaker::BreakerState;
use cluster_gossip::SharedNodeRegistry;
use cluster_gossip::internal::RegistryInternals;
use cluster_gossip::traits::NodeRegistry;
use cluster_pool::internal::{PeerInternals, PoolInternals, RouterInternals};
use cluster_pool::peer::{OwnedPeer, PeerEvent, PeerEvents, PeerMetrics, PeerState};
use cluster_pool::{ConnectionPool, Own, Peer, PeerConfig, Router, Spawner};
use cluster_types::internal::sync::Mutex;
use cluster_types::{Delivery, Event, EventKind, Life, Member, NodeId, Seed, State};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::error::MessageError;
use crate::machine::clock::Clock;

/// How long the queued messages of a dropped node get, of the half second that it takes to end.
const DROP_TIMEOUT: Duration = Duration::from_millis(300);

/// One dial may fail by chance.
const FAILURES_TO_REPORT: u32 = 2;

/// For how long a member that has failed may still repeat a message: it may only be paused, and have other settings.
const REPEATS_FOR: Duration = Duration::from_secs(3_600);

#[derive(Debug)]
struct Shared {
    own: NodeId,
    pool: ConnectionPool,
    router: Router,
    registry: SharedNodeRegistry,
    spawner: Arc<dyn Spawner>,
    /// Runs links; may end before this node.
    links: Arc<dyn Spawner>,
    config: PeerConfig,
    seed: Seed,
    clock: Clock,
    /// Locked to read or to add; peers are closed after it is released.
    peers: Mutex<BTreeMap<NodeId, OwnedPeer>>,
    /// Locked to add, to move, or to sum up.
    ledger: Mutex<Ledger>,
    /// The number of missed peer events.
    events_missed: AtomicU64,
    /// Cancelled when no peer is handed out any more; at the latest with `stop`.
    closing: CancellationToken,
    stop: CancellationToken,
    tasks: TaskTracker,
}

/// The peers of one node. Dropping this closes them all, once their queues are sent.
#[derive(Debug)]
pub(crate) struct Peers {
    shared: Arc<Shared>,
    /// This node as a peer of itself. Not in `Shared`, which tasks hold: one of them runs until this is dropped.
    own: Itself,
}

impl Drop for Peers {
    fn drop(&mut self) {
        if self.all().iter().map(Peer::metrics).all(|metrics| metrics.queued == metrics.ended()) {
            return self.close();
        }
        let flushed = self.flushed();
        let shared = Arc::clone(&self.shared);
        self.shared.spawn(async move {
            let _in_time = tokio::time::timeout(DROP_TIMEOUT, flushed).await;
            shared.close();
        });
    }
}

/// The sums over all peers.
pub(crate) struct Totals {
    pub(crate) all: PeerMetrics,
    pub(crate) now: usize,
    pub(crate) breakers_open: usize,
    /// The number of missed peer events; after each gap, the breaker state is read again.
    pub(crate) events_missed: u64,
}

/// What peers need from the node.
pub(crate) struct PeerContext {
    pub(crate) own: NodeId,
    pub(crate) pool: ConnectionPool,
    pub(crate) router: Router,
    pub(crate) registry: SharedNodeRegistry,
    pub(crate) spawner: Arc<dyn Spawner>,
    pub(crate) links: Arc<dyn Spawner>,
    pub(crate) config: PeerConfig,
    pub(crate) seed: Seed,
    pub(crate) clock: Clock,
}

impl Peers {
    pub(crate) fn new(context: PeerContext) -> Self {
        let PeerContext { own, pool, router, registry, spawner, links, config, seed, clock } = context;
        let (peers, ledger, events_missed) = (Mutex::default(), Mutex::default(), AtomicU64::default());
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let shared = Arc::new(Shared {
            own,
            pool,
            router,
            registry,
            spawner,
            links,
            config,
            seed,
            clock,
            peers,
            ledger,
            events_missed,
            closing: stop.child_token(),
            stop,
            tasks,
        });
        shared.spawn(follow(Arc::clone(&shared)));
        let own = Itself::start(Place {
            router: shared.router.clone(),
            node: shared.own.clone(),
            life: shared.pool.life(),
            links: Arc::clone(&shared.links),
            stop: shared.stop.clone(),
            tasks: shared.tasks.clone(),
        });
        Self { shared, own }
    }

    /// Makes the breakers between this node and all members close whenever `lapse_ended` is notified.
    pub(crate) fn relink_after(&self, lapse_ended: Arc<Notify>) {
        let Shared { own, pool, registry, closing, .. } = &*self.shared;
        let relink = relink::run(lapse_ended, own.clone(), pool.clone(), registry.clone());
        let relink = closing.clone().run_until_cancelled_owned(relink);
        self.shared.spawn(async { relink.await.unwrap_or_default() });
    }

    /// This node as a peer, if `node` is its name: no link leads to it.
    pub(crate) fn own(&self, node: &NodeId) -> Option<Arc<Own>> {
        (*node == self.shared.own && !self.shared.stop.is_cancelled()).then(|| self.own.get())
    }

    /// Waits until the messages that this node sent to itself are handled.
    pub(crate) async fn own_flushed(&self) {
        self.own.get().flushed().await;
    }

    /// Asks the streams of this node to itself to end soon.
    pub(crate) fn drain_own(&self) {
        self.own.get().drain();
    }

    /// The peer for a live member.
    pub(crate) fn get(&self, node: &NodeId) -> Result<Peer, MessageError> {
        self.shared.get(node)
    }

    /// The peer of a member, if there is one.
    pub(crate) fn known(&self, node: &NodeId) -> Option<Peer> {
        self.shared.peer(node)
    }

    /// Every member that keeps its place, except this node.
    pub(crate) fn others(&self) -> Vec<NodeId> {
        let members = self.shared.registry.snapshot();
        let present = members.iter().filter(|member| member.state().keeps_its_place()).map(|member| member.node());
        present.filter(|node| **node != self.shared.own).cloned().collect()
    }

    /// All current peers.
    pub(crate) fn all(&self) -> Vec<Peer> {
        self.shared.peers.lock().values().map(|peer| Peer::clone(peer)).collect()
    }

    /// The members that are alive and needed, but whose dials keep failing, each with the last reason.
    pub(crate) fn links_down(&self) -> Vec<(NodeId, String)> {
        let members = self.shared.registry.snapshot();
        let is_alive =
            |peer: &Peer| members.member(peer.node().as_str()).is_some_and(|its| its.state() == State::Alive);
        let is_dialling = |peer: &Peer| {
            matches!(peer.state(), PeerState::Connecting | PeerState::BackingOff | PeerState::BreakerOpen)
        };
        let reports =
            self.all().into_iter().filter(|peer| is_dialling(peer) && is_alive(peer)).map(|peer| peer.explain());
        let failing = reports.filter(|report| report.failures >= FAILURES_TO_REPORT);
        failing.filter_map(|report| Some((report.node, report.last_error?))).collect()
    }

    /// Sums over all peers, including those that are gone.
    pub(crate) fn totals(&self) -> Totals {
        let now = self.shared.peers.lock().len();
        let ledger = self.shared.ledger.lock();
        let events_missed = self.shared.events_missed.load(Ordering::Relaxed);
        let mut totals = Totals { all: ledger.of_closed(), now, breakers_open: 0, events_missed };
        for peer in ledger.running() {
            let metrics = peer.metrics();
            totals.breakers_open += usize::from(metrics.breaker == BreakerState::Open);
            totals.all.add(&metrics);
        }
        totals
    }

    /// The router that serves what members send.
    pub(crate) fn router(&self) -> &Router {
        &self.shared.router
    }

    /// Closes the peers of other members, but lets messages in flight get their outcomes until [`close`](Self::close).
    pub(crate) fn close_gracefully(&self) {
        self.shared.closing.cancel();
        let peers = std::mem::take(&mut *self.shared.peers.lock());
        peers.into_values().for_each(|peer| self.shared.close_gracefully(peer));
    }

    /// Closes all peers; messages still in a queue are reported as not sent.
    pub(crate) fn close(&self) {
        self.shared.close();
    }

    /// Cancelled when all peers are closed.
    pub(crate) fn closed(&self) -> CancellationToken {
        self.shared.stop.child_token()
    }

    /// Waits for the outcomes of the messages to those members that can be reached.
    pub(crate) fn flushed(&self) -> impl Future<Output = ()> + use<> {
        let members = self.shared.registry.snapshot();
        let is_live = |peer: &Peer| members.member(peer.node().as_str()).is_some_and(|its| its.state().is_live());
        flush::flush(self.all().into_iter().filter(|peer| peer.is_connected() || is_live(peer)).collect())
    }

    /// Waits until no task of theirs runs any more.
    pub(crate) async fn ended(&self) {
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }
}

impl Shared {
    fn close(&self) {
        self.stop.cancel();
        let peers = std::mem::take(&mut *self.peers.lock());
        peers.values().for_each(OwnedPeer::close);
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawner.spawn(Box::pin(self.tasks.track_future(task)));
    }

    fn get(self: &Arc<Self>, node: &NodeId) -> Result<Peer, MessageError> {
        let not_a_member = || MessageError::NotAMember { node: node.clone() };
        if *node == self.own {
            return Err(MessageError::Myself);
        }
        let mut peers = self.peers.lock();
        // A caller may be a task of a running handler, which may call until it ends.
        if self.closing.is_cancelled() || self.pool.is_draining() && self.router.handlers_running() == 0 {
            return Err(MessageError::ShuttingDown);
        }
        if let Some(peer) = peers.get(node).filter(|peer| !peer.is_closed()) {
            return Ok(Peer::clone(peer));
        }
        let members = self.registry.snapshot();
        let member =
            members.member(node.as_str()).filter(|member| member.state().keeps_its_place()).ok_or_else(not_a_member)?;
        let entity = node.as_str().bytes().fold(0, |h: u64, b| h.wrapping_mul(31).wrapping_add(u64::from(b)));
        let config = self.config.clone().with_seed(self.seed.derive("peer", entity).get());
        let (peer, driver) = Peer::new(&self.pool, &self.router, node.clone(), member.claim.addr, config)?;
        peer.set_claimed(false);
        moving::start(self, &peer, driver);
        self.spawn(publish_breaker(Arc::clone(self), node.clone(), peer.events()));
        peers.insert(node.clone(), peer.clone());
        Ok(Peer::clone(&peer))
    }

    /// Tells peers what membership knows: a member is worth a new attempt, or is gone.
    fn handle_event(&self, kind: &EventKind) {
        match kind {
            EventKind::Failed(member, _) | EventKind::Left(member) | EventKind::Reaped(member) => {
                self.remove(member.node());
                self.free(member);
            }
            EventKind::Alive(member) | EventKind::Updated(member) | EventKind::Joined(member) => {
                self.refresh(member);
                self.free(member);
            }
            EventKind::LinkUp { node, .. } => {
                if let Some(peer) = self.peer(node) {
                    peer.note_alive();
                }
            }
            _ => {}
        }
    }

    /// No event says that a member has failed which was already away when this node first heard of it.
    fn handle_silent_change(&self, change: Delivery<(), NodeId>) {
        let is_gone = |node: &NodeId| !matches!(Presence::of(&self.registry, node), Presence::Present(_));
        let changed = match change {
            Delivery::Event { event: node, .. } => vec![NodeId::clone(&node)],
            Delivery::Snapshot { .. } => self.peers.lock().keys().cloned().collect(),
            // A snapshot follows.
            Delivery::Lagged { .. } => Vec::new(),
        };
        changed.iter().filter(|node| self.peer(node).is_some() && is_gone(node)).for_each(|node| self.remove(node));
    }

    /// Frees what the ended processes of a member have left here, and the rest once it is reaped.
    fn free(&self, of_event: &Member) {
        let node = of_event.node();
        if let Some(member) = self.registry.snapshot().member(node.as_str()) {
            self.router.drop_replies(|sender, life| sender == node && has_ended(member, life));
        } else {
            self.forget(|reaped| reaped == node, of_event.state() == State::Left);
        }
    }

    fn forget(&self, is_reaped: impl Fn(&NodeId) -> bool, has_left: bool) {
        let at_least = if has_left { Duration::ZERO } else { REPEATS_FOR };
        self.router.forget(&is_reaped, self.config.queue_age_max.max(at_least));
        self.pool.forget(is_reaped);
    }

    fn peer(&self, node: &NodeId) -> Option<Peer> {
        self.peers.lock().get(node).map(|peer| Peer::clone(peer))
    }

    /// An event may be outdated by the time it is read: a member that is back by now keeps its peer.
    fn remove(&self, node: &NodeId) {
        let mut peers = self.peers.lock();
        let presence = Presence::of(&self.registry, node);
        if let Presence::Present(member) = &presence {
            cluster_sites::reachable!(crate::sites::PEER_BACK_BY_NOW);
            drop(peers);
            return self.refresh(member);
        }
        let gone = peers.remove(node);
        drop(peers);
        // A member says that it leaves before its handlers have finished.
        if presence == Presence::Left {
            return gone.into_iter().for_each(|peer| self.close_gracefully(peer));
        }
        gone.iter().for_each(OwnedPeer::close);
        if let Presence::Failed(life) = presence {
            self.pool.close_failed(node, life);
        }
    }

    fn close_gracefully(&self, peer: OwnedPeer) {
        peer.close_gracefully();
        let stop = self.stop.clone();
        self.spawn(async move {
            stop.run_until_cancelled(peer.flushed()).await;
            peer.close();
        });
    }

    fn refresh(&self, member: &Member) {
        if let Some(peer) = self.peer(member.node()) {
            // An invalid address is ignored: the previous one stays.
            let _ = peer.set_addr(member.claim.addr);
            peer.note_alive();
        }
    }

    /// After missed events: removes the peers of members that are gone, and refreshes the others.
    fn handle_snapshot(&self) {
        let known: Vec<NodeId> = self.peers.lock().keys().cloned().collect();
        known.iter().for_each(|node| self.remove(node));
        let members = self.registry.snapshot();
        self.router.drop_replies(|sender, life| members.member(sender.as_str()).is_none_or(|it| has_ended(it, life)));
        self.forget(|node| members.member(node.as_str()).is_none(), false);
    }
}

/// What the registry says of a member now, which decides what becomes of its peer.
#[derive(Debug, PartialEq)]
enum Presence {
    Present(Box<Member>),
    Left,
    Failed(Life),
    Unknown,
}

impl Presence {
    fn of(registry: &impl NodeRegistry, node: &NodeId) -> Self {
        match registry.lookup_member(node) {
            Some(member) if member.state().keeps_its_place() => Self::Present(Box::new(member)),
            Some(member) if member.state() == State::Left => Self::Left,
            Some(member) => Self::Failed(member.claim.life),
            None => Self::Unknown,
        }
    }
}

fn has_ended(member: &Member, life: Life) -> bool {
    life < member.claim.life || life == member.claim.life && !member.state().is_live()
}

/// Follows membership until the peers are closed.
async fn follow(shared: Arc<Shared>) {
    let (mut silent, mut events) = (shared.registry.silent_changes(), shared.registry.subscribe());
    loop {
        let delivery = tokio::select! {
            biased;
            () = shared.stop.cancelled() => return,
            delivery = events.recv() => delivery,
            Some(change) = silent.recv() => {
                shared.handle_silent_change(change);
                continue;
            }
        };
        match delivery {
            Some(Delivery::Event { event, .. }) => {
                let event: &Event = &event;
                if matches!(event.kind, EventKind::Failed(..)) && cluster_sites::buggify!(crate::sites::PEERS_TOLD_LATE)
                {
                    shared.stop.run_until_cancelled(tokio::time::sleep(Duration::from_secs(2))).await;
                }
                shared.handle_event(&event.kind);
            }
            Some(Delivery::Snapshot { .. }) => shared.handle_snapshot(),
            Some(Delivery::Lagged { .. }) => {}
            None => return,
        }
    }
}

/// Publishes changes of a peer's breaker as cluster events.
async fn publish_breaker(shared: Arc<Shared>, node: NodeId, mut events: PeerEvents) {
    let mut published = PublishedBreaker::default();
    while let Some(event) = events.next().await {
        if let PeerEvent::Lagged(missed) = event {
            shared.events_missed.fetch_add(missed, Ordering::Relaxed);
        }
        let now = || shared.peer(&node).map(|peer| peer.metrics().breaker);
        if let Some(breaker) = published.news(&event, now) {
            let kind = match breaker {
                BreakerState::Open => EventKind::BreakerOpen(node.clone()),
                BreakerState::HalfOpen => EventKind::BreakerHalfOpen(node.clone()),
                BreakerState::Closed => EventKind::BreakerClosed(node.clone()),
            };
            shared.registry.note(shared.clock.now(), kind);
        }
    }
}

#[cfg(test)]
mod tests;
