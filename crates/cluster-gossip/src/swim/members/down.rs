//! Requests about members that are away, failed or left, of which this node lacks the metadata or the proof.
//!
//! Such a member cannot be asked itself, and perhaps no node has what is missing. So the linked peers are asked in turn,
//! and only for a limited number of rounds.

use std::time::Duration;

use cluster_types::{Instant, NodeId};

use super::Members;
use crate::wire::Request;
use crate::wire::exchange::BODIES_MAX;

/// The pause before the first round, which so covers a whole list. Each further one is twice as long, up to the maximum.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_secs(4);

const PAUSE_UNANSWERED: Duration = Duration::from_millis(800);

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
}

impl Default for DownMembers {
    fn default() -> Self {
        Self { ask_at: Instant::END, pause: PAUSE_MIN, rounds_left: 0, incomplete: 0, last_asked: None }
    }
}

impl DownMembers {
    pub(crate) const fn next_deadline(&self) -> Instant {
        self.ask_at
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

impl Members<'_> {
    pub(crate) fn ask_about_down_members_soon(&mut self, now: Instant) {
        self.state.down_members.ask_soon(now);
    }

    /// Sends the request that is due, if any.
    pub(super) fn ask_about_down_members(&mut self, now: Instant) {
        let DownMembers { ask_at, pause, last_asked, .. } = &mut self.state.down_members;
        if now < *ask_at {
            return;
        }
        // On a long path, several rounds would fetch the same metadata. A peer that hangs is passed over after a second.
        if *pause < PAUSE_UNANSWERED
            && last_asked.as_ref().is_some_and(|peer| self.shared.outbox.awaits_metadata_from(peer))
        {
            *ask_at = now + *pause;
            *pause *= 2;
            return;
        }
        let mut nodes: Vec<NodeId> = self.shared.incomplete_down_members().cloned().collect();
        if let Some(peer) = self.state.down_members.begin_round(now, nodes.len(), &self.shared.gossip_peers()) {
            // In random order, or members that nobody knows would keep the others out of every request.
            self.shared.draws.shuffle(&mut nodes);
            nodes.truncate(BODIES_MAX);
            self.shared.outbox.request(&peer, &Request::Metadata(nodes));
        }
    }
}
