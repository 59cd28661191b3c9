//! Sending. Every datagram carries news, and urgent news gets datagrams of its own.

use cluster_types::{Instant, NodeId};

use super::pace::Urgency;
use super::packing::{Packed, Packer};
use super::{Gossip, GossipState};
use crate::broadcast::{News, transmissions, vote_transmissions};
use crate::swim::known::links::any_of;
use crate::swim::output::Output;
use crate::swim::shared::outbox::Purpose;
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

/// A sequence number that no ping has, so that no ack matches it.
const NO_PING: u64 = 0;

impl Gossip<'_> {
    /// Sends a message and fills the datagram with news.
    pub(crate) fn send(&mut self, now: Instant, to: &NodeId, kind: DatagramKind, seq: u64, target: Option<&NodeId>) {
        match kind {
            // The ping of a deaf node is no sign of life, so its answer promises nothing about a verdict.
            DatagramKind::Ping if self.shared.isolation.is_deaf(now) => self.shared.quorum.note_asked(now, to, NO_PING),
            DatagramKind::Ping if self.shared.links.has(to) => self.shared.quorum.note_asked(now, to, seq),
            _ => {}
        }
        let Packed { other_news: sent, broadcasts, .. } = self.send_filled(now, to, kind, seq, target);
        if sent.is_empty() && self.state.user_broadcasts.is_empty() {
            return;
        }
        let limit = transmissions(self.shared.view.live() + 1);
        self.state.user_broadcasts.note_sent(&broadcasts, limit + BROADCASTS_MORE);
        for news in &sent {
            self.state.queue.note_sent(news, limit);
        }
    }

    /// Tells `to` what `subject` is accused of, if anything.
    pub(crate) fn send_accusation(&mut self, now: Instant, to: &NodeId, subject: &NodeId) {
        if let Some(accusation) = self.shared.records(now).accusation_of(subject) {
            self.send_update(now, to, &accusation);
        }
    }

    /// Sends one update, and nothing else.
    pub(crate) fn send_update(&mut self, now: Instant, to: &NodeId, update: &Update) {
        let mut writer = self.writer(now, to, DatagramKind::Gossip, 0, None);
        writer.push(update);
        self.shared.outbox.emit(Output::Datagram { to: to.clone(), bytes: writer.finish() });
    }

    /// Sends the news to a few members, if a tick is due.
    pub(crate) fn tick(&mut self, now: Instant) {
        if !self.state.has_news() || !self.state.pace.take_tick(now) {
            return;
        }
        // If a vote waited for more than a second or two at each member, it would not reach the others before the
        // verdict is due.
        let batches = (self.state.queue.votes() / VOTES_A_BATCH).clamp(1, BATCHES_MAX);
        let sent_before = self.state.queue.times_sent_total();
        let recipients: Vec<NodeId> = (0..batches).flat_map(|_| self.fanout_peers()).collect();
        for to in recipients {
            self.send(now, &to, DatagramKind::Gossip, 0, None);
        }
        if self.state.queue.times_sent_total() == sent_before {
            // Votes that were withdrawn, and news about the only gossip peer.
            let gossip_peers = self.shared.gossip_peers();
            let packer = self.packer(now);
            let is_stale = |news: &&News| gossip_peers.iter().all(|to| packer.update_for(news, to).is_none());
            let stale = self.state.queue.iter().filter(|_| !gossip_peers.is_empty()).filter(is_stale);
            let stale: Vec<News> = stale.cloned().collect();
            for news in &stale {
                self.state.queue.remove(news);
            }
        }
        // A datagram holds ten updates. If there are many more, comparing views is faster.
        if self.state.queue.iter().filter(|news| matches!(news, News::Claim(_))).nth(WHOLE_MAX).is_some() {
            self.shared.timers.sync_soon(now, &mut self.shared.draws);
        }
        // Without links, news cannot be sent and would keep the tick running. It is sent when a link comes up.
        if self.shared.links.is_empty() {
            self.state.pace.rest_until(now + self.shared.config.sync_interval);
        }
    }

    /// Sends the news that the present input has made urgent. Except for votes, this does not count as sent: few links
    /// may be up yet, for example on a node that has just joined, and the ticks have to reach further.
    pub(crate) fn send_urgent(&mut self, now: Instant) {
        let gossip_peers = match self.state.pace.take_urgency(now) {
            Urgency::NextTick => return,
            Urgency::Fanout | Urgency::Repeat => self.fanout_peers(),
            Urgency::AllLinks => self.shared.gossip_peers(),
        };
        for to in gossip_peers {
            self.send_filled(now, &to, DatagramKind::Gossip, 0, None);
        }
    }

    /// Tells members that sent outdated news what is known here, at once.
    pub(crate) fn send_corrections(&mut self, now: Instant) {
        if self.state.corrections.is_empty() {
            return;
        }
        let records = self.shared.records(now);
        let update_for = |to: &NodeId, about: &NodeId| records.last_known(about).filter(|_| self.shared.links.has(to));
        let due = self.state.corrections.take(now, update_for);
        for (to, updates) in due {
            let mut writer = self.writer(now, &to, DatagramKind::Gossip, 0, None);
            for update in &updates {
                if !writer.push(update) {
                    let full = std::mem::replace(&mut writer, self.writer(now, &to, DatagramKind::Gossip, 0, None));
                    self.shared.outbox.emit(Output::Datagram { to: to.clone(), bytes: full.finish() });
                    writer.push(update);
                }
            }
            self.shared.outbox.emit(Output::Datagram { to, bytes: writer.finish() });
        }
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
        if !self.shared.links.has(to) {
            return Packed::default();
        }
        let mut writer = self.writer(now, to, kind, seq, target);
        let packed = self.packer(now).fill(&mut writer, to, kind);
        // After a failure, pings go to members that may be dead as well.
        if kind != DatagramKind::Ping {
            for vote in &packed.votes {
                self.state.queue.note_sent(vote, vote_transmissions(self.shared.view.live()));
            }
        }
        // Gossip without news would say nothing.
        if kind != DatagramKind::Gossip || writer.has_news() {
            self.shared.outbox.emit(Output::Datagram { to: to.clone(), bytes: writer.finish() });
        }
        packed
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
            DatagramKind::Ack => DatagramWriter::ack(seq, self.shared.plan.turn_of(now, to), !self.shared.app_healthy)
                .with_clock(self.shared.wall_clock.unix_s(now)),
            DatagramKind::Leave => DatagramWriter::leave(seq, self.shared.own.facts.returns_within()),
            kind => DatagramWriter::new(kind, seq, target),
        };
        let writer = if self.shared.isolation.is_deaf(now) { writer.deaf() } else { writer };
        if self.state.user_broadcasts.is_empty() {
            return writer;
        }
        writer.reserving_for_broadcasts().reserving_for(self.state.user_broadcasts.longest_proof())
    }

    fn packer(&self, now: Instant) -> Packer<'_> {
        let GossipState { queue, user_broadcasts, .. } = &*self.state;
        Packer { records: self.shared.records(now), links: &self.shared.links, queue, user_broadcasts }
    }

    fn fanout_peers(&mut self) -> Vec<NodeId> {
        let mut gossip_peers = self.shared.gossip_peers();
        self.shared.draws.shuffle(&mut gossip_peers);
        gossip_peers.truncate(self.shared.config.gossip_fanout);
        gossip_peers
    }

    pub(crate) fn sync_with(&mut self, now: Instant, node: &NodeId) {
        let root = self.shared.lists(now).digest().root();
        self.shared.outbox.request_as(node, &Request::Sync { root }, Purpose::Sync);
    }

    pub(crate) fn sync_with_any(&mut self, now: Instant) {
        let mut peers = self.shared.gossip_peers();
        let partner = std::mem::take(&mut self.shared.timers.sync_partner);
        if peers.iter().any(|peer| partner.allows(peer)) {
            peers.retain(|peer| partner.allows(peer));
        }
        if let Some(peer) = any_of(&peers, &mut self.shared.draws) {
            self.sync_with(now, &peer);
        }
    }
}
