//! One turn's access to its key: a read-through cache for the state, and the staging of the turn's effects.
//!
//! A *turn* is one key's handling of one request or message, and is *staged* once its effects wait for a commit.
//!
//! A state is looked for in the cache, then among the uncommitted turns in the journal, and then in the store. That
//! happens under the key's lock, and the search for a receipt under its id's. Only the holder of the lock can stage a
//! newer value, so an answer of the store is right however late it comes.
//!
//! The *journal* holds a shard's staged turns. A *receipt* is a request's outcome, stored under the request's id.
//! *Working memory* is the group's budget for the bytes of the states and answers that turns hold.

use std::sync::Arc;

use bytes::Bytes;
use cluster_sites::planted;

use crate::encoding::format::{ROW_OVERHEAD, VALUE_LEN_MAX};
use crate::encoding::record::StoredState;
use crate::entity::erased::StateChange;
use crate::owner::admission::byte_budget::Permit;
use crate::owner::admission::deadlines::{Kind, Priority};
use crate::owner::admission::key_locks::KeyLock;
use crate::owner::context::GroupContext;
use crate::owner::health::monitor::Problem;
use crate::owner::shard::effects::Effects;
use crate::owner::shard::loaded::{LoadedShard, Staged};
use crate::store::{Found, Lookup};
use crate::wire::Refusal;

pub(crate) struct KeyAccess<'a> {
    pub(crate) group: &'a GroupContext,
    pub(crate) shard: &'a Arc<LoadedShard>,
    pub(crate) key: &'a str,
    /// The methods here never take this lock. Each says whether its caller must hold it.
    pub(crate) lock: &'a KeyLock<'a>,
    /// The turn's rank and deadline in each queue. `Priority::extended` gives a request its later deadline.
    pub(super) priority: Priority,
    /// Room in a commit that was taken in advance. It is given up before any long wait, so that others can use it.
    pub(super) reservation: Option<Permit>,
}

impl<'a> KeyAccess<'a> {
    pub(crate) const fn new(
        group: &'a GroupContext,
        shard: &'a Arc<LoadedShard>,
        key: &'a str,
        lock: &'a KeyLock<'a>,
        priority: Priority,
    ) -> Self {
        Self { group, shard, key, lock, priority, reservation: None }
    }

    pub(super) fn state_in_memory(&self) -> Result<Option<StoredState>, Refusal> {
        let cached = self.group.cache.lock().get(self.shard.token(), self.key);
        if cached.is_some() || planted!(EvictsUncommitted) {
            return Ok(cached);
        }
        self.shard.journal(|journal| journal.state(self.key))
    }

    /// The key must be locked.
    pub(crate) async fn state(&mut self) -> Result<StoredState, Refusal> {
        match self.state_in_memory()? {
            Some(state) => Ok(state),
            None => Ok(Box::pin(self.look_up(None, true)).await?.1),
        }
    }

    /// Reads the receipt of an id, the key's state, or both in one call. For the state, the key must be locked.
    pub(super) async fn look_up(
        &mut self,
        id: Option<&Bytes>,
        wants_state: bool,
    ) -> Result<(Option<Bytes>, StoredState), Refusal> {
        let Self { group, shard, key, priority, .. } = *self;
        let lookups = || {
            let state = wants_state.then(|| Lookup::State(key.to_owned()));
            Vec::from_iter(id.cloned().map(Lookup::Receipt).into_iter().chain(state))
        };
        let readers = &group.readers;
        let reader = if priority.kind() == Kind::Request { &readers.of_requests } else { &readers.of_messages };
        let rows = usize::from(id.is_some()) + usize::from(wants_state);
        let mut found = reader.read(shard.known(), key, lookups(), rows, priority).await?;
        // For a long body the store returns only the length, and another reader fetches it.
        let kib_left_out = |found: &Found| if let Found::Length(len) = found { len.div_ceil(1024) } else { 0 };
        let kib = found.iter().map(kib_left_out).sum();
        if kib > 0 {
            self.reservation = None;
            found = readers.of_long_bodies.read(shard.known(), key, lookups(), kib, priority.extended()).await?;
        }
        let mut found = found.into_iter();
        let mut next_body = || match found.next() {
            None | Some(Found::Nothing) => Ok(None),
            Some(Found::Body(body)) => Ok(Some(body)),
            Some(Found::Length(_)) => Err(Refusal::Again("the store has left out a row that it was asked for".into())),
        };
        let receipt = if id.is_some() { next_body()? } else { None };
        let state = StoredState::from(next_body()?);
        // A damaged state is not cached, so that an operator can repair its row.
        if wants_state && group.entity.check_state(&state).is_ok() {
            group.cache.lock().put(shard.token(), key, state.clone());
        }
        Ok((receipt, state))
    }

    /// Working memory for a state, if there is some now.
    pub(crate) fn try_memory(&self, state: &StoredState) -> Option<Permit> {
        self.group.working_memory.try_acquire(self.priority.kind(), ROW_OVERHEAD + state.len())
    }

    /// Waits for working memory. It drops the state, because the turns that wait would otherwise have no bound.
    pub(crate) async fn wait_for_memory(&mut self, state: StoredState) -> Result<Permit, Refusal> {
        let weight = ROW_OVERHEAD + state.len();
        drop(state);
        self.reservation = None;
        self.group.working_memory.acquire(self.priority, weight).await.ok_or_else(|| {
            let problem =
                "the states in running handlers take all their memory: look for a slow handler of large states";
            self.group.monitor.report(Problem::Overloaded, problem);
            Refusal::Busy
        })
    }

    /// Returns the state with its working memory, and loads it again if that took a wait. The key must be locked.
    pub(crate) async fn with_memory(&mut self, state: StoredState) -> Result<(StoredState, Permit), Refusal> {
        if let Some(memory) = self.try_memory(&state) {
            return Ok((state, memory));
        }
        let memory = Box::pin(self.wait_for_memory(state)).await?;
        Ok((self.state().await?, memory))
    }

    /// Adds the effects to the shard's next commit. The key must be locked if they change its state or its messages.
    pub(crate) async fn stage(&mut self, effects: Effects) -> Result<Staged, Refusal> {
        let Self { group, shard, key, priority, .. } = *self;
        let permit = group.commit_queue.permit(effects.weight(), self.reservation.take(), priority).await;
        let permit = permit.ok_or_else(|| group.database.overloaded())?;
        if let StateChange::Write(value) = &effects.state
            && value.len() > VALUE_LEN_MAX / 2
        {
            let problem = format!(
                "the state of the key {key:?} takes {} bytes, and cannot grow past {VALUE_LEN_MAX}: split the key, or keep its \
                 history in a table of your own",
                value.len()
            );
            group.monitor.report(Problem::StateLarge, &problem);
        }
        let has_changed = effects.state != StateChange::Keep;
        // The scheduler may already have read the messages that this turn cancels, and must not run them.
        let withdrawn = effects.withdrawn.clone();
        // The scheduler and the cache must hear of the turn before a commit can take it out of the journal.
        group.commit_queue.stage(shard, key, effects, permit, |journal| {
            if !withdrawn.is_empty() && !planted!(RunsWithdrawnMessages) {
                let turn = journal.last_turn();
                group.scheduler.update(|scheduler| scheduler.withdraw(shard.term(), key, turn, &withdrawn));
            }
            if has_changed {
                group.cache.lock().put(shard.token(), key, journal.state(key).expect("it was staged"));
                self.lock.changed().notify_waiters();
            }
        })
    }
}
