//! Sending. Every datagram carries news, and urgent news gets datagrams of its own.

use cluster_types::{Instant, NodeId};

use super::pace::Urgency;
use super::packing::{Packed, Packer};
use crate::broadcast::{News, transmissions, vote_transmissions};
use crate::seal::statement_of_broadcast;
use crate::swim::known::links::any_of;
use crate::swim::shared::outbox::Purpose;
use crate::swim::{Output, Swim};
use crate::user_broadcasts::BroadcastError;
use crate::wire::exchange::WHOLE_MAX;
use crate::wire::{DatagramKind, DatagramWriter, Request, Update};

/// How much more often user broadcasts are sent than news of members. That news comes again when views are compared;
/// broadcasts do not. If each of n members sends a broadcast k times to random members, a given member misses it with a
/// probability of e^-k. With eight more rounds, no member misses it in 9,999 of 10,000 broadcasts.
const BROADCASTS_MORE: u32 = 8;

/// A tick gossips once for each so many queued votes: three datagrams hold two dozen, so each vote is sent about once a
/// second.
const VOTES_A_BATCH: usize = 100;

/// With this many batches in a tick, gossip takes about 200 kB/s.
const BATCHES_MAX: usize = 10;

/// How many linked members a node talks to, unless it has more neighbours: twice as many as it usually has.
const GOSSIP_PEERS_MAX: usize = 40;

/// A sequence number that no ping has, so that no ack matches it.
const NO_PING: u64 = 0;

impl Swim {
    /// Sends a message and fills the datagram with news.
    pub(crate) fn send(&mut self, now: Instant, to: &NodeId, kind: DatagramKind, seq: u64, target: Option<&NodeId>) {
        match kind {
            // The ping of a deaf node is no sign of life, so its answer promises nothing about a verdict.
            DatagramKind::Ping if self.isolation.is_deaf(now) => self.quorum.note_asked(now, to, NO_PING),
            DatagramKind::Ping if self.links.has(to) => self.quorum.note_asked(now, to, seq),
            _ => {}
        }
        let Packed { other_news: sent, broadcasts, .. } = self.send_filled(now, to, kind, seq, target);
        if sent.is_empty() && self.user_broadcasts.is_empty() {
            return;
        }
        let limit = transmissions(self.view.live() + 1);
        self.user_broadcasts.note_sent(&broadcasts, limit + BROADCASTS_MORE);
        for news in &sent {
            self.queue.note_sent(news, limit);
        }
    }

    /// A message with what this node says about itself, and without news.
    fn writer(
        &self,
        now: Instant,
        to: &NodeId,
        kind: DatagramKind,
        seq: u64,
        target: Option<&NodeId>,
    ) -> DatagramWriter {
        let writer = match kind {
            DatagramKind::Ack => DatagramWriter::ack(seq, self.plan.turn_of(now, to), !self.app_healthy)
                .with_clock(self.wall_clock.unix_s(now)),
            DatagramKind::Leave => DatagramWriter::leave(seq, self.own.facts.returns_within()),
            kind => DatagramWriter::new(kind, seq, target),
        };
        let writer = if self.isolation.is_deaf(now) { writer.deaf() } else { writer };
        if self.user_broadcasts.is_empty() {
            return writer;
        }
        writer.reserving_for_broadcasts().reserving_for(self.user_broadcasts.longest_proof())
    }

    /// Sends a small message to every other member by gossip. Delivery is best effort: each of them receives it at most
    /// once, as [`Output::Broadcast`].
    ///
    /// # Errors
    /// Fails if the message is too long, if too many broadcasts are in flight, or if this node is leaving.
    pub fn broadcast(&mut self, now: Instant, payload: &[u8]) -> Result<(), BroadcastError> {
        if self.leaving.is_some() {
            return Err(BroadcastError::Leaving);
        }
        let broadcast = self.user_broadcasts.begin(self.own.node.clone(), self.own.life, payload)?;
        if self.demands_proofs()
            && let Some(proof) = self.seal.sign(&statement_of_broadcast(&broadcast))
        {
            self.user_broadcasts.prove(broadcast, proof);
        }
        self.pace.raise_urgency(Urgency::Fanout);
        self.flush(now);
        Ok(())
    }

    /// Tells `to` what `subject` is accused of, if anything.
    pub(crate) fn send_accusation(&mut self, now: Instant, to: &NodeId, subject: &NodeId) {
        if let Some(accusation) = self.records(now).accusation_of(subject) {
            self.send_update(now, to, &accusation);
        }
    }

    /// Sends one update, and nothing else.
    pub(crate) fn send_update(&mut self, now: Instant, to: &NodeId, update: &Update) {
        let mut writer = self.writer(now, to, DatagramKind::Gossip, 0, None);
        writer.push(update);
        self.outbox.emit(Output::Datagram { to: to.clone(), bytes: writer.finish() });
    }

    /// Sends a ping that belongs to no round. Any packet in return is a sign of life; a missing one means nothing.
    pub(crate) fn ping(&mut self, now: Instant, to: &NodeId) {
        let seq = self.rounds.next_seq();
        self.send(now, to, DatagramKind::Ping, seq, None);
    }

    /// Sends a message and fills the datagram with news. Of that, only the votes that rest on silence count as sent.
    fn send_filled(
        &mut self,
        now: Instant,
        to: &NodeId,
        kind: DatagramKind,
        seq: u64,
        target: Option<&NodeId>,
    ) -> Packed {
        if !self.links.has(to) {
            return Packed::default();
        }
        let mut writer = self.writer(now, to, kind, seq, target);
        let packed = self.packer(now).fill(&mut writer, to, kind);
        // After a failure, pings go to members that may be dead as well.
        if kind != DatagramKind::Ping {
            packed.votes.iter().for_each(|vote| self.queue.note_sent(vote, vote_transmissions(self.view.live())));
        }
        // Gossip without news would say nothing.
        if kind != DatagramKind::Gossip || writer.has_news() {
            self.outbox.emit(Output::Datagram { to: to.clone(), bytes: writer.finish() });
        }
        packed
    }

    fn packer(&self, now: Instant) -> Packer<'_> {
        let Self { links, queue, user_broadcasts, .. } = self;
        Packer { records: self.records(now), links, queue, user_broadcasts }
    }

    /// The linked members that this node talks to unasked. A seed has a link to every node that it let in: it can neither
    /// talk to them all, nor take a share of the traffic of each.
    pub(crate) fn gossip_peers(&self) -> Vec<NodeId> {
        let mut live = self.links.live(&self.view);
        if live.len() > GOSSIP_PEERS_MAX {
            live.sort_by_key(|node| (!self.plan.is_neighbour(node), self.view.is_suspect(node)));
            live.truncate(live.partition_point(|node| self.plan.is_neighbour(node)).max(GOSSIP_PEERS_MAX));
        }
        if let Some(seed) = self.surge.busy_seed().filter(|seed| !self.plan.is_neighbour(seed))
            && live.iter().any(|node| node != seed && !self.view.is_suspect(node))
        {
            live.retain(|node| node != seed);
        }
        live
    }

    fn fanout_peers(&mut self) -> Vec<NodeId> {
        let mut gossip_peers = self.gossip_peers();
        self.draws.shuffle(&mut gossip_peers);
        gossip_peers.truncate(self.config.gossip_fanout);
        gossip_peers
    }

    /// The gossip tick: sends the news to a few members.
    pub(crate) fn gossip(&mut self, now: Instant) {
        // If a vote waited for more than a second or two at each member, it would not reach the others before the
        // verdict is due.
        let batches = (self.queue.votes() / VOTES_A_BATCH).clamp(1, BATCHES_MAX);
        let sent_before = self.queue.times_sent_total();
        let few = |_| self.fanout_peers();
        for to in (0..batches).flat_map(few).collect::<Vec<_>>() {
            self.send(now, &to, DatagramKind::Gossip, 0, None);
        }
        if self.queue.times_sent_total() == sent_before {
            // Votes that were withdrawn, and news about the only gossip peer.
            let (gossip_peers, packer) = (self.gossip_peers(), self.packer(now));
            let is_stale = |news: &&News| gossip_peers.iter().all(|to| packer.update_for(news, to).is_none());
            let stale = self.queue.iter().filter(|_| !gossip_peers.is_empty()).filter(is_stale);
            stale.cloned().collect::<Vec<_>>().iter().for_each(|news| self.queue.remove(news));
        }
        // A datagram holds ten updates. If there are many more, comparing views is faster.
        if self.queue.iter().filter(|news| matches!(news, News::Claim(_))).nth(WHOLE_MAX).is_some() {
            self.timers.sync_soon(now, &mut self.draws);
        }
        // Without links, news cannot be sent and would keep the tick running. It is sent when a link comes up.
        if self.links.is_empty() {
            self.pace.rest_until(now + self.config.sync_interval);
        }
    }

    /// Tells members that sent outdated news what is known here, at once.
    fn correct(&mut self, now: Instant) {
        if self.corrections.is_empty() {
            return;
        }
        let mut corrections = std::mem::take(&mut self.corrections);
        let update_for =
            |to: &NodeId, about: &NodeId| self.records(now).last_known(about).filter(|_| self.links.has(to));
        let due = corrections.take(now, update_for);
        self.corrections = corrections;
        for (to, updates) in due {
            let mut writer = self.writer(now, &to, DatagramKind::Gossip, 0, None);
            for update in &updates {
                if !writer.push(update) {
                    let full = std::mem::replace(&mut writer, self.writer(now, &to, DatagramKind::Gossip, 0, None));
                    self.outbox.emit(Output::Datagram { to: to.clone(), bytes: full.finish() });
                    writer.push(update);
                }
            }
            self.outbox.emit(Output::Datagram { to, bytes: writer.finish() });
        }
    }

    /// Ends the handling of an input: news that it made urgent is sent now. Except for votes, this does not count as
    /// sent: few links may be up yet, for example on a node that has just joined, and the ticks have to reach further.
    pub(crate) fn flush(&mut self, now: Instant) {
        self.settle_plan(now);
        self.correct(now);
        while let Some((from, request)) = self.parked.poll_request() {
            self.outbox.request(&from, &request);
        }
        let gossip_peers = match self.pace.take_urgency(now) {
            Urgency::NextTick => return,
            Urgency::Fanout | Urgency::Repeat => self.fanout_peers(),
            Urgency::AllLinks => self.gossip_peers(),
        };
        for to in gossip_peers {
            self.send_filled(now, &to, DatagramKind::Gossip, 0, None);
        }
    }

    pub(crate) fn sync_with(&mut self, now: Instant, node: &NodeId) {
        let root = self.lists(now).digest().root();
        self.outbox.request_as(node, &Request::Sync { root }, Purpose::Sync);
    }

    pub(crate) fn sync_with_any(&mut self, now: Instant) {
        let mut peers = self.gossip_peers();
        let partner = std::mem::take(&mut self.timers.sync_partner);
        if peers.iter().any(|peer| partner.allows(peer)) {
            peers.retain(|peer| partner.allows(peer));
        }
        if let Some(peer) = any_of(&peers, &mut self.draws) {
            self.sync_with(now, &peer);
        }
    }

    /// Applies membership changes: other subjects, other links.
    pub(crate) fn settle_plan(&mut self, now: Instant) {
        if self.plan.settle(now) {
            self.outbox.emit(Output::LinksChanged);
            // A new subject may have an overdue heartbeat.
            self.timers.heartbeats_due_at = now;
            // Members that only observe this node have no heartbeat to check.
            for node in self.plan.neighbours().iter().filter(|node| self.plan.spacing(node).is_none()) {
                if let Some(contact) = self.view.contact_mut(node) {
                    contact.heartbeat = None;
                }
            }
            let (neighbours, links, rounds) = (self.plan.neighbours(), &self.links, &self.rounds);
            self.view.retain_contacts(|node| {
                neighbours.contains(node) || links.has(node) || rounds.values().any(|round| round.target == *node)
            });
        }
    }
}
