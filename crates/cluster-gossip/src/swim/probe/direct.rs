//! Probe rounds. This node first probes the target directly. If there is no answer, it asks other observers of the
//! target to probe it, and tries a stream at the same time. If there is still no answer, the target is accused.

use std::sync::Arc;
use std::time::Duration;

use cluster_sites::{buggify, sometimes};
use cluster_types::{EventKind, HealthFault, Instant, NodeId};

use super::Prober;
use super::round::{Cause, Round, Stage};
use crate::health::Heartbeat;
use crate::sites;
use crate::swim::output::Output;
use crate::wire::DatagramKind;

impl Prober<'_> {
    /// Probes every subject whose turn it is.
    pub(crate) fn take_turns(&mut self, now: Instant) {
        while let Some(target) = self.shared.plan.take_turn(now) {
            self.shared.stats.probes += 1;
            self.start_round(now, &target, Cause::Turn);
        }
    }

    /// Starts a round on this node's own behalf, unless one is in flight.
    pub(crate) fn start_round(&mut self, now: Instant, target: &NodeId, why: Cause) {
        let own = |round: &Round| round.target == *target && !matches!(round.stage, Stage::Helping { .. });
        if self.state.rounds.values().any(own) {
            sometimes!(sites::CROSSING_UNHEARD, why == Cause::Overdue);
            return;
        }
        let timeout = self.probe_policy(now).timeout(target);
        let timeout = if buggify!(sites::SHORT_TIMEOUT) { timeout / 4 } else { timeout };
        let contact = self.shared.view.contact(target);
        let rtt = contact.and_then(|contact| contact.rtt.smoothed()).unwrap_or_default().min(timeout);
        // The answer to the repeated ping needs a round trip, too.
        let deadline = now + (timeout + rtt).min(self.shared.health.stretch(self.shared.config.probe_timeout));
        let stage = Stage::Direct { deadline, again: Some(now + (timeout + rtt) / 2) };
        self.open_round(now, target, stage, why);
    }

    pub(super) fn open_round(&mut self, now: Instant, target: &NodeId, stage: Stage, why: Cause) {
        let Some(known) = self.shared.view.get_mut(target) else { return };
        known.ensure_contact();
        let seq = self.state.rounds.next_seq();
        let sent = self.shared.links.has(target);
        tracing::debug!(peer = %target, seq, cause = ?why, linked = sent, "probe started");
        self.state.rounds.insert(seq, Round { target: target.clone(), started: now, pinged: now, sent, why, stage });
        if sent {
            self.gossip().send(now, target, DatagramKind::Ping, seq, None);
        }
    }

    /// Sends a ping that belongs to no round. Any packet in return is a sign of life; a missing one means nothing.
    pub(crate) fn ping(&mut self, now: Instant, to: &NodeId) {
        let seq = self.state.rounds.next_seq();
        self.gossip().send(now, to, DatagramKind::Ping, seq, None);
    }

    /// Handles an acknowledgement. It yields a round-trip sample if possible, and says when the subject wants this node
    /// to probe it again and whether its application is healthy.
    pub(crate) fn handle_ack(
        &mut self,
        now: Instant,
        from: &NodeId,
        seq: u64,
        turn: Option<Duration>,
        unhealthy: bool,
    ) {
        if let Some(turn_in) = turn {
            self.shared.plan.note_given_turn(now, from, turn_in);
        }
        self.shared.quorum.note_answered(from, seq);
        if self.shared.quorum.awaits_answers(now) {
            self.judge_standing(now, false);
        }
        let round = self.state.rounds.get(seq).filter(|round| round.target == *from);
        let answered = round.map(|round| (round.sample(now), round.is_scheduled(), self.shared.plan.spacing(from)));
        let Some(known) = self.shared.view.get_mut(from) else { return };
        let contact = known.ensure_contact();
        if let Some((sample, scheduled, spacing)) = answered {
            if let Some(sample) = sample {
                contact.rtt.note_sample(sample);
            }
            match spacing {
                Some(spacing) if scheduled => {
                    let heartbeat = contact.heartbeat.get_or_insert_with(|| Heartbeat::new(spacing, now));
                    heartbeat.beat_of(now, spacing);
                    self.shared.timers.heartbeats_due_at =
                        self.shared.timers.heartbeats_due_at.min(heartbeat.quiet_until());
                }
                Some(_) => {}
                // This node does not probe it on a schedule.
                None => contact.heartbeat = None,
            }
        }
        let news = unhealthy && !contact.unhealthy;
        contact.unhealthy = unhealthy;
        if news {
            let member = Arc::clone(&known.member);
            let fault = HealthFault::Unhealthy;
            self.shared.outbox.emit(Output::Event(EventKind::HealthCheckFailed { member, fault }));
        }
    }

    /// Checks the heartbeat of every subject. An overdue one is probed out of turn, and suspected only if neither this
    /// node nor a helper gets an answer.
    pub(crate) fn check_heartbeats(&mut self, now: Instant) {
        if now < self.shared.timers.heartbeats_due_at {
            return;
        }
        self.shared.timers.heartbeats_due_at = Instant::END;
        for subject in self.shared.plan.neighbours() {
            let Some(known) = self.shared.view.get_mut(&subject) else { continue };
            let member = Arc::clone(&known.member);
            let Some(heartbeat) = known.contact_mut().and_then(|contact| contact.heartbeat.as_mut()) else { continue };
            self.shared.timers.heartbeats_due_at = self.shared.timers.heartbeats_due_at.min(heartbeat.quiet_until());
            if self.shared.plan.spacing(&subject).is_none() {
                continue;
            }
            let Some(phi_milli) = heartbeat.crossing(now) else { continue };
            let fault = HealthFault::Overdue { phi_milli };
            self.shared.outbox.emit(Output::Event(EventKind::HealthCheckFailed { member, fault }));
            self.start_round(now, &subject, Cause::Overdue);
        }
    }

    /// Another node accuses a subject of this node, so it is probed now rather than at its turn. This collects the
    /// votes of its observers within one round, although most of them are not linked to each other. An answer refutes
    /// the accusation at once.
    pub(crate) fn probe_accused(&mut self, now: Instant, subject: &NodeId) {
        let contact = self.shared.view.contact(subject);
        let settled = contact
            .is_some_and(|contact| contact.suspicion.accuses(&self.shared.own.node) || contact.missed_since.is_some());
        if !settled && self.shared.plan.spacing(subject).is_some() && self.shared.leaving.is_none() {
            self.start_round(now, subject, Cause::Turn);
        }
    }

    /// An authenticated packet arrived from `node`, which answers every round about it. The ping-reqs that it has left
    /// unanswered count against this node's own health.
    pub(crate) fn close_rounds(&mut self, now: Instant, node: &NodeId) {
        self.shared.health.note_missed_nacks(self.state.silent_helpers.remove(node).unwrap_or(0));
        for seq in self.state.rounds.seqs_where(|round| round.target == *node && round.sent) {
            let Some(round) = self.state.rounds.remove(seq) else {
                continue;
            };
            tracing::debug!(peer = %node, seq, after = ?now.since(round.started), "probe answered");
            match round.stage {
                Stage::Direct { .. } if round.why != Cause::Sweep => self.shared.health.note_success(),
                Stage::Direct { .. } | Stage::Indirect(_) => {}
                Stage::Helping { asker, seq, .. } => self.gossip().send(now, &asker, DatagramKind::Relayed, seq, None),
            }
        }
    }

    /// Ends the rounds about a node that is no longer a member.
    pub(crate) fn forget_rounds(&mut self, now: Instant, node: &NodeId) {
        self.state.silent_helpers.remove(node);
        for seq in self.state.rounds.seqs_where(|round| round.target == *node) {
            // The asker must not blame itself for the silence.
            if let Some(Round { stage: Stage::Helping { asker, seq, .. }, .. }) = self.state.rounds.remove(seq) {
                self.gossip().send(now, &asker, DatagramKind::Nack, seq, None);
            }
        }
    }

    /// Ends the rounds about a member that this node runs on its own behalf.
    pub(crate) fn cancel_own_rounds_about(&mut self, node: &NodeId) {
        self.state.rounds.remove_own_about(node);
    }

    /// Ends all rounds that this node runs on its own behalf.
    pub(crate) fn cancel_own_rounds(&mut self) {
        self.state.rounds.remove_own();
    }

    pub(crate) fn cancel_all_rounds(&mut self) {
        self.state.rounds.clear();
    }

    /// This node was stopped for `gap`, so the rounds in flight get that much more time.
    pub(crate) fn extend_rounds(&mut self, now: Instant, gap: Duration) {
        sometimes!(sites::GAP_MOVES_ROUNDS, !self.state.rounds.is_empty());
        self.state.rounds.shift(now, gap, self.shared.config.probe_timeout_min);
    }
}
