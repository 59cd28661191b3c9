//! One shard on this node, from the claim of its lease to its hand-over.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::failure::internal::Doubling;
use cluster_manager::internal::shards::ShardHost;
use cluster_manager::leaders::StopReason;
use cluster_manager::types::Seed;
use cluster_manager::{HandlerError, LeadError, NodeId, Term};
use cluster_sites::planted;
use futures_util::FutureExt as _;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::custody::{Custody, Saved};
use super::handover::{Handover, Successor};
use super::instance::{Culprit, Instance, caught};
use super::lifecycle::{End, FAILURES_TO_PASS_MAX, Facts, Source, Step};
use super::loads::{LoadPermit, Need};
use super::probation::FailedLoad;
use super::slots::{Passed, Phase, Reservation, Slot, SlotState, Slots};
use crate::service::{Service, Shard};
use crate::tasks::Runner;
use crate::wire::STATE_LEN_MAX;

/// The first pause after a failure. It doubles until the shard has answered a request.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// The most characters of an error that are announced.
const PROBLEM_LEN_MAX: usize = 300;

pub(super) struct Keeper<'a, S: Service> {
    pub(super) slots: &'a Slots<S>,
    pub(super) slot: Arc<Slot<S>>,
    pub(super) service: &'a Arc<S>,
}

/// What is left of a term when its shard is out of service.
struct Parting<'a> {
    saved: Option<Saved>,
    /// The member that had offered the shard.
    from: Option<NodeId>,
    successor: Option<Successor<'a>>,
}

/// Stops serving, however the term ends.
struct Holding<'a, S: Service>(&'a Keeper<'a, S>);

impl<S: Service> Drop for Holding<'_, S> {
    fn drop(&mut self) {
        let group = &self.0.slots.group;
        if !planted!(ServesAfterTerm) {
            self.0.close();
        }
        self.0.slot.update(|state| {
            if state.instance().is_none() {
                state.phase = Phase::Claiming;
            }
        });
        group.changed.notify_one();
    }
}

impl<S: Service> Keeper<'_, S> {
    /// Runs until the shard is neither wanted, nor held, nor on its way here.
    pub(super) async fn run(self) {
        tokio::select! {
            biased;
            () = self.slot.until(|state| (!self.is_needed(state)).then_some(())) => {}
            () = self.hold_again_and_again() => {}
            () = self.expire_passed() => {}
        }
        self.slots.remove(self.slot.shard);
    }

    fn is_needed(&self, state: &SlotState<S>) -> bool {
        let is_arriving = state.is_receiving || state.passed.is_some();
        state.is_wanted || state.is_held() || (is_arriving && !planted!(ForgetsArrivals))
    }

    async fn expire_passed(&self) {
        loop {
            let until = self.slot.until(|state| Some(state.passed.as_ref()?.until)).await;
            sleep_until(until).await;
            self.slot.update(|state| drop(state.passed.take_if(|passed| passed.until <= until)));
        }
    }

    async fn hold_again_and_again(&self) {
        let group = &self.slots.group;
        let shard = self.slot.shard;
        while self.is_needed(&self.slot.state.lock()) {
            if std::mem::take(&mut self.slot.state.lock().has_successor) && !self.slots.terms.has_queue() {
                self.let_successor_claim().await;
            }
            let problem = match self.slots.terms.hold(shard, |term| Box::pin(self.own(term))).await {
                Ok(Some(Ok(()))) => continue,
                Ok(Some(Err(problem))) => problem,
                Ok(None) => self.slots.terms.why_ended(),
                Err(LeadError::Stopped) => return,
                Err(error) => error.to_string(),
            };
            let brief = self.in_brief(&problem);
            let is_news = self.slot.state.lock().problem.replace(brief.clone()) != Some(brief);
            if is_news && !self.slots.terms.is_outage_logged() {
                tracing::warn!(node = %group.own, group = group.name, shard, problem, "a shard is not served");
            }
            group.changed.notify_one();
            if self.slot.state.lock().passed.is_none() {
                self.back_off().await;
            }
        }
    }

    /// A stand-in still wants a shard that it has handed over. If it is nearer to the arbiter than its successor, it would
    /// get the shard back at once, and hand it over again and again.
    async fn let_successor_claim(&self) {
        let assigned = self.slot.state.lock().assigned.clone();
        let is_over = |state: &SlotState<S>| state.assigned != assigned || state.is_receiving || state.passed.is_some();
        let _ = timeout(self.slots.group.pause_budget / 8, self.slot.until(|state| is_over(state).then_some(()))).await;
    }

    fn in_brief(&self, problem: &str) -> String {
        format!("shard {}: {problem}", self.slot.shard).chars().take(PROBLEM_LEN_MAX).collect()
    }

    async fn back_off(&self) {
        let pause = self.slot.update(|state| {
            // A shard that loads may fail for one key only, and its other keys should not wait long.
            let longest = self.slots.group.pause_budget / if state.load_failed_at.is_some() { 1 } else { 16 };
            state.pause = Doubling::new(PAUSE_MIN, longest).after(state.pause);
            state.pause
        });
        // Shards that failed together try at different times, and the first to succeed wakes the others.
        let jitter = Seed::new(self.slot.shard.into()).fraction(0);
        tokio::select! {
            biased;
            () = sleep(pause.mul_f64(1.0 - jitter / 2.0)) => {}
            () = self.slots.recovered.notified() => {}
            () = self.slot.until(|state| state.is_receiving.then_some(())) => {}
        }
    }

    /// One term. The lease is released when this ends.
    async fn own(&self, term: Term) -> Result<(), String> {
        let group = &self.slots.group;
        let stopping = term.stopping();
        let handed_over_by = self.slot.state.lock().passed.as_ref().map(|passed| passed.token);
        let shard = Shard { index: self.slot.shard, count: group.count, term, tasks: Arc::default(), handed_over_by };
        let handover = Handover { slots: self.slots, slot: &self.slot, token: shard.token() };
        let _holding = Holding(self);
        let (saved, from, reservation) = self.begin_term(&shard.term);
        let source = match (&reservation, &from) {
            (Some(_), _) => Source::Offer,
            (None, Some(_)) => Source::UrgentOffer,
            (None, None) => Source::Claim,
        };
        let mut parting = Parting { saved, from, successor: None };
        let mut tasks = shard.tasks.runner();
        let loaded = tokio::select! {
            biased;
            () = stopping => Ok(None),
            loaded = self.load(&shard, &mut tasks, &mut parting.saved, reservation) => loaded,
        };
        let (end, outcome) = match loaded {
            Ok(Some(state)) => {
                let instance = self.open(&shard, state);
                match instance.beside(self.serve(&shard, &instance, &handover, tasks)).await {
                    Ok((successor, saved)) => {
                        let end = if successor.is_some() { End::Moving } else { End::Stopped };
                        parting = Parting { saved, successor, ..parting };
                        (end, Ok(()))
                    }
                    Err(problem) => {
                        self.blame(&instance);
                        (End::Broken, Err(problem))
                    }
                }
            }
            unloaded => {
                drop(tasks);
                (if unloaded.is_ok() { End::Stopped } else { End::LoadFailed(source) }, unloaded.map(drop))
            }
        };
        self.end_term(end, parting, &shard.term, &handover).await;
        outcome
    }

    async fn end_term(&self, end: End, parting: Parting<'_>, term: &Term, handover: &Handover<'_, S>) {
        let Parting { mut saved, from, mut successor } = parting;
        let group = &self.slots.group;
        let facts = |saved: &Option<Saved>| {
            let takes_shards = group.table.lock().takes_shards(&group.own);
            Facts {
                failures: saved.as_ref().map(|saved| saved.failures),
                is_wanted: self.slot.state.lock().is_wanted,
                is_shutting_down: term.stop_reason() == Some(StopReason::Shutdown),
                takes_shards,
            }
        };
        self.close();
        let mut step = end.first_step(facts(&saved));
        loop {
            match step {
                Step::HandOver => handover.complete(successor.take().expect("a move has one"), &mut saved).await,
                Step::GiveBack => handover.give_away(from.as_ref(), None, &mut saved).await,
                Step::GiveAway => handover.give_away(None, None, &mut saved).await,
                Step::Pause => tokio::select! {
                    biased;
                    () = term.stopping() => {}
                    () = self.back_off() => {}
                },
                Step::Reload => {
                    self.back_off().await;
                    self.keep(None, term.token());
                }
                Step::Keep => self.keep(saved.take(), term.token()),
                Step::Release => return,
            }
            step = step.next(facts(&saved));
        }
    }

    /// Lets the request that has broken the shard back off, if it has done so before.
    fn blame(&self, instance: &Instance<S>) {
        let Some(Culprit { suspect, held_for }) = instance.culprit() else { return };
        let outage = held_for + self.slot.state.lock().load_time + PAUSE_MIN;
        self.slots.quarantine.lock().handle_failure(Instant::now(), (self.slot.shard, suspect), outage);
    }

    fn begin_term(&self, term: &Term) -> (Option<Saved>, Option<NodeId>, Option<Reservation>) {
        let mut state = self.slot.state.lock();
        state.phase = Phase::Loading;
        state.refused_since = None;
        let Some(passed) = state.passed.take() else { return (None, None, None) };
        let is_current = term.directly_follows(passed.token) || planted!(UsesStaleState);
        (if is_current { passed.saved } else { None }, passed.from, passed.reservation)
    }

    /// Makes this node its own successor, if it takes shards at all.
    fn keep(&self, saved: Option<Saved>, token: u64) {
        let group = &self.slots.group;
        if group.table.lock().takes_shards(&group.own) {
            let until = Instant::now() + 2 * group.pause_budget;
            // A shard has one precedence at a time.
            self.slot.state.lock().passed = None;
            let _precedence = self.slots.terms.precedence(self.slot.shard, token);
            let passed = Passed { token, saved, until, from: None, reservation: None, _precedence };
            self.slot.update(|state| state.passed = Some(passed));
        }
    }

    /// `None` if the shard was given up before its load could begin. `saved` is taken if it succeeds.
    async fn load(
        &self,
        shard: &Shard,
        tasks: &mut Runner<'_>,
        saved: &mut Option<Saved>,
        reservation: Option<Reservation>,
    ) -> Result<Option<S::State>, String> {
        let group = &self.slots.group;
        let is_retry = self.slots.probation.lock().has_failed(shard.index);
        let (trial, permit) = match reservation {
            Some(Reservation { trial, permit }) => (Some(trial), permit),
            None => tokio::select! {
                biased;
                () = self.better_elsewhere(), if saved.is_none() => return Ok(None),
                permit = self.permit(is_retry, saved.is_some()) => (None, permit),
            },
        };
        let permit = (!planted!(LoadsAllAtOnce)).then_some(permit);
        let passed = saved.as_ref().map(|saved| saved.bytes.clone());
        tracing::debug!(
            group = group.name,
            shard = shard.index,
            token = shard.token(),
            is_passed = passed.is_some(),
            "loading a shard"
        );
        let began = Instant::now();
        let loaded = tasks.beside(Self::bounded("loading", async { self.service.load(shard, passed).await })).await;
        let now = Instant::now();
        let took = now - began;
        if let Some(permit) = permit {
            permit.finish(took, S::TIMEOUT, loaded.is_ok());
        }
        self.slot.state.lock().load_failed_at = loaded.is_err().then_some(now);
        self.slot.state.lock().load_time = took;
        if let Err(problem) = &loaded {
            let failure = FailedLoad {
                shard: shard.index,
                took,
                was_offered: trial.is_some(),
                do_others_serve: group.table.lock().is_served_by_others(),
                problem: self.in_brief(problem),
            };
            self.slots.probation.lock().handle_failure(now, failure);
            if let Some(saved) = saved {
                // So that loads that hang are not tried ten times.
                let weight = if took < group.pause_budget { 1 } else { FAILURES_TO_PASS_MAX };
                saved.failures = saved.failures.saturating_add(weight);
            }
        } else {
            self.slots.probation.lock().handle_success(now, shard.index);
            if is_retry {
                self.slots.recovered.notify_waiters();
            }
            if planted!(UsesStaleState) {
                self.keep(saved.take(), shard.token());
            } else if let Some(saved) = saved.take() {
                saved.release();
            }
        }
        self.slots.loaded.notify_waiters();
        group.changed.notify_one();
        loaded.map(Some)
    }

    /// Completes when a shard that waits for its load should be left to another member.
    async fn better_elsewhere(&self) {
        let unwanted = || self.slot.until(|state| (!state.is_wanted).then_some(()));
        while timeout(self.slots.group.pause_budget, unwanted()).await.is_err() {
            if self.slots.probation.lock().is_failing() {
                return;
            }
        }
    }

    async fn permit(&self, is_retry: bool, has_state: bool) -> LoadPermit {
        let unasked = async {
            match has_state {
                true => self.slots.loads.acquire(Need::Unowned, is_retry).await,
                false => self.slots.unhurried_permit(is_retry).await,
            }
        };
        tokio::select! {
            biased;
            () = self.slot.until(|state| state.is_asked.then_some(())) => {}
            permit = unasked => return permit,
        }
        self.slots.loads.acquire(Need::Asked, is_retry).await
    }

    fn open(&self, shard: &Shard, state: S::State) -> Arc<Instance<S>> {
        let instance = Arc::new(Instance::new(Arc::clone(self.service), shard.clone(), state));
        self.slot.update(|state| {
            state.phase = Phase::Serving(Arc::clone(&instance));
            state.problem = None;
            state.is_asked = false;
        });
        instance
    }

    fn close(&self) {
        let Some(instance) = self.slot.state.lock().stop_serving() else { return };
        instance.close();
        if instance.has_answered() {
            self.slot.state.lock().pause = Duration::ZERO;
        }
    }

    /// Serves until the shard has to go, and saves it.
    async fn serve<'a>(
        &self,
        shard: &Shard,
        instance: &Instance<S>,
        handover: &Handover<'a, S>,
        mut tasks: Runner<'_>,
    ) -> Result<(Option<Successor<'a>>, Option<Saved>), String> {
        let custody = Custody::new(&self.slots.group, shard.index);
        let successor = tasks.beside(self.prepare_move(shard, handover)).await?;
        Ok((successor, Self::bounded("saving", self.save(shard, instance, tasks, custody)).await?))
    }

    /// Waits until the shard has to go and has wound down, and returns the member that takes it.
    async fn prepare_move<'a>(
        &self,
        shard: &Shard,
        handover: &Handover<'a, S>,
    ) -> Result<Option<Successor<'a>>, String> {
        let find_successor = || async {
            tokio::select! {
                biased;
                () = shard.term.stopping() => None,
                successor = handover.find_successor() => successor,
            }
        };
        let successor = find_successor().await;
        let mut wind_down = pin!(self.wind_down(shard));
        // A successor waits for `TIMEOUT`, of which half is for the `save`.
        if self.service.wind_down_time_max() <= S::TIMEOUT / 2 {
            return wind_down.await.map(|()| successor);
        }
        // The offer also holds a permit on both sides. So a long wind-down withdraws it, and makes another at its end.
        let pause_budget = self.slots.group.pause_budget;
        if let Ok(ended) = timeout(pause_budget / 16, &mut wind_down).await {
            return ended.map(|()| successor);
        }
        drop(successor);
        wind_down.await?;
        let is_assigned_here = self.slot.state.lock().assigned.as_deref() == Some(&self.slots.group.own);
        if !is_assigned_here && let Ok(successor) = timeout(pause_budget, find_successor()).await {
            return Ok(successor);
        }
        // Nobody takes the shard any more. It has wound down, so this node loads it anew.
        self.keep(None, shard.token());
        Ok(None)
    }

    async fn wind_down(&self, shard: &Shard) -> Result<(), String> {
        let work = caught(async {
            self.service.wind_down(shard).await;
            Ok(())
        });
        tokio::select! {
            biased;
            () = shard.term.stopping() => Ok(()),
            ended = timeout(self.service.wind_down_time_max(), work) => ended.unwrap_or(Ok(())).map_err(|error| format!("winding down {error}")),
        }
    }

    /// Ends the shard's work, and saves. The requests that wait go to the next owner.
    async fn save(
        &self,
        shard: &Shard,
        instance: &Instance<S>,
        mut tasks: Runner<'_>,
        mut custody: Custody,
    ) -> Result<Option<Saved>, HandlerError> {
        ShardHost::begin_move(&shard.term);
        let state = tasks.beside(instance.take_state()).await.map_err(HandlerError::failed)?;
        self.close();
        tasks.beside(self.service.finish_shard_tasks(shard).map(Ok)).await.map_err(HandlerError::failed)?;
        drop(tasks);
        let Some(bytes) = self.service.save(shard, state).await? else {
            custody.release();
            return Ok(None);
        };
        if bytes.len() as u64 > STATE_LEN_MAX {
            let words = format!("its state has {} bytes, and at most {STATE_LEN_MAX} can be passed", bytes.len());
            return Err(HandlerError::failed(words));
        }
        Ok(Some(Saved::new(bytes, 0, custody)))
    }

    async fn bounded<T>(what: &str, work: impl Future<Output = Result<T, HandlerError>>) -> Result<T, String> {
        match timeout(S::TIMEOUT, caught(work)).await {
            Ok(outcome) => outcome.map_err(|error| format!("{what} {error}")),
            Err(_elapsed) => Err(format!("{what} did not end within {:?}", S::TIMEOUT)),
        }
    }
}
