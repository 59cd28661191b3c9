//! Probe rounds. This node first probes the target directly. If there is no answer, it asks all other observers of the
//! target to probe it, and tries a stream at the same time. If there is still no answer, it accuses the target.

use std::sync::Arc;
use std::time::Duration;

use cluster_sites::{buggify, reachable, sometimes};
use cluster_types::{EventKind, HealthFault, Instant, NodeId};

use super::round::{Cause, Round, Stage};
use super::view::MemberRecord;
use super::{Output, Swim};
use crate::health::Heartbeat;
use crate::sites;
use crate::wire::DatagramKind;

/// After this many refused packets in a row, with nothing heard in between, nothing gets through to the member.
const REFUSALS_MAX: u8 = 5;

impl Swim {
    /// Probes every subject whose turn it is.
    pub(super) fn take_turns(&mut self, now: Instant) {
        while let Some(target) = self.plan.take_turn(now) {
            self.stats.probes += 1;
            self.start_round(now, &target);
        }
    }

    /// Starts a round on this node's own behalf, unless one is in flight.
    pub(super) fn start_round(&mut self, now: Instant, target: &NodeId) {
        self.start_round_because(now, target, Cause::Turn);
    }

    pub(super) fn start_round_because(&mut self, now: Instant, target: &NodeId, why: Cause) {
        let own = |round: &Round| round.target == *target && !matches!(round.stage, Stage::Helping { .. });
        if self.rounds.values().any(own) {
            sometimes!(sites::CROSSING_UNHEARD, why == Cause::Overdue);
            return;
        }
        let timeout = self.probe_timeout(target);
        let timeout = if buggify!(sites::SHORT_TIMEOUT) { timeout / 4 } else { timeout };
        let contact = self.view.get(target).and_then(MemberRecord::contact);
        let rtt = contact.and_then(|contact| contact.rtt.smoothed()).unwrap_or_default().min(timeout);
        // The answer to the repeated ping needs a round trip, too.
        let deadline = now + (timeout + rtt).min(self.health.stretch(self.config.probe_timeout));
        let stage = Stage::Direct { deadline, again: Some(now + (timeout + rtt) / 2) };
        self.open_round(now, target, stage, why);
    }

    pub(super) fn open_round(&mut self, now: Instant, target: &NodeId, stage: Stage, why: Cause) {
        let Some(known) = self.view.get_mut(target) else { return };
        known.ensure_contact();
        let seq = self.rounds.next_seq();
        let sent = self.links.contains_key(target);
        self.rounds.insert(seq, Round { target: target.clone(), started: now, pinged: now, sent, why, stage });
        if sent {
            self.send(now, target, DatagramKind::Ping, seq, None);
        }
    }

    /// The timeout that the measured round trip allows, stretched by local health.
    pub(super) fn probe_timeout(&self, target: &NodeId) -> Duration {
        let (floor, ceiling) = (self.config.probe_timeout_min, self.config.probe_timeout);
        let contact = self.view.get(target).and_then(|known| known.contact());
        let adapted = contact.map_or(ceiling, |contact| contact.rtt.timeout(floor, ceiling));
        self.health.stretch(adapted)
    }

    /// A link is up: sends the pings that were waiting for it.
    pub(super) fn send_waiting_pings(&mut self, now: Instant, node: &NodeId) {
        let mut waiting = Vec::new();
        for (seq, round) in self.rounds.iter_mut().filter(|(_, round)| round.target == *node && !round.sent) {
            round.sent = true;
            round.pinged = now;
            waiting.push(seq);
        }
        for seq in waiting {
            self.send(now, node, DatagramKind::Ping, seq, None);
        }
    }

    /// Handles the part of a datagram that is not gossip.
    pub(super) fn handle_message(
        &mut self,
        now: Instant,
        from: &NodeId,
        kind: DatagramKind,
        (seq, span): (u64, Option<Duration>),
        target: Option<NodeId>,
    ) {
        match kind {
            DatagramKind::Ping => self.send(now, from, DatagramKind::Ack, seq, None),
            // Any packet from the target ends its rounds: see `close_rounds`.
            DatagramKind::Ack | DatagramKind::Gossip => {}
            DatagramKind::PingReq => {
                if let Some(target) = target {
                    self.help(now, from, seq, &target);
                }
            }
            DatagramKind::Relayed => self.handle_relayed(now, seq, from),
            DatagramKind::Nack => self.handle_nack(seq, from),
            DatagramKind::Leave => self.handle_leave(now, from, seq, span),
            DatagramKind::LeaveAck => self.note_leave_acked(from),
        }
    }

    /// Handles an acknowledgement. It yields a round-trip sample if possible, and says when the subject wants this node
    /// to probe it again and whether its application is healthy.
    pub(super) fn handle_ack(
        &mut self,
        now: Instant,
        from: &NodeId,
        seq: u64,
        turn: Option<Duration>,
        unhealthy: bool,
    ) {
        if let Some(turn_in) = turn {
            self.plan.note_given_turn(now, from, turn_in);
        }
        self.note_answered(now, from, seq);
        let round = self.rounds.get(seq).filter(|round| round.target == *from);
        let answered = round.map(|round| (round.sample(now), round.is_scheduled(), self.plan.spacing(from)));
        let Some(known) = self.view.get_mut(from) else { return };
        let contact = known.ensure_contact();
        if let Some((sample, scheduled, spacing)) = answered {
            sample.into_iter().for_each(|sample| contact.rtt.note_sample(sample));
            match spacing {
                Some(spacing) if scheduled => {
                    let beats = contact.beats.get_or_insert_with(|| Heartbeat::new(spacing, now));
                    beats.beat_of(now, spacing);
                    self.timers.beats_quiet_until = self.timers.beats_quiet_until.min(beats.quiet_until());
                }
                Some(_) => {}
                // This node does not probe it on a schedule.
                None => contact.beats = None,
            }
        }
        let news = unhealthy && !contact.unhealthy;
        contact.unhealthy = unhealthy;
        if news {
            let member = Arc::clone(&known.member);
            self.emit(Output::Event(EventKind::HealthCheckFailed { member, fault: HealthFault::Unhealthy }));
        }
    }

    /// Checks the rhythm of every subject. An overdue subject is probed out of turn, and suspected only if neither this
    /// node nor a helper gets an answer.
    pub(super) fn check_heartbeats(&mut self, now: Instant) {
        if now < self.timers.beats_quiet_until {
            return;
        }
        self.timers.beats_quiet_until = Instant::END;
        for subject in self.plan.neighbours() {
            let Some(known) = self.view.get_mut(&subject) else { continue };
            let member = Arc::clone(&known.member);
            let Some(beats) = known.contact_mut().and_then(|contact| contact.beats.as_mut()) else { continue };
            self.timers.beats_quiet_until = self.timers.beats_quiet_until.min(beats.quiet_until());
            if self.plan.spacing(&subject).is_none() {
                continue;
            }
            let Some(phi_milli) = beats.crossing(now) else { continue };
            let fault = HealthFault::Overdue { phi_milli };
            self.emit(Output::Event(EventKind::HealthCheckFailed { member, fault }));
            self.start_round_because(now, &subject, Cause::Overdue);
        }
    }

    /// Another node accuses a subject of this node, so it is probed now rather than at its turn. This collects the
    /// votes of its observers within one round, although most of them are not linked to each other. An answer refutes
    /// the accusation at once.
    pub(super) fn probe_accused(&mut self, now: Instant, subject: &NodeId) {
        let contact = self.view.get(subject).and_then(|known| known.contact());
        let settled =
            contact.is_some_and(|contact| contact.suspicion.accuses(&self.own.node) || contact.missed_since.is_some());
        if !settled && self.plan.spacing(subject).is_some() && self.leaving.is_none() {
            self.start_round(now, subject);
        }
    }

    /// Applies membership changes: other subjects, other links.
    pub(super) fn settle_plan(&mut self, now: Instant) {
        if self.plan.settle(now) {
            self.emit(Output::LinksChanged);
            // A new subject may have an old pulse.
            self.timers.beats_quiet_until = now;
            // Members that only observe this node have no rhythm to check.
            for node in self.plan.neighbours().iter().filter(|node| self.plan.spacing(node).is_none()) {
                if let Some(contact) = self.view.get_mut(node).and_then(MemberRecord::contact_mut) {
                    contact.beats = None;
                }
            }
            let (neighbours, links, rounds) = (self.plan.neighbours(), &self.links, &self.rounds);
            self.view.retain_contacts(|node| {
                neighbours.contains(node)
                    || links.contains_key(node)
                    || rounds.values().any(|round| round.target == *node)
            });
        }
    }

    /// An authenticated packet arrived from `node`, which answers every round about it.
    pub(super) fn close_rounds(&mut self, now: Instant, node: &NodeId) {
        for seq in self.rounds.numbers(|round| round.target == *node && round.sent) {
            let Some(round) = self.rounds.remove(seq) else {
                continue;
            };
            match round.stage {
                Stage::Direct { .. } if round.why != Cause::Sweep => self.health.note_success(),
                Stage::Direct { .. } | Stage::Indirect(_) => {}
                Stage::Helping { asker, seq, .. } => self.send(now, &asker, DatagramKind::Relayed, seq, None),
            }
        }
    }

    /// Ends the rounds about a node that is no longer a member.
    pub(super) fn forget_rounds(&mut self, now: Instant, node: &NodeId) {
        for seq in self.rounds.numbers(|round| round.target == *node) {
            // The asker must not blame itself for the silence.
            if let Some(Round { stage: Stage::Helping { asker, seq, .. }, .. }) = self.rounds.remove(seq) {
                self.send(now, &asker, DatagramKind::Nack, seq, None);
            }
        }
    }

    /// Advances every round whose deadline has passed.
    pub(super) fn advance_rounds(&mut self, now: Instant) {
        for seq in self.rounds.numbers(|round| now >= round.deadline()) {
            let Some(mut round) = self.rounds.remove(seq) else {
                continue;
            };
            match &mut round.stage {
                Stage::Direct { again, .. } if again.is_some() => {
                    *again = None;
                    let (sent, target) = (round.sent, round.target.clone());
                    self.rounds.insert(seq, round);
                    if sent {
                        reachable!(sites::PING_REPEATED);
                        self.send(now, &target, DatagramKind::Ping, seq, None);
                    }
                }
                Stage::Direct { .. } => self.probe_indirect(now, seq, round),
                Stage::Indirect(_) => self.conclude_indirect(now, seq, round),
                Stage::Helping { asker, seq, .. } => {
                    reachable!(sites::HELPER_HEARD_NOTHING);
                    self.send(now, asker, DatagramKind::Nack, *seq, None);
                    if round.sent || self.unreachable.contains(&round.target) {
                        self.note_missed(now, &round.target, round.started);
                    }
                }
            }
        }
    }

    /// Handles the operating system's refusal to send to a member: there is no route, or a firewall blocks it. Like
    /// silence, this is not a verdict. But if it happens repeatedly, waiting for an answer is pointless, and the other
    /// observers are asked at once.
    pub fn handle_send_refused(&mut self, now: Instant, node: &NodeId) {
        if self.view.is_live(node) && self.leaving.is_none() && self.plan.is_neighbour(node) {
            self.note_send_refused(now, node);
            self.flush(now);
        }
    }

    /// Starts a round if there is none. After an occasional refusal the ping is sent again, because a connection table
    /// may just be full. After `REFUSALS_MAX` refusals in a row, the round no longer waits for an answer.
    pub(super) fn note_send_refused(&mut self, now: Instant, node: &NodeId) {
        let Some(known) = self.view.get_mut(node) else { return };
        let contact = known.ensure_contact();
        contact.refusals = contact.refusals.saturating_add(1);
        let in_a_row = contact.refusals;
        let open = self.rounds.numbers(|round| round.target == *node && round.sent);
        self.start_round(now, node);
        if in_a_row < REFUSALS_MAX {
            for seq in open {
                self.send(now, node, DatagramKind::Ping, seq, None);
            }
            return;
        }
        if self.in_exit_check(node) {
            // Its lifeline has ended. Its kernel will soon have said more than any helper could.
            return;
        }
        for (_, round) in self.rounds.iter_mut().filter(|(_, round)| round.target == *node) {
            if let Stage::Direct { deadline, again } = &mut round.stage {
                (*deadline, *again) = (now, None);
            }
        }
        self.advance_rounds(now);
    }
}
