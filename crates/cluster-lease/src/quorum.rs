//! A candidate's sessions with all voters of an era, and how long a majority of them lasts.

use std::collections::BTreeMap;

use cluster_types::{Instant, NodeId};

use crate::config::LeaseConfig;
use crate::line::Line;
use crate::message::{Ack, Era, Stamp};

/// Sets of voters have a bit for each, in the order of the roster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Quorum {
    config: LeaseConfig,
    era: Option<Era>,
    lines: BTreeMap<NodeId, Line>,
    /// What the questions after the stamp leave out.
    leaves_out: (Option<u16>, Stamp),
    /// Until when a majority endorses this node, leaving out anything; and how often that has begun.
    endorsed: (Instant, u64),
}

impl Quorum {
    pub(crate) fn new(config: LeaseConfig) -> Self {
        let leaves_out = (None, Stamp::default());
        Self { config, era: None, lines: BTreeMap::new(), leaves_out, endorsed: (Instant::ORIGIN, 0) }
    }

    pub(crate) const fn era(&self) -> Option<&Era> {
        self.era.as_ref()
    }

    pub(crate) fn set_era(&mut self, era: Option<&Era>) {
        if !Era::is_same(self.era(), era) {
            let mut former = std::mem::take(&mut self.lines);
            for voter in era.iter().flat_map(|era| era.roster.voters()) {
                let mut line = former.remove(voter).unwrap_or_default();
                line.begin_era();
                self.lines.insert(voter.clone(), line);
            }
        }
        self.era = era.cloned();
    }

    pub(crate) fn lines(&self) -> impl Iterator<Item = (u16, &NodeId, &Line)> {
        self.lines.iter().enumerate().map(|(index, (voter, line))| (1 << index, voter, line))
    }

    pub(crate) fn lines_mut(&mut self) -> impl Iterator<Item = (u16, &NodeId, &mut Line)> {
        self.lines.iter_mut().enumerate().map(|(index, (voter, line))| (1 << index, voter, line))
    }

    pub(crate) fn line(&self, voter: &NodeId) -> Option<(u16, &Line)> {
        self.lines().find(|(_, each, _)| *each == voter).map(|(bit, _, line)| (bit, line))
    }

    pub(crate) fn each(&mut self, voters: u16, change: impl FnMut(&mut Line)) {
        self.lines_mut().filter(|(bit, ..)| voters & bit != 0).map(|(.., line)| line).for_each(change);
    }

    pub(crate) fn those(&self, holds: impl Fn(&Line) -> bool) -> u16 {
        self.lines().filter(|(.., line)| holds(line)).map(|(bit, ..)| bit).sum()
    }

    fn majority_until(&self, until: impl Fn(u16, &Line) -> Option<Instant>) -> Instant {
        let each = self.lines().filter_map(|(bit, _, line)| until(bit, line));
        self.era.as_ref().map_or(Instant::ORIGIN, |era| self.config.majority_until(&era.roster, each))
    }

    /// Until when enough of these voters keep their grants.
    pub(crate) fn renewed_until(&self, backers: u16) -> Instant {
        self.majority_until(|bit, line| (backers & bit != 0).then(|| line.until()))
    }

    pub(crate) fn is_voting(&self, now: Instant) -> bool {
        self.majority_until(|_, line| Some(line.voting_until())) > now
    }

    pub(crate) const fn leaves_out(&self) -> Option<u16> {
        self.leaves_out.0
    }

    /// `last` is the stamp of the last question.
    pub(crate) fn set_leaves_out(&mut self, leaves_out: Option<u16>, last: Stamp) {
        if self.leaves_out.0 != leaves_out {
            self.leaves_out = (leaves_out, last);
            self.lines.values_mut().for_each(|line| line.narrow(leaves_out));
            self.endorsed.0 = self.majority_until(|_, line| line.endorsed_until(0));
        }
    }

    /// Until when a majority endorses this node with all that it leaves out, and the epoch of that.
    pub(crate) fn standing(&self) -> (Instant, u64) {
        (self.majority_until(|_, line| line.endorsed_until(self.leaves_out.0?)), self.endorsed.1)
    }

    pub(crate) fn handle_ack(&mut self, now: Instant, from: &NodeId, ack: &Ack) {
        let Some(line) = self.lines.get_mut(from) else { return };
        line.handle_ack(now, ack, &self.config);
        if let (Some(leaves_out), since) = self.leaves_out
            && ack.stamp > since
            && !ack.term.is_zero()
        {
            line.note_endorsement(now, ack.is_endorsed.then_some(leaves_out), &self.config);
            let until = self.majority_until(|_, line| line.endorsed_until(0));
            self.endorsed = (until, self.endorsed.1 + u64::from(self.endorsed.0 <= now && until > now));
        }
    }
}
