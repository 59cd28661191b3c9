//! Clusters with nodes of several versions: the facts that each node announces, and whether it speaks as a later
//! version would.

use std::collections::{BTreeMap, BTreeSet};

use cluster_gossip::internal::seal::PROOFS;
use cluster_manager::internal::engine::LEASES;
use cluster_types::{Facts, Features};

use super::EngineWorld;
use crate::later;

/// The versions of the nodes. By default, a node is of the current version and knows no feature of an application.
#[derive(Debug, Default)]
pub(super) struct Versions {
    facts: BTreeMap<usize, Facts>,
    later: BTreeSet<usize>,
}

impl Versions {
    pub(super) fn facts_of(&self, node: usize) -> Facts {
        self.facts.get(&node).cloned().unwrap_or_else(|| Facts::NONE.with_feature(PROOFS).with_feature(LEASES))
    }

    pub(super) fn is_later(&self, node: usize) -> bool {
        self.later.contains(&node)
    }

    /// Converts an outgoing datagram to the node's version. A later version sends an additional one of an unknown kind.
    pub(super) fn datagrams(&self, from: usize, bytes: Vec<u8>) -> Vec<Vec<u8>> {
        if self.is_later(from) { vec![later::datagram(&bytes), later::unknown_datagram()] } else { vec![bytes] }
    }

    /// Converts the body of a request or an answer to the node's version.
    pub(super) fn body(&self, from: usize, kind: u16, body: Vec<u8>) -> Vec<u8> {
        if self.is_later(from) { later::body(kind, &body) } else { body }
    }
}

impl EngineWorld {
    /// Sets the features that node `i` knows from its next start on. Without [`PROOFS`], it signs no broadcasts, and
    /// demands no proof of broadcasts or members.
    pub fn set_features(&mut self, i: usize, features: Features) {
        self.versions.later.remove(&i);
        self.versions.facts.insert(i, Facts::of(features));
    }

    /// Makes node `i` a later version from its next start on: everything it sends has one more field, it also sends
    /// messages of an unknown kind, and it announces facts that only its own version understands.
    pub fn set_later(&mut self, i: usize) {
        self.versions.later.insert(i);
        self.versions.facts.insert(i, later::facts());
    }
}
