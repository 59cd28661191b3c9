//! The way of a request, a read or a message through its key's turn.
//!
//! A state is looked up under its key's lock, and a receipt under its id's, first in the journal and then in the store.
//! Only the holder of that lock can stage another, so a slow answer of the store is as good as a quick one.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, timeout_at};

use super::committer::Committer;
use super::handler::{Handler, Input};
use super::loaded::{Loaded, Staged, moved};
use super::locks::Lock;
use super::monitor::{Monitor, Trouble};
use super::reader::Reader;
use crate::cache::Cache;
use crate::entity::Entity;
use crate::format::{self, ROW_OVERHEAD, Record, millis};
use crate::journal::{Effects, Journal};
use crate::lock;
use crate::planted::Bug;
use crate::settings::Settings;
use crate::store::{Lookup, Message, Receipt};
use crate::wire::{Attempt, Call, Operation, Refusal};

/// Half of what one caller may have in flight to a member.
const WATCHERS_MAX: usize = 16_384;

/// The weight of the states that handlers work on.
const WORKING_MAX: usize = 64 * 1024 * 1024;

/// How long a message or a reader waits for its key's turn. The message is then read from the store again.
const PATIENCE: Duration = Duration::from_secs(4);

/// The pause after a message's failure doubles between these.
const RETRY_MS_MIN: u64 = 250;
const RETRY_MS_MAX: u64 = 60_000;

pub(super) struct Keys<E> {
    handler: Handler<E>,
    reader: Reader,
    committer: Arc<Committer>,
    monitor: Arc<Monitor>,
    cache: Mutex<Cache>,
    watchers: Semaphore,
    working: Semaphore,
    settings: Settings,
}

/// Whom a call is for, and until when it may wait.
#[derive(Clone, Copy)]
struct Target<'a> {
    loaded: &'a Arc<Loaded>,
    key: &'a str,
    until: Instant,
}

/// An answer that may leave once its turn is committed.
struct Pending {
    staged: Staged,
    outcome: Result<Bytes, Refusal>,
}

impl<E: Entity> Keys<E> {
    pub(super) fn new(
        handler: Handler<E>,
        reader: Reader,
        committer: Arc<Committer>,
        monitor: Arc<Monitor>,
        settings: &Settings,
    ) -> Self {
        let cache = Mutex::new(Cache::new(settings.cache_bytes));
        Self {
            handler,
            reader,
            committer,
            monitor,
            cache,
            working: Semaphore::new(WORKING_MAX),
            watchers: Semaphore::new(WATCHERS_MAX),
            settings: settings.clone(),
        }
    }

    pub(super) fn cache_bytes(&self) -> usize {
        lock(&self.cache).bytes()
    }

    pub(super) async fn answer(&self, loaded: &Arc<Loaded>, call: Call<E>) -> Result<Bytes, Refusal> {
        let key = &*call.key;
        format::check_len("the key", key).map_err(Refusal::Failed)?;
        if self.handler.shards.shard_of(key) != loaded.index() {
            return Err(Refusal::Failed("the key belongs to another shard".into()));
        }
        let patience = Duration::from_millis(call.patience_ms.min(u32::MAX.into()));
        let target = Target { loaded, key, until: Instant::now() + patience };
        let work = pin!(async {
            match &call.operation {
                Operation::Ask { id, attempt, version, request } => {
                    Handler::<E>::check_request(*version, request)?;
                    self.ask(target, id, *attempt, request).await
                }
                Operation::Read { unless } => self.read(target, *unless).await,
            }
        });
        let pending = loaded.stopping.run_until_cancelled(work).await.ok_or_else(moved)?;
        if matches!(pending, Err(Refusal::Busy | Refusal::Full(_))) {
            let problem =
                format!("the key {key:?} has more requests than it can answer: look for a slow handler or store");
            self.monitor.report(Trouble::KeyOverloaded, &problem);
        }
        let Pending { staged, outcome } = pending?;
        if let Err(Refusal::Failed(words) | Refusal::Again(words)) = &outcome {
            self.monitor.report(Trouble::KeyFails, &format!("a request for the key {key:?} failed: {words}"));
        }
        if !(Bug::RevealsUncommitted.is(self.settings.bug) && matches!(call.operation, Operation::Read { .. })) {
            staged.committed().await?;
        }
        outcome
    }

    async fn ask(
        &self,
        target: Target<'_>,
        id: &Bytes,
        attempt: Option<Attempt>,
        request: &[u8],
    ) -> Result<Pending, Refusal> {
        let Target { loaded, key, until } = target;
        let id_lock = loaded.ids.get(id)?;
        let _only_attempt = id_lock.acquire(until).await?;
        if let Some(receipt) = self.receipt(target, id, attempt).await? {
            let outcome = format::outcome_in(&receipt, request);
            return Ok(Pending { staged: self.committer.confirm(loaded).await?, outcome });
        }
        let key_lock = loaded.keys.get(key.as_bytes())?;
        let _turn = key_lock.acquire(until).await?;
        let (record, _room) = self.admit(target).await?;
        let unix_ms = self.monitor.wall_clock_ms();
        let (mut effects, outcome) =
            self.handler.run(Input { key, id, record, request, unix_ms, is_message: false }).await;
        let is_remembered = match attempt {
            // A first attempt that changes nothing either gives the only answer, or is as if it had never run.
            Some(attempt) => attempt.is_repeat || !effects.changes_nothing(),
            None => outcome.is_ok(),
        };
        if is_remembered && let Some(body) = format::receipt(request, &outcome) {
            let expires = match attempt {
                _ if Bug::ForgetsIdsEarly.is(self.settings.bug) => 0,
                Some(attempt) => millis(Duration::from_millis(attempt.expires)),
                None => loaded.clock() + millis(self.settings.id_retention),
            };
            effects.receipt = Some((id.clone(), Receipt { expires, body }));
        }
        Ok(Pending { staged: self.stage(target, &key_lock, effects).await?, outcome })
    }

    async fn receipt(
        &self,
        Target { loaded, until, .. }: Target<'_>,
        id: &Bytes,
        attempt: Option<Attempt>,
    ) -> Result<Option<Bytes>, Refusal> {
        let has_expired = || attempt.is_some_and(|attempt| attempt.expires <= loaded.clock());
        if has_expired() {
            return Err(Refusal::Expired);
        }
        if let Some(attempt) = attempt
            && loaded.journal(|journal| journal.is_first(attempt))?
        {
            return Ok(None);
        }
        if let Some(receipt) = loaded.journal(|journal| journal.receipt(id))? {
            return Ok(Some(receipt));
        }
        let stored = Box::pin(self.reader.read(loaded, Lookup::Receipt(id.clone()), until)).await?;
        // It may have been deleted while the look-up waited.
        if has_expired() { Err(Refusal::Expired) } else { Ok(stored) }
    }

    async fn read(&self, target: Target<'_>, unless: Option<u64>) -> Result<Pending, Refusal> {
        let Target { loaded, key, until } = target;
        let key_lock = loaded.keys.get(key.as_bytes())?;
        let record = loop {
            let changed = key_lock.changed().notified();
            // A state that is in memory does not wait for a running handler.
            let record = match self.in_memory(target)? {
                Some(record) => record,
                None => {
                    let _turn = key_lock.acquire(Instant::now() + PATIENCE).await?;
                    self.record(target).await?
                }
            };
            if unless != Some(Record::revision_of(record.as_deref().unwrap_or_default())) {
                break record;
            }
            let full =
                |_none| Refusal::Full("too many readers wait for changes in the key's shard or at its owner".into());
            let _in_shard = loaded.watchers.try_acquire().map_err(full)?;
            let _in_node = self.watchers.try_acquire().map_err(full)?;
            if timeout_at(until, changed).await.is_err() {
                break record;
            }
        };
        let outcome = Handler::<E>::check(record.as_deref()).map(|()| record.unwrap_or_default());
        Ok(Pending { staged: self.committer.confirm(loaded).await?, outcome })
    }

    /// Ends when the store has the outcome, or when nothing was done.
    pub(super) async fn deliver(&self, loaded: &Arc<Loaded>, message: &Message) -> Result<(), Refusal> {
        let target = Target { loaded, key: &message.key, until: Instant::now() + PATIENCE };
        let pending = loaded.stopping.run_until_cancelled(pin!(self.consume(target, message))).await;
        let Pending { staged, outcome } = pending.ok_or_else(moved)??;
        staged.committed().await?;
        if let Err(Refusal::Rejected(words) | Refusal::Failed(words) | Refusal::Full(words) | Refusal::Again(words)) =
            outcome
        {
            let attempt = u64::from(message.failures) + 1;
            let problem = format!(
                "a message for the key {:?} failed in attempt {attempt}, and is tried again: {words}",
                message.key
            );
            self.monitor.report(Trouble::MessageFails, &problem);
        } else {
            self.monitor.count(|stats| stats.messages += 1);
        }
        Ok(())
    }

    async fn consume(&self, target: Target<'_>, message: &Message) -> Result<Pending, Refusal> {
        let Target { loaded, key, until } = target;
        let key_lock = loaded.keys.get(key.as_bytes())?;
        let _turn = key_lock.acquire(until).await?;
        let (record, _room) = self.admit(target).await?;
        let id = &message.position.id;
        // A timer's handler must see its time as reached, even if the clock has just been set back.
        let unix_ms = self.monitor.wall_clock_ms().max(message.position.due);
        let body = Record::read(&message.body).and_then(|body| body.check_version(E::VERSION).map(|()| body.value));
        let (mut effects, outcome) = match body {
            Ok(request) => self.handler.run(Input { key, id, record, request, unix_ms, is_message: true }).await,
            Err(words) => (Effects::default(), Err(Refusal::Failed(words))),
        };
        effects.consumed = Some(message.position.clone());
        if outcome.is_err() {
            let pause = RETRY_MS_MAX.min(RETRY_MS_MIN << message.failures.min(16));
            let postponed = effects.postponed.insert(message.clone());
            postponed.failures = message.failures.saturating_add(1);
            postponed.position.due = self.monitor.wall_clock_ms().max(unix_ms) + pause;
        }
        Ok(Pending { staged: self.stage(target, &key_lock, effects).await?, outcome })
    }

    fn in_memory(&self, Target { loaded, key, .. }: Target<'_>) -> Result<Option<Option<Bytes>>, Refusal> {
        let cached = lock(&self.cache).get(loaded.token(), key);
        if cached.is_some() || Bug::EvictsUncommitted.is(self.settings.bug) {
            return Ok(cached);
        }
        loaded.journal(|journal| journal.state(key))
    }

    /// Needs the key's turn.
    async fn record(&self, target: Target<'_>) -> Result<Option<Bytes>, Refusal> {
        if let Some(record) = self.in_memory(target)? {
            return Ok(record);
        }
        let record =
            Box::pin(self.reader.read(target.loaded, Lookup::State(target.key.to_owned()), target.until)).await?;
        // One that is damaged is read again each time, so an operator can mend its row.
        if Handler::<E>::check(record.as_deref()).is_ok() {
            lock(&self.cache).put(target.loaded.token(), target.key, record.clone());
        }
        Ok(record)
    }

    /// The key's record, and room for a handler that works on it. Needs the key's turn.
    async fn admit(&self, target: Target<'_>) -> Result<(Option<Bytes>, SemaphorePermit<'_>), Refusal> {
        let record = self.record(target).await?;
        let weight = WORKING_MAX.min(ROW_OVERHEAD + record.as_ref().map_or(0, Bytes::len)) as u32;
        if let Ok(room) = self.working.try_acquire_many(weight) {
            return Ok((record, room));
        }
        // Those that wait hold no state.
        drop(record);
        let room = Box::pin(timeout_at(target.until, self.working.acquire_many(weight))).await;
        let room = room.map_err(|_elapsed| Refusal::Busy)?.expect("nobody closes it");
        Ok((self.record(target).await?, room))
    }

    /// Needs the key's turn.
    async fn stage(
        &self,
        Target { loaded, key, until }: Target<'_>,
        key_lock: &Lock<'_>,
        effects: Effects,
    ) -> Result<Staged, Refusal> {
        let has_changed = effects.state.is_some();
        let publish = |journal: &Journal| {
            if has_changed {
                lock(&self.cache).put(loaded.token(), key, journal.state(key).expect("it was staged"));
                key_lock.changed().notify_waiters();
            }
        };
        // Unconstrained, so that a handler that has used up the patience is refused only if there is no room.
        let staged = timeout_at(until, unconstrained(self.committer.stage(loaded, effects, publish))).await;
        staged.map_err(|_elapsed| Refusal::Busy)?
    }
}
