//! How this node earns its share. It takes one shard on trial, and more only once it has loaded one. Their number then
//! doubles at short intervals, so that a process that crashes at its first requests takes few with it. After a failed
//! load it takes none for a while, and then one on trial again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

/// How often the allowance doubles within a pause budget.
const DOUBLINGS: u32 = 16;

/// The pause after a failed trial is at least this many times as long as the trial kept its shard out of service.
const PAUSE_PER_OUTAGE: u32 = 4;

#[derive(Debug)]
pub(super) struct Probation {
    pause_budget: Duration,
    first_success: Option<Instant>,
    accepted: u64,
    /// Each accepted offer holds a clone until its load has ended.
    trial: Trial,
    /// The shards whose last load here failed. One that is damaged counts against this node only once.
    failed: BTreeSet<u32>,
    /// Set from a failure until the next success.
    backoff: Option<Backoff>,
}

#[derive(Debug)]
struct Backoff {
    pause: Duration,
    until: Instant,
    /// Whether other members served shards at the time. If not, the store is the likelier cause.
    is_own_fault: bool,
    problem: String,
}

/// An offer that was accepted, and whose load has not ended.
#[derive(Debug, Clone, Default)]
pub(super) struct Trial(Arc<()>);

pub(super) enum Verdict {
    Accept(Trial),
    /// Until a load has ended, or for this long.
    Wait(Duration),
    Refuse,
}

pub(super) struct FailedLoad {
    pub(super) shard: u32,
    pub(super) took: Duration,
    pub(super) was_offered: bool,
    pub(super) do_others_serve: bool,
    pub(super) problem: String,
}

impl Probation {
    pub(super) fn new(pause_budget: Duration) -> Self {
        let trial = Trial::default();
        Self { pause_budget, first_success: None, accepted: 0, trial, failed: BTreeSet::new(), backoff: None }
    }

    pub(super) const fn has_served(&self) -> bool {
        self.first_success.is_some()
    }

    pub(super) const fn is_failing(&self) -> bool {
        self.backoff.is_some()
    }

    pub(super) fn has_failed(&self, shard: u32) -> bool {
        self.failed.contains(&shard)
    }

    /// The latest failure, if every load so far has failed.
    pub(super) fn problem(&self) -> Option<&str> {
        if self.has_served() { None } else { Some(&self.backoff.as_ref()?.problem) }
    }

    /// Until when this node should leave its whole share to the others.
    pub(super) fn withdrawn_until(&self, now: Instant) -> Option<Instant> {
        let backoff = self.backoff.as_ref()?;
        (!self.has_served() && backoff.is_own_fault && now < backoff.until).then_some(backoff.until)
    }

    pub(super) fn handle_offer(&mut self, now: Instant, is_owner_leaving: bool) -> Verdict {
        let step = self.pause_budget / DOUBLINGS;
        let has_room = match (&self.backoff, self.first_success) {
            (Some(backoff), _) if now < backoff.until => return Verdict::Refuse,
            (None, Some(since)) => {
                let allowance = (1.0 + (now - since).div_duration_f64(step)).floor().exp2();
                is_owner_leaving || (self.accepted as f64) < allowance
            }
            _ => Arc::strong_count(&self.trial.0) == 1,
        };
        if !has_room {
            return Verdict::Wait(step / 4);
        }
        self.accepted += 1;
        Verdict::Accept(self.trial.clone())
    }

    pub(super) fn handle_success(&mut self, now: Instant, shard: u32) {
        self.first_success.get_or_insert(now);
        self.failed.remove(&shard);
        self.backoff = None;
    }

    pub(super) fn handle_failure(&mut self, now: Instant, load: FailedLoad) {
        // It counts anew if others have since shown that the store works.
        let is_news = self.backoff.take_if(|backoff| load.do_others_serve && !backoff.is_own_fault).is_some();
        if !self.failed.insert(load.shard) && !load.was_offered && !is_news {
            return;
        }
        let pause = match &self.backoff {
            // It began before the last one failed.
            Some(backoff) if now < backoff.until => return,
            Some(backoff) => 2 * backoff.pause.min(self.pause_budget),
            None => self.pause_budget / 8,
        };
        let outage = if load.was_offered { load.took } else { Duration::ZERO };
        let until = now + pause.max(PAUSE_PER_OUTAGE * outage);
        self.backoff = Some(Backoff { pause, until, is_own_fault: load.do_others_serve, problem: load.problem });
    }
}
