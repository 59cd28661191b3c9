//! A simulated UDP network: real QUIC stacks send real packets over paths that delay, lose, duplicate, reorder, damage
//! and cut them, in virtual time.
//!
//! For each packet, the path returns a list of deliveries with their delays. An empty list is a loss, two entries are a
//! duplication, and different delays reorder packets. Random numbers depend on the direction and the packet's number
//! only: packets on one path do not affect other paths, and removing one fault leaves the others unchanged.

mod carrying;
pub(crate) mod fault;
mod kernels;
mod model;
mod nat;
mod rules;
mod socket;
mod streams;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use cluster_pool::QuicTransport;
use cluster_types::Seed;
use cluster_types::internal::sync::Mutex;
use quinn::udp::EcnCodepoint;
use tokio::sync::Notify;
use tokio::time::Instant;

pub(crate) use fault::PathFault;
pub(crate) use model::PathState;
pub use model::{Bandwidth, Burst, Latency, LinkModel};
pub(crate) use rules::{Effect, Rules};
pub use rules::{Group, Guard};
pub use socket::SimSocket;

use crate::reachable;
use crate::trace::Trace;

/// How many bytes a socket buffers for a process that does not read, like a kernel's receive buffer.
const INBOX_BYTES: usize = 2 * 1024 * 1024;

/// A packet in flight or waiting to be read.
#[derive(Debug, Clone)]
struct Packet {
    from: SocketAddr,
    to: SocketAddr,
    bytes: Vec<u8>,
    ecn: Option<EcnCodepoint>,
}

/// A bound address.
#[derive(Debug, Default)]
struct Port {
    /// Distinguishes the sockets bound here over time. Meaningful only while `bound` is set.
    life: u64,
    bound: bool,
    inbox: VecDeque<Packet>,
    inbox_bytes: usize,
    reader: Option<Waker>,
    /// Takes the TCP connections of carriers.
    listener: Weak<QuicTransport>,
}

/// Counts of what happened to packets so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NetStats {
    /// Packets handed to the network.
    pub sent: u64,
    /// The bytes of these packets, including 28 B of IP and UDP headers each.
    pub sent_bytes: u64,
    /// Packets put into an inbox, including duplicates.
    pub delivered: u64,
    /// Packets lost by a path.
    pub lost: u64,
    /// Packets stopped by a cut.
    pub cut: u64,
    /// Packets to an address without a socket.
    pub astray: u64,
    /// Packets dropped because the inbox was full.
    pub overflowed: u64,
    /// Bytes written to the TCP connections that carry large traffic. The other counts leave them out.
    pub carried_bytes: u64,
}

/// How many packets are kept per host for [`SimNet::echo`].
const ECHOES: usize = 32;

/// The most packets that all clogged paths hold together. Any more are lost.
const HELD_MAX: usize = 100_000;

/// The size of the IP and UDP headers in bytes.
const HEADERS: u64 = 28;

#[derive(Debug)]
struct Net {
    seed: Seed,
    origin: Instant,
    hosts: HashMap<SocketAddr, usize>,
    ports: HashMap<SocketAddr, Port>,
    paths: HashMap<(usize, usize), PathState>,
    model: Arc<LinkModel>,
    rules: Rules,
    nat: nat::Translations,
    forged: kernels::Forged,
    streams: streams::Streams,
    /// The hosts whose kernels say nothing until they bind a socket again.
    powered_off: BTreeSet<usize>,
    /// The last packets that each host sent.
    recent: HashMap<usize, VecDeque<Packet>>,
    /// Packets waiting on clogged paths, with their senders, in order.
    held: Vec<(usize, Packet)>,
    in_flight: BTreeMap<(Duration, u64), Packet>,
    next_packet: u64,
    stats: NetStats,
    trace: Trace,
}

/// A simulated network. Cheap to clone; all clones are the same network.
#[derive(Clone)]
pub struct SimNet {
    net: Arc<Mutex<Net>>,
    /// Notified when a packet is due earlier than the next one so far.
    earlier: Arc<Notify>,
    /// Incremented whenever a process may have ended, or its end is forged.
    ends: Arc<Notify>,
}

impl fmt::Debug for SimNet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimNet").field("stats", &self.stats()).finish_non_exhaustive()
    }
}

impl SimNet {
    /// Creates a network in which all paths follow `model`. Must be called within the runtime of its world.
    #[must_use]
    pub fn new(seed: Seed, model: LinkModel, trace: Trace) -> Self {
        let net = Net {
            seed,
            origin: Instant::now(),
            hosts: HashMap::new(),
            ports: HashMap::new(),
            paths: HashMap::new(),
            model: Arc::new(model),
            rules: Rules::default(),
            nat: nat::Translations::default(),
            forged: kernels::Forged::default(),
            streams: streams::Streams::default(),
            powered_off: BTreeSet::new(),
            recent: HashMap::new(),
            held: Vec::new(),
            in_flight: BTreeMap::new(),
            next_packet: 0,
            stats: NetStats::default(),
            trace,
        };
        Self { net: Arc::new(Mutex::new(net)), earlier: Arc::new(Notify::new()), ends: Arc::default() }
    }

    /// Binds an address for host number `host`. An earlier socket on this address stops working.
    #[must_use]
    pub fn bind(&self, host: usize, addr: SocketAddr) -> SimSocket {
        let mut net = self.net.lock();
        net.hosts.insert(addr, host);
        net.powered_off.remove(&host);
        let life = net.ports.get(&addr).map_or(0, |port| port.life) + 1;
        net.ports.insert(addr, Port { life, bound: true, ..Port::default() });
        drop(net);
        self.note_ends();
        SimSocket::new(self.clone(), host, addr, life)
    }

    /// The host that has bound this address last.
    pub(crate) fn host_at(&self, addr: SocketAddr) -> Option<usize> {
        self.net.lock().hosts.get(&addr).copied()
    }

    /// Removes the machine at this address, so that not even a kernel answers there.
    pub(crate) fn vacate(&self, addr: SocketAddr) {
        self.unbind(addr);
        self.net.lock().hosts.remove(&addr);
    }

    /// Closes the socket at an address. Packets sent from there or arriving there are lost.
    pub fn unbind(&self, addr: SocketAddr) {
        if let Some(port) = self.net.lock().ports.get_mut(&addr) {
            // The number keeps counting, so that the old socket cannot be mistaken for its successor.
            *port = Port { life: port.life + 1, ..Port::default() };
        }
        self.note_ends();
    }

    /// Changes the public address of a bound socket, as when a NAT forgets its mapping.
    pub fn rebind(&self, addr: SocketAddr) {
        self.net.lock().nat.rebind(addr);
    }

    /// Gives a socket's answers another source port, for each peer until that peer dials it again.
    pub fn forget_flows(&self, addr: SocketAddr) {
        self.net.lock().nat.forget_flows(addr);
    }

    /// Makes all paths follow `model`, except those with a rule of their own.
    pub fn set_model(&self, model: LinkModel) {
        self.net.lock().model = Arc::new(model);
    }

    /// Drops all packets from `from` to `to` until the guard is dropped.
    pub fn cut_one_way(&self, from: Group, to: Group) -> Guard {
        self.rule(from, to, Effect::Cut)
    }

    /// Holds back packets from `from` to `to`, as on a clogged path. When the guard is dropped, they all arrive in
    /// order.
    pub fn hold(&self, from: Group, to: Group) -> Guard {
        self.rule(from, to, Effect::Hold)
    }

    /// Makes the paths from `from` to `to` follow `model` until the guard is dropped. If several such rules apply, the
    /// latest one counts; a cut overrides them all.
    pub fn degrade(&self, from: Group, to: Group, model: LinkModel) -> Guard {
        self.rule(from, to, Effect::Like(Arc::new(model)))
    }

    pub(crate) fn rule(&self, from: Group, to: Group, effect: Effect) -> Guard {
        let id = self.net.lock().rules.add(from, to, effect);
        Guard::new(self.clone(), id)
    }

    fn remove_rule(&self, id: u64) {
        self.mend(|rules| rules.remove(id));
    }

    /// Removes all rules: cuts, clogs and degraded paths.
    pub fn heal(&self) {
        self.net.lock().forged.stop();
        self.mend(Rules::clear);
    }

    /// Sends the last packets of a host once more.
    pub(crate) fn echo(&self, host: usize) {
        let mut net = self.net.lock();
        for packet in net.recent.get(&host).cloned().unwrap_or_default() {
            reachable!("an old packet is replayed");
            net.carry(host, packet);
        }
        drop(net);
        self.earlier.notify_one();
    }

    /// Changes the rules, and releases held packets that no rule holds back any more.
    fn mend(&self, change: impl FnOnce(&mut Rules)) {
        let mut net = self.net.lock();
        change(&mut net.rules);
        let waiting = std::mem::take(&mut net.held);
        for (from, packet) in waiting {
            net.carry(from, packet);
        }
        drop(net);
        self.earlier.notify_one();
    }

    /// Whether no cut blocks packets from `from` to `to`.
    #[must_use]
    pub fn is_open(&self, from: usize, to: usize) -> bool {
        !self.net.lock().rules.is_cut(from, to)
    }

    /// The packet counts so far.
    #[must_use]
    pub fn stats(&self) -> NetStats {
        self.net.lock().stats
    }

    /// Delivers packets and never returns. In a world of your own, spawn one task that runs it; a
    /// [`StackWorld`](crate::StackWorld) does so itself.
    pub async fn carry(self) {
        loop {
            let next = self.deliver_due();
            let sleep = async {
                match next {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = self.earlier.notified() => {}
                () = sleep => {}
            }
        }
    }

    /// Puts all packets that are due into their inboxes. Returns when the next one is due.
    fn deliver_due(&self) -> Option<Instant> {
        let mut net = self.net.lock();
        let now = net.origin.elapsed();
        while let Some(entry) = net.in_flight.first_entry() {
            let due = entry.key().0;
            if due > now {
                return Some(net.origin + due);
            }
            let packet = entry.remove();
            net.arrive(packet);
        }
        None
    }

    fn send(
        &self,
        (host, addr, life): (usize, SocketAddr, u64),
        to: SocketAddr,
        bytes: &[u8],
        ecn: Option<EcnCodepoint>,
    ) {
        let mut net = self.net.lock();
        if net.ports.get(&addr).is_none_or(|port| port.life != life) {
            return;
        }
        let head = net.in_flight.first_key_value().map(|(key, _)| *key);
        net.send(host, Packet { from: addr, to, bytes: bytes.to_vec(), ecn });
        let earlier = net.in_flight.first_key_value().map(|(key, _)| *key) != head;
        drop(net);
        if earlier {
            self.earlier.notify_one();
        }
    }

    fn poll_read(
        &self,
        addr: SocketAddr,
        life: u64,
        cx: &Context<'_>,
        mut take: impl FnMut(&Packet) -> bool,
    ) -> Poll<usize> {
        let mut net = self.net.lock();
        let Some(port) = net.ports.get_mut(&addr).filter(|port| port.life == life) else { return Poll::Pending };
        let mut taken = 0;
        while port.inbox.front().is_some_and(&mut take) {
            if let Some(packet) = port.inbox.pop_front() {
                port.inbox_bytes -= packet.bytes.len();
                taken += 1;
            }
        }
        if taken == 0 {
            port.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(taken)
    }
}
