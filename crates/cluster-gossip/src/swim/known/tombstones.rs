//! What remains of members that were reaped: just enough to recognise outdated news of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_types::{Claim, Instant, NodeId};

/// How many tombstones are kept: three times what a view holds. The oldest are dropped first.
const TOMBSTONES_MAX: usize = 65_536;

/// How long a tombstone is kept: longer than a node can be away and still be believed.
const TOMBSTONE_KEPT: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// The tombstones: the last claim about each member that was reaped.
#[derive(Debug, Default)]
pub(crate) struct Tombstones {
    last_claims: BTreeMap<NodeId, (Claim, Instant)>,
    by_age: BTreeSet<(Instant, NodeId)>,
    /// The members that had never confirmed the incarnation of their last claim: a liar may have raised it.
    unconfirmed: BTreeSet<NodeId>,
    /// How many were dropped early to make room.
    over_limit: u64,
}

impl Tombstones {
    pub(crate) fn get(&self, node: &NodeId) -> Option<&Claim> {
        self.last_claims.get(node).map(|(claim, _)| claim)
    }

    pub(crate) fn unconfirmed(&self, node: &NodeId) -> Option<&Claim> {
        self.get(node).filter(|_| self.unconfirmed.contains(node))
    }

    pub(crate) fn remove(&mut self, node: &NodeId) {
        self.unconfirmed.remove(node);
        if let Some((_, reaped)) = self.last_claims.remove(node) {
            self.by_age.remove(&(reaped, node.clone()));
        }
    }

    /// Keeps the last claim about a member that is reaped.
    pub(crate) fn add(&mut self, now: Instant, claim: Claim, is_unconfirmed: bool) {
        let node = claim.node.clone();
        self.insert(now, claim);
        self.unconfirmed.extend(is_unconfirmed.then_some(node));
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

    pub(crate) const fn over_limit(&self) -> u64 {
        self.over_limit
    }

    fn oldest(&self) -> Option<Instant> {
        self.by_age.first().map(|(reaped, _)| *reaped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{Incarnation, Life, State};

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
