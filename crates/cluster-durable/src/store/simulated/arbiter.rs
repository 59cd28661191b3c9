//! Applies a node's [`Heartbeat`] to the simulated store, which keeps a row for each node and an owner for each shard.
//!
//! The steps follow the order of the heartbeat's fields, whose documentation is the specification. The real stores must
//! do the same, which `conformance/arbitration.rs` checks.
//!
//! The *arbiter* decides which node owns each shard: either the store, or the cluster's voters. A node's *beat* counts
//! its heartbeats, and its shards are free once its row is deleted. The *revision* rises when a row is deleted or gets
//! a body, and a row's `since` is the revision of its creation.

use std::collections::BTreeMap;

use super::GroupRows;
use crate::store::{Arbiter, Claim, Heartbeat, NodeRow, Ruling};

#[derive(Debug, Clone, Default)]
pub(super) struct Nodes {
    /// The beat and the row of each node, by its id.
    rows: BTreeMap<u64, (u64, NodeRow)>,
    revision: u64,
    /// This counter and `rows_read` only let tests measure the load.
    pub(super) heartbeats: u64,
    pub(super) rows_read: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Owner {
    node: Option<u64>,
    pub(super) token: u64,
}

/// Makes the store the group's arbiter, with all shards free, unless it is that already.
pub(super) fn adopt(group: &mut GroupRows) {
    if group.owners.is_empty() {
        group.owners = group.heads.iter().map(|head| Owner { node: None, token: head.token }).collect();
    }
}

fn owner(groups: &mut [GroupRows], group: u32, shard: u32) -> Option<&mut Owner> {
    groups.get_mut(group as usize)?.owners.get_mut(shard as usize)
}

/// A group has entries for its owners once the store has adopted it. Without them, a token must have come from voters.
fn arbiter_of(group: &GroupRows) -> Option<Arbiter> {
    let was_served = group.heads.iter().any(|head| head.token > 0);
    if group.owners.is_empty() { was_served.then_some(Arbiter::Voters) } else { Some(Arbiter::Store) }
}

impl Nodes {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// The id of the row that holds a shard.
    pub(super) fn holder(&self, owner: Owner) -> Option<u64> {
        owner.node.filter(|id| self.rows.contains_key(id))
    }

    pub(super) fn arbitrate(&mut self, groups: &mut [GroupRows], heartbeat: &Heartbeat, clock_us: u64) -> Ruling {
        let Heartbeat { id, beat, .. } = *heartbeat;
        self.heartbeats += 1;
        if heartbeat.is_new {
            self.rows.entry(id).or_default();
        }
        let previous = self.rows.get(&id).map(|(beat, _)| *beat);
        let Some((own_beat, own)) = self.rows.get_mut(&id).filter(|(stored, _)| *stored < beat) else {
            return Ruling { previous, ..Ruling::default() };
        };
        let next_revision = clock_us.max(self.revision + 1);
        *own_beat = beat;
        if let Some(body) = &heartbeat.body {
            *own = NodeRow { since: if own.since == 0 { next_revision } else { own.since }, body: body.clone() };
            self.revision = next_revision;
        }
        for (group, shard) in &heartbeat.released {
            owner(groups, group.id, *shard).and_then(|owner| owner.node.take_if(|node| *node == id));
        }
        heartbeat.adopted.iter().for_each(|group| groups.get_mut(group.id as usize).into_iter().for_each(adopt));
        for (id, last) in &heartbeat.evicted {
            if self.rows.get(id).is_some_and(|(beat, _)| beat <= last) {
                self.rows.remove(id);
                self.revision = next_revision;
            }
        }
        let floor = heartbeat.token_floor.max(clock_us);
        let tokens = heartbeat.claimed.iter().map(|claim| self.claim(groups, id, claim, floor)).collect();
        let arbiters = heartbeat.asked.iter().map(|group| arbiter_of(groups.get(group.id as usize)?)).collect();
        let rows = (heartbeat.revision != Some(self.revision))
            .then(|| BTreeMap::from_iter(self.rows.iter().map(|(id, (_, row))| (*id, row.clone()))));
        let read = rows.as_ref().map_or_else(|| heartbeat.watched.clone(), |rows| rows.keys().copied().collect());
        let beats = BTreeMap::from_iter(read.into_iter().filter_map(|id| Some((id, self.rows.get(&id)?.0))));
        self.rows_read += (beats.len() + heartbeat.claimed.len() + heartbeat.asked.len()) as u64;
        Ruling { previous, tokens, arbiters, revision: self.revision, rows, beats }
    }

    /// Gives node `id` the shard, and returns its new fencing token. Refuses if another node with a row holds the
    /// shard, unless `claim.after` is that node's token, which shows a hand-over.
    fn claim(&self, groups: &mut [GroupRows], id: u64, claim: &Claim, floor: u64) -> Option<u64> {
        let head = *groups.get(claim.group.id as usize)?.heads.get(claim.shard as usize)?;
        let owner = owner(groups, claim.group.id, claim.shard)?;
        let is_held = owner.node.is_some_and(|node| node != id && self.rows.contains_key(&node));
        if is_held && claim.after != Some(owner.token) {
            return None;
        }
        *owner = Owner { node: Some(id), token: floor.max(owner.token).max(head.token) + 1 };
        Some(owner.token)
    }
}
