//! One process's lease, which joins its voter, its candidate and the exchange of rosters behind inputs and outputs.

mod dispatch;

use std::collections::{BTreeSet, VecDeque};

use cluster_sites::planted;
use cluster_types::{Instant, Life, NodeId};

use crate::campaign::Held;
use crate::candidate::Candidate;
use crate::config::LeaseConfig;
use crate::exchange::StatusExchange;
use crate::journal::{Decision, Outcome};
use crate::message::{Name, Record};
use crate::packet::Packet;
use crate::recovery::{Recovery, RecoveryError};
use crate::roster::Roster;
use crate::view::View;
use crate::voter::Voter;

/// One process's part in the leases of its cluster: voter and candidate. It is silent until it is given a roster or is
/// asked. The setters take effect with the next [`handle_timeout`](Self::handle_timeout), which they make due.
///
/// The [crate's example](crate#example) drives one.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Lease {
    pub(crate) own: NodeId,
    exchange: StatusExchange,
    voter: Voter,
    candidate: Candidate,
    /// Whether it campaigns even if it does not vote.
    is_client: bool,
    /// The voters that this node leaves out; `None` if it wants no standing.
    pub(crate) leaves_out: Option<BTreeSet<NodeId>>,
    outbox: VecDeque<(NodeId, Packet)>,
    deadline: Instant,
}

impl Lease {
    /// The lease of a process that starts now. `saved` is what its former process last saved.
    #[must_use]
    pub fn new(own: NodeId, life: Life, config: LeaseConfig, saved: Record, now: Instant) -> Self {
        let config = config.bounded();
        let mut voter = Voter::new(life, config);
        voter.floors.note(if planted!(ForgetsTokens) { 0 } else { saved.ceiling });
        voter.floors.bind();
        Self {
            deadline: if saved.era.is_some() { now } else { Instant::END },
            exchange: StatusExchange::new(own.clone(), life, config, saved, now),
            voter,
            candidate: Candidate::new(life, config),
            own,
            is_client: false,
            leaves_out: None,
            outbox: VecDeque::new(),
        }
    }

    /// Sets the roster that this node wishes to be in force.
    pub fn set_roster(&mut self, roster: Roster) {
        self.exchange.history.set_wish(roster);
        self.deadline = Instant::ORIGIN;
    }

    /// Sets the members that say that they [vote](Self::is_voter). A node without a roster learns the era from them.
    pub fn set_announced_voters(&mut self, voters: BTreeSet<NodeId>) {
        self.exchange.announced = voters;
        self.deadline = Instant::ORIGIN;
    }

    /// Lets this node campaign even if it does not vote or was given no roster.
    pub const fn become_client(&mut self) {
        self.is_client = true;
        self.deadline = Instant::ORIGIN;
    }

    /// Tries to lead a name from now on, again and again. With `fast_failover`, a [report](Self::handle_exit_report) may
    /// end its grants. A campaign that is under way keeps its choice until it is [given up](Self::resign).
    pub fn campaign(&mut self, name: Name, fast_failover: bool) {
        self.candidate.campaign(name, fast_failover);
        self.deadline = Instant::ORIGIN;
    }

    /// Asks the voters who holds a name that this node campaigns for; see [`refused_for`](Self::refused_for).
    pub fn inquire(&mut self, name: &Name) {
        self.candidate.inquire(name);
        self.deadline = Instant::ORIGIN;
    }

    /// Puts this node before all others that wait for a name that it campaigns for, or back in its turn. This is for
    /// the successor that a holder has chosen, and has no bearing on safety.
    pub fn set_precedence(&mut self, name: &Name, has_precedence: bool) {
        self.candidate.set_precedence(name, has_precedence);
        self.deadline = Instant::ORIGIN;
    }

    /// Whether a majority of the voters knows that this node [goes first](Self::set_precedence).
    #[must_use]
    pub fn has_precedence(&self, now: Instant, name: &Name) -> bool {
        self.candidate.has_precedence(now, name)
    }

    /// Stops trying, and releases the name. Nothing may rely on its term any more.
    pub fn resign(&mut self, name: &str) {
        self.candidate.resign(name);
        self.deadline = Instant::ORIGIN;
    }

    /// As [`resign`](Self::resign), if nothing has ever relied on the present term. That of a [`Part`](crate::Part) then does not count
    /// as [previous](Held::previous), and the next token need not be higher.
    pub fn withdraw(&mut self, name: &str) {
        self.candidate.withdraw(name);
        self.deadline = Instant::ORIGIN;
    }

    /// Begins to recover from the loss of a majority or, with `None`, gives that up.
    pub fn recover(&mut self, now: Instant, order: Option<Recovery>) {
        self.exchange.recover(now, order);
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
        if self.wish().is_some() || self.peers().contains(node) {
            self.exchange.tell(node, true);
            self.candidate.ask_now(node);
            self.deadline = self.deadline.min(now);
        }
    }

    /// Forgets which roster a node follows, because it is gone. Its grants stay.
    pub fn forget(&mut self, node: &NodeId) {
        if self.exchange.history.reports().last(node).is_some() {
            self.exchange.history.forget(node);
            self.deadline = Instant::ORIGIN;
        }
    }

    /// Lets other waiters go before a process that seems to be gone. Its grants stay.
    pub fn skip_waiter(&mut self, now: Instant, node: &NodeId, life: Life) {
        self.voter.skip(now, &(node.clone(), life));
        self.deadline = self.deadline.min(self.voter.next_deadline());
    }

    /// Ends the grants of a process before their time. Safe only if the process has ended.
    pub fn handle_exit(&mut self, now: Instant, node: &NodeId, life: Life) {
        self.voter.end_session(now, &(node.clone(), life), Outcome::Exited);
        self.handle_timeout(now);
    }

    /// A process is said to have ended: ends those of its grants for which it has [chosen](Self::campaign) that. If
    /// the report is false, their terms overlap the next ones for at most the duration of a grant.
    pub fn handle_exit_report(&mut self, now: Instant, node: &NodeId, life: Life) {
        self.voter.end_fast_grants(now, &(node.clone(), life));
        self.handle_timeout(now);
    }

    /// A packet has come from another node.
    pub fn handle_packet(&mut self, now: Instant, from: &NodeId, packet: Packet) {
        self.voter.expire(now);
        self.candidate.expire(now);
        self.receive(now, from, packet);
        self.handle_timeout(now);
    }

    /// The record from [`poll_save`](Self::poll_save) is on disk.
    pub fn handle_saved(&mut self, now: Instant, record: Record) {
        self.exchange.history.handle_saved(record);
        self.handle_timeout(now);
    }

    /// Time has passed.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.voter.expire(now);
        self.candidate.expire(now);
        loop {
            self.follow_history(now);
            let status_at = self.exchange.flush(now, &self.voter, &mut self.outbox);
            let claims_at = self.candidate.begin_claims(now, self.voter.floors.highest());
            let asks_at = self.candidate.ask(now, |to, ask| self.outbox.push_back((to.clone(), ask)));
            self.outbox.extend(std::iter::from_fn(|| self.voter.poll_notices(now)));
            self.deadline = status_at.min(claims_at).min(asks_at).min(self.voter.next_deadline());
            let own = self.outbox.iter().position(|(to, _)| *to == self.own);
            let Some((own, packet)) = own.and_then(|index| self.outbox.remove(index)) else { return };
            self.receive(now, &own, packet);
        }
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due.
    #[must_use]
    pub const fn next_deadline(&self) -> Instant {
        self.deadline
    }

    /// The next packet to send.
    pub fn poll_packet(&mut self) -> Option<(NodeId, Packet)> {
        self.outbox.pop_front()
    }

    /// A record to write to disk. There is no other until [`handle_saved`](Self::handle_saved).
    pub fn poll_save(&mut self) -> Option<Record> {
        self.exchange.history.poll_save()
    }

    /// The outcome of [`recover`](Self::recover), once.
    pub fn poll_recovery(&mut self) -> Option<Result<(), RecoveryError>> {
        self.exchange.poll_recovery()
    }

    /// The names whose term, leader or inquiry may have changed since the last call. A renewal is no change.
    pub fn take_changes(&mut self) -> BTreeSet<Name> {
        self.candidate.take_changes().into_iter().chain(self.voter.take_changes()).collect()
    }

    /// What this voter has decided since the last call. Decisions are kept from the first call on, so keep calling.
    pub fn take_decisions(&mut self) -> Vec<Decision> {
        self.voter.journal.take()
    }

    /// This node's term for a name. It may have lapsed since the last input: compare its end with the clock.
    #[must_use]
    pub fn term(&self, name: &str) -> Option<Held> {
        self.candidate.term(name)
    }

    /// Until when all terms with these [backers](Held::backers) are valid.
    #[must_use]
    pub fn renewed_until(&self, backers: u16) -> Instant {
        self.candidate.quorum().renewed_until(backers)
    }

    /// The highest floor of tokens that this node knows. Its next claim has a higher token.
    #[must_use]
    pub const fn token_floor(&self) -> u64 {
        self.voter.floors.highest()
    }

    /// The holder that a voter has named since [`inquire`](Self::inquire).
    #[must_use]
    pub fn refused_for(&self, name: &str) -> Option<&NodeId> {
        self.candidate.refused_for(name)
    }

    /// Whether a voter that answers has not yet confirmed all releases.
    #[must_use]
    pub fn is_releasing(&self, now: Instant) -> bool {
        self.candidate.quorum().those(|line| line.is_releasing(now)) != 0
    }

    /// The leaders that this voter knows: name, node and token.
    pub fn leaders(&self) -> impl Iterator<Item = (&Name, &NodeId, u64)> {
        self.voter.leaders()
    }

    /// One of the [`leaders`](Self::leaders).
    #[must_use]
    pub fn leader_of(&self, name: &str) -> Option<(&NodeId, u64)> {
        self.voter.leader_of(name)
    }

    /// Until when no other node with standing leaves this one out, or is left out by it; and a number that rises after
    /// each time in which one could.
    #[must_use]
    pub fn standing(&self) -> (Instant, u64) {
        self.candidate.quorum().standing()
    }

    /// The roster that this node was given.
    #[must_use]
    pub const fn wish(&self) -> Option<&Roster> {
        self.exchange.history.wish()
    }

    /// The roster in force, as far as this node knows.
    #[must_use]
    pub fn in_force(&self) -> Option<&Roster> {
        self.view().era().map(|era| &era.roster)
    }

    /// Whether the roster in force, or the one that this node was given, names it.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.exchange.history.is_named()
    }

    /// The nodes that this one has to reach.
    #[must_use]
    pub fn peers(&self) -> BTreeSet<&NodeId> {
        self.exchange.peers()
    }

    /// Whether a voter has answered lately.
    #[must_use]
    pub fn reaches(&self, now: Instant, voter: &NodeId) -> bool {
        let was_heard = || self.exchange.history.reports().last(voter).is_some();
        let line = self.candidate.quorum().line(voter);
        *voter == self.own || line.map_or_else(was_heard, |(_, line)| line.reached_until() > now)
    }

    /// The nodes that were given another roster, with that roster.
    pub fn differing(&self) -> impl Iterator<Item = (&NodeId, &Roster)> {
        self.exchange.history.differing()
    }

    /// A node with another history, to which this one gives way. It neither votes nor leads while there is one.
    #[must_use]
    pub fn rival(&self) -> Option<(&NodeId, &Roster)> {
        self.exchange.history.rival().map(|(node, era)| (node, &era.roster))
    }

    /// What a report on this node's health needs.
    #[must_use]
    pub const fn view(&self) -> View<'_> {
        View::new(&self.exchange, self.candidate.quorum())
    }
}
