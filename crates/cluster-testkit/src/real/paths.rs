//! Real sockets on this machine with faulty paths between them: real quinn, real time, real packets, and the rules of
//! the simulated network. One of two nodes may not hear the other, or hear it late or only in part.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use cluster_pool::identity::internal::display_chain;
use cluster_pool::{Credentials, QuicConfig, QuicTransport};
use cluster_types::Seed;
use cluster_types::internal::sync::Mutex;
use quinn::udp::{EcnCodepoint, RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, Runtime, TokioRuntime, UdpPoller};
use tokio::time::Instant;

use crate::net::{Effect, Group, PathState, Rules};
use crate::scenario::PathFault;

/// The most packets that all clogged paths hold together. Any more are lost.
const HELD_MAX: usize = 10_000;

/// The paths between all sockets bound through it. Clones share the paths.
///
/// Lost packets vanish at the sender without an error, as behind a broken switch.
///
/// ```
/// use cluster_manager::{Channel, Cluster, Host, Profile, Router, request_fn};
/// use cluster_testkit::{Paths, TestCluster, Wire};
/// use std::sync::Arc;
/// use std::time::Duration;
///
/// const ECHO: Channel = Channel(1);
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let (paths, authority) = (Paths::new(), TestCluster::new(Wire::Loopback));
/// let start = |name: &str| -> Result<Cluster, Box<dyn std::error::Error>> {
///     let credentials = authority.credentials(name);
///     let host = Host::system(Arc::new(paths.transport(&credentials)))?;
///     let echo = Router::builder().on_request(ECHO, request_fn(|_from, body| async move { Ok(body) })).build()?;
///     Ok(Cluster::builder(credentials, Profile::Local).router(echo).start_on(host)?)
/// };
/// let (a, b) = (start("a")?, start("b")?);
/// b.join([a.local_addr()]).await?;
///
/// paths.cut_one_way(a.local_addr(), b.local_addr());
/// let unheard = b.request(a.node(), ECHO, "hello", Duration::from_millis(200)).await;
/// assert!(unheard.is_err(), "a hears b, and b does not hear a");
///
/// paths.mend();
/// assert_eq!(b.request(a.node(), ECHO, "hello", Duration::from_secs(5)).await?.body, "hello");
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default)]
pub struct Paths(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    /// The number of each address, in the order in which they were first used.
    numbers: HashMap<SocketAddr, usize>,
    /// The addresses of the sockets that send through these paths.
    bound: HashSet<SocketAddr>,
    rules: Rules,
    states: HashMap<(usize, usize), PathState>,
    held: Vec<Packet>,
    /// The time when the first socket was bound.
    origin: Option<Instant>,
}

/// A packet that is sent with a delay.
#[derive(Clone)]
struct Packet {
    socket: Arc<dyn AsyncUdpSocket>,
    to: SocketAddr,
    bytes: Vec<u8>,
    ecn: Option<EcnCodepoint>,
}

impl fmt::Debug for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Packet").field("to", &self.to).field("len", &self.bytes.len()).finish_non_exhaustive()
    }
}

impl Packet {
    /// Sends the packet. It is lost if the socket has no room or is closed.
    fn send(&self) {
        let Self { socket, to, bytes, ecn } = self;
        let transmit = Transmit { destination: *to, ecn: *ecn, contents: bytes, segment_size: None, src_ip: None };
        let _ = socket.try_send(&transmit);
    }
}

impl Paths {
    /// Creates paths without faults.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a transport on loopback with a port of its own. Must be called within a tokio runtime.
    ///
    /// # Panics
    /// No port can be bound.
    #[must_use]
    pub fn transport(&self, credentials: &Credentials) -> QuicTransport {
        let socket = Arc::new(self.bind());
        let over = QuicTransport::over(socket, Arc::new(TokioRuntime), QuicConfig::default(), credentials);
        over.unwrap_or_else(|e| panic!("invalid credentials: {}", display_chain(&e)))
    }

    fn bind(&self) -> FaultySocket {
        let bound = std::net::UdpSocket::bind(SocketAddr::from(([127, 0, 0, 1], 0)))
            .and_then(|socket| TokioRuntime.wrap_udp_socket(socket))
            .and_then(|inner| Ok(FaultySocket { own: inner.local_addr()?, inner, paths: self.clone() }));
        let socket = bound.unwrap_or_else(|e| panic!("a test needs a port: {e}"));
        let mut inner = self.0.lock();
        inner.origin.get_or_insert_with(Instant::now);
        inner.bound.insert(socket.own);
        socket
    }

    /// Drops all packets from `from` to `to` from now on. The other direction is not affected.
    ///
    /// # Panics
    /// Neither address is that of a [`transport`](Self::transport) of these paths.
    pub fn cut_one_way(&self, from: SocketAddr, to: SocketAddr) {
        self.fault(from, to, &PathFault::Cut);
    }

    /// Drops all packets between the two addresses from now on.
    ///
    /// # Panics
    /// Neither address is that of a [`transport`](Self::transport) of these paths.
    pub fn cut(&self, a: SocketAddr, b: SocketAddr) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Adds a fault to the path from `from` to `to`, as in a simulated world. The other direction is not affected.
    ///
    /// # Panics
    /// `from` is not the address of a [`transport`](Self::transport) of these paths, so its packets are out of reach.
    /// For a cut, it is enough that `to` is one.
    pub fn fault(&self, from: SocketAddr, to: SocketAddr, fault: &PathFault) {
        let mut inner = self.0.lock();
        let is_in_reach = inner.bound.contains(&from) || (matches!(fault, PathFault::Cut) && inner.bound.contains(&to));
        assert!(is_in_reach, "packets from {from} get no faults: start it on `Paths::transport`");
        let [from, to] = [from, to].map(|addr| Group::of([inner.number(addr)]));
        inner.rules.add(from, to, Effect::from(fault));
    }

    /// Removes all faults and sends the packets that were held back. Must be called within a tokio runtime.
    pub fn mend(&self) {
        let mut inner = self.0.lock();
        inner.rules.clear();
        let held = std::mem::take(&mut inner.held);
        drop(inner);
        held.iter().for_each(Packet::send);
    }

    /// Whether a packet has come over a cut path from a sender that does not use these paths.
    fn is_cut_on_arrival(&self, from: SocketAddr, to: SocketAddr) -> bool {
        let inner = self.0.lock();
        let numbers = inner.numbers.get(&from).zip(inner.numbers.get(&to));
        !inner.bound.contains(&from) && numbers.is_some_and(|(from, to)| inner.rules.is_cut(*from, *to))
    }

    /// Handles a packet if its path has a fault. Returns `false` if it has none, so that the caller sends the packet
    /// itself.
    fn carry(&self, from: SocketAddr, socket: &Arc<dyn AsyncUdpSocket>, transmit: &Transmit<'_>) -> bool {
        let mut inner = self.0.lock();
        if inner.rules.is_empty() {
            return false;
        }
        let (from, to) = (inner.number(from), inner.number(transmit.destination));
        if inner.rules.is_cut(from, to) {
            return true;
        }
        let (is_held, model) = (inner.rules.is_held(from, to), inner.rules.model(from, to).cloned());
        if !is_held && model.is_none() {
            return false;
        }
        for bytes in transmit.contents.chunks(transmit.segment_size.unwrap_or(transmit.contents.len()).max(1)) {
            let (socket, bytes) = (Arc::clone(socket), bytes.to_vec());
            let packet = Packet { socket, to: transmit.destination, bytes, ecn: transmit.ecn };
            match &model {
                _ if is_held && inner.held.len() < HELD_MAX => inner.held.push(packet),
                Some(model) if !is_held => inner.deliver(model, (from, to), packet),
                _ => {}
            }
        }
        true
    }
}

impl Inner {
    fn number(&mut self, addr: SocketAddr) -> usize {
        let next = self.numbers.len();
        *self.numbers.entry(addr).or_insert(next)
    }

    /// Lets the path decide what happens to a packet, and when.
    #[expect(clippy::disallowed_methods, reason = "what is on its way is nobody's, and ends when it has arrived")]
    fn deliver(&mut self, model: &crate::net::LinkModel, (from, to): (usize, usize), packet: Packet) {
        let now = self.origin.map_or(Duration::ZERO, |origin| origin.elapsed());
        let state = self.states.entry((from, to)).or_insert_with(|| PathState::new(Seed::new(0), from, to));
        for delivery in model.deliver(state, now, packet.bytes.len()) {
            let mut packet = packet.clone();
            if let Some(bit) = delivery.damaged_bit
                && let Some(byte) = packet.bytes.get_mut(bit / 8)
            {
                *byte ^= 1 << (bit % 8);
            }
            let after = delivery.at.saturating_sub(now);
            // The task ends once it has sent the packet.
            drop(tokio::spawn(async move {
                tokio::time::sleep(after).await;
                packet.send();
            }));
        }
    }
}

/// A socket that sends its packets through [`Paths`].
struct FaultySocket {
    inner: Arc<dyn AsyncUdpSocket>,
    own: SocketAddr,
    paths: Paths,
}

impl fmt::Debug for FaultySocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FaultySocket").field("own", &self.own).finish_non_exhaustive()
    }
}

impl AsyncUdpSocket for FaultySocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.inner).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if self.paths.carry(self.own, &self.inner, transmit) { Ok(()) } else { self.inner.try_send(transmit) }
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let count = std::task::ready!(self.inner.poll_recv(cx, bufs, meta))?;
        for packet in meta[..count].iter_mut().filter(|packet| self.paths.is_cut_on_arrival(packet.addr, self.own)) {
            packet.len = 0;
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.own)
    }

    fn may_fragment(&self) -> bool {
        self.inner.may_fragment()
    }

    fn max_transmit_segments(&self) -> usize {
        self.inner.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.inner.max_receive_segments()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::{Latency, LinkModel};

    const LATER: Duration = Duration::from_millis(30);

    /// Two sockets, and the path from the first to the second.
    struct Pair(FaultySocket, FaultySocket);

    impl Pair {
        fn bound() -> Self {
            let paths = Paths::new();
            Self(paths.bind(), paths.bind())
        }

        fn fault(&self, fault: &PathFault) {
            self.0.paths.fault(self.0.own, self.1.own, fault);
        }

        async fn send(&self, bytes: &[u8]) {
            // A new socket must be polled once before it can send.
            let mut room = Arc::clone(&self.0.inner).create_io_poller();
            std::future::poll_fn(|cx| room.as_mut().poll_writable(cx)).await.expect("loopback has room");
            let (contents, destination) = (bytes, self.1.own);
            let transmit = Transmit { destination, ecn: None, contents, segment_size: None, src_ip: None };
            self.0.try_send(&transmit).expect("loopback has room");
        }

        async fn next(&self) -> Vec<u8> {
            let read = std::future::poll_fn(|cx| {
                let (mut bytes, mut meta) = ([0; 2_000], [RecvMeta::default()]);
                let read = self.1.poll_recv(cx, &mut [IoSliceMut::new(&mut bytes)], &mut meta);
                read.map_ok(|_one| bytes[..meta[0].len].to_vec())
            });
            let read = tokio::time::timeout(Duration::from_secs(10), read).await;
            read.expect("nothing arrives").expect("a socket that can be read")
        }
    }

    /// Loopback preserves the order, so the first packet to arrive proves that no earlier one got through.
    #[tokio::test]
    async fn real_sockets_know_every_fault_of_the_simulated_network() {
        let pair = Pair::bound();
        let like = |model| PathFault::Like(model);
        for lost in
            [PathFault::Cut, like(LinkModel::lan().with_loss(1.0)), like(LinkModel { mtu: 1_200, ..LinkModel::lan() })]
        {
            pair.fault(&lost);
            pair.send(&[1; 1_201]).await;
            pair.0.paths.mend();
            pair.send(b"whole").await;
            assert_eq!(pair.next().await, b"whole", "{lost:?}");
        }
        pair.fault(&PathFault::Hold);
        pair.send(b"first").await;
        assert_eq!(pair.0.paths.0.lock().held.len(), 1, "it waits");
        pair.0.paths.mend();
        pair.send(b"second").await;
        assert_eq!([pair.next().await, pair.next().await], [b"first".to_vec(), b"second".to_vec()]);
        pair.fault(&like(LinkModel { duplicate: 1.0, ..LinkModel::lan().with_latency(Latency::Constant(LATER)) }));
        let began = Instant::now();
        pair.send(b"late").await;
        assert_eq!([pair.next().await, pair.next().await], [b"late"; 2], "late, and twice");
        assert!(began.elapsed() >= LATER);
    }
}
