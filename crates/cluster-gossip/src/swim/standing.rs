//! How this node stands with the others: which members have answered it lately, which accuse it, and which are missing.
//! [`PauseBudget::good_until`](cluster_failure::PauseBudget::good_until) decides from these.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_failure::{Electorate, STANDING_MARGIN};
use cluster_types::{Claim, Instant, Member, NodeId, State};

use super::Swim;
use super::newcomers::{Former, Newcomers, Welcome};
use crate::planted::Bug;
use crate::wire::{DatagramKind, Update};

/// How a node stands with the other members, as far as it can tell by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standing {
    /// A majority has answered it lately.
    Good {
        /// Until then, no member in good standing declares it failed because of silence, whatever happens.
        until: Instant,
        /// Increases each time good standing is regained: what was true in an earlier epoch may be outdated.
        epoch: u64,
    },
    /// Other members say that they do not hear it.
    Suspected {
        /// The accusers.
        by: Vec<NodeId>,
    },
    /// Too few members answer it, or too many are missing: it may have been isolated.
    Isolated {
        /// When it lost its good standing.
        since: Instant,
    },
}

/// The evidence for a [`Standing`].
#[derive(Debug, Default)]
pub(super) struct Reputation {
    /// The last ping to each member: its number, and when it was first sent. A gap of this node does not change these
    /// times: an answer that had to wait is as old as its question.
    asked: BTreeMap<NodeId, (u64, Instant)>,
    /// When the last ping was sent that each member has answered.
    answered: BTreeMap<NodeId, Instant>,
    /// The members that accused this node, and when each accusation was last heard.
    accusers: BTreeMap<NodeId, Instant>,
    /// Members that failed because of silence, until a majority has answered after that; whether this node has ever
    /// seen each of them present; and when it failed.
    missing: BTreeMap<NodeId, (bool, Instant)>,
    newcomers: Newcomers,
    /// A majority is one of at least this many members.
    expected: usize,
    verdicts_heard: u64,
    /// How many members were in doubt at the last check, and when that number last grew.
    doubted: (usize, Instant),
    /// Since when no member has been in doubt and none has accused this node; not before it joined.
    calm_since: Option<Instant>,
    /// Answers to pings sent before this do not count. A node that declares another one failed asks everyone again,
    /// because one of them may know better.
    counts_since: Instant,
    /// Until when there was a majority, including answers to older pings.
    majority_until: Instant,
    /// When this node is in good standing again, once it has a majority again. While it was away, others may have
    /// declared it failed, or it them, and an isolated member may not know that yet. By this time, that member has lost
    /// its own good standing.
    returns_at: Option<Instant>,
    /// Until when this node was in good standing at the last check.
    good_until: Instant,
    epoch: u64,
    /// When to check again, if [`Swim::keep_standing`] was called.
    next_look: Option<Instant>,
}

impl Reputation {
    /// When to check again, if [`Swim::keep_standing`] was called.
    pub(super) fn next_look(&self) -> Instant {
        self.next_look.unwrap_or(Instant::END)
    }

    /// Applies the result of a check. `until` is how long the majority lasts, if there is one. `confirmed` is the same,
    /// but counts only answers to pings sent since the last verdict. A node that was away returns to good standing
    /// after `returns_after`.
    fn settle(&mut self, now: Instant, until: Option<Instant>, confirmed: Option<Instant>, returns_after: Duration) {
        let Some(until) = until else {
            self.returns_at = None;
            // It ended when it would have expired, or now if that is earlier.
            self.majority_until = self.majority_until.min(now);
            self.good_until = self.good_until.min(now);
            return;
        };
        let was_away = now.since(self.majority_until) > STANDING_MARGIN;
        let returns_at = *self.returns_at.get_or_insert(if was_away { now + returns_after } else { now });
        if now >= returns_at {
            self.epoch += u64::from(was_away);
            self.majority_until = until;
        }
        self.good_until = match confirmed {
            Some(until) if now >= returns_at => until,
            _ => self.good_until.min(now),
        };
        if confirmed.is_some() {
            // Either the missing members are outvoted, or some of them are back and have not been heard of yet.
            self.missing.clear();
        }
    }

    /// Whether this node is back after an absence. Unless it keeps its standing, it also loses its majority whenever the
    /// turns of its subjects are far apart, which is no absence.
    fn is_catching_up(&self, now: Instant, returns_after: Duration) -> bool {
        let had_trouble = self.calm_since.is_none_or(|since| now.since(since) < returns_after * 2);
        self.returns_at.is_some_and(|at| now < at) && (self.next_look.is_some() || had_trouble)
    }

    /// This node has just joined. An isolated member may still be acting in place of this node's former process.
    pub(super) fn note_joined(&mut self) {
        (self.majority_until, self.good_until, self.returns_at) = (Instant::ORIGIN, Instant::ORIGIN, None);
        self.calm_since = None;
        if self.doubted.0 == 0 {
            // The members of the cluster that it has joined were there before it.
            self.newcomers.accept_until(Instant::END);
        }
    }

    /// A record is about to be replaced. A new process is a newcomer, unless its name is counted already.
    pub(super) fn note_record(&mut self, now: Instant, claim: &Claim, before: Option<&Member>) {
        let is_known = before.is_some_and(|before| before.claim.life == claim.life || before.state().is_live());
        if !claim.state.is_live() {
            self.newcomers.remove(&claim.node);
        } else if !is_known && !self.missing.contains_key(&claim.node) {
            self.newcomers.insert(now, &claim.node);
        }
    }

    /// The operator says that a member will not return. Returns whether it was missing.
    pub(super) fn forget(&mut self, node: &NodeId) -> bool {
        self.missing.remove(node).is_some()
    }

    /// Records a ping. The same ping may be sent twice.
    pub(super) fn note_asked(&mut self, now: Instant, node: &NodeId, seq: u64) {
        match self.asked.get_mut(node) {
            Some((known, _)) if *known == seq => {}
            Some(asked) => *asked = (seq, now),
            None => drop(self.asked.insert(node.clone(), (seq, now))),
        }
    }

    /// Records the answer to a ping.
    pub(super) fn note_answered(&mut self, node: &NodeId, seq: u64) {
        let Some((_, at)) = self.asked.get(node).filter(|(asked, _)| *asked == seq) else { return };
        let at = *at;
        self.answered.insert(node.clone(), at);
        // The member hears this node, whatever it said before.
        if self.accusers.get(node).is_some_and(|accused| *accused <= at) {
            self.accusers.remove(node);
        }
    }
}

impl Swim {
    /// From now on, this node pings its observers often enough to know its standing, even when its scheduled probes are
    /// too rare for that.
    pub fn keep_standing(&mut self, now: Instant) {
        if self.reputation.next_look.is_none() {
            self.reputation.next_look = Some(now);
            if self.view.live() > 0 {
                // Until now it did not ask often enough to know whether it was away.
                self.reputation.note_joined();
            }
        }
    }

    /// How this node stands with the other members.
    #[must_use]
    pub fn standing(&self, now: Instant) -> Standing {
        let reputation = &self.reputation;
        if self.leaving.is_some() {
            // The others take over as soon as they hear of it.
            return Standing::Isolated { since: reputation.good_until.min(now) };
        }
        if reputation.good_until > now {
            let epoch = reputation.epoch + reputation.verdicts_heard;
            return Standing::Good { until: reputation.good_until, epoch };
        }
        if reputation.accusers.is_empty() {
            return Standing::Isolated { since: reputation.good_until };
        }
        Standing::Suspected { by: reputation.accusers.keys().cloned().collect() }
    }

    /// How many members may be on the other side of a partition: they failed because of silence, and no majority has
    /// answered since. Failures that a kernel confirmed do not count, nor do those from before this node joined.
    #[must_use]
    pub fn missing(&self) -> usize {
        let is_failed = |node: &NodeId| self.view.get(node).is_none_or(|known| known.state() == State::Failed);
        self.reputation.missing.iter().filter(|(node, (was_present, _))| *was_present && is_failed(node)).count()
    }

    /// From now on, a majority is one of at least this many members, including this node.
    pub const fn expect(&mut self, members: usize) {
        self.reputation.expected = members;
    }

    /// Whether the live members are at most half of the expected ones or, without newcomers, fewer than the missing.
    #[must_use]
    pub fn is_outnumbered(&self) -> bool {
        let Reputation { newcomers, expected, .. } = &self.reputation;
        2 * (1 + self.view.live()) <= *expected || self.view.live().saturating_sub(newcomers.len()) < self.missing()
    }

    /// Whether this node counts another one towards its majority.
    #[must_use]
    pub fn welcome(&self, node: &NodeId) -> Welcome {
        match self.view.is_live(node) && !self.reputation.newcomers.contains(node) {
            _ if self.missing() > 0 => Welcome::Refused,
            true => Welcome::Counted,
            false => Welcome::Pending,
        }
    }

    /// How often this node has heard that it was declared failed. Each time begins a new epoch.
    #[must_use]
    pub const fn verdicts_heard(&self) -> u64 {
        self.reputation.verdicts_heard
    }

    /// Checks which members have answered, and pings more of them if [`keep_standing`](Self::keep_standing) was called.
    pub(super) fn look_at_standing(&mut self, now: Instant) {
        let observers = self.plan.observers_of(&self.own.node);
        let needed = self.judge_standing(now, &observers);
        if self.reputation.next_look.is_some() {
            self.reputation.next_look = Some(now + self.config.budget.period() / 4);
            self.ask_for_standing(now, &observers, needed);
        }
    }

    /// Judges this node's standing from the known answers. Returns how many observers have to answer.
    fn judge_standing(&mut self, now: Instant, observers: &[NodeId]) -> usize {
        let budget = self.config.budget;
        let (reputation, view, links) = (&mut self.reputation, &self.view, &self.links);
        let is_there = |node: &NodeId| links.contains_key(node) || view.is_live(node);
        reputation.asked.retain(|node, _| is_there(node));
        reputation.answered.retain(|node, _| is_there(node));
        reputation.accusers.retain(|_, at| now.since(*at) < budget.total());
        // A record that is gone long before its time was forgotten by an operator. Time alone makes no majority.
        let was_reaped = |since: Instant| now.since(since) >= self.config.reap_after / 2;
        reputation.missing.retain(|node, (was_present, since)| match view.get(node) {
            Some(known) => known.state() == State::Failed,
            None => *was_present && was_reaped(*since),
        });
        let doubted = self.suspects.len() + reputation.missing.len();
        if doubted > reputation.doubted.0 {
            reputation.doubted.1 = now;
        }
        reputation.doubted.0 = doubted;
        let is_calm = doubted == 0 && reputation.accusers.is_empty();
        reputation.calm_since = is_calm.then(|| reputation.calm_since.unwrap_or(now));
        let all = self.circle(now, observers, Instant::ORIGIN);
        let asked_anew = self.circle(now, observers, self.reputation.counts_since);
        let (until, confirmed) = (budget.good_until(&all, now), budget.good_until(&asked_anew, now));
        let former = self.accept_newcomers(now, observers);
        let limited = |until: Option<Instant>, since| until.zip(former).filter(|(_, at)| *at >= since);
        let limited = |until, since| limited(until, since).map(|(until, at)| until.min(at + budget.standing_term()));
        let confirmed = limited(confirmed, self.reputation.counts_since).filter(|until| *until > now);
        // A node that does not keep its standing asks too rarely to be held to it.
        let is_kept = self.reputation.next_look.is_some();
        let until = if is_kept { limited(until, Instant::ORIGIN).filter(|until| *until > now) } else { until };
        // A node that was always alone has no absence to recover from.
        let returns_after = if all.needed() == 0 { Duration::ZERO } else { budget.total() + budget.period() };
        self.reputation.settle(now, until, confirmed, returns_after);
        if self.reputation.is_catching_up(now, returns_after) {
            // The news missed meanwhile is fetched from one member after another.
            self.timers.next_sync = self.timers.next_sync.min(now + budget.period());
        }
        if self.reputation.newcomers.len() > 0 { observers.len() } else { all.needed() }
    }

    /// Lets the newcomers count that a majority of the former members has outlasted. Returns when that majority was last
    /// there, or the end of time if that sets no limit.
    fn accept_newcomers(&mut self, now: Instant, observers: &[NodeId]) -> Option<Instant> {
        self.reputation.newcomers.set_has_former(self.view.live() + self.missing() > 0);
        let Reputation { newcomers, answered, .. } = &self.reputation;
        if newcomers.len() == 0 {
            return Some(Instant::END);
        }
        let is_former = |node: &&NodeId| !newcomers.contains(node);
        let is_whole = observers.len() >= self.view.live();
        let answers = observers.iter().filter(is_former).filter_map(|node| answered.get(node).copied());
        let former = Former {
            live: self.view.live().saturating_sub(newcomers.len()),
            suspected: self.suspects.iter().filter(is_former).count(),
            missing: self.missing(),
            answered: is_whole.then(|| answers.collect()),
        };
        let at = former.majority_at(now, self.config.budget.total() * 2)?;
        self.reputation.newcomers.accept_until(at);
        Some(if is_whole && self.reputation.newcomers.len() > 0 { at } else { Instant::END })
    }

    /// The evidence for this node. Only answers to pings sent since `counts_since` count.
    fn circle(&self, now: Instant, observers: &[NodeId], counts_since: Instant) -> Electorate {
        let reputation = &self.reputation;
        // In a large cluster, the observers are only asked if `keep_standing` was called. Otherwise, what counts is how
        // many members are in doubt.
        let is_asked =
            reputation.next_look.is_some() || observers.len() >= self.view.live() || self.solitude.is_deaf(now);
        let answered = |node: &NodeId| {
            let at = if is_asked { reputation.answered.get(node).copied() } else { Some(now) };
            at.filter(|at| *at >= counts_since).unwrap_or(Instant::ORIGIN)
        };
        let missing = if self.config.has(Bug::ForgetsTheMissing) { 0 } else { reputation.missing.len() };
        Electorate {
            answered: observers.iter().map(answered).collect(),
            others: self.view.live(),
            suspected: self.suspects.len(),
            missing: missing.max(reputation.expected.saturating_sub(1 + self.view.live())),
            quiet_for: now.since(reputation.doubted.1),
            accusers: reputation.accusers.len(),
        }
    }

    /// Pings enough observers to have `needed` answers and one more that are at most half as old as they may be, and
    /// every member that accuses this node.
    fn ask_for_standing(&mut self, now: Instant, observers: &[NodeId], needed: usize) {
        let reputation = &self.reputation;
        let since = reputation.counts_since.max(now - self.config.budget.standing_term() / 2);
        let is_fresh = |node: &&NodeId| reputation.answered.get(*node).is_some_and(|at| *at >= since);
        let lacking = (needed + 1).saturating_sub(observers.iter().filter(is_fresh).count());
        let mut stale: Vec<&NodeId> = observers.iter().filter(|node| !is_fresh(node)).collect();
        // Those asked longest ago come first, so that a member that never answers is not asked for ever.
        stale.sort_by_key(|node| reputation.asked.get(*node).map(|(_, at)| *at));
        let wanted: BTreeSet<&NodeId> = stale.into_iter().take(lacking).chain(reputation.accusers.keys()).collect();
        // The answer to the last ping may still be in flight.
        let on_its_way = reputation.counts_since.max(now - self.config.probe_timeout_min);
        let asked_lately = |node: &NodeId| reputation.asked.get(node).is_some_and(|(_, at)| *at >= on_its_way);
        let wanted = wanted.into_iter().filter(|node| self.links.contains_key(*node) && !asked_lately(node));
        for node in wanted.cloned().collect::<Vec<_>>() {
            let seq = self.rounds.next_seq();
            self.send(now, &node, DatagramKind::Ping, seq, None);
        }
    }

    /// Handles a statement about this node. If it is an accusation, its accuser does not hear this node. An accusation
    /// that was refuted may still be circulating and is ignored, unless it comes over the accuser's own link: then the
    /// accuser has not heard the refutation either.
    pub(super) fn note_accused(&mut self, now: Instant, accusation: &Update, from: &NodeId) {
        let Update { claim, vote, .. } = accusation;
        let by = vote.as_ref().map_or(from, |vote| &vote.accuser);
        let is_accusation = matches!(claim.state, State::Suspect | State::Failed) && claim.life == self.own.life;
        if !is_accusation || (claim.incarnation < self.own.incarnation && by != from) {
            return;
        }
        if claim.state == State::Failed && claim.incarnation >= self.own.incarnation {
            // Another node may have taken over, even if this one noticed nothing: a paused virtual machine does not.
            self.reputation.verdicts_heard += 1;
        }
        let accusers = &mut self.reputation.accusers;
        if accusers.len() < self.config.observers * 2 || accusers.contains_key(by) {
            accusers.insert(by.clone(), now);
            let observers = self.plan.observers_of(&self.own.node);
            self.judge_standing(now, &observers);
        }
    }

    /// A member is about to be declared failed. Unless its kernel confirmed this, it may just as well be this node that
    /// is isolated, until a majority answers.
    pub(super) fn note_missing(&mut self, now: Instant, node: &NodeId) {
        let is_dead = self.dossier(now, node).is_some_and(|it| it.ended_at().is_some());
        if !is_dead {
            let was_present = self.view.get(node).is_some_and(|known| known.state().keeps_its_place());
            self.reputation.missing.entry(node.clone()).or_insert((false, now)).0 |= was_present;
            // This gives members that know better the time to say so.
            self.reputation.counts_since = now + self.config.gossip_interval / 2;
            self.reputation.good_until = self.reputation.good_until.min(now);
            if let Some(next_look) = &mut self.reputation.next_look {
                *next_look = self.reputation.counts_since;
            }
        }
    }

    /// Handles the answer to a ping by this node.
    pub(super) fn note_answered(&mut self, now: Instant, node: &NodeId, seq: u64) {
        self.reputation.note_answered(node, seq);
        if self.reputation.next_look.is_some() && self.reputation.good_until <= now {
            let observers = self.plan.observers_of(&self.own.node);
            self.judge_standing(now, &observers);
        }
    }
}
