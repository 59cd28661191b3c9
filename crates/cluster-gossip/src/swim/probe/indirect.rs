//! Indirect probes: asking the other observers of a silent target to probe it, and accusing it if none hears it.
//!
//! In a large cluster, the observers of a member are rarely linked to each other. An observer with too few helpers
//! cannot tell a dead member from a dead path, and its accusation would reach every node. So it first dials a few of the
//! other observers and asks them. These links last for as long as they are used.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_sites::{reachable, sometimes};
use cluster_types::{Instant, NodeId};

use super::policy::HELPERS_MIN;
use super::round::{Cause, Indirect, Round, Stage};
use crate::sites;
use crate::swim::known::suspicion::Helpers;
use crate::swim::{Output, Swim};
use crate::wire::{DatagramKind, Request};

/// How long a round waits for dialled helpers at most. A later accusation would delay the verdict on a dead member. Links
/// that come up after that serve the next round.
const EXTENSION_MAX: Duration = Duration::from_millis(500);

/// After this many refused packets in a row, with nothing heard in between, nothing gets through to the member.
const REFUSALS_MAX: u8 = 5;

impl Swim {
    /// The direct stage of a round has ended without an answer: asks the linked helpers, and tries a stream.
    fn probe_indirect(&mut self, now: Instant, seq: u64, round: Round) {
        let target = round.target.clone();
        let mut helpers = self.plan.helpers_for(&target);
        helpers.retain(|helper| self.links.has(helper));
        if self.view.is_suspect(&target) && self.probe_policy(now).observers_are_scarce(&target) {
            // In a mass failure, the few survivors stand in for most observers and would each ask all the others.
            self.draws.shuffle(&mut helpers);
            helpers.sort_by_key(|helper| self.view.is_suspect(helper));
            helpers.truncate(HELPERS_MIN);
        }
        tracing::debug!(peer = %target, seq, helpers = helpers.len(), "probe timed out: probing indirectly");
        sometimes!(sites::OTHERS_ASKED, !helpers.is_empty());
        let deadline = (now + self.health.stretch(self.config.probe_timeout)).max(self.timers.backlog_read_at());
        let silent = helpers.iter().cloned().collect();
        let stage = Stage::Indirect(Indirect { deadline, asked: helpers.len(), nacks: 0, silent, dialled: None });
        self.rounds.insert(seq, Round { stage, ..round });
        for helper in &helpers {
            self.send(now, helper, DatagramKind::PingReq, seq, Some(&target));
        }
        if self.links.has(&target) {
            self.outbox.request(&target, &Request::Probe);
        }
    }

    /// Extends a round, once, to ask helpers that have to be dialled first.
    fn dial_helpers(&mut self, now: Instant, seq: u64, mut round: Round, helpers: BTreeSet<NodeId>) {
        reachable!(sites::HELPERS_DIALLED);
        for claim in helpers.iter().filter_map(|helper| self.view.claim(helper)) {
            self.outbox.emit(Output::Dial { node: claim.node.clone(), addr: claim.addr });
        }
        let Stage::Indirect(indirect) = &mut round.stage else { return };
        indirect.deadline = now + self.config.probe_timeout.min(EXTENSION_MAX);
        indirect.dialled = Some(helpers);
        let many = indirect.most_are_silent();
        self.send(now, &round.target, DatagramKind::Ping, seq, None);
        self.rounds.insert(seq, round);
        if many {
            // Finding a mass failure does not wait for the extension.
            self.sweep(now);
        }
    }

    /// Neither the target nor a helper on its behalf has answered.
    fn fail_round(&mut self, now: Instant, round: &Round) {
        let Stage::Indirect(indirect) = &round.stage else { return };
        tracing::debug!(peer = %round.target, helpers = indirect.asked, nacks = indirect.nacks, "probe failed");
        self.stats.unanswered += 1;
        // Silent helpers only count against this node once they turn out to be alive. Until then, they may be in
        // trouble themselves.
        for helper in indirect.overdue() {
            *self.silent_helpers.entry(helper.clone()).or_default() += 1;
        }
        let helpers = Helpers { asked: indirect.asked, agreed: indirect.nacks, overdue: round.why == Cause::Overdue };
        let policy = self.probe_policy(now);
        if policy.counts(round, indirect) {
            let many = policy.calls_for_sweep(indirect);
            self.accuse(now, &round.target, round.started, helpers);
            if many {
                self.sweep(now);
            }
        } else {
            reachable!(sites::NOBODY_FAILED_TO_ANSWER);
            if let Some(known) = self.view.get_mut(&round.target) {
                known.ensure_contact().waiting_since.get_or_insert(round.started);
            }
        }
    }

    /// Probes all linked members, at most once per period. When many members die at once, waiting for their turns would
    /// take too long, and few nodes are left to find those whose observers are dead as well.
    fn sweep(&mut self, now: Instant) {
        if now < self.timers.sweep_after {
            return;
        }
        self.timers.sweep_after = now + self.config.budget.period();
        reachable!(sites::LOOKED_AROUND);
        for node in self.gossip_peers() {
            if !self.view.has_vote(&node, &self.own.node) {
                self.start_round(now, &node, Cause::Sweep);
            }
        }
    }

    /// Advances every round whose deadline has passed.
    pub(crate) fn advance_rounds(&mut self, now: Instant) {
        for seq in self.rounds.seqs_where(|round| now >= round.deadline()) {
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
                Stage::Indirect(_) => match self.probe_policy(now).helpers_to_dial(&round) {
                    more if more.is_empty() => self.fail_round(now, &round),
                    more => self.dial_helpers(now, seq, round, more),
                },
                Stage::Helping { asker, seq, .. } => {
                    reachable!(sites::HELPER_HEARD_NOTHING);
                    self.send(now, asker, DatagramKind::Nack, *seq, None);
                    if round.sent || self.links.is_unreachable(&round.target) {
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
    fn note_send_refused(&mut self, now: Instant, node: &NodeId) {
        let Some(known) = self.view.get_mut(node) else { return };
        let contact = known.ensure_contact();
        contact.refusals = contact.refusals.saturating_add(1);
        let in_a_row = contact.refusals;
        let open = self.rounds.seqs_where(|round| round.target == *node && round.sent);
        self.start_round(now, node, Cause::Turn);
        if in_a_row < REFUSALS_MAX {
            for seq in open {
                self.send(now, node, DatagramKind::Ping, seq, None);
            }
            return;
        }
        if self.exits.is_checking(node) {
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
