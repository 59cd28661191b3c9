//! A node's talk about rosters: whom it tells its status, and when.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use cluster_types::{Instant, Life, NodeId, Seed};

use crate::config::LeaseConfig;
use crate::history::History;
use crate::message::{Era, Record, Status};
use crate::packet::{Packet, Presence};
use crate::recovery::{Attempt, Recovery, RecoveryError};
use crate::roster::Roster;
use crate::voter::Voter;

/// A node that does not vote keeps its sessions for this many durations after its last name, for the next one.
const LINGER_TERMS: u32 = 10;

/// The history, and the statuses that keep it the same on all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct StatusExchange {
    own: NodeId,
    life: Life,
    config: LeaseConfig,
    pub(crate) history: History,
    /// The members that say that they vote, in whatever roster.
    pub(crate) announced: BTreeSet<NodeId>,
    /// Until when this node asks for leases whatever its roster says.
    client_until: Instant,
    is_client: bool,
    recovery: Option<Attempt>,
    has_quorum: bool,
    /// The status that the others were last sent.
    told: Option<Status>,
    /// When it is repeated to those that differ.
    repeat_at: Instant,
    /// The nodes that are sent the status in this turn, and whether each is to reply.
    owed: Vec<(NodeId, bool)>,
}

impl StatusExchange {
    pub(crate) fn new(own: NodeId, life: Life, config: LeaseConfig, saved: Record, now: Instant) -> Self {
        Self {
            history: History::new(own.clone(), config, saved, now),
            own,
            life,
            config,
            announced: BTreeSet::new(),
            client_until: Instant::ORIGIN,
            is_client: false,
            recovery: None,
            has_quorum: false,
            told: None,
            repeat_at: now,
            owed: Vec::new(),
        }
    }

    pub(crate) fn note_client(&mut self, now: Instant, wants_names: bool) {
        let linger_until = now + self.config.term * LINGER_TERMS;
        self.client_until = if wants_names { Instant::END } else { self.client_until.min(linger_until) };
        let is_client = now < self.client_until;
        if std::mem::replace(&mut self.is_client, is_client) != is_client {
            self.told = None;
        }
    }

    /// The era in which this node's candidate asks.
    pub(crate) fn asked_era(&self) -> Option<&Era> {
        if self.is_client { self.history.era() } else { self.history.wish().and(self.history.own_era()) }
    }

    /// Whether this node talks of its own accord.
    pub(crate) fn takes_part(&self) -> bool {
        let history = &self.history;
        let has_roster = history.wish().is_some() || history.own_era().is_some() || history.pledge().is_some();
        has_roster || self.is_client || self.recovery.is_some()
    }

    pub(crate) fn peers(&self) -> BTreeSet<&NodeId> {
        let rosters = self.history.rosters().chain(self.recovery.iter().map(|attempt| &attempt.order.roster));
        let pledged = self.history.pledges().map(|(_, roster)| roster);
        let voters = rosters.chain(pledged).flat_map(Roster::voters).chain(&self.announced);
        if self.takes_part() { voters.filter(|voter| **voter != self.own).collect() } else { BTreeSet::new() }
    }

    fn unsettled(&self) -> BTreeSet<&NodeId> {
        let is_searching = self.is_client && !self.has_quorum;
        if self.recovery.is_some() || is_searching { self.peers() } else { self.history.unsettled(self.peers()) }
    }

    pub(crate) fn tell(&mut self, to: &NodeId, wants_reply: bool) {
        if *to != self.own {
            self.owed.push((to.clone(), wants_reply));
        }
    }

    /// Returns whether the sender has entered another era.
    pub(crate) fn handle_status(&mut self, now: Instant, from: &NodeId, status: Status, presence: Presence) -> bool {
        let former = self.history.reports().last(from).and_then(|report| report.status.era.as_ref());
        let has_moved = !Era::is_same(former, status.era.as_ref());
        if status.wants_reply {
            self.tell(from, false);
        }
        // Hundreds of members may ask that have nothing to report.
        if status.era.is_some() || status.next.is_some() || self.peers().contains(from) {
            self.history.handle_status(now, from, status, presence);
        } else {
            self.history.forget(from);
        }
        has_moved
    }

    pub(crate) fn recover(&mut self, now: Instant, order: Option<Recovery>) {
        self.recovery = order.map(|order| Attempt::new(now, &self.own, order));
        self.told = None;
    }

    pub(crate) fn poll_recovery(&mut self) -> Option<Result<(), RecoveryError>> {
        let is_saved = self.history.is_era_saved();
        self.recovery.take_if(|attempt| attempt.outcome.as_ref().is_some_and(|end| is_saved || end.is_err()))?.outcome
    }

    fn status(&self, now: Instant, voter: &Voter) -> (Status, Presence) {
        let nonce = Seed::new(self.life.get()).derive(self.own.as_str(), 0).get();
        let has_quorum = self.has_quorum && self.history.own_era().is_some() && self.history.is_era_saved();
        let is_starting = self.config.cannot_vote || now < self.history.votes_from();
        (
            self.history.status(now, voter.has_no_grants()),
            Presence { nonce, has_quorum, cannot_write: self.history.cannot_write(now), is_starting },
        )
    }

    /// Moves the history on. `has_quorum` says whether a majority grants to this node.
    pub(crate) fn decide(&mut self, now: Instant, voter: &mut Voter, has_quorum: bool) {
        self.has_quorum = has_quorum;
        let (status, presence) = self.status(now, voter);
        self.history.handle_status(now, &self.own, status, presence);
        self.history.decide(now, has_quorum);
        // Without a record, the wall clock is the best guess at what is above all earlier tokens.
        let micros = |since_1970: std::time::Duration| u64::try_from(since_1970.as_micros()).unwrap_or(0);
        if let Some(attempt) = &mut self.recovery
            && attempt.step(now, &mut self.history, &self.config)
        {
            let by_clock = micros(self.life.boot() + now.since(self.history.started()));
            voter.floors.note(by_clock.max(attempt.order.token_floor.unwrap_or(0)));
        }
        if self.history.own_era().is_some() || self.history.pledge().is_some_and(|next| next.contains(&self.own)) {
            voter.floors.note(micros(self.life.boot()));
        }
        // This covers every start and every new era, whose floors stand for grants that this process has not seen.
        if self.history.abstention(now).is_some() {
            voter.floors.bind();
        }
        self.history.reserve(now, voter.floors.highest());
        self.history.time_write(now);
    }

    /// Sends the statuses that are due, and returns when the next ones are.
    pub(crate) fn flush(&mut self, now: Instant, voter: &Voter, outbox: &mut VecDeque<(NodeId, Packet)>) -> Instant {
        let (status, presence) = self.status(now, voter);
        let is_news = self.told.replace(status.clone()) != self.told;
        // The others believe that only for as long as it is repeated.
        let is_news = is_news || (presence.cannot_write && now >= self.repeat_at);
        let mut receivers = BTreeMap::from_iter(self.owed.drain(..));
        if is_news {
            receivers.extend(voter.askers().filter(|node| **node != self.own).map(|node| (node.clone(), false)));
            receivers.extend(self.peers().into_iter().map(|node| (node.clone(), true)));
        }
        let votes_from = Some(self.history.votes_from()).filter(|at| *at > now && self.history.is_named());
        if is_news || now >= self.repeat_at {
            receivers.extend(self.unsettled().into_iter().map(|node| (node.clone(), true)));
            self.repeat_at = (now + self.config.renewal()).min(votes_from.unwrap_or(Instant::END));
        }
        for (to, wants_reply) in receivers {
            let status = Status { floor: voter.floors.highest(), wants_reply, ..status.clone() };
            outbox.push_back((to, Packet::Status(status, presence)));
        }
        let is_at_rest = self.recovery.is_none() && votes_from.is_none() && self.unsettled().is_empty();
        if is_at_rest && !presence.cannot_write { Instant::END } else { self.repeat_at }
    }
}
