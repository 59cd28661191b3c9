//! The layer that decides what is believed from whom, and refutes what is said of this node. `belief` decides; `ledger`
//! and `parked` remember; `vetting` acts. It merges nothing: it returns what is believed to its caller.

mod belief;
mod ledger;
mod origins;
pub(super) mod parked;
mod refutation;
mod rivals;
mod vetting;

use std::collections::BTreeMap;

use cluster_types::{Instant, NodeId};

use super::dissemination::{Gossip, GossipState};
use super::shared::Shared;
use crate::config::SwimConfig;
use ledger::Ledger;
use parked::Parked;
use rivals::Rivals;

/// Checks the statements of peers.
#[derive(Debug)]
pub(super) struct Trust<'a> {
    pub(super) shared: &'a mut Shared,
    pub(super) state: &'a mut TrustState,
    pub(super) gossip: &'a mut GossipState,
}

impl Trust<'_> {
    const fn gossip(&mut self) -> Gossip<'_> {
        Gossip { shared: self.shared, state: self.gossip }
    }
}

/// What is not believed, or not yet.
#[derive(Debug)]
pub(super) struct TrustState {
    ledger: Ledger,
    parked: Parked,
    rivals: Rivals,
}

impl TrustState {
    pub(super) fn new(config: &SwimConfig) -> Self {
        Self { ledger: Ledger::new(config.budget.total()), parked: Parked::default(), rivals: Rivals::default() }
    }

    /// Whether this node has given its name up to another process.
    pub(super) const fn has_lost_name(&self) -> bool {
        self.rivals.is_lost()
    }

    /// Whether a member's announcement of its restart waits for a certificate.
    pub(super) fn has_parked_away_member(&self) -> bool {
        self.parked.has_away_member()
    }

    /// The members that are ignored, and until when.
    pub(super) const fn muted(&self) -> &BTreeMap<NodeId, Instant> {
        self.ledger.muted()
    }

    pub(super) fn violations(&self, peer: &NodeId) -> u64 {
        self.ledger.violations(peer)
    }
}
