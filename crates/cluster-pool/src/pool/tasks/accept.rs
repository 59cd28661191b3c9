//! The accepting side, and the task that runs for the whole life of each link.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use cluster_identity::Fingerprint;
use cluster_sites::{buggify, reachable, sometimes};
use cluster_transport::transport::{CloseCode, ConnectionError, Incoming, LinkClass};

use super::drain;
use super::heartbeat::{self, Heartbeat};
pub(crate) use super::install::install;
use super::streams::accept_streams;
use crate::link::credit::STREAMS_AT_FIRST;
use crate::link::{Kept, Link};
use crate::planted::Bug;
use crate::pool::event::PoolEvent;
use crate::pool::limit_counters::Limit;
use crate::pool::shared::Shared;
use crate::pool::table::handshake_limits::HandshakeGuard;
use crate::pool::table::permits::{Holder, Permit};
use crate::pool::table::slots::Arriving;
use crate::sites;
use crate::wire::hello::{Admission, ConnectionLimit, Hello, HelloError, LimitReached, Refusal, greet_naming_limit};

/// A replaced control link is closed after it has had no streams for this long. By then, any streams that the peer
/// opened before it knew have arrived.
const LOSER_GRACE: Duration = Duration::from_millis(500);
/// A replaced control link is closed after this time at the latest, even if it has streams.
const LOSER_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn accept_loop(shared: Arc<Shared>) {
    loop {
        let incoming = tokio::select! {
            biased;
            () = shared.stop.cancelled() => return,
            incoming = shared.transport.accept() => incoming,
        };
        let Some(mut incoming) = incoming else { return };
        if shared.handshakes.is_busy()
            && let Some(ask) = incoming.ask_for_proof.take()
        {
            reachable!(sites::PROOF_ASKED_FOR);
            ask();
            continue;
        }
        match shared.handshakes.enter(incoming.remote_addr.ip()) {
            Some(guard) => shared.spawn(greet(Arc::clone(&shared), incoming, guard)),
            None => refuse(&shared, incoming),
        }
    }
}

fn refuse(shared: &Shared, incoming: Incoming) {
    let from = incoming.remote_addr;
    shared.refused_handshakes.fetch_add(1, Ordering::Relaxed);
    shared
        .limited_log
        .say(|held_back| tracing::warn!(target: "cluster_pool::pool::serve", %from, held_back, "too many handshakes at once: refused"));
    (incoming.refuse)();
}

/// Receives packets while the spawner of the data links does not, so blocking or overloading it stops no probe.
pub(crate) async fn stand_in(shared: Arc<Shared>) {
    tokio::select! {
        biased;
        () = shared.stop.cancelled() => {}
        () = shared.transport.stand_in() => {}
    }
}

/// Closes data connections that have been unused for too long.
pub(crate) async fn close_idle(shared: Arc<Shared>) {
    loop {
        tokio::select! {
            biased;
            () = shared.stop.cancelled() => return,
            () = tokio::time::sleep(shared.config.idle_check_interval) => {}
        }
        let unused = |link: &Link| {
            let timeout = shared.config.idle_timeout;
            // Not at once: a close frame overtakes the last data.
            let timeout = if buggify!(sites::IDLE_EVICTED_EARLY) { timeout / 8 } else { timeout };
            link.is_idle() && link.last_used().elapsed() >= timeout
        };
        for link in shared.evictable().into_iter().filter(unused) {
            reachable!(sites::IDLE_EVICTED);
            shared.evict(&link, CloseCode::DONE);
        }
    }
}

/// A firewall may refuse every packet. One refusal is reported per interval.
const REFUSED_EVERY: Duration = Duration::from_millis(200);

/// Reports addresses that the system refuses to send to.
pub(crate) async fn report_refused(shared: Arc<Shared>) {
    loop {
        let addr = tokio::select! {
            biased;
            () = shared.stop.cancelled() => return,
            addr = shared.transport.send_refused() => addr,
        };
        // This is a hint: if the owner's queue is full, it is dropped.
        if shared.events.try_send(PoolEvent::SendRefused { addr }).is_err() {
            shared.reached.note(Limit::UnreachableHints);
        }
        tokio::select! {
            biased;
            () = shared.stop.cancelled() => return,
            () = tokio::time::sleep(REFUSED_EVERY) => {}
        }
    }
}

async fn greet(shared: Arc<Shared>, incoming: Incoming, handshake: HandshakeGuard) {
    if !handshake.wait_to_begin().await {
        return refuse(&shared, incoming);
    }
    let from = incoming.remote_addr;
    let timeout = shared.config.dial_timeout;
    let stop = shared.stop.clone();
    let greeted = async {
        let connected = incoming.handshake.await.map_err(crate::pool::error::DialError::from);
        let connection = connected.inspect_err(|error| shared.note_failure(error)).map_err(|error| error.chain())?;
        let certificate = connection.remote_fingerprint();
        let gate =
            Gate { shared: Arc::clone(&shared), certificate, place: Mutex::default(), limit: LimitReached::new() };
        let greeted = greet_naming_limit(&*connection, &shared.hello_to_dialler(), &gate, &gate.limit).await;
        if let Some(limit) = gate.limit.get() {
            let peer = connection.remote_identity().uri();
            return Err(Some(format!("{peer} is refused at this node's connection limit `{}`", limit.setting())));
        }
        let (remote, class) = match greeted {
            Ok(greeted) => greeted,
            Err(HelloError::Connection(ConnectionError::ClosedByPeer {
                code: CloseCode::DONE | CloseCode::REFUSED,
            })) => return Err(None),
            Err(error) => return Err(Some(crate::pool::error::DialError::from(error).chain())),
        };
        if class != LinkClass::Control {
            connection.set_stream_limit(STREAMS_AT_FIRST);
        }
        connection.set_class(shared.settings_for(class));
        let place = gate.place.into_inner().unwrap_or_else(PoisonError::into_inner);
        let for_link = shared.for_a_link(false);
        Ok::<_, Option<String>>((Link::new(shared.new_link_id(), connection, remote, class, false, for_link), place))
    };
    let outcome = tokio::select! {
        biased;
        () = stop.cancelled() => return,
        timed = tokio::time::timeout(timeout, greeted) => timed,
    };
    match outcome {
        Ok(Ok((link, place))) => {
            let kept = match place {
                Some(Place::OfThePeer(arriving)) => Some(arriving),
                Some(Place::OfItsOwn(permit)) => {
                    link.hold_place(Kept::new(permit));
                    None
                }
                None => None,
            };
            install(&shared, link, kept).await;
        }
        Ok(Err(None)) => tracing::debug!(target: "cluster_pool::pool::serve", %from, "a peer only checked this node's identity, or dialled another node"),
        Ok(Err(Some(reason))) => shared
            .limited_log
            .say(|held_back| tracing::warn!(target: "cluster_pool::pool::serve", %from, %reason, held_back, "an incoming connection failed")),
        Err(_elapsed) => shared.limited_log.say(
            |held_back| tracing::warn!(target: "cluster_pool::pool::serve", %from, ?timeout, held_back, "a peer began a handshake and did not finish it"),
        ),
    }
}

/// Refuses every peer while draining, and data connections for which there is no place. Otherwise the owner's admission
/// decides.
#[derive(Debug)]
struct Gate {
    shared: Arc<Shared>,
    /// The certificate that the peer presented.
    certificate: Fingerprint,
    /// The place taken by the admitted connection.
    place: Mutex<Option<Place>>,
    limit: LimitReached,
}

/// Where an inbound data connection belongs.
#[derive(Debug)]
enum Place {
    /// In its peer's slot, which keeps the place.
    OfThePeer(Arriving),
    /// In no slot: it is private.
    OfItsOwn(Permit),
}

#[async_trait]
impl Admission for Gate {
    async fn admit(&self, hello: &Hello, class: LinkClass) -> Result<(), Refusal> {
        if self.shared.draining.load(Ordering::Acquire) {
            reachable!(sites::REFUSED_DRAINING);
            return Err(Refusal::Draining);
        }
        self.shared.serving.admission.admit(hello, class).await?;
        let (shared, node) = (&self.shared, &hello.node);
        let place = match class {
            LinkClass::Control => return Ok(()),
            LinkClass::Data | LinkClass::Private | LinkClass::Bulk if hello.client => {
                let holder = Holder::Client(self.certificate);
                shared.with_room(|| shared.limits.reserve(holder.clone())).map(Place::OfItsOwn)
            }
            LinkClass::Data => shared.with_room(|| shared.data.expect(node, &shared.limits)).map(Place::OfThePeer),
            LinkClass::Private => {
                shared.with_room(|| shared.limits.reserve(Holder::Node(node.clone()))).map(Place::OfItsOwn)
            }
            LinkClass::Bulk => {
                shared.with_room(|| shared.limits.reserve(Holder::Bulk(node.clone()))).map(Place::OfItsOwn)
            }
        };
        sometimes!(sites::REFUSED_FULL, place.is_err());
        let place = place.map_err(|full| {
            self.limit.get_or_init(|| match class {
                _ if !full.of_peer => ConnectionLimit::Total,
                _ if hello.client => ConnectionLimit::PerClient,
                LinkClass::Bulk => ConnectionLimit::BulkPerPeer,
                _ => ConnectionLimit::PerPeer,
            });
            shared.reached.note(Limit::Peers);
            Refusal::Full
        })?;
        *self.place.lock().unwrap_or_else(PoisonError::into_inner) = Some(place);
        Ok(())
    }
}

/// The code that tells the peer why a link lost to `winner`.
pub(crate) fn code_of_loser(winner: &Link, loser: &Link) -> CloseCode {
    if winner.life() == loser.life() { CloseCode::DUPLICATE } else { CloseCode::SUPERSEDED }
}

/// Lets a replaced link finish its streams. Then it is closed: a data link by its own task.
pub(crate) async fn retire(shared: Arc<Shared>, loser: Link, code: CloseCode) {
    if shared.config.has(Bug::KeepLoser) {
        return;
    }
    loser.wind_down(code);
    if shared.config.has(Bug::DropLoserStreams) {
        return loser.close(code);
    }
    if loser.class() != LinkClass::Control {
        return;
    }
    let drained = async {
        loop {
            loser.wait_idle().await;
            tokio::time::sleep(LOSER_GRACE).await;
            if loser.active_streams() == 0 {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        () = shared.stop.cancelled() => {}
        _ = loser.connection().closed() => {}
        _done_or_late = tokio::time::timeout(LOSER_TIMEOUT, drained) => {}
    }
    loser.close(code);
}

/// A link whose task runs or is about to. If its runtime ends before the pool does, this ends the link, too.
pub(crate) struct Running {
    shared: Arc<Shared>,
    link: Link,
}

impl Running {
    pub(crate) const fn new(shared: Arc<Shared>, link: Link) -> Self {
        Self { shared, link }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if !self.link.is_dead() {
            self.link.close(CloseCode::SHUTDOWN);
            self.shared.note_end(&self.link);
            self.shared.slots(self.link.class()).remove(&self.link, false);
        }
    }
}

/// Reads everything that arrives on a link until it ends, then removes it from the pool and reports its end.
pub(crate) async fn run_link(running: Running) {
    let (shared, link) = (Arc::clone(&running.shared), running.link.clone());
    let _open = shared.open.enter(&link);
    let pulse = Heartbeat::default();
    // Each of these futures lives as long as the link: none is created per message.
    let ended = tokio::select! {
        biased;
        () = shared.stop.cancelled() => {
            link.close(CloseCode::SHUTDOWN);
            // The owner ends the link itself and needs no event.
            shared.slots(link.class()).remove(&link, false);
            return shared.note_end(&link);
        }
        error = link.connection().closed() => error,
        never = watch_revocations(&shared, &link) => match never {},
        never = run_requests(&shared, &link) => match never {},
        never = watch_unread(&shared, &link) => match never {},
        error = read_datagrams(&shared, &link, &pulse) => error,
        error = pulse.watch(&link), if link.class() != LinkClass::Control => error,
        error = pulse.check_clock(&link) => error,
        error = drain::run_drain(&link, heartbeat::DRAIN), if link.class() != LinkClass::Control => error,
        error = accept_streams(&shared, &link) => error,
    };
    let ended = link.note_dead(ended);
    // A peer that shuts down has had its own time to read, and reports what it cuts.
    let has_peer_left = ended == ConnectionError::ClosedByPeer { code: CloseCode::SHUTDOWN };
    // It closes with these codes once both sides have reported that nothing is in flight.
    let has_peer_settled = matches!(
        ended,
        ConnectionError::ClosedByPeer { code: CloseCode::DONE | CloseCode::DUPLICATE | CloseCode::OVERLOADED }
    );
    if link.was_busy_draining() && !has_peer_left && !has_peer_settled {
        // Its open streams may have held replies and outcomes.
        shared.cut_streams.fetch_add(1, Ordering::Relaxed);
    }
    // Counted before the link is removed: otherwise its numbers would be missing in between.
    shared.note_end(&link);
    let was_current = shared.slots(link.class()).remove(&link, shared.config.has(Bug::EndHitsSuccessor));
    tracing::debug!(target: "cluster_pool::pool::serve", ?link, reason = %ended, "link ended");
    if was_current && link.class() == LinkClass::Control {
        if buggify!(sites::END_TOLD_LATE) {
            // As if this thread were preempted here.
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        // The receiver is gone only during shutdown.
        let _ =
            shared.events.send(PoolEvent::LinkDown { link, reason: ended.to_string(), leaving: has_peer_left }).await;
    }
}

async fn read_datagrams(shared: &Shared, link: &Link, pulse: &Heartbeat) -> ConnectionError {
    loop {
        match link.connection().read_datagram().await {
            Ok(bytes) if link.class() == LinkClass::Control => note_datagram(shared, link, bytes),
            Ok(bytes) => pulse.handle(link, &bytes),
            Err(error) => return error,
        }
    }
}

/// Closes the link when its peer is revoked. The first check is made at once.
async fn watch_revocations(shared: &Shared, link: &Link) -> std::convert::Infallible {
    let mut revoked = shared.revoked.reader();
    loop {
        if revoked.latest().covers(link.remote_identity(), link.remote_fingerprint()) {
            link.close(CloseCode::REVOKED);
        }
        if !revoked.changed().await {
            // The pool is gone, so there are no more revocations.
            std::future::pending::<()>().await;
        }
    }
}

/// Stops unread streams that hold too much, and reports it.
async fn watch_unread(shared: &Shared, link: &Link) -> std::convert::Infallible {
    let mut has_warned = false;
    loop {
        let stopped = link.sweep_unread().await;
        shared.reached.note_many(Limit::UnreadStreams, stopped);
        if stopped > 0 && !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(target: "cluster_pool::pool::serve", peer = %link.node(), stopped, "the unread streams of a link hold too much memory, so the oldest are stopped: read or drop each stream");
        }
    }
}

/// Runs the lane for small requests, once there are any.
async fn run_requests(shared: &Arc<Shared>, link: &Link) -> std::convert::Infallible {
    link.requests_wanted().await;
    let link = link.clone();
    // In its own task: it waits for other events than the link's task does, and need not be polled for each of those.
    shared.spawn_for(link.class(), async move { link.run_requests().await });
    std::future::pending().await
}

fn note_datagram(shared: &Shared, link: &Link, bytes: bytes::Bytes) {
    let event = PoolEvent::Datagram { link: link.clone(), bytes };
    if shared.events.try_send(event).is_err() {
        shared.dropped_datagrams.fetch_add(1, Ordering::Relaxed);
    }
}
