//! Verdicts. Every member judges for itself, from all votes that it has heard, by the same rule
//! ([`PauseBudget::judge`](cluster_failure::PauseBudget::judge)).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_failure::{Case, PauseBudget, VoteRule};
use cluster_sites::{reachable, sometimes};
use cluster_types::{Accusation, Claim, Evidence, Finding, Instant, NodeId, State};

use super::Swim;
use super::dissemination::Urgency;
use super::suspicion::{Suspicion, VoteRecord};
use super::view::MemberRecord;
use crate::planted::Bug;
use crate::sites;
use crate::wire::DatagramKind;

/// How long new evidence waits for more before the suspects are judged.
const JUDGE_SOON: Duration = Duration::from_millis(10);

/// How often each suspect is judged in any case. Finding its observers takes microseconds, and there may be thousands
/// of suspects.
const JUDGE_AGAIN: Duration = Duration::from_millis(250);

impl Swim {
    /// When this node believes the verdict of others, if there is one. P must have passed since the last sign of life
    /// that this node, or an accuser that it knows of, has heard: the others may have judged while they were isolated.
    fn believes_at(&self, suspect: &NodeId, known: &MemberRecord) -> Option<Instant> {
        let suspicion = &known.contact()?.suspicion;
        let at = suspicion.believed_at?.max(self.timers.judge_after);
        let others = suspicion.votes.iter().filter(|(accuser, _)| **accuser != self.own.node);
        let signs = others.map(|(accuser, record)| self.counted_sign(suspicion, accuser, record));
        let own = self.first_hand_sign(suspect, known);
        Some(signs.chain(own).max().map_or(at, |last_sign| at.max(last_sign + self.config.budget.total())))
    }

    /// The last sign of life of a member; `None` if this node only knows the member from gossip.
    pub(super) fn first_hand_sign(&self, node: &NodeId, known: &MemberRecord) -> Option<Instant> {
        let was_heard = known.contact().is_some_and(|contact| contact.was_heard);
        (was_heard || self.links.contains_key(node)).then(|| known.last_sign())
    }

    /// What the rule for verdicts needs to know about a suspect; `None` if no vote is known.
    pub(super) fn case(&self, now: Instant, subject: &NodeId, known: &MemberRecord) -> Option<Case> {
        let suspicion = &known.contact()?.suspicion;
        let votes = &suspicion.votes;
        let last_voter = votes.iter().map(|(accuser, record)| self.counted_sign(suspicion, accuser, record)).max()?;
        let last_sign = last_voter.max(known.last_sign());
        // A probe that stayed unanswered before the last sign of life does not belong to this silence.
        let unanswered =
            votes.iter().map(|(accuser, record)| self.counted_unanswered(suspicion.began, accuser, record));
        let unanswered = unanswered.filter(|since| *since >= last_sign);
        let first_unanswered = unanswered.min().unwrap_or(last_sign);
        let observers = self.plan.observers_of(subject);
        let explicit_votes = observers.iter().filter(|o| votes.contains_key(*o)).count();
        let impaired = |o: &&NodeId| self.suspects.contains(*o) && !votes.contains_key(*o);
        Some(Case {
            last_sign,
            first_unanswered,
            explicit_votes,
            impaired_observers: observers.iter().filter(impaired).count(),
            observers: observers.len().min(self.config.observers),
            alone: self.is_alone(now),
        })
    }

    /// The sign of life from which an accusation counts. What other nodes say they have heard is believed only within
    /// bounds. Silence from before the first accusation counts for at most one pause budget. And signs of life that
    /// only its accusers hear do not save a suspect that does not answer the accusation.
    pub(super) fn counted_sign(&self, suspicion: &Suspicion, accuser: &NodeId, record: &VoteRecord) -> Instant {
        let silent_since = record.silent_since();
        match suspicion.began {
            Some(began) if *accuser != self.own.node => {
                self.capped(silent_since, began, accuser, record).max(began - self.config.budget.total())
            }
            _ => silent_since,
        }
    }

    /// When an accuser sent its first unanswered probe, within the same bounds. An accuser cannot postpone the verdict
    /// by saying again and again that it has only just started to probe.
    fn counted_unanswered(&self, began: Option<Instant>, accuser: &NodeId, record: &VoteRecord) -> Instant {
        let since = record.unanswered_since();
        match began {
            Some(began) if *accuser != self.own.node => self.capped(since, began, accuser, record),
            _ => since,
        }
    }

    /// Caps `reported` at the latest time at which an accuser can have heard the suspect. An accuser that was present
    /// all along was asked about the suspect like everyone else; a later sign only means that the accuser was stopped
    /// itself. An accuser that has returned since the first accusation may have heard the suspect until it accused it.
    fn capped(&self, reported: Instant, began: Instant, accuser: &NodeId, record: &VoteRecord) -> Instant {
        if reported <= began {
            return reported;
        }
        let is_back = self.view.get(accuser).is_some_and(|known| known.member.since > began);
        let since = if is_back { record.accuses_since.max(began) } else { began };
        reported.min(since + self.config.budget.period() / 2)
    }

    /// When a suspect is declared failed, if nothing more is heard.
    pub(super) fn verdict_at(&self, now: Instant, subject: &NodeId, known: &MemberRecord) -> Option<Instant> {
        let case = self.case(now, subject, known)?;
        let due =
            (self.config.budget.deadline(&case) + self.health_delay(&case, known)).max(self.refutable_until(known));
        Some(due.max(self.timers.judge_after))
    }

    /// A suspect is not declared failed before this, however old the known accusations are, so that it can hear of them
    /// and refute them. Half the pause budget is many times what any news takes. It only matters when an accuser
    /// returns that was away: a member that is accused as soon as it falls silent has been a suspect for longer than
    /// this when its verdict is due.
    fn refutable_until(&self, known: &MemberRecord) -> Instant {
        let began = known.contact().and_then(|contact| contact.suspicion.began);
        began.map_or(Instant::ORIGIN, |began| began + self.config.budget.total() / 2)
    }

    /// The evidence has changed: judge the suspects soon.
    pub(super) fn judge_soon(&mut self, now: Instant) {
        self.timers.next_judgement = self.timers.next_judgement.min(now + JUDGE_SOON);
    }

    /// How long a verdict waits because this node may be unhealthy itself: one period for each point of its local
    /// health score, so that others can speak first. If others have accused the suspect as well, and there are enough
    /// votes, this node's health does not matter.
    fn health_delay(&self, case: &Case, known: &MemberRecord) -> Duration {
        let own_alone = known
            .contact()
            .is_none_or(|contact| contact.suspicion.votes.keys().all(|accuser| *accuser == self.own.node));
        let enough = !own_alone && self.budget().has_votes(case);
        self.config.budget.period() * if enough { 0 } else { u32::from(self.health.score()) }
    }

    /// The pause budget, with the planted bug if there is one.
    fn budget(&self) -> PauseBudget {
        let budget = self.config.budget;
        if self.config.has(Bug::OneVoteConvicts) { budget.with_votes(VoteRule::One) } else { budget }
    }

    /// Asks a linked suspect once per period whether it is alive. This node's evidence may be old, because this node
    /// was deaf or the refutation was lost, and every datagram tells the suspect what it is accused of. Returns how
    /// long a verdict that is due must wait for the answer; `None` if the suspect was asked in time.
    fn ask_suspect(&mut self, now: Instant, suspect: &NodeId, due: Instant) -> Option<Duration> {
        if !self.links.contains_key(suspect) || self.config.has(Bug::VerdictBeforeP) {
            return None;
        }
        let (answers_within, period) = (self.config.probe_timeout, self.config.budget.period());
        let suspicion = &mut self.view.get_mut(suspect)?.ensure_contact().suspicion;
        let waited = suspicion.asked_at.map_or(Duration::MAX, |asked_at| now.since(asked_at));
        let (is_due, in_time) = (due <= now, now + answers_within <= due);
        let asks = if is_due { waited >= period * 2 } else { waited >= period && in_time };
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

    /// Declares every suspect failed whose time is over.
    pub(super) fn pronounce_verdicts(&mut self, now: Instant) {
        self.timers.next_judgement = Instant::END;
        if now < self.timers.judge_after && !self.suspects.is_empty() {
            reachable!(sites::VERDICTS_WAIT);
            self.timers.next_judgement = self.timers.judge_after;
            return;
        }
        let suspects: Vec<NodeId> = self.suspects.iter().cloned().collect();
        for suspect in suspects {
            let Some(known) = self.view.get(&suspect) else {
                continue;
            };
            match self.ended_at(&suspect, known) {
                Some(at) if at <= now => {
                    self.declare_ended(now, &suspect);
                    continue;
                }
                Some(at) => self.timers.next_judgement = self.timers.next_judgement.min(at),
                None => {}
            }
            match self.believes_at(&suspect, known) {
                Some(at) if at <= now => {
                    reachable!(sites::VERDICT_BELIEVED_LATER);
                    // This node did not reach the verdict itself.
                    self.declare_failed(now, &suspect, false);
                    continue;
                }
                Some(at) => self.timers.next_judgement = self.timers.next_judgement.min(at),
                None => {}
            }
            let look_at = known.contact().map_or(Instant::ORIGIN, |contact| contact.suspicion.look_at);
            if now < look_at {
                self.timers.next_judgement = self.timers.next_judgement.min(look_at);
                continue;
            }
            let Some(case) = self.case(now, &suspect, known) else {
                continue;
            };
            let (health_delay, refutable_until) = (self.health_delay(&case, known), self.refutable_until(known));
            self.judge_suspect(now, &suspect, &case, health_delay, refutable_until);
            self.release_withheld_votes(now, &suspect);
        }
    }

    fn judge_suspect(
        &mut self,
        now: Instant,
        suspect: &NodeId,
        case: &Case,
        health_delay: Duration,
        refutable_until: Instant,
    ) {
        let early = Duration::from_secs(if self.config.has(Bug::VerdictBeforeP) { 2 } else { 0 });
        let budget = self.budget();
        let due = (budget.deadline(case) + health_delay - early).max(refutable_until);
        let is_due = due <= now;
        let waits = self.ask_suspect(now, suspect, due);
        let again = match (is_due, waits) {
            (true, None) => {
                sometimes!(sites::VERDICT_DELAYED, !health_delay.is_zero());
                return self.declare_failed(now, suspect, self.hears_nobody(now));
            }
            (true, Some(wait)) => {
                reachable!(sites::VERDICT_WAITS);
                now + wait
            }
            // The observers and this node's own health count too, and may change without any news.
            (false, _) => due.min(now + JUDGE_AGAIN),
        };
        self.timers.next_judgement = self.timers.next_judgement.min(again);
        if let Some(known) = self.view.get_mut(suspect) {
            known.ensure_contact().suspicion.look_at = again;
        }
    }

    /// The suspect's process has ended: its kernel has told enough observers.
    fn declare_ended(&mut self, now: Instant, suspect: &NodeId) {
        let witnesses = self.witness_votes(now, suspect);
        let sent_so_far = self.times_sent(suspect, &witnesses);
        self.declare_failed(now, suspect, false);
        self.queue_witnesses(suspect, witnesses, sent_so_far);
    }

    /// `quietly` if this node hears no member that could know better.
    fn declare_failed(&mut self, now: Instant, suspect: &NodeId, quietly: bool) {
        let Some(known) = self.view.get(suspect) else {
            return;
        };
        let evidence = self.evidence(now, suspect, known);
        let before = Arc::clone(&known.member);
        let claim = Claim { state: State::Failed, ..before.claim.clone() };
        if quietly {
            self.isolation.save_prior(&before.claim);
            self.adopt_quietly(now, claim, Some(&before));
        } else {
            self.adopt(now, claim, Some(&before));
            // The other members judge for themselves.
            self.urgency = self.urgency.max(Urgency::Some);
        }
        self.publish_with(now, suspect, Some(evidence));
    }

    /// All evidence against a member, for the event.
    pub(super) fn evidence(&self, now: Instant, subject: &NodeId, known: &MemberRecord) -> Evidence {
        let none = BTreeMap::new();
        let votes = known.contact().map_or(&none, |contact| &contact.suspicion.votes);
        let own = votes.get(&self.own.node);
        let last_voter = votes.values().map(VoteRecord::silent_since).max().unwrap_or(known.last_sign());
        let needed =
            self.config.budget.votes().needed(self.plan.observers_of(subject).len().min(self.config.observers));
        let helpers = own.map(|record| record.helpers).unwrap_or_default();
        Evidence {
            accusation: match own {
                Some(record) if record.ended => Accusation::ProcessEnded,
                Some(record) if record.helpers.overdue => Accusation::Phi,
                Some(_) => Accusation::ProbeUnanswered,
                None => Accusation::Gossip,
            },
            accusers: votes.keys().cloned().collect(),
            votes_needed: u8::try_from(needed.short).unwrap_or(u8::MAX),
            silence: now.since(last_voter.max(known.last_sign())),
            unanswered_for: own.map(|record| now.since(record.unanswered_since())),
            helpers_asked: helpers.asked,
            helpers_agreed: helpers.agreed,
            rtt: known.contact().and_then(|contact| contact.rtt.smoothed()),
            local_health: self.health.score(),
            send_refused: known.contact().is_some_and(|contact| contact.refusals > 0),
            finding: match known.contact() {
                Some(contact) if !contact.suspicion.ended.is_empty() => Some(Finding::ProcessEnded),
                Some(contact) => contact.finding,
                None => None,
            },
        }
    }
}
