//! Verdicts. Every member judges for itself, from all votes that it has heard.

use std::sync::Arc;
use std::time::Duration;

use cluster_sites::{reachable, sometimes};
use cluster_types::{Claim, Instant, NodeId, State};

use super::dissemination::Urgency;
use super::dossier::{Dossier, Due, Judge, Reason};
use super::suspicion::Helpers;
use super::{Output, Swim};
use crate::planted::Bug;
use crate::sites;
use crate::wire::DatagramKind;

/// How long new evidence waits for more before the suspects are judged.
const JUDGE_SOON: Duration = Duration::from_millis(10);

/// How often each suspect is judged in any case: its observers and this node's health may change without any news.
const JUDGE_AGAIN: Duration = Duration::from_millis(250);

impl Swim {
    /// What this node knows about a member.
    pub(super) fn dossier(&self, now: Instant, node: &NodeId) -> Option<Dossier<'_>> {
        let Self { own, config, view, solitude, .. } = self;
        let (health, awake_at) = (self.health.score(), self.timers.judge_after);
        let judge = Judge { now, own, config, view, plan: &*self.plan, solitude, health, awake_at };
        Some(Dossier::new(judge, view.get(node)?, self.links.contains_key(node)))
    }

    /// The evidence has changed: judge the suspects soon.
    pub(super) fn judge_soon(&mut self, now: Instant) {
        self.timers.next_judgement = self.timers.next_judgement.min(now + JUDGE_SOON);
    }

    /// Declares every suspect failed whose time is over.
    pub(super) fn pronounce_verdicts(&mut self, now: Instant) {
        self.timers.next_judgement = Instant::END;
        if now < self.timers.judge_after && !self.suspects.is_empty() {
            reachable!(sites::VERDICTS_WAIT);
            self.timers.next_judgement = self.timers.judge_after;
            return;
        }
        for suspect in self.suspects.iter().cloned().collect::<Vec<_>>() {
            let known = self.view.get_mut(&suspect).filter(|known| known.state() == State::Suspect);
            let Some(mut look_at) = known.map(|known| known.ensure_contact().suspicion.look_at) else { continue };
            if now >= look_at {
                let Some(again) = self.judge(now, &suspect) else { continue };
                look_at = again;
                self.view
                    .get_mut(&suspect)
                    .into_iter()
                    .for_each(|known| known.ensure_contact().suspicion.look_at = again);
                self.release_withheld_votes(now, &suspect);
            }
            self.timers.next_judgement = self.timers.next_judgement.min(look_at);
        }
    }

    /// Declares a suspect failed, or returns when to judge it again.
    fn judge(&mut self, now: Instant, suspect: &NodeId) -> Option<Instant> {
        let Some(Due { at, reason }) = self.dossier(now, suspect)?.due() else { return Some(now + JUDGE_AGAIN) };
        if matches!(reason, Reason::Votes | Reason::Alone)
            && let Some(wait) = self.ask_suspect(now, suspect, at)
        {
            reachable!(sites::VERDICT_WAITS);
            return Some(now + wait);
        }
        sometimes!(sites::VERDICT_DELAYED, now < at && self.health.score() > 0);
        if now < at {
            return Some(at.min(now + JUDGE_AGAIN));
        }
        sometimes!(sites::VERDICT_BELIEVED_LATER, reason == Reason::Reported);
        match reason {
            Reason::Kernel => {
                let witnesses = self.witness_votes(now, suspect);
                let sent_so_far = self.times_sent(suspect, &witnesses);
                self.declare_failed(now, suspect);
                self.queue_witnesses(suspect, witnesses, sent_so_far);
            }
            Reason::Reported | Reason::Votes => self.declare_failed(now, suspect),
            // The others are as silent as this suspect, although it is not for this node to probe them.
            Reason::Alone => {
                let live = self.view.iter().filter(|known| known.state().is_live());
                for node in live.map(|known| known.member.node().clone()).collect::<Vec<_>>() {
                    self.accuse(now, &node, self.solitude.last_heard(), Helpers::default());
                    self.solitude.keep(&node);
                    self.declare_failed(now, &node);
                }
            }
        }
        None
    }

    /// Asks a linked suspect once per period whether it is alive: the refutation may have been lost, and every datagram
    /// tells the suspect what it is accused of. Returns how long a verdict that is due must wait for the answer.
    fn ask_suspect(&mut self, now: Instant, suspect: &NodeId, due: Instant) -> Option<Duration> {
        if !self.links.contains_key(suspect) || self.config.has(Bug::VerdictBeforeP) {
            return None;
        }
        let (answers_within, budget) = (self.config.probe_timeout, self.config.budget);
        let known = self.view.get_mut(suspect)?;
        let addr = known.claim().addr;
        let suspicion = &mut known.ensure_contact().suspicion;
        // The link may be what has died, as when a NAT gives the answers another source port.
        if now + budget.total() / 4 >= due && suspicion.accuses(&self.own.node) && !suspicion.is_dialled {
            suspicion.is_dialled = true;
            self.outputs.push_back(Output::Dial { node: suspect.clone(), addr });
        }
        let waited = suspicion.asked_at.map_or(Duration::MAX, |asked_at| now.since(asked_at));
        let (is_due, in_time) = (due <= now, now + answers_within <= due);
        let asks = if is_due { waited >= budget.period() * 2 } else { waited >= budget.period() && in_time };
        if asks {
            suspicion.asked_at = Some(now);
            let seq = self.rounds.next_seq();
            // This is not a probe round: any packet from the suspect is a sign of life, and a missing answer adds
            // nothing to the silence.
            self.send(now, suspect, DatagramKind::Ping, seq, None);
            return is_due.then_some(answers_within);
        }
        (is_due && waited < answers_within).then(|| answers_within - waited)
    }

    fn declare_failed(&mut self, now: Instant, suspect: &NodeId) {
        let Some(before) = self.member(suspect).map(Arc::clone) else { return };
        let evidence = self.dossier(now, suspect).map(|dossier| dossier.evidence());
        let claim = Claim { state: State::Failed, ..before.claim.clone() };
        if self.solitude.is_unshared(suspect) {
            self.adopt_quietly(now, claim, Some(&before));
        } else {
            self.adopt(now, claim, Some(&before));
            // The other members judge for themselves.
            self.urgency = self.urgency.max(Urgency::Some);
        }
        self.publish_with(now, suspect, evidence);
    }
}
