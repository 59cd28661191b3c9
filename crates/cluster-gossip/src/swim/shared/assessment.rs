//! When a suspect is declared failed, and why: a pure function of what this node knows.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use cluster_failure::{Case, VoteRule};
use cluster_sites::planted;
use cluster_types::{Accusation, Claim, Evidence, Finding, Instant, NodeId};

use crate::config::SwimConfig;
use crate::plan::ProbePlan;
use crate::swim::known::isolation::Isolation;
use crate::swim::known::links::Links;
use crate::swim::known::suspicion::{NO_SUSPICION, Source, Suspicion, VoteRecord};
use crate::swim::known::view::{MemberRecord, View};

/// How many accusers that cite a kernel make a verdict, if there are that many observers.
pub(crate) const EXIT_VOTES_NEEDED: usize = 2;

/// Why a suspect is declared failed. Of two reasons that are due together, the first counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    /// Its kernel has told enough observers that its process has ended.
    Kernel,
    /// Other members have declared it failed.
    Reported,
    /// Its accusers have not heard it for long enough.
    Votes,
    /// This node has heard no member at all for long enough.
    Alone,
}

/// The earliest verdict, if nothing more is heard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Due {
    pub(crate) at: Instant,
    pub(crate) reason: Reason,
}

/// The node that judges.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Judge<'a> {
    pub(crate) now: Instant,
    pub(crate) own: &'a Claim,
    pub(crate) config: &'a SwimConfig,
    pub(crate) view: &'a View,
    pub(crate) links: &'a Links,
    pub(crate) plan: &'a dyn ProbePlan,
    pub(crate) isolation: &'a Isolation,
    /// Its local health score.
    pub(crate) health: u8,
    /// When it has read what arrived while it was stopped.
    pub(crate) awake_at: Instant,
}

/// What the judge knows about one member.
#[derive(Debug)]
pub(crate) struct Assessment<'a> {
    judge: Judge<'a>,
    known: &'a MemberRecord,
    suspicion: &'a Suspicion,
    /// Finding them takes microseconds, and not every question needs them.
    observers: OnceCell<Vec<NodeId>>,
}

impl<'a> Assessment<'a> {
    pub(crate) fn new(judge: Judge<'a>, known: &'a MemberRecord) -> Self {
        let suspicion = known.contact().map_or(&NO_SUSPICION, |contact| &contact.suspicion);
        Self { judge, known, suspicion, observers: OnceCell::new() }
    }

    /// The earliest verdict and its reason; `None` if the evidence leads to none.
    pub(crate) fn due(&self) -> Option<Due> {
        let Judge { now, view, isolation, awake_at, .. } = self.judge;
        let due = |at: Option<Instant>, reason| at.map(|at| Due { at: at.max(awake_at), reason });
        let by_silence = if view.live() == 1 {
            // In a pair there is nobody else to wait for, and the suspect's own deaf packets must not put the verdict off.
            let reason = if isolation.is_deaf(now) { Reason::Alone } else { Reason::Votes };
            due(self.case().map(|case| self.deadline(&case)), reason)
        } else if isolation.is_deaf(now) {
            due(self.alone_at(), Reason::Alone)
        } else if isolation.is_unshared(self.known.member.node()) {
            // Another member may yet contradict it.
            None
        } else {
            due(self.reported_at(), Reason::Reported).into_iter().chain(due(self.voted_at(), Reason::Votes)).min()
        };
        due(self.ended_at(), Reason::Kernel).into_iter().chain(by_silence).min()
    }

    /// When a node that has enough votes may reach its verdict, even if this one lacks them.
    pub(crate) fn due_elsewhere(&self) -> Option<Instant> {
        self.case().map(|case| self.deadline(&Case { explicit_votes: case.observers, ..case }))
    }

    /// When the kernel's report counts: after a grace period, in which the suspect may answer the first vote.
    pub(crate) fn ended_at(&self) -> Option<Instant> {
        let exit_voters = self.exit_voters()?;
        let since = exit_voters.iter().filter_map(|node| self.suspicion.ended.get(*node)).max()?;
        // Four round trips, as measured by its accusers.
        let waited = exit_voters.iter().filter_map(|node| self.suspicion.votes.get(*node)).map(|vote| vote.unanswered);
        let grace = self.judge.config.death_grace.max(waited.max()? * 2).min(self.pause_budget());
        // What this node hears itself outweighs all of them.
        (self.known.last_sign() <= *since).then(|| *since + grace)
    }

    /// The first observers whose votes on the end of a process are enough for a verdict: two, on different machines if
    /// the observers have more than one; or one, if there is only one observer. A process that has ended without a vote
    /// is no observer.
    pub(crate) fn exit_voters(&self) -> Option<Vec<&'a NodeId>> {
        let reports = self.suspicion.ended.iter().filter(|(node, _)| self.observers().contains(node));
        let mut reports: Vec<(Instant, &NodeId)> = reports.map(|(node, since)| (*since, node)).collect();
        reports.sort_unstable();
        let (_, first) = *reports.first()?;
        let may_vote = |node: &&NodeId| self.suspicion.ended.contains_key(*node) || !self.has_seen_end_of(node);
        let observers: Vec<_> = self.observers().iter().filter(may_vote).collect();
        if observers.len() == 1 || planted!(OneKernelConvicts) {
            return Some(vec![first]);
        }
        let hosts: BTreeSet<IpAddr> = observers.iter().filter_map(|node| self.host_of(node)).collect();
        let is_another = |node: &NodeId| hosts.len() < EXIT_VOTES_NEEDED || self.host_of(node) != self.host_of(first);
        let (_, second) = reports.into_iter().skip(1).find(|(_, node)| is_another(node))?;
        Some(vec![first, second])
    }

    /// Whether a member's kernel has told this node itself that the process has ended. Gossip does not count, or one
    /// liar could make itself the only observer.
    fn has_seen_end_of(&self, node: &NodeId) -> bool {
        let Judge { own, view, .. } = self.judge;
        let ended_at = view.suspicion(node).and_then(|suspicion| suspicion.ended.get(&own.node));
        ended_at.zip(view.get(node)).is_some_and(|(at, known)| known.last_sign() <= *at)
    }

    /// Whether this node sends its vote on the end of the process to all linked members. All observers learn of the end
    /// within the same millisecond, so the first three and the first on another machine are enough.
    pub(crate) fn announces_exit(&self) -> bool {
        let observers = self.observers();
        let first = observers.first().and_then(|node| self.host_of(node));
        let elsewhere = observers.iter().find(|node| self.host_of(node) != first);
        observers.iter().take(EXIT_VOTES_NEEDED + 1).chain(elsewhere).any(|node| *node == self.judge.own.node)
    }

    fn host_of(&self, node: &NodeId) -> Option<IpAddr> {
        let Judge { own, view, .. } = self.judge;
        if *node == own.node { Some(own) } else { view.claim(node) }.map(|claim| claim.addr.ip())
    }

    /// When the verdict of others is believed: not within P of any reported sign of life. A forwarded vote looks younger
    /// with each hop, so it may be a period short. Without any vote the last sign is unknown: the reporters may have been
    /// cut off while others heard the suspect, up to the moment of their report.
    fn reported_at(&self) -> Option<Instant> {
        let at = self.suspicion.believed_at?;
        let periods = |vote: &VoteRecord| if vote.source == Source::Accuser { 0 } else { 1 };
        let sign_of =
            |vote: &VoteRecord| vote.likely_silent_since() - self.judge.config.budget.period() * periods(vote);
        let others = self.suspicion.votes.iter().filter(|(accuser, _)| **accuser != self.judge.own.node);
        let unknown = self.suspicion.began.filter(|_| self.suspicion.votes.is_empty());
        let last_sign = others.map(|(_, vote)| sign_of(vote)).chain(unknown).fold(self.known.last_sign(), Instant::max);
        Some(at.max(last_sign + self.pause_budget()).max(self.judge.isolation.caught_up_at()))
    }

    /// A verdict waits for the latest sign of life that its votes may report, or does without the recent votes.
    fn voted_at(&self) -> Option<Instant> {
        let all = self.case()?;
        let votes = &self.suspicion.votes;
        let reported = votes.values().map(VoteRecord::likely_silent_since).max()?;
        let bounded = votes.iter().map(|(accuser, vote)| self.bounded(vote.likely_silent_since(), accuser, vote));
        let believed = bounded.fold(self.known.last_sign(), Instant::max);
        let without = if reported > believed {
            self.outvoted_at(Case { impaired_observers: 0, ..self.until(believed, all, |it| self.is_responsive(it)) })
        } else {
            self.deadline(&self.until(believed, all, |_| true))
        };
        Some(without.min(self.deadline(&Case { last_sign: all.last_sign.max(reported), ..all })))
    }

    /// The case of the accusers that count, and have certainly heard nothing after `last_sign`.
    fn until(&self, last_sign: Instant, all: Case, counts: impl Fn(&NodeId) -> bool) -> Case {
        let is_old = |(accuser, vote): &(&NodeId, &VoteRecord)| {
            let sign = self.counted_sign(accuser, vote).max(vote.likely_silent_since());
            sign <= last_sign && self.observers().contains(accuser) && counts(accuser)
        };
        let explicit_votes = self.suspicion.votes.iter().filter(is_old).count();
        Case { last_sign, first_unanswered: self.unanswered_from(last_sign), explicit_votes, ..all }
    }

    /// When these votes prevail over accusers that have heard the suspect since, or lie. They wait for the sign that each
    /// began with. A quorum, counted over stand-ins and lost members too, does not wait for the latest: one may lie.
    fn outvoted_at(&self, case: Case) -> Instant {
        let Judge { view, config, .. } = self.judge;
        let observers = view.len().min(config.observers).max(self.observers().len());
        let is_quorum = config.budget.has_quorum(&Case { observers, ..case });
        let first_sign = |vote: &VoteRecord| vote.likely_silent_since().min(vote.accuses_since);
        let mut signs: Vec<_> = self.suspicion.votes.values().map(first_sign).collect();
        signs.sort_unstable();
        let waited = signs.into_iter().nth_back(usize::from(is_quorum));
        self.deadline(&case).max(waited.map_or(Instant::ORIGIN, |sign| sign + self.pause_budget()))
    }

    /// Whether an accuser could have taken its vote back: it is no suspect, and has answered this node's final check.
    fn is_responsive(&self, accuser: &NodeId) -> bool {
        let Judge { own, view, links, .. } = self.judge;
        let is_silent = |since| links.has(accuser) && view.get(accuser).is_some_and(|known| known.last_sign() < since);
        let final_check_at = self.suspicion.final_check_at.filter(|_| self.suspicion.accuses(&own.node));
        !view.is_suspect(accuser) && !final_check_at.is_some_and(is_silent)
    }

    /// A node that hears nobody has one vote, which counts from the last member that it heard.
    fn alone_at(&self) -> Option<Instant> {
        let case = self.case()?;
        let last_sign = case.last_sign.max(self.judge.isolation.last_heard());
        let alone = self.judge.config.go_on_alone;
        Some(self.deadline(&Case { last_sign, explicit_votes: 1, impaired_observers: 0, alone, ..case }))
    }

    /// The table of votes, but not before the suspect has had half of P to refute. Where votes are lacking, this node may
    /// be the one at fault: as in Lifeguard, each point of its local health score adds the whole wait once more.
    fn deadline(&self, case: &Case) -> Instant {
        let config = self.judge.config;
        let budget = if planted!(OneVoteConvicts) { config.budget.with_votes(VoteRule::One) } else { config.budget };
        let doubt = if budget.has_votes(case) { 0 } else { u32::from(self.judge.health) };
        let early = Duration::from_secs(if planted!(VerdictBeforeP) { 2 } else { 0 });
        let refutable_until = self.suspicion.began.map_or(Instant::ORIGIN, |began| began + self.pause_budget() / 2);
        let caught_up_at = self.judge.isolation.caught_up_at();
        (budget.deadline(case) + self.pause_budget() * 6 * doubt - early).max(refutable_until).max(caught_up_at)
    }

    /// What the table of votes needs to know; `None` if no vote is known.
    pub(crate) fn case(&self) -> Option<Case> {
        let Judge { view, isolation, config, .. } = self.judge;
        let votes = &self.suspicion.votes;
        let last_voter = votes.iter().map(|(accuser, vote)| self.counted_sign(accuser, vote)).max()?;
        let last_sign = last_voter.max(self.known.last_sign());
        let is_impaired = |node: &&NodeId| view.is_suspect(node) && !isolation.is_unshared(node);
        let (voters, others): (Vec<_>, Vec<_>) = self.observers().iter().partition(|node| votes.contains_key(*node));
        Some(Case {
            last_sign,
            first_unanswered: self.unanswered_from(last_sign),
            explicit_votes: voters.len(),
            impaired_observers: others.into_iter().filter(is_impaired).count(),
            observers: self.observers().len().min(config.observers),
            alone: false,
        })
    }

    /// The first unanswered probe of the silence that began with `last_sign`.
    fn unanswered_from(&self, last_sign: Instant) -> Instant {
        let votes = self.suspicion.votes.iter();
        let unanswered = votes.map(|(accuser, vote)| self.capped(vote.unanswered_since(), accuser, vote));
        unanswered.filter(|since| *since >= last_sign).min().unwrap_or(last_sign)
    }

    /// The sign of life from which a vote counts.
    fn counted_sign(&self, accuser: &NodeId, vote: &VoteRecord) -> Instant {
        self.bounded(vote.silent_since(), accuser, vote)
    }

    /// A reported silence begins at most P before the first accusation, and no later than the cap.
    fn bounded(&self, sign: Instant, accuser: &NodeId, vote: &VoteRecord) -> Instant {
        let sign = self.capped(sign, accuser, vote);
        let began = self.suspicion.began.filter(|_| *accuser != self.judge.own.node);
        began.map_or(sign, |began| sign.max(began - self.pause_budget()))
    }

    /// Caps a time that another accuser reports at half a period after the first accusation by another node, so that
    /// no accuser can put a verdict off again and again. This node's own accusation does not count: it may be old and
    /// wrong.
    fn capped(&self, reported: Instant, accuser: &NodeId, vote: &VoteRecord) -> Instant {
        let Judge { own, config, .. } = self.judge;
        let began = self.suspicion.began.filter(|began| reported > *began && *accuser != own.node);
        let Some(began) = began else { return reported };
        let others = self.suspicion.votes.iter().filter(|(node, _)| **node != own.node);
        let first = others.map(|(_, vote)| vote.accuses_since).min();
        let since = first.unwrap_or(vote.accuses_since).max(began);
        reported.min(since + config.budget.period() / 2)
    }

    /// The last sign of life; `None` if this node only knows the member from gossip.
    fn first_hand_sign(&self) -> Option<Instant> {
        let was_heard = self.known.contact().is_some_and(|contact| contact.was_heard);
        (was_heard || self.judge.links.has(self.known.member.node())).then(|| self.known.last_sign())
    }

    /// This node's last sign of life, if a verdict elsewhere may overlook it: it came after this node's own verdict, or
    /// after all others while a verdict is near.
    pub(crate) fn sign_to_report(&self) -> Option<Instant> {
        let Judge { now, own, isolation, .. } = self.judge;
        let sign = self.first_hand_sign().filter(|sign| now < *sign + self.pause_budget())?;
        let others = self.suspicion.votes.iter().filter(|(accuser, _)| **accuser != own.node);
        let mut others = others.map(|(_, vote)| vote.likely_silent_since());
        let is_near = others.clone().any(|other| other + self.pause_budget() / 2 <= now);
        let may_vote = || self.suspicion.accuses(&own.node) || self.observers().contains(&own.node);
        let matters = self.known.was_heard_after_verdict() || (is_near && others.all(|it| it <= sign) && may_vote());
        (matters && !isolation.is_unshared(self.known.member.node())).then_some(sign)
    }

    /// Whether the member has had its time to refute, and one accuser but the reporter has not heard it for P. The
    /// reported verdict then only waits until the later signs of life are that old too.
    pub(crate) fn confirms_report(&self, reporter: &NodeId, time_to_refute: Duration) -> bool {
        let now = self.judge.now;
        let others = self.suspicion.votes.iter().filter(|(accuser, _)| *accuser != reporter);
        let mut signs = others.map(|(accuser, vote)| self.counted_sign(accuser, vote).max(vote.likely_silent_since()));
        self.known.member.since + time_to_refute <= now && signs.any(|sign| sign + self.pause_budget() <= now)
    }

    /// Whether the votes that were passed on are enough for the earliest verdict, with `spare` votes to spare, and one of
    /// them reports a sign of life no earlier than `sign`.
    pub(crate) fn relayed_suffice(&self, is_sealed: bool, spare: usize, sign: Option<Instant>) -> bool {
        let votes = self.suspicion.votes.iter().filter(|(accuser, _)| !self.suspicion.withheld.contains(*accuser));
        let relayed = votes.filter(|(_, vote)| vote.proof.is_some() || !is_sealed);
        sign.is_none_or(|sign| relayed.clone().any(|(_, vote)| vote.likely_silent_since() >= sign))
            && self.case().is_some_and(|case| {
                let counted = relayed.filter(|(accuser, _)| self.observers().contains(accuser)).count();
                self.judge.config.budget.has_quorum(&Case { explicit_votes: counted.saturating_sub(spare), ..case })
            })
    }

    /// Whether this node accuses the member, or is to probe it.
    pub(crate) fn is_observer_or_accuser(&self) -> bool {
        self.judge.plan.spacing(self.known.member.node()).is_some() || self.suspicion.accuses(&self.judge.own.node)
    }

    /// All evidence against the member, for events.
    pub(crate) fn evidence(&self) -> Evidence {
        let Judge { now, config, .. } = self.judge;
        let votes = &self.suspicion.votes;
        let contact = self.known.contact();
        let own = votes.get(&self.judge.own.node);
        let last_sign = votes.values().map(VoteRecord::silent_since).fold(self.known.last_sign(), Instant::max);
        let needed = config.budget.votes().needed(self.observers().len().min(config.observers));
        let helpers = own.map(|vote| vote.helpers).unwrap_or_default();
        let ended = (!self.suspicion.ended.is_empty()).then_some(Finding::ProcessEnded);
        Evidence {
            accusation: match own {
                Some(vote) if vote.ended => Accusation::ProcessEnded,
                Some(vote) if vote.helpers.overdue => Accusation::Phi,
                Some(_) => Accusation::ProbeUnanswered,
                None => Accusation::Gossip,
            },
            accusers: votes.keys().cloned().collect(),
            votes_needed: u8::try_from(needed.short).unwrap_or(u8::MAX),
            silence: now.since(last_sign),
            unanswered_for: own.map(|vote| now.since(vote.unanswered_since())),
            helpers_asked: helpers.asked,
            helpers_agreed: helpers.agreed,
            rtt: contact.and_then(|contact| contact.rtt.smoothed()),
            local_health: self.judge.health,
            send_refused: contact.is_some_and(|contact| contact.refusals > 0),
            finding: ended.or_else(|| contact?.finding),
        }
    }

    pub(crate) fn observers(&self) -> &[NodeId] {
        self.observers.get_or_init(|| self.judge.plan.observers_of(self.known.member.node()))
    }

    fn pause_budget(&self) -> Duration {
        self.judge.config.budget.total()
    }
}
