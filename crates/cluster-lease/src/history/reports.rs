//! The last status of each node, this one included, and what follows from them about an era.

use std::collections::BTreeMap;

use cluster_types::{Instant, NodeId};

use crate::message::{Era, Status};
use crate::packet::Presence;
use crate::roster::Roster;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Report {
    pub(crate) status: Status,
    pub(crate) presence: Presence,
    /// When it came; `None` once it is too old to decide anything. Its sender may have restarted without its record.
    pub(crate) at: Option<Instant>,
}

impl Report {
    pub(crate) fn follows(&self, era: &Era) -> bool {
        Era::is_same(self.status.era.as_ref(), Some(era))
    }

    /// Whether the sender knows of no end to this era.
    pub(super) fn upholds(&self, era: &Era) -> bool {
        self.follows(era) && !self.status.is_pledged
    }

    pub(crate) fn pledge(&self) -> Option<&Roster> {
        self.status.next.as_ref().filter(|_| self.status.is_pledged)
    }

    /// Whether the sender follows an era that this one has not superseded.
    pub(crate) fn contradicts(&self, era: &Era) -> bool {
        self.status.era.as_ref().is_some_and(|theirs| !self.follows(era) && !era.succeeds(theirs))
    }
}

/// Which of two unrelated eras goes on: the one that elects already, else the one that could, else the larger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Strength {
    pub(super) is_electing: bool,
    pub(super) has_majority: bool,
    voters: usize,
}

impl Strength {
    pub(super) fn is_above(self, other: Self) -> bool {
        self.has_majority && self > other
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(crate) struct Reports(BTreeMap<NodeId, Report>);

impl Reports {
    pub(super) fn insert(&mut self, from: &NodeId, report: Report) {
        self.0.insert(from.clone(), report);
    }

    pub(super) fn remove(&mut self, node: &NodeId) {
        self.0.remove(node);
    }

    /// Outdates the reports that came before `since`.
    pub(super) fn outdate(&mut self, since: Instant) {
        for report in self.0.values_mut() {
            report.at.take_if(|at| *at < since);
        }
    }

    pub(crate) fn last(&self, node: &NodeId) -> Option<&Report> {
        self.0.get(node)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&NodeId, &Report)> {
        self.0.iter()
    }

    pub(crate) fn fresh(&self, node: &NodeId) -> Option<&Report> {
        self.last(node).filter(|report| report.at.is_some())
    }

    pub(super) fn all_fresh(&self) -> impl Iterator<Item = (&NodeId, &Report)> {
        self.all().filter(|(_, report)| report.at.is_some())
    }

    pub(super) fn eras(&self) -> impl Iterator<Item = (&NodeId, &Report, &Era)> {
        self.all_fresh().filter_map(|(node, report)| Some((node, report, report.status.era.as_ref()?)))
    }

    /// The number of voters with a fresh report for which `holds` does.
    pub(crate) fn count(&self, roster: &Roster, holds: impl Fn(&NodeId, &Report) -> bool) -> usize {
        roster.voters().iter().filter(|voter| self.fresh(voter).is_some_and(|report| holds(voter, report))).count()
    }

    pub(super) fn is_unanimous(&self, roster: &Roster, holds: impl Fn(&NodeId, &Report) -> bool) -> bool {
        self.count(roster, holds) == roster.voters().len()
    }

    pub(super) fn strength(&self, era: &Era) -> Strength {
        let is_given = |report: &Report| report.upholds(era) && report.status.next.as_ref() == Some(&era.roster);
        let has_majority = self.count(&era.roster, |_, report| is_given(report)) >= era.roster.majority();
        let is_electing = self.count(&era.roster, |_, report| report.upholds(era) && report.presence.has_quorum) > 0;
        Strength { is_electing, has_majority: has_majority || is_electing, voters: era.roster.voters().len() }
    }

    /// Whether `own` may vote in an era although it was given another roster, which it may have helped into force
    /// before it lost its record. Only reports from `since` on count: by then, none relies on a forgotten pledge.
    pub(super) fn confirm(&self, own: &NodeId, era: &Era, given: &Roster, since: Instant) -> bool {
        let is_recent = |report: &Report| report.at >= Some(since);
        let confirms = |node: &NodeId, report: &Report| {
            node != own && era.roster.contains(node) && is_recent(report) && report.upholds(era)
        };
        let meet_every_majority = |roster: &Roster, count: usize| roster.voters().len() - count < roster.majority();
        // No majority has ended the era; or the given roster cannot elect without these; or none of its voters knows it.
        meet_every_majority(&era.roster, self.count(&era.roster, confirms))
            || meet_every_majority(given, self.count(given, |node, report| node == own || confirms(node, report)))
            || self.is_unanimous(given, |_, report| is_recent(report) && !report.contradicts(era))
    }
}
