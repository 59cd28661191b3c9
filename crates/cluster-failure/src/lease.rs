//! Leases on names, from a majority of a named roster: at most one process holds a name at any time, and each term has a
//! higher token than those before it. No verdict about any node is involved.
//!
//! A voter grants a name to one process for a duration, counted from when the question arrived. The holder counts a
//! little less, from when it asked, so it stops first (Gray and Cheriton, "Leases", SOSP 1989). Two majorities share a
//! voter. A voter that starts waits until the grants that it has forgotten must have ended. `docs/leases.md` has the
//! whole argument, and the tests in `model.rs` check this code against it.

mod campaign;
mod candidate;
mod charter;
mod config;
mod line;
mod message;
#[cfg(test)]
mod model;
mod roster;
mod voter;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use cluster_types::{Instant, Life, NodeId};

pub use campaign::Held;
pub use config::LeaseConfig;
pub use message::{Ack, Ask, Claim, Era, Message, Name, Record, Stamp, Status, Vote};
pub use roster::{Roster, RosterError};

use crate::planted::Bug;
use candidate::Candidate;
use charter::Charter;
use voter::{Limits, Voter};

/// The most names for which one node may campaign.
pub const NAMES_MAX: usize = 10_000;

/// The longest name, in bytes.
pub const NAME_LEN_MAX: usize = 128;

/// One process's part in the leases of its cluster: voter and candidate. It is silent until it is given a roster or is
/// asked. The setters take effect with the next [`handle_timeout`](Self::handle_timeout), which they make due.
///
/// ```
/// use cluster_failure::lease::{Lease, LeaseConfig, Record};
/// use cluster_types::{Instant, Life};
/// use std::time::Duration;
///
/// let (term, mut now) = (Duration::from_secs(5), Instant::START);
/// let mut lease = Lease::new("a".parse()?, Life::new(1, 1), LeaseConfig::new(term), Record::default(), now);
/// lease.set_roster("a".parse()?);
/// lease.campaign("backup".into());
/// while lease.term("backup").is_none() {
///     now = now.max(lease.next_deadline());
///     lease.handle_timeout(now);
///     while let Some(record) = lease.poll_save() {
///         lease.handle_saved(now, record); // a driver writes it first
///     }
/// }
/// assert!(now >= Instant::START + term, "its former process may have granted the name");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Lease {
    own: NodeId,
    config: LeaseConfig,
    started: Instant,
    charter: Charter,
    voter: Voter,
    candidate: Candidate,
    /// The voters that this node leaves out; `None` if it wants no standing.
    leaves_out: Option<BTreeSet<NodeId>>,
    /// The status that the other voters were last sent, and when it is repeated to those that differ.
    told: (Option<Status>, Instant),
    outbox: VecDeque<(NodeId, Message)>,
    deadline: Instant,
}

impl Lease {
    /// The lease of a process that starts now. `saved` is what its former process last saved.
    #[must_use]
    pub fn new(own: NodeId, life: Life, config: LeaseConfig, saved: Record, now: Instant) -> Self {
        // Without a record, the wall clock is the best guess at what is above all earlier tokens.
        let by_clock = u64::try_from(life.boot().as_micros()).unwrap_or(0);
        let floor = if config.has(Bug::ForgetsTokens) { by_clock } else { by_clock.max(saved.ceiling) };
        Self {
            charter: Charter::new(own.clone(), config, saved),
            voter: Voter::new(life, floor),
            candidate: Candidate::new(own.clone(), life, config),
            own,
            config,
            started: now,
            leaves_out: None,
            told: (None, now),
            outbox: VecDeque::new(),
            deadline: Instant::END,
        }
    }

    /// Sets the roster that this node wishes to be in force.
    pub fn set_roster(&mut self, roster: Roster) {
        self.charter.set_wish(roster);
        self.deadline = Instant::ORIGIN;
    }

    /// Tries to lead a name from now on, again and again.
    pub fn campaign(&mut self, name: Name) {
        self.candidate.campaign(name);
        self.deadline = Instant::ORIGIN;
    }

    /// Stops trying, and releases the name. Nothing may rely on its term any more.
    pub fn resign(&mut self, name: &str) {
        self.candidate.resign(name);
        self.deadline = Instant::ORIGIN;
    }

    /// Asks for [standing](Self::standing) while leaving out these voters; or, with `None`, gives it up.
    pub fn stand(&mut self, now: Instant, leaves_out: Option<BTreeSet<NodeId>>) {
        if self.leaves_out != leaves_out {
            self.leaves_out = leaves_out;
            self.handle_timeout(now);
        }
    }

    /// A node has become reachable: compares rosters with it.
    pub fn greet(&mut self, now: Instant, node: &NodeId) {
        if self.charter.wish().is_some() {
            self.tell(now, node.clone(), true);
            self.candidate.ask_now(node);
            self.deadline = Instant::ORIGIN;
        }
    }

    /// Forgets which roster a node follows, because it is gone. Its grants stay.
    pub fn forget(&mut self, node: &NodeId) {
        if self.charter.has_heard(node) {
            self.charter.forget(node);
            self.deadline = Instant::ORIGIN;
        }
    }

    /// Ends the grants of a process before their time. Safe only if the process has ended.
    pub fn handle_exit(&mut self, now: Instant, node: &NodeId, life: Life) {
        self.voter.end_session(&(node.clone(), life));
        self.handle_timeout(now);
    }

    /// A message has come from another node.
    pub fn handle_message(&mut self, now: Instant, from: &NodeId, message: Message) {
        self.voter.expire(now);
        self.candidate.expire(now);
        self.receive(now, from, message);
        self.handle_timeout(now);
    }

    /// The record from [`poll_save`](Self::poll_save) is on disk.
    pub fn handle_saved(&mut self, now: Instant, record: Record) {
        self.charter.handle_saved(record);
        self.handle_timeout(now);
    }

    /// Time has passed.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.voter.expire(now);
        self.candidate.expire(now);
        loop {
            let status_at = self.settle_roster(now);
            let claims_at = self.candidate.begin_claims(now, &self.voter);
            let asks_at = self.candidate.ask(now, |to, ask| self.outbox.push_back((to.clone(), Message::Ask(ask))));
            self.deadline = status_at.min(claims_at).min(asks_at).min(self.voter.next_deadline());
            let own = self.outbox.iter().position(|(to, _)| *to == self.own);
            let Some((own, message)) = own.and_then(|place| self.outbox.remove(place)) else { return };
            self.receive(now, &own, message);
        }
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due.
    #[must_use]
    pub const fn next_deadline(&self) -> Instant {
        self.deadline
    }

    /// The next message to send.
    pub fn poll_message(&mut self) -> Option<(NodeId, Message)> {
        self.outbox.pop_front()
    }

    /// A record to write to disk. There is no other until [`handle_saved`](Self::handle_saved).
    pub fn poll_save(&mut self) -> Option<Record> {
        self.charter.poll_save()
    }

    /// This node's term for a name. It may have lapsed since the last input: compare its end with the clock.
    #[must_use]
    pub fn term(&self, name: &str) -> Option<Held> {
        self.candidate.term(name)
    }

    /// Whether a voter that answers has not yet confirmed all releases.
    #[must_use]
    pub fn is_releasing(&self, now: Instant) -> bool {
        self.candidate.is_releasing(now)
    }

    /// The leaders that this voter knows: name, node and token.
    pub fn leaders(&self) -> impl Iterator<Item = (&Name, &NodeId, u64)> {
        self.voter.leaders()
    }

    /// Until when no other node with standing leaves this one out, or is left out by it; and a number that rises after
    /// each time in which one could.
    #[must_use]
    pub fn standing(&self) -> (Instant, u64) {
        self.candidate.standing()
    }

    /// The roster that this node was given.
    #[must_use]
    pub const fn wish(&self) -> Option<&Roster> {
        self.charter.wish()
    }

    /// The roster in force, as far as this node knows.
    #[must_use]
    pub fn in_force(&self) -> Option<&Roster> {
        self.charter.era().map(|era| &era.roster)
    }

    /// The nodes that this one has to reach.
    #[must_use]
    pub fn peers(&self) -> BTreeSet<&NodeId> {
        self.charter.peers()
    }

    /// Whether a voter has answered lately.
    #[must_use]
    pub fn reaches(&self, now: Instant, voter: &NodeId) -> bool {
        let is_asked = self.in_force().is_some_and(|roster| roster.contains(voter) && roster.contains(&self.own));
        *voter == self.own
            || if is_asked { self.candidate.reached_until(voter) > now } else { self.charter.has_heard(voter) }
    }

    /// The nodes that were given another roster, with that roster.
    pub fn differing(&self) -> impl Iterator<Item = (&NodeId, &Roster)> {
        self.charter.differing()
    }

    /// A node at which another roster came into force independently. This node does not lead while there is one.
    #[must_use]
    pub fn rival(&self) -> Option<(&NodeId, &Roster)> {
        self.charter.rival()
    }

    /// When the grants of this node's former process must have ended.
    fn votes_from(&self) -> Instant {
        let era = self.charter.era().filter(|_| !self.config.has(Bug::GrantsAfterRestart));
        self.started + era.map_or(Duration::ZERO, |era| era.longest)
    }

    fn status(&self, now: Instant) -> Status {
        self.charter.status(now >= self.votes_from() && self.voter.has_no_grants())
    }

    fn tell(&mut self, now: Instant, to: NodeId, wants_reply: bool) {
        let status = Status { floor: self.voter.floor(), wants_reply, ..self.status(now) };
        self.outbox.push_back((to, Message::Status(status)));
    }

    /// Moves the roster on, and tells the others of it. Returns when to do so again.
    fn settle_roster(&mut self, now: Instant) -> Instant {
        let status = self.status(now);
        self.charter.decide(&status);
        self.charter.reserve(self.voter.floor());
        let era = self.charter.era().filter(|era| era.roster.contains(&self.own) && self.charter.wish().is_some());
        let is_open = self.charter.pledge().is_none() && self.charter.rival().is_none();
        self.candidate.set_era(era, is_open);
        let leaves_out = era.zip(self.leaves_out.as_ref()).filter(|_| is_open);
        self.candidate.set_leaves_out(leaves_out.map(|(era, out)| era.roster.bits(|voter| out.contains(voter))));

        let is_news = self.told.0.as_ref() != Some(&status);
        if is_news || now >= self.told.1 {
            let receivers = if is_news { self.charter.peers() } else { self.charter.unsettled() };
            for to in receivers.into_iter().cloned().collect::<Vec<_>>() {
                self.tell(now, to, true);
            }
            self.told = (Some(status), now + self.config.renewal());
        }
        if self.charter.unsettled().is_empty() { Instant::END } else { self.told.1 }
    }

    fn receive(&mut self, now: Instant, from: &NodeId, message: Message) {
        match message {
            Message::Status(status) => {
                let wants_reply = status.wants_reply;
                self.voter.raise_floor(status.floor);
                self.charter.handle_status(from, status);
                if wants_reply {
                    self.tell(now, from.clone(), false);
                }
            }
            Message::Ask(ask) => self.answer(now, from, ask),
            Message::Ack(ack) => {
                self.voter.raise_floor(ack.floor);
                self.candidate.handle_ack(now, from, &ack);
            }
        }
    }

    fn answer(&mut self, now: Instant, from: &NodeId, ask: Ask) {
        let era = self.charter.era().filter(|era| era.id() == ask.era && era.roster.contains(from));
        let Some(bit) = era.map(|era| era.roster.bits(|voter| voter == from)) else {
            return self.tell(now, from.clone(), true);
        };
        self.charter.reserve(ask.claims.iter().map(|claim| claim.token).max().unwrap_or(0));
        let voting = self.charter.voting_era().filter(|_| now >= self.votes_from());
        let limits = Limits {
            term: voting.map_or(Duration::ZERO, |era| era.longest),
            ceiling: self.charter.ceiling(),
            bit,
            endorses_anyone: self.config.has(Bug::EndorsesAnyone),
        };
        if let Some(ack) = self.voter.handle_ask(now, from, ask, limits) {
            self.outbox.push_back((from.clone(), Message::Ack(ack)));
        }
    }
}
