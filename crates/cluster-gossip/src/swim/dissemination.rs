//! What each datagram carries. Every datagram carries news, and urgent news gets datagrams of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_sites::{buggify, reachable};
use cluster_types::{Instant, Member, NodeId, State};

use super::view::MemberRecord;
use super::{Output, Swim};
use crate::broadcast::{News, Rank, transmissions, vote_transmissions};
use crate::seal::statement_of_broadcast;
use crate::sites;
use crate::user_broadcasts::{BroadcastError, BroadcastId};
use crate::wire::exchange::WHOLE_MAX;
use crate::wire::{DatagramKind, DatagramWriter, Update};

/// How many members must be told at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// None: the next tick will do.
    None,
    /// As many as a tick reaches.
    Some,
    /// As many, and soon again if there is more: a verdict is waiting for two votes, or must be overtaken.
    Soon,
    /// All linked members.
    Everybody,
}

/// How much more often user broadcasts are sent than news of members. That news comes again when views are compared;
/// broadcasts do not. If each of n members sends a broadcast k times to random members, a given member misses it with a
/// probability of e^-k. With eight more rounds, no member misses it in 9,999 of 10,000 broadcasts.
const BROADCASTS_MORE: u32 = 8;

/// How long votes for a verdict on evidence wait for each other, so that the votes on several crashes are sent
/// together.
const SOON: Duration = Duration::from_millis(2);

/// A tick gossips once for each so many queued votes: three datagrams hold two dozen, so each vote is sent about once a
/// second.
const VOTES_A_BATCH: usize = 100;

/// With this many batches in a tick, gossip takes about 200 kB/s.
const BATCHES_MAX: usize = 10;

/// The shortest time between two corrections of the same member about the same subject.
const CORRECTED_EVERY: Duration = Duration::from_millis(100);

/// A sequence number that no ping has, so that no ack matches it.
const NO_PING: u64 = 0;

/// Answers to outdated news, by the peer that sent it and the member that it was about.
#[derive(Debug, Default)]
pub(super) struct Corrections {
    pub(super) due: BTreeSet<(NodeId, NodeId)>,
    /// When each was last sent.
    sent: BTreeMap<(NodeId, NodeId), Instant>,
}

impl Swim {
    /// Sends a message and fills the datagram with news.
    pub(super) fn send(&mut self, now: Instant, to: &NodeId, kind: DatagramKind, seq: u64, target: Option<&NodeId>) {
        match kind {
            // The ping of a deaf node is no sign of life, so its answer promises nothing about a verdict.
            DatagramKind::Ping if self.solitude.is_deaf(now) => self.reputation.note_asked(now, to, NO_PING),
            DatagramKind::Ping if self.links.contains_key(to) => self.reputation.note_asked(now, to, seq),
            _ => {}
        }
        let (sent, broadcasts) = self.send_filled(now, to, kind, seq, target);
        if sent.is_empty() && self.user_broadcasts.is_empty() {
            return;
        }
        let limit = transmissions(self.view.live() + 1);
        self.user_broadcasts.note_sent(&broadcasts, limit + BROADCASTS_MORE);
        for news in &sent {
            self.queue.note_sent(news, limit);
        }
    }

    /// Sends a message and fills the datagram with news. Counts the votes that rest on silence, and returns the other
    /// news that it sent, without counting it.
    fn send_filled(
        &mut self,
        now: Instant,
        to: &NodeId,
        kind: DatagramKind,
        seq: u64,
        target: Option<&NodeId>,
    ) -> (Vec<News>, Vec<BroadcastId>) {
        let (mut sent, mut votes) = (Vec::new(), Vec::new());
        if !self.links.contains_key(to) {
            return (sent, Vec::new());
        }
        let mut writer = self.writer(now, to, kind, seq, target);
        // A member that is suspected or considered gone is told so in every datagram, until it has refuted it.
        if let Some(accusation) = self.accusation_of(now, to) {
            writer.push(&accusation);
        }
        // A suspect may well be dead, so the datagram carries no other news to it.
        let answers_for_others = matches!(kind, DatagramKind::PingReq | DatagramKind::Nack | DatagramKind::Relayed);
        let listens = !self.suspects.contains(to) && !answers_for_others;
        // When many members fail, there are many probes and many votes. The gossip ticks keep their product in bounds.
        let last = if kind == DatagramKind::Gossip { Rank::Confirmation } else { Rank::Membership };
        for news in self.queue.up_to(last).take_while(|_| listens) {
            let Some(update) = self.update_for(now, news, to) else {
                continue;
            };
            if !writer.push(&update) {
                reachable!(sites::DATAGRAM_FULL);
                break;
            }
            let by_silence = update.vote.is_some_and(|vote| !vote.ended);
            if by_silence { &mut votes } else { &mut sent }.push(news.clone());
            if buggify!(sites::SMALL_DATAGRAM) {
                break;
            }
        }
        // After a failure, pings go to members that may be dead as well.
        if kind != DatagramKind::Ping {
            votes.iter().for_each(|vote| self.queue.note_sent(vote, vote_transmissions(self.view.live())));
        }
        let broadcasts = if listens { self.push_broadcasts(&mut writer, to) } else { Vec::new() };
        // Gossip without news would say nothing.
        if kind != DatagramKind::Gossip || writer.has_news() {
            self.emit(Output::Datagram { to: to.clone(), bytes: writer.finish() });
        }
        (sent, broadcasts)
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
        let writer = if self.solitude.is_deaf(now) { writer.deaf() } else { writer };
        if self.user_broadcasts.is_empty() {
            return writer;
        }
        writer.reserving_for_broadcasts().reserving_for(self.user_broadcasts.longest_proof())
    }

    /// Adds user broadcasts after the news of members. Returns those that count as sent.
    fn push_broadcasts(&self, writer: &mut DatagramWriter, to: &NodeId) -> Vec<BroadcastId> {
        let mut sent = Vec::new();
        if self.user_broadcasts.is_empty() {
            return sent;
        }
        for broadcast in self.user_broadcasts.next() {
            let proof = self.user_broadcasts.proof_of(&broadcast.id);
            // The origin knows its own broadcast, so this counts as sent.
            if broadcast.id.origin != *to && !writer.push_signed_broadcast(broadcast, proof) {
                break;
            }
            sent.push(broadcast.id.clone());
        }
        sent
    }

    /// Sends a small message to all members by gossip. Delivery is best effort: each member receives it at most once,
    /// as [`Output::Broadcast`].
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
        self.urgency = self.urgency.max(Urgency::Some);
        self.flush(now);
        Ok(())
    }

    /// Tells `to` what `subject` is accused of, if anything.
    pub(super) fn send_accusation(&mut self, now: Instant, to: &NodeId, subject: &NodeId) {
        let Some(accusation) = self.accusation_of(now, subject) else { return };
        let mut writer = self.writer(now, to, DatagramKind::Gossip, 0, None);
        writer.push(&accusation);
        self.emit(Output::Datagram { to: to.clone(), bytes: writer.finish() });
    }

    fn accusation_of(&self, now: Instant, node: &NodeId) -> Option<Update> {
        let claim = self.view.claim(node)?;
        if self.solitude.is_unshared(node) {
            return None;
        }
        match claim.state {
            State::Suspect => Some(self.accusation(now, claim.clone())),
            // A member that leaves knows that it does. But a live member must hear that others believe it has left.
            State::Away | State::Failed | State::Left => self.update_of(node),
            State::Alive => None,
        }
    }

    /// The update for a piece of news. `None` if the news is outdated, or if `to` does not need to hear it.
    fn update_for(&self, now: Instant, news: &News, to: &NodeId) -> Option<Update> {
        match news {
            News::Claim(node) if *node == self.own.node => Some(self.own_update()),
            News::Claim(node) => {
                let word = self.update_of(node)?;
                // A member knows that it is alive. But another life under its name is news to it.
                let same_life = self.links.get(to).is_some_and(|peer| peer.life == word.claim.life);
                (node != to || !same_life).then_some(word)
            }
            News::Vote { subject, accuser } if subject != to && accuser != to && !self.queue.is_held_by(news, to) => {
                let held_vote = self.vote_of(subject, accuser, now);
                let (vote, proof) = held_vote.filter(|(vote, proof)| {
                    // This node may send its own vote unsigned, over its own link.
                    vote.accuser == self.own.node || self.can_relay(proof.as_ref())
                })?;
                Some(Update { claim: self.view.claim(subject)?.clone(), vote: Some(vote), proof })
            }
            News::Vote { .. } => None,
        }
    }

    /// This node's own claim.
    pub(super) fn own_update(&self) -> Update {
        Update { claim: self.own.clone(), vote: None, proof: self.own_proof.clone() }
    }

    /// The record of a member as an update, with its signature if it made the claim itself.
    pub(super) fn update_of(&self, node: &NodeId) -> Option<Update> {
        self.view.get(node).filter(|_| !self.solitude.is_unshared(node)).map(MemberRecord::word)
    }

    /// A member is alive. If it had been suspected for long, verdicts on it may be moments away, and the refutation has to
    /// overtake them at every member.
    pub(super) fn hasten_late_refutation(&mut self, now: Instant, before: Option<&Member>) {
        let suspected_since = before.filter(|before| before.state() == State::Suspect).map(|before| before.since);
        if suspected_since.is_some_and(|since| now.since(since) >= self.config.budget.total() / 4) {
            self.urgency = self.urgency.max(Urgency::Soon);
            self.speed_up_gossip(now);
        }
    }

    /// Sends one member the news that there is.
    pub(super) fn gossip_to(&mut self, now: Instant, to: &NodeId) {
        self.send(now, to, DatagramKind::Gossip, 0, None);
    }

    /// The live members that this node is linked to.
    pub(super) fn live_linked(&self) -> Vec<NodeId> {
        self.links.keys().filter(|node| self.view.is_live(node)).cloned().collect()
    }

    /// A few linked members, chosen at random.
    fn some(&mut self) -> Vec<NodeId> {
        let mut live_linked = self.live_linked();
        self.draws.shuffle(&mut live_linked);
        live_linked.truncate(self.config.gossip_fanout);
        live_linked
    }

    /// Removes news that no linked member needs to hear: votes that were withdrawn, and news about the only listener.
    fn drop_stale_news(&mut self, now: Instant) {
        let live_linked = self.live_linked();
        let stale = |news: &&News| live_linked.iter().all(|to| self.update_for(now, news, to).is_none());
        let stale: Vec<News> = self.queue.iter().filter(stale).cloned().collect();
        if !live_linked.is_empty() {
            stale.iter().for_each(|news| self.queue.remove(news));
        }
    }

    /// How many times over a tick gossips. If a vote waited for more than a second or two at each member, it would not
    /// reach the others before the verdict is due.
    fn batches(&self) -> usize {
        (self.queue.votes() / VOTES_A_BATCH).clamp(1, BATCHES_MAX)
    }

    /// The gossip tick: sends the news to a few members.
    pub(super) fn gossip(&mut self, now: Instant) {
        let mut has_sent = false;
        for to in (0..self.batches()).flat_map(|_| self.some()).collect::<Vec<_>>() {
            let waiting = self.queue.times_sent_total();
            self.gossip_to(now, &to);
            has_sent |= self.queue.times_sent_total() > waiting;
        }
        if !has_sent {
            self.drop_stale_news(now);
        }
        // A datagram holds ten updates. If there are many more, comparing views is faster.
        if self.queue.iter().filter(|news| matches!(news, News::Claim(_))).nth(WHOLE_MAX).is_some() {
            self.sync_soon(now);
        }
        // Without links, news cannot be sent and would keep the tick running. It is sent when a link comes up.
        if self.links.is_empty() {
            self.timers.next_gossip = now + self.config.sync_interval;
        }
    }

    /// Tells members that sent outdated news what is known here, at once.
    fn correct(&mut self, now: Instant) {
        if self.corrections.due.is_empty() {
            return;
        }
        let mut corrections: BTreeMap<NodeId, Vec<Update>> = BTreeMap::new();
        self.corrections.sent.retain(|_, at| now.since(*at) < CORRECTED_EVERY);
        for (to, about) in std::mem::take(&mut self.corrections.due) {
            // Two members that both insist would correct each other as fast as the network allows.
            if self.links.contains_key(&to)
                && !self.corrections.sent.contains_key(&(to.clone(), about.clone()))
                && let Some(update) = self.last_known(&about)
            {
                self.corrections.sent.insert((to.clone(), about), now);
                corrections.entry(to).or_default().push(update);
            }
        }
        for (to, updates) in corrections {
            let mut writer = self.writer(now, &to, DatagramKind::Gossip, 0, None);
            for update in &updates {
                if !writer.push(update) {
                    let full = std::mem::replace(&mut writer, self.writer(now, &to, DatagramKind::Gossip, 0, None));
                    self.emit(Output::Datagram { to: to.clone(), bytes: full.finish() });
                    writer.push(update);
                }
            }
            self.emit(Output::Datagram { to, bytes: writer.finish() });
        }
    }

    /// Ends the handling of an input: news that it made urgent is sent now. Except for votes, this does not count as
    /// sent: few links may be up yet, for example on a node that has just joined, and the ticks have to reach further.
    pub(super) fn flush(&mut self, now: Instant) {
        self.settle_plan(now);
        self.correct(now);
        self.request_certificates();
        let listeners = match std::mem::replace(&mut self.urgency, Urgency::None) {
            Urgency::None => return,
            // The news of one crash is passed on at once, from member to member. If more news keeps coming, it is
            // collected and sent together.
            Urgency::Some if now < self.timers.urgent_after => {
                self.timers.next_gossip = self.timers.next_gossip.min(self.timers.urgent_after);
                return;
            }
            Urgency::Soon if now < self.deaths.batch_until => {
                self.timers.next_gossip = self.timers.next_gossip.min(self.deaths.batch_until);
                return;
            }
            Urgency::Some => {
                self.timers.urgent_after = now + self.config.gossip_interval / 2;
                self.some()
            }
            Urgency::Soon => {
                self.deaths.batch_until = now + SOON;
                self.some()
            }
            Urgency::Everybody => self.live_linked(),
        };
        for to in listeners {
            self.send_filled(now, &to, DatagramKind::Gossip, 0, None);
        }
    }
}
