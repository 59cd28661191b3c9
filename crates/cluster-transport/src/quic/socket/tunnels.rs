//! Sends packets over TCP when UDP does not get through. They are the same QUIC packets as over UDP: the code above
//! this file does not notice the difference, and connections survive the change in either direction without loss.
//!
//! A dialled peer keeps its address, over TCP as over UDP. A peer that connected here gets an unassigned address
//! instead, so that it can never receive packets meant for others.

pub(in crate::quic) mod carrying;

use std::collections::{BTreeMap, VecDeque};
use std::io::IoSliceMut;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Context;

use cluster_types::internal::sync::Mutex;
use futures_util::task::AtomicWaker;
use quinn::udp::{RecvMeta, Transmit};
use tokio::sync::mpsc;

pub use carrying::MAGIC;
pub(in super::super) use carrying::{Tunnel, connect, greet};

/// Packets that may wait for one TCP connection. Further ones are dropped, as in any full queue on a path, and QUIC
/// then sends more slowly.
const WAITING_MAX: usize = 128;

/// Received packets that may wait for the reader of the socket.
const ARRIVED_MAX: usize = 1_024;

/// Peers that may be connected over TCP at once, in all and from one address. Each costs a file descriptor and two
/// buffers.
const INBOUND_MAX: usize = 256;
const INBOUND_OF_ONE_MAX: usize = 64;

/// How many addresses of peers that came over TCP are remembered: QUIC connections outlive their tunnels.
const REMEMBERED: usize = 1_024;

/// The first byte of the addresses that stand for such peers. They are multicast addresses, which no packet comes from
/// (RFC 1112, 7.2).
const NOBODY: u8 = 224;

/// All tunnels of one socket.
#[derive(Debug, Clone, Default)]
pub(in super::super) struct Tunnels(Arc<Shared>);

/// Where the packets for an address go.
#[derive(Debug)]
struct Way {
    packets: mpsc::Sender<Vec<u8>>,
    /// For an inbound tunnel, the address it came from.
    from: Option<IpAddr>,
}

#[derive(Debug, Default)]
struct Shared {
    /// The number of tunnels. It is nearly always 0, and then packets cost nothing extra.
    open: AtomicUsize,
    /// By the address that QUIC has for the peer. Locked for one read or write, never across an await.
    routes: Mutex<BTreeMap<SocketAddr, Way>>,
    /// The real address behind each reserved one, the latest last.
    came_from: Mutex<BTreeMap<SocketAddr, SocketAddr>>,
    next: AtomicUsize,
    arrived: Mutex<VecDeque<(SocketAddr, Vec<u8>)>>,
    /// The number of packets in `arrived`.
    waiting: AtomicUsize,
    reader: AtomicWaker,
}

/// Converts an address to the socket's form: a dual-stack socket has IPv4 addresses in mapped form.
pub(in super::super) fn as_known_by(own: SocketAddr, addr: SocketAddr) -> SocketAddr {
    match addr.ip() {
        IpAddr::V4(ip) if own.is_ipv6() => SocketAddr::new(ip.to_ipv6_mapped().into(), addr.port()),
        _ => addr,
    }
}

fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}

/// Whether this is a reserved address, which stands for a peer that connected over TCP.
fn is_reserved(addr: SocketAddr) -> bool {
    matches!(addr.ip().to_canonical(), IpAddr::V4(ip) if ip.octets()[0] == NOBODY)
}

impl Tunnels {
    /// Whether packets for an address go over TCP.
    pub(in super::super) fn carry(&self, addr: SocketAddr) -> bool {
        self.0.open.load(Ordering::Relaxed) > 0 && self.0.routes.lock().contains_key(&canonical(addr))
    }

    /// The real address of a peer.
    pub(in super::super) fn real(&self, addr: SocketAddr) -> SocketAddr {
        let came_from = || self.0.came_from.lock().get(&canonical(addr)).copied();
        is_reserved(addr).then(came_from).flatten().unwrap_or(addr)
    }

    /// Sends packets for an address over TCP from now on. `own` is the socket's address. `None` if a tunnel to the
    /// address exists.
    pub(in super::super) fn open(&self, own: SocketAddr, addr: SocketAddr) -> Option<Tunnel> {
        let mut routes = self.0.routes.lock();
        let known = canonical(addr);
        (!routes.contains_key(&known)).then(|| self.add(&mut routes, as_known_by(own, addr), None))
    }

    /// The same for a peer that connected from `from`; `None` at the limit.
    pub(in super::super) fn open_for(&self, own: SocketAddr, from: SocketAddr) -> Option<Tunnel> {
        let (mut routes, ip) = (self.0.routes.lock(), from.ip().to_canonical());
        let inbound = routes.values().filter_map(|way| way.from);
        let (all, of_one) = inbound.fold((0, 0), |(all, of_one), from| (all + 1, of_one + usize::from(from == ip)));
        if all >= INBOUND_MAX || of_one >= INBOUND_OF_ONE_MAX {
            return None;
        }
        let [_, a, b, c] = (self.0.next.fetch_add(1, Ordering::Relaxed) as u32).to_be_bytes();
        let known = SocketAddr::from((Ipv4Addr::new(NOBODY, a, b, c), from.port()));
        let mut came_from = self.0.came_from.lock();
        came_from.insert(known, canonical(from));
        if came_from.len() > REMEMBERED
            && let Some(ended) = came_from.keys().copied().find(|old| *old != known && !routes.contains_key(old))
        {
            came_from.remove(&ended);
        }
        drop(came_from);
        Some(self.add(&mut routes, as_known_by(own, known), Some(ip)))
    }

    fn add(&self, routes: &mut BTreeMap<SocketAddr, Way>, addr: SocketAddr, from: Option<IpAddr>) -> Tunnel {
        let (packets, waiting) = mpsc::channel(WAITING_MAX);
        routes.insert(canonical(addr), Way { packets, from });
        self.0.open.fetch_add(1, Ordering::Relaxed);
        Tunnel::new(self.clone(), addr, waiting)
    }

    /// Sends packets for an address over UDP from now on.
    fn leave(&self, addr: SocketAddr) {
        if self.0.routes.lock().remove(&canonical(addr)).is_some() {
            self.0.open.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Sends packets that go over TCP. Returns `false` if they have to go over UDP.
    pub(super) fn send(&self, transmit: &Transmit<'_>) -> bool {
        if self.0.open.load(Ordering::Relaxed) == 0 {
            return is_reserved(transmit.destination);
        }
        let routes = self.0.routes.lock();
        let Some(way) = routes.get(&canonical(transmit.destination)) else { return is_reserved(transmit.destination) };
        let each = transmit.segment_size.unwrap_or(transmit.contents.len()).max(1);
        for packet in transmit.contents.chunks(each) {
            // The queue is full or has just closed: the packet is lost, and QUIC repeats its data.
            let _ = way.packets.try_send(packet.to_vec());
        }
        true
    }

    /// Whether packets are waiting for the reader of the socket.
    pub(super) fn has_arrived(&self) -> bool {
        self.0.waiting.load(Ordering::Acquire) > 0
    }

    /// Gives packets that came over TCP to the reader of the socket, which is woken for later ones. Returns how many
    /// packets there were.
    pub(super) fn receive(&self, cx: &Context<'_>, bufs: &mut [IoSliceMut<'_>], meta: &mut [RecvMeta]) -> usize {
        self.0.reader.register(cx.waker());
        if !self.has_arrived() {
            return 0;
        }
        let (mut arrived, mut count) = (self.0.arrived.lock(), 0);
        for (buf, meta) in bufs.iter_mut().zip(meta) {
            let Some((addr, packet)) = arrived.pop_front() else { break };
            let len = packet.len().min(buf.len());
            buf[..len].copy_from_slice(&packet[..len]);
            *meta = RecvMeta { addr, len, stride: len, ecn: None, dst_ip: None };
            count += 1;
        }
        self.0.waiting.store(arrived.len(), Ordering::Release);
        count
    }

    pub(super) fn note_arrived(&self, from: SocketAddr, packet: Vec<u8>) {
        let mut arrived = self.0.arrived.lock();
        if arrived.len() < ARRIVED_MAX {
            arrived.push_back((from, packet));
        }
        self.0.waiting.store(arrived.len(), Ordering::Release);
        drop(arrived);
        self.0.reader.wake();
    }

    /// Reserved addresses do not occur over UDP: a peer that claims one is trying to take over another's connection.
    pub(super) fn is_impostor(&self, from: SocketAddr) -> bool {
        is_reserved(from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A peer that connects over TCP from a member's address must not get packets that go to that member over UDP.
    #[tokio::test]
    async fn an_inbound_tcp_tunnel_does_not_capture_traffic_for_the_address_it_claims() {
        let (tunnels, own) = (Tunnels::default(), "10.0.0.1:7000".parse().unwrap());
        let member: SocketAddr = "10.0.0.2:7000".parse().unwrap();
        let visitor = tunnels.open_for(own, member).unwrap();
        let sent = |destination| {
            let contents = b"a packet of QUIC, or so";
            tunnels.send(&Transmit { destination, ecn: None, contents, segment_size: None, src_ip: None })
        };
        assert!(!sent(member) && !tunnels.carry(member), "it goes over UDP");
        assert!(sent(visitor.addr()) && tunnels.real(visitor.addr()) == member);
        assert!(tunnels.is_impostor(visitor.addr()) && !tunnels.is_impostor(member));
        let dialled = tunnels.open(own, member).unwrap();
        assert!(sent(member) && tunnels.open(own, member).is_none(), "one way serves all links");
        let gone = visitor.addr();
        drop((visitor, dialled));
        assert!(!sent(member) && sent(gone), "what is for nobody goes nowhere");
    }

    #[tokio::test]
    async fn one_address_does_not_take_all_places() {
        let (tunnels, own) = (Tunnels::default(), "10.0.0.1:7000".parse().unwrap());
        let from = |ip: u8, port| tunnels.open_for(own, SocketAddr::from(([10, 0, 0, ip], port)));
        let held: Vec<Tunnel> = (0..100).filter_map(|port| from(2, port)).collect();
        assert_eq!(held.len(), INBOUND_OF_ONE_MAX);
        let others: Vec<Tunnel> = (0..448).filter_map(|n| from(3 + (n / 64) as u8, n % 64)).collect();
        assert_eq!(held.len() + others.len(), INBOUND_MAX);
        drop(held);
        assert!(from(2, 1).is_some());
    }

    #[test]
    fn an_open_tunnel_keeps_its_address_however_many_come_and_go() {
        let (tunnels, own, from) = (Tunnels::default(), "[::1]:1".parse().unwrap(), "127.0.0.1:2".parse().unwrap());
        let open = tunnels.open_for(own, from).unwrap();
        (0..REMEMBERED + 9).for_each(|_| drop(tunnels.open_for(own, from)));
        assert!(open.addr().is_ipv6(), "quinn knows it in the family of its socket");
        assert_eq!((tunnels.real(open.addr()), tunnels.0.came_from.lock().len()), (from, REMEMBERED));
        (0..ARRIVED_MAX + 9).for_each(|_| tunnels.note_arrived(from, Vec::new()));
        assert_eq!(tunnels.0.arrived.lock().len(), ARRIVED_MAX);
    }
}
