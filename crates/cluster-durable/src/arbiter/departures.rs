//! Decides without I/O when membership should forget a failed replica, whose generated name will never return.
//!
//! Only a *row*, a process's entry in the store's membership table, tells a replica from a member with a lasting name.
//! A rollout may replace all who saw a row go, so they list its *life*, the id of its process, for those who come later.

use std::collections::{BTreeMap, BTreeSet};

use cluster_manager::types::State;
use cluster_manager::{MemberInfo, NodeId};
use tokio::time::Instant;

use super::registration::Registration;
use super::timing::Timing;

/// A failed member is forgotten this many failure timeouts after this node has learnt that its row has gone.
const BUDGETS_TO_FORGET: u32 = 10;

pub(super) struct Departures {
    timing: Timing,
    /// When this node learnt of each departure, by the life of the process.
    known_since: BTreeMap<u64, Instant>,
}

impl Departures {
    pub(super) const fn new(timing: Timing) -> Self {
        Self { timing, known_since: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, now: Instant, life: u64) {
        self.known_since.entry(life).or_insert(now);
    }

    /// Takes the departures from the other rows, lists its own in this node's, and returns the members to forget now.
    pub(super) fn update(
        &mut self,
        now: Instant,
        Registration { peers, description, .. }: &mut Registration,
        members: impl FnOnce() -> Vec<MemberInfo>,
    ) -> Vec<NodeId> {
        peers.running().flat_map(|peer| &peer.description.departed).for_each(|life| self.add(now, *life));
        description.departed.clear();
        if self.known_since.is_empty() {
            return Vec::new();
        }
        let with_row = BTreeSet::from_iter(peers.running().map(|peer| peer.description.life));
        self.known_since.retain(|life, _| !with_row.contains(life));
        let last_arrival = peers.running().map(|peer| peer.first_seen).max();
        let is_due = |since: Instant| now - since >= BUDGETS_TO_FORGET * self.timing.budget;
        let mut due = Vec::new();
        for member in members().into_iter().filter(|member| member.state == State::Failed) {
            let Some(&since) = self.known_since.get(&member.life.get()) else { continue };
            if is_due(since) {
                due.push(member.node);
            } else if last_arrival > Some(since) {
                // Each change of a row makes all nodes read all rows, so it waits until one of them needs it.
                description.departed.insert(member.life.get());
            }
        }
        self.known_since.retain(|_, since| !is_due(*since));
        due
    }
}
