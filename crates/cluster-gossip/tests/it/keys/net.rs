//! Replicas of member keys on a simulated network, with membership and links under the caller's control.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_gossip::internal::keys::{KeyTable, Replica, Writer};
use cluster_gossip::member_keys::{KeyBatch, MemberKeys};
use cluster_gossip::{CertificateTag, Checked, Proof, Seal};
use cluster_types::{Instant, Life, NodeId, Rng, Seed};

fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Stands in for SHA-256.
pub(crate) fn hash(bytes: &[u8]) -> [u8; 32] {
    let mut wide = [0; 32];
    wide[..8].copy_from_slice(&hash_of(bytes).to_le_bytes());
    wide
}

/// Stands in for signatures. A certificate is its holder's name, and has to be learnt like a real one.
#[derive(Debug)]
pub(crate) struct Hashes {
    own: NodeId,
    known: Mutex<BTreeMap<CertificateTag, Vec<u8>>>,
}

impl Hashes {
    pub(crate) fn of(own: &NodeId) -> Arc<Self> {
        let seal = Self { own: own.clone(), known: Mutex::default() };
        seal.learn(own.as_str().as_bytes());
        Arc::new(seal)
    }
}

fn signature(signer: &NodeId, statement: &[u8]) -> Proof {
    // As long as one of Ed25519 with its scheme.
    let bytes = hash_of((signer, statement)).to_le_bytes().repeat(9);
    Proof::new(CertificateTag(hash_of(signer.as_str().as_bytes())), &bytes[..66])
}

impl Seal for Hashes {
    fn sign(&self, statement: &[u8]) -> Option<Proof> {
        Some(signature(&self.own, statement))
    }

    fn check(&self, signer: &NodeId, statement: &[u8], proof: &Proof) -> Checked {
        match self.certificate(proof.certificate()) {
            None => Checked::Unknown,
            Some(_) if *proof == signature(signer, statement) => Checked::Proven,
            Some(_) => Checked::Forged,
        }
    }

    fn certificate(&self, tag: CertificateTag) -> Option<Vec<u8>> {
        self.known.lock().unwrap().get(&tag).cloned()
    }

    fn learn(&self, certificate: &[u8]) -> bool {
        self.known.lock().unwrap().insert(CertificateTag(hash_of(certificate)), certificate.to_vec());
        true
    }
}

pub(crate) struct Node {
    pub(crate) life: Life,
    pub(crate) replica: Replica,
    pub(crate) writer: Writer,
    pub(crate) table: KeyTable,
    timer: Option<Instant>,
}

enum Event {
    Message { from: (usize, Life), bytes: Vec<u8> },
    Outcome { peer: usize, number: u64, is_answered: bool },
    Timer,
}

/// Changes a message on its way out of a node.
pub(crate) type Tamper = Box<dyn FnMut(usize, Vec<u8>) -> Vec<u8>>;

pub(crate) struct Net {
    pub(crate) now: Instant,
    pub(crate) names: Vec<NodeId>,
    pub(crate) nodes: Vec<Node>,
    pub(crate) links: BTreeSet<(usize, usize)>,
    /// The share of messages that are lost, late, or lose their answer.
    pub(crate) loss: f64,
    pub(crate) tamper: Tamper,
    /// Messages and their bytes so far.
    pub(crate) sent: (usize, usize),
    /// What each reader was shown of a member, in order. The caller empties it.
    pub(crate) shown: Vec<(usize, NodeId, Option<MemberKeys>)>,
    queue: BTreeMap<(Instant, u64), (usize, Life, Event)>,
    queued: u64,
    draws: Rng,
}

impl Net {
    /// Nodes that know of no members and have no links.
    pub(crate) fn new(count: usize, seed: u64) -> Self {
        let mut net = Self {
            now: Instant::START,
            names: (0..count).map(|i| format!("n{i}").parse().unwrap()).collect(),
            nodes: Vec::new(),
            links: BTreeSet::new(),
            loss: 0.0,
            tamper: Box::new(|_, bytes| bytes),
            sent: (0, 0),
            shown: Vec::new(),
            queue: BTreeMap::new(),
            queued: 0,
            draws: Seed::new(seed).stream(),
        };
        net.nodes = (0..count).map(|i| net.process(i, Life::new(1_800_000_000_000, 0))).collect();
        net
    }

    pub(crate) fn process(&self, i: usize, life: Life) -> Node {
        let replica = Replica::new(self.names[i].clone(), Hashes::of(&self.names[i]), hash);
        Node { life, replica, writer: Writer::new(life), table: KeyTable::default(), timer: None }
    }

    /// Tells `reader` whether `member` takes part in its present life.
    pub(crate) fn tell(&mut self, reader: usize, member: usize, is_live: bool) {
        let life = is_live.then_some(self.nodes[member].life);
        self.nodes[reader].replica.handle_member(self.now, &self.names[member], life);
        self.drive(reader);
    }

    pub(crate) fn link(&mut self, a: usize, b: usize, is_up: bool) {
        for (i, peer) in [(a, b), (b, a)] {
            let life = self.nodes[peer].life;
            if is_up {
                self.links.insert((i, peer));
                self.nodes[i].replica.handle_link_up(self.now, &self.names[peer], life);
            } else {
                self.links.remove(&(i, peer));
                self.nodes[i].replica.handle_link_down(self.now, &self.names[peer]);
            }
            self.drive(i);
        }
    }

    pub(crate) fn write(&mut self, i: usize, batch: KeyBatch) {
        self.nodes[i].writer.apply(self.now, batch).unwrap();
        self.drive(i);
    }

    /// Whether every other node holds the latest version of `writer`.
    pub(crate) fn all_know(&self, writer: usize) -> bool {
        let (name, latest) = (self.names[writer].as_str(), self.nodes[writer].writer.keys());
        let is_latest = |keys: &MemberKeys| (keys.life(), keys.version()) == (latest.life(), latest.version());
        self.nodes.iter().enumerate().all(|(i, node)| i == writer || node.table.get(name).is_some_and(is_latest))
    }

    pub(crate) fn run_for(&mut self, span: Duration) {
        let end = self.now + span;
        while let Some(next) = self.queue.first_entry().filter(|next| next.key().0 <= end) {
            let ((at, _), (i, life, event)) = next.remove_entry();
            self.now = at;
            if self.nodes[i].life == life {
                self.handle(i, event);
                self.drive(i);
            }
        }
        self.now = end;
    }

    fn handle(&mut self, i: usize, event: Event) {
        match event {
            Event::Message { from: (peer, life), bytes } if self.nodes[peer].life == life => {
                self.nodes[i].replica.handle_message(self.now, &self.names[peer], &bytes).unwrap();
            }
            Event::Message { .. } => {}
            Event::Outcome { peer, number, is_answered } => {
                self.nodes[i].replica.handle_sent(self.now, &self.names[peer], number, is_answered);
            }
            Event::Timer => _ = self.nodes[i].timer.take_if(|at| *at <= self.now),
        }
    }

    /// Does what a node's task does after each input.
    pub(crate) fn drive(&mut self, i: usize) {
        let (now, node) = (self.now, &mut self.nodes[i]);
        node.writer.handle_timeout(now);
        if let Some(keys) = node.writer.poll_publish(now) {
            assert!(node.replica.publish(now, &keys));
        }
        node.replica.handle_timeout(now);
        while let Some((member, keys)) = node.replica.poll_update() {
            node.table.put(&member, keys.clone());
            self.shown.push((i, member, keys));
        }
        let deadline = node.replica.next_deadline().into_iter().chain(node.writer.next_deadline()).min();
        if let Some(at) = deadline.filter(|at| node.timer.is_none_or(|timer| *at < timer)) {
            node.timer = Some(at);
            self.schedule(at, i, Event::Timer);
        }
        while let Some(message) = self.nodes[i].replica.poll_message() {
            self.send(i, message.to.as_str()[1..].parse().unwrap(), message.number, message.bytes);
        }
    }

    /// A path takes 0.5 to 1.5 ms each way.
    fn send(&mut self, i: usize, peer: usize, number: u64, bytes: Vec<u8>) {
        let bytes = (self.tamper)(i, bytes);
        self.sent = (self.sent.0 + 1, self.sent.1 + bytes.len());
        let way = Duration::from_micros(500 + self.draws.below(1_000));
        let is_answered = self.draws.fraction() >= self.loss;
        let arrives_after = match self.draws.below(3) {
            0 if !is_answered => None,
            1 if !is_answered => Some(way + Duration::from_secs(2)),
            _ => Some(way),
        };
        if let Some(after) = arrives_after {
            self.schedule(self.now + after, peer, Event::Message { from: (i, self.nodes[i].life), bytes });
        }
        self.schedule(self.now + 2 * way, i, Event::Outcome { peer, number, is_answered });
    }

    fn schedule(&mut self, at: Instant, i: usize, event: Event) {
        self.queued += 1;
        self.queue.insert((at, self.queued), (i, self.nodes[i].life, event));
    }
}
