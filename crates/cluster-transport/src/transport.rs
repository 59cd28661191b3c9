//! The interface below every link: what a transport and its connections must provide.
//!
//! QUIC is the production implementation, over real sockets or over the simulated network.

// No layer above this file names quinn or rustls.

pub(crate) mod class;
mod code;
mod error;
pub(crate) mod pipe;
mod silence;
mod token_refusal;
mod way;

use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_identity::{CertificateStanding, Credentials, Fingerprint, Identity, ReloadError, Revocations};
use tokio::io::{AsyncRead, AsyncWrite};

pub use class::LinkClass;
pub use code::CloseCode;
pub use error::{CertificateFault, ConnectError, ConnectionError, Side, StreamEnded, stream_code};
pub use silence::Silence;
pub use way::Way;

use crate::spawn::Spawner;

/// Which stream goes first when a connection has more to send than its path can carry: the one with the highest
/// priority. Streams of equal priority take turns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum StreamPriority {
    /// Large transfers: they get what the others leave.
    Bulk,
    /// Messages of low priority.
    Low,
    /// Messages of normal priority.
    Normal,
    /// Requests and their replies, and streams without a set priority. Being the default saves a call for each of the
    /// many requests.
    #[default]
    Request,
    /// Messages of high priority.
    High,
}

/// Resolves to `true` once the peer has all of a finished stream or wants no more, and to `false` if the connection
/// ends first.
pub type Acknowledgement = Pin<Box<dyn Future<Output = bool> + Send>>;

/// The sending half of a stream. An error of kind [`NotConnected`](std::io::ErrorKind::NotConnected) means that the
/// whole connection has ended. Dropping the half without [`finish`](Self::finish) tells the peer that the data is
/// incomplete.
pub trait SendHalf: AsyncWrite + Send + Sync + Unpin {
    /// Marks the data as complete. The peer then reads the end of the stream.
    fn finish(&mut self);
    /// Tells the peer that the data is incomplete and will stay so.
    fn reset(&mut self, code: CloseCode);
    /// Ready once the peer reads no more: with the peer's code if it stopped early, or `None` if it has received
    /// everything or the connection has ended.
    fn poll_stopped(&mut self, cx: &mut Context<'_>) -> Poll<Option<CloseCode>>;
    /// Follows a finished stream, also after this half is dropped. `None` if the transport cannot do that.
    #[doc(hidden)]
    fn acknowledgement(&self) -> Option<Acknowledgement> {
        None
    }
    /// Sets the stream's priority among the others of its connection. Does nothing if the transport has no priorities.
    fn set_priority(&mut self, _priority: StreamPriority) {}
    /// Marks the stream as one of the application, of which there may be many. Call it before much is written. See
    /// [`Connection::shares_credit`].
    #[doc(hidden)]
    fn share_credit(&mut self) {}
    /// Keeps the stream off the link's carrier, where its many small items could wait behind large ones.
    #[doc(hidden)]
    fn avoid_carrier(&mut self) {}
    /// Writes the front of `bytes`, and takes it off. Unlike with `poll_write`, the transport need not copy it.
    fn poll_write_shared(&mut self, cx: &mut Context<'_>, bytes: &mut Bytes) -> Poll<std::io::Result<()>> {
        Pin::new(self).poll_write(cx, bytes).map(|written| match written? {
            0 if !bytes.is_empty() => Err(std::io::ErrorKind::WriteZero.into()),
            written => {
                bytes::Buf::advance(bytes, written);
                Ok(())
            }
        })
    }
}

impl dyn SendHalf + '_ {
    /// Writes all of `bytes`, which the transport need not copy.
    ///
    /// # Errors
    /// The stream or its connection has ended.
    ///
    /// # Cancel safety
    /// Not safe: a part may have been written.
    pub async fn write_shared(&mut self, mut bytes: Bytes) -> std::io::Result<()> {
        while !bytes.is_empty() {
            std::future::poll_fn(|cx| self.poll_write_shared(cx, &mut bytes)).await?;
        }
        Ok(())
    }
}

/// The receiving half of a stream. Errors are as for the [sending half](SendHalf). Dropping it tells the peer that
/// nothing more will be read.
pub trait RecvHalf: AsyncRead + Send + Sync + Unpin {
    /// Tells the peer that the rest will not be read.
    fn stop(&mut self, code: CloseCode);
    /// Lets the transport abort the stream if it is a client's, stays unread, and that client's memory is used up.
    /// Reads then fail with [`QuotaExceeded`](std::io::ErrorKind::QuotaExceeded).
    #[doc(hidden)]
    fn allow_abort(&mut self) {}
}

/// A stream that has arrived whole.
impl RecvHalf for std::io::Cursor<Bytes> {
    fn stop(&mut self, _code: CloseCode) {}
}

/// A bidirectional stream.
pub type BiStream = (Box<dyn SendHalf>, Box<dyn RecvHalf>);

/// The state of a connection's path, as its transport sees it. Counters start with the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct PathStats {
    /// The congestion window: bytes that may be in flight at once.
    pub window: u64,
    /// The longest packet that the path is known to carry, in bytes of UDP payload.
    pub mtu: u16,
    /// Packets sent.
    pub sent: u64,
    /// Packets considered lost.
    pub lost: u64,
    /// How often this side slowed down because of losses.
    pub slowed: u64,
    /// Whether large writes go over a TCP connection of their own now, which is called a carrier.
    pub has_carrier: bool,
    /// Bytes sent over carriers. The other numbers leave them out.
    pub carried: u64,
}

impl PathStats {
    /// For transports that have such numbers.
    #[must_use]
    pub const fn new(window: u64, mtu: u16, [sent, lost, slowed]: [u64; 3]) -> Self {
        Self { window, mtu, sent, lost, slowed, has_carrier: false, carried: 0 }
    }
}

/// An authenticated connection to one peer.
///
/// ```
/// use cluster_transport::{Connection, Way};
///
/// /// Whether it had to take another way than others do, as around a firewall.
/// fn takes_a_detour(connection: &dyn Connection) -> bool {
///     connection.way() != Way::Usual
/// }
/// ```
#[cfg_attr(feature = "mock", mockall::automock)]
#[async_trait]
pub trait Connection: Send + Sync + fmt::Debug {
    /// The peer's identity according to its certificate.
    fn remote_identity(&self) -> &Identity;
    /// The fingerprint of the peer's certificate.
    fn remote_fingerprint(&self) -> Fingerprint;
    /// The peer's certificate with the chain between it and its authority, in the form that
    /// [`Signatures::learn`](cluster_identity::internal::Signatures::learn) takes. Empty if the transport knows none.
    fn remote_certificate(&self) -> Vec<u8>;
    /// A secret that only the two ends of the connection can derive, for the use named by the label. `None` if the
    /// transport has no secrets.
    fn secret(&self, _label: &str) -> Option<[u8; 32]> {
        None
    }
    /// Whether the connection's certificates are still good by what is trusted now. Always good if the transport has
    /// none.
    fn standing(&self) -> CertificateStanding {
        CertificateStanding::Good
    }
    /// The peer's current address.
    fn remote_addr(&self) -> SocketAddr;
    /// The transport's current estimate of the round-trip time.
    fn rtt(&self) -> Duration;
    /// Bytes sent and received so far, including the transport's headers.
    fn bytes(&self) -> (u64, u64);
    /// Statistics of the path, or `None` if the transport has none.
    fn path(&self) -> Option<PathStats> {
        None
    }
    /// The bytes that the peer may send on one stream before they are read here. Default 1 MiB.
    fn stream_window(&self) -> usize {
        1 << 20
    }
    /// Whether the streams that the peer has [marked](SendHalf::share_credit) share a bounded credit, so that nothing
    /// else needs to bound their unread bytes.
    #[doc(hidden)]
    fn shares_credit(&self) -> bool {
        false
    }
    /// Waits until unread streams of this client have been [aborted](RecvHalf::allow_abort), and returns how many.
    /// Cancel safe.
    #[doc(hidden)]
    async fn aborted_streams(&self) -> u64 {
        std::future::pending().await
    }
    /// The way that packets take now.
    fn way(&self) -> Way {
        Way::Usual
    }
    /// Opens a stream. The peer sees it once it carries data. Waits while the peer's limit on streams is reached: add a
    /// timeout.
    ///
    /// # Cancel safety
    /// Safe: a stream that was not returned was not opened.
    async fn open_bi(&self) -> Result<BiStream, ConnectionError>;
    /// The next stream from the peer.
    ///
    /// # Cancel safety
    /// Safe: no stream is lost.
    async fn accept_bi(&self) -> Result<BiStream, ConnectionError>;
    /// Opens a stream on which only this side sends; otherwise like [`open_bi`](Self::open_bi).
    ///
    /// # Cancel safety
    /// Safe: a stream that was not returned was not opened.
    async fn open_uni(&self) -> Result<Box<dyn SendHalf>, ConnectionError>;
    /// The next stream from the peer on which only the peer sends.
    ///
    /// # Cancel safety
    /// Safe: no stream is lost.
    async fn accept_uni(&self) -> Result<Box<dyn RecvHalf>, ConnectionError>;
    /// Sends a datagram of at most [`datagram_len_max`](Self::datagram_len_max) bytes, unreliably.
    ///
    /// # Errors
    /// The connection has ended. A datagram that is too long, or finds the buffer full, is dropped and counted.
    fn send_datagram(&self, bytes: Bytes) -> Result<(), ConnectionError>;
    /// The next datagram from the peer.
    ///
    /// # Cancel safety
    /// Safe: no datagram is lost.
    async fn read_datagram(&self) -> Result<Bytes, ConnectionError>;
    /// The largest datagram that currently fits the path, in bytes.
    fn datagram_len_max(&self) -> usize;
    /// Limits the streams that the peer may have open at once. One-way streams are limited further.
    fn set_stream_limit(&self, limit: u32);
    /// Sets the class of an incoming connection, which is known only after the hello. It determines how much the peer
    /// may send ahead of the reader, and how fast this side sends. Does nothing if the transport makes no difference
    /// between classes.
    fn set_class(&self, _class: LinkClass) {}
    /// Moves the connection's own work to another spawner. Does nothing if it has none.
    fn run_on(&self, _there: Arc<dyn Spawner>) {}
    /// Closes the connection at once. Data that is not yet delivered may be lost.
    fn close(&self, code: CloseCode);
    /// Waits for the connection to end.
    ///
    /// # Cancel safety
    /// Safe.
    async fn closed(&self) -> ConnectionError;
}

/// The rest of a handshake. It makes progress only while it is polled.
pub type Handshake = Pin<Box<dyn Future<Output = Result<Arc<dyn Connection>, ConnectError>> + Send>>;

/// A connection that a peer has begun. The handshake runs in the task that polls it.
pub struct Incoming {
    /// The peer's address.
    pub remote_addr: SocketAddr,
    /// Completes the handshake.
    pub handshake: Handshake,
    /// Rejects the peer instead, cheaply and visibly.
    pub refuse: Box<dyn FnOnce() + Send>,
    /// Asks the peer to prove its address instead: it connects again with the proof after one round trip, and this side
    /// keeps no state in the meantime. `None` if the address is already proven or the transport cannot ask.
    pub ask_for_proof: Option<Box<dyn FnOnce() + Send>>,
}

impl fmt::Debug for Incoming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Incoming").field("remote_addr", &self.remote_addr).finish_non_exhaustive()
    }
}

/// What a transport has dropped for lack of room since it was created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct TransportDrops {
    /// Datagrams that were too long for their path, or were displaced by newer ones before they were sent. This is a
    /// lower bound: the transport does not tell how many were displaced at once.
    pub datagrams: u64,
    /// Addresses that the system refused to send to and that were not reported, because too many others were waiting to
    /// be.
    pub refusals: u64,
    /// Received packets for which the socket had no room: this process read them too slowly, or its receive buffer is
    /// too small. Counted on Linux only.
    pub received: u64,
}

/// Connects to peers and accepts their connections, on one local address.
#[cfg_attr(feature = "mock", mockall::automock)]
#[async_trait]
pub trait Transport: Send + Sync + fmt::Debug {
    /// The local address.
    fn local_addr(&self) -> SocketAddr;
    /// Connects to a peer. The connection is authenticated, but becomes a link only after both hellos.
    ///
    /// # Errors
    /// See [`ConnectError`]. There is no built-in time limit: add a timeout.
    ///
    /// # Cancel safety
    /// Safe: dropping the future abandons the dial.
    async fn connect(&self, addr: SocketAddr, class: LinkClass) -> Result<Arc<dyn Connection>, ConnectError>;
    /// The next connection from a peer, or `None` once the transport is closed.
    ///
    /// # Cancel safety
    /// Safe: no connection is lost.
    async fn accept(&self) -> Option<Incoming>;
    /// Closes every connection.
    fn close(&self, code: CloseCode);
    /// Waits until every connection has been closed in an orderly way, if possible. This may take seconds: add a
    /// timeout.
    async fn wait_idle(&self);
    /// The next address that the system refused to send to, because of a missing route, a firewall or a closed port.
    /// Never returns if the transport cannot tell. Several refusals of one address may be reported once.
    ///
    /// # Cancel safety
    /// Safe.
    async fn send_refused(&self) -> SocketAddr {
        std::future::pending().await
    }
    /// Investigates why nothing comes back from an address, for at most two seconds. `None` if it cannot tell.
    ///
    /// # Cancel safety
    /// Safe.
    async fn why_silent(&self, _addr: SocketAddr) -> Option<Silence> {
        None
    }

    /// Whether a node may be at an address, found out at a small part of the cost of a dial that is not answered.
    /// `true` if the transport has no such means.
    ///
    /// # Cancel safety
    /// Safe.
    async fn is_anybody_at(&self, _addr: SocketAddr) -> bool {
        true
    }

    /// Connects as for a control link, but as a new flow, so that a load balancer at `addr` chooses again.
    ///
    /// # Errors
    /// As for [`connect`](Self::connect).
    ///
    /// # Cancel safety
    /// Safe.
    async fn connect_anew(&self, addr: SocketAddr) -> Result<Arc<dyn Connection>, ConnectError> {
        self.connect(addr, LinkClass::Control).await
    }
    /// Uses other credentials from now on and trusts their authorities, in handshakes of both directions. Existing
    /// connections stay.
    ///
    /// ```
    /// use cluster_identity::{Authority, ReloadError, Validity};
    /// use cluster_transport::{QuicConfig, QuicTransport, Transport};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let now = std::time::UNIX_EPOCH.elapsed()?.as_secs();
    /// let authority = Authority::generate("demo".parse()?, now)?;
    /// let issue = |name: &str| authority.issue(&name.parse()?, Validity::days(now, 1));
    /// let transport = QuicTransport::bind("127.0.0.1:0".parse()?, QuicConfig::default(), &issue("a")?)?;
    ///
    /// // A new certificate of the same node is in use at once. A node cannot become another node.
    /// transport.reload(&issue("a")?)?;
    /// assert!(matches!(transport.reload(&issue("b")?), Err(ReloadError::OtherIdentity { .. })));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The credentials are for another identity or cannot be used. Nothing changes.
    fn reload(&self, credentials: &Credentials) -> Result<(), ReloadError>;
    /// Replaces the list of revoked certificates, which are refused in handshakes of both directions. Existing
    /// connections stay: ending them is up to the pool.
    fn revoke(&self, revoked: Arc<Revocations>);
    /// What the transport has dropped for lack of room. All zero if it cannot tell.
    fn drops(&self) -> TransportDrops {
        TransportDrops::default()
    }
    /// Moves the receiving of packets to another spawner. Connections that are not [moved](Connection::run_on) stay
    /// where they are. Does nothing if it makes no difference for the transport.
    fn receive_on(&self, _there: Arc<dyn Spawner>) {}
    /// Receives packets whenever the spawner that [should](Self::receive_on) does not. Run it where the transport was
    /// created. Never ends.
    async fn stand_in(&self) {
        std::future::pending().await
    }
    /// The spawner for links with user data, if this transport has one apart from its own runtime.
    fn links(&self) -> Option<Arc<dyn Spawner>> {
        None
    }
    /// Releases the local address, even if handles to this transport or its connections still exist.
    fn release(&self);
}
