//! Indirect probes: asking the other observers of a silent target to probe it, and probing on behalf of others.
//!
//! In a large cluster, the observers of a member are rarely linked to each other. An observer with too few helpers
//! cannot tell a dead member from a dead path, and its accusation would reach every node. So it first dials a few of the
//! other observers and asks them. These links last for as long as they are used.
//!
//! A helper could lie, and hide a death for ever. So its word alone counts only for a short time. If no other helper
//! hears the member then, it is suspected, and proves with a signed refutation that it lives.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_sites::{reachable, sometimes};
use cluster_types::{Instant, NodeId, State};

use super::round::{Cause, Indirect, Round, Stage};
use super::suspicion::Helpers;
use super::view::MemberRecord;
use super::{Output, Swim};
use crate::sites;
use crate::wire::{DatagramKind, Request};

/// How many helpers an observer wants before it is the first to accuse a member: SWIM's k (Das, Gupta and Motivala,
/// 2002), with the value that memberlist uses.
const HELPERS_MIN: usize = 3;

/// How long a round waits for dialled helpers at most. A later accusation would delay the verdict on a dead member. Links
/// that come up after that serve the next round.
const EXTENSION_MAX: Duration = Duration::from_millis(500);

/// How long a node may need to read what arrived while it was stopped.
const BACKLOG_MAX: Duration = Duration::from_millis(1_500);

/// How long the first links of a new member may take, if many members start together.
const LINKING_MAX: Duration = Duration::from_secs(3);

/// With this many suspects, more than one node is in trouble.
const SEVERAL: usize = 2;

/// How soon a member that answers others, but not this node, is probed again; and after how long the link to it is
/// given up. Its path has died, although both ends are alive.
const APART_AGAIN: Duration = Duration::from_secs(1);
const APART: Duration = Duration::from_secs(3);

/// For how many periods one helper is believed although no other confirms it: at first, and after the member has refuted
/// a suspicion, which shows that this helper really is the only way to it.
const VOUCHED_PERIODS: u32 = 2;
pub(super) const VOUCHED_PERIODS_PROVEN: u32 = 60;

impl Swim {
    /// The direct stage of a round has ended without an answer: asks the linked helpers, and tries a stream.
    pub(super) fn probe_indirect(&mut self, now: Instant, seq: u64, round: Round) {
        let target = round.target.clone();
        let mut helpers = self.plan.helpers_for(&target);
        helpers.retain(|helper| self.links.contains_key(helper));
        if self.suspects.contains(&target) && self.observers_are_scarce(&target) {
            // In a mass failure, the few survivors stand in for most observers and would each ask all the others.
            self.draws.shuffle(&mut helpers);
            helpers.sort_by_key(|helper| self.suspects.contains(helper));
            helpers.truncate(HELPERS_MIN);
        }
        sometimes!(sites::OTHERS_ASKED, !helpers.is_empty());
        let deadline = (now + self.health.stretch(self.config.probe_timeout)).max(self.backlog_read_at());
        let silent = helpers.iter().cloned().collect();
        let stage = Stage::Indirect(Indirect { deadline, asked: helpers.len(), nacks: 0, silent, dialled: None });
        self.rounds.insert(seq, Round { stage, ..round });
        for helper in &helpers {
            self.send(now, helper, DatagramKind::PingReq, seq, Some(&target));
        }
        if self.links.contains_key(&target) {
            self.request(&target, &Request::Probe);
        }
    }

    /// When everything that arrived during the last gap has been read. Until then, answers may be waiting behind it.
    fn backlog_read_at(&self) -> Instant {
        self.timers.judge_after.min(self.timers.excused_until + BACKLOG_MAX)
    }

    /// The indirect stage of a round has ended without an answer.
    pub(super) fn conclude_indirect(&mut self, now: Instant, seq: u64, round: Round) {
        let more = self.helpers_to_dial(now, &round);
        if more.is_empty() { self.give_up(now, &round) } else { self.dial_helpers(now, seq, round, more) }
    }

    /// The observers to dial before the target is accused. None if there is other evidence than one silent path.
    fn helpers_to_dial(&self, now: Instant, round: &Round) -> BTreeSet<NodeId> {
        let Stage::Indirect(Indirect { asked, dialled: None, .. }) = &round.stage else { return BTreeSet::new() };
        let target = &round.target;
        let path_failed = round.sent || round.why == Cause::LinkLost || self.unreachable.contains(target);
        let wider_trouble = round.why == Cause::Sweep || self.suspects.len() >= SEVERAL || self.solitude.is_deaf(now);
        if !path_failed || wider_trouble || self.suspects.contains(target) {
            return BTreeSet::new();
        }
        let is_new =
            |node: &NodeId| *node != self.own.node && !self.links.contains_key(node) && !self.suspects.contains(node);
        self.plan.observers_of(target).into_iter().filter(is_new).take(HELPERS_MIN.saturating_sub(*asked)).collect()
    }

    /// Extends a round, once, to ask helpers that have to be dialled first.
    fn dial_helpers(&mut self, now: Instant, seq: u64, mut round: Round, helpers: BTreeSet<NodeId>) {
        reachable!(sites::HELPERS_DIALLED);
        for claim in helpers.iter().filter_map(|helper| self.view.claim(helper)) {
            self.outputs.push_back(Output::Dial { node: claim.node.clone(), addr: claim.addr });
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

    /// A link is up: sends the ping-reqs that were waiting for it.
    pub(super) fn send_waiting_ping_reqs(&mut self, now: Instant, helper: &NodeId) {
        let mut waiting = Vec::new();
        for (seq, round) in self.rounds.iter_mut() {
            if let Stage::Indirect(Indirect { asked, silent, dialled: Some(dialled), .. }) = &mut round.stage
                && dialled.contains(helper)
                && silent.insert(helper.clone())
            {
                *asked += 1;
                waiting.push((seq, round.target.clone()));
            }
        }
        for (seq, target) in waiting {
            self.send(now, helper, DatagramKind::PingReq, seq, Some(&target));
        }
    }

    /// Neither the target nor a helper on its behalf has answered.
    fn give_up(&mut self, now: Instant, round: &Round) {
        let Stage::Indirect(indirect) = &round.stage else { return };
        self.stats.unanswered += 1;
        // Silent helpers only count against this node once they turn out to be alive. Until then, they may be in
        // trouble themselves.
        for helper in indirect.overdue() {
            *self.silent_helpers.entry(helper.clone()).or_default() += 1;
        }
        let helpers = Helpers { asked: indirect.asked, agreed: indirect.nacks, overdue: round.why == Cause::Overdue };
        // Several members are silent, not just one: check the others too.
        let many = indirect.most_are_silent() || self.suspects.len() >= SEVERAL;
        // If no node was asked in time, none has failed to answer.
        let counts = round.sent
            || (indirect.nacks + indirect.overdue().count() > 0 && !self.is_newcomer(now, &round.target))
            || self.unreachable.contains(&round.target)
            || self.observers_are_scarce(&round.target);
        if counts {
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

    /// Whether this node has learnt of a member so recently that its helpers may have no link to it either.
    fn is_newcomer(&self, now: Instant, node: &NodeId) -> bool {
        let linking = LINKING_MAX.min(self.config.budget.total() / 2);
        self.view.get(node).is_some_and(|known| {
            let is_new = known.state() == State::Alive && now.since(known.member.since) < linking;
            is_new && known.contact().is_none_or(|contact| !contact.was_heard)
        })
    }

    /// Probes all linked members, at most once per period. When many members die at once, waiting for their turns would
    /// take too long, and few nodes are left to find those whose observers are dead as well.
    fn sweep(&mut self, now: Instant) {
        if now < self.timers.sweep_after {
            return;
        }
        self.timers.sweep_after = now + self.config.budget.period();
        reachable!(sites::LOOKED_AROUND);
        for node in self.live_linked() {
            let in_vain = self
                .view
                .get(&node)
                .and_then(MemberRecord::contact)
                .is_some_and(|w| w.suspicion.accuses(&self.own.node));
            if !in_vain {
                self.start_round_because(now, &node, Cause::Sweep);
            }
        }
    }

    /// Whether more than a third of a member's observers are suspected, stand-ins included. If so, a probe counts as
    /// unanswered when the link that it waits for does not come up. Waiting for the dial to fail, and then for the next
    /// stand-ins, would take as long as the pause budget.
    fn observers_are_scarce(&self, target: &NodeId) -> bool {
        let observers = self.plan.observers_of(target);
        let suspected = observers.iter().filter(|observer| self.suspects.contains(*observer)).count();
        suspected * 3 > observers.len()
    }

    /// Probes the target on behalf of `asker`. The result is sent before the asker's own deadline, so that a nack
    /// arrives in time to say "I am healthy, the target is not".
    pub(super) fn help(&mut self, now: Instant, asker: &NodeId, seq: u64, target: &NodeId) {
        if *target == self.own.node || self.leaving.is_some() {
            return;
        }
        if !self.view.is_live(target) {
            reachable!(sites::NOBODY_TO_ASK);
            // The target is not alive as far as this node knows. Say so at once, so that the asker does not blame
            // itself.
            return self.send(now, asker, DatagramKind::Nack, seq, None);
        }
        if self.has_refuted_lately(now, target) {
            // The asker may have missed the refutation, and be about to declare the target failed.
            self.corrections.due.insert((asker.clone(), target.clone()));
        }
        let timeout = self.probe_timeout(target).min(self.config.probe_timeout.mul_f64(0.8));
        let stage = Stage::Helping { deadline: now + timeout, asker: asker.clone(), seq };
        self.open_round(now, target, stage, Cause::Helping);
    }

    fn has_refuted_lately(&self, now: Instant, node: &NodeId) -> bool {
        let alive = self.view.get(node).filter(|known| known.state() == State::Alive);
        let refuted_at = alive.and_then(MemberRecord::contact).and_then(|contact| contact.refuted_at);
        refuted_at.is_some_and(|at| now.since(at) < self.config.budget.total())
    }

    /// A helper says that the target has answered it.
    pub(super) fn handle_relayed(&mut self, now: Instant, seq: u64, helper: &NodeId) {
        let healthy_deadline = (now + self.config.probe_timeout).max(self.backlog_read_at());
        let Some(Round { stage: Stage::Indirect(indirect), target, started, .. }) = self.rounds.get_mut(seq) else {
            return;
        };
        let (target, began, asked) = (target.clone(), *started, indirect.asked);
        if !indirect.silent.remove(helper) {
            return;
        }
        // This node evidently hears its helpers, so it need not wait longer for the others than a healthy node would.
        indirect.deadline = indirect.deadline.min(healthy_deadline);
        // If the target is a suspect, this helper may be the only way for it to hear of that.
        self.send_accusation(now, helper, &target);
        if self.believes_helper(now, helper, (&target, began), asked) {
            reachable!(sites::ANSWERED_THROUGH_ANOTHER);
            self.rounds.remove(seq);
            self.note_indirect_sign(now, &target);
            self.note_bad_path(now, &target, began);
        } else if let Some(Round { stage: Stage::Indirect(indirect), .. }) = self.rounds.get(seq) {
            // Either the helper lies or the other answers were lost, so they get a second chance.
            for other in indirect.silent.clone() {
                self.send(now, &other, DatagramKind::PingReq, seq, Some(&target));
            }
            self.send(now, &target, DatagramKind::Ping, seq, None);
        }
    }

    /// Whether one of `asked` helpers is believed. It is if another has said the same before it. If there are too few to
    /// contradict it, it is believed unless the target has failed to refute a suspicion. Otherwise it is believed for a
    /// while, but not about a suspect.
    fn believes_helper(
        &mut self,
        now: Instant,
        helper: &NodeId,
        (target, began): (&NodeId, Instant),
        asked: usize,
    ) -> bool {
        let Some(known) = self.view.get_mut(target) else { return false };
        let is_suspect = self.suspects.contains(target);
        let is_unrefuted = is_suspect && known.member.since + self.config.budget.total() / 2 <= now;
        let vouched = &mut known.ensure_contact().vouched;
        let is_second = vouched.take_if(|(former, _)| former != helper).is_some();
        let (_, until) = vouched.get_or_insert((helper.clone(), began + self.config.budget.period() * VOUCHED_PERIODS));
        is_second || if asked < HELPERS_MIN { !is_unrefuted } else { now < *until && !is_suspect }
    }

    /// Others hear a member that this node is linked to but does not hear. If that happens a few times in a row, the
    /// path is at fault and not packet loss.
    fn note_bad_path(&mut self, now: Instant, target: &NodeId, began: Instant) {
        if !self.links.contains_key(target) {
            return;
        }
        let Some(contact) = self.view.get_mut(target).and_then(MemberRecord::contact_mut) else { return };
        let since = *contact.bad_path_since.get_or_insert(began);
        if now.since(since) >= APART {
            reachable!(sites::PATH_DIED);
            contact.bad_path_since = None;
            self.emit(Output::Disconnect { node: target.clone() });
        } else {
            self.plan.note_given_turn(now, target, APART_AGAIN);
        }
    }

    fn note_indirect_sign(&mut self, now: Instant, target: &NodeId) {
        self.withdraw(now, target);
        if let Some(known) = self.view.get_mut(target) {
            let contact = known.ensure_contact();
            contact.last_sign = contact.last_sign.max(now);
            contact.was_heard = true;
            contact.missed_since = None;
        }
    }

    pub(super) fn handle_nack(&mut self, seq: u64, from: &NodeId) {
        if let Some(Round { stage: Stage::Indirect(Indirect { nacks, silent, .. }), .. }) = self.rounds.get_mut(seq) {
            *nacks += usize::from(silent.remove(from));
        }
    }
}
