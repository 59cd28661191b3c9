//! Requests about members that are away, failed or left, of which this node lacks the metadata or the proof.
//!
//! Such a member cannot be asked itself, and perhaps no node has what is missing. So the linked peers are asked in turn,
//! and only for a limited number of rounds.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_types::{Instant, NodeId};

use crate::swim::{Output, Swim};
use crate::wire::Request;
use crate::wire::exchange::BODIES_MAX;

/// The pause before the first round, which so covers a whole list. Each further one is twice as long, up to the maximum.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_secs(4);

/// How many rounds in a row may bring nothing. They take about 40 s.
const ROUNDS_MAX: u8 = 16;

#[derive(Debug)]
pub(crate) struct DownMembers {
    ask_at: Instant,
    pause: Duration,
    rounds_left: u8,
    /// How many members were incomplete in the last round.
    incomplete: usize,
    last_asked: Option<NodeId>,
    /// The seeds whose list is merged while answers about these members are still due, and until when each join waits.
    joins: BTreeMap<NodeId, Instant>,
}

impl Default for DownMembers {
    fn default() -> Self {
        let (ask_at, joins) = (Instant::END, BTreeMap::new());
        Self { ask_at, pause: PAUSE_MIN, rounds_left: 0, incomplete: 0, last_asked: None, joins }
    }
}

impl DownMembers {
    pub(crate) fn next_deadline(&self) -> Instant {
        self.joins.values().copied().fold(self.ask_at, Instant::min)
    }

    /// There is more to ask for, or other peers are back: the rounds begin anew.
    pub(crate) fn ask_soon(&mut self, now: Instant) {
        self.rounds_left = ROUNDS_MAX;
        self.pause = PAUSE_MIN;
        self.ask_at = self.ask_at.min(now + PAUSE_MIN);
    }

    /// Rounds that found no peer go on.
    pub(crate) fn handle_link_up(&mut self, now: Instant) {
        if self.rounds_left > 0 && self.ask_at == Instant::END {
            self.ask_at = now + PAUSE_MIN;
        }
    }

    /// Begins a round, and returns which of `peers` to ask. They are in the order of their names.
    fn begin_round(&mut self, now: Instant, incomplete: usize, peers: &[NodeId]) -> Option<NodeId> {
        self.ask_at = Instant::END;
        // An answer has room for only so much metadata.
        if incomplete < std::mem::replace(&mut self.incomplete, incomplete) {
            (self.rounds_left, self.pause) = (ROUNDS_MAX, PAUSE_MIN);
        }
        if incomplete == 0 {
            self.rounds_left = 0;
        }
        let next = peers.iter().find(|peer| Some(*peer) > self.last_asked.as_ref()).or(peers.first())?;
        self.rounds_left = self.rounds_left.checked_sub(1)?;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        self.ask_at = now + self.pause;
        Some(self.last_asked.insert(next.clone()).clone())
    }
}

impl Swim {
    fn incomplete_down_members(&self) -> Vec<NodeId> {
        let lacks_metadata = |node| self.view.get(node).is_some_and(|known| !known.member.metadata_arrived);
        self.view.gone().keys().filter(|node| lacks_metadata(node) || self.unproven.has(node)).cloned().collect()
    }

    fn ask_about_down(&mut self, peer: &NodeId, mut nodes: Vec<NodeId>) {
        // In random order, or members that nobody knows would keep the others out of every request.
        self.draws.shuffle(&mut nodes);
        nodes.truncate(BODIES_MAX);
        self.outbox.request(peer, &Request::Metadata(nodes));
    }

    /// Sends the request that is due, if any.
    pub(crate) fn ask_about_down_members(&mut self, now: Instant) {
        if now >= self.down_members.ask_at {
            let nodes = self.incomplete_down_members();
            if let Some(peer) = self.down_members.begin_round(now, nodes.len(), &self.gossip_peers()) {
                self.ask_about_down(&peer, nodes);
            }
        }
    }

    /// A seed's whole list is merged. The first join also waits for the seed's proofs of the members that are down: until
    /// then, this node would give their keys to others.
    pub(crate) fn end_join(&mut self, now: Instant, via: &NodeId) {
        let nodes = if self.has_whole_view { Vec::new() } else { self.incomplete_down_members() };
        if nodes.is_empty() && (self.has_whole_view || !self.parked.has_away_member()) {
            return self.report_joined(via.clone());
        }
        if !nodes.is_empty() {
            self.ask_about_down(via, nodes);
        }
        self.down_members.joins.insert(via.clone(), now + self.config.budget.period());
    }

    /// Ends the joins whose seed owes no more answers, or is late. Call it when the due requests have been sent.
    pub(crate) fn end_waiting_joins(&mut self, now: Instant) {
        let is_over = |via: &NodeId, until: Instant| now >= until || !self.outbox.awaits_details_from(via);
        let over = self.down_members.joins.iter().filter(|(via, until)| is_over(via, **until));
        for via in Vec::from_iter(over.map(|(via, _)| via.clone())) {
            self.down_members.joins.remove(&via);
            self.report_joined(via);
        }
    }

    fn report_joined(&mut self, via: NodeId) {
        self.has_whole_view = true;
        self.outbox.emit(Output::Joined { via });
    }
}
