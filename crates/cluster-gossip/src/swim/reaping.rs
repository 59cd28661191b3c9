//! Members that are gone: how long they are remembered, what remains of them, and merges after a partition.
//!
//! A member that failed or left stays in the view for a while, so that its return is recognised and its end can be
//! explained. Then it is *reaped*: the view forgets it, and a tombstone keeps just enough to recognise outdated news of
//! it from nodes that were away.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_types::{Blame, Blamed, Claim, EventKind, Instant, NodeId, State};

use super::view::MemberRecord;
use super::{Output, Swim};
use crate::wire::{Entry, Update};

/// How many tombstones are kept: three times what a view holds. The oldest are dropped first.
const TOMBSTONES_MAX: usize = 65_536;

/// How long a tombstone is kept: longer than a node can be away and still be believed.
const TOMBSTONE_KEPT: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// How long a member that left is remembered at most. No node waits for it, and where names change with every
/// deployment, three days of them would fill the view.
const LEFT_KEPT: Duration = Duration::from_secs(60 * 60);

/// The `gone_for` of members that were forgotten: longer than any node remembers a member.
const FORGOTTEN: Duration = Duration::from_secs(u32::MAX as u64);

/// Failed members that return within this time of each other belong to the same merge.
const MERGE_WINDOW: Duration = Duration::from_secs(1);

/// Why a member cannot be forgotten before its time.
///
/// ```
/// use cluster_gossip::swim::Prejoined;
/// use cluster_gossip::{ForgetError, SwimConfig};
/// use cluster_types::{Claim, Incarnation, Instant, Life, Seed, State};
///
/// let (boot_ms, now) = (1_795_000_000_000, Instant::ORIGIN);
/// let alive = |name: &str, port| {
///     let addr = std::net::SocketAddr::from(([10, 0, 0, 1], port));
///     Claim::alive(name.parse().expect("a name"), Life::new(boot_ms, 1), Incarnation::from_unix_ms(boot_ms), addr)
/// };
/// let claims = [alive("a", 1), alive("b", 2), Claim { state: State::Left, ..alive("c", 3) }];
/// let all = Prejoined::new(SwimConfig::lan(), &"demo".parse()?, &claims, Seed::new(1), now);
/// let mut swim = all.core_of(claims[0].clone(), boot_ms, Seed::new(1), now);
///
/// // b takes part. c has left, and can be forgotten once.
/// let [_, b, c] = claims.map(|claim| claim.node);
/// assert!(matches!(swim.forget(now, &b), Err(ForgetError::StillThere { state: State::Alive, .. })));
/// assert_eq!(swim.forget(now, &c), Ok(()));
/// assert!(matches!(swim.forget(now, &c), Err(ForgetError::Unknown { .. })));
/// # Ok::<(), cluster_types::IdError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ForgetError {
    /// The node never joined, or was forgotten already.
    #[error("{node} is not known here: it never joined, or is forgotten already")]
    Unknown {
        /// Its name.
        node: NodeId,
    },
    /// The node takes part, or is expected back.
    #[error("{node} is {state}: only members that have failed or left can be forgotten")]
    StillThere {
        /// Its name.
        node: NodeId,
        /// Its state.
        state: State,
    },
}

impl Blamed for ForgetError {
    fn blame(&self) -> Blame {
        Blame::CallerMisused
    }
}

/// The tombstones: the last claim about each member that was reaped.
#[derive(Debug, Default)]
pub(super) struct Tombstones {
    last_claims: BTreeMap<NodeId, (Claim, Instant)>,
    by_age: BTreeSet<(Instant, NodeId)>,
    /// The members that had never confirmed the incarnation of their last claim: a liar may have raised it.
    unconfirmed: BTreeSet<NodeId>,
    /// How many were dropped early to make room.
    over_limit: u64,
}

impl Tombstones {
    pub(super) fn get(&self, node: &NodeId) -> Option<&Claim> {
        self.last_claims.get(node).map(|(claim, _)| claim)
    }

    pub(super) fn unconfirmed(&self, node: &NodeId) -> Option<&Claim> {
        self.get(node).filter(|_| self.unconfirmed.contains(node))
    }

    pub(super) fn remove(&mut self, node: &NodeId) {
        self.unconfirmed.remove(node);
        if let Some((_, reaped)) = self.last_claims.remove(node) {
            self.by_age.remove(&(reaped, node.clone()));
        }
    }

    fn insert(&mut self, now: Instant, claim: Claim) {
        self.remove(&claim.node);
        self.by_age.insert((now, claim.node.clone()));
        self.last_claims.insert(claim.node.clone(), (claim, now));
        while let Some(oldest) = self.oldest() {
            let (over, crowded) = (now.since(oldest) > TOMBSTONE_KEPT, self.by_age.len() > TOMBSTONES_MAX);
            if !over && !crowded {
                return;
            }
            self.over_limit += u64::from(!over);
            if let Some((_, node)) = self.by_age.pop_first() {
                self.remove(&node);
            }
        }
    }

    pub(super) const fn over_limit(&self) -> u64 {
        self.over_limit
    }

    fn oldest(&self) -> Option<Instant> {
        self.by_age.first().map(|(reaped, _)| *reaped)
    }
}

/// Failed members that have just come back.
#[derive(Debug, Clone, Copy)]
pub(super) struct Merge {
    members: usize,
    until: Instant,
}

impl Swim {
    /// Forgets members that have been gone for long enough.
    pub(super) fn reap(&mut self, now: Instant) {
        let is_due = |node: &&NodeId| self.reap_at(node).is_some_and(|at| now >= at);
        let due: Vec<NodeId> = self.view.gone().keys().filter(is_due).cloned().collect();
        due.into_iter().for_each(|node| self.reap_member(now, node));
    }

    /// How long a member that is gone in this way is remembered.
    pub(super) fn retention(&self, state: State) -> Duration {
        if state == State::Left { self.config.reap_after.min(LEFT_KEPT) } else { self.config.reap_after }
    }

    /// When a member is forgotten, if it is gone.
    pub(super) fn reap_at(&self, node: &NodeId) -> Option<Instant> {
        let earlier = self.config.reap_after - self.retention(self.view.get(node)?.state());
        Some(*self.view.gone().get(node)? - earlier)
    }

    /// Makes room in a full view by forgetting the member that left first or, if none has left, the one that failed
    /// first: a failed one may only be behind a partition. Returns whether there was one.
    pub(super) fn reap_oldest(&mut self, now: Instant) -> bool {
        let dead = self.view.gone().iter().filter(|(node, _)| !self.expected.contains_key(*node));
        let has_failed = |node| self.view.claim(node).is_some_and(|claim| claim.state == State::Failed);
        let Some(oldest) = dead.min_by_key(|(node, at)| (has_failed(*node), **at)).map(|(node, _)| node.clone()) else {
            return false;
        };
        self.reap_member(now, oldest);
        true
    }

    /// Forgets a member and keeps its last claim as a tombstone.
    fn reap_member(&mut self, now: Instant, node: NodeId) {
        self.queue.remove(&crate::broadcast::News::Claim(node.clone()));
        let is_unconfirmed = self.view.get(&node).is_some_and(MemberRecord::is_unconfirmed);
        if let Some(member) = self.view.remove(&node) {
            self.tombstones.insert(now, member.claim.clone());
            self.tombstones.unconfirmed.extend(is_unconfirmed.then(|| node.clone()));
            self.user_broadcasts.forget(&node);
            self.strangers.forget(&node);
            self.solitude.release(&node);
            self.emit(Output::Forget { node });
        }
    }

    /// Forgets a member before its time, because it will not return. The other nodes learn of this when views are
    /// compared, and forget it as well, unless they have newer information. A new process with the same name can join.
    ///
    /// # Errors
    /// Fails if the member is not known here, or has neither failed nor left.
    pub fn forget(&mut self, now: Instant, node: &NodeId) -> Result<(), ForgetError> {
        let state = if *node == self.own.node { Some(self.own.state) } else { self.view.claim(node).map(|c| c.state) };
        match state {
            // It was reaped, but still counted against this node's majority.
            None if self.reputation.forget(node) => Ok(()),
            None => Err(ForgetError::Unknown { node: node.clone() }),
            Some(state) if state.keeps_its_place() => Err(ForgetError::StillThere { node: node.clone(), state }),
            Some(_) => {
                self.reputation.forget(node);
                self.reap_member(now, node.clone());
                self.sync_soon(now);
                Ok(())
            }
        }
    }

    /// Other nodes have forgotten a member. This node follows, unless it knows something newer.
    pub(super) fn forget_with_others(&mut self, now: Instant, incoming: &Claim) {
        let is_gone = |held: &&Claim| !held.state.keeps_its_place() && !held.supersedes(incoming);
        if self.view.claim(&incoming.node).is_some_and(|held| is_gone(&held)) {
            self.reap_member(now, incoming.node.clone());
            self.sync_soon(now);
        }
    }

    /// For those of the given claims whose members were forgotten here: entries that say so to a node that still
    /// remembers them. They repeat that node's own claims, so they are not news to it and need no proof.
    pub(super) fn forgotten_of<'a>(&self, theirs: impl Iterator<Item = &'a Claim>) -> Vec<Entry> {
        let old = theirs.filter(|claim| !claim.state.keeps_its_place());
        let buried = old.filter(|claim| self.tombstones.get(&claim.node).is_some_and(|last| !claim.supersedes(last)));
        let to_entry =
            |claim: &Claim| Entry { update: Update::unproven(claim.clone()), metadata: None, gone_for: FORGOTTEN };
        buried.map(to_entry).collect()
    }

    /// A member that was declared failed is back in the same life, so the network was at fault.
    pub(super) fn note_merge(&mut self, now: Instant) {
        let members = self.merge.map_or(0, |merge| merge.members) + 1;
        self.merge = Some(Merge { members, until: now + MERGE_WINDOW });
    }

    pub(super) fn merge_at(&self) -> Option<Instant> {
        self.merge.map(|merge| merge.until)
    }

    pub(super) fn report_merge(&mut self, now: Instant) {
        if let Some(Merge { members, .. }) = self.merge.filter(|merge| now >= merge.until) {
            self.merge = None;
            self.emit(Output::Event(EventKind::Merged { members }));
        }
    }

    /// The failed members that this node would observe if they were alive. A few nodes try to reconnect to each of
    /// them, not all nodes.
    #[must_use]
    pub fn lost_members(&self) -> Vec<(NodeId, std::net::SocketAddr)> {
        let failed = self.view.gone().keys().filter_map(|node| self.view.claim(node));
        let failed = failed.filter(|claim| claim.state == State::Failed);
        let mine = failed.filter(|claim| self.plan.observers_of(&claim.node).contains(&self.own.node));
        mine.map(|claim| (claim.node.clone(), claim.addr)).collect()
    }

    /// What is known about a member, to correct a node that sent outdated news of it.
    pub(super) fn last_known(&self, node: &NodeId) -> Option<Update> {
        if *node == self.own.node {
            return Some(self.own_update());
        }
        self.update_of(node).or_else(|| self.tombstones.get(node).cloned().map(Update::unproven))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{Incarnation, Life};

    fn claim(i: usize) -> Claim {
        let addr = "10.0.0.1:1".parse().unwrap();
        let alive = Claim::alive(format!("n{i}").parse().unwrap(), Life::new(1, 1), Incarnation::from_raw(7), addr);
        Claim { state: State::Failed, ..alive }
    }

    fn at(hours: u64) -> Instant {
        Instant::after_origin(Duration::from_secs(hours * 3_600))
    }

    #[test]
    fn tombstones_are_kept_for_seven_days_and_only_so_many() {
        let mut tombstones = Tombstones::default();
        tombstones.insert(at(0), claim(0));
        tombstones.insert(at(7 * 24), claim(1));
        assert!(tombstones.get(&claim(0).node).is_some());
        tombstones.insert(at(7 * 24 + 1), claim(2));
        assert!(tombstones.get(&claim(0).node).is_none() && tombstones.get(&claim(1).node).is_some());
        for i in 3..=TOMBSTONES_MAX {
            tombstones.insert(at(200), claim(i));
        }
        assert!(tombstones.get(&claim(1).node).is_some());
        assert_eq!((tombstones.last_claims.len(), tombstones.over_limit()), (TOMBSTONES_MAX, 0), "age is no limit");
        tombstones.insert(at(200), claim(TOMBSTONES_MAX + 1));
        assert!(tombstones.get(&claim(1).node).is_none(), "the oldest went");
        assert_eq!(tombstones.over_limit(), 1, "and is counted");
        tombstones.remove(&claim(2).node);
        assert_eq!((tombstones.last_claims.len(), tombstones.by_age.len()), (TOMBSTONES_MAX - 1, TOMBSTONES_MAX - 1));
    }
}
