//! Which members have answered this node lately, which accuse it, and which are missing.
//! [`PauseBudget::good_until`](cluster_failure::PauseBudget::good_until) decides from these.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_failure::{Electorate, STANDING_MARGIN};
use cluster_sites::planted;
use cluster_types::{Claim, Instant, Member, NodeId, State};

use super::newcomers::{EarlierMembers, Newcomers, Welcome};
use crate::config::SwimConfig;
use crate::swim::known::links::Links;
use crate::swim::known::view::View;

/// How a node stands with the other members, as far as it can tell by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(alias = "quorum")]
pub enum MajorityStanding {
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

/// What a node knows of the others.
#[derive(Debug)]
pub(crate) struct StandingContext<'a> {
    pub(crate) now: Instant,
    pub(crate) config: &'a SwimConfig,
    pub(crate) view: &'a View,
    pub(crate) links: &'a Links,
    /// Those of this node.
    pub(crate) observers: Vec<NodeId>,
    pub(crate) is_deaf: bool,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct StandingCheck {
    /// How many observers have to answer.
    pub(crate) needed: usize,
    /// Whether this node is back after an absence.
    pub(crate) is_catching_up: bool,
}

/// A member that failed because of silence.
#[derive(Debug, Clone, Copy)]
struct Missing {
    /// Whether this node has ever seen it present.
    was_present: bool,
    since: Instant,
    /// Whether this node has been in touch with a newcomer since, so that the verdict is not its own isolation.
    is_outlived: bool,
}

/// The evidence for a [`MajorityStanding`].
#[derive(Debug, Default)]
pub(crate) struct QuorumTracker {
    /// The last ping to each member: its number, and when it was first sent. A gap of this node does not change these
    /// times: an answer that had to wait is as old as its question.
    asked: BTreeMap<NodeId, (u64, Instant)>,
    /// When the last ping was sent that each member has answered.
    answered: BTreeMap<NodeId, Instant>,
    /// The members that accused this node, and when each accusation was last heard.
    accusers: BTreeMap<NodeId, Instant>,
    /// Each stays until a majority has answered after its failure.
    missing: BTreeMap<NodeId, Missing>,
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
    /// When to check again, if the standing is kept.
    next_check: Option<Instant>,
}

impl QuorumTracker {
    /// When to check again, if the standing is kept.
    pub(crate) fn next_check(&self) -> Instant {
        self.next_check.unwrap_or(Instant::END)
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
        self.returns_at.is_some_and(|at| now < at) && (self.next_check.is_some() || had_trouble)
    }

    /// This node has just joined. An isolated member may still be acting in place of this node's former process.
    pub(crate) fn note_joined(&mut self) {
        (self.majority_until, self.good_until, self.returns_at) = (Instant::ORIGIN, Instant::ORIGIN, None);
        self.calm_since = None;
        if self.doubted.0 == 0 {
            // The members of the cluster that it has joined were there before it.
            self.newcomers.accept_until(Instant::END);
        }
    }

    /// A record is about to be replaced. A new process is a newcomer, unless its name is counted already.
    pub(crate) fn note_record(&mut self, now: Instant, claim: &Claim, before: Option<&Member>) {
        let is_known = before.is_some_and(|before| before.claim.life == claim.life || before.state().is_live());
        if !claim.state.is_live() {
            self.newcomers.remove(&claim.node);
        } else if !is_known && !self.missing.contains_key(&claim.node) {
            self.newcomers.insert(now, &claim.node);
        }
    }

    /// The operator says that a member will not return. Returns whether it was missing.
    pub(crate) fn forget(&mut self, node: &NodeId) -> bool {
        self.missing.remove(node).is_some()
    }

    /// Records a ping. The same ping may be sent twice.
    pub(crate) fn note_asked(&mut self, now: Instant, node: &NodeId, seq: u64) {
        match self.asked.get_mut(node) {
            Some((known, _)) if *known == seq => {}
            Some(asked) => *asked = (seq, now),
            None => drop(self.asked.insert(node.clone(), (seq, now))),
        }
    }

    /// Records the answer to a ping.
    pub(crate) fn note_answered(&mut self, node: &NodeId, seq: u64) {
        let Some((_, at)) = self.asked.get(node).filter(|(asked, _)| *asked == seq) else { return };
        let at = *at;
        self.answered.insert(node.clone(), at);
        // The member hears this node, whatever it said before.
        if self.accusers.get(node).is_some_and(|accused| *accused <= at) {
            self.accusers.remove(node);
        }
    }

    /// Keeps the standing up to date from now on.
    pub(crate) fn keep(&mut self, now: Instant, has_members: bool) {
        if self.next_check.is_none() {
            self.next_check = Some(now);
            if has_members {
                // Until now it did not ask often enough to know whether it was away.
                self.note_joined();
            }
        }
    }

    /// Whether the standing is kept, and an answer could make it good.
    pub(crate) fn awaits_answers(&self, now: Instant) -> bool {
        self.next_check.is_some() && self.good_until <= now
    }

    pub(crate) const fn expect(&mut self, members: usize) {
        self.expected = members;
    }

    pub(crate) const fn verdicts_heard(&self) -> u64 {
        self.verdicts_heard
    }

    /// Records an accusation of this node. Returns false if there are `max` other accusers already.
    pub(crate) fn note_accused(&mut self, now: Instant, by: &NodeId, is_verdict: bool, max: usize) -> bool {
        // Another node may have taken over, even if this one noticed nothing: a paused virtual machine does not.
        self.verdicts_heard += u64::from(is_verdict);
        let has_room = self.accusers.len() < max || self.accusers.contains_key(by);
        self.accusers.extend(has_room.then(|| (by.clone(), now)));
        has_room
    }

    /// A member has failed by silence. Only answers to pings sent after `pause` count, in which members that know better
    /// can say so.
    pub(crate) fn note_missing(&mut self, now: Instant, node: &NodeId, was_present: bool, pause: Duration) {
        let missing =
            self.missing.entry(node.clone()).or_insert(Missing { was_present, since: now, is_outlived: false });
        missing.was_present |= was_present;
        missing.is_outlived &= !was_present;
        (self.counts_since, self.good_until) = (now + pause, self.good_until.min(now));
        self.next_check = self.next_check.map(|_| self.counts_since);
    }

    pub(crate) fn standing(&self, now: Instant, is_leaving: bool) -> MajorityStanding {
        // The others take over from a node that leaves as soon as they hear of it.
        if is_leaving || (self.good_until <= now && self.accusers.is_empty()) {
            MajorityStanding::Isolated { since: self.good_until.min(now) }
        } else if self.good_until > now {
            MajorityStanding::Good { until: self.good_until, epoch: self.epoch + self.verdicts_heard }
        } else {
            MajorityStanding::Suspected { by: self.accusers.keys().cloned().collect() }
        }
    }

    fn still_missing(&self, view: &View) -> impl Iterator<Item = &Missing> {
        let is_failed = |node: &NodeId| view.get(node).is_none_or(|known| known.state() == State::Failed);
        self.missing
            .iter()
            .filter(move |(node, missing)| missing.was_present && is_failed(node))
            .map(|(_, missing)| missing)
    }

    pub(crate) fn missing(&self, view: &View) -> usize {
        self.still_missing(view).count()
    }

    /// Whether a member has fallen silent since this node was last in touch with a newcomer.
    pub(crate) fn has_lost_contact(&self, view: &View) -> bool {
        self.still_missing(view).any(|missing| !missing.is_outlived)
    }

    /// This node hears other members, and has no verdict left that it must check with them. Without a newcomer, they may
    /// just be on its side of a partition.
    pub(crate) fn note_in_touch(&mut self) {
        if self.newcomers.len() > 0 {
            self.missing.values_mut().for_each(|missing| missing.is_outlived = true);
        }
    }

    pub(crate) fn is_outnumbered(&self, view: &View) -> bool {
        2 * (1 + view.live()) <= self.expected || view.live().saturating_sub(self.newcomers.len()) < self.missing(view)
    }

    pub(crate) fn welcome(&self, node: &NodeId, view: &View) -> Welcome {
        match view.is_live(node) && !self.newcomers.contains(node) {
            _ if self.missing(view) > 0 => Welcome::Refused,
            true => Welcome::Counted,
            false => Welcome::Pending,
        }
    }

    /// Judges this node's standing from the known answers.
    pub(crate) fn judge(&mut self, context: &StandingContext<'_>) -> StandingCheck {
        let StandingContext { now, config, view, links, ref observers, .. } = *context;
        let budget = config.budget;
        let is_there = |node: &NodeId| view.is_live(node) || links.has(node);
        self.asked.retain(|node, _| is_there(node));
        self.answered.retain(|node, _| is_there(node));
        self.accusers.retain(|_, at| now.since(*at) < budget.total());
        // A record that is gone long before its time was forgotten by an operator. Time alone makes no majority.
        let was_reaped = |since: Instant| now.since(since) >= config.reap_after / 2;
        self.missing.retain(|node, Missing { was_present, since, .. }| match view.get(node) {
            Some(known) => known.state() == State::Failed,
            None => *was_present && was_reaped(*since),
        });
        let doubted = view.suspects().len() + self.missing.len();
        if doubted > self.doubted.0 {
            self.doubted.1 = now;
        }
        self.doubted.0 = doubted;
        let is_calm = doubted == 0 && self.accusers.is_empty();
        self.calm_since = is_calm.then(|| self.calm_since.unwrap_or(now));
        let all = self.electorate(context, Instant::ORIGIN);
        let asked_anew = self.electorate(context, self.counts_since);
        let (until, confirmed) = (budget.good_until(&all, now), budget.good_until(&asked_anew, now));
        let former = self.accept_newcomers(context);
        let limited = |until: Option<Instant>, since| until.zip(former).filter(|(_, at)| *at >= since);
        let limited = |until, since| limited(until, since).map(|(until, at)| until.min(at + budget.standing_term()));
        let confirmed = limited(confirmed, self.counts_since).filter(|until| *until > now);
        // A node that does not keep its standing asks too rarely to be held to it.
        let is_kept = self.next_check.is_some();
        let until = if is_kept { limited(until, Instant::ORIGIN).filter(|until| *until > now) } else { until };
        // A node that was always alone has no absence to recover from.
        let returns_after = if all.needed() == 0 { Duration::ZERO } else { budget.total() + budget.period() };
        self.settle(now, until, confirmed, returns_after);
        let needed = if self.newcomers.len() > 0 { observers.len() } else { all.needed() };
        StandingCheck { needed, is_catching_up: self.is_catching_up(now, returns_after) }
    }

    /// Lets the newcomers count that a majority of the former members has outlasted. Returns when that majority was last
    /// there, or the end of time if that sets no limit.
    fn accept_newcomers(&mut self, context: &StandingContext<'_>) -> Option<Instant> {
        let StandingContext { now, config, view, ref observers, .. } = *context;
        self.newcomers.set_has_former(view.live() + self.missing(view) > 0);
        let Self { newcomers, answered, .. } = &*self;
        if newcomers.len() == 0 {
            return Some(Instant::END);
        }
        let is_former = |node: &&NodeId| !newcomers.contains(node);
        let is_whole = observers.len() >= view.live();
        let answers = observers.iter().filter(is_former).filter_map(|node| answered.get(node).copied());
        let former = EarlierMembers {
            live: view.live().saturating_sub(newcomers.len()),
            suspected: view.suspects().iter().filter(is_former).count(),
            missing: self.missing(view),
            answered: is_whole.then(|| answers.collect()),
        };
        let at = former.majority_at(now, config.budget.total() * 2)?;
        self.newcomers.accept_until(at);
        Some(if is_whole && self.newcomers.len() > 0 { at } else { Instant::END })
    }

    /// The evidence for this node. Only answers to pings sent since `counts_since` count.
    fn electorate(&self, context: &StandingContext<'_>, counts_since: Instant) -> Electorate {
        let StandingContext { now, view, ref observers, is_deaf, .. } = *context;
        // In a large cluster, the observers are only asked if `keep_standing` was called. Otherwise, what counts is how
        // many members are in doubt.
        let is_asked = self.next_check.is_some() || observers.len() >= view.live() || is_deaf;
        let answered = |node: &NodeId| {
            let at = if is_asked { self.answered.get(node).copied() } else { Some(now) };
            at.filter(|at| *at >= counts_since).unwrap_or(Instant::ORIGIN)
        };
        let missing = if planted!(ForgetsTheMissing) { 0 } else { self.missing.len() };
        Electorate {
            answered: observers.iter().map(answered).collect(),
            others: view.live(),
            suspected: view.suspects().len(),
            missing: missing.max(self.expected.saturating_sub(1 + view.live())),
            quiet_for: now.since(self.doubted.1),
            accusers: self.accusers.len(),
        }
    }

    /// If the standing is kept, whom to ping: enough observers to have `needed` answers and one more that are at most half as old as they may be, and
    /// every member that accuses this node.
    pub(crate) fn take_ping_targets(&mut self, context: &StandingContext<'_>, needed: usize) -> Vec<NodeId> {
        let StandingContext { now, config, links, ref observers, .. } = *context;
        let Some(next_check) = &mut self.next_check else { return Vec::new() };
        *next_check = now + config.budget.period() / 4;
        let since = self.counts_since.max(now - config.budget.standing_term() / 2);
        let is_fresh = |node: &&NodeId| self.answered.get(*node).is_some_and(|at| *at >= since);
        let lacking = (needed + 1).saturating_sub(observers.iter().filter(is_fresh).count());
        let mut stale: Vec<&NodeId> = observers.iter().filter(|node| !is_fresh(node)).collect();
        // Those asked longest ago come first, so that a member that never answers is not asked for ever.
        stale.sort_by_key(|node| self.asked.get(*node).map(|(_, at)| *at));
        let wanted: BTreeSet<&NodeId> = stale.into_iter().take(lacking).chain(self.accusers.keys()).collect();
        // The answer to the last ping may still be in flight.
        let on_its_way = self.counts_since.max(now - config.probe_timeout_min);
        let asked_lately = |node: &NodeId| self.asked.get(node).is_some_and(|(_, at)| *at >= on_its_way);
        let wanted = wanted.into_iter().filter(|node| links.has(node) && !asked_lately(node));
        wanted.cloned().collect()
    }
}
