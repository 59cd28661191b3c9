//! One core, driven by the test: the test plays the peers, moves the time and reads the outputs.

use std::sync::Arc;
use std::time::Duration;

use cluster_gossip::internal::wire::{Datagram, DatagramKind, DatagramWriter, Update};
use cluster_gossip::{Grounds, NoSeal, Output, PeerInfo, Seal, Statement, Swim, SwimConfig, Vote};
use cluster_types::{Claim, Incarnation, Instant, Life, Metadata, NodeId, Seed, State};

pub(crate) const BOOT_MS: u64 = 1_795_000_000_000;

pub(crate) fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

pub(crate) fn node(name: &str) -> NodeId {
    name.parse().expect("a name")
}

/// The claim that a peer makes about itself.
pub(crate) fn alive(name: &str) -> Claim {
    let port = 1_000 + u16::from(name.as_bytes()[0]);
    let addr = std::net::SocketAddr::from(([10, 0, 0, 1], port));
    Claim::alive(node(name), Life::new(BOOT_MS, 7), Incarnation::from_unix_ms(BOOT_MS), addr)
}

pub(crate) fn state(claim: Claim, state: State) -> Claim {
    Claim { state, ..claim }
}

pub(crate) fn raised(claim: Claim, by: u64) -> Claim {
    Claim { incarnation: Incarnation::from_raw(claim.incarnation.get() + by), ..claim }
}

/// Node "m", and its outputs since the last call of `read`.
pub(crate) struct Hand {
    pub(crate) swim: Swim,
    pub(crate) now: Instant,
    outputs: Vec<Output>,
}

impl Hand {
    /// Creates node "m", which knows these peers and is linked to them.
    pub(crate) fn with(peers: &[&str]) -> Self {
        Self::sealed(peers, Arc::new(NoSeal))
    }

    /// As [`with`](Self::with), with a seal.
    pub(crate) fn sealed(peers: &[&str], seal: Arc<dyn Seal>) -> Self {
        Self::named("m", peers, seal)
    }

    /// As [`sealed`](Self::sealed), with another name.
    pub(crate) fn named(own: &str, peers: &[&str], seal: Arc<dyn Seal>) -> Self {
        Self::configured(own, peers, seal, SwimConfig::lan())
    }

    /// As [`named`](Self::named), with other settings.
    pub(crate) fn configured(own: &str, peers: &[&str], seal: Arc<dyn Seal>, config: SwimConfig) -> Self {
        let cluster = "test".parse().expect("a name");
        let now = Instant::ORIGIN;
        let swim = Swim::new(config, &cluster, alive(own), Metadata::default(), BOOT_MS, Seed::new(5), now);
        let swim = swim.with_seal(seal);
        let mut hand = Self { swim, now, outputs: Vec::new() };
        for peer in peers {
            hand.link(peer);
            hand.hear(peer, &[alive(peer)]);
        }
        hand.read();
        hand
    }

    /// As [`with`](Self::with), ten seconds later: there is no news left, and every peer has just been heard.
    pub(crate) fn settled(peers: &[&str]) -> Self {
        let mut hand = Self::with(peers);
        hand.pass(ms(10_000), peers);
        peers.iter().for_each(|peer| hand.hear(peer, &[]));
        hand.read();
        hand
    }

    pub(crate) const fn over(swim: Swim) -> Self {
        Self { swim, now: Instant::ORIGIN, outputs: Vec::new() }
    }

    pub(crate) fn grounds(&self, peer: &str) -> Grounds {
        self.swim.explain(self.now, &node(peer)).expect("a member")
    }

    pub(crate) fn state_of(&self, peer: &str) -> State {
        self.grounds(peer).member.state()
    }

    /// As [`pass`](Self::pass), but returns all outputs.
    pub(crate) fn record(&mut self, span_ms: u64, answering: &[&str]) -> Log {
        let (began, mut log) = (self.now, Vec::new());
        loop {
            while let Some(output) = self.swim.poll_output() {
                if let Some((to, seq)) = sent(&output).and_then(ping).filter(|(to, _)| answering.contains(&&**to)) {
                    self.receive(&to, DatagramKind::Ack, seq, None, &[]);
                }
                log.push((self.now.since(began).as_millis(), output));
            }
            if self.swim.next_deadline() > began + ms(span_ms) {
                self.now = began + ms(span_ms);
                return Log(log);
            }
            self.step();
        }
    }

    /// Ends a loop that waits for something that never happens.
    pub(crate) fn assert_within_a_minute(&self, since: Instant) {
        assert!(self.now.since(since) < ms(60_000), "waited for a minute in vain");
    }

    pub(crate) fn link(&mut self, peer: &str) {
        self.swim.handle_link_up(self.now, PeerInfo::from(&alive(peer)));
    }

    /// Delivers a datagram from a peer.
    pub(crate) fn receive(
        &mut self,
        from: &str,
        kind: DatagramKind,
        seq: u64,
        target: Option<&str>,
        updates: &[Update],
    ) {
        let target = target.map(node);
        let mut writer = DatagramWriter::new(kind, seq, target.as_ref());
        assert!(updates.iter().all(|update| writer.push(update)));
        self.swim.handle_datagram(self.now, &node(from), &writer.finish());
    }

    /// Delivers gossip from a peer.
    pub(crate) fn hear(&mut self, from: &str, claims: &[Claim]) {
        let updates: Vec<Update> = claims.iter().map(|claim| Update::unproven(claim.clone())).collect();
        self.receive(from, DatagramKind::Gossip, 0, None, &updates);
    }

    /// Delivers a vote that `from` passes on.
    pub(crate) fn handle_vote(&mut self, from: &str, subject: Claim, accuser: &str, silent: Duration) {
        // As if the accuser's clock showed the same time as this node's.
        let sign_ms =
            u64::try_from((self.now - silent).since_origin().as_millis()).expect("less than half a billion years");
        self.hear_copy(from, subject, (accuser, sign_ms), silent);
    }

    /// Delivers a vote that counts from this sign of life, by the accuser's clock.
    pub(crate) fn hear_copy(&mut self, from: &str, subject: Claim, (accuser, sign_ms): (&str, u64), silent: Duration) {
        self.hear_aged(from, subject, (accuser, sign_ms), (silent, Duration::ZERO));
    }

    /// As [`hear_copy`](Self::hear_copy), with a vote that is as old as `from` says.
    pub(crate) fn hear_aged(
        &mut self,
        from: &str,
        subject: Claim,
        (accuser, sign_ms): (&str, u64),
        (silent, age): (Duration, Duration),
    ) {
        let life = Life::new(1, 1);
        let vote =
            Vote { accuser: node(accuser), life, sign_ms, silence: silent, unanswered: silent, age, ended: false };
        let update = Update { claim: state(subject, State::Suspect), vote: Some(vote), proof: None };
        self.receive(from, DatagramKind::Gossip, 0, None, &[update]);
    }

    /// Moves the time to the next deadline and handles it.
    pub(crate) fn step(&mut self) {
        self.now = self.now.max(self.swim.next_deadline());
        self.swim.handle_timeout(self.now);
    }

    /// Steps until `span` has passed. The `answering` peers answer every ping at once.
    pub(crate) fn pass(&mut self, span: Duration, answering: &[&str]) {
        let until = self.now + span;
        while self.swim.next_deadline() <= until {
            self.step();
            self.answer_pings(answering);
        }
        self.now = until;
    }

    fn answer_pings(&mut self, answering: &[&str]) {
        self.collect();
        let pings: Vec<(String, u64)> = self.outputs.iter().filter_map(sent).filter_map(ping).collect();
        self.outputs
            .retain(|output| sent(output).and_then(ping).is_none_or(|(to, _)| !answering.contains(&to.as_str())));
        for (to, seq) in pings {
            if answering.contains(&to.as_str()) {
                self.receive(&to, DatagramKind::Ack, seq, None, &[]);
            }
        }
    }

    fn collect(&mut self) {
        while let Some(output) = self.swim.poll_output() {
            self.outputs.push(output);
        }
    }

    /// All outputs since the last call.
    pub(crate) fn read(&mut self) -> Vec<Output> {
        self.collect();
        std::mem::take(&mut self.outputs)
    }

    /// The datagrams since the last call, with their recipients.
    pub(crate) fn sent(&mut self) -> Vec<(String, Datagram)> {
        self.read().iter().filter_map(sent).collect()
    }

    /// The statements published since the last call.
    pub(crate) fn published(&mut self) -> Vec<Statement> {
        let published = |output| if let Output::Publish(statement) = output { Some(statement) } else { None };
        self.read().into_iter().filter_map(published).collect()
    }
}

/// Outputs, each with its time in milliseconds since the recording began.
pub(crate) struct Log(pub(crate) Vec<(u128, Output)>);

impl Log {
    pub(crate) fn times(&self, wanted: impl Fn(&Output) -> bool) -> Vec<u128> {
        self.0.iter().filter(|(_, output)| wanted(output)).map(|(at, _)| *at).collect()
    }

    pub(crate) fn datagrams(&self, wanted: impl Fn(&str, &Datagram) -> bool) -> Vec<u128> {
        self.times(|output| sent(output).is_some_and(|(to, datagram)| wanted(&to, &datagram)))
    }

    pub(crate) fn of_kind(&self, kind: DatagramKind) -> Vec<u128> {
        self.datagrams(|_, datagram| datagram.kind == kind)
    }

    pub(crate) fn pings_to(&self, peer: &str) -> Vec<u128> {
        self.datagrams(|to, datagram| to == peer && datagram.kind == DatagramKind::Ping)
    }

    pub(crate) fn syncs(&self) -> Vec<u128> {
        self.times(|output| matches!(output, Output::Request { kind: 33, .. }))
    }

    /// When a member was first published in this state.
    pub(crate) fn became(&self, peer: &str, state: State) -> Option<u128> {
        let is_it = |claim: &Claim| (claim.node.as_str(), claim.state) == (peer, state);
        self.times(|output| matches!(output, Output::Publish(said) if is_it(said.claim()))).first().copied()
    }
}

fn sent(output: &Output) -> Option<(String, Datagram)> {
    match output {
        Output::Datagram { to, bytes } => {
            Some((to.to_string(), Datagram::decode(bytes).expect("what we send decodes")))
        }
        _ => None,
    }
}

fn ping((to, datagram): (String, Datagram)) -> Option<(String, u64)> {
    (datagram.kind == DatagramKind::Ping).then_some((to, datagram.seq))
}
