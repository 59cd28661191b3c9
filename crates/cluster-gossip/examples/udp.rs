//! Drives two membership cores over UDP: `b` joins through `a` and broadcasts. A partition separates the two, and
//! heals. Then `b` crashes, and `a` declares it failed.
//!
//! `cargo run -p cluster-gossip --example udp`
//!
//! The core expects authenticated links that carry datagrams and requests. Here each packet simply says who sent it, and
//! a request is one packet. A driver for a real network must authenticate its peers, and needs a stream for requests,
//! because the member list of a large cluster does not fit a packet.
#![expect(clippy::print_stdout, reason = "an example shows what happens")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, UNIX_EPOCH};

use cluster_gossip::types::{Claim, Incarnation, Instant, Life, Metadata, NodeId, Seed, State};
use cluster_gossip::{Output, PeerInfo, RequestToken, Swim, SwimConfig};
use serde::{Deserialize, Serialize};
use tokio::net::UdpSocket;
use tokio::time::{self, timeout};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const DIAL_INTERVAL: Duration = Duration::from_secs(1);
const EXAMPLE_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    timeout(EXAMPLE_TIMEOUT, run()).await?
}

async fn run() -> Result {
    let mut a = Node::bind("a").await?;
    let mut b = Node::bind("b").await?;
    let a_name = a.swim.own().node.clone();
    let b_name = b.swim.own().node.clone();

    b.send(a.socket.local_addr()?, Message::Hello).await?;
    while !b.swim.is_linked(&a_name) {
        step_both(&mut a, &mut b).await?;
    }
    b.swim.join(&a_name);
    b.flush().await?;
    while !b.has_joined {
        step_both(&mut a, &mut b).await?;
    }
    assert_eq!(a.state_of(&b_name), Some(State::Alive));
    assert_eq!(b.state_of(&a_name), Some(State::Alive));

    b.swim.broadcast(b.now(), b"hello")?;
    b.flush().await?;
    while a.broadcasts.is_empty() {
        step_both(&mut a, &mut b).await?;
    }
    assert_eq!(a.broadcasts, [(b_name.clone(), b"hello".to_vec())]);

    println!("the network is partitioned");
    (a.is_cut_off, b.is_cut_off) = (true, true);
    step_until_both_see(State::Failed, &mut a, &mut b).await?;

    println!("the network is whole again");
    (a.is_cut_off, b.is_cut_off) = (false, false);
    step_until_both_see(State::Alive, &mut a, &mut b).await?;

    println!("b crashes");
    drop(b);
    while a.state_of(&b_name) != Some(State::Failed) {
        a.handle_input().await;
        a.flush().await?;
    }
    assert!(a.states.ends_with(&[State::Alive, State::Suspect, State::Failed]), "{:?}", a.states);
    assert_eq!(a.swim.live_others(), 0);
    Ok(())
}

async fn step_until_both_see(state: State, a: &mut Node, b: &mut Node) -> Result {
    while a.state_of(&b.swim.own().node) != Some(state) || b.state_of(&a.swim.own().node) != Some(state) {
        step_both(a, b).await?;
    }
    Ok(())
}

async fn step_both(a: &mut Node, b: &mut Node) -> Result {
    tokio::select! {
        biased;
        () = a.handle_input() => {}
        () = b.handle_input() => {}
    }
    a.flush().await?;
    b.flush().await
}

/// The sender's identity stands in for the handshake of a link.
#[derive(Serialize, Deserialize)]
struct Packet {
    node: String,
    life: u64,
    incarnation: u64,
    message: Message,
}

#[derive(Serialize, Deserialize)]
enum Message {
    Hello,
    HelloAck,
    Datagram(Vec<u8>),
    Request { id: u64, kind: u16, body: Vec<u8> },
    Response { id: u64, answer: Option<(u16, Vec<u8>)> },
}

/// A core with its driver.
struct Node {
    swim: Swim,
    socket: UdpSocket,
    /// The moment that the core calls [`Instant::ORIGIN`].
    origin: time::Instant,
    links: BTreeMap<NodeId, PeerInfo>,
    outbox: Vec<(SocketAddr, Message)>,
    /// The requests in flight by their ids, each with its deadline.
    requests: BTreeMap<u64, (RequestToken, Instant)>,
    last_request: u64,
    /// When missing links are dialled next, and the members that were dialled the last time and have not answered.
    dial_at: Instant,
    dialled: Vec<NodeId>,
    /// Drops all that this node sends, to show a partition.
    is_cut_off: bool,

    // What the application has been told.
    has_joined: bool,
    states: Vec<State>,
    broadcasts: Vec<(NodeId, Vec<u8>)>,
}

impl Node {
    async fn bind(name: &str) -> Result<Self> {
        let socket = UdpSocket::bind("127.0.0.1:0").await?;
        let addr = socket.local_addr()?;
        let unix_ms = u64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?;
        // The port stands in for a random number.
        let life = Life::new(unix_ms, addr.port().into());
        let seed = Seed::new(addr.port().into());
        let own = Claim::alive(name.parse()?, life, Incarnation::from_unix_ms(unix_ms), addr);
        let mut config = SwimConfig::local();
        config.lifelines = false;
        Ok(Self {
            swim: Swim::new(config, &"demo".parse()?, own, Metadata::default(), unix_ms, seed, Instant::ORIGIN),
            socket,
            origin: time::Instant::now(),
            links: BTreeMap::new(),
            outbox: Vec::new(),
            requests: BTreeMap::new(),
            last_request: 0,
            dial_at: Instant::ORIGIN,
            dialled: Vec::new(),
            is_cut_off: false,
            has_joined: false,
            states: Vec::new(),
            broadcasts: Vec::new(),
        })
    }

    fn now(&self) -> Instant {
        Instant::after_origin(self.origin.elapsed())
    }

    fn state_of(&self, node: &NodeId) -> Option<State> {
        self.swim.member(node).map(|member| member.state())
    }

    /// Waits for a packet or the next deadline, and passes it to the core. Nothing is lost if this is cancelled.
    async fn handle_input(&mut self) {
        let timer = self.swim.next_deadline().min(self.dial_at);
        let deadline = self.requests.values().map(|(_, due)| *due).fold(timer, Instant::min);
        let mut buffer = vec![0; 65_536];
        // Windows reports here that an earlier packet found no socket. To the core, that is silence.
        if let Ok(Ok((len, addr))) = timeout(deadline.since(self.now()), self.socket.recv_from(&mut buffer)).await
            && let Ok(packet) = postcard::from_bytes(&buffer[..len])
        {
            self.handle_packet(addr, packet);
        }
        let now = self.now();
        while let Some(overdue) = self.requests.first_entry().filter(|request| request.get().1 <= now) {
            self.swim.handle_answer(now, overdue.remove().0, Err("no answer in time".to_owned()));
        }
        if self.swim.next_deadline() <= now {
            self.swim.handle_timeout(now);
        }
        if self.dial_at <= now {
            self.redial(now);
        }
    }

    /// Gives up the last dials, and begins new ones. Without those to the lost members, a partition would never heal.
    fn redial(&mut self, now: Instant) {
        self.dial_at = now + DIAL_INTERVAL;
        for node in self.dialled.drain(..) {
            self.swim.handle_unreachable(now, &node);
        }
        for (node, addr) in [self.swim.wanted_links(), self.swim.lost_members()].concat() {
            if !self.links.contains_key(&node) {
                self.outbox.push((addr, Message::Hello));
                self.dialled.push(node);
            }
        }
    }

    fn handle_packet(&mut self, addr: SocketAddr, packet: Packet) {
        let now = self.now();
        let Ok(node) = packet.node.parse() else { return };
        let claim = Claim::alive(node, Life::from_raw(packet.life), Incarnation::from_raw(packet.incarnation), addr);
        let peer = PeerInfo::from(&claim);
        if self.links.insert(peer.node.clone(), peer.clone()).is_none_or(|former| former.life != peer.life) {
            self.dialled.retain(|node| *node != peer.node);
            self.swim.handle_link_up(now, peer.clone());
        }
        match packet.message {
            Message::Hello => self.outbox.push((addr, Message::HelloAck)),
            Message::HelloAck => {}
            Message::Datagram(bytes) => self.swim.handle_datagram(now, &peer.node, &bytes),
            Message::Request { id, kind, body } => {
                let answer = self.swim.handle_request(now, &peer, kind, &body);
                self.outbox.push((addr, Message::Response { id, answer }));
            }
            Message::Response { id, answer } => {
                if let Some((token, _)) = self.requests.remove(&id) {
                    self.swim.handle_answer(now, token, answer.ok_or_else(|| "refused".to_owned()));
                }
            }
        }
    }

    /// Does all that the core asks for. This follows every call that changes the core.
    async fn flush(&mut self) -> Result {
        while let Some(output) = self.swim.poll_output() {
            self.handle_output(output)?;
        }
        for (addr, message) in std::mem::take(&mut self.outbox) {
            self.send(addr, message).await?;
        }
        Ok(())
    }

    fn handle_output(&mut self, output: Output) -> Result {
        let name = self.swim.own().node.clone();
        match output {
            Output::Datagram { to, bytes } => self.queue(&to, Message::Datagram(bytes)),
            Output::Request { to, token, kind, body } => {
                self.last_request += 1;
                self.requests.insert(self.last_request, (token, self.now() + REQUEST_TIMEOUT));
                self.queue(&to, Message::Request { id: self.last_request, kind, body });
            }
            Output::Dial { addr, .. } => self.outbox.push((addr, Message::Hello)),
            Output::LinksChanged => {
                let missing = self.swim.wanted_links().into_iter().filter(|(node, _)| !self.links.contains_key(node));
                self.outbox.extend(missing.map(|(_, addr)| (addr, Message::Hello)));
            }
            Output::Disconnect { node } => {
                if let Some(peer) = self.links.remove(&node) {
                    self.swim.handle_link_down(self.now(), &node, peer.life);
                }
            }
            Output::Publish(statement) if statement.claim().node != name => {
                let state = statement.member.state();
                if self.states.last() != Some(&state) {
                    println!("{name} sees {} as {state}", statement.claim().node);
                    self.states.push(state);
                }
            }
            Output::Broadcast { from, payload } => {
                println!("{name} hears {:?} from {from}", String::from_utf8_lossy(&payload));
                self.broadcasts.push((from, payload.to_vec()));
            }
            Output::Joined { .. } => self.has_joined = true,
            Output::JoinFailed { reason, .. } => return Err(reason.into()),
            // This driver has no registry and no lifelines, and its names are unique.
            _ => {}
        }
        Ok(())
    }

    fn queue(&mut self, to: &NodeId, message: Message) {
        self.outbox.extend(self.links.get(to).map(|peer| (peer.addr, message)));
    }

    async fn send(&self, to: SocketAddr, message: Message) -> Result {
        if self.is_cut_off {
            return Ok(());
        }
        let Claim { node, life, incarnation, .. } = self.swim.own();
        let packet = Packet { node: node.to_string(), life: life.get(), incarnation: incarnation.get(), message };
        self.socket.send_to(&postcard::to_vec(&packet)?, to).await?;
        Ok(())
    }
}
