//! The engine world: the pure engine of every node, driven by one queue of events in virtual time (fidelity L0).
//!
//! The engines are connected by a model of links, not of packets: a dial takes two round trips, datagrams arrive after
//! the latency or not at all, and requests are reliable while the path is open. Everything else that the real stack
//! does is tested with the real stack.

mod acts;
mod as_world;
mod carry;
mod cpu;
mod event_queue;
mod exchange;
mod forgery;
mod kernel;
pub(crate) mod leases;
mod liar;
mod links;
mod node;
mod numbers;
mod path;
mod seal;
mod seed_watch;
mod starting;
mod traffic;
mod version;
mod views;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_failure::{LifelineEnd, PortProbe};
use cluster_gossip::{PeerInfo, SwimConfig};
use cluster_types::{Claim, Incarnation, Instant, Life, Member, NodeId, Seed, State};

use crate::net::LinkModel;
use crate::world::hashing::OwnKeys;
use crate::world::{Packet, Reported, Subscriber, addr_of};
use carry::Alarm;
pub use cpu::Work;
use event_queue::EventQueue;
use exchange::Exchange;
use kernel::Kernels;
use leases::Leases;
use liar::Liar;
use links::Numbers;
use node::Node;
use path::Paths;
pub use traffic::Traffic;
use version::Versions;

/// The settings of an engine world.
#[derive(Debug, Clone)]
pub struct WorldConfig {
    /// The membership settings of every node.
    pub swim: SwimConfig,
    /// The paths between the nodes. They apply to datagrams and to each packet of a dial or a request.
    pub links: LinkModel,
}

impl WorldConfig {
    /// Sets the share of packets that the paths lose, from 0 to 1.
    #[must_use]
    pub fn with_loss(mut self, loss: f64) -> Self {
        self.links.loss = loss;
        self
    }
}

impl Default for WorldConfig {
    /// Default membership settings on a local network without loss, with a latency of 1 to 2 ms.
    fn default() -> Self {
        Self { swim: SwimConfig::lan(), links: LinkModel::lan() }
    }
}

/// A future event.
#[derive(Debug, Clone)]
enum SimEvent {
    /// A node's loop turns, unless the wake-up was rescheduled in the meantime.
    Wake { node: usize },
    /// A node with a CPU budget has finished its last turn.
    CpuFree { node: usize },
    /// It begins the next inbound handshake, behind all else that has arrived.
    Accept { node: usize },
    /// A datagram arrives.
    Datagram { from: usize, to: usize, link: LinkKey, bytes: Vec<u8> },
    /// One leg of an exchange is sent again.
    Again { node: usize, exchange: u64, leg: u8, repeats: u32 },
    /// One leg of an exchange arrives.
    Through { node: usize, exchange: u64, leg: u8 },
    /// An exchange times out.
    Expire { node: usize, exchange: u64 },
    /// A node learns that the other side no longer has the link.
    Reset { at: usize, peer: Box<PeerInfo> },
    /// A process that was told to stop ends.
    End { node: usize, life: u64 },
    /// The lying member lies again.
    Lie { node: usize },
    /// A node looks at its seeds again.
    LookAtSeeds { node: usize, watch: Box<seed_watch::SeedWatch> },
    /// A lifeline ends at a node.
    LifelineEnd { at: usize, about: Box<(NodeId, Life)>, end: LifelineEnd },
    /// A connection attempt from another node reaches a machine's kernel.
    PortProbe { at: usize, from: usize, about: Box<(NodeId, Life)> },
    /// The outcome of a connection attempt.
    PortProbed { at: usize, about: Box<(NodeId, Life)>, port_probe: PortProbe },
    /// A link is checked for its idle timeout.
    Idle { node: usize, peer: Box<PeerInfo> },
    /// The sender's operating system refused to send to another node.
    Refused { node: usize, to: usize },
}

impl SimEvent {
    /// The node whose loop handles the event.
    const fn at(&self) -> usize {
        match self {
            Self::Wake { node, .. }
            | Self::CpuFree { node }
            | Self::Accept { node }
            | Self::Lie { node }
            | Self::LookAtSeeds { node, .. }
            | Self::End { node, .. }
            | Self::Reset { at: node, .. }
            | Self::LifelineEnd { at: node, .. }
            | Self::PortProbe { at: node, .. }
            | Self::PortProbed { at: node, .. }
            | Self::Datagram { to: node, .. }
            | Self::Again { node, .. }
            | Self::Through { node, .. }
            | Self::Expire { node, .. }
            | Self::Idle { node, .. }
            | Self::Refused { node, .. } => *node,
        }
    }

    /// Whether this is one of the node's own timers, and not something that arrives.
    const fn is_timer(&self) -> bool {
        matches!(
            self,
            Self::Wake { .. } | Self::Lie { .. } | Self::Again { .. } | Self::Expire { .. } | Self::Idle { .. }
        )
    }
}

/// A link that has been silent for this long is closed, as in the pool.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The two lives that a link connects.
type LinkKey = (u64, u64);

/// A cluster of membership engines in virtual time.
///
/// ```
/// use cluster_testkit::{EngineWorld, WorldConfig};
/// use std::time::Duration;
///
/// let mut world = EngineWorld::new(WorldConfig::default().with_loss(0.15), 1);
/// world.start_cluster(16);
/// world.run_for(Duration::from_secs(60));
/// assert_eq!(world.count("failed"), 0, "nobody is taken for dead because packets are lost");
/// ```
///
/// # Panics
/// A method that takes the number of a node may panic if that node was never started.
#[derive(Debug)]
pub struct EngineWorld {
    config: WorldConfig,
    seed: Seed,
    now: Instant,
    nodes: Vec<Node>,
    /// The next turn of each node's loop.
    alarms: Vec<Alarm>,
    /// The lives of each node's processes so far.
    lives: Vec<Vec<Life>>,
    by_addr: OwnKeys<SocketAddr, usize>,
    numbers: Numbers,
    agenda: EventQueue<SimEvent>,
    paths: Paths,
    /// The CPU budget of each process.
    cores: Option<f64>,
    kernels: Kernels,
    leases: Leases,
    /// What waits on clogged paths: sender, receiver, length, and the event on arrival.
    clogged: Vec<(usize, usize, usize, SimEvent)>,
    exchanges: BTreeMap<u64, Exchange>,
    next_exchange: u64,
    traffic: Traffic,
    payload_by_second: Vec<u64>,
    versions: Versions,
    liar: Option<Liar>,
    trace: Vec<Reported>,
    packets: Option<Vec<Packet>>,
}

impl EngineWorld {
    /// Creates an empty world. The same seed gives the same run.
    #[must_use]
    pub fn new(config: WorldConfig, seed: u64) -> Self {
        let seed = Seed::new(seed);
        Self {
            paths: Paths::new(seed.derive("paths", 0), config.links.clone()),
            config,
            seed,
            now: Instant::ORIGIN,
            nodes: Vec::new(),
            alarms: Vec::new(),
            lives: Vec::new(),
            by_addr: OwnKeys::default(),
            numbers: Numbers::default(),
            agenda: EventQueue::default(),
            cores: None,
            kernels: Kernels::default(),
            leases: Leases::default(),
            clogged: Vec::new(),
            exchanges: BTreeMap::new(),
            next_exchange: 0,
            traffic: Traffic::default(),
            payload_by_second: Vec::new(),
            versions: Versions::default(),
            liar: None,
            trace: Vec::new(),
            packets: None,
        }
    }

    /// Gives each process that starts from now on this share of a core, for its [`Work`]. By default, work takes no time.
    ///
    /// # Panics
    /// If the share is less than a millionth.
    pub fn limit_cpu(&mut self, cores: f64) {
        assert!(cores >= 1e-6, "a share of a core is a positive number such as 0.1, not {cores}");
        self.cores = Some(cores);
    }

    /// The work of the latest processes of all nodes.
    #[must_use]
    pub fn work(&self) -> Work {
        self.nodes.iter().map(Node::work).sum()
    }

    /// Node `i`'s record of node `j`, or `None` if it has none. For `i == j`, the node's own claim and metadata.
    #[must_use]
    pub fn member(&self, i: usize, j: usize) -> Option<Arc<Member>> {
        let swim = self.nodes[i].engine.swim();
        if i == j {
            let (claim, metadata) = (swim.own().clone(), swim.own_metadata().clone());
            return Some(Arc::new(Member::new(claim, Instant::ORIGIN).with_metadata(metadata)));
        }
        swim.member(&self.nodes[j].name).cloned()
    }

    /// Advances virtual time by `span`. All of it is simulated, so `Duration::MAX` does not return while a node runs.
    pub fn run_for(&mut self, span: Duration) {
        let until = self.now + span;
        while self.run_one(until) {}
    }

    /// Handles the next event if there is one by `until`, and otherwise advances the time to that.
    pub(crate) fn run_one(&mut self, until: Instant) -> bool {
        let Some((at, sim_event)) = self.agenda.pop_until(until) else {
            self.now = until;
            return false;
        };
        self.now = self.now.max(at);
        let before = self.traffic.payload;
        self.apply_event(sim_event);
        self.note_payload(self.traffic.payload - before);
        true
    }

    fn note_payload(&mut self, bytes: u64) {
        if bytes > 0 {
            let second = usize::try_from(self.now.since_origin().as_secs()).unwrap_or(usize::MAX);
            if self.payload_by_second.len() <= second {
                self.payload_by_second.resize(second + 1, 0);
            }
            self.payload_by_second[second] += bytes;
        }
    }

    /// Advances time until `state` holds, checking every 10 ms. Returns how long that took, or `None` after `timeout`.
    pub fn run_until(&mut self, timeout: Duration, state: impl Fn(&Self) -> bool) -> Option<Duration> {
        let began = self.now;
        while !state(self) {
            if self.now.since(began) >= timeout {
                return None;
            }
            self.run_for(Duration::from_millis(10));
        }
        Some(self.now.since(began))
    }

    /// Whether node `i` runs.
    #[must_use]
    pub fn is_running(&self, i: usize) -> bool {
        self.nodes.get(i).is_some_and(|node| node.running)
    }

    /// Whether the process of node `i` is stopped.
    #[must_use]
    pub fn is_stopped(&self, i: usize) -> bool {
        self.nodes.get(i).is_some_and(|node| node.paused)
    }

    /// Makes node `i` maintain its standing with the other members from now on.
    pub fn keep_standing(&mut self, i: usize) {
        self.nodes[i].engine.keep_standing(self.now);
        self.dispatch(i);
    }

    /// The current virtual time.
    #[must_use]
    pub const fn now(&self) -> Instant {
        self.now
    }

    /// Everything reported so far, in order.
    #[must_use]
    pub fn trace(&self) -> &[Reported] {
        &self.trace
    }

    /// The number of events of this kind, reported by all nodes together.
    #[must_use]
    pub fn count(&self, event: &str) -> usize {
        self.trace.iter().filter(|reported| reported.kind.as_str() == event).count()
    }

    /// The traffic of all nodes so far.
    #[must_use]
    pub const fn sent(&self) -> Traffic {
        self.traffic
    }

    /// The state that node `i` records for node `j`, or `None` if it does not know it.
    #[must_use]
    pub fn state(&self, i: usize, j: usize) -> Option<State> {
        self.member(i, j).map(|member| member.state())
    }

    /// Whether every running node considers every other running node alive.
    #[must_use]
    pub fn is_converged(&self) -> bool {
        let running: Vec<usize> = (0..self.nodes.len()).filter(|&i| self.nodes[i].running).collect();
        let alive = |i: usize, j: usize| {
            let held = self.nodes[i].engine.swim().member(&self.nodes[j].name);
            i == j || held.is_some_and(|member| member.state() == State::Alive)
        };
        running.iter().all(|&i| running.iter().all(|&j| alive(i, j)))
    }

    /// Describes where a node's registry differs from its core, or from the sum of its events.
    fn registry_differs(&self, i: usize) -> Vec<String> {
        let Some(registry) = &self.nodes[i].registry else { return Vec::new() };
        let table = registry.snapshot();
        let mut subscriber = Subscriber::of(self.nodes[i].name.clone());
        let began = self.nodes[i].began;
        self.trace[began..].iter().filter(|reported| reported.by == i).for_each(|r| subscriber.apply(&r.kind));
        let held = self.nodes.iter().filter_map(|node| self.nodes[i].engine.swim().member(&node.name));
        let unpublished = held.filter(|member| {
            member.state().is_live()
                && table.member(member.node().as_str()).is_none_or(|known| known.claim != member.claim)
        });
        let unpublished: Vec<String> =
            unpublished.map(|member| format!("the core holds {member:?}, the registry does not")).collect();
        let all = unpublished.into_iter().chain(subscriber.differs_from(&table));
        all.map(|what| format!("node {i}: {what}")).collect()
    }

    /// Whether node `i` was told that its name belongs to another node.
    #[must_use]
    pub fn has_lost_its_name(&self, i: usize) -> bool {
        self.nodes[i].name_lost
    }

    /// The number of events scheduled so far, whether handled yet or not.
    #[must_use]
    pub const fn event_count(&self) -> u64 {
        self.agenda.len_ever()
    }
}

fn claim_of(i: usize, name: NodeId, boot_ms: u64, seed: Seed) -> Claim {
    let life = Life::new(boot_ms, seed.draw(0) as u32);
    Claim::alive(name, life, Incarnation::from_unix_ms(boot_ms), addr_of(i))
}
