//! The candidate: it keeps one session with each voter, and claims and releases names within them.
//!
//! A claim that is refused leaves a ticket with the voters, which say when its turn has come, so waiting costs no
//! traffic. A message touches only the names in it. All names are visited when a voter comes or goes.

use std::collections::{BTreeMap, BTreeSet};

use cluster_types::{Instant, Life, NodeId};

use crate::agenda::{Agenda, Changes};
use crate::campaign::{Campaign, Held, Inquiry, Phase, Refusals};
use crate::config::{LeaseConfig, Retry};
use crate::line::Line;
use crate::message::{Ack, Ask, Claim, Era, Name, Stamp, Vote};
use crate::packet::{Packet, Remark, Ticket};
use crate::part::Part;
use crate::quorum::Quorum;

const ALL: u16 = u16::MAX;

/// What one node asks for and holds.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Candidate {
    life: Life,
    config: LeaseConfig,
    quorum: Quorum,
    /// Whether it may hold anything in its era, or only give back.
    is_open: bool,
    /// The voters whose sessions last, if they are enough. Claims that cannot win would only keep others from winning.
    granting: u16,
    campaigns: BTreeMap<Name, Campaign>,
    /// When names are claimed. One that waits and is not here waits for a voter's word.
    starts: Agenda<Name>,
    /// No term ends before its time here. A claim is given up then.
    lapses: Agenda<Name>,
    /// When claims that have a majority or a refusal stop waiting for the other votes.
    decisions: Agenda<Name>,
    changes: Changes,
    stamp: Stamp,
    /// No token is used twice, so that a late vote cannot count for a later claim.
    last_token: u64,
    /// The highest floor that is known. It rises as terms end, so tickets that are drawn from it are in order of time.
    floor: u64,
    /// Puts this node behind those that waited while it led.
    ticket_min: u64,
}

impl Candidate {
    pub(crate) fn new(life: Life, config: LeaseConfig) -> Self {
        Self {
            life,
            config,
            quorum: Quorum::new(config),
            is_open: false,
            granting: 0,
            campaigns: BTreeMap::new(),
            starts: Agenda::default(),
            lapses: Agenda::default(),
            decisions: Agenda::default(),
            changes: Changes::default(),
            stamp: Stamp::default(),
            last_token: 0,
            floor: 0,
            ticket_min: 1,
        }
    }

    pub(crate) const fn quorum(&self) -> &Quorum {
        &self.quorum
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.campaigns.is_empty()
    }

    pub(crate) fn campaign(&mut self, name: Name, fast_failover: bool) {
        if !self.campaigns.contains_key(&name) {
            self.starts.set(&name, Instant::ORIGIN, ());
            self.campaigns.insert(name, Campaign::new(fast_failover));
        }
    }

    pub(crate) fn inquire(&mut self, name: &Name) {
        if let Some(campaign) = self.campaigns.get_mut(name).filter(|campaign| !campaign.is_held()) {
            campaign.inquiry = Inquiry::Open;
            self.wake(name, ALL);
        }
    }

    pub(crate) fn set_precedence(&mut self, name: &Name, has_precedence: bool) {
        let Some(campaign) = self.campaigns.get_mut(name) else { return };
        if std::mem::replace(&mut campaign.has_precedence, has_precedence) != has_precedence && campaign.ticket != 0 {
            self.quorum.each(self.granting, |line| line.renew_ticket(name));
        }
    }

    pub(crate) fn has_precedence(&self, now: Instant, name: &Name) -> bool {
        self.campaigns.get(name).is_some_and(|campaign| campaign.has_precedence && campaign.ticket != 0)
            && self.quorum.renewed_until(self.quorum.those(|line| line.has_answered(name))) > now
    }

    pub(crate) fn refused_for(&self, name: &str) -> Option<&NodeId> {
        if let Inquiry::Answered(holder) = &self.campaigns.get(name)?.inquiry { Some(holder) } else { None }
    }

    pub(crate) fn resign(&mut self, name: &str) {
        if let Some(name) = self.campaigns.get_key_value(name).map(|(name, _)| name.clone()) {
            self.give_up(&name);
            self.campaigns.remove(&name);
            self.starts.remove(&name);
        }
    }

    pub(crate) fn withdraw(&mut self, name: &str) {
        // The tokens of other names are shown as soon as they are won, so they must rise even if nobody used them.
        if let Some(campaign) = self.campaigns.get_mut(name).filter(|it| it.is_held() && Part::of(name).is_some()) {
            campaign.phase = Phase::Claiming;
            self.changes.note(&name.into());
        }
        self.resign(name);
    }

    pub(crate) fn term(&self, name: &str) -> Option<Held> {
        let campaign = self.campaigns.get(name)?;
        campaign.held(self.quorum.renewed_until(campaign.backers))
    }

    pub(crate) fn take_changes(&mut self) -> BTreeSet<Name> {
        self.changes.take(self.campaigns.keys())
    }

    pub(crate) fn ask_now(&mut self, voter: &NodeId) {
        self.quorum.each(self.quorum.line(voter).map_or(0, |(bit, _)| bit), Line::ask_now);
    }

    pub(crate) fn set_leaves_out(&mut self, leaves_out: Option<u16>) {
        self.quorum.set_leaves_out(leaves_out, self.stamp);
    }

    fn names(&self) -> Vec<Name> {
        self.campaigns.keys().cloned().collect()
    }

    /// Follows the history. Nothing is carried from one era into the next.
    pub(crate) fn set_era(&mut self, era: Option<&Era>, is_open: bool) {
        if !Era::is_same(self.quorum.era(), era) || (self.is_open && !is_open) {
            self.set_leaves_out(None);
            self.names().iter().for_each(|name| self.wind_down(name));
            self.granting = 0;
        }
        self.quorum.set_era(era);
        self.is_open = is_open && era.is_some();
    }

    /// Stops renewing a term, or gives up a claim.
    fn wind_down(&mut self, name: &Name) {
        let Some((held, campaign)) = self.term(name).zip(self.campaigns.get_mut(name)) else {
            return self.give_up(name);
        };
        campaign.phase = Phase::Holding { until: held.until, is_ending: true };
        campaign.backers = 0;
        // The bits will stand for other voters.
        campaign.asked = ALL;
        self.quorum.each(ALL, |line| line.drop_claim(name));
        self.changes.note(name);
    }

    /// Ends a claim or a term, and tells the voters whether this node still waits.
    fn give_up(&mut self, name: &Name) {
        let Some(campaign) = self.campaigns.get_mut(name) else { return };
        if campaign.is_held() {
            self.ticket_min = self.floor.max(campaign.token).saturating_add(1);
            self.changes.note(name);
        }
        self.lapses.remove(name);
        self.decisions.remove(name);
        self.quorum.each(ALL, |line| line.drop_claim(name));
        self.quorum.each(campaign.asked, |line| line.release(campaign.claim(name)));
        if campaign.ticket != 0 {
            self.quorum.each(self.granting, |line| line.mention(name));
        }
        campaign.phase = Phase::Waiting;
        campaign.decide_at = None;
        campaign.refusals = None;
        campaign.votes.clear();
        campaign.asked = 0;
        campaign.backers = 0;
    }

    /// Lets a name that waits be claimed again, on the word of these voters.
    fn wake(&mut self, name: &Name, voters: u16) {
        if let Some(campaign) = self.campaigns.get_mut(name).filter(|campaign| campaign.phase == Phase::Waiting) {
            if campaign.awaited & voters != 0 {
                campaign.backoff = Retry::default();
            }
            self.starts.set(name, campaign.backoff.at, ());
        }
    }

    /// Ends the terms that have lapsed. Comes before any answer, which must not revive them.
    pub(crate) fn expire(&mut self, now: Instant) {
        while let Some(name) = self.lapses.pop(now) {
            if let Some(held) = self.term(&name).filter(|held| held.until > now) {
                self.lapses.set(&name, held.until, ());
                continue;
            }
            // A claim that cannot be completed, as with a voter's full disk, must leave its votes to one that can.
            if let Some(campaign) = self.campaigns.get_mut(&name).filter(|campaign| !campaign.is_held()) {
                campaign.step_back(now, self.config.renewal() * 2);
            }
            self.give_up(&name);
            self.wake(&name, ALL);
        }
        self.follow_voters(now);
        while let Some(name) = self.decisions.pop(now) {
            self.count_votes(now, &name);
        }
    }

    fn follow_voters(&mut self, now: Instant) {
        let can_win = self.is_open && self.quorum.renewed_until(ALL) > now;
        let granting = self.quorum.those(|line| can_win && line.until() > now);
        if std::mem::replace(&mut self.granting, granting) == granting {
            return;
        }
        for name in self.names() {
            if can_win {
                self.count_votes(now, &name);
                self.wake(&name, ALL);
            } else if self.term(&name).is_none() {
                self.give_up(&name);
            }
        }
    }

    pub(crate) fn handle_free(&mut self, from: &NodeId, names: &[Name]) {
        let Some((voter, _)) = self.quorum.line(from) else { return };
        for name in names {
            if self.granting != 0 && self.campaigns.get(name).is_some_and(|campaign| !campaign.is_held()) {
                self.wake(name, voter);
            } else {
                self.quorum.each(voter, |line| line.mention(name));
            }
        }
    }

    pub(crate) fn handle_ack(&mut self, now: Instant, from: &NodeId, ack: &Ack, remarks: &[Remark]) {
        let is_ours = ack.asker == self.life && ack.stamp <= self.stamp;
        let Some((voter, line)) = self.quorum.line(from).filter(|(_, line)| is_ours && !line.is_late(ack)) else {
            return;
        };
        let forgotten = if line.is_new_run(ack) { self.names() } else { Vec::new() };
        if !forgotten.is_empty() {
            for campaign in self.campaigns.values_mut() {
                campaign.lose_backers(voter, self.quorum.renewed_until(campaign.backers));
            }
        }
        self.quorum.handle_ack(now, from, ack);
        for name in &forgotten {
            if self.campaigns.get(name).is_some_and(Campaign::seeks_votes) {
                self.quorum.each(voter, |line| line.claim(name));
                self.changes.note(name);
            }
            self.wake(name, voter);
        }
        for ((claim, vote), remark) in ack.votes.iter().zip(remarks) {
            self.handle_vote(now, voter, claim, *vote, remark);
        }
    }

    fn handle_vote(&mut self, now: Instant, voter: u16, claim: &Claim, vote: Vote, remark: &Remark) {
        let name = &claim.name;
        let Some(campaign) = self.campaigns.get_mut(name).filter(|campaign| campaign.token == claim.token) else {
            return;
        };
        match (vote, campaign.phase) {
            (Vote::Granted, _) if campaign.seeks_votes() => {
                campaign.backers |= voter;
                if !campaign.is_held() {
                    campaign.votes.insert(voter, remark.previous);
                }
                if claim.is_held == campaign.is_held() {
                    self.quorum.each(voter, |line| line.drop_claim(name));
                }
                self.changes.note(name);
                self.count_votes(now, name);
            }
            // It has a majority without this voter.
            _ if campaign.decide_at.is_some() => {}
            (Vote::Yield, Phase::Claiming) => {
                let until = now + self.config.straggler_wait();
                let refusals = campaign.refusals.get_or_insert_with(|| Refusals { until, ..Refusals::default() });
                refusals.voters |= voter;
                if remark.is_queued {
                    refusals.queued |= voter;
                }
                if remark.holder.is_some() {
                    refusals.holder.clone_from(&remark.holder);
                }
                self.count_votes(now, name);
            }
            (Vote::Stale, Phase::Claiming) => {
                self.give_up(name);
                self.wake(name, 0);
            }
            _ => {}
        }
    }

    fn count_votes(&mut self, now: Instant, name: &Name) {
        let Some(campaign) = self.campaigns.get_mut(name).filter(|campaign| campaign.phase == Phase::Claiming) else {
            return;
        };
        let until = self.quorum.renewed_until(campaign.backers);
        if until <= now {
            campaign.decide_at = None;
            return self.count_refusals(now, name);
        }
        // Every majority has a voter of each earlier term, so the one that names the lowest tokens is right, too.
        let mut earlier = campaign.earlier_tokens(self.quorum.those(|line| line.until() > now));
        earlier.truncate(self.quorum.era().map_or(0, |era| era.roster.majority()));
        // A part's state moves along only if its last term is known, and a voter that has just started may not know it.
        let awaits_votes = self.quorum.those(|line| line.until() > now) & !campaign.backers != 0;
        if earlier.first() != earlier.last() && awaits_votes && Part::of(name).is_some() {
            let decide_at = *campaign.decide_at.get_or_insert(now + self.config.straggler_wait());
            if now < decide_at {
                return self.decisions.set(name, decide_at, ());
            }
        }
        assert!(self.is_open, "no term begins in an era that is ending");
        campaign.win(until, *earlier.last().expect("a majority has voted"));
        self.decisions.remove(name);
        self.lapses.set(name, until, ());
        self.changes.note(name);
        // The voters are told at once who has won.
        self.quorum.each(ALL, |line| line.claim(name));
    }

    /// Gives up a refused claim, unless a majority can still grant it: one voter may merely have missed a release.
    fn count_refusals(&mut self, now: Instant, name: &Name) {
        let Some(campaign) = self.campaigns.get_mut(name) else { return };
        let Some(refusals) = &mut campaign.refusals else { return };
        if now < refusals.until && self.quorum.renewed_until(campaign.backers | !refusals.voters) > now {
            return self.decisions.set(name, refusals.until, ());
        }
        if let Some(holder) = refusals.holder.take() {
            campaign.inquiry = Inquiry::Answered(holder);
            self.changes.note(name);
        }
        // Longer than the rival waits before it asks again. It may have a longer term than this node.
        let longest = self.quorum.era().map_or(self.config.term, |era| era.longest);
        campaign.backoff.put_off(now, self.config.retry * 4, (longest / self.config.renewals).saturating_mul(2));
        campaign.awaited = refusals.queued & !campaign.backers;
        let must_poll = campaign.inquiry == Inquiry::Open;
        self.give_up(name);
        if must_poll {
            self.wake(name, 0);
        }
    }

    /// Claims the names whose time has come, and returns when to look again.
    pub(crate) fn begin_claims(&mut self, now: Instant, floor: u64) -> Instant {
        self.floor = floor;
        self.follow_voters(now);
        // Without a majority they are dropped: all names are woken when it returns.
        while let Some(name) = self.starts.pop(now) {
            let Some(campaign) = self.campaigns.get_mut(&name).filter(|_| self.granting != 0) else { continue };
            assert!(!campaign.is_held(), "a term keeps its token");
            // Without a higher token, the claim would be refused as stale and begun again without end.
            let Some(token) = self.last_token.max(floor).checked_add(1) else { continue };
            self.last_token = token;
            campaign.phase = Phase::Claiming;
            campaign.token = self.last_token;
            if campaign.ticket == 0 {
                campaign.ticket = floor.max(self.ticket_min);
            }
            self.lapses.set(&name, now + self.config.freshness(), ());
            self.quorum.each(ALL, |line| line.claim(&name));
        }
        self.starts.next_deadline().min(self.lapses.next_deadline()).min(self.decisions.next_deadline())
    }

    /// Passes the questions that are due to `send`, and returns when the next one is.
    pub(crate) fn ask(&mut self, now: Instant, mut send: impl FnMut(&NodeId, Packet)) -> Instant {
        // At the end of the clock, the next question would always be due.
        let Some(era) = self.quorum.era().filter(|_| now < Instant::END).cloned() else { return Instant::END };
        let term = self.config.term;
        let granted = LeaseConfig { term: term.min(era.longest), ..self.config };
        let leaves_out = self.quorum.leaves_out();
        for (bit, voter, line) in self.quorum.lines_mut().filter(|(.., line)| line.next_deadline(now) <= now) {
            let (releases, claims) = line.next_page(now, &self.campaigns, &granted);
            for claim in &claims {
                self.campaigns.get_mut(&claim.name).into_iter().for_each(|campaign| campaign.asked |= bit);
            }
            // A node that does not hear the answers must not have names reserved again and again.
            let waiting = |claim: &Claim| self.campaigns.get(&claim.name).filter(|_| self.granting & bit != 0);
            let ticket = |claim: &Claim| Ticket {
                voter: line.life(),
                fast_failover: self.campaigns.get(&claim.name).is_some_and(|campaign| campaign.fast_failover),
                ..waiting(claim).map_or_else(Ticket::default, Campaign::ticket)
            };
            let tickets = releases.iter().chain(&claims).map(ticket).collect();
            self.stamp = self.stamp.next(now);
            let ask = Ask { life: self.life, stamp: self.stamp, era: era.id(), term, leaves_out, claims, releases };
            send(voter, Packet::Ask(ask, tickets));
        }
        self.quorum.lines().map(|(.., line)| line.next_deadline(now)).min().unwrap_or(Instant::END)
    }
}
