//! Flow control of one link: how many streams of each kind may be open, and how many bytes of long requests and replies
//! may be in flight.
//!
//! - *Outbound streams.* Lanes, requests and streams to handlers share QUIC's limit on two-way streams. The side that
//!   opens them bounds the last two with a semaphore each, so that a lane finds a stream. `client_streams` has a
//!   client's tighter bound. One-way streams, which carry long answers, have a separate limit in QUIC.
//! - *Inbound streams.* The pool serves `streams_served_max` at once. Lanes do not count against that. Nor do the
//!   streams of handlers and of counted requests, for which [`Link::grant`] raises QUIC's limit. A request is *counted*
//!   if it is a client's, or if its stream begins with a stamp of its sending time, as between members.
//! - *Long bodies.* A *send window* lets only some be sent at once, so that the first ones arrive early.
//!
//! [`Credit`] also holds the other counts that the router keeps for each link. A stream of the peer is *served* from
//! when the pool accepts it ([`Link::begin_serving`]) until its task ends. Once its first frame is read, the router may
//! call [`Link::begin_lane`], [`Link::begin_handling`] or [`Link::begin_request`]. Their guards must be dropped before
//! the [`Served`], because [`Credit::wait_to_serve`] subtracts their counts from that of the served streams.
//!
//! QUIC's limit starts at [`STREAMS_AT_FIRST`] (64) and only rises. Once 48 are in use, it is the *reserve* of
//! [`STREAMS_RESERVED`] (100), plus room for the streams of handlers and of counted requests. A client gets room for
//! [`CLIENT_STREAMS_MAX`] (100) streams to handlers and [`CLIENT_REQUEST_STREAMS`] (336) requests. The transport bounds
//! its unread bytes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_transport::LinkClass;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use super::Link;
use super::client_streams::{CLIENT_STREAMS_MAX, ClientStreams};
use super::turns::Turns;
use crate::flow::buffer_pool::{BufferPool, WeakBufferPool};
use crate::flow::reply_backlog::ReplyBacklog;
use crate::flow::start_limit::StartLimit;
use crate::sync::gauge::{Gauge, GaugeGuard};
pub(crate) use cluster_transport::internal::streams::{STREAMS_AT_FIRST, STREAMS_RESERVED};

/// How many requests may be opening a stream of their own at once. The peer then grants a further stream for each.
///
/// These and the lanes must fit into the peer's reserve: the request lane, and up to four lanes of messages for each
/// `Peer` that uses the link. Only 87 of its 100 streams are certain to be available, because quinn announces freed
/// streams late. Streams that the application opens with `Link::open_bi` take from the reserve too, without a permit.
const REQUEST_STREAMS: usize = 80;

/// How many streams that have begun on the request lane may be open at once. Each may need one of the peer's one-way
/// streams for as long as it lasts, and long answers need the rest of those.
const LANE_STREAMS_MAX: usize = 64;

/// The streams in use from which the transport's first limits are raised.
const STREAMS_TO_RAISE: usize = STREAMS_AT_FIRST as usize * 3 / 4;

/// The most streams that a member is granted for its requests. Its limits on bytes are reached long before.
const REQUEST_STREAMS_GRANTED: usize = 1 << 17;

/// The same for a client, which keeps to this number because the server grants no more.
const CLIENT_REQUEST_STREAMS: usize = 336;

/// The bytes of requests that a client may send before it knows that the server has memory for them. They may lie
/// unread in the window of its whole connection, 1 MiB by default, of which quinn needs more than an eighth free.
const UNADMITTED_MAX: usize = 768 << 10;

/// Which limits this side keeps to in its long requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requester {
    Member,
    Client,
}

/// The bytes of long bodies that may be in flight until the other side has received them: enough to fill a path. With
/// more, all requests would arrive at the end together, and no reply would be sent meanwhile.
const WINDOW_LEN: usize = 16 << 20;

/// A body up to this length does not count against the window.
const WINDOW_EXEMPT_LEN: usize = 64 << 10;

/// The most that one body counts.
const WINDOW_WEIGHT_MAX: usize = 1 << 20;

/// A link that sends fewer than these bytes in this time, or in four round trips if that is longer, is not busy.
const BUSY: (u64, Duration) = (16 << 10, Duration::from_millis(100));

/// The streams of one link.
#[derive(Debug)]
pub(crate) struct Credit {
    pub(crate) requester: Requester,
    /// `PoolConfig::open_streams_max`, which is the number of permits of `streams`.
    streams_max: usize,
    /// For the streams that this side opens to handlers.
    streams: Arc<Semaphore>,
    /// For those of them that begin on the request lane.
    lane_streams: Arc<Semaphore>,
    /// The further limit on those, if this side is a client.
    pub(super) client_streams: Option<ClientStreams>,
    requests: Semaphore,
    /// The free part of `UNADMITTED_MAX`.
    unadmitted: Semaphore,
    /// What a client has instead of a send window.
    pub(crate) turns: Turns,
    /// The free part of the send window for requests.
    unreceived: Semaphore,
    /// The free part of the send window for replies.
    unreceived_replies: Semaphore,
    /// The peer's streams that are being served.
    served: AtomicUsize,
    /// How many of those have reached a handler.
    handled: AtomicUsize,
    /// How many are lanes.
    lanes: Gauge,
    /// Notified when a served stream stops counting.
    freed: Notify,
    /// The limit that the transport was given last.
    granted: AtomicUsize,
    /// The buffers that long requests and replies reuse.
    buffers: WeakBufferPool,
    /// The most streams of handlers that have been open.
    streams_peak: AtomicUsize,
    /// The peer's requests that have a stream of their own.
    request_streams: Gauge,
    /// Counts the replies to such requests. If it stands still, the router suspects a deadlock.
    pub(crate) replied: AtomicUsize,
    /// Held to open a stream for a long answer: the transport wakes all that wait for one, for each that is freed.
    pub(super) answer_opening: Semaphore,
    /// The memory of the peer's short requests and keyed messages, until they are handled.
    pub(crate) short_bytes: Arc<Gauge>,
    /// The unsent replies, which hold back the handlers of their channels.
    pub(crate) replies: ReplyBacklog,
    /// Limits the peer's handlers that are spawned and have not begun.
    pub(crate) start_limit: StartLimit,
}

impl Credit {
    pub(crate) fn new(streams_max: usize, requester: Requester) -> Self {
        let request_streams = match requester {
            Requester::Member => REQUEST_STREAMS,
            Requester::Client => CLIENT_REQUEST_STREAMS,
        };
        Self {
            requester,
            streams_max,
            streams: Arc::new(Semaphore::new(streams_max)),
            lane_streams: Arc::new(Semaphore::new(LANE_STREAMS_MAX)),
            client_streams: (requester == Requester::Client).then(ClientStreams::new),
            requests: Semaphore::new(request_streams),
            unadmitted: Semaphore::new(UNADMITTED_MAX),
            turns: Turns::default(),
            unreceived: Semaphore::new(WINDOW_LEN),
            unreceived_replies: Semaphore::new(WINDOW_LEN),
            served: AtomicUsize::new(0),
            handled: AtomicUsize::new(0),
            lanes: Gauge::default(),
            freed: Notify::new(),
            granted: AtomicUsize::new(STREAMS_AT_FIRST as usize),
            buffers: WeakBufferPool::default(),
            streams_peak: AtomicUsize::new(0),
            request_streams: Gauge::default(),
            replied: AtomicUsize::new(0),
            answer_opening: Semaphore::new(1),
            short_bytes: Arc::default(),
            replies: ReplyBacklog::default(),
            start_limit: StartLimit::default(),
        }
    }

    /// Waits until a request may open a stream. It keeps this permit until the answer, or between members only until
    /// the stream is open.
    pub(crate) async fn request_stream(&self) -> SemaphorePermit<'_> {
        self.requests.acquire().await.expect("nobody closes it")
    }

    pub(super) fn has_request_stream(&self) -> bool {
        self.requests.available_permits() > 0
    }

    /// Takes as many of `len` bytes as a client may now send without their admission. It never waits.
    pub(crate) fn unadmitted(&self, len: usize) -> Option<SemaphorePermit<'_>> {
        self.unadmitted.try_acquire_many(len.min(self.unadmitted.available_permits()) as u32).ok()
    }

    /// Whether a request may keep its part of those bytes until its reply, instead of asking for its admission.
    pub(crate) fn has_unadmitted_to_spare(&self) -> bool {
        self.unadmitted.available_permits() >= UNADMITTED_MAX / 2
    }

    /// Waits until a stream to a handler may be opened. The caller then calls [`Link::grant`], and the stream keeps the
    /// permit until it closes.
    pub(crate) async fn stream(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.streams).acquire_owned().await.expect("nobody closes it")
    }

    /// The streams to handlers that this side has open or is opening.
    pub(crate) fn streams_open(&self) -> usize {
        self.streams_max - self.streams.available_permits()
    }
}

/// One of the peer's streams, while it is served.
pub(crate) struct Served(Link);

impl Served {
    pub(crate) const fn link(&self) -> &Link {
        &self.0
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        self.0.credit().served.fetch_sub(1, Ordering::AcqRel);
        self.0.credit().freed.notify_one();
    }
}

/// One of the peer's streams, while a handler has it.
pub(crate) struct Handled<'a>(&'a Credit);

impl Drop for Handled<'_> {
    fn drop(&mut self) {
        self.0.handled.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Link {
    pub(crate) fn credit(&self) -> &Credit {
        &self.0.credit
    }

    /// The permits of a stream that begins on the request lane, unless it would have to wait for them.
    pub(super) fn permit_lane_stream(&self) -> Option<[OwnedSemaphorePermit; 2]> {
        let credit = self.credit();
        let on_lane = Arc::clone(&credit.lane_streams).try_acquire_owned().ok()?;
        let to_handler = Arc::clone(&credit.streams).try_acquire_owned().ok()?;
        // The first limit on one-way streams is too low for them.
        self.grant(credit.streams_open().max(STREAMS_TO_RAISE));
        Some([on_lane, to_handler])
    }

    /// Waits until fewer than `max` of the peer's streams are served, not counting lanes and those of handlers and of
    /// counted requests. Only the link's task waits here, so `notify_one` suffices.
    pub(crate) async fn wait_to_serve(&self, max: usize) {
        let credit = self.credit();
        // Lanes belong in the reserve. Any beyond it count, so that a peer cannot have a task for each that it opens.
        let lanes = || credit.lanes.get().min(STREAMS_RESERVED as usize);
        let exempt = || lanes() + credit.handled.load(Ordering::Acquire) + self.counted_requests();
        while credit.served.load(Ordering::Acquire).saturating_sub(exempt()) >= max {
            credit.freed.notified().await;
        }
    }

    /// Whether a request that waits for memory here may be refused. A client's are not while it has more than
    /// `REQUEST_STREAMS`, so that a large burst waits for its turn, as it does on the client's own side.
    pub(crate) fn may_shed_request(&self) -> bool {
        !self.remote().client || self.counted_requests() <= REQUEST_STREAMS
    }

    fn counted_requests(&self) -> usize {
        let max = if self.remote().client { CLIENT_REQUEST_STREAMS } else { REQUEST_STREAMS_GRANTED };
        self.credit().request_streams.get().min(max)
    }

    /// Whether a further stream to a handler would wait for one of this side's limits.
    pub(crate) fn is_at_stream_limit(&self) -> bool {
        let credit = self.credit();
        credit.streams.available_permits() == 0 || credit.client_streams.as_ref().is_some_and(ClientStreams::is_full)
    }

    pub(crate) fn buffers(&self) -> Arc<BufferPool> {
        self.credit().buffers.get()
    }

    /// Waits until a request of `len` bytes fits into the send window. Returns `None` if it may be sent without a
    /// permit. The caller keeps the permit until the peer has received the request.
    pub(crate) async fn request_permit(&self, len: usize) -> Option<SemaphorePermit<'_>> {
        self.acquire_window(&self.credit().unreceived, len).await
    }

    /// Waits until a reply fits into its send window. Otherwise all would arrive at the end together, and the requester
    /// would hold them all.
    pub(crate) async fn reply_permit(&self, len: usize) -> Option<SemaphorePermit<'_>> {
        self.acquire_window(&self.credit().unreceived_replies, len).await
    }

    /// How long it takes to see that something makes no progress on this link.
    pub(crate) fn stall_timeout(&self) -> Duration {
        BUSY.1.max(4 * self.rtt())
    }

    /// Waits for room in a send window, whose free part is `unreceived`. Returns `None` if the body is exempt, or if
    /// the link has stopped sending.
    async fn acquire_window<'a>(&self, unreceived: &'a Semaphore, len: usize) -> Option<SemaphorePermit<'a>> {
        let weight = (len > WINDOW_EXEMPT_LEN).then(|| len.min(WINDOW_WEIGHT_MAX))?;
        let idle = async {
            loop {
                let before = self.bytes().0;
                tokio::time::sleep(self.stall_timeout()).await;
                if self.bytes().0 - before < BUSY.0 {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            permit = unreceived.acquire_many(weight as u32) => permit.ok(),
            // The link is idle, so those that hold the permits wait for something else, such as being polled.
            () = idle => None,
        }
    }

    pub(crate) fn begin_serving(&self) -> Served {
        self.credit().served.fetch_add(1, Ordering::AcqRel);
        self.grant(0);
        Served(self.clone())
    }

    /// Counts a served stream as a lane. A lane stays open while it is in use, so no stream may wait for its end.
    pub(crate) fn begin_lane(&self) -> GaugeGuard<'_> {
        let counted = self.credit().lanes.raise(1);
        self.credit().freed.notify_one();
        counted
    }

    /// Counts a served stream as a handler's. `open` is how many of them the peer says it has: this side does not see
    /// those that the peer is still waiting to open, or holds after their handlers have returned.
    pub(crate) fn begin_handling(&self, open: usize) -> Handled<'_> {
        let credit = self.credit();
        let handled = credit.handled.fetch_add(1, Ordering::AcqRel) + 1;
        credit.freed.notify_one();
        self.grant(open.max(handled));
        Handled(credit)
    }

    /// Counts a served stream as a request's and grants another, so that requests which wait take none from others.
    pub(crate) fn begin_request(&self) -> GaugeGuard<'_> {
        let counted = self.credit().request_streams.raise(1);
        self.credit().freed.notify_one();
        self.grant(0);
        counted
    }

    /// Raises the transport's limit on the peer's streams, so that the reserve stays free. `streams` is the number of
    /// streams to handlers that are known to be open, or 0 if the caller has no news of them.
    ///
    /// The transport derives two more limits from this one: the peer's one-way streams, and the bytes that this side
    /// may have unacknowledged by a member. The second must grow with the streams that this side opens, too, or full
    /// streams would keep the others from writing.
    pub(crate) fn grant(&self, streams: usize) {
        let credit = self.credit();
        let peak = credit.streams_peak.fetch_max(streams, Ordering::AcqRel).max(streams);
        // This counts open streams to handlers twice, which only makes the limit rise sooner.
        let in_use = streams + self.active_streams();
        // Each permitted stream costs memory even while it is unused, so the first limit stays until it is nearly
        // reached.
        if in_use < STREAMS_TO_RAISE || self.class() == LinkClass::Control {
            return;
        }
        // There may be many clients, and they are trusted less.
        let streams_max = if self.remote().client { CLIENT_STREAMS_MAX } else { credit.streams_max };
        let streams = peak.min(streams_max) + self.counted_requests();
        // A quarter more, because quinn announces freed streams only once they exceed an eighth of the limit.
        let mut limit = STREAMS_RESERVED as usize + streams + streams / 4;
        if credit.granted.fetch_max(limit, Ordering::AcqRel) >= limit {
            return;
        }
        // Another thread may set a higher limit in between, which must be the last to be set.
        loop {
            self.connection().set_stream_limit(limit as u32);
            match credit.granted.load(Ordering::Acquire) {
                higher if higher > limit => limit = higher,
                _ => return,
            }
        }
    }
}

/// What sibling crates need of [`Link`].
pub trait LinkInternals {
    /// Names the limit for which a further stream to a handler would wait on this side, for an error message.
    #[must_use]
    fn stream_limit_reached(&self) -> Option<String>;

    /// How long ago the link came up. It is public for the diagnostics of `cluster-admin`.
    #[must_use]
    fn age(&self) -> Duration;
}

impl LinkInternals for Link {
    fn stream_limit_reached(&self) -> Option<String> {
        self.is_at_stream_limit().then(|| match self.credit().client_streams.as_ref() {
            Some(streams) if streams.is_full() => format!(
                "{CLIENT_STREAMS_MAX} streams are open to it, the limit for one connection of a client: end some, \
                 add servers, or raise `ConnectionConfig::connections_per_host`"
            ),
            _ => {
                format!("{} streams are open to it, the limit of `[pool] open_streams_max`", self.credit().streams_max)
            }
        })
    }

    fn age(&self) -> Duration {
        self.0.since.elapsed()
    }
}
