//! The task that runs for the whole life of each link.
//!
//! [`run_link`] selects over everything that a link needs: its datagrams, its inbound streams, the heartbeat, the drain
//! and revocations. The first branch that returns ends the link, which is then counted, removed from its slot and
//! reported to the owner. A new duty of a link becomes one more branch.
//!
//! The branches share one task, so none may block, and one that must not end the link returns `Infallible`. They are
//! polled in the order in which they are written.
//!
//! `Link::wind_down` is all that it takes to end a data link without loss. While it drains, the link may stay in its
//! slot: the next caller dials a successor, which takes over the slot and its permit. A control link has no drain, so
//! whoever winds it down must also close it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_sites::{buggify, planted};
use cluster_transport::{CloseCode, ConnectionError, LinkClass};

use super::drain;
use super::heartbeat::{self, Heartbeat};
use super::maintenance::stand_in;
use super::streams::accept_streams;
use crate::link::Link;
use crate::pool::event::PoolEvent;
use crate::pool::limit_counters::Limit;
use crate::pool::shared::Shared;
use crate::sites;

/// Starts the task of a link, and moves its connection's own task to the same runtime.
pub(super) fn spawn(shared: &Arc<Shared>, link: &Link) {
    if let Some(there) = &shared.links
        && link.class() != LinkClass::Control
    {
        // With the first data link, the receiving of packets moves to the runtime of the data links. Doing so earlier
        // would make every packet of a control link wake two threads. While that runtime is busy, `stand_in` receives
        // them on the pool's own.
        if !shared.receives_with_links.swap(true, Ordering::AcqRel) {
            shared.transport.receive_on(Arc::clone(there));
            shared.spawn(stand_in(Arc::clone(shared)));
        }
        link.connection().run_on(Arc::clone(there));
    }
    let running = Running { shared: Arc::clone(shared), link: link.clone() };
    shared.spawn_for(link.class(), run_link(running));
}

/// A link whose task runs or is about to. If its runtime ends before the pool does, this ends the link, too.
struct Running {
    shared: Arc<Shared>,
    link: Link,
}

impl Drop for Running {
    fn drop(&mut self) {
        // `run_link` leaves the link dead however it returns, so this acts only if the task was dropped before.
        if !self.link.is_dead() {
            self.link.close(CloseCode::SHUTDOWN);
            self.shared.note_end(&self.link);
            self.shared.slots(self.link.class()).remove(&self.link, false);
        }
    }
}

/// Reads everything that arrives on a link until it ends, then removes it from the pool and reports its end.
async fn run_link(running: Running) {
    let (shared, link) = (Arc::clone(&running.shared), running.link.clone());
    let _open = shared.open.enter(&link);
    let heartbeat = Heartbeat::default();
    // Each of these futures lives as long as the link: none is created per message.
    let ended = tokio::select! {
        biased;
        () = shared.shutdown.stopped() => {
            link.close(CloseCode::SHUTDOWN);
            // The owner ends the link itself and needs no event.
            shared.slots(link.class()).remove(&link, false);
            return shared.note_end(&link);
        }
        error = link.connection().closed() => error,
        never = watch_revocations(&shared, &link) => match never {},
        never = run_request_lane(&shared, &link) => match never {},
        never = watch_unread(&shared, &link) => match never {},
        error = read_datagrams(&shared, &link, &heartbeat) => error,
        error = heartbeat.watch(&link), if link.class() != LinkClass::Control => error,
        // A control link has no requests of the application, so there this never wakes.
        error = heartbeat.check_clock(&link) => error,
        error = drain::run_drain(&link, heartbeat::DRAIN), if link.class() != LinkClass::Control => error,
        error = accept_streams(&shared, &link) => error,
    };
    let ended = link.note_dead(ended);
    // A peer that shuts down has had its own time to read, and reports what it cuts.
    let has_peer_left = ended == ConnectionError::ClosedByPeer { code: CloseCode::SHUTDOWN };
    // These codes are taken to mean that the peer has finished its drain: `DONE` for a link that is no longer needed,
    // `DUPLICATE` for one that has lost its slot to another of the same life, and `OVERLOADED` for one evicted for
    // room.
    let has_peer_settled = matches!(
        ended,
        ConnectionError::ClosedByPeer { code: CloseCode::DONE | CloseCode::DUPLICATE | CloseCode::OVERLOADED }
    );
    if link.was_busy_draining() && !has_peer_left && !has_peer_settled {
        // Its open streams may have held replies and outcomes. They count as one cut, however many they were.
        shared.cut_streams.fetch_add(1, Ordering::Relaxed);
    }
    // Counted before the link is removed: otherwise its numbers would be missing in between.
    shared.note_end(&link);
    let was_current = shared.slots(link.class()).remove(&link, planted!(EndHitsSuccessor));
    tracing::debug!(?link, reason = %ended, "link ended");
    if let ConnectionError::Transport { detail } = &ended {
        tracing::warn!(peer = %link.node(), error = %detail, "a link has ended with an error of QUIC, and the calls on it have failed");
    }
    if was_current && link.class() == LinkClass::Control {
        if buggify!(sites::END_TOLD_LATE) {
            // As if this thread were preempted here.
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let _ =
            shared.events.send(PoolEvent::LinkDown { link, reason: ended.to_string(), leaving: has_peer_left }).await;
    }
}

/// Reads datagrams until the link ends. Those of a control link go to the owner, and the others to the heartbeat.
async fn read_datagrams(shared: &Shared, link: &Link, heartbeat: &Heartbeat) -> ConnectionError {
    loop {
        match link.connection().read_datagram().await {
            Ok(bytes) if link.class() == LinkClass::Control => note_datagram(shared, link, bytes),
            Ok(bytes) => heartbeat.handle(link, &bytes),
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
        shared.limit_counters.note_many(Limit::UnreadStreams, stopped);
        if stopped > 0 && !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(peer = %link.node(), stopped, "the unread streams of a link hold too much memory, so the oldest are stopped: read or drop each stream");
        }
    }
}

/// Runs the request lane, once this side has made enough requests.
async fn run_request_lane(shared: &Arc<Shared>, link: &Link) -> std::convert::Infallible {
    link.request_lane_wanted().await;
    let link = link.clone();
    // In its own task: it waits for other events than the link's task does, and need not be polled for each of those.
    shared.spawn_for(link.class(), async move { link.run_request_lane().await });
    std::future::pending().await
}

/// Drops the datagram if the owner's queue is full, as the network might have.
fn note_datagram(shared: &Shared, link: &Link, bytes: bytes::Bytes) {
    let event = PoolEvent::Datagram { link: link.clone(), bytes };
    if shared.events.try_send(event).is_err() {
        shared.dropped_datagrams.fetch_add(1, Ordering::Relaxed);
    }
}
