//! A voter never endorses two nodes of which one leaves out the other. Standing rests on that.

use std::collections::BTreeMap;

use cluster_types::Instant;

use super::Process;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Endorsement {
    pub(super) era: u64,
    /// The endorsed node's own bit in the roster.
    pub(super) bit: u16,
    pub(super) leaves_out: u16,
    pub(super) until: Instant,
}

impl Endorsement {
    const fn excludes(&self, other: &Self) -> bool {
        self.era != other.era
            || self.bit == other.bit
            || self.leaves_out & other.bit != 0
            || other.leaves_out & self.bit != 0
    }
}

/// At most one for each voter.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Endorsements(BTreeMap<Process, Endorsement>);

impl Endorsements {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn next_deadline(&self) -> Instant {
        self.0.values().map(|endorsed| endorsed.until).min().unwrap_or(Instant::END)
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, endorsed| endorsed.until > now);
    }

    /// The asker no longer relies on leaving out any others than these; with `None`, on nothing.
    pub(super) fn narrow(&mut self, asker: &Process, leaves_out: Option<u16>) {
        match self.0.get_mut(asker).zip(leaves_out) {
            Some((endorsed, leaves_out)) => endorsed.leaves_out &= leaves_out,
            None => drop(self.0.remove(asker)),
        }
    }

    pub(super) fn allows(&self, asker: &Process, wanted: &Endorsement) -> bool {
        self.0.iter().all(|(process, endorsed)| process == asker || !endorsed.excludes(wanted))
    }

    pub(super) fn insert(&mut self, asker: &Process, endorsement: Endorsement) {
        self.0.insert(asker.clone(), endorsement);
    }
}
