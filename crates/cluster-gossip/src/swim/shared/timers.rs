//! The deadlines of the core that belong to no single member.

use std::time::Duration;

use cluster_types::{Instant, NodeId, Rng};

use crate::config::SwimConfig;

/// How long new evidence waits for more before the suspects are judged.
const JUDGE_SOON: Duration = Duration::from_millis(10);

/// A comparison that is due soon comes after this time, or up to twice this time.
const SYNC_SOON: Duration = Duration::from_millis(250);

/// How long a node may need to read what arrived while it was stopped.
const BACKLOG_MAX: Duration = Duration::from_millis(1_500);

#[derive(Debug)]
pub(crate) struct Timers {
    /// No verdict before this.
    pub(crate) judge_after: Instant,
    pub(crate) next_judgement: Instant,
    /// Lateness before this has been counted already.
    pub(crate) excused_until: Instant,
    pub(crate) next_upkeep: Instant,
    /// The next time at which all linked members may be probed at once.
    pub(crate) sweep_after: Instant,
    /// Before this, no subject's heartbeat can be overdue.
    pub(crate) heartbeats_due_at: Instant,
    pub(crate) next_sync: Instant,
    pub(crate) sync_partner: SyncPartner,
}

/// With which peer the next comparison is.
#[derive(Debug, Default)]
pub(crate) enum SyncPartner {
    #[default]
    Any,
    Only(NodeId),
    OtherThan(NodeId),
}

impl SyncPartner {
    pub(crate) fn allows(&self, peer: &NodeId) -> bool {
        match self {
            Self::Any => true,
            Self::Only(node) => node == peer,
            Self::OtherThan(node) => node != peer,
        }
    }
}

impl Timers {
    pub(crate) fn new(now: Instant, config: &SwimConfig, draws: &mut Rng) -> Self {
        // Spread over the period, so that nodes that start together do not probe together.
        let phase = config.budget.period().mul_f64(draws.fraction());
        Self {
            next_upkeep: now + phase,
            sweep_after: now,
            heartbeats_due_at: now,
            judge_after: now,
            next_judgement: Instant::END,
            excused_until: now,
            next_sync: now + config.sync_interval.mul_f64(0.5 + draws.fraction()),
            sync_partner: SyncPartner::Any,
        }
    }

    /// The evidence has changed: judge the suspects soon.
    pub(crate) fn judge_soon(&mut self, now: Instant) {
        self.judge_by(now + JUDGE_SOON);
    }

    pub(crate) fn judge_by(&mut self, at: Instant) {
        self.next_judgement = self.next_judgement.min(at);
    }

    /// Compares views soon rather than at the next regular time, because a link came up or a difference was found.
    pub(crate) fn sync_soon(&mut self, now: Instant, draws: &mut Rng) {
        self.next_sync = self.next_sync.min(now + SYNC_SOON.mul_f64(1.0 + draws.fraction()));
    }

    pub(crate) fn sync_soon_with(&mut self, now: Instant, partner: SyncPartner, draws: &mut Rng) {
        self.sync_partner = partner;
        self.sync_soon(now, draws);
    }

    /// When everything that arrived during the last gap has been read. Until then, answers may be waiting behind it.
    pub(crate) fn backlog_read_at(&self) -> Instant {
        self.judge_after.min(self.excused_until + BACKLOG_MAX)
    }
}
