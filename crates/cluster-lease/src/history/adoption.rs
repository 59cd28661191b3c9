//! Whether a node takes over the era that another one reports.

use cluster_sites::planted;
use cluster_types::{Instant, NodeId};

use super::reports::{Report, Reports};
use crate::message::{Era, Record};
use crate::roster::Roster;

/// What the answer depends on.
pub(super) struct Adoption<'a> {
    pub(super) now: Instant,
    pub(super) started: Instant,
    pub(super) own: &'a NodeId,
    pub(super) wish: Option<&'a Roster>,
    pub(super) record: &'a Record,
    pub(super) reports: &'a Reports,
}

impl<'a> Adoption<'a> {
    /// The era to write into the record, if it is another than the one there.
    pub(super) fn choose(&self) -> Option<&'a Era> {
        let is_adopted = |(from, report, theirs): &(&NodeId, &Report, &Era)| match &self.record.era {
            _ if *from == self.own => false,
            None => self.begins_with(report, theirs),
            Some(era) if planted!(AdoptsAnyHistory) => theirs.number > era.number,
            Some(era) => report.contradicts(era) && self.replaces(era, from, report, theirs),
        };
        self.reports.eras().filter(is_adopted).map(|(.., era)| era).max_by_key(|era| era.number)
    }

    fn expects(&self, era: &Era) -> bool {
        self.wish == Some(&era.roster) || self.record.pledge.as_ref() == Some(&era.roster)
    }

    fn begins_with(&self, report: &Report, theirs: &Era) -> bool {
        let votes_from = self.started + theirs.longest;
        let is_voter = theirs.roster.contains(self.own);
        match self.wish {
            _ if self.expects(theirs) => true,
            // The application may be about to give a roster. A bystander would carry the era to voters that begin anew.
            None => is_voter && self.now >= votes_from,
            Some(wish) if is_voter => {
                planted!(TrustsLostRecord)
                    || report.pledge() == Some(wish)
                    || self.reports.confirm(self.own, theirs, wish, votes_from)
            }
            // The era is changing to this node's roster, which must not begin a history of its own.
            Some(wish) => report.status.next.as_ref() == Some(wish),
        }
    }

    fn replaces(&self, era: &Era, from: &NodeId, report: &Report, theirs: &Era) -> bool {
        let is_voter = era.roster.contains(self.own);
        if theirs.succeeds(era) {
            // Without an identity, a higher number may come from another cluster's state file.
            let is_plausible = report.status.next.as_ref() != Some(&era.roster) || theirs.roster.contains(self.own);
            let is_vouched_for = era.roster.contains(from) && is_plausible;
            return theirs.surely_succeeds(era) || self.expects(theirs) || !is_voter || is_vouched_for;
        }
        let we_elect = self.reports.strength(era).is_electing;
        let they_elect = self.reports.strength(theirs).is_electing;
        if era.roster == theirs.roster && self.record.pledge.is_none() {
            // The majorities of equal rosters meet, so either will do.
            return (they_elect, theirs.number) > (we_elect, era.number);
        }
        self.wish == Some(&theirs.roster) && (!is_voter || (they_elect && !we_elect))
    }
}
