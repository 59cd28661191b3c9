//! Where the loop has been told that other nodes are, beyond its view: seeds, and members from the state file.

use std::net::SocketAddr;
use std::sync::Arc;

use cluster_pool::hello::HelloError;
use cluster_pool::link::Link;
use cluster_pool::pool::DialError;
use cluster_types::{JoinFailure, NodeId};

use crate::engine::Engine;
use crate::joining::join::{JoinSeed, SeedFailure, Watched};
use crate::state::absentees::Absentees;

/// Both are shared with the task that looks at them again.
#[derive(Debug, Default, Clone)]
pub(crate) struct Whereabouts {
    pub(crate) seeds: Arc<Watched>,
    pub(crate) absentees: Arc<Absentees>,
}

impl Whereabouts {
    /// A seed was dialled. If a node answered that has another address, more nodes may be behind this one.
    pub(super) fn note_dialled(&self, addr: SocketAddr, outcome: &Result<Link, Arc<DialError>>) {
        let is_translated = match outcome {
            Ok(link) => link.remote().addr != addr && link.remote().facts.also_at() != Some(addr),
            Err(error) => matches!(**error, DialError::Hello(HelloError::Myself)),
        };
        if is_translated
            || outcome.as_ref().is_err_and(|error| SeedFailure::from(&**error).failure != JoinFailure::Busy)
        {
            self.seeds.release(addr);
        }
        if outcome.is_ok() {
            self.seeds.note_answer(addr);
        }
        self.seeds.add(is_translated.then_some(JoinSeed::Addr(addr)));
    }

    /// Takes a member out of the state file, and stops waiting for it unless it is a seed. Returns whether it was known
    /// from that file only.
    pub(super) fn forget(&self, node: &NodeId, engine: &mut Engine) -> bool {
        let Some(member) = self.absentees.forget(node) else { return false };
        let places: Vec<JoinSeed> =
            member.places().map(JoinSeed::Addr).filter(|seed| !self.seeds.contains(seed)).collect();
        engine.stop_awaiting(node, &places);
        true
    }
}
