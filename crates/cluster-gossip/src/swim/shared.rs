//! The lowest layer: the state that several of the others need, with the one random stream and the one outbox.

pub(super) mod assessment;
mod contexts;
pub(super) mod lists;
pub(super) mod outbox;
pub(super) mod own;
mod queries;
pub(super) mod timers;

use std::sync::Arc;

use cluster_failure::LocalHealth;
use cluster_types::{Claim, Instant, Metadata, Rng, Seed};

use super::known::clocks::WallClock;
use super::known::exits::Exits;
use super::known::first_view::FirstView;
use super::known::isolation::Isolation;
use super::known::leave::Leave;
use super::known::links::Links;
use super::known::surge::Surge;
use super::known::tombstones::Tombstones;
use super::known::unproven::UnprovenMembers;
use super::known::view::View;
use super::output::SwimStats;
use super::standing::quorum::QuorumTracker;
use crate::config::SwimConfig;
use crate::plan::ProbePlan;
use crate::seal::{NoSeal, Proof, Seal};
use outbox::Outbox;
use timers::Timers;

/// What every layer may read and change.
#[derive(Debug)]
pub(super) struct Shared {
    // This node.
    pub(super) config: SwimConfig,
    pub(super) own: Claim,
    /// This node's signature of its own claim.
    pub(super) own_proof: Option<Proof>,
    pub(super) own_metadata: Metadata,
    /// Signs for this node and checks the signatures of others.
    pub(super) seal: Arc<dyn Seal>,
    /// Whether the application says that it is healthy. Acknowledgements carry it.
    pub(super) app_healthy: bool,
    pub(super) wall_clock: WallClock,
    pub(super) leaving: Option<Leave>,

    // What it knows of the others.
    pub(super) view: View,
    pub(super) first_view: FirstView,
    pub(super) tombstones: Tombstones,
    pub(super) unproven: UnprovenMembers,
    pub(super) surge: Surge,
    /// Whether another node has joined through this one.
    pub(super) has_admitted: bool,

    // Failure detection.
    pub(super) plan: Box<dyn ProbePlan>,
    pub(super) health: LocalHealth,
    pub(super) exits: Exits,
    pub(super) isolation: Isolation,
    pub(super) quorum: QuorumTracker,

    // Input and output.
    pub(super) links: Links,
    pub(super) timers: Timers,
    pub(super) outbox: Outbox,
    pub(super) draws: Rng,
    pub(super) stats: SwimStats,
}

impl Shared {
    pub(super) fn new(
        config: SwimConfig,
        plan: Box<dyn ProbePlan>,
        own: Claim,
        own_metadata: Metadata,
        origin_unix_ms: u64,
        seed: Seed,
        now: Instant,
    ) -> Self {
        let mut draws = seed.derive("swim", 0).stream();
        let timers = Timers::new(now, &config, &mut draws);
        let isolation = Isolation::new(now, config.budget);
        Self {
            config,
            own,
            own_proof: None,
            own_metadata,
            seal: Arc::new(NoSeal),
            app_healthy: true,
            wall_clock: WallClock::new(origin_unix_ms),
            leaving: None,
            view: View::new(seed.derive("view", 0)),
            first_view: FirstView::default(),
            tombstones: Tombstones::default(),
            unproven: UnprovenMembers::default(),
            surge: Surge::default(),
            has_admitted: false,
            plan,
            health: LocalHealth::default(),
            exits: Exits::default(),
            isolation,
            quorum: QuorumTracker::default(),
            links: Links::default(),
            timers,
            outbox: Outbox::default(),
            draws,
            stats: SwimStats::default(),
        }
    }
}
