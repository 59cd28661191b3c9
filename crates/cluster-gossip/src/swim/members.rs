//! The layer that changes records: it adopts a claim, publishes it, fetches what it lacks, and reaps it in the end. The
//! layers above decide which claim is true. This node's own leave is here too.

pub(super) mod adopting;
mod down;
mod fetching;
mod leaving;
mod metadata;
pub(super) mod reaping;

use std::collections::BTreeMap;

use cluster_types::{Instant, NodeId};

use super::dissemination::{Gossip, GossipState};
use super::probe::{Prober, ProberState};
use super::shared::Shared;
use crate::config::SwimConfig;
use down::DownMembers;
use metadata::MetadataFetches;
use reaping::Merge;

/// Changes the records of members.
#[derive(Debug)]
pub(super) struct Members<'a> {
    pub(super) shared: &'a mut Shared,
    pub(super) state: &'a mut MembersState,
    pub(super) gossip: &'a mut GossipState,
    pub(super) prober: &'a mut ProberState,
}

impl Members<'_> {
    const fn gossip(&mut self) -> Gossip<'_> {
        Gossip { shared: self.shared, state: self.gossip }
    }

    const fn prober(&mut self) -> Prober<'_> {
        Prober { shared: self.shared, state: self.prober, gossip: self.gossip }
    }
}

/// What the records are waiting for.
#[derive(Debug)]
pub(super) struct MembersState {
    /// Members that are away for a moment, and when each is due back.
    away_until: BTreeMap<NodeId, Instant>,
    metadata_fetches: MetadataFetches,
    down_members: DownMembers,
    merge: Merge,
}

impl MembersState {
    pub(super) fn new(config: &SwimConfig) -> Self {
        Self {
            away_until: BTreeMap::new(),
            metadata_fetches: MetadataFetches::new(config.probe_timeout),
            down_members: DownMembers::default(),
            merge: Merge::default(),
        }
    }

    pub(super) fn next_deadline(&self) -> Instant {
        self.metadata_fetches.next_deadline().min(self.merge.next_deadline()).min(self.down_members.next_deadline())
    }
}
