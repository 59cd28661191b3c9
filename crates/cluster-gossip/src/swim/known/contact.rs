//! What this node has seen of a member itself.

use std::time::Duration;

use cluster_failure::internal::RttEstimator;
use cluster_types::{Finding, Instant, NodeId};

use super::suspicion::Suspicion;
use crate::health::Heartbeat;

/// Further state for a member that this node is linked to, probes or suspects.
#[derive(Debug, Clone)]
pub(crate) struct Contact {
    /// The last sign of life: an authenticated packet from the member, or an answer that it gave to others.
    pub(crate) last_sign: Instant,
    /// Whether this node has ever heard the member, itself or through a helper, and not only of it.
    pub(crate) was_heard: bool,
    pub(crate) rtt: RttEstimator,
    pub(crate) suspicion: Suspicion,
    /// Since when a probe on behalf of another node has been unanswered. This is not an accusation: the other node may
    /// have heard more.
    pub(crate) missed_since: Option<Instant>,
    /// Since when a probe has been waiting for a link that is being dialled. If the dial fails, the probe counts as
    /// unanswered since then.
    pub(crate) waiting_since: Option<Instant>,
    /// Since when the member has answered others but not this node, although they are linked.
    pub(crate) bad_path_since: Option<Instant>,
    /// The helper that has reported answers since the last packet from the member, and until when it is believed alone.
    pub(crate) vouched: Option<(NodeId, Instant)>,
    /// How often the operating system has refused to send to it since the last sign of life.
    pub(crate) refusals: u8,
    /// What the kernel of its machine reported, if it was asked since the last sign of life.
    pub(crate) finding: Option<Finding>,
    /// The intervals of its answers, if this node probes it.
    pub(crate) heartbeat: Option<Heartbeat>,
    /// Whether it says that its application is unhealthy.
    pub(crate) unhealthy: bool,
    /// Whether it has said, since the last sign of life, that it hears no member.
    pub(crate) deaf: bool,
    /// What its wall clock showed at this node's [`Instant::ORIGIN`], in seconds since 1970, going by its last ack.
    pub(crate) origin_unix_s: Option<i64>,
}

/// For how many periods one helper is believed although no other confirms it: at first, and after the member has refuted
/// a suspicion, which shows that this helper really is the only way to it.
const VOUCHED_PERIODS: u32 = 2;
const VOUCHED_PERIODS_PROVEN: u32 = 60;

impl Contact {
    /// Its silence counts from `since`.
    pub(super) fn new(since: Instant) -> Self {
        Self {
            last_sign: since,
            was_heard: false,
            rtt: RttEstimator::default(),
            suspicion: Suspicion::default(),
            missed_since: None,
            waiting_since: None,
            bad_path_since: None,
            vouched: None,
            refusals: 0,
            finding: None,
            heartbeat: None,
            unhealthy: false,
            deaf: false,
            origin_unix_s: None,
        }
    }

    /// The member has answered a helper.
    pub(crate) fn note_indirect_sign(&mut self, now: Instant) {
        (self.last_sign, self.was_heard, self.missed_since) = (self.last_sign.max(now), true, None);
    }

    /// An authenticated packet has come from the member.
    pub(crate) fn note_sign(&mut self, now: Instant) {
        self.note_indirect_sign(now);
        (self.waiting_since, self.bad_path_since, self.vouched) = (None, None, None);
        (self.refusals, self.finding, self.deaf) = (0, None, false);
        if let Some(heartbeat) = &mut self.heartbeat {
            heartbeat.sign(now);
        }
    }

    /// The member says that it has heard nobody `since`. If it has not said so before, it may have been well until then.
    pub(crate) fn note_deaf(&mut self, since: Instant) {
        if !std::mem::replace(&mut self.deaf, true) {
            self.last_sign = self.last_sign.max(since);
        }
    }

    /// Records what the member's wall clock shows now.
    pub(crate) fn note_clock(&mut self, now: Instant, unix_s: u64) {
        let unix_s = i64::try_from(unix_s).unwrap_or(i64::MAX);
        self.origin_unix_s = Some(unix_s.saturating_sub_unsigned(now.since_origin().as_secs()));
    }

    /// Only the member itself raises its incarnation, so it was alive a moment ago.
    pub(crate) fn note_refutation(&mut self, now: Instant, period: Duration) {
        (self.last_sign, self.missed_since) = (now, None);
        if let Some((_, until)) = &mut self.vouched {
            *until = now + period * VOUCHED_PERIODS_PROVEN;
        }
    }

    /// A helper says that the member has answered in a round that `began` then. Returns until when this helper is
    /// believed alone; `None` if another has said the same before it.
    pub(crate) fn note_vouched(&mut self, helper: &NodeId, began: Instant, period: Duration) -> Option<Instant> {
        let is_second = self.vouched.take_if(|(former, _)| former != helper).is_some();
        let (_, until) = self.vouched.get_or_insert((helper.clone(), began + period * VOUCHED_PERIODS));
        (!is_second).then_some(*until)
    }

    /// Deducts `gap` from the silence that this node has counted, also in its own accusation. The accusations of others
    /// stay as they are.
    pub(crate) fn shift(&mut self, now: Instant, gap: Duration, own: &NodeId) {
        self.last_sign = (self.last_sign + gap).min(now);
        self.missed_since = self.missed_since.map(|since| (since + gap).min(now));
        self.waiting_since = self.waiting_since.map(|since| (since + gap).min(now));
        self.bad_path_since = None;
        self.refusals = 0;
        self.suspicion.shift(own, now, gap);
        if let Some(heartbeat) = &mut self.heartbeat {
            heartbeat.excuse(now);
        }
    }
}
