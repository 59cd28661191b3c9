//! Implements [`Connection`] for quinn's connections.

mod backlog;
pub(super) mod carrier;
mod client_memory;
mod credit;
mod halves;
mod joining;
mod stream_errors;
mod transfer;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_identity::internal::{Shown, TlsRole, encode_chain};
use cluster_identity::{CertificateStanding, Fingerprint, Identity, Role};
use cluster_types::internal::sync::Mutex;
use quinn::crypto::rustls::HandshakeData;
use quinn::{Incoming, SendDatagramError, ServerConfig, VarInt};
use rustls::pki_types::CertificateDer;

use super::config::{QuicConfig, uni_streams};
use super::connection_ids::Announced;
use super::detour::Detour;
use super::fault::connection_error;
use super::socket::tunnels::{Tunnels, as_known_by};
use super::tasks::Mover;
use super::tls::{Alpn, Judge};
use super::{packet_len, window};
use crate::spawn::Spawner;
use crate::transport::{
    BiStream, CertificateFault, CloseCode, ConnectError, Connection, ConnectionError, LinkClass, PathStats, RecvHalf,
    SendHalf, Side, Way,
};
use backlog::{Backlog, Needs};
use carrier::{Carrier, Carriers};
use client_memory::Clients;
use credit::Credit;
use halves::{Crowd, QuicRecv, QuicSend};
use transfer::Transfer;

/// State shared by a transport and its connections.
#[derive(Debug)]
pub(super) struct Common {
    pub(super) config: QuicConfig,
    /// Datagrams dropped by its connections.
    pub(super) dropped: AtomicU64,
    /// Dials so far.
    pub(super) dials: AtomicU64,
    pub(super) judge: Judge,
    /// Carries packets over TCP; `None` if the socket is not ours.
    pub(super) tunnels: Option<Tunnels>,
    /// The live inbound connections that have presented a certificate, if packets may come over TCP. Locked for one
    /// read or write.
    pub(super) served: Mutex<BTreeMap<usize, quinn::Connection>>,
    pub(super) clients: Arc<Clients>,
    pub(super) carriers: Arc<Carriers>,
}

/// How long a peer that came over TCP has to make a usable connection, and how often this is checked.
const USE_EVERY: Duration = Duration::from_secs(10);

impl Common {
    /// The real address of a peer, over UDP or TCP.
    pub(super) fn real(&self, addr: SocketAddr) -> SocketAddr {
        // On a dual-stack socket, an IPv4 peer has a mapped address.
        let addr = SocketAddr::new(addr.ip().to_canonical(), addr.port());
        self.tunnels.as_ref().map_or(addr, |tunnels| tunnels.real(addr))
    }

    /// The MTU of the route to a peer, if this side's socket is the system's.
    pub(super) fn route_mtu(&self, own: SocketAddr, peer: SocketAddr) -> Option<u32> {
        self.tunnels.as_ref().and_then(|_| packet_len::route_mtu(own, as_known_by(own, peer)))
    }

    /// The configuration of an inbound connection.
    pub(super) fn accepting(&self, server: &ServerConfig, own: SocketAddr, incoming: &Incoming) -> Arc<ServerConfig> {
        let announced = Announced::by(&incoming.orig_dst_cid());
        let peer = (announced == Announced::Data).then(|| self.real(incoming.remote_address()));
        self.config.accepting(server, announced, peer.and_then(|peer| self.route_mtu(own, peer)))
    }

    /// Waits until no connection uses this address, which stands for a peer that came over TCP.
    pub(super) async fn wait_unused(&self, addr: SocketAddr) {
        loop {
            tokio::time::sleep(USE_EVERY).await;
            if !self.served.lock().values().any(|connection| connection.remote_address() == addr) {
                return;
            }
        }
    }
}

#[derive(Debug)]
pub(super) struct QuicConnection {
    connection: quinn::Connection,
    fingerprint: Fingerprint,
    /// The certificates of both sides.
    shown: Shown,
    /// The code with which this side closed the connection; quinn does not keep it.
    closed_with: OnceLock<CloseCode>,
    common: Arc<Common>,
    /// quinn's task for this connection.
    task: Option<Mover>,
    crowd: Crowd,
    /// `None` between members that have no credit of our own.
    backlog: Option<Arc<Backlog>>,
    /// The extra endpoint, if the connection uses a port of its own.
    detour: Option<Arc<Detour>>,
}

/// quinn's connection after the handshake, and its task.
pub(super) type Connected = (quinn::Connection, Option<Mover>);

impl QuicConnection {
    /// A connection that this side dialled.
    pub(super) fn dialled(connected: Connected, addr: SocketAddr, common: Arc<Common>) -> Result<Self, ConnectError> {
        let mut dialled = Self::new(connected, addr, common)?;
        dialled.start_backlog(dialled.speaks(Alpn::of(&dialled.common.judge.trust.own().role).with_credit), Some(addr));
        Ok(dialled)
    }

    fn speaks(&self, protocol: &[u8]) -> bool {
        let data = self.connection.handshake_data().and_then(|any| any.downcast::<HandshakeData>().ok());
        data.is_some_and(|data| data.protocol.as_deref() == Some(protocol))
    }

    fn start_backlog(&mut self, has_credit: bool, dialled: Option<SocketAddr>) {
        let client = self.is_of_client().then(|| (self.shown.identity().uri(), &self.common.clients));
        let stream_window = self.common.config.stream_window.into();
        let is_between_members = client.is_none() && matches!(self.common.judge.trust.own().role, Role::Node(_));
        let carriers = &self.common.carriers;
        let needs = Needs { has_credit, client, is_between_members, stream_window, carriers, dialled };
        self.backlog = self.task.as_ref().and_then(|task| Backlog::start(&self.connection, task, needs));
    }

    fn is_of_client(&self) -> bool {
        matches!(self.shown.identity().role, Role::Client(_))
    }

    fn credit(&self) -> Option<&Credit> {
        self.backlog.as_ref()?.credit.as_ref()
    }

    fn carrier(&self) -> Option<&Carrier> {
        self.backlog.as_ref()?.carrier.as_deref()
    }

    fn send_half(&self, stream: quinn::SendStream) -> Box<dyn SendHalf> {
        Box::new(QuicSend::new(stream, &self.crowd, self.backlog.as_ref()))
    }

    fn recv_half(&self, stream: quinn::RecvStream) -> Box<dyn RecvHalf> {
        Box::new(QuicRecv::new(stream, &self.crowd, self.backlog.as_ref()))
    }

    /// Sets the extra endpoint that the connection uses, if any.
    pub(super) fn by(mut self, detour: Option<Arc<Detour>>) -> Self {
        self.detour = detour;
        self
    }

    /// An inbound connection. Its ALPN protocol must match the peer's role.
    pub(super) fn accepted(connected: Connected, addr: SocketAddr, common: Arc<Common>) -> Result<Self, ConnectError> {
        let mut accepted = Self::new(connected, addr, common)?;
        let alpn = Alpn::of(&accepted.shown.identity().role);
        let has_credit = accepted.speaks(alpn.with_credit);
        if has_credit || accepted.speaks(alpn.plain) {
            accepted.start_backlog(has_credit, None);
            if accepted.common.tunnels.is_some() {
                let connection = accepted.connection.clone();
                accepted.common.served.lock().insert(connection.stable_id(), connection);
            }
            return Ok(accepted);
        }
        let detail =
            format!("{} connected with a protocol that is not allowed for its role", accepted.shown.identity());
        accepted.close(CloseCode::PROTOCOL);
        Err(ConnectError::Handshake { addr, source: ConnectionError::Incompatible { detail } })
    }

    /// Reads the peer's identity, which the verifier has already accepted.
    fn new((connection, task): Connected, addr: SocketAddr, common: Arc<Common>) -> Result<Self, ConnectError> {
        let refuse = |detail: String| ConnectError::Handshake {
            addr,
            source: ConnectionError::Certificate { side: Side::Here, fault: CertificateFault::WrongIdentity, detail },
        };
        let chain = chain_of(&connection).ok_or_else(|| refuse("no certificate was shown".into()))?;
        let certificate = chain.first().ok_or_else(|| refuse("the chain is empty".into()))?;
        let trust = &common.judge.trust;
        let identity = trust.current().identify(trust.own(), certificate).map_err(|e| refuse(e.to_string()))?;
        let fingerprint = Fingerprint::of(certificate);
        let shows = if connection.side().is_client() { TlsRole::Server } else { TlsRole::Client };
        let shown = common.judge.shown(shows, identity, chain);
        let crowd = Crowd::new(task.clone());
        let closed_with = OnceLock::new();
        Ok(Self { connection, fingerprint, shown, closed_with, common, task, crowd, backlog: None, detour: None })
    }

    fn note_dropped(&self, datagrams: u64) {
        self.common.dropped.fetch_add(datagrams, Ordering::Relaxed);
    }

    fn error(&self, error: quinn::ConnectionError) -> ConnectionError {
        match (connection_error(error), self.closed_with.get()) {
            (ConnectionError::ClosedHere { .. }, Some(code)) => ConnectionError::ClosedHere { code: *code },
            (other, _) => other,
        }
    }
}

impl Drop for QuicConnection {
    fn drop(&mut self) {
        if self.common.tunnels.is_some() {
            let last = self.common.served.lock().remove(&self.connection.stable_id());
            drop(last);
        }
    }
}

/// The certificates that the peer presented in the handshake.
fn chain_of(connection: &quinn::Connection) -> Option<Vec<CertificateDer<'static>>> {
    connection.peer_identity().and_then(|any| any.downcast().ok()).map(|chain| *chain)
}

#[async_trait]
impl Connection for QuicConnection {
    fn remote_identity(&self) -> &Identity {
        self.shown.identity()
    }

    fn remote_fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    fn remote_certificate(&self) -> Vec<u8> {
        encode_chain(self.shown.chain())
    }

    fn secret(&self, label: &str) -> Option<[u8; 32]> {
        let mut secret = [0; 32];
        self.connection.export_keying_material(&mut secret, label.as_bytes(), &[]).ok().map(|()| secret)
    }

    fn standing(&self) -> CertificateStanding {
        self.common.judge.standing(&self.shown)
    }

    fn remote_addr(&self) -> SocketAddr {
        self.common.real(self.connection.remote_address())
    }

    fn stream_window(&self) -> usize {
        self.common.config.stream_window as usize
    }

    fn shares_credit(&self) -> bool {
        self.credit().is_some_and(Credit::is_shared)
    }

    async fn aborted_streams(&self) -> u64 {
        match &self.backlog {
            Some(backlog) => backlog.aborted.next().await,
            None => std::future::pending().await,
        }
    }

    fn rtt(&self) -> Duration {
        self.connection.rtt()
    }

    fn bytes(&self) -> (u64, u64) {
        let stats = self.connection.stats();
        let (sent, received) = self.carrier().map(Carrier::bytes).unwrap_or_default();
        (stats.udp_tx.bytes + sent, stats.udp_rx.bytes + received)
    }

    fn path(&self) -> Option<PathStats> {
        let path = self.connection.stats().path;
        let counts = [path.sent_packets, path.lost_packets, path.congestion_events];
        let has_carrier = self.carrier().is_some_and(Carrier::is_open);
        let carried = self.carrier().map_or(0, |carrier| carrier.bytes().0);
        Some(PathStats { has_carrier, carried, ..PathStats::new(path.cwnd, path.current_mtu, counts) })
    }

    async fn open_bi(&self) -> Result<BiStream, ConnectionError> {
        let (send, recv) = self.connection.open_bi().await.map_err(|e| self.error(e))?;
        Ok((self.send_half(send), self.recv_half(recv)))
    }

    async fn accept_bi(&self) -> Result<BiStream, ConnectionError> {
        let (send, recv) = self.connection.accept_bi().await.map_err(|e| self.error(e))?;
        Ok((self.send_half(send), self.recv_half(recv)))
    }

    async fn open_uni(&self) -> Result<Box<dyn SendHalf>, ConnectionError> {
        let send = self.connection.open_uni().await.map_err(|e| self.error(e))?;
        Ok(self.send_half(send))
    }

    async fn accept_uni(&self) -> Result<Box<dyn RecvHalf>, ConnectionError> {
        if let Some(credit) = self.credit() {
            credit.wait_for_peers_stream().await;
        }
        let recv = self.connection.accept_uni().await.map_err(|e| self.error(e))?;
        Ok(self.recv_half(recv))
    }

    fn send_datagram(&self, bytes: Bytes) -> Result<(), ConnectionError> {
        // quinn makes room by dropping the oldest datagrams, and does not report it.
        let crowded = bytes.len() > self.connection.datagram_send_buffer_space();
        match self.connection.send_datagram(bytes) {
            Ok(()) => self.note_dropped(u64::from(crowded)),
            Err(SendDatagramError::ConnectionLost(e)) => return Err(self.error(e)),
            Err(dropped) => {
                tracing::debug!(peer = %self.shown.identity(), reason = %dropped, "datagram dropped");
                self.note_dropped(1);
            }
        }
        Ok(())
    }

    async fn read_datagram(&self) -> Result<Bytes, ConnectionError> {
        self.connection.read_datagram().await.map_err(|e| self.error(e))
    }

    fn datagram_len_max(&self) -> usize {
        self.connection.max_datagram_size().unwrap_or(0)
    }

    fn set_stream_limit(&self, limit: u32) {
        if let Some(carrier) = self.carrier() {
            carrier.note_stream_limit(limit);
        }
        self.connection.set_max_concurrent_bi_streams(VarInt::from_u32(limit));
        let for_credit = u32::from(self.credit().is_some());
        self.connection.set_max_concurrent_uni_streams(VarInt::from_u32(uni_streams(limit) + for_credit));
        // There may be many clients, so the memory that one can fill by not acknowledging does not grow.
        if !self.is_of_client() {
            self.connection.set_send_window(self.common.config.send_window(limit));
        }
    }

    fn set_class(&self, class: LinkClass) {
        if class != LinkClass::Control {
            super::observed::inner_of(&self.connection).into_iter().for_each(window::lift);
        }
        if class == LinkClass::Bulk {
            let bounds = self.common.config.bulk_send_windows();
            self.crowd.carry(|| Transfer::start(&self.connection, bounds, self.carrier().is_some()));
        }
        // A client's window is the same in every class, and only its backlog changes it.
        if self.is_of_client() {
            return;
        }
        let config = &self.common.config;
        let class_of_window = match &self.backlog {
            Some(backlog) if class == LinkClass::Bulk => {
                backlog.carry_transfer(config.stripe_window().into());
                LinkClass::Data
            }
            _ => class,
        };
        self.connection.set_receive_window(config.link_window(class_of_window, false));
    }

    fn way(&self) -> Way {
        let over_tcp = || self.common.tunnels.as_ref().is_some_and(|all| all.carry(self.connection.remote_address()));
        match &self.detour {
            Some(_) => Way::OtherPort,
            None if over_tcp() => Way::Tcp,
            None => Way::Usual,
        }
    }

    fn run_on(&self, there: Arc<dyn Spawner>) {
        if let Some(carrier) = self.carrier() {
            carrier.run_on(&there);
        }
        self.detour.iter().for_each(|detour| detour.receiver.move_to(&there));
        self.task.iter().for_each(|task| task.move_to(Arc::clone(&there)));
    }

    fn close(&self, code: CloseCode) {
        // The first code counts, as in quinn.
        let _ = self.closed_with.set(code);
        super::observed::note_closing(&self.connection);
        self.connection.close(VarInt::from_u32(code.0), b"");
    }

    async fn closed(&self) -> ConnectionError {
        let error = self.connection.closed().await;
        self.error(error)
    }
}
