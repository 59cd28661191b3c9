//! Processes that have just arrived do not count towards a majority until a majority of the members before them has
//! answered. Otherwise the smaller side of a partition could outgrow the larger one.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_types::{Instant, NodeId};

/// Whether a node counts another one towards its majority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Welcome {
    /// It does.
    Counted,
    /// Not yet.
    Pending,
    /// It misses members and has no majority without them, so it may be on the smaller side of a partition.
    Refused,
}

/// The newcomers, and when each was met.
#[derive(Debug, Default)]
pub(crate) struct Newcomers {
    met: BTreeMap<NodeId, Instant>,
    /// Whether there are members before them. A node that is alone counts whoever it meets.
    has_former: bool,
}

/// What is known of the members that were there before the newcomers.
#[derive(Debug)]
pub(crate) struct EarlierMembers {
    /// The other live ones.
    pub(crate) live: usize,
    pub(crate) suspected: usize,
    pub(crate) missing: usize,
    /// When the last question was sent that each has answered; `None` in a cluster that is too large to ask all.
    pub(crate) answered: Option<Vec<Instant>>,
}

impl EarlierMembers {
    /// When a majority of them is last known to have been there. Any that fall silent are suspected within `noticed`.
    pub(crate) fn majority_at(self, now: Instant, noticed: Duration) -> Option<Instant> {
        let needed = (self.live + self.missing).div_ceil(2);
        match self.answered {
            _ if needed == 0 => Some(now),
            Some(mut answered) => {
                answered.sort_unstable_by(|a, b| b.cmp(a));
                answered.get(needed - 1).copied()
            }
            None => (self.live.saturating_sub(self.suspected) >= needed).then(|| now - noticed),
        }
    }
}

impl Newcomers {
    pub(crate) fn len(&self) -> usize {
        self.met.len()
    }

    pub(crate) fn contains(&self, node: &NodeId) -> bool {
        self.met.contains_key(node)
    }

    pub(crate) fn insert(&mut self, now: Instant, node: &NodeId) {
        if self.has_former {
            self.met.insert(node.clone(), now);
        }
    }

    pub(crate) const fn set_has_former(&mut self, has_former: bool) {
        self.has_former = has_former;
    }

    pub(crate) fn remove(&mut self, node: &NodeId) {
        self.met.remove(node);
    }

    /// Those that were met by this time count from now on.
    pub(crate) fn accept_until(&mut self, at: Instant) {
        self.met.retain(|_, met| *met > at);
    }
}
