//! The candidate: it keeps one session with each voter, and claims and releases names within them.
//!
//! Every candidate is a voter, and claims a name only when its own voter has not granted it to another. So waiting for a
//! name costs no traffic, and ends as soon as the release arrives.

use std::collections::BTreeMap;

use cluster_types::{Instant, Life, NodeId};

use super::campaign::{Campaign, Held};
use super::config::LeaseConfig;
use super::line::Line;
use super::message::{Ack, Ask, Era, Name, Stamp};
use super::voter::Voter;

/// What one node asks for and holds.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Candidate {
    own: NodeId,
    life: Life,
    config: LeaseConfig,
    /// The era in which it asks.
    era: Option<Era>,
    /// Whether it may hold anything in that era, or only give back.
    is_open: bool,
    lines: BTreeMap<NodeId, Line>,
    campaigns: BTreeMap<Name, Campaign>,
    stamp: Stamp,
    /// No token is used twice, so that a late vote cannot count for a later claim.
    last_token: u64,
    /// What the questions after the stamp leave out.
    leaves_out: (Option<u16>, Stamp),
    /// Until when a majority endorses this node, leaving out anything; and how often that has begun.
    endorsed: (Instant, u64),
}

impl Candidate {
    pub(super) fn new(own: NodeId, life: Life, config: LeaseConfig) -> Self {
        Self {
            own,
            life,
            config,
            era: None,
            is_open: false,
            lines: BTreeMap::new(),
            campaigns: BTreeMap::new(),
            stamp: Stamp::default(),
            last_token: 0,
            leaves_out: (None, Stamp::default()),
            endorsed: (Instant::ORIGIN, 0),
        }
    }

    pub(super) fn campaign(&mut self, name: Name) {
        self.campaigns.entry(name).or_default();
    }

    pub(super) fn resign(&mut self, name: &str) {
        if let Some((name, mut campaign)) = self.campaigns.remove_entry(name) {
            give_up(&mut self.lines, &name, &mut campaign);
        }
    }

    pub(super) fn term(&self, name: &str) -> Option<Held> {
        self.campaigns.get(name)?.held()
    }

    pub(super) fn is_releasing(&self, now: Instant) -> bool {
        self.lines.values().any(|line| line.is_releasing(now))
    }

    pub(super) fn ask_now(&mut self, voter: &NodeId) {
        self.lines.get_mut(voter).into_iter().for_each(Line::ask_now);
    }

    /// Follows the charter. Nothing is carried from one era into the next.
    pub(super) fn set_era(&mut self, era: Option<&Era>, is_open: bool) {
        let is_new = self.era.as_ref().map(Era::id) != era.map(Era::id);
        if is_new || (self.is_open && !is_open) {
            self.set_leaves_out(None);
            for (name, campaign) in &mut self.campaigns {
                if !campaign.wind_down() {
                    give_up(&mut self.lines, name, campaign);
                }
            }
        }
        if is_new {
            let mut former = std::mem::take(&mut self.lines);
            for voter in era.iter().flat_map(|era| era.roster.voters()) {
                let mut line = former.remove(voter).unwrap_or_default();
                line.ask_now();
                self.lines.insert(voter.clone(), line);
            }
        }
        (self.era, self.is_open) = (era.cloned(), is_open && era.is_some());
    }

    pub(super) fn set_leaves_out(&mut self, leaves_out: Option<u16>) {
        if self.leaves_out.0 != leaves_out {
            self.leaves_out = (leaves_out, self.stamp);
            self.lines.values_mut().for_each(|line| line.narrow(leaves_out));
            self.endorsed.0 = self.majority_until(|line| line.endorsed_until(0));
        }
    }

    fn majority_until(&self, until: impl Fn(&Line) -> Option<Instant>) -> Instant {
        let each = self.lines.values().filter_map(until);
        self.era.as_ref().map_or(Instant::ORIGIN, |era| self.config.majority_until(&era.roster, each))
    }

    /// Until when a majority endorses this node with all that it leaves out, and the epoch of that.
    pub(super) fn standing(&self) -> (Instant, u64) {
        (self.majority_until(|line| line.endorsed_until(self.leaves_out.0?)), self.endorsed.1)
    }

    pub(super) fn reached_until(&self, voter: &NodeId) -> Instant {
        self.lines.get(voter).map_or(Instant::ORIGIN, Line::reached_until)
    }

    /// Ends the terms that have lapsed. Comes before any answer, which must not revive them.
    pub(super) fn expire(&mut self, now: Instant) {
        for (name, campaign) in &mut self.campaigns {
            if campaign.held().is_some_and(|held| held.until <= now) {
                give_up(&mut self.lines, name, campaign);
            }
        }
    }

    pub(super) fn handle_ack(&mut self, now: Instant, from: &NodeId, ack: &Ack) {
        let is_ours = ack.asker == self.life && ack.stamp <= self.stamp;
        let Some(line) = self.lines.get_mut(from).filter(|_| is_ours) else { return };
        let Some(has_dropped) = line.handle_ack(ack, &self.config) else { return };
        if let (Some(leaves_out), since) = self.leaves_out
            && ack.stamp > since
            && !ack.term.is_zero()
        {
            line.note_endorsement(now, ack.is_endorsed.then_some(leaves_out), &self.config);
            let until = self.majority_until(|line| line.endorsed_until(0));
            self.endorsed = (until, self.endorsed.1 + u64::from(self.endorsed.0 <= now && until > now));
        }
        if has_dropped {
            self.campaigns.values_mut().for_each(|campaign| campaign.note_dropped(from));
        }
        // A rival may have a longer term than this node, and ask less often.
        let slowest =
            LeaseConfig { term: self.era.as_ref().map_or(self.config.term, |era| era.longest), ..self.config };
        for (claim, vote) in &ack.votes {
            if let Some(campaign) = self.campaigns.get_mut(&claim.name)
                && campaign.handle_vote(now, from, (claim, *vote), &slowest)
            {
                give_up(&mut self.lines, &claim.name, campaign);
            }
        }
        let Some(era) = &self.era else { return };
        for campaign in self.campaigns.values_mut().filter(|campaign| campaign.token().is_some()) {
            let each = campaign.backers().filter_map(|voter| self.lines.get(voter)).map(Line::until);
            let until = self.config.majority_until(&era.roster, each);
            campaign.note_majority(now, until);
        }
    }

    /// Claims the names that are free, and returns when the next one may be.
    pub(super) fn begin_claims(&mut self, now: Instant, voter: &Voter) -> Instant {
        let mut next = Instant::END;
        // Claims that cannot win would only keep others from winning.
        let can_win = self.is_open && self.majority_until(|line| Some(line.until())) > now;
        for (name, campaign) in &mut self.campaigns {
            let rival_leads = voter.holder_of(name).filter(|(holder, _)| **holder != self.own).map(|(_, leads)| leads);
            match campaign.waits_until() {
                Some(_) if rival_leads == Some(true) => campaign.note_taken(),
                Some(_) if rival_leads == Some(false) => {}
                Some(at) if at > now => next = next.min(at),
                Some(_) if can_win => {
                    self.last_token = self.last_token.max(voter.floor()).saturating_add(1);
                    campaign.begin(self.last_token);
                }
                None if !can_win && campaign.held().is_none() => give_up(&mut self.lines, name, campaign),
                _ => next = next.min(campaign.held().map_or(Instant::END, |held| held.until)),
            }
        }
        next
    }

    /// Passes the questions that are due to `send`, and returns when the next one is.
    pub(super) fn ask(&mut self, now: Instant, mut send: impl FnMut(&NodeId, Ask)) -> Instant {
        let Some(era) = &self.era else { return Instant::END };
        let (config, mut next) = (&self.config, Instant::END);
        let granted = LeaseConfig { term: config.term.min(era.longest), ..*config };
        for (voter, line) in &mut self.lines {
            // A silent voter is sent no claims, so the releases that wait for it cannot pile up.
            let is_granting = line.until() > now;
            let claim_at = |campaign: &Campaign| campaign.claim_at(voter).filter(|_| is_granting);
            let due = |line: &Line, all: &BTreeMap<Name, Campaign>| {
                line.next_deadline(all.values().filter_map(claim_at).min().unwrap_or(Instant::END))
            };
            if due(line, &self.campaigns) <= now {
                let (mut page, releases) = line.begin_page(now, config);
                let claims = self.campaigns.iter_mut().filter_map(|(name, campaign)| {
                    let is_sent = claim_at(campaign).is_some_and(|at| at <= now) && page.takes(name);
                    is_sent.then(|| campaign.claim(now, name, voter, &granted))?
                });
                let claims = claims.collect();
                line.note_asked(now, &page, granted.renewal());
                self.stamp = self.stamp.next(now);
                let (life, stamp, leaves_out) = (self.life, self.stamp, self.leaves_out.0);
                send(voter, Ask { life, stamp, era: era.id(), term: config.term, leaves_out, claims, releases });
            }
            next = next.min(due(line, &self.campaigns));
        }
        next
    }
}

fn give_up(lines: &mut BTreeMap<NodeId, Line>, name: &Name, campaign: &mut Campaign) {
    for (voter, claim) in campaign.give_up(name) {
        if let Some(line) = lines.get_mut(&voter) {
            line.release(claim);
        }
    }
}
