//! The UDP socket under the endpoint. Failures to send or receive are counted and otherwise ignored: an unreachable
//! peer, a firewall or a lost route is a problem of the path and must not end the endpoint.

mod batches;
mod buffers;
mod given;
pub(super) mod outbox;
mod replies;
mod siblings;
pub(crate) mod tunnels;
mod writable;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use cluster_types::internal::sync::{Mutex, RwLock};
use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, UdpPoller};
use tokio::io::Interest;
use tokio::runtime::Handle;
use tokio::sync::Notify;

use super::moves::moves;
use super::packet_len::ETHERNET;
use super::question;
pub use buffers::BufferShortage;
pub(super) use given::GivenSocket;
use replies::Replies;
pub(super) use replies::Reply;
use siblings::Siblings;
use tunnels::Tunnels;
use writable::WritablePoller;

/// Holds a burst from 200 joining nodes, with a few packets of 1,200 B per handshake.
const BUFFER_BYTES: usize = 2 * 1024 * 1024;

/// Sending is tried again after this time, because the runtime that reports free space may be blocked.
const FULL_FOR: Duration = Duration::from_millis(2);

/// Addresses that may wait to be reported. A node with more unreachable peers than this has lost its network, and
/// learns that from these.
const REFUSED_MAX: usize = 256;

/// How often sending and receiving failed.
#[derive(Debug, Default)]
pub struct SocketStats {
    send_errors: AtomicU64,
    recv_errors: AtomicU64,
    refusals_dropped: AtomicU64,
}

impl SocketStats {
    /// Packets the system refused to send (no route, a firewall, a closed port), since the start.
    #[must_use]
    pub fn send_errors(&self) -> u64 {
        self.send_errors.load(Ordering::Relaxed)
    }

    /// Reads that failed, since the start.
    #[must_use]
    pub fn recv_errors(&self) -> u64 {
        self.recv_errors.load(Ordering::Relaxed)
    }

    /// Refused addresses that were not reported because too many others were waiting.
    #[must_use]
    pub fn refusals_dropped(&self) -> u64 {
        self.refusals_dropped.load(Ordering::Relaxed)
    }
}

/// A bound UDP socket. quinn keeps it alive as long as any handle to a connection exists, so it can be closed from
/// outside: then packets that are sent vanish, and none arrive.
#[derive(Debug)]
pub(crate) struct NodeSocket {
    /// Written when another runtime takes over receiving, and at the end; read for each system call.
    io: RwLock<Option<Arc<tokio::net::UdpSocket>>>,
    /// How often the socket was polled for packets.
    looks: AtomicU64,
    local_addr: SocketAddr,
    state: UdpSocketState,
    /// How many packets the system takes in one call. `state` forgets this after any route's error.
    batch_len_max: usize,
    /// The longest packet that is sent or received, in bytes.
    packet_len_max: usize,
    stats: SocketStats,
    /// Addresses to which the system refused to send, until they are reported. Locked for an insertion, never across an
    /// await.
    refused: Mutex<BTreeSet<SocketAddr>>,
    newly_refused: Notify,
    replies: Replies,
    /// Carries packets over TCP where UDP does not get through.
    tunnels: Tunnels,
    /// Whether the packets received last came over TCP.
    tcp_was_last: AtomicBool,
    /// How many sends have found the buffer full, and no spare.
    refills: AtomicU64,
    small: buffers::Small,
    /// The dropped packets and the delayed sends, as health has last seen them.
    shortage: Mutex<[buffers::Growing; 2]>,
    siblings: Siblings,
    /// The runtime that receives packets. It is known to have I/O, which that of a connection need not have.
    runtime: Mutex<Handle>,
    /// Set once a connection uses the socket, for its outbox.
    this: OnceLock<Weak<Self>>,
}

impl NodeSocket {
    /// Binds the socket. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// The system's error.
    pub(crate) fn bind(addr: SocketAddr) -> io::Result<Self> {
        let socket = super::binding::udp(addr)?;
        let state = UdpSocketState::new((&socket).into())?;
        let (small, siblings) = (buffers::ask_for(&socket, BUFFER_BYTES), Siblings::of(&socket)?);
        socket.set_nonblocking(true)?;
        let io = tokio::net::UdpSocket::from_std(socket)?;
        let local_addr = io.local_addr()?;
        let (io, stats) = (RwLock::new(Some(Arc::new(io))), SocketStats::default());
        Ok(Self {
            io,
            looks: AtomicU64::new(0),
            local_addr,
            batch_len_max: state.max_gso_segments(),
            state,
            packet_len_max: ETHERNET.into(),
            stats,
            refused: Mutex::default(),
            newly_refused: Notify::new(),
            replies: Replies::default(),
            tunnels: Tunnels::default(),
            tcp_was_last: AtomicBool::new(false),
            refills: AtomicU64::new(0),
            small,
            shortage: Mutex::default(),
            siblings,
            runtime: Mutex::new(Handle::current()),
            this: OnceLock::new(),
        })
    }

    /// Sets the longest packet, in bytes; 1,452 by default.
    #[must_use]
    pub(crate) fn with_packets_of(self, len_max: u16) -> Self {
        Self { packet_len_max: len_max.max(1).into(), ..self }
    }

    /// The counters.
    #[must_use]
    pub(crate) const fn stats(&self) -> &SocketStats {
        &self.stats
    }

    pub(super) const fn addr(&self) -> SocketAddr {
        self.local_addr
    }

    pub(super) fn runtime(&self) -> Handle {
        self.runtime.lock().clone()
    }

    /// Carries packets over TCP.
    pub(super) const fn tunnels(&self) -> &Tunnels {
        &self.tunnels
    }

    /// Packets that were dropped because the receive buffer was full.
    pub(super) fn packets_dropped(&self) -> u64 {
        let io = self.io.read().clone();
        io.map_or(0, |io| buffers::dropped(&socket2::SockRef::from(&*io), self.local_addr))
    }

    pub(super) fn buffer_shortage(&self) -> BufferShortage {
        let dropped = if self.small.receive { self.packets_dropped() } else { 0 };
        let delayed = if self.small.send { self.refills.load(Ordering::Relaxed) } else { 0 };
        let ([of_dropped, of_delayed], now) = (&mut *self.shortage.lock(), tokio::time::Instant::now());
        BufferShortage { dropped: of_dropped.shown(dropped, now), delayed: of_delayed.shown(delayed, now) }
    }

    /// Sends on the socket that all connections share, or on its spare. A busy connection waits for room instead, because
    /// it could flood the interface.
    fn send_shared(&self, io: &tokio::net::UdpSocket, transmit: &Transmit<'_>) -> io::Result<()> {
        match batches::send(&self.state, &io.into(), transmit) {
            Err(e) if e.kind() == io::ErrorKind::WouldBlock && !outbox::is_busy() => {
                self.siblings.send_on_spare(&io.into(), |spare| batches::send(&self.state, &spare, transmit))
            }
            other => other,
        }
    }

    fn note_unsent(&self, to: SocketAddr, error: &io::Error) {
        self.stats.send_errors.fetch_add(1, Ordering::Relaxed);
        if is_refusal(error) {
            self.note_refused(to);
        }
        tracing::debug!(%to, %error, "packet not sent");
    }

    /// Starts to watch whether any packet comes from an address.
    pub(super) fn expect(&self, addr: SocketAddr) -> Reply {
        self.replies.expect(addr)
    }

    /// Sends the shortest path question. [`expect`](Self::expect) tells of the answer.
    pub(super) fn ask(&self, addr: SocketAddr) {
        let destination = tunnels::as_known_by(self.local_addr, addr);
        if let Some(io) = &*self.io.read() {
            question::send(destination, |transmit| self.send_shared(io, transmit));
        }
    }

    /// Inspects received packets before QUIC does.
    fn note_received(&self, io: &tokio::net::UdpSocket, bufs: &[IoSliceMut<'_>], meta: &mut [RecvMeta]) {
        for (buf, meta) in bufs.iter().zip(meta) {
            self.replies.note(meta.addr, &buf[..meta.len]);
            if self.tunnels.is_impostor(meta.addr) {
                meta.len = 0;
            }
            question::intercept(buf, meta, |transmit| self.send_shared(io, transmit));
        }
    }

    /// From now on, the current runtime reports when there are packets to receive.
    ///
    /// # Errors
    /// The system's error. Nothing has changed then.
    pub(super) fn receive_here(&self) -> io::Result<()> {
        let mut io = self.io.write();
        if let Some(current) = &mut *io {
            let socket = std::net::UdpSocket::from(socket2::SockRef::from(&**current).try_clone()?);
            *current = Arc::new(tokio::net::UdpSocket::from_std(socket)?);
            *self.runtime.lock() = Handle::current();
        }
        Ok(())
    }

    /// Whether packets are waiting although the socket has not been polled since the last call. `seen` keeps state
    /// between calls.
    pub(super) fn is_neglected(&self, seen: &mut u64) -> bool {
        let looks = self.looks.load(Ordering::Relaxed);
        let looked = std::mem::replace(seen, looks) != looks;
        // Not `peek`: on Windows it fails if the packet is longer than the buffer.
        let peek = |io: &Arc<tokio::net::UdpSocket>| socket2::SockRef::from(&**io).peek_sender().is_ok();
        !looked && (self.tunnels.has_arrived() || self.io.read().as_ref().is_some_and(peek))
    }

    /// Closes the socket and frees its port.
    pub(crate) fn release(&self) {
        self.siblings.release();
        *self.io.write() = None;
    }

    /// The next address to which the system refused to send.
    pub(super) async fn refused(&self) -> SocketAddr {
        loop {
            let mut newly = std::pin::pin!(self.newly_refused.notified());
            newly.as_mut().enable();
            if let Some(addr) = self.refused.lock().pop_first() {
                return addr;
            }
            newly.await;
        }
    }

    fn note_refused(&self, addr: SocketAddr) {
        // A dual-stack socket has IPv4 addresses in mapped form; the rest of the program does not.
        let addr = SocketAddr::new(addr.ip().to_canonical(), addr.port());
        let mut refused = self.refused.lock();
        if refused.len() < REFUSED_MAX {
            refused.insert(addr);
        } else if !refused.contains(&addr) {
            self.stats.refusals_dropped.fetch_add(1, Ordering::Relaxed);
        }
        drop(refused);
        self.newly_refused.notify_waiters();
    }
}

impl NodeSocket {
    fn poll_udp(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let guard = self.io.read();
        let Some(io) = &*guard else { return Poll::Pending };
        if HELPS.get() {
            // The runtime responsible has not noticed these packets.
            return match self.state.recv((&**io).into(), bufs, meta) {
                Ok(count) => {
                    self.note_received(io, bufs, &mut meta[..count]);
                    Poll::Ready(Ok(count))
                }
                Err(_nothing_more) => Poll::Pending,
            };
        }
        loop {
            if ready!(io.poll_recv_ready(cx)).is_err() {
                // The runtime that reported packets has ended.
                drop(guard);
                return match self.receive_here() {
                    Ok(()) => self.poll_udp(cx, bufs, meta),
                    // Perhaps there is no free descriptor. The stand-in task sees that packets wait; an error would end
                    // every connection.
                    Err(error) => {
                        self.stats.recv_errors.fetch_add(1, Ordering::Relaxed);
                        tracing::warn!(%error, "the socket cannot be read on another runtime");
                        Poll::Pending
                    }
                };
            }
            match batches::receive(&self.state, io, bufs, meta) {
                Ok(count) => {
                    self.note_received(io, bufs, &mut meta[..count]);
                    return Poll::Ready(Ok(count));
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                Err(e) => {
                    self.stats.recv_errors.fetch_add(1, Ordering::Relaxed);
                    tracing::debug!(error = %e, "reading packets failed");
                }
            }
        }
    }

    /// Takes packets that came over TCP, if there are any.
    fn take_carried(&self, cx: &Context<'_>, bufs: &mut [IoSliceMut<'_>], meta: &mut [RecvMeta]) -> Option<usize> {
        let carried = self.tunnels.receive(cx, bufs, meta);
        self.tcp_was_last.store(carried > 0, Ordering::Relaxed);
        (carried > 0).then_some(carried)
    }
}

impl AsyncUdpSocket for NodeSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.this.get_or_init(|| Arc::downgrade(&self));
        Box::pin(WritablePoller { socket: self, waiting: None, moves: moves(), refills: 0 })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let guard = self.io.read();
        let Some(io) = &*guard else { return Ok(()) };
        if self.tunnels.send(transmit) {
            return Ok(());
        }
        if let Some(taken) = outbox::send(self, io, transmit) {
            return taken;
        }
        // Tried directly each time, because the runtime that reports free space may be blocked or have ended.
        match self.send_shared(io, transmit) {
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                self.refills.fetch_add(1, Ordering::Relaxed);
                // Makes the runtime report when there is space again.
                let full: io::Result<()> = io.try_io(Interest::WRITABLE, || Err(io::ErrorKind::WouldBlock.into()));
                full.and(Err(e))
            }
            Err(e) => {
                self.note_unsent(transmit.destination, &e);
                Ok(())
            }
            other => other,
        }
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        if !HELPS.get() {
            self.looks.fetch_add(1, Ordering::Relaxed);
        }
        // If packets wait on both, UDP and TCP take turns.
        if !self.tcp_was_last.load(Ordering::Relaxed)
            && let Some(carried) = self.take_carried(cx, bufs, meta)
        {
            return Poll::Ready(Ok(carried));
        }
        self.tcp_was_last.store(false, Ordering::Relaxed);
        match self.poll_udp(cx, bufs, meta) {
            Poll::Pending => {
                self.take_carried(cx, bufs, meta).map_or(Poll::Pending, |carried| Poll::Ready(Ok(carried)))
            }
            ready => ready,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.local_addr)
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }

    fn max_transmit_segments(&self) -> usize {
        self.batch_len_max
    }

    fn max_receive_segments(&self) -> usize {
        // quinn has a buffer for this many packets of full length, and the system never joins more bytes than that.
        self.state.gro_segments().min(usize::from(u16::MAX).div_ceil(self.packet_len_max))
    }
}

thread_local! {
    /// Whether this thread is doing another thread's work.
    static HELPS: Cell<bool> = const { Cell::new(false) };
}

/// Receives on this thread, whichever runtime is responsible.
pub(super) fn helping(help: impl FnOnce()) {
    HELPS.set(true);
    help();
    HELPS.set(false);
}

/// Whether an error is a problem of the path. A packet that is too long is not (quinn finds the path's limit with such
/// packets), nor is a full buffer.
fn is_refusal(error: &io::Error) -> bool {
    use io::ErrorKind::{
        AddrNotAvailable, ConnectionRefused, HostUnreachable, NetworkDown, NetworkUnreachable, PermissionDenied,
    };
    matches!(
        error.kind(),
        AddrNotAvailable | ConnectionRefused | HostUnreachable | NetworkDown | NetworkUnreachable | PermissionDenied
    )
}

#[cfg(test)]
mod tests;
