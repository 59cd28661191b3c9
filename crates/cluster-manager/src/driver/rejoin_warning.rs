//! Notices a node that is alone only because its program never asks it to join: its state file names members, and
//! nothing looks for them.

use std::time::Duration;

use cluster_types::Instant;

use crate::engine::Engine;
use crate::report::health::NOT_REJOINING;
use crate::state::absentees::Absentees;

/// How long the program has to call `join`, and the members have to dial a node that they hold failed, which takes 5 s.
const WARN_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct RejoinWarning {
    /// Never for a node with a list of seeds or a discovery, which keeps looking for its cluster.
    due: Instant,
    is_logged: bool,
}

impl RejoinWarning {
    pub(crate) fn new(started: Instant, joins_by_itself: bool) -> Self {
        Self { due: if joins_by_itself { Instant::END } else { started + WARN_AFTER }, is_logged: false }
    }

    pub(super) fn applies(&self, now: Instant, engine: &Engine, absentees: &Absentees) -> bool {
        now >= self.due && engine.has_nowhere_to_join() && !absentees.places().is_empty()
    }

    /// Logs the warning the first time that it applies.
    pub(super) fn follow(&mut self, now: Instant, engine: &Engine, absentees: &Absentees) {
        if !self.is_logged && self.applies(now, engine, absentees) {
            self.is_logged = true;
            tracing::warn!("{NOT_REJOINING}");
        }
    }
}
