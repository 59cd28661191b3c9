//! A snapshot of which processes this node reaches directly.
//!
//! A path works if membership has the process as alive, unless a probe of this node's own has failed, or the process is
//! too old for a link. Processes are told apart by their *life*, the id of one run, because a name can
//! be used again.

use std::collections::BTreeMap;

use cluster_manager::internal::ClusterInternals;
use cluster_manager::types::State;
use cluster_manager::{Cluster, NodeId};

use super::description::Description;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Path {
    Works,
    Broken,
    /// The process is not in this node's list of members.
    Unknown,
}

/// A path that breaks this often while it is under suspicion is *flapping*.
const BREAKS_TO_FLAP: u32 = 3;

/// After a failed probe, the next is good only if this many requests in a row are answered. A single one may be luck.
const ANSWERS_AFTER_FAILURE: usize = 4;

/// This many good probes in a row clear a path that has been broken. They take two failure timeouts.
const PROBES_TO_CLEAR: u32 = 24;

/// What the probes have shown of the direct path to a member. A path that loses most packets passes some probes, so
/// one that is flapping counts as broken until it is cleared.
pub(super) struct Suspicion {
    pub(super) life: u64,
    /// How many runs of failed probes there have been.
    breaks: u32,
    /// The good probes since the last failure.
    successes: u32,
    has_just_failed: bool,
}

impl Suspicion {
    pub(super) const fn new(life: u64) -> Self {
        Self { life, breaks: 0, successes: 0, has_just_failed: false }
    }

    /// How many answers make the next probe a good one.
    pub(super) const fn answers_needed(&self) -> usize {
        if self.has_just_failed { ANSWERS_AFTER_FAILURE } else { 1 }
    }

    pub(super) fn handle_probe(&mut self, was_reached: bool) {
        self.breaks += u32::from(!was_reached && !self.has_just_failed);
        self.successes = if was_reached { self.successes + 1 } else { 0 };
        self.has_just_failed = !was_reached;
    }

    /// The member's heartbeats have stopped too, so its silence says nothing of the path.
    pub(super) const fn handle_pause(&mut self) {
        self.breaks = 0;
    }

    pub(super) const fn is_cleared(&self) -> bool {
        self.successes >= if self.breaks == 0 { 1 } else { PROBES_TO_CLEAR }
    }

    const fn is_flapping(&self) -> bool {
        self.breaks >= BREAKS_TO_FLAP
    }

    const fn is_broken(&self) -> bool {
        self.has_just_failed || self.is_flapping()
    }
}

/// The paths at one moment, by the lives of the members.
pub(super) struct Paths(BTreeMap<u64, Path>);

impl Paths {
    pub(super) fn now(cluster: &Cluster, suspects: &BTreeMap<NodeId, Suspicion>) -> Self {
        // A node of 0.9.0 answers for an older one in indirect probes, so membership may never suspect that one.
        let too_old = cluster.too_old_nodes();
        let path = |member: cluster_manager::MemberInfo| {
            let suspicion = suspects.get(&member.node).filter(|it| it.life == member.life.get());
            let is_broken = suspicion.is_some_and(Suspicion::is_broken) || too_old.contains(&member.node);
            let works = member.state == State::Alive && !is_broken;
            (member.life.get(), if works { Path::Works } else { Path::Broken })
        };
        Self(cluster.members().into_iter().map(path).collect())
    }

    pub(super) fn to(&self, process: &Description) -> Path {
        self.0.get(&process.life).copied().unwrap_or(Path::Unknown)
    }
}
