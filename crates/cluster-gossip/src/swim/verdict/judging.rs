//! Verdicts. Every member judges for itself, from all votes that it has heard.

use std::sync::Arc;
use std::time::Duration;

use cluster_sites::{reachable, sometimes};
use cluster_types::{Claim, Instant, NodeId, State};

use super::Verdicts;
use crate::sites;
use crate::swim::dissemination::pace::Urgency;
use crate::swim::known::suspicion::Helpers;
use crate::swim::output::Output;
use crate::swim::shared::assessment::{Due, EXIT_VOTES_NEEDED, Reason};

/// How often each suspect is judged in any case: its observers and this node's health may change without any news.
const JUDGE_AGAIN: Duration = Duration::from_millis(250);

impl Verdicts<'_> {
    /// Declares every suspect failed whose time is over.
    pub(crate) fn judge_suspects(&mut self, now: Instant) {
        self.shared.timers.next_judgement = Instant::END;
        if now < self.shared.timers.judge_after && !self.shared.view.suspects().is_empty() {
            reachable!(sites::VERDICTS_WAIT);
            self.shared.timers.next_judgement = self.shared.timers.judge_after;
            return;
        }
        for suspect in self.shared.view.suspects().iter().cloned().collect::<Vec<_>>() {
            let known = self.shared.view.get_mut(&suspect).filter(|known| known.state() == State::Suspect);
            let Some(mut judge_at) = known.map(|known| known.ensure_contact().suspicion.judge_at) else { continue };
            if now >= judge_at {
                let Some(again) = self.judge(now, &suspect) else { continue };
                judge_at = again;
                if let Some(known) = self.shared.view.get_mut(&suspect) {
                    known.ensure_contact().suspicion.judge_at = again;
                }
                self.release_withheld_votes(now, &suspect);
            }
            self.shared.timers.judge_by(judge_at);
        }
    }

    /// Declares a suspect failed, or returns when to judge it again.
    fn judge(&mut self, now: Instant, suspect: &NodeId) -> Option<Instant> {
        let Some(Due { at, reason }) = self.shared.assessment(now, suspect)?.due() else {
            return Some(now + JUDGE_AGAIN);
        };
        if reason != Reason::Kernel
            && let Some(wait) = self.run_final_check(now, suspect, at)
            // Those who report a verdict have waited for an answer already.
            && reason != Reason::Reported
        {
            reachable!(sites::VERDICT_WAITS);
            return Some(now + wait);
        }
        sometimes!(sites::VERDICT_DELAYED, now < at && self.shared.health.score() > 0);
        if now + self.shared.config.probe_timeout <= at {
            self.ping_suspect(now, suspect);
        }
        if now < at {
            return Some(at.min(now + JUDGE_AGAIN));
        }
        sometimes!(sites::VERDICT_BELIEVED_LATER, reason == Reason::Reported);
        tracing::debug!(peer = %suspect, ?reason, "declaring a member failed");
        match reason {
            Reason::Kernel => self.declare_ended(now, suspect),
            Reason::Reported | Reason::Votes => self.declare_failed(now, suspect),
            // The others are as silent as this suspect, although it is not for this node to probe them.
            Reason::Alone => {
                let live = self.shared.view.iter().filter(|known| known.state().is_live());
                for node in live.map(|known| known.member.node().clone()).collect::<Vec<_>>() {
                    self.accuse(now, &node, self.shared.isolation.last_heard(), Helpers::default());
                    self.shared.isolation.mark_unshared(&node);
                    self.declare_failed(now, &node);
                }
            }
        }
        None
    }

    /// A quarter of P before a verdict, an observer or accuser tries the other ways to the suspect: a new link, because
    /// theirs may be what has died, as when a NAT gives the answers another source port; and all linked members. Any
    /// other node tells a few members, which correct it if it has missed a refutation. Returns how long a verdict that
    /// is due must wait for their answers.
    fn run_final_check(&mut self, now: Instant, suspect: &NodeId, due: Instant) -> Option<Duration> {
        // Others may have the votes that are lacking here, and depend on this node for the refutation.
        let has_checked = self.shared.view.suspicion(suspect)?.final_check_at.is_some();
        let is_early = !has_checked && !self.shared.isolation.is_deaf(now);
        let elsewhere = self.shared.assessment(now, suspect).filter(|_| is_early).and_then(|it| it.due_elsewhere());
        let known = self.shared.view.get_mut(suspect)?;
        let addr = known.claim().addr;
        let suspicion = &mut known.ensure_contact().suspicion;
        let pause_budget = self.shared.config.budget.total();
        if now + pause_budget / 4 < elsewhere.map_or(due, |at| at.min(due)) {
            return None;
        }
        // If the verdict was put off since, or this node stood still, the answers are out of date.
        suspicion.final_check_at.take_if(|at| *at + pause_budget / 3 <= now);
        let is_first = suspicion.final_check_at.is_none();
        let answered_at = *suspicion.final_check_at.get_or_insert(now) + self.shared.config.probe_timeout;
        if is_first && self.shared.assessment(now, suspect)?.is_observer_or_accuser() {
            if self.shared.links.has(suspect) {
                self.shared.outbox.emit(Output::Dial { node: suspect.clone(), addr });
            }
            for other in &self.shared.gossip_peers() {
                self.prober().ask_to_probe(now, other, suspect);
            }
        } else if is_first {
            let mut others = self.shared.gossip_peers();
            others.retain(|other| !self.shared.view.is_suspect(other));
            self.shared.draws.shuffle(&mut others);
            for other in others.iter().take(self.shared.config.gossip_fanout) {
                self.gossip().send_accusation(now, other, suspect);
            }
        }
        (due <= now && now < answered_at).then(|| answered_at.since(now))
    }

    /// Pings a linked suspect once a period: its refutation may have been lost, and every datagram tells it what it is
    /// accused of.
    fn ping_suspect(&mut self, now: Instant, suspect: &NodeId) {
        let Some(contact) = self.shared.view.contact_mut(suspect).filter(|_| self.shared.links.has(suspect)) else {
            return;
        };
        let asked_at = &mut contact.suspicion.asked_at;
        if asked_at.is_none_or(|at| now.since(at) >= self.shared.config.budget.period()) {
            *asked_at = Some(now);
            self.prober().ping(now, suspect);
        }
    }

    fn declare_failed(&mut self, now: Instant, suspect: &NodeId) {
        let Some(before) = self.shared.view.get(suspect).map(|known| Arc::clone(&known.member)) else { return };
        let evidence = self.shared.assessment(now, suspect).map(|assessment| assessment.evidence());
        let claim = Claim { state: State::Failed, ..before.claim.clone() };
        if self.shared.isolation.is_unshared(suspect) {
            self.members().adopt_quietly(now, claim, Some(&before));
        } else {
            self.members().adopt(now, claim, Some(&before));
            // The other members judge for themselves.
            self.gossip().raise_urgency(Urgency::Fanout);
        }
        self.members().publish_with(now, suspect, evidence, false);
    }

    /// The verdict is gossiped in the form of the votes behind it, so that each node can reach it by itself.
    fn declare_ended(&mut self, now: Instant, suspect: &NodeId) {
        let exit_voters = self.shared.assessment(now, suspect).and_then(|it| it.exit_voters());
        let records = self.shared.records(now);
        let votes: Vec<_> =
            exit_voters.into_iter().flatten().filter_map(|node| records.vote_of(suspect, node)).collect();
        let times_sent =
            votes.iter().map(|(vote, _)| self.gossip.times_sent(suspect, &vote.accuser)).min().unwrap_or(0);
        self.declare_failed(now, suspect);
        if votes.len() >= EXIT_VOTES_NEEDED {
            self.gossip().unqueue_claim(suspect.clone());
            for (vote, _) in &votes {
                self.gossip().requeue_vote(suspect, &vote.accuser, times_sent);
            }
            self.shared.exits.keep_votes(suspect, votes);
            self.gossip().raise_urgency(Urgency::Repeat);
        }
    }

    /// Deducts a gap from the silence that this node has counted, also in its own accusations, and puts verdicts off.
    pub(crate) fn excuse_gap(&mut self, now: Instant, gap: Duration) {
        for known in self.shared.view.iter_mut() {
            if let Some(contact) = known.contact_mut() {
                contact.shift(now, gap, &self.shared.own.node);
            }
        }
        let suspects: Vec<NodeId> = self.shared.view.suspects().iter().cloned().collect();
        for suspect in &suspects {
            self.sign_accusation(suspect);
        }
        // Refutations that arrived meanwhile are still in the sockets, so verdicts wait as long as the loop did.
        self.shared.timers.judge_after =
            self.shared.timers.judge_after.max(now + gap.min(self.shared.config.budget.total()));
        self.shared.timers.judge_soon(now);
    }
}
