//! How long a probe waits, who helps with it, and whether its silence counts: pure functions of what this node knows.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_failure::LocalHealth;
use cluster_types::{Instant, NodeId, State};

use super::round::{Cause, Indirect, Round, Stage};
use crate::config::SwimConfig;
use crate::plan::ProbePlan;
use crate::swim::known::isolation::Isolation;
use crate::swim::known::links::Links;
use crate::swim::known::view::View;

/// How many helpers an observer wants before it is the first to accuse a member: SWIM's k (Das, Gupta and Motivala,
/// 2002), with the value that memberlist uses.
pub(crate) const HELPERS_MIN: usize = 3;

/// How long the first links of a new member may take, and how long in a surge of joins, when dials are paced.
const LINKING_MAX: Duration = Duration::from_secs(3);
const LINKING_IN_SURGE: Duration = Duration::from_secs(20);

/// With this many suspects, more than one node is in trouble.
const SEVERAL: usize = 2;

/// What the probing node knows.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProbePolicy<'a> {
    pub(crate) now: Instant,
    pub(crate) own: &'a NodeId,
    pub(crate) config: &'a SwimConfig,
    pub(crate) view: &'a View,
    pub(crate) links: &'a Links,
    pub(crate) plan: &'a dyn ProbePlan,
    pub(crate) health: LocalHealth,
    pub(crate) isolation: &'a Isolation,
    pub(crate) is_surge: bool,
}

impl ProbePolicy<'_> {
    /// The timeout that the measured round trip allows, stretched by local health.
    pub(crate) fn timeout(&self, target: &NodeId) -> Duration {
        let (floor, ceiling) = (self.config.probe_timeout_min, self.config.probe_timeout);
        self.health.stretch(self.view.contact(target).map_or(ceiling, |contact| contact.rtt.timeout(floor, ceiling)))
    }

    /// The observers to dial before the target is accused. After a mass failure, this is also how survivors without
    /// a link between them find each other.
    pub(crate) fn helpers_to_dial(&self, round: &Round) -> BTreeSet<NodeId> {
        let Stage::Indirect(Indirect { asked, dialled: None, .. }) = &round.stage else { return BTreeSet::new() };
        let target = &round.target;
        let path_failed = round.sent || round.why == Cause::LinkLost || self.links.is_unreachable(target);
        if !path_failed || self.view.is_suspect(target) {
            return BTreeSet::new();
        }
        let is_new = |node: &NodeId| node != self.own && !self.links.has(node) && !self.view.is_suspect(node);
        self.plan.observers_of(target).into_iter().filter(is_new).take(HELPERS_MIN.saturating_sub(*asked)).collect()
    }

    /// Whether one of `asked` helpers is believed alone. If there are too few to contradict it, it is unless the target
    /// has failed to refute a suspicion. Otherwise it is believed `until` then, but not about a suspect.
    pub(crate) fn believes_one_helper(&self, target: &NodeId, asked: usize, until: Instant) -> bool {
        // A member cannot refute what it was never told.
        let suspect =
            self.view.get(target).filter(|it| it.state() == State::Suspect && !self.isolation.is_unshared(target));
        if asked < HELPERS_MIN {
            suspect.is_none_or(|it| self.now < it.member.since + self.config.budget.total() / 2)
        } else {
            suspect.is_none() && self.now < until
        }
    }

    /// Whether an unanswered round is an accusation. If no node was asked in time, none has failed to answer.
    pub(crate) fn counts(&self, round: &Round, indirect: &Indirect) -> bool {
        round.sent
            || (indirect.nacks + indirect.overdue().count() > 0 && !self.is_newcomer(&round.target))
            || self.links.is_unreachable(&round.target)
    }

    /// Whether several members are silent, so that the others should be checked too.
    pub(crate) fn calls_for_sweep(&self, indirect: &Indirect) -> bool {
        indirect.most_are_silent() || self.view.suspects().len() >= SEVERAL
    }

    /// Whether this node has learnt of a member so recently that its helpers may have no link to it either.
    fn is_newcomer(&self, node: &NodeId) -> bool {
        let linking = if self.is_surge { LINKING_IN_SURGE } else { LINKING_MAX.min(self.config.budget.total() / 2) };
        self.view.get(node).is_some_and(|known| {
            let is_new = known.state() == State::Alive && self.now.since(known.member.since) < linking;
            is_new && known.contact().is_none_or(|contact| !contact.was_heard)
        })
    }

    /// Whether more than a third of a member's observers are suspected, stand-ins included.
    pub(crate) fn observers_are_scarce(&self, target: &NodeId) -> bool {
        let observers = self.plan.observers_of(target);
        let suspected = observers.iter().filter(|observer| self.view.is_suspect(observer)).count();
        suspected * 3 > observers.len()
    }
}
