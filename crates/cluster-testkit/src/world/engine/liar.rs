//! A lying member. Besides the messages of its engine, it sends everything the wire format allows, about any member and
//! in any name, to every node that it is linked to.
//!
//! It holds a certificate of its own, so the others listen to it. It hears what any member hears, and repeats it later
//! or modified. It signs anything in its own name; it cannot sign in another member's name.

use std::collections::VecDeque;
use std::time::Duration;

use cluster_gossip::internal::seal::{statement_of, statement_of_vote};
use cluster_gossip::internal::wire::{Answer, Datagram, DatagramKind, DatagramWriter, Entry, Request, Update};
use cluster_gossip::{CertificateTag, Proof, Seal as _, Vote};
use cluster_types::{Claim, Incarnation, Life, NodeId, Rng, State};

use super::{EngineWorld, SimEvent};

/// How many datagrams, proofs and claims it remembers, at most, of each.
const HEARD_MAX: usize = 256;

/// A member that has been silent for this long may be in trouble, and is the best target for an accusation.
const QUIET: Duration = Duration::from_millis(1_200);

/// The longest pause between two lies.
const PAUSE_MAX: Duration = Duration::from_millis(400);

/// A message that its engine did not send.
#[derive(Debug, Clone)]
enum Packet {
    Datagrams(Vec<Vec<u8>>),
    Request(u16, Vec<u8>),
}

/// The lying node and what it has overheard.
#[derive(Debug)]
pub(super) struct Liar {
    pub(super) node: usize,
    draws: Rng,
    /// The datagrams it received, unchanged.
    datagrams: VecDeque<Vec<u8>>,
    proofs: VecDeque<Proof>,
    claims: VecDeque<Claim>,
    /// Whether it answers every ping-req at once, saying that the target has answered.
    covers_up: bool,
    /// Whether it only forges votes, and only while a member is suspected. Any other liar is muted by then.
    is_patient: bool,
    /// The number of lies so far.
    lies: u64,
}

impl Liar {
    fn draw(&mut self, below: usize) -> usize {
        usize::try_from(self.draws.below(below.max(1) as u64)).unwrap_or(0)
    }

    fn pick<T: Clone>(&mut self, from: &[T]) -> T {
        from[self.draw(from.len())].clone()
    }

    /// Remembers a received datagram and what it contains. Returns a false answer to it, if there is one.
    pub(super) fn hear(&mut self, bytes: &[u8]) -> Option<Vec<u8>> {
        keep(&mut self.datagrams, bytes.to_vec());
        let datagram = Datagram::decode(bytes).ok()?;
        for Update { claim, proof, .. } in datagram.updates {
            keep(&mut self.claims, claim);
            proof.into_iter().for_each(|proof| keep(&mut self.proofs, proof));
        }
        let answers = self.covers_up && datagram.kind == DatagramKind::PingReq;
        answers.then(|| DatagramWriter::new(DatagramKind::Relayed, datagram.seq, None).finish())
    }
}

fn keep<T>(kept: &mut VecDeque<T>, one: T) {
    if kept.len() == HEARD_MAX {
        kept.pop_front();
    }
    kept.push_back(one);
}

impl EngineWorld {
    /// Makes a node lie at random times until [`stop_lying`](Self::stop_lying) is called.
    pub fn begin_to_lie(&mut self, node: usize) {
        let draws = self.seed.derive("liar", node as u64).stream();
        let (datagrams, proofs, claims) = Default::default();
        let covers_up = self.liar_covers_up();
        let is_patient = self.seed.derive("patient", 0).below(0, 4) == 0;
        self.liar = Some(Liar { node, draws, datagrams, proofs, claims, covers_up, is_patient, lies: 0 });
        self.push(self.now, SimEvent::Lie { node });
    }

    /// Whether a liar in this world vouches for every member that it is asked to probe. Half of them do.
    pub(crate) fn liar_covers_up(&self) -> bool {
        self.seed.derive("covers up", 0).below(0, 2) == 0
    }

    /// Makes the lying node honest again.
    pub fn stop_lying(&mut self) {
        self.liar = None;
    }

    /// The number of lies so far; 0 if no node is lying.
    #[must_use]
    pub fn lies(&self) -> u64 {
        self.liar.as_ref().map_or(0, |liar| liar.lies)
    }

    /// Tells one lie and schedules the next.
    pub(super) fn lie(&mut self, node: usize) {
        let Some(mut liar) = self.liar.take().filter(|liar| liar.node == node) else { return };
        let peers = self.nodes[node].links.names();
        if !peers.is_empty() && (!liar.is_patient || self.has_suspect(node)) {
            liar.lies += 1;
            // To one peer or to all of them: a lie that all hear has other effects.
            let packet = self.invent(&mut liar);
            let forge_votes = matches!(&packet, Packet::Datagrams(several) if several.len() > 1);
            let to = if forge_votes || liar.draw(3) == 0 { peers.clone() } else { vec![liar.pick(&peers)] };
            for to in to {
                match packet.clone() {
                    Packet::Datagrams(several) => several.into_iter().for_each(|bytes| self.send(node, &to, bytes)),
                    Packet::Request(kind, body) => self.begin_unasked(node, &to, kind, body),
                }
            }
        }
        let pause = PAUSE_MAX.mul_f64(liar.draws.fraction());
        self.liar = Some(liar);
        self.push(self.now + pause, SimEvent::Lie { node });
    }

    fn has_suspect(&self, node: usize) -> bool {
        (0..self.nodes.len()).any(|other| self.state(node, other) == Some(State::Suspect))
    }

    /// A false answer to a request, in about half of the cases.
    pub(super) fn lying_answer(&mut self, node: usize) -> Option<(u16, Vec<u8>)> {
        let mut liar = self.liar.take()?;
        let lies = liar.node == node && !liar.is_patient && liar.draw(2) == 0;
        let answer = lies.then(|| match liar.draw(6) {
            0 => Answer::Same,
            1 => Answer::Here,
            2 => Answer::Buckets((0..256).map(|_| liar.draws.below(u64::MAX)).collect()),
            3 => Answer::Certificates(vec![vec![7; 480], self.nodes[node].seal.shown()]),
            4 => Answer::Page { next: liar.draw(256) as u8, entries: self.entries(&mut liar) },
            _ => Answer::Entries(self.entries(&mut liar)),
        });
        self.liar = Some(liar);
        answer.map(|answer| answer.encode())
    }

    fn invent(&self, liar: &mut Liar) -> Packet {
        match liar.draw(8) {
            _ if liar.is_patient => Packet::Datagrams(self.forge_votes(liar)),
            // Replays a datagram it heard.
            0 if !liar.datagrams.is_empty() => {
                let at = liar.draw(liar.datagrams.len());
                Packet::Datagrams(vec![liar.datagrams[at].clone()])
            }
            1 => {
                let entries = self.entries(liar);
                let request = match liar.draw(4) {
                    0 => Request::Compare { buckets: (0..=255).collect(), entries },
                    1 => Request::Join(entries.into_iter().next().unwrap_or_else(|| self.entry(liar))),
                    2 => Request::Sync { root: [7; 16] },
                    _ => Request::Push(entries),
                };
                let (kind, body) = request.encode();
                Packet::Request(kind, body)
            }
            2 => Packet::Datagrams(self.forge_votes(liar)),
            _ => Packet::Datagrams(vec![self.datagram(liar)]),
        }
    }

    /// Accuses a member of a long silence or of having ended, in the names of all its observers. Prefers a member that has
    /// been silent for a while.
    fn forge_votes(&self, liar: &mut Liar) -> Vec<Vec<u8>> {
        let swim = self.nodes[liar.node].engine.swim();
        let held = |at: usize| swim.member(&self.nodes[at].name).map(|member| member.claim.clone());
        let known: Vec<Claim> = (0..self.nodes.len()).filter_map(held).filter(|claim| claim.state.is_live()).collect();
        let grounds = |claim: &Claim| swim.explain(self.now, &claim.node);
        let is_quiet = |claim: &&Claim| grounds(claim).is_some_and(|g| g.linked && g.last_sign > Some(QUIET));
        let quiet: Vec<Claim> = known.iter().filter(is_quiet).cloned().collect();
        let among = if quiet.is_empty() || liar.draw(3) == 0 { known } else { quiet };
        if among.is_empty() {
            return Vec::new();
        }
        let claim = Claim { state: State::Suspect, ..liar.pick(&among) };
        let own = &self.nodes[liar.node].seal;
        let observers = grounds(&claim).map(|grounds| grounds.observers).unwrap_or_default();
        // Or in the names of so many invented nodes that no room is left for real votes.
        let nobody = (0..25).filter_map(|i| NodeId::new(&format!("x{i}")).ok()).collect();
        let accusers: Vec<NodeId> = if liar.draw(2) == 0 { observers } else { nobody };
        let life = self.nodes[liar.node].engine.swim().own().life;
        let ended = liar.is_patient && liar.draw(2) == 0;
        let silence = Duration::from_secs(if ended { 0 } else { 40 });
        let mut several = Vec::new();
        for accuser in accusers {
            let signer = accuser.clone();
            let vote = Vote { accuser, life, sign_ms: 0, silence, unanswered: silence, age: Duration::ZERO, ended };
            let made_up = own.sign(&statement_of_vote(&claim, &vote));
            let proof = made_up.map(|proof| Proof::new(tag_in(self, &signer), proof.signature()));
            let mut writer = DatagramWriter::new(DatagramKind::Gossip, 0, None);
            writer.push(&Update { claim: claim.clone(), vote: Some(vote), proof });
            several.push(writer.finish());
        }
        several
    }

    fn datagram(&self, liar: &mut Liar) -> Vec<u8> {
        use DatagramKind::{Ack, Gossip, Leave, LeaveAck, Nack, Ping, PingReq, Relayed};
        let kind = liar.pick(&[Gossip, Gossip, Gossip, Ping, Ack, PingReq, Relayed, Nack, Leave, LeaveAck]);
        let target = (kind == PingReq).then(|| self.pick_node(liar));
        let seq = liar.draws.below(200);
        let mut writer = DatagramWriter::new(kind, seq, target.as_ref());
        // Either the same subject repeatedly, each time with an incarnation above the refutation of the lie before, or
        // another subject each time.
        let (count, same) = (liar.draw(4), liar.draw(2) == 0);
        let first = self.update(liar);
        for nth in 0..count {
            let update = if same {
                let above = first.claim.incarnation.get().saturating_add(nth as u64 * 2);
                let claim = Claim { incarnation: Incarnation::from_raw(above), ..first.claim.clone() };
                Update { claim, ..first.clone() }
            } else {
                self.update(liar)
            };
            writer.push(&update);
        }
        writer.finish()
    }

    fn entries(&self, liar: &mut Liar) -> Vec<Entry> {
        (0..liar.draw(6)).map(|_| self.entry(liar)).collect()
    }

    fn entry(&self, liar: &mut Liar) -> Entry {
        let update = self.update(liar);
        // Some are said to be gone for so long that every node should forget them.
        let gone_for = match liar.draws.below(100_000) {
            _ if update.claim.state.is_live() => 0,
            0..10_000 => u64::from(u32::MAX),
            seconds => seconds,
        };
        Entry { update, metadata: None, gone_for: Duration::from_secs(gone_for) }
    }

    fn update(&self, liar: &mut Liar) -> Update {
        let base = self.pick_claim(liar);
        let incarnation = match liar.draw(8) {
            0 => base.incarnation.get().saturating_sub(1),
            1..4 => base.incarnation.get(),
            4 => base.incarnation.get().saturating_add(1 << 20),
            above => base.incarnation.get().saturating_add(above as u64 - 4),
        };
        let life = match liar.draw(6) {
            0 => base.life.get().saturating_sub(1 << 20),
            1 => base.life.get().saturating_add(1 << 20),
            _ => base.life.get(),
        };
        let elsewhere = self.pick_claim(liar).addr;
        let claim = Claim {
            incarnation: Incarnation::from_raw(incarnation),
            life: Life::from_raw(life),
            state: liar.pick(&[State::Alive, State::Suspect, State::Suspect, State::Failed, State::Left]),
            meta_version: base.meta_version + u32::from(liar.draw(4) == 0),
            addr: if liar.draw(6) == 0 { elsewhere } else { base.addr },
            ..base
        };
        let vote = (claim.state == State::Suspect).then(|| self.vote(liar));
        let signer = vote.as_ref().map_or(&claim.node, |vote| &vote.accuser).clone();
        let statement = match &vote {
            Some(vote) => statement_of_vote(&claim, vote),
            None => statement_of(&claim),
        };
        let own = &self.nodes[liar.node].seal;
        let proof = match liar.draw(8) {
            0 => None,
            1 => Some(Proof::new(CertificateTag(liar.draws.below(u64::MAX)), &[7; 66])),
            2 | 3 => {
                let at = liar.draw(liar.proofs.len());
                liar.proofs.get(at).cloned()
            }
            // Its own signature, even where it claims to be another node's.
            4 => own.sign(&statement).map(|proof| Proof::new(tag_in(self, &signer), proof.signature())),
            _ => own.sign(&statement),
        };
        Update { claim, vote, proof }
    }

    fn vote(&self, liar: &mut Liar) -> Vote {
        let span = |liar: &mut Liar| Duration::from_millis(liar.pick(&[0, 400, 1_500, 5_000, 20_000, 40_000]));
        let accuser = if liar.draw(2) == 0 { liar.node } else { liar.draw(self.nodes.len()) };
        let invented = liar.draw(6) == 0;
        let own = self.nodes[accuser].engine.swim().own();
        let name = if invented { NodeId::new(&format!("x{}", liar.draw(40))) } else { Ok(own.node.clone()) };
        let now_ms = u64::try_from(self.now.since_origin().as_millis()).unwrap_or(0);
        Vote {
            accuser: name.unwrap_or_else(|_| own.node.clone()),
            life: own.life,
            sign_ms: liar.pick(&[0, now_ms, now_ms.saturating_sub(3_000), u64::MAX]),
            silence: span(liar),
            unanswered: span(liar),
            age: span(liar),
            ended: liar.draw(5) == 0,
        }
    }

    fn pick_node(&self, liar: &mut Liar) -> NodeId {
        let at = liar.draw(self.nodes.len());
        self.nodes[at].name.clone()
    }

    /// What a member said about itself, or what was said about it recently.
    fn pick_claim(&self, liar: &mut Liar) -> Claim {
        if liar.draw(3) == 0 && !liar.claims.is_empty() {
            let at = liar.draw(liar.claims.len());
            return liar.claims[at].clone();
        }
        let at = liar.draw(self.nodes.len());
        let name = self.nodes[at].name.clone();
        let swim = self.nodes[liar.node].engine.swim();
        let held = swim.member(&name).map(|member| member.claim.clone());
        held.unwrap_or_else(|| self.nodes[at].engine.swim().own().clone())
    }
}

/// The tag of a node's certificate.
fn tag_in(world: &EngineWorld, node: &NodeId) -> CertificateTag {
    let holder = world.nodes.iter().find(|held| held.name == *node);
    holder.and_then(|held| held.seal.sign(b"")).map_or(CertificateTag(7), |proof| proof.certificate())
}
