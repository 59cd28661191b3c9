//! A link: a connection on which both sides have exchanged hellos. [`Link`] is a handle that is cheap to clone.
//!
//! A link's *class* is *control* (membership), *data* (shared by all callers), *private* (one caller) or *bulk* (one
//! large transfer).

// The transport provides streams and datagrams. A link adds the bookkeeping that the pool needs: which streams are
// open, how many of each kind may be, and when it can be closed without losing data. It runs no task itself; the pool
// drives it.
//
// # Terms
// - A request is *answered* by a reply or a refusal. *Credit* is what flow control allows a sender to send.
//
// # Rules
// - Every stream is opened or accepted through `open`, which counts it. A stream that is not counted can be lost when
//   the link is evicted or drained.
// - An error of the whole connection marks the link as dead before a caller sees it, so that a retry gets a new link.
//   `note_dead` and `end` do that, and may be called more than once.
// - The application gets its halves inside wrappers, each of which adds one duty. From the inside, they count the
//   stream (`stream`), follow its acknowledgement (`unacknowledged`), and share it with the link (`ended_streams`,
//   `unread`). A wrapper must pass on the methods that the layers outside it use. Only `unacknowledged` calls
//   `acknowledgement`, so the wrappers outside it leave that out. The same holds for `share_credit` and `allow_abort`,
//   which are called before those wrappers are added.
//
// Each file of this folder adds its methods to `Link`, and most keep their state in one field of it.

mod client_streams;
mod clock;
pub(crate) mod credit;
pub(crate) mod drain;
mod ended_streams;
mod error;
pub(crate) mod lifeline;
mod open;
pub(crate) mod request_lane;
mod stream;
pub(crate) mod stripe_assembler;
pub(crate) mod stripes;
mod turns;
mod unacknowledged;
mod unread;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_identity::{Fingerprint, Identity};
use cluster_transport::{CloseCode, Connection, ConnectionError, LinkClass, PathStats, Way};
use cluster_types::internal::sync::Mutex;
use cluster_types::{Life, NodeId};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::flow::finisher::Finisher;
use crate::flow::read_budget::Sender;
use crate::wire::hello::Hello;
pub(crate) use client_streams::StreamPermit;
use clock::LinkClock;
use credit::{Credit, Requester};
use drain::Drain;
use ended_streams::Writers;
pub use error::RequestError;
use lifeline::LifelineState;
use request_lane::Requests;
pub(crate) use stream::{AnyGuard, InUse, OneWay};
pub use stream::{LinkRecv, LinkSend, LinkStream};
use stripe_assembler::StripeAssembler;
use unacknowledged::Unacknowledged;
pub(crate) use unread::StreamRole;
use unread::Unread;

/// Tells apart the links to one peer, so that the late end of one cannot affect its successor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub(crate) u64);

#[derive(Debug)]
struct Inner {
    id: LinkId,
    connection: Arc<dyn Connection>,
    remote: Hello,
    class: LinkClass,
    outbound: bool,
    /// When the link came up.
    since: Instant,
    /// Set once the link is known to have ended.
    dead: AtomicBool,
    /// Streams open in either direction. The request lane itself is left out, and the requests on it count instead.
    /// Datagrams do not count as use.
    active: AtomicUsize,
    /// Notified when the last open stream closes.
    idle: Notify,
    leases: AtomicUsize,
    /// When the link last became idle, or else came up. The idle timeout runs from then, and a full pool evicts the
    /// link with the earliest time first.
    last_used: Mutex<Instant>,
    /// How often callers got this link because it was already there. The pool's statistics take the count over when
    /// they are read, and when the link ends.
    reuses: AtomicU64,
    /// The permit of a private, bulk or client's link, released as soon as the link ends. The slot holds that of a
    /// member's data link, and a control link needs none.
    permit: Mutex<Option<AnyGuard>>,
    /// Cancelled when the link accepts nothing new any more.
    winding_down: CancellationToken,
    /// The counts by which both sides agree that nothing is in flight.
    drain: Drain,
    /// The streams of a large transfer that the peer has begun.
    stripe_assembler: StripeAssembler,
    /// Small requests, which share a stream.
    requests: Requests,
    /// The limits on streams and on bytes in flight.
    credit: Credit,
    /// The pool's, for the handlers that outlive their requests' streams.
    finisher: Finisher,
    /// Estimates how long inbound requests were delayed.
    clock: LinkClock,
    /// The receiving halves that the application holds.
    unread: Unread,
    /// The sending halves that the application holds.
    writers: Writers,
    /// The finished streams whose data the peer has not acknowledged yet.
    unacknowledged: Unacknowledged,
    /// Locked for one read or write.
    lifeline: Mutex<LifelineState>,
}

/// What a pool gives a new link.
pub(crate) struct LinkOptions {
    pub(crate) winding_down: CancellationToken,
    pub(crate) credit: Credit,
    pub(crate) finisher: Finisher,
}

/// An authenticated connection to one life of a peer, after both hellos.
#[derive(Clone)]
pub struct Link(Arc<Inner>);

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let direction = if self.0.outbound { "to" } else { "from" };
        write!(f, "{} link {} {direction} {}", self.0.class.as_str(), self.0.id.0, self.0.remote.node)
    }
}

impl Link {
    pub(crate) fn new(
        id: LinkId,
        connection: Arc<dyn Connection>,
        remote: Hello,
        class: LinkClass,
        outbound: bool,
        LinkOptions { winding_down, credit, finisher }: LinkOptions,
    ) -> Self {
        let (dead, active, idle) = (AtomicBool::new(false), AtomicUsize::new(0), Notify::new());
        let since = Instant::now();
        let (leases, last_used, permit) = (AtomicUsize::new(0), Mutex::new(since), Mutex::default());
        Self(Arc::new(Inner {
            id,
            connection,
            remote,
            class,
            outbound,
            since,
            dead,
            active,
            idle,
            leases,
            last_used,
            reuses: AtomicU64::new(0),
            permit,
            winding_down,
            drain: Drain::default(),
            stripe_assembler: StripeAssembler::new(),
            requests: Requests::default(),
            credit,
            finisher,
            clock: LinkClock::new(since),
            unread: Unread::default(),
            writers: Writers::default(),
            unacknowledged: Unacknowledged::default(),
            lifeline: Mutex::new(LifelineState::Unwanted),
        }))
    }

    /// The link's id.
    #[must_use]
    pub fn id(&self) -> LinkId {
        self.0.id
    }

    /// The peer's hello.
    #[must_use]
    pub fn remote(&self) -> &Hello {
        &self.0.remote
    }

    /// The peer's name.
    #[must_use]
    pub fn node(&self) -> &NodeId {
        &self.0.remote.node
    }

    /// The peer's life.
    #[must_use]
    pub fn life(&self) -> Life {
        self.0.remote.life
    }

    /// What the link is for.
    #[must_use]
    pub fn class(&self) -> LinkClass {
        self.0.class
    }

    /// Whether this side dialled.
    #[must_use]
    pub fn is_outbound(&self) -> bool {
        self.0.outbound
    }

    /// The peer's identity in its certificate: a member or a client.
    #[must_use]
    pub fn remote_identity(&self) -> &Identity {
        self.0.connection.remote_identity()
    }

    /// The fingerprint of the peer's certificate.
    #[must_use]
    pub fn remote_fingerprint(&self) -> Fingerprint {
        self.0.connection.remote_fingerprint()
    }

    /// The peer's certificate, with the chain between it and its authority.
    #[must_use]
    pub fn remote_certificate(&self) -> Vec<u8> {
        self.0.connection.remote_certificate()
    }

    /// Whether nothing new should begin on the link, because its pool is draining or another link took its place. Work
    /// in progress goes on.
    #[must_use]
    pub fn is_winding_down(&self) -> bool {
        self.0.winding_down.is_cancelled()
    }

    /// Whether both ends are members. Only they limit requests by bytes instead of by number, and send stamps.
    pub(crate) fn is_between_members(&self) -> bool {
        !self.0.remote.client && self.0.credit.requester == Requester::Member
    }

    pub(crate) fn finisher(&self) -> &Finisher {
        &self.0.finisher
    }

    pub(crate) fn clock(&self) -> &LinkClock {
        &self.0.clock
    }

    /// Whether new work may begin on the link.
    pub(crate) fn is_usable(&self) -> bool {
        !self.is_dead() && !self.is_winding_down()
    }

    /// The number that the dialling side gave the link. Later dials have higher numbers. The pool uses it, after
    /// `is_long_before`, to choose between two links for one slot.
    pub(crate) fn dial(&self) -> u64 {
        if self.0.outbound { self.0.id.0 } else { self.0.remote.dial }
    }

    /// Whether this link came up at least `span` before another one.
    pub(crate) fn is_long_before(&self, other: &Self, span: Duration) -> bool {
        other.0.since.saturating_duration_since(self.0.since) >= span
    }

    /// False only for a client's link without a permit. The pool passes over such a link when it chooses one to evict,
    /// because an evicted link stays among the pool's open links until it is drained.
    pub(crate) fn holds_permit(&self) -> bool {
        !self.0.remote.client || self.0.permit.lock().is_some()
    }

    /// Waits until nothing new should begin on the link.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn winding_down(&self) {
        self.0.winding_down.cancelled().await;
    }

    /// Waits for the link to end.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn closed(&self) -> ConnectionError {
        let error = self.0.connection.closed().await;
        self.note_dead(error)
    }

    /// A secret that only the two ends of this link can derive, for the use named by `label` (RFC 5705). `None` if the
    /// transport has no secrets.
    #[must_use]
    pub fn secret(&self, label: &str) -> Option<[u8; 32]> {
        self.0.connection.secret(label)
    }

    /// The address that packets come from. It may differ from the one that the peer advertises.
    #[must_use]
    pub fn remote_addr(&self) -> SocketAddr {
        self.0.connection.remote_addr()
    }

    /// The way that packets take now.
    #[must_use]
    pub fn way(&self) -> Way {
        self.0.connection.way()
    }

    /// The transport's estimate of the round-trip time.
    #[must_use]
    pub fn rtt(&self) -> Duration {
        self.0.connection.rtt()
    }

    /// Whether the link is known to have ended.
    #[must_use]
    pub fn is_dead(&self) -> bool {
        self.0.dead.load(Ordering::Acquire)
    }

    /// Streams open now, in both directions.
    #[must_use]
    pub fn active_streams(&self) -> usize {
        self.0.active.load(Ordering::Acquire)
    }

    /// Bytes sent and received so far, including the transport's headers.
    #[must_use]
    pub fn bytes(&self) -> (u64, u64) {
        self.0.connection.bytes()
    }

    /// Streams opened so far, by this side and by the peer. Small requests share one.
    #[must_use]
    pub fn streams(&self) -> (u64, u64) {
        self.0.drain.streams()
    }

    /// Statistics of the path, or `None` if the transport has none.
    #[must_use]
    pub fn path(&self) -> Option<PathStats> {
        self.0.connection.path()
    }

    /// Whether the link has no lease and no open stream.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.0.leases.load(Ordering::Acquire) == 0 && self.active_streams() == 0
    }

    pub(crate) fn last_used(&self) -> Instant {
        *self.0.last_used.lock()
    }

    /// `note_returned` and `note_stream_closed` call this if they are about to leave the link idle. No lock spans their
    /// check and their decrement, so if the last two uses end at the same moment, both may skip it. The link then looks
    /// idle for longer than it has been.
    fn touch(&self) {
        *self.0.last_used.lock() = Instant::now();
    }

    /// Marks the link as dead, and releases what would otherwise wait for it: its permit, the requests queued for a
    /// lane that is not open yet, and the stripes of an incomplete transfer. It does not close the connection.
    fn end(&self) {
        self.0.dead.store(true, Ordering::Release);
        self.release_permit();
        self.0.requests.end_unopened();
        self.abandon_transfer(CloseCode::CANCELLED);
    }

    /// Releases the link's own permit, if it has one. An eviction calls this so that it need not wait for the drain.
    pub(crate) fn release_permit(&self) {
        drop(self.0.permit.lock().take());
    }

    /// Gives the link its own permit. The pool does so once, before it shares the link or starts its task.
    pub(crate) fn hold_permit(&self, permit: AnyGuard) {
        *self.0.permit.lock() = Some(permit);
    }

    pub(crate) fn note_leased(&self) {
        self.0.leases.fetch_add(1, Ordering::AcqRel);
    }

    /// Counts a returned lease. Returns whether it was the last one. (The time is set first: once the count has
    /// dropped, the pool may look at it.)
    pub(crate) fn note_returned(&self) -> bool {
        if self.0.leases.load(Ordering::Acquire) == 1 && self.active_streams() == 0 {
            self.touch();
        }
        self.0.leases.fetch_sub(1, Ordering::AcqRel) == 1
    }

    pub(crate) fn note_reused(&self) {
        self.0.reuses.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn take_reuses(&self) -> u64 {
        self.0.reuses.swap(0, Ordering::Relaxed)
    }

    pub(crate) fn connection(&self) -> &dyn Connection {
        &*self.0.connection
    }

    /// Marks the link as dead before the error is passed on, so that the pool does not hand it out again.
    pub(crate) fn note_dead(&self, error: ConnectionError) -> ConnectionError {
        self.end();
        error
    }

    /// Sends a datagram, which may be lost. It is dropped if the buffer is full or the datagram exceeds the path's
    /// limit.
    ///
    /// # Errors
    /// The link has ended.
    pub fn send_datagram(&self, bytes: impl Into<Bytes>) -> Result<(), ConnectionError> {
        self.0.connection.send_datagram(bytes.into()).map_err(|e| self.note_dead(e))
    }

    /// Closes the link at once, and discards what is in flight. A second call does no harm.
    pub fn close(&self, code: CloseCode) {
        // In this order, because a lane that sees the link as dead drops its stream. On an open connection, that reset
        // would reach the sender, which would then not repeat its messages.
        self.0.connection.close(code);
        self.end();
    }
}

// The receiver's memory budget gives each sender a share, by this name. Links with the same identity share one.
impl Sender for Link {
    fn sender(&self) -> String {
        self.remote_identity().uri()
    }

    fn is_member(&self) -> bool {
        !self.0.remote.client
    }
}
