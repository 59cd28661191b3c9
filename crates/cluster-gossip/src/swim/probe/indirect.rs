//! Indirect probes: asking the other observers of a silent target to probe it, before it is accused.
//!
//! In a large cluster, the observers of a member are rarely linked to each other. An observer with too few helpers
//! cannot tell a dead member from a dead path, and its accusation would reach every node. So it first dials a few of the
//! other observers and asks them. These links last for as long as they are used.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_sites::{reachable, sometimes};
use cluster_types::{Instant, NodeId};

use super::Prober;
use super::policy::HELPERS_MIN;
use super::round::{Cause, Indirect, Round, Stage};
use crate::sites;
use crate::swim::known::suspicion::Helpers;
use crate::swim::output::Output;
use crate::wire::{DatagramKind, Request};

/// How long a round waits for dialled helpers at most. A later accusation would delay the verdict on a dead member. Links
/// that come up after that serve the next round.
const EXTENSION_MAX: Duration = Duration::from_millis(500);

/// After this many refused packets in a row, with nothing heard in between, nothing gets through to the member.
const REFUSALS_MAX: u8 = 5;

/// A round that has ended in a silence that counts against its target.
#[derive(Debug)]
pub(crate) enum Unanswered {
    /// This node has probed for itself, and no helper has heard the target either.
    Own {
        target: NodeId,
        since: Instant,
        helpers: Helpers,
        /// Whether several members are silent, so that the others should be probed too.
        calls_for_sweep: bool,
    },
    /// This node has probed on behalf of another.
    Helping { target: NodeId, since: Instant },
}

impl Prober<'_> {
    /// Advances a round whose deadline has passed. Returns it if it has ended in a silence that counts.
    pub(crate) fn advance_round(&mut self, now: Instant, seq: u64) -> Option<Unanswered> {
        let mut round = self.state.rounds.remove(seq)?;
        match &mut round.stage {
            Stage::Direct { again, .. } if again.is_some() => {
                *again = None;
                let sent = round.sent;
                let target = round.target.clone();
                self.state.rounds.insert(seq, round);
                if sent {
                    reachable!(sites::PING_REPEATED);
                    self.gossip().send(now, &target, DatagramKind::Ping, seq, None);
                }
            }
            Stage::Direct { .. } => self.probe_indirect(now, seq, round),
            Stage::Indirect(_) => match self.probe_policy(now).helpers_to_dial(&round) {
                more if more.is_empty() => return self.fail_round(now, round),
                more => self.dial_helpers(now, seq, round, more),
            },
            Stage::Helping { asker, seq, .. } => {
                reachable!(sites::HELPER_HEARD_NOTHING);
                self.gossip().send(now, asker, DatagramKind::Nack, *seq, None);
                if round.sent || self.shared.links.is_unreachable(&round.target) {
                    return Some(Unanswered::Helping { target: round.target, since: round.started });
                }
            }
        }
        None
    }

    /// The direct stage of a round has ended without an answer: asks the linked helpers, and tries a stream.
    fn probe_indirect(&mut self, now: Instant, seq: u64, round: Round) {
        let target = round.target.clone();
        let mut helpers = self.shared.plan.helpers_for(&target);
        helpers.retain(|helper| self.shared.links.has(helper));
        if self.shared.view.is_suspect(&target) && self.probe_policy(now).observers_are_scarce(&target) {
            // In a mass failure, the few survivors stand in for most observers and would each ask all the others.
            self.shared.draws.shuffle(&mut helpers);
            helpers.sort_by_key(|helper| self.shared.view.is_suspect(helper));
            helpers.truncate(HELPERS_MIN);
        }
        tracing::debug!(peer = %target, seq, helpers = helpers.len(), "probe timed out: probing indirectly");
        sometimes!(sites::OTHERS_ASKED, !helpers.is_empty());
        let timeout = self.shared.health.stretch(self.shared.config.probe_timeout);
        let deadline = (now + timeout).max(self.shared.timers.backlog_read_at());
        let silent = helpers.iter().cloned().collect();
        let stage = Stage::Indirect(Indirect { deadline, asked: helpers.len(), nacks: 0, silent, dialled: None });
        self.state.rounds.insert(seq, Round { stage, ..round });
        for helper in &helpers {
            self.gossip().send(now, helper, DatagramKind::PingReq, seq, Some(&target));
        }
        if self.shared.links.has(&target) {
            self.shared.outbox.request(&target, &Request::Probe);
        }
    }

    /// Extends a round, once, to ask helpers that have to be dialled first.
    fn dial_helpers(&mut self, now: Instant, seq: u64, mut round: Round, helpers: BTreeSet<NodeId>) {
        reachable!(sites::HELPERS_DIALLED);
        for claim in helpers.iter().filter_map(|helper| self.shared.view.claim(helper)) {
            self.shared.outbox.emit(Output::Dial { node: claim.node.clone(), addr: claim.addr });
        }
        let Stage::Indirect(indirect) = &mut round.stage else { return };
        indirect.deadline = now + self.shared.config.probe_timeout.min(EXTENSION_MAX);
        indirect.dialled = Some(helpers);
        let many = indirect.most_are_silent();
        self.gossip().send(now, &round.target, DatagramKind::Ping, seq, None);
        self.state.rounds.insert(seq, round);
        if many {
            // Finding a mass failure does not wait for the extension.
            self.sweep(now);
        }
    }

    /// Neither the target nor a helper on its behalf has answered.
    fn fail_round(&mut self, now: Instant, round: Round) -> Option<Unanswered> {
        let Stage::Indirect(indirect) = &round.stage else { return None };
        tracing::debug!(peer = %round.target, helpers = indirect.asked, nacks = indirect.nacks, "probe failed");
        self.shared.stats.unanswered += 1;
        // Silent helpers only count against this node once they turn out to be alive. Until then, they may be in
        // trouble themselves.
        for helper in indirect.overdue() {
            *self.state.silent_helpers.entry(helper.clone()).or_default() += 1;
        }
        let helpers = Helpers { asked: indirect.asked, agreed: indirect.nacks, overdue: round.why == Cause::Overdue };
        let policy = self.probe_policy(now);
        if policy.counts(&round, indirect) {
            let calls_for_sweep = policy.calls_for_sweep(indirect);
            return Some(Unanswered::Own { target: round.target, since: round.started, helpers, calls_for_sweep });
        }
        reachable!(sites::NOBODY_FAILED_TO_ANSWER);
        if let Some(known) = self.shared.view.get_mut(&round.target) {
            known.ensure_contact().waiting_since.get_or_insert(round.started);
        }
        None
    }

    /// A helper has had no answer from the target either.
    pub(crate) fn handle_nack(&mut self, seq: u64, helper: &NodeId) {
        self.state.rounds.handle_nack(seq, helper);
    }

    /// Probes all linked members, at most once per period. When many members die at once, waiting for their turns would
    /// take too long, and few nodes are left to find those whose observers are dead as well.
    pub(crate) fn sweep(&mut self, now: Instant) {
        if now < self.shared.timers.sweep_after {
            return;
        }
        self.shared.timers.sweep_after = now + self.shared.config.budget.period();
        reachable!(sites::LOOKED_AROUND);
        for node in self.shared.gossip_peers() {
            if !self.shared.view.has_vote(&node, &self.shared.own.node) {
                self.start_round(now, &node, Cause::Sweep);
            }
        }
    }

    /// Tells a member of an accusation, which it may have missed while it was cut off, and asks it to probe.
    /// It then brings a refutation, or votes with its own last sign of life.
    pub(crate) fn ask_to_probe(&mut self, now: Instant, member: &NodeId, suspect: &NodeId) {
        let is_observer_or_accuser = self.shared.assessment(now, suspect).is_some_and(|it| it.is_observer_or_accuser());
        if member != suspect && is_observer_or_accuser && !self.shared.isolation.is_unshared(suspect) {
            let seq = self.state.rounds.next_seq();
            self.gossip().send_accusation(now, member, suspect);
            self.gossip().send(now, member, DatagramKind::PingReq, seq, Some(suspect));
        }
    }

    /// Asks a member to probe each suspect that this node observes or accuses.
    pub(crate) fn ask_to_probe_suspects(&mut self, now: Instant, member: &NodeId) {
        for suspect in &self.shared.view.suspects().clone() {
            self.ask_to_probe(now, member, suspect);
        }
    }

    /// Starts a round if there is none. After an occasional refusal the ping is sent again, because a connection table
    /// may just be full. After `REFUSALS_MAX` refusals in a row, the round no longer waits for an answer. Returns
    /// whether rounds are to be advanced for that.
    pub(crate) fn note_send_refused(&mut self, now: Instant, node: &NodeId) -> bool {
        let Some(known) = self.shared.view.get_mut(node) else { return false };
        let contact = known.ensure_contact();
        contact.refusals = contact.refusals.saturating_add(1);
        let in_a_row = contact.refusals;
        let open = self.state.rounds.seqs_where(|round| round.target == *node && round.sent);
        self.start_round(now, node, Cause::Turn);
        if in_a_row < REFUSALS_MAX {
            for seq in open {
                self.gossip().send(now, node, DatagramKind::Ping, seq, None);
            }
            return false;
        }
        if self.shared.exits.is_checking(node) {
            // Its lifeline has ended. Its kernel will soon have said more than any helper could.
            return false;
        }
        for (_, round) in self.state.rounds.iter_mut().filter(|(_, round)| round.target == *node) {
            if let Stage::Direct { deadline, again } = &mut round.stage {
                *deadline = now;
                *again = None;
            }
        }
        true
    }
}
