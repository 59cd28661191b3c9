//! Which roster is in force. A node pledges itself to one successor of its era, on disk, and stops voting. The first era
//! needs the pledges of all its voters, and a later one those of a majority of the era before.
//!
//! A record may be lost, old or another cluster's. The roster that the node was given and the reports of the others
//! decide whether it is believed.

mod adoption;
mod number;
pub(crate) mod reports;

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_sites::planted;
use cluster_types::{Instant, NodeId};

use crate::config::LeaseConfig;
use crate::message::{Era, Record, Status};
use crate::packet::Presence;
use crate::roster::Roster;
use adoption::Adoption;
use reports::{Report, Reports};

/// How many tokens one write reserves.
const TOKENS_RESERVED: u64 = 1 << 20;

/// How many it reserves while the voter is starting. That is a millisecond of the clock, and any start takes longer.
const TOKENS_RESERVED_AT_START: u64 = 1 << 10;

/// Why a voter grants nothing at present.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Abstention {
    /// Grants of its former process may last until then.
    Starting(Instant),
    /// It knows of no roster in force that names it.
    NoEra,
    /// It has pledged itself to the next roster.
    Pledged,
    /// It was started with another roster, and too few voters have confirmed that this one is still in force.
    Unconfirmed,
    /// Voters with another history elect leaders, or could.
    Rival,
    /// Its era is not on disk yet.
    Unsaved,
}

/// What one node knows about rosters.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct History {
    own: NodeId,
    config: LeaseConfig,
    started: Instant,
    /// The roster that this node was given.
    wish: Option<Roster>,
    /// What it has decided. It refrains from things by this,
    record: Record,
    /// and does and says things by this, which is on disk.
    saved: Record,
    is_saving: bool,
    /// Since when the record has waited for the disk.
    unsaved_since: Option<Instant>,
    /// Whether this process has reason to believe that no forgotten pledge has ended the record's era.
    is_confirmed: bool,
    /// The era of the voters, while this node is not one. It is neither saved nor passed on.
    observed: Option<Era>,
    reports: Reports,
}

impl History {
    pub(crate) fn new(own: NodeId, config: LeaseConfig, saved: Record, started: Instant) -> Self {
        Self {
            own,
            config,
            started,
            wish: None,
            observed: saved.era.clone(),
            record: saved.clone(),
            saved,
            is_saving: false,
            unsaved_since: None,
            is_confirmed: false,
            reports: Reports::default(),
        }
    }

    pub(crate) const fn wish(&self) -> Option<&Roster> {
        self.wish.as_ref()
    }

    pub(crate) fn set_wish(&mut self, roster: Roster) {
        if self.wish.replace(roster) != self.wish {
            // The others may have been given new rosters, too, and a pledge cannot be taken back.
            self.reports.outdate(Instant::END);
        }
    }

    /// The era of the record, if this node is one of its voters.
    pub(crate) fn own_era(&self) -> Option<&Era> {
        self.record.era.as_ref().filter(|era| era.roster.contains(&self.own))
    }

    /// The era in force, as far as this node knows.
    pub(crate) fn era(&self) -> Option<&Era> {
        self.own_era().or(self.observed.as_ref())
    }

    pub(crate) const fn pledge(&self) -> Option<&Roster> {
        self.record.pledge.as_ref()
    }

    /// The nodes that have pledged themselves to a successor of this era, this one included.
    pub(crate) fn pledges(&self) -> impl Iterator<Item = (&NodeId, &Roster)> {
        self.reports.all().filter_map(|(node, report)| {
            Some((node, report.pledge().filter(|_| Era::is_same(self.era(), report.status.era.as_ref()))?))
        })
    }

    pub(crate) const fn started(&self) -> Instant {
        self.started
    }

    pub(crate) const fn reports(&self) -> &Reports {
        &self.reports
    }

    /// Whether a roster that matters to this node names it.
    pub(crate) fn is_named(&self) -> bool {
        self.rosters().any(|roster| roster.contains(&self.own))
    }

    /// When the grants of this node's former process must have ended.
    pub(crate) fn votes_from(&self) -> Instant {
        let longest = self.era().map_or(self.config.term, |era| era.longest);
        self.started + if planted!(GrantsAfterRestart) { Duration::ZERO } else { longest }
    }

    pub(crate) fn abstention(&self, now: Instant) -> Option<Abstention> {
        let reasons = [
            (now < self.votes_from(), Abstention::Starting(self.votes_from())),
            (!self.era().is_some_and(|era| era.roster.contains(&self.own)), Abstention::NoEra),
            (self.rival().is_some(), Abstention::Rival),
            (self.own_era().is_some() && self.pledge().is_some(), Abstention::Pledged),
            (self.own_era().is_none() || self.is_in_doubt(), Abstention::Unconfirmed),
            (!self.is_era_saved(), Abstention::Unsaved),
        ];
        reasons.into_iter().find_map(|(holds, reason)| holds.then_some(reason))
    }

    fn is_in_doubt(&self) -> bool {
        self.wish.is_some() && !self.is_confirmed && !planted!(TrustsLostRecord)
    }

    pub(crate) fn is_era_saved(&self) -> bool {
        Era::is_same(self.saved.era.as_ref(), self.record.era.as_ref())
    }

    /// Whether terms may begin and be renewed.
    pub(crate) fn is_open(&self) -> bool {
        match (self.own_era(), &self.observed) {
            (Some(_), _) => self.pledge().is_none() && self.rival().is_none(),
            (None, Some(era)) => {
                self.reports.count(&era.roster, |_, report| report.follows(era) && report.status.is_pledged) == 0
            }
            (None, None) => false,
        }
    }

    /// The highest token that may be granted.
    pub(crate) const fn ceiling(&self) -> u64 {
        self.saved.ceiling
    }

    /// Raises the ceiling well before tokens reach it.
    ///
    /// The next process begins at the ceiling, so with a full reserve each quick restart would push the tokens further
    /// ahead of the clock. The full one is taken shortly before the first vote, which then need not wait for the disk.
    pub(crate) fn reserve(&mut self, now: Instant, token: u64) {
        let is_starting = now + self.config.renewal() * 2 < self.votes_from();
        let reserved = if is_starting { TOKENS_RESERVED_AT_START } else { TOKENS_RESERVED };
        if self.record.era.is_some() && token.saturating_add(reserved / 2) > self.record.ceiling {
            self.record.ceiling = token.saturating_add(reserved);
        }
    }

    pub(crate) fn poll_save(&mut self) -> Option<Record> {
        let is_due = !self.is_saving && self.record != self.saved;
        self.is_saving |= is_due;
        is_due.then(|| self.record.clone())
    }

    pub(crate) fn handle_saved(&mut self, record: Record) {
        self.saved = record;
        self.is_saving = false;
        self.unsaved_since = None;
    }

    /// Starts to time the next write, if one is due.
    pub(crate) fn time_write(&mut self, now: Instant) {
        if self.record != self.saved {
            self.unsaved_since.get_or_insert(now);
        }
    }

    /// Whether a write is overdue. That shows before a restarted voter is ready, whose start makes all voters write.
    pub(crate) fn cannot_write(&self, now: Instant) -> bool {
        self.unsaved_since.is_some_and(|since| now.since(since) >= self.config.freshness()) && self.is_named()
    }

    /// This node's status, without its floor.
    pub(crate) fn status(&self, now: Instant, has_no_grants: bool) -> Status {
        let is_pledged = self.saved.pledge.is_some();
        let has_no_grants = has_no_grants && (self.saved.era.is_none() || now >= self.votes_from());
        Status {
            era: self.saved.era.clone(),
            next: self.saved.pledge.clone().or_else(|| self.wish.clone()),
            is_pledged,
            is_quiet: is_pledged && (has_no_grants || planted!(ChangesAtOnce)),
            term: self.config.term,
            floor: 0,
            wants_reply: false,
        }
    }

    pub(crate) fn handle_status(&mut self, now: Instant, from: &NodeId, status: Status, presence: Presence) {
        let mut report = Report { status: Status { floor: 0, wants_reply: false, ..status }, presence, at: Some(now) };
        if let Some((era, theirs)) = self.record.era.as_mut().zip(report.status.era.as_mut())
            && Era::is_same(Some(era), Some(theirs))
        {
            era.longest = era.longest.max(theirs.longest);
            // Each turn compares the two, which is cheap if they are one.
            theirs.roster = era.roster.clone();
        }
        self.reports.insert(from, report);
    }

    pub(crate) fn forget(&mut self, node: &NodeId) {
        self.reports.remove(node);
    }

    /// Adopts an era, pledges or begins an era, as far as the reports allow.
    pub(crate) fn decide(&mut self, now: Instant, has_quorum: bool) {
        self.reports.outdate(now - self.config.freshness());
        let Self { started, own, wish, record, reports, .. } = &*self;
        let adoption = Adoption { now, started: *started, own, wish: wish.as_ref(), record, reports };
        if let Some(era) = adoption.choose().cloned() {
            self.enter(era);
        }
        self.observe(has_quorum);
        if let Some((era, wish)) = self.own_era().zip(self.wish()).filter(|_| !self.is_confirmed) {
            self.is_confirmed = era.roster == *wish || self.reports.confirm(&self.own, era, wish, self.votes_from());
        }
        if self.pledge().is_none() {
            if let Some(next) = self.pledge_to_join().or_else(|| self.pledge_to_offer()) {
                self.make_pledge(next.clone());
            }
        } else if let Some(era) = self.successor() {
            self.enter(era);
        }
    }

    fn make_pledge(&mut self, next: Roster) {
        let former = self.record.pledge.replace(next);
        assert!(former.is_none(), "a node pledges once in an era");
    }

    fn enter(&mut self, era: Era) {
        self.is_confirmed = self.wish() == Some(&era.roster);
        if self.observed.as_ref().is_none_or(|observed| !observed.succeeds(&era)) {
            self.observed = Some(era.clone());
        }
        self.record.era = Some(era);
        self.record.pledge = None;
    }

    /// A node that does not vote may follow any era: only its voters' grants make a term.
    fn observe(&mut self, has_quorum: bool) {
        let eras = || self.reports.eras().filter(|(from, _, era)| **from != self.own && era.roster.contains(from));
        let is_better = |(from, report, theirs): &(&NodeId, &Report, &Era)| match &self.observed {
            None => true,
            Some(era) if report.follows(era) || era.surely_succeeds(theirs) => false,
            Some(era) if theirs.surely_succeeds(era) => true,
            Some(era) if theirs.succeeds(era) && era.roster.contains(from) => true,
            Some(era) => !has_quorum && self.reports.strength(theirs).is_above(self.reports.strength(era)),
        };
        if let Some((.., era)) = eras().filter(is_better).max_by_key(|(.., era)| era.number) {
            self.observed = Some(era.clone());
        }
    }

    /// A pledge cannot be taken back, so the change is finished even if this node has another wish by now.
    fn pledge_to_join(&self) -> Option<&Roster> {
        let era = self.record.era.as_ref();
        // The state file of a node that does not vote may hold a pledge, which must not end the era.
        let voters = self.reports.all_fresh().filter(|(node, _)| era.is_none_or(|era| era.roster.contains(node)));
        let peers = voters.filter(|(_, report)| Era::is_same(era, report.status.era.as_ref()));
        peers.filter_map(|(_, report)| report.pledge()).find(|pledge| era.is_some() || pledge.contains(&self.own))
    }

    fn pledge_to_offer(&self) -> Option<&Roster> {
        let wish = self.wish()?;
        let is_allowed = match &self.record.era {
            None => self.may_begin_history(wish),
            Some(era) if era.roster == *wish => self.may_lengthen_leases(era),
            Some(era) => self.may_end(era, wish) && self.could_elect(wish),
        };
        (is_allowed && self.reports.is_unanimous(wish, |node, report| self.agrees(node, report, wish))).then_some(wish)
    }

    /// A node that was given no roster agrees to any, unless it is a voter already.
    fn agrees(&self, node: &NodeId, report: &Report, wish: &Roster) -> bool {
        match &report.status.next {
            Some(next) => next == wish,
            None => self.record.era.as_ref().is_none_or(|era| !era.roster.contains(node)),
        }
    }

    /// No node that takes part may know of an era or of another roster: their leader would run beside the new one.
    fn may_begin_history(&self, wish: &Roster) -> bool {
        self.reports.all().all(|(node, report)| {
            let takes_part = report.status.next.is_some() || wish.contains(node);
            self.agrees(node, report, wish) && !(takes_part && report.status.era.is_some())
        })
    }

    /// A longer duration needs an era of its own, from which restarted voters learn how long to wait. Otherwise they
    /// would elect a second leader within the first one's lease.
    fn may_lengthen_leases(&self, era: &Era) -> bool {
        self.reports.is_unanimous(&era.roster, |_, report| report.upholds(era) && report.status.term > era.longest)
    }

    /// A majority has to agree, or the pledge could never be fulfilled. A node that may have forgotten a pledge offers
    /// none: the era could get two successors, each with a leader.
    fn may_end(&self, era: &Era, wish: &Roster) -> bool {
        let agreed =
            self.reports.count(&era.roster, |node, report| self.agrees(node, report, wish) && report.follows(era));
        agreed >= era.roster.majority() && self.is_confirmed && self.rival().is_none()
    }

    /// A pledge ends all terms, so it waits until a majority of the next roster is past its start, and can vote.
    /// This has no bearing on safety.
    fn could_elect(&self, roster: &Roster) -> bool {
        self.reports.count(roster, |_, report| !report.presence.is_starting) >= roster.majority()
    }

    /// Those that have pledged must have no grants left, or a leader of this era would run beside one of the next.
    fn successor(&self) -> Option<Era> {
        let pledge = self.pledge()?;
        let era = self.record.era.as_ref();
        let is_done = |_: &NodeId, report: &Report| {
            report.status.is_quiet && report.pledge() == Some(pledge) && Era::is_same(era, report.status.era.as_ref())
        };
        let is_due = match era {
            Some(era) => self.reports.count(&era.roster, is_done) >= era.roster.majority(),
            None => self.reports.is_unanimous(pledge, is_done),
        };
        is_due.then(|| self.new_era(pledge, era.map(|era| era.number.saturating_add(1))))
    }

    /// Without a number, it is the first of a history.
    fn new_era(&self, roster: &Roster, number: Option<u64>) -> Era {
        let reports = || roster.voters().iter().filter_map(|voter| self.reports.last(voter));
        let longest = reports().map(|report| report.status.term).fold(self.config.term, Ord::max);
        let first = || number::first(reports().map(|report| report.presence.nonce));
        Era { number: number.unwrap_or_else(first), roster: roster.clone(), longest }
    }

    /// Begins an era without the consent of the present one, in which no term may be left.
    pub(crate) fn force(&mut self, roster: &Roster) {
        self.wish = Some(roster.clone());
        self.enter(self.new_era(roster, self.era().map(Era::number_after_recovery)));
    }

    /// Ends all terms by a change to the same roster.
    pub(crate) fn renew_era(&mut self) {
        if let Some(era) = self.own_era()
            && self.pledge().is_none()
        {
            self.make_pledge(era.roster.clone());
        }
    }

    pub(crate) fn rosters(&self) -> impl Iterator<Item = &Roster> {
        [self.wish(), self.era().map(|era| &era.roster), self.pledge()].into_iter().flatten()
    }

    /// Those of `peers` with which this node has something to settle, and the nodes that disagree with it.
    pub(crate) fn unsettled<'a>(&'a self, mut peers: BTreeSet<&'a NodeId>) -> BTreeSet<&'a NodeId> {
        let is_given = |era: &&Era| self.wish().is_none_or(|wish| era.roster == *wish);
        if let Some(era) = self.era().filter(is_given).filter(|_| self.is_open() && self.strangers().next().is_none()) {
            let agrees = |peer: &NodeId, report: &Report| report.upholds(era) || !era.roster.contains(peer);
            peers.retain(|peer| !self.reports.last(peer).is_some_and(|report| agrees(peer, report)));
        }
        peers.extend(self.differing().map(|(node, _)| node));
        peers.extend(self.strangers().map(|(node, _)| node));
        peers
    }

    /// The nodes that were given another roster than this one.
    pub(crate) fn differing(&self) -> impl Iterator<Item = (&NodeId, &Roster)> {
        let others = self.reports.all().filter(|(node, report)| **node != self.own && !report.status.is_pledged);
        let wishes = others.filter_map(|(node, report)| Some((node, report.status.next.as_ref()?)));
        wishes.filter(|(_, theirs)| self.wish().is_some_and(|wish| wish != *theirs))
    }

    /// The voters of other rosters that this node's era is not known to have superseded.
    pub(crate) fn strangers(&self) -> impl Iterator<Item = (&NodeId, &Era)> {
        let eras = self.reports.all().filter_map(|(node, report)| Some((node, report.status.era.as_ref()?)));
        let own = self.own_era();
        eras.filter(move |(node, theirs)| {
            let is_unrelated = |era: &Era| era.roster != theirs.roster && !era.surely_succeeds(theirs);
            own.is_some_and(is_unrelated) && **node != self.own && theirs.roster.contains(node)
        })
    }

    /// A stranger to which this node gives way. If neither is stronger, both stop.
    pub(crate) fn rival(&self) -> Option<(&NodeId, &Era)> {
        let own = self.own_era()?;
        self.strangers().find(|(_, era)| {
            let theirs = self.reports.strength(era);
            theirs.has_majority && theirs >= self.reports.strength(own)
        })
    }
}
