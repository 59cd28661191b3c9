//! One shard on this node, from the claim of its lease to its hand-over.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_manager::{HandlerError, LeadError, LinkStream, Term, TypedRequest};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout};

use super::instance::{Instance, caught};
use super::slots::{Slot, Slots};
use crate::planted::Bug;
use crate::service::{Service, Shard};
use crate::table::Member;
use crate::wire::{self, Offer};

/// The first pause after a failure or a refused offer. It doubles, up to the pause budget.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// The most characters of an error that are announced.
const PROBLEM_LEN_MAX: usize = 300;

pub(super) struct Keeper<'a, S: Service> {
    pub(super) slots: &'a Slots<S>,
    pub(super) slot: Arc<Slot<S>>,
    pub(super) service: &'a Arc<S>,
    pub(super) moves: &'a Semaphore,
}

/// A member that has confirmed an offer.
struct Successor<'a> {
    member: Member,
    stream: LinkStream,
    _permit: SemaphorePermit<'a>,
}

/// Stops serving, however the term ends.
struct Holding<'a, S: Service> {
    keeper: &'a Keeper<'a, S>,
    instance: Option<Arc<Instance<S>>>,
}

impl<S: Service> Drop for Holding<'_, S> {
    fn drop(&mut self) {
        let group = &self.keeper.slots.group;
        if !group.has(Bug::ServesAfterTerm) {
            self.instance.iter().for_each(|instance| instance.close());
            self.keeper.slot.state().instance = None;
        }
        self.keeper.slot.update(|state| state.is_held = false);
        group.changed.notify_one();
    }
}

impl<S: Service> Keeper<'_, S> {
    /// Runs until the shard is neither wanted nor held.
    pub(super) async fn run(self) {
        tokio::select! {
            biased;
            () = self.slot.until(|state| (!state.is_wanted && !state.is_held).then_some(())) => {}
            () = self.hold_again_and_again() => {}
        }
        self.slots.remove(self.slot.shard);
    }

    async fn hold_again_and_again(&self) {
        let group = &self.slots.group;
        let shard = self.slot.shard;
        let mut pause = PAUSE_MIN;
        while self.slot.state().is_wanted {
            let problem = match group.host.hold(group.layout(), shard, |term| Box::pin(self.own(term))).await {
                Ok(Some(Ok(()))) => continue,
                Ok(Some(Err(problem))) => problem,
                Ok(None) => {
                    "its lease ran out, because no majority of the voters renewed it or this node was paused".into()
                }
                Err(LeadError::Stopped) => return,
                Err(error) => error.to_string(),
            };
            tracing::warn!(node = %group.own, group = group.name, shard, problem, "a shard is not served");
            let words = format!("shard {shard}: {problem}").chars().take(PROBLEM_LEN_MAX).collect();
            let is_repeated = self.slot.state().problem.replace(words).is_some();
            group.changed.notify_one();
            pause = if is_repeated { group.pause_budget.min(pause * 2) } else { PAUSE_MIN };
            self.slot.state().is_backing_off = true;
            sleep(pause).await;
            self.slot.state().is_backing_off = false;
        }
    }

    /// One term. The lease is released when this ends.
    async fn own(&self, term: Term) -> Result<(), String> {
        let group = &self.slots.group;
        let stopping = term.stopping();
        let shard = Shard { index: self.slot.shard, term };
        let mut holding = Holding { keeper: self, instance: None };
        self.slot.state().is_held = true;
        let passed = self.take_passed(&shard.term);
        tracing::debug!(
            group = group.name,
            shard = shard.index,
            token = shard.token(),
            is_passed = passed.is_some(),
            "loading a shard"
        );
        let state = Self::bounded("loading", async { self.service.load(&shard, passed).await }).await?;
        let instance =
            Arc::new(Instance::new(Arc::clone(self.service), shard.clone(), state, group.has(Bug::ServesAfterTerm)));
        holding.instance = Some(Arc::clone(&instance));
        self.slot.update(|state| {
            state.instance = Some(Arc::clone(&instance));
            state.problem = None;
            state.refused_since = None;
        });
        group.changed.notify_one();
        let serve = async {
            let successor = tokio::select! {
                biased;
                () = stopping => None,
                successor = self.find_successor(&shard) => successor,
            };
            Self::bounded("saving", self.hand_over(&shard, &instance, successor)).await
        };
        tokio::select! {
            biased;
            failure = instance.failed() => Err(failure),
            outcome = serve => outcome,
        }
    }

    fn take_passed(&self, term: &Term) -> Option<Vec<u8>> {
        let mut slot = self.slot.state();
        if self.slots.group.has(Bug::UsesStaleState) {
            return slot.passed.as_ref()?.state.clone();
        }
        slot.passed.take().filter(|passed| passed.until > Instant::now() && term.directly_follows(passed.token))?.state
    }

    async fn bounded<T>(what: &str, work: impl Future<Output = Result<T, HandlerError>>) -> Result<T, String> {
        match timeout(S::TIMEOUT, caught(work)).await {
            Ok(outcome) => outcome.map_err(|error| format!("{what} {error}")),
            Err(_elapsed) => Err(format!("{what} did not end within {:?}", S::TIMEOUT)),
        }
    }

    /// Waits until another member is ready to take the shard; `None` if no member wants any.
    async fn find_successor(&self, shard: &Shard) -> Option<Successor<'_>> {
        let group = &self.slots.group;
        let is_own = |assigned: &Option<Member>| assigned.as_deref() == Some(&group.own);
        let mut pause = PAUSE_MIN;
        loop {
            let member = self.slot.until(|state| (!is_own(&state.assigned)).then(|| state.assigned.clone())).await?;
            let reassigned = self.slot.until(|state| (state.assigned.as_ref() != Some(&member)).then_some(()));
            let attempt = async {
                let successor = Box::pin(self.offer(shard, &member)).await;
                if successor.is_none() {
                    self.slot.state().refused_since.get_or_insert_with(Instant::now);
                    sleep(pause).await;
                }
                successor
            };
            pause = tokio::select! {
                biased;
                () = reassigned => PAUSE_MIN,
                successor = attempt => match successor {
                    Some(successor) => return Some(successor),
                    None => group.pause_budget.min(pause * 2),
                },
            };
        }
    }

    async fn offer(&self, shard: &Shard, member: &Member) -> Option<Successor<'_>> {
        let group = &self.slots.group;
        let permit = self.moves.acquire().await.ok()?;
        let patience = group.pause_budget / 4;
        let mut stream = group.cluster.upgrade()?.open_stream(member, S::Request::CHANNEL, patience).await.ok()?;
        let offer = Offer { fingerprint: group.fingerprint, shard: shard.index, token: shard.token() };
        timeout(patience, offer.make(&mut stream)).await.ok()?.ok()?;
        Some(Successor { member: Arc::clone(member), stream, _permit: permit })
    }

    /// Finishes the requests that have come, saves, and passes the state on. Later requests wait meanwhile.
    async fn hand_over(
        &self,
        shard: &Shard,
        instance: &Instance<S>,
        successor: Option<Successor<'_>>,
    ) -> Result<(), HandlerError> {
        let group = &self.slots.group;
        self.slot.state().instance = None;
        let state = instance.take_state().await.ok_or_else(|| HandlerError::failed("the state is gone"))?;
        let passed = self.service.save(shard, state).await?;
        let Some(mut successor) = successor else { return Ok(()) };
        if let Err(error) = wire::send_state(&mut successor.stream, passed.as_deref(), group.pause_budget / 2).await {
            tracing::warn!(group = group.name, shard = shard.index, to = %successor.member, %error, "a shard moves without its state");
        }
        tracing::debug!(group = group.name, shard = shard.index, to = %successor.member, "a shard moves");
        group.table().handle_redirect(shard.index, &group.own, Some(&successor.member));
        self.slots.moves.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}
