//! A transport that records the packets of membership that a node reads, and changes nothing.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_pool::identity::{CertificateStanding, Fingerprint, Identity, ReloadError, Revocations, Role};
use cluster_pool::transport::{
    BiStream, CloseCode, ConnectError, Connection, ConnectionError, Incoming, LinkClass, PathStats, RecvHalf, SendHalf,
    Silence, TransportDrops, Way,
};
use cluster_pool::{Credentials, Spawner, Transport};
use cluster_types::internal::envelope::{HEADER_LEN, parse_header};
use cluster_types::internal::sync::Mutex;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::Instant as Moment;

use crate::naming::{Packet, index_of};

/// Leases, admissions, member keys, announcements and reports of an unreachable address use control links too, but are no signs of
/// life. `docs/dev/wire.md` has their kinds.
fn is_of_membership(envelope: &[u8]) -> bool {
    let is_of_others = |header| matches!(parse_header(header, usize::MAX), Ok((47..=54 | 64, _)));
    envelope.first_chunk().is_some_and(|header| !is_of_others(*header))
}

/// The packets that the nodes of a world have read, in order.
pub(crate) type Packets = Arc<Mutex<Vec<Packet>>>;

/// Where one node records what it reads.
#[derive(Debug, Clone)]
pub(crate) struct Tap {
    pub(crate) packets: Packets,
    pub(crate) origin: Moment,
    pub(crate) node: usize,
}

impl Tap {
    pub(crate) fn on(self, under: Arc<dyn Transport>) -> Arc<dyn Transport> {
        Arc::new(TappedTransport { under, tap: self })
    }

    fn on_connection(&self, under: Arc<dyn Connection>, is_control: bool) -> Arc<dyn Connection> {
        let Role::Node(name) = &under.remote_identity().role else { return under };
        let Some(peer) = index_of(name) else { return under };
        Arc::new(Tapped { under, tap: self.clone(), peer, is_control: AtomicBool::new(is_control) })
    }

    fn record(&self, from: usize) {
        let packet = Packet::new(self.origin.elapsed(), from, self.node);
        self.packets.lock().push(packet);
    }
}

#[derive(Debug)]
struct TappedTransport {
    under: Arc<dyn Transport>,
    tap: Tap,
}

#[async_trait]
impl Transport for TappedTransport {
    async fn connect(&self, addr: SocketAddr, class: LinkClass) -> Result<Arc<dyn Connection>, ConnectError> {
        Ok(self.tap.on_connection(self.under.connect(addr, class).await?, class == LinkClass::Control))
    }

    async fn accept(&self) -> Option<Incoming> {
        let (incoming, tap) = (self.under.accept().await?, self.tap.clone());
        let handshake = incoming.handshake;
        let handshake = Box::pin(async move { Ok(tap.on_connection(handshake.await?, false)) });
        Some(Incoming { handshake, ..incoming })
    }

    fn local_addr(&self) -> SocketAddr {
        self.under.local_addr()
    }

    fn close(&self, code: CloseCode) {
        self.under.close(code);
    }

    async fn wait_idle(&self) {
        self.under.wait_idle().await;
    }

    async fn send_refused(&self) -> SocketAddr {
        self.under.send_refused().await
    }

    async fn why_silent(&self, addr: SocketAddr) -> Option<Silence> {
        self.under.why_silent(addr).await
    }

    async fn is_anybody_at(&self, addr: SocketAddr) -> bool {
        self.under.is_anybody_at(addr).await
    }

    async fn connect_anew(&self, addr: SocketAddr) -> Result<Arc<dyn Connection>, ConnectError> {
        self.under.connect_anew(addr).await
    }

    fn reload(&self, credentials: &Credentials) -> Result<(), ReloadError> {
        self.under.reload(credentials)
    }

    fn revoke(&self, revoked: Arc<Revocations>) {
        self.under.revoke(revoked);
    }

    fn drops(&self) -> TransportDrops {
        self.under.drops()
    }

    fn receive_on(&self, there: Arc<dyn Spawner>) {
        self.under.receive_on(there);
    }

    async fn stand_in(&self) {
        self.under.stand_in().await;
    }

    fn links(&self) -> Option<Arc<dyn Spawner>> {
        self.under.links()
    }

    fn release(&self) {
        self.under.release();
    }
}

#[derive(Debug)]
struct Tapped {
    under: Arc<dyn Connection>,
    tap: Tap,
    peer: usize,
    is_control: AtomicBool,
}

impl Tapped {
    fn on_stream(&self, (send, under): BiStream) -> BiStream {
        if !self.is_control.load(Ordering::Relaxed) {
            return (send, under);
        }
        (send, Box::new(TappedRecv { under, tap: self.tap.clone(), peer: self.peer, header: Vec::new() }))
    }
}

#[async_trait]
impl Connection for Tapped {
    async fn open_bi(&self) -> Result<BiStream, ConnectionError> {
        Ok(self.on_stream(self.under.open_bi().await?))
    }

    async fn accept_bi(&self) -> Result<BiStream, ConnectionError> {
        Ok(self.on_stream(self.under.accept_bi().await?))
    }

    async fn read_datagram(&self) -> Result<Bytes, ConnectionError> {
        let bytes = self.under.read_datagram().await?;
        if self.is_control.load(Ordering::Relaxed) && is_of_membership(&bytes) {
            self.tap.record(self.peer);
        }
        Ok(bytes)
    }

    /// The accepting side learns the class from the hello that it has just read.
    fn set_class(&self, class: LinkClass) {
        if class == LinkClass::Control {
            self.is_control.store(true, Ordering::Relaxed);
            self.tap.record(self.peer);
        }
        self.under.set_class(class);
    }

    fn remote_identity(&self) -> &Identity {
        self.under.remote_identity()
    }

    fn remote_fingerprint(&self) -> Fingerprint {
        self.under.remote_fingerprint()
    }

    fn remote_certificate(&self) -> Vec<u8> {
        self.under.remote_certificate()
    }

    fn secret(&self, label: &str) -> Option<[u8; 32]> {
        self.under.secret(label)
    }

    fn standing(&self) -> CertificateStanding {
        self.under.standing()
    }

    fn remote_addr(&self) -> SocketAddr {
        self.under.remote_addr()
    }

    fn stream_window(&self) -> usize {
        self.under.stream_window()
    }

    fn shares_credit(&self) -> bool {
        self.under.shares_credit()
    }

    async fn aborted_streams(&self) -> u64 {
        self.under.aborted_streams().await
    }

    fn rtt(&self) -> Duration {
        self.under.rtt()
    }

    fn bytes(&self) -> (u64, u64) {
        self.under.bytes()
    }

    fn path(&self) -> Option<PathStats> {
        self.under.path()
    }

    fn way(&self) -> Way {
        self.under.way()
    }

    async fn open_uni(&self) -> Result<Box<dyn SendHalf>, ConnectionError> {
        self.under.open_uni().await
    }

    async fn accept_uni(&self) -> Result<Box<dyn RecvHalf>, ConnectionError> {
        self.under.accept_uni().await
    }

    fn send_datagram(&self, bytes: Bytes) -> Result<(), ConnectionError> {
        self.under.send_datagram(bytes)
    }

    fn datagram_len_max(&self) -> usize {
        self.under.datagram_len_max()
    }

    fn set_stream_limit(&self, limit: u32) {
        self.under.set_stream_limit(limit);
    }

    fn run_on(&self, there: Arc<dyn Spawner>) {
        self.under.run_on(there);
    }

    fn close(&self, code: CloseCode) {
        self.under.close(code);
    }

    async fn closed(&self) -> ConnectionError {
        self.under.closed().await
    }
}

struct TappedRecv {
    under: Box<dyn RecvHalf>,
    tap: Tap,
    peer: usize,
    /// That of the first frame, as far as it has been read.
    header: Vec<u8>,
}

impl TappedRecv {
    fn note_read(&mut self, bytes: &[u8]) {
        self.header.extend(bytes.iter().take(HEADER_LEN - self.header.len()));
        if is_of_membership(&self.header) {
            self.tap.record(self.peer);
        }
    }
}

impl AsyncRead for TappedRecv {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut *self.under).poll_read(cx, buf))?;
        if buf.filled().len() > before {
            self.note_read(&buf.filled()[before..]);
        }
        Poll::Ready(Ok(()))
    }
}

impl RecvHalf for TappedRecv {
    fn stop(&mut self, code: CloseCode) {
        self.under.stop(code);
    }

    fn allow_abort(&mut self) {
        self.under.allow_abort();
    }
}
