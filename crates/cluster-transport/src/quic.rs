//! QUIC: the production transport, based on quinn and rustls. One UDP socket serves outgoing and incoming connections.

mod binding;
mod config;
mod connection;
mod connection_ids;
mod descriptors;
mod detour;
mod dialling;
mod fault;
mod headroom;
mod inquiry;
mod moves;
mod observed;
mod offload;
mod packet_len;
mod question;
mod receiver;
pub(crate) mod socket;
pub(crate) mod streams;
mod tasks;
mod threads;
mod tls;
mod trace;
mod window;

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use cluster_identity::internal::CredentialsInternals;
use cluster_identity::{Credentials, ReloadError, Revocations};
use cluster_types::internal::sync::Mutex;
use quinn::{AsyncUdpSocket, Endpoint, Runtime, VarInt};

pub use config::{Congestion, OverTcp, QuicConfig, UnixTime};
pub use connection::carrier::{CarrierNetwork, CarrierSocket, check_record};
pub use socket::BufferShortage;
pub(crate) use socket::NodeSocket;
pub use socket::SocketStats;
pub use socket::tunnels::carrying::check_tunnel;

use crate::spawn::Spawner;
use crate::transport::{
    CloseCode, ConnectError, Connection, Incoming, LinkClass, Silence, Transport, TransportDrops, Way,
};
use connection::carrier::{self, Carriers, Tcp};
use connection::{Common, QuicConnection};
use detour::Detours;
use dialling::first_answered;
use receiver::Receiver;
use socket::GivenSocket;
use socket::tunnels::{self, Tunnels};
use tasks::Mover;
use threads::Threads;

/// Why a transport could not be set up.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BindError {
    /// The address cannot be bound.
    #[error("{addr} cannot be bound{}", bind_hint(.source.kind()))]
    Socket {
        /// The address asked for.
        addr: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// The threads for links with user data cannot be started.
    #[error("the threads of `[links] threads` cannot be started")]
    Threads {
        /// The system's error.
        source: io::Error,
    },
    /// The credentials cannot be used for TLS.
    #[error("the credentials cannot be used: {reason}")]
    Tls {
        /// The TLS library's error message.
        reason: String,
    },
}

const fn bind_hint(kind: io::ErrorKind) -> &'static str {
    match kind {
        io::ErrorKind::AddrInUse => {
            " (another process holds the port: stop it, or choose another; port 0 picks a free one)"
        }
        io::ErrorKind::AddrNotAvailable => " (no interface of this machine has that address)",
        io::ErrorKind::PermissionDenied => " (this user may not bind it: ports below 1024 need a privilege)",
        _ => "",
    }
}

/// A QUIC endpoint. The [crate's page](crate) has an example.
#[derive(Debug)]
pub struct QuicTransport {
    endpoint: Endpoint,
    common: Arc<Common>,
    tls: tls::Tls,
    tasks: Arc<tasks::Tasks>,
    local_addr: SocketAddr,
    /// Receives packets from a socket that this transport has bound. `None` over another socket, as in the simulated
    /// world.
    receiver: Option<Receiver>,
    /// That other socket.
    given: Option<Arc<GivenSocket>>,
    /// The threads for links with user data, if they have their own.
    threads: Option<Threads>,
    accepting: Arc<quinn::ServerConfig>,
    detours: Detours,
}

/// How often `stand_in` checks whether packets are waiting unreceived: normally, after that has happened, and while it
/// lasts. These checks are most of what a node with idle data links does.
const CHECK_INTERVAL: Duration = Duration::from_millis(150);
const RECHECK_INTERVAL: Duration = Duration::from_millis(50);
const HELP_INTERVAL: Duration = Duration::from_millis(2);

/// After this many checks without waiting packets the normal interval applies again: ten seconds.
const RECHECKS: u32 = 200;

impl QuicTransport {
    /// Binds a UDP socket; port 0 picks a free one. Must be called within a tokio runtime, whose thread then handles
    /// all packets of the endpoint.
    ///
    /// # Errors
    /// The address cannot be bound, or the credentials cannot be used.
    pub fn bind(addr: SocketAddr, config: QuicConfig, credentials: &Credentials) -> Result<Self, BindError> {
        let socket = Arc::new(
            NodeSocket::bind(addr)
                .map_err(|source| BindError::Socket { addr, source })?
                .with_packets_of(config.mtu_max),
        );
        let threads = (config.threads > 0).then(|| Threads::start(config.threads.min(config::THREADS_MAX))).transpose();
        let threads = threads.map_err(|source| BindError::Threads { source })?;
        let runtime = Arc::new(tasks::At::current());
        let tunnels = Some(socket.tunnels().clone());
        let (transport, task) = Self::assemble(Arc::clone(&socket) as _, tunnels, runtime, config, credentials)?;
        transport.dial_carriers_over(Arc::new(Tcp(Arc::clone(&socket))));
        Ok(Self { receiver: Some(Receiver { socket, task }), threads, ..transport })
    }

    /// Uses the given socket and runtime, which is how the simulated network replaces the real one.
    ///
    /// The transport opens no other port and no TCP connection. It sends and answers the short packets with which nodes
    /// look for a failed member over that socket.
    ///
    /// # Errors
    /// The credentials cannot be used, or the socket has no address.
    pub fn over(
        socket: Arc<dyn AsyncUdpSocket>,
        runtime: Arc<dyn Runtime>,
        config: QuicConfig,
        credentials: &Credentials,
    ) -> Result<Self, BindError> {
        let config = QuicConfig { mtu_max: packet_len::without_routes(config.mtu_max), ..config };
        let socket = Arc::new(GivenSocket::new(socket));
        let (transport, _task) = Self::assemble(Arc::clone(&socket) as _, None, runtime, config, credentials)?;
        Ok(Self { given: Some(socket), ..transport })
    }

    /// Also returns the task that receives packets.
    fn assemble(
        socket: Arc<dyn AsyncUdpSocket>,
        tunnels: Option<Tunnels>,
        runtime: Arc<dyn Runtime>,
        config: QuicConfig,
        credentials: &Credentials,
    ) -> Result<(Self, Option<Mover>), BindError> {
        // The caller may not have checked the settings, and an overflow in quinn's timers aborts the process.
        let config = QuicConfig { initial_rtt: config.initial_rtt.min(config::INITIAL_RTT_MAX), ..config };
        let unspecified = SocketAddr::from(([0, 0, 0, 0], 0));
        let failed = |source| BindError::Socket { addr: unspecified, source };
        let tls = tls::Tls::new(credentials, config.unix_time.clone(), config.key_log)
            .map_err(|reason| BindError::Tls { reason })?;
        let local_addr = socket.local_addr().map_err(failed)?;
        let endpoint_config = config.endpoint(credentials.secret());
        let server = config.server(&tls, credentials.secret());
        let accepting = Arc::new(server.clone());
        let tasks = Arc::new(tasks::Tasks::on(runtime));
        let runtime = Arc::clone(&tasks) as _;
        let (endpoint, task) =
            Mover::of(|| Endpoint::new_with_abstract_socket(endpoint_config, Some(server), socket, runtime));
        let endpoint = endpoint.map_err(failed)?;
        let common = Arc::new(Common {
            config,
            dropped: AtomicU64::new(0),
            dials: AtomicU64::new(0),
            judge: tls.judge(),
            tunnels,
            served: Mutex::default(),
            clients: Arc::default(),
            carriers: Arc::new(Carriers::new(&tasks, credentials.provider())),
        });
        let transport = Self {
            endpoint,
            common,
            tls,
            tasks,
            local_addr,
            receiver: None,
            given: None,
            threads: None,
            accepting,
            detours: Detours::default(),
        };
        Ok((transport, task))
    }

    /// Errors on the socket so far, or `None` if the socket was passed in.
    #[must_use]
    pub fn socket_stats(&self) -> Option<&SocketStats> {
        self.receiver.as_ref().map(|receiver| receiver.socket.stats())
    }

    /// Says that a TCP listener with this transport's port number calls [`take_tcp`](Self::take_tcp). Members that dial
    /// this transport from now on may then send large traffic over TCP, which costs less CPU time.
    pub fn expect_tcp(&self) {
        self.common.carriers.note_listening();
    }

    /// Accepts a TCP connection that begins with `OVER_TCP_WORD`, which brings packets or a link's large traffic.
    /// Useful if a TCP listener has the same port number as this transport's UDP socket.
    pub fn take_tcp(&self, stream: std::net::TcpStream) {
        let Some(Receiver { socket, .. }) = &self.receiver else { return };
        if self.common.config.tcp == OverTcp::Never {
            return;
        }
        // A carrier's greeting is one write, whereas a tunnel sends only the word until that is answered.
        let mut first = [0xff; carrier::PREFIX.len()];
        if stream.set_nonblocking(true).and_then(|()| stream.peek(&mut first)).is_ok() && first == carrier::PREFIX {
            return match Tcp(Arc::clone(socket)).adopt(stream) {
                Ok(socket) => self.take_carrier(socket),
                Err(error) => tracing::debug!(%error, "a carrier was refused"),
            };
        }
        let (tunnels, own, common) = (socket.tunnels().clone(), self.local_addr, Arc::clone(&self.common));
        self.tasks.spawn(Box::pin(async move {
            let Ok((stream, from)) = tunnels::greet(stream).await else { return };
            let Some(mut tunnel) = tunnels.open_for(own, from) else {
                return tracing::warn!(%from, "too many peers are connecting over TCP: rejected one");
            };
            let addr = tunnel.addr();
            let ended = tokio::select! {
                biased;
                // No certificate is needed to connect, but one is needed to stay.
                () = common.wait_unused(addr) => Ok(()),
                ended = tunnel.run(stream) => ended,
            };
            tracing::debug!(%from, ?ended, "a peer's packets no longer arrive over TCP");
        }));
    }
}

#[async_trait]
impl Transport for QuicTransport {
    fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    async fn connect(&self, addr: SocketAddr, class: LinkClass) -> Result<Arc<dyn Connection>, ConnectError> {
        let to = (addr, class);
        let mut usual = pin!(self.dial(&self.endpoint, None, to));
        let Some(Receiver { socket, .. }) = &self.receiver else { return usual.await };
        if self.common.config.tcp == OverTcp::Always {
            return self.dial_over_tcp(socket, None, to).await;
        }
        let reply = socket.expect(addr);
        let head_start = if self.detours.is_known(addr) { Duration::ZERO } else { detour::HEAD_START };
        tokio::select! {
            biased;
            dialled = &mut usual => return dialled,
            () = tokio::time::sleep(head_start) => {}
        }
        if reply.has_come() {
            return usual.await;
        }
        let over_tcp = async {
            if self.common.config.tcp == OverTcp::Never {
                return Err(ConnectError::NoAnswer { addr });
            }
            tokio::time::sleep(detour::LATE).await;
            self.dial_over_tcp(socket, Some(&reply), to).await
        };
        let usual = async {
            let dialled = usual.await;
            if dialled.is_ok() {
                self.detours.forget(addr);
            }
            dialled
        };
        first_answered(usual, first_answered(self.dial_elsewhere(&reply, to), over_tcp)).await
    }

    async fn accept(&self) -> Option<Incoming> {
        let incoming = self.endpoint.accept().await?;
        let remote_addr = self.common.real(incoming.remote_address());
        let may_ask = incoming.may_retry() && !incoming.remote_address_validated();
        // Shared by the three ways to proceed. The first one used takes it.
        let shared = Arc::new(Mutex::new(Some(incoming)));
        let take = |shared: &Mutex<Option<quinn::Incoming>>| shared.lock().take();
        let (to_refuse, to_ask) = (Arc::clone(&shared), Arc::clone(&shared));
        let (common, accepting, own) = (Arc::clone(&self.common), Arc::clone(&self.accepting), self.local_addr);
        let handshake = async move {
            let incoming = take(&shared).ok_or(ConnectError::ShuttingDown)?;
            let failed = |e| fault::connect_error(remote_addr, e);
            let config = common.accepting(&accepting, own, &incoming);
            let (connecting, task) = Mover::of(|| incoming.accept_with(config));
            let connection = (connecting.map_err(failed)?.await.map_err(failed)?, task);
            Ok(Arc::new(QuicConnection::accepted(connection, remote_addr, common)?) as Arc<dyn Connection>)
        };
        let refuse = move || {
            if let Some(incoming) = take(&to_refuse) {
                incoming.refuse();
            }
        };
        let ask = move || {
            if let Some(incoming) = take(&to_ask) {
                // Fails only if it was asked for before. Nothing is sent then, and the peer tries again.
                let _ = incoming.retry();
            }
        };
        let ask_for_proof = may_ask.then(|| Box::new(ask) as Box<dyn FnOnce() + Send>);
        Some(Incoming { remote_addr, handshake: Box::pin(handshake), refuse: Box::new(refuse), ask_for_proof })
    }

    fn close(&self, code: CloseCode) {
        self.endpoint.close(VarInt::from_u32(code.0), b"");
        self.detours.close(code);
    }

    async fn wait_idle(&self) {
        self.endpoint.wait_idle().await;
        self.detours.wait_idle().await;
    }

    async fn send_refused(&self) -> SocketAddr {
        match &self.receiver {
            Some(receiver) => receiver.socket.refused().await,
            None => std::future::pending().await,
        }
    }

    async fn why_silent(&self, addr: SocketAddr) -> Option<Silence> {
        // Only a transport with a socket of its own can use other means to ask.
        self.receiver.as_ref()?;
        inquiry::why_silent(self.local_addr.ip(), addr).await
    }

    async fn is_anybody_at(&self, addr: SocketAddr) -> bool {
        self.answering_way(addr).await.is_some()
    }

    async fn connect_anew(&self, addr: SocketAddr) -> Result<Arc<dyn Connection>, ConnectError> {
        match self.answering_way(addr).await.ok_or(ConnectError::NoAnswer { addr })? {
            Way::OtherPort => self.dial_from_new_port((addr, LinkClass::Control)).await,
            Way::Usual | Way::Tcp => self.connect(addr, LinkClass::Control).await,
        }
    }

    fn reload(&self, credentials: &Credentials) -> Result<(), ReloadError> {
        self.tls.trust.reload(credentials)
    }

    fn revoke(&self, revoked: Arc<Revocations>) {
        self.tls.trust.revoke(revoked);
    }

    fn drops(&self) -> TransportDrops {
        let refusals = self.socket_stats().map_or(0, SocketStats::refusals_dropped);
        let received = self.receiver.as_ref().map_or(0, |receiver| receiver.socket.packets_dropped());
        TransportDrops { datagrams: self.common.dropped.load(Ordering::Relaxed), refusals, received }
    }

    fn receive_on(&self, there: Arc<dyn Spawner>) {
        if let Some(receiver) = &self.receiver {
            receiver.move_to(&there);
        }
    }

    async fn stand_in(&self) {
        let Some(Receiver { socket, task: Some(task) }) = &self.receiver else {
            return std::future::pending().await;
        };
        let (mut seen, mut again) = (0, 0_u32);
        loop {
            tokio::time::sleep(if again > 0 { RECHECK_INTERVAL } else { CHECK_INTERVAL }).await;
            again = again.saturating_sub(1);
            while socket.is_neglected(&mut seen) {
                again = RECHECKS;
                socket::helping(|| task.help());
                tokio::time::sleep(HELP_INTERVAL).await;
            }
        }
    }

    fn links(&self) -> Option<Arc<dyn Spawner>> {
        self.threads.as_ref().map(|threads| Arc::clone(&threads.spawner))
    }

    fn release(&self) {
        self.threads.iter().for_each(Threads::end);
        let left = self.tasks.end();
        // One of them is the endpoint's own task.
        if left > 1 {
            tracing::debug!(left = left - 1, "connections that did not end by themselves were dropped");
        }
        if let Some(receiver) = &self.receiver {
            receiver.socket.release();
        }
        self.detours.release();
    }
}

/// What sibling crates need of [`QuicTransport`].
pub trait QuicInternals {
    /// For a node's health.
    #[must_use]
    fn buffer_shortage(&self) -> BufferShortage;

    /// Lets links dial their carriers over this network, unless TCP is turned off. A bound transport has the system's.
    fn dial_carriers_over(&self, network: Arc<dyn CarrierNetwork>);

    /// Accepts a connection of such a network.
    fn take_carrier(&self, socket: Box<dyn CarrierSocket>);
}

impl QuicInternals for QuicTransport {
    fn buffer_shortage(&self) -> BufferShortage {
        self.receiver.as_ref().map(|receiver| receiver.socket.buffer_shortage()).unwrap_or_default()
    }

    fn dial_carriers_over(&self, network: Arc<dyn CarrierNetwork>) {
        if self.common.config.tcp != OverTcp::Never {
            self.common.carriers.dial_over(network);
        }
    }

    fn take_carrier(&self, socket: Box<dyn CarrierSocket>) {
        self.common.carriers.accept(socket);
    }
}

#[cfg(test)]
mod tests;
