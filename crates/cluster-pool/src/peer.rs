//! A peer: one other node, for code that wants to send to it without managing connections.
//!
//! Messages wait in a bounded queue. The *driver*, one future that its owner runs, keeps a link open while there is
//! something to send and moves messages onto it. Each priority has a stream of its own, so messages of one priority
//! stay in order, and a slow receiver delays only that priority. When a link ends, the messages in flight are sent
//! again first on the next one, and the receiver recognises duplicates: a message is handled once for as long as both
//! processes live. If the receiving process has ended, its outcome is *maybe delivered*.
//!
//! Requests and streams bypass the queue, and run in their callers' tasks. Only a request with an order key is queued,
//! like a message.

//   send ---> queue ---> lane of its priority ====> the receiver's handler or inbox
//               ^             |      ^                        |
//               |   link lost |      '------- settled <-------'
//               '-- unwritten-'
//
// # Terms
// - Each priority has a lane, which is a part of the queue and a stream. All messages and requests with an order key
//   share one more, the *keyed lane*. The indices are 0 to 2 for high, normal and low, and then `KEYED_LANE`.
// - A *flow* is what must stay in order: the messages of one priority, or of one key.
// - The *reserve* is room beyond the queue's limits. A sender may *bypass* the wait and use it, if waiting could
//   deadlock.
// - The *inbox* holds the messages from this node that no handler serves.
// - A lane's *window* limits what is in flight on it.
//
// # The handles and the driver
// They share one `State` under a lock that is not reentrant. Most methods of `Shared` take it themselves.
//
// - The driver dials only while a message is queued or `callers` is above zero, and only when the back-off and the
//   breaker allow it. `wait_for_link` returns a lease on the pool's link. If there is none, it counts itself in
//   `callers` and waits, until its deadline or until the peer is closed, the breaker is open or the pool shuts down.
// - The driver does not watch the state. Whoever gives it something to do calls `wake.notify_one()` afterwards.
// - The lifecycle is changed through `update_lifecycle`, which publishes its events and copies its state to `status`,
//   where callers can wait for a change. It does not wake the driver.
// - The lifecycle and `status` describe only the driver. They stay `Idle` while requests use a link that the pool
//   already has, and do not change when such a link comes or goes. `Peer::state` therefore asks the pool too.
// - `ended` wakes its present waiters whenever messages get their outcomes. `queued` is for the driver's watchdog.

mod admission;
pub(crate) mod config;
pub(crate) mod driver;
pub(crate) mod error;
pub(crate) mod handle;
mod lifecycle;
mod metrics;
mod owned;
mod queue;
mod report;
pub(crate) mod requests;
pub(crate) mod send;
mod shared;
pub(crate) mod to_self;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use cluster_sites::planted;
use cluster_transport::{CloseCode, LinkClass};
use cluster_types::internal::sync::Mutex;
use cluster_types::{Life, NodeId, Seed};
use tokio::sync::{Notify, broadcast};
use tokio::time::Instant;

pub(crate) use crate::message::Received;
pub use crate::message::{
    Compression, HeaderError, NotSent, OrderKey, Priority, Receipt, TraceParent, TraceParentError, Unknown,
};
pub(crate) use config::PeerConfig;
pub use config::PeerConfigError;
pub use driver::PeerDriver;
pub(crate) use error::Fate;
pub use error::{PeerError, RejectReason, Rejected};
pub use lifecycle::{PeerEvent, PeerState};
pub use metrics::{Latencies, PeerMetrics};
pub use owned::OwnedPeer;
pub use queue::Overflow;
pub use report::PeerReport;
pub(crate) use requests::exchange::Reply;

use crate::flow::key_order::KeyOrder;
use crate::link::Link;
pub use crate::message::StreamOptions;
use crate::pool::ConnectionPool;
use crate::router::Router;
use crate::sync::latest::Latest;
use admission::Admission;
pub(crate) use handle::Peer;
use lifecycle::Lifecycle;
use queue::SendQueue;
use queue::flows::Flows;
use shared::{Shared, State};

/// Events that a reader may lag behind. A flapping link causes three per cycle.
const EVENTS_BEHIND_MAX: usize = 64;

/// Closes the peer when the last handle is dropped.
#[derive(Debug)]
struct Handle(Arc<Shared>);

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl fmt::Debug for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Peer({}, {})", self.node(), self.state().as_str())
    }
}

impl Peer {
    /// Creates a peer at an address, reached through `pool`. Pass the router that serves the pool's streams: messages
    /// from the peer that none of its handlers serves are returned by [`receive`](Self::receive). Nothing happens until
    /// the driver runs: put [`PeerDriver::drive`] on your task tracker.
    ///
    /// # Errors
    /// No node can be at the address, or a setting is invalid.
    #[expect(clippy::new_ret_no_self, reason = "the returned value contains the peer; its creator may close it")]
    pub fn new(
        pool: &ConnectionPool,
        router: &Router,
        node: NodeId,
        addr: SocketAddr,
        config: PeerConfig,
    ) -> Result<(OwnedPeer, PeerDriver), PeerError> {
        config.check()?;
        check_addr(&node, addr)?;
        // Nodes that lost the same peer must retry at different times, even if nobody gave them seeds.
        let of_names =
            node.as_str().bytes().fold(pool.life().get(), |sum, byte| sum.wrapping_mul(31) ^ u64::from(byte));
        let mut config = PeerConfig { seed: Seed::new(config.seed).derive("peer", of_names).get(), ..config };
        if planted!(HandlersWaitToSend) {
            config.queue_len_max = 100;
        }
        let mut bounds = config.bounds();
        bounds.is_per_lane &= !planted!(LanesShareRoom);
        let inbox = router.join_inbox(&node);
        let state = State {
            addr,
            queue: SendQueue::new(bounds),
            flows: Flows::default(),
            wait_lists: Default::default(),
            lifecycle: Lifecycle::new(&config),
            metrics: PeerMetrics::default(),
            callers: 0,
            reconnect: false,
            lingers: false,
            numbers: [0; _],
        };
        let shared = Arc::new(Shared {
            // The receiver recognises duplicates by series and number, so no two peers of a pool may share a series.
            series: pool.number(),
            node,
            pool: pool.clone(),
            origin: Instant::now(),
            state: Mutex::new(state),
            wake: Notify::new(),
            flow_order: KeyOrder::default(),
            queued: Notify::new(),
            ended: Notify::new(),
            status: Latest::new(PeerState::Idle),
            events: broadcast::Sender::new(EVENTS_BEHIND_MAX),
            admission: Admission::new(&config),
            router: router.clone(),
            inbox,
            has_inbox: AtomicBool::new(true),
            config,
        });
        Ok((OwnedPeer(Self(Arc::new(Handle(Arc::clone(&shared))))), PeerDriver::new(shared)))
    }

    fn shared(&self) -> &Shared {
        &self.0.0
    }

    /// The peer's name.
    #[must_use]
    pub fn node(&self) -> &NodeId {
        &self.shared().node
    }

    /// The address that is dialled.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.shared().state.lock().addr
    }

    /// Changes the address. The current link stays; the next one is dialled at the new address, without back-off and
    /// without waiting for a dial of the old one.
    ///
    /// # Errors
    /// No node can be at the new address. The old one stays.
    pub fn set_addr(&self, addr: SocketAddr) -> Result<(), PeerError> {
        check_addr(self.node(), addr)?;
        let moved = std::mem::replace(&mut self.shared().state.lock().addr, addr) != addr;
        if moved {
            self.note_alive();
        }
        Ok(())
    }

    /// The peer's current state.
    #[must_use]
    pub fn state(&self) -> PeerState {
        match self.shared().state.lock().lifecycle.state() {
            // An idle peer holds no link, but the pool may have one. The peer's lock is still held here.
            PeerState::Idle if self.link_now().is_some() => PeerState::Connected,
            state => state,
        }
    }

    /// Whether it takes no more calls. Unlike [`state`](Self::state), this does not look into the pool.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.shared().state.lock().lifecycle.state() == PeerState::Closed
    }

    /// Whether there is a live link to the peer.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.state() == PeerState::Connected
    }

    /// The life of the process on the other side of the current link, if there is one.
    #[must_use]
    pub fn life(&self) -> Option<Life> {
        let of_session = self.shared().state.lock().lifecycle.life();
        of_session.or_else(|| self.link_now().map(|link| link.life()))
    }

    /// The pool's current link to the node, whether or not this peer is using it. It is not dead, but may be winding
    /// down. This locks only the pool's entry for the node.
    fn link_now(&self) -> Option<Link> {
        self.shared().pool.current(LinkClass::Data, self.node())
    }

    /// Messages in the queue.
    #[must_use]
    pub fn queue_size(&self) -> usize {
        self.shared().state.lock().queue.len()
    }

    /// The next message from the peer that no handler of the router serves, or `None` once the peer is closed. The
    /// sender learns that the message was taken. At most a hundred messages wait; after that their senders do. If there
    /// are several peers for one node, each message is returned by only one of them.
    ///
    /// Until this is first called, messages wait for a minute, or for five seconds once a hundred have come. After that
    /// they are refused, because their channel seems not to be served, until this is called.
    ///
    /// # Cancel safety
    /// Safe: no message is lost.
    pub async fn receive(&self) -> Option<Received> {
        let shared = self.shared();
        let mut status = shared.status.reader();
        loop {
            if status.latest() == PeerState::Closed {
                return None;
            }
            tokio::select! {
                biased;
                received = shared.inbox.receive() => return received,
                _ = status.changed() => {}
            }
        }
    }

    /// Waits until every queued message has an outcome, including any that are queued in the meantime.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn flushed(&self) {
        let shared = self.shared();
        loop {
            let mut ended = std::pin::pin!(shared.ended.notified());
            ended.as_mut().enable();
            {
                let metrics = &shared.state.lock().metrics;
                if metrics.queued == metrics.ended() {
                    return;
                }
            }
            ended.await;
        }
    }

    /// Closes the current link, if there is one. The next one is dialled without back-off as soon as there is something
    /// to send. Messages that were written but not acknowledged are sent again on it, and the receiver recognises
    /// duplicates.
    pub fn reconnect(&self) {
        let shared = self.shared();
        shared.update_lifecycle(|lifecycle, _| lifecycle.handle_alive());
        // A link that the driver uses is closed by the driver, which first puts its messages back into the queue. A
        // link that only the pool holds is closed here.
        let in_use = {
            let mut state = shared.state.lock();
            let in_use = state.lifecycle.state() == PeerState::Connected;
            state.reconnect = in_use;
            in_use
        };
        if !in_use && let Some(resting) = self.link_now() {
            resting.close(CloseCode::RECONNECT);
        }
        shared.wake.notify_one();
    }

    /// Tells the peer that its node is alive: closes the breaker and allows the next attempt at once.
    pub fn note_alive(&self) {
        self.shared().update_lifecycle(|lifecycle, _| lifecycle.handle_alive());
        self.shared().wake.notify_one();
    }

    /// Subscribes to the peer's events from now on.
    #[must_use]
    pub fn events(&self) -> PeerEvents {
        let (shared, events) = (self.shared(), self.shared().events.subscribe());
        PeerEvents { events, ended: shared.state.lock().lifecycle.state() == PeerState::Closed }
    }

    /// The peer's counters and current queue.
    #[must_use]
    pub fn metrics(&self) -> PeerMetrics {
        let state = self.shared().state.lock();
        PeerMetrics {
            queue_len: state.queue.len(),
            queue_bytes: state.queue.bytes(),
            breaker: state.lifecycle.breaker(),
            ..state.metrics.clone()
        }
    }

    /// Whether no clone of this handle exists. The [`metrics`](Self::metrics) of a closed peer are final then; before
    /// that, a request in flight may still get its reply.
    #[must_use]
    pub fn is_last_handle(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}

fn check_addr(node: &NodeId, addr: SocketAddr) -> Result<(), PeerError> {
    let reason = match (addr.ip().is_unspecified(), addr.ip().is_multicast(), addr.port()) {
        (true, ..) => "it is a wildcard address, which does not identify a host",
        (_, true, _) => "it is a multicast address",
        (.., 0) => "port 0 cannot be dialled",
        _ => return Ok(()),
    };
    Err(PeerError::InvalidAddress { node: node.clone(), addr, reason })
}

/// A peer's events, in order.
///
/// ```no_run
/// use cluster_pool::peer::{PeerEvent, PeerEvents, PeerState};
/// use cluster_pool::Peer;
///
/// async fn report(peer: &Peer) {
///     let mut events: PeerEvents = peer.events();
///     while let Some(event) = events.next().await {
///         match event {
///             PeerEvent::Restarted { .. } => println!("what {} had in memory is gone", peer.node()),
///             PeerEvent::ConnectFailed { reason, retry_in } => println!("{reason}; next attempt in {retry_in:?}"),
///             _ => {}
///         }
///     }
///     assert_eq!(peer.state(), PeerState::Closed);
/// }
/// ```
#[derive(Debug)]
pub struct PeerEvents {
    events: broadcast::Receiver<PeerEvent>,
    ended: bool,
}

impl PeerEvents {
    /// The next event, or `None` once the peer is closed and all events have been read.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn next(&mut self) -> Option<PeerEvent> {
        if self.ended {
            return None;
        }
        match self.events.recv().await {
            Ok(event) => {
                self.ended = event == PeerEvent::Closed;
                Some(event)
            }
            Err(broadcast::error::RecvError::Lagged(missed)) => Some(PeerEvent::Lagged(missed)),
            Err(broadcast::error::RecvError::Closed) => None,
        }
    }
}
