//! Which roster is in force. A node pledges itself to one successor of its era, on disk, and stops voting. The first era
//! needs the pledges of all its voters, and a later one those of a majority of the era before.

use std::collections::{BTreeMap, BTreeSet};

use cluster_types::NodeId;

use super::config::LeaseConfig;
use super::message::{Era, Record, Status};
use super::roster::Roster;
use crate::planted::Bug;

/// How many tokens one write reserves.
const TOKENS_RESERVED: u64 = 1 << 20;

/// What one node knows about rosters.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Charter {
    own: NodeId,
    config: LeaseConfig,
    /// The roster that this node was given.
    wish: Option<Roster>,
    /// What it has decided. It refrains from things by this,
    record: Record,
    /// and does and says things by this, which is on disk.
    saved: Record,
    is_saving: bool,
    heard: BTreeMap<NodeId, Status>,
}

fn is_same(one: Option<&Era>, other: Option<&Era>) -> bool {
    one.map(|era| (era.number, &era.roster)) == other.map(|era| (era.number, &era.roster))
}

impl Charter {
    pub(super) fn new(own: NodeId, config: LeaseConfig, saved: Record) -> Self {
        Self { own, config, wish: None, record: saved.clone(), saved, is_saving: false, heard: BTreeMap::new() }
    }

    pub(super) const fn wish(&self) -> Option<&Roster> {
        self.wish.as_ref()
    }

    pub(super) fn set_wish(&mut self, roster: Roster) {
        self.wish = Some(roster);
    }

    pub(super) const fn era(&self) -> Option<&Era> {
        self.record.era.as_ref()
    }

    pub(super) const fn pledge(&self) -> Option<&Roster> {
        self.record.pledge.as_ref()
    }

    /// The era in which this node may vote, if any.
    pub(super) fn voting_era(&self) -> Option<&Era> {
        self.saved.era.as_ref().filter(|era| self.record.pledge.is_none() && is_same(Some(era), self.era()))
    }

    /// The highest token that may be granted.
    pub(super) const fn ceiling(&self) -> u64 {
        self.saved.ceiling
    }

    /// Raises the ceiling well before tokens reach it.
    pub(super) fn reserve(&mut self, token: u64) {
        if self.record.era.is_some() && token.saturating_add(TOKENS_RESERVED / 2) > self.record.ceiling {
            self.record.ceiling = token.saturating_add(TOKENS_RESERVED);
        }
    }

    pub(super) fn poll_save(&mut self) -> Option<Record> {
        let is_due = !self.is_saving && self.record != self.saved;
        self.is_saving |= is_due;
        is_due.then(|| self.record.clone())
    }

    pub(super) fn handle_saved(&mut self, record: Record) {
        (self.saved, self.is_saving) = (record, false);
    }

    /// This node's status, without its floor.
    pub(super) fn status(&self, has_no_grants: bool) -> Status {
        let is_pledged = self.saved.pledge.is_some();
        Status {
            era: self.saved.era.clone(),
            next: self.saved.pledge.clone().or_else(|| self.wish.clone()),
            is_pledged,
            is_quiet: is_pledged && (has_no_grants || self.config.has(Bug::ChangesAtOnce)),
            term: self.config.term,
            floor: 0,
            wants_reply: false,
        }
    }

    pub(super) fn handle_status(&mut self, from: &NodeId, status: Status) {
        // A bystander does not take up an era: it would carry it to voters that have begun anew.
        let takes_part =
            |era: &&Era| self.wish.is_some() || self.record.era.is_some() || era.roster.contains(&self.own);
        if let Some(theirs) = status.era.as_ref().filter(takes_part) {
            match &mut self.record.era {
                Some(era) if is_same(Some(era), Some(theirs)) => era.longest = era.longest.max(theirs.longest),
                Some(era) if era.number >= theirs.number => {}
                _ => (self.record.era, self.record.pledge) = (Some(theirs.clone()), None),
            }
        }
        if let Some(pledge) = status.next.as_ref().filter(|_| status.is_pledged)
            && self.record.pledge.is_none()
            && is_same(self.era(), status.era.as_ref())
        {
            // A pledge cannot be taken back, so the change is finished even if this node has another wish by now.
            self.record.pledge = (self.era().is_some() || pledge.contains(&self.own)).then(|| pledge.clone());
        }
        self.heard.insert(from.clone(), Status { floor: 0, wants_reply: false, ..status });
    }

    pub(super) fn forget(&mut self, node: &NodeId) {
        self.heard.remove(node);
    }

    /// Pledges, or begins an era, if the statuses allow it. `own` is this node's.
    pub(super) fn decide(&mut self, own: &Status) {
        let status_of = |node: &NodeId| if *node == self.own { Some(own) } else { self.heard.get(node) };
        let count = |roster: &Roster, holds: &dyn Fn(&NodeId, &Status) -> bool| {
            roster.voters().iter().filter(|voter| status_of(voter).is_some_and(|status| holds(voter, status))).count()
        };
        let all =
            |roster: &Roster, holds: &dyn Fn(&NodeId, &Status) -> bool| count(roster, holds) == roster.voters().len();
        let era = self.record.era.as_ref();
        if let Some(pledge) = &self.record.pledge {
            let is_done = |_: &NodeId, status: &Status| {
                status.is_quiet && status.next.as_ref() == Some(pledge) && is_same(era, status.era.as_ref())
            };
            if era.map_or_else(|| all(pledge, &is_done), |era| count(&era.roster, &is_done) >= era.roster.majority()) {
                let terms = pledge.voters().iter().filter_map(status_of).map(|status| status.term);
                let longest = terms.fold(own.term, Ord::max);
                let number = era.map_or(1, |era| era.number.saturating_add(1));
                self.record.era = self.record.pledge.take().map(|roster| Era { number, roster, longest });
            }
        } else if let Some(wish) = self.wish.as_ref().filter(|wish| era.is_none_or(|era| era.roster != **wish)) {
            let agrees = |node: &NodeId, status: &Status| match &status.next {
                Some(next) => next == wish,
                None => era.is_none_or(|era| !era.roster.contains(node)),
            };
            let is_allowed = match era {
                Some(era) => count(&era.roster, &agrees) >= era.roster.majority(),
                None => self.heard.iter().all(|(node, status)| agrees(node, status)),
            };
            if is_allowed && all(wish, &agrees) {
                self.record.pledge = Some(wish.clone());
            }
        }
    }

    /// The other voters of all rosters that matter to this node.
    pub(super) fn peers(&self) -> BTreeSet<&NodeId> {
        let rosters = [self.wish(), self.era().map(|era| &era.roster), self.pledge()];
        rosters.into_iter().flatten().flat_map(Roster::voters).filter(|voter| **voter != self.own).collect()
    }

    /// The nodes with which this node has something to settle.
    pub(super) fn unsettled(&self) -> BTreeSet<&NodeId> {
        let Some(wish) = self.wish().or_else(|| self.pledge()) else { return BTreeSet::new() };
        let is_settled = self.pledge().is_none() && self.era().is_some_and(|era| era.roster == *wish);
        let agrees = |status: &Status| is_same(self.era(), status.era.as_ref()) && !status.is_pledged;
        let mut peers = self.peers();
        peers.retain(|peer| !is_settled || !self.heard.get(*peer).is_some_and(agrees));
        peers.extend(self.differing().map(|(node, _)| node));
        peers
    }

    pub(super) fn has_heard(&self, node: &NodeId) -> bool {
        self.heard.contains_key(node)
    }

    /// The nodes that were given another roster than this one.
    pub(super) fn differing(&self) -> impl Iterator<Item = (&NodeId, &Roster)> {
        let wishes = self.heard.iter().filter_map(|(node, status)| Some((node, status.next.as_ref()?)));
        wishes.filter(|(_, theirs)| self.wish().is_some_and(|wish| wish != *theirs))
    }

    /// A node in whose era other voters elect leaders: the two began apart, with no voter in common.
    pub(super) fn rival(&self) -> Option<(&NodeId, &Roster)> {
        let own = self.era()?;
        let mut eras = self.heard.iter().filter_map(|(node, status)| Some((node, status.era.as_ref()?)));
        eras.find(|(_, era)| era.number == own.number && era.roster != own.roster)
            .map(|(node, era)| (node, &era.roster))
    }
}
