//! How this node earns its share. It takes one shard on trial, and more only once it has loaded one. Their number then
//! doubles at short intervals, so that a process that crashes at its first requests takes few with it. After a failed
//! load it takes none for a while, and then one on trial again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

/// How often the allowance doubles within a failure timeout.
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

impl Trial {
    /// For the probation's own copy: whether any other exists.
    fn is_running(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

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
            _ => !self.trial.is_running(),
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

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);

    /// Offers shards until one is not accepted.
    fn accepted(probation: &mut Probation, now: Instant) -> Vec<Trial> {
        let offer = || if let Verdict::Accept(trial) = probation.handle_offer(now, false) { Some(trial) } else { None };
        std::iter::from_fn(offer).take(1_000).collect()
    }

    #[test]
    fn one_trial_runs_at_a_time_and_after_a_success_the_allowance_doubles() {
        let now = Instant::now();
        let mut probation = Probation::new(16 * S);
        let trials = accepted(&mut probation, now);
        assert_eq!((trials.len(), accepted(&mut probation, now + 60 * S).len()), (1, 0));
        probation.handle_success(now, 0);
        // Two in all at first, then four and eight.
        assert_eq!([0, 1, 2].map(|seconds| accepted(&mut probation, now + seconds * S).len()), [1, 2, 4]);
    }

    #[test]
    fn after_a_failed_trial_none_is_accepted_for_four_times_its_outage() {
        let now = Instant::now();
        let mut probation = Probation::new(16 * S);
        let load = FailedLoad { shard: 0, took: 5 * S, was_offered: true, do_others_serve: true, problem: "no".into() };
        probation.handle_failure(now, load);
        assert_eq!((probation.withdrawn_until(now), probation.problem()), (Some(now + 20 * S), Some("no")));
        assert_eq!([19, 20].map(|seconds| accepted(&mut probation, now + seconds * S).len()), [0, 1]);
    }
}
