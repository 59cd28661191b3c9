//! Other processes that are said to have this node's name.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use cluster_types::{Instant, Life};

/// How often one address is checked, and one such claim refuted.
const CHECKED_EVERY: Duration = Duration::from_secs(1);

/// A handful of processes may compete for one name, not a crowd.
const RIVALS_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Rivals {
    /// The addresses that were checked lately: when, and whether this node yields to the process there.
    sought: BTreeMap<SocketAddr, (Instant, bool)>,
    /// The lives that were found.
    found: BTreeSet<Life>,
    /// When the last such claim was refuted.
    refuted_at: Option<Instant>,
    lost: bool,
}

/// Whether an address is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Search {
    Begins,
    Running,
    OverLimit,
}

impl Rivals {
    /// Whether this node has lost its name.
    pub(crate) const fn is_lost(&self) -> bool {
        self.lost
    }

    pub(crate) const fn lose(&mut self) {
        self.lost = true;
    }

    pub(crate) fn seek(&mut self, now: Instant, addr: SocketAddr, yields: bool) -> Search {
        self.sought.retain(|_, (at, _)| now.since(*at) < CHECKED_EVERY);
        if let Some((_, yields_already)) = self.sought.get_mut(&addr) {
            *yields_already |= yields;
            Search::Running
        } else if self.sought.len() >= RIVALS_MAX {
            Search::OverLimit
        } else {
            self.sought.insert(addr, (now, yields));
            Search::Begins
        }
    }

    pub(crate) fn yields_to(&self, addr: SocketAddr) -> bool {
        self.sought.get(&addr).is_some_and(|(_, yields)| *yields)
    }

    /// Returns whether this life is news.
    pub(crate) fn note_found(&mut self, life: Life) -> bool {
        self.found.len() < RIVALS_MAX && self.found.insert(life)
    }

    /// An outdated record of a former run needs one refutation, and no number of them convinces a live process. Returns
    /// whether there has been none lately; if so, there is one now.
    pub(crate) fn may_refute(&mut self, now: Instant) -> bool {
        self.refuted_at.take_if(|at| now.since(*at) >= CHECKED_EVERY);
        self.refuted_at.is_none() && self.refuted_at.replace(now).is_none()
    }
}
