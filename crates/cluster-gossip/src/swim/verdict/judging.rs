//! Verdicts. Every member judges for itself, from all votes that it has heard.

use std::sync::Arc;
use std::time::Duration;

use cluster_sites::{reachable, sometimes};
use cluster_types::{Claim, Instant, NodeId, State};

use crate::broadcast::{News, Rank};
use crate::sites;
use crate::swim::dissemination::pace::Urgency;
use crate::swim::known::suspicion::Helpers;
use crate::swim::shared::assessment::{Due, EXIT_VOTES_NEEDED, Reason};
use crate::swim::{Output, Swim};
use crate::wire::{DatagramKind, Vote};

/// How often each suspect is judged in any case: its observers and this node's health may change without any news.
const JUDGE_AGAIN: Duration = Duration::from_millis(250);

impl Swim {
    /// Declares every suspect failed whose time is over.
    pub(crate) fn judge_suspects(&mut self, now: Instant) {
        self.timers.next_judgement = Instant::END;
        if now < self.timers.judge_after && !self.view.suspects().is_empty() {
            reachable!(sites::VERDICTS_WAIT);
            self.timers.next_judgement = self.timers.judge_after;
            return;
        }
        for suspect in self.view.suspects().iter().cloned().collect::<Vec<_>>() {
            let known = self.view.get_mut(&suspect).filter(|known| known.state() == State::Suspect);
            let Some(mut judge_at) = known.map(|known| known.ensure_contact().suspicion.judge_at) else { continue };
            if now >= judge_at {
                let Some(again) = self.judge(now, &suspect) else { continue };
                judge_at = again;
                self.view
                    .get_mut(&suspect)
                    .into_iter()
                    .for_each(|known| known.ensure_contact().suspicion.judge_at = again);
                self.release_withheld_votes(now, &suspect);
            }
            self.timers.judge_by(judge_at);
        }
    }

    /// Declares a suspect failed, or returns when to judge it again.
    fn judge(&mut self, now: Instant, suspect: &NodeId) -> Option<Instant> {
        let Some(Due { at, reason }) = self.assessment(now, suspect)?.due() else { return Some(now + JUDGE_AGAIN) };
        if reason != Reason::Kernel
            && let Some(wait) = self.run_final_check(now, suspect, at)
            // Those who report a verdict have waited for an answer already.
            && reason != Reason::Reported
        {
            reachable!(sites::VERDICT_WAITS);
            return Some(now + wait);
        }
        sometimes!(sites::VERDICT_DELAYED, now < at && self.health.score() > 0);
        if now + self.config.probe_timeout <= at {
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
                let live = self.view.iter().filter(|known| known.state().is_live());
                for node in live.map(|known| known.member.node().clone()).collect::<Vec<_>>() {
                    self.accuse(now, &node, self.isolation.last_heard(), Helpers::default());
                    self.isolation.mark_unshared(&node);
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
        let has_checked = self.view.suspicion(suspect)?.final_check_at.is_some();
        let is_early = !has_checked && !self.isolation.is_deaf(now);
        let elsewhere = self.assessment(now, suspect).filter(|_| is_early).and_then(|it| it.due_elsewhere());
        let known = self.view.get_mut(suspect)?;
        let (addr, suspicion) = (known.claim().addr, &mut known.ensure_contact().suspicion);
        let pause_budget = self.config.budget.total();
        if now + pause_budget / 4 < elsewhere.map_or(due, |at| at.min(due)) {
            return None;
        }
        // If the verdict was put off since, or this node stood still, the answers are out of date.
        suspicion.final_check_at.take_if(|at| *at + pause_budget / 3 <= now);
        let is_first = suspicion.final_check_at.is_none();
        let answered_at = *suspicion.final_check_at.get_or_insert(now) + self.config.probe_timeout;
        if is_first && self.assessment(now, suspect)?.is_observer_or_accuser() {
            if self.links.has(suspect) {
                self.outbox.emit(Output::Dial { node: suspect.clone(), addr });
            }
            self.gossip_peers().iter().for_each(|other| self.ask_to_probe(now, other, suspect));
        } else if is_first {
            let mut others = self.gossip_peers();
            others.retain(|other| !self.view.is_suspect(other));
            self.draws.shuffle(&mut others);
            others.iter().take(self.config.gossip_fanout).for_each(|other| self.send_accusation(now, other, suspect));
        }
        (due <= now && now < answered_at).then(|| answered_at.since(now))
    }

    /// Tells a member of an accusation, which it may have missed while it was cut off, and asks it to probe.
    /// It then brings a refutation, or votes with its own last sign of life.
    pub(crate) fn ask_to_probe(&mut self, now: Instant, member: &NodeId, suspect: &NodeId) {
        let is_observer_or_accuser = self.assessment(now, suspect).is_some_and(|it| it.is_observer_or_accuser());
        if member != suspect && is_observer_or_accuser && !self.isolation.is_unshared(suspect) {
            let seq = self.rounds.next_seq();
            self.send_accusation(now, member, suspect);
            self.send(now, member, DatagramKind::PingReq, seq, Some(suspect));
        }
    }

    /// Pings a linked suspect once a period: its refutation may have been lost, and every datagram tells it what it is
    /// accused of.
    fn ping_suspect(&mut self, now: Instant, suspect: &NodeId) {
        let Some(contact) = self.view.contact_mut(suspect).filter(|_| self.links.has(suspect)) else { return };
        let asked_at = &mut contact.suspicion.asked_at;
        if asked_at.is_none_or(|at| now.since(at) >= self.config.budget.period()) {
            *asked_at = Some(now);
            self.ping(now, suspect);
        }
    }

    fn declare_failed(&mut self, now: Instant, suspect: &NodeId) {
        let Some(before) = self.member(suspect).map(Arc::clone) else { return };
        let evidence = self.assessment(now, suspect).map(|assessment| assessment.evidence());
        let claim = Claim { state: State::Failed, ..before.claim.clone() };
        if self.isolation.is_unshared(suspect) {
            self.adopt_quietly(now, claim, Some(&before));
        } else {
            self.adopt(now, claim, Some(&before));
            // The other members judge for themselves.
            self.pace.raise_urgency(Urgency::Fanout);
        }
        self.publish_with(now, suspect, evidence, false);
    }

    /// The verdict is gossiped in the form of the votes behind it, so that each node can reach it by itself.
    fn declare_ended(&mut self, now: Instant, suspect: &NodeId) {
        let (exit_voters, records) = (self.assessment(now, suspect).and_then(|it| it.exit_voters()), self.records(now));
        let votes = Vec::from_iter(exit_voters.into_iter().flatten().filter_map(|node| records.vote_of(suspect, node)));
        let news = |(vote, _): &(Vote, _)| News::Vote { subject: suspect.clone(), accuser: vote.accuser.clone() };
        let times_sent = votes.iter().map(|vote| self.queue.times_sent(&news(vote))).min().unwrap_or(0);
        self.declare_failed(now, suspect);
        if votes.len() >= EXIT_VOTES_NEEDED {
            self.queue.remove(&News::Claim(suspect.clone()));
            votes.iter().for_each(|vote| self.queue.push_sent(Rank::Membership, news(vote), times_sent));
            self.exits.keep_votes(suspect, votes);
            self.pace.raise_urgency(Urgency::Repeat);
        }
    }
}
