//! The way of a request or a read through its key's turn.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use cluster_manager::Context;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

use super::handler::Handler;
use super::key_access::{KeyAccess, States, Stored};
use super::receipt;
use crate::encoding::format::{self, Record, millis};
use crate::entity::Entity;
use crate::entity::runner::{self, Cause, Input};
use crate::owner::admission::byte_budget::{Permit, SMALL};
use crate::owner::admission::deadlines::Deadlines;
use crate::owner::admission::key_locks::{KeyLock, Obstacle};
use crate::owner::health::monitor::{Monitor, Problem};
use crate::owner::shard::commit_queue::CommitQueue;
use crate::owner::shard::journal::Effects;
use crate::owner::shard::loaded::{LoadedShard, Staged, moved};
use crate::planted::Bug;
use crate::settings::Settings;
use crate::store::Receipt;
use crate::wire::{Attempt, Operation, Refusal};

/// Half of what one caller may have in flight to a member.
const WATCHERS_MAX: usize = 16_384;

pub(crate) struct Requests<E> {
    handler: Arc<Handler<E>>,
    states: Arc<States>,
    committer: Arc<CommitQueue>,
    monitor: Arc<Monitor>,
    watchers: Semaphore,
    id_retention: Duration,
}

/// What a reader gets if the key still has the revision that it knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfUnchanged {
    Record,
    Revision,
}

/// One attempt of a caller.
struct Request<'a> {
    visit: KeyAccess<'a>,
    patience: Deadlines,
    key_lock: &'a KeyLock<'a>,
}

/// An answer that may leave once its turn is committed.
struct Pending {
    staged: Staged,
    outcome: Result<Bytes, Refusal>,
    /// The memory of a long answer.
    _room: Option<Permit>,
}

/// What is known of an id without the store.
enum Recalled {
    NeverApplied,
    Receipt(Bytes),
    Nothing,
}

impl Request<'_> {
    const fn admit(&mut self) {
        self.patience.admit();
        self.visit.priority = self.patience.priority();
    }
}

impl<E: Entity> Requests<E> {
    pub(crate) fn new(
        handler: Arc<Handler<E>>,
        states: Arc<States>,
        committer: Arc<CommitQueue>,
        monitor: Arc<Monitor>,
        settings: &Settings,
    ) -> Self {
        let Settings { id_retention, .. } = *settings;
        Self { handler, states, committer, monitor, watchers: Semaphore::new(WATCHERS_MAX), id_retention }
    }

    pub(crate) async fn answer(
        &self,
        loaded: &Arc<LoadedShard>,
        (key, operation): (&str, &Operation),
        patience_ms: u64,
        if_unchanged: IfUnchanged,
    ) -> Result<Bytes, Refusal> {
        format::check_len("the key", key).map_err(Refusal::Failed)?;
        if self.handler.shard_of(key) != loaded.index() {
            return Err(Refusal::Failed("the key belongs to another shard".into()));
        }
        self.monitor.activity().handle_request(key);
        let work = pin!(async {
            let len = match operation {
                Operation::Ask { request, unread, .. } => request.len() + unread.len() * size_of::<u32>(),
                Operation::Read { .. } => 0,
            };
            let key_lock = &loaded.keys.get(key.as_bytes(), len).inspect_err(|_full| self.report_busy(key))?;
            let patience = Deadlines::new(Instant::now(), patience_ms);
            let visit =
                KeyAccess { loaded, key, priority: patience.priority(), latest: Some(patience.latest), ticket: None };
            let attempt_of = Request { visit, patience, key_lock };
            let pending = match operation {
                Operation::Ask { id, attempt, version, request, unread } => {
                    runner::check_request::<E>(*version, request)?;
                    self.ask(attempt_of, id, *attempt, (*version, request, unread)).await
                }
                Operation::Read { unless } => Box::pin(self.read(attempt_of, *unless, if_unchanged)).await,
            };
            pending.inspect_err(|_refused| key_lock.note_refusal())
        });
        let Pending { staged, outcome, _room } =
            loaded.stopping.run_until_cancelled(work).await.ok_or_else(moved)??;
        if let Err(Refusal::Failed(reason) | Refusal::Again(reason)) = &outcome {
            self.monitor.report(Problem::KeyFails, &format!("a request for the key {key:?} failed: {reason}"));
        }
        if !(Bug::RevealsUncommitted.is_planted() && matches!(operation, Operation::Read { .. })) {
            staged.committed().await?;
        }
        outcome
    }

    fn report_busy(&self, key: &str) {
        let problem = format!("the key {key:?} has more requests than it can answer: look for a slow handler or store");
        self.monitor.report(Problem::KeyOverloaded, &problem);
    }

    async fn acquire<'a>(
        &self,
        lock: &'a KeyLock<'a>,
        request: &mut Request<'_>,
    ) -> Result<SemaphorePermit<'a>, Refusal> {
        if let Some(turn) = lock.try_acquire() {
            return Ok(turn);
        }
        request.visit.ticket = None;
        // A caller gives an attempt this much only if it has as much or more.
        let may_have_more_time = request.patience.latest.saturating_duration_since(Instant::now()) > E::TIMEOUT;
        let outcome = lock.acquire(&mut request.patience).await;
        // With only the rest of its patience, each in the line would begin a look-up and give it up.
        request.admit();
        outcome.map_err(|obstacle| {
            let key = request.visit.key;
            if obstacle == Obstacle::Message {
                let problem =
                    format!("requests for the key {key:?} wait for a slow message: give slow calls keys of their own");
                self.monitor.report(Problem::KeyOverloaded, &problem);
            } else {
                self.report_busy(key);
            }
            match obstacle {
                Obstacle::Message if may_have_more_time => {
                    Refusal::Again("a message's handler keeps the key busy".into())
                }
                Obstacle::Message | Obstacle::Requests => Refusal::Busy,
                Obstacle::LongRequests => Refusal::Full("3 MB of requests wait for the key".into()),
            }
        })
    }

    /// The door: a request costs the store nothing before it has room in a commit.
    async fn enter(&self, Request { visit, .. }: &mut Request<'_>) -> Result<(), Refusal> {
        if visit.ticket.is_none() {
            visit.ticket = Some(self.committer.ticket(visit.loaded, visit.priority).await?);
        }
        Ok(())
    }

    async fn ask(
        &self,
        mut request: Request<'_>,
        id: &Bytes,
        attempt: Option<Attempt>,
        (version, body, unread): (u32, &[u8], &BTreeSet<u32>),
    ) -> Result<Pending, Refusal> {
        let Request { visit: KeyAccess { loaded, key, .. }, key_lock, .. } = request;
        let id_lock = loaded.ids.get(id, 0)?;
        let _only_attempt = self.acquire(&id_lock, &mut request).await?;
        let (receipt, turn) = match recall(loaded, id, attempt)? {
            Recalled::NeverApplied => (None, None),
            Recalled::Receipt(receipt) => (Some(receipt), None),
            Recalled::Nothing => Box::pin(self.look_up(&mut request, id, attempt)).await?,
        };
        if let Some(receipt) = receipt {
            drop(turn);
            let (group, shard, token) = (&self.monitor.group, loaded.index(), loaded.token());
            tracing::debug!(target: "cluster_durable::owner::requests", group, shard, token, id = hex::encode(id), "a request is answered from its receipt");
            return self.confirm(&mut request, receipt::outcome_in(&receipt, body), None).await;
        }
        let (_turn, record) = match turn {
            Some(turn_and_record) => turn_and_record,
            None => {
                let turn = self.acquire(key_lock, &mut request).await?;
                self.enter(&mut request).await?;
                (turn, self.states.record(&mut request.visit).await?)
            }
        };
        request.admit();
        let (record, mut room) = self.states.admit(&mut request.visit, record).await?;
        let now = UNIX_EPOCH + Duration::from_millis(self.monitor.wall_clock_ms());
        let database = &self.handler.database;
        let is_strict = LazyLock::new(|| Context::current().is_some_and(|from| database.is_strict(from.node())));
        let may_be_newer = &|field| version >= E::VERSION && !unread.contains(&field) && *is_strict;
        let input = Input { key, id, record, request: body, may_be_newer, now, cause: Cause::Request };
        let (mut effects, outcome) = without_ticket_if_slow(&mut request.visit.ticket, self.handler.run(input)).await;
        let is_remembered = match attempt {
            // A first attempt that changes nothing either gives the only answer, or is as if it had never run.
            Some(attempt) => attempt.is_repeat || !effects.changes_nothing(),
            None => outcome.is_ok(),
        };
        if is_remembered && let Some(body) = receipt::body(body, &outcome) {
            let expires = match attempt {
                _ if Bug::ForgetsIdsEarly.is_planted() => 0,
                Some(attempt) => millis(Duration::from_millis(attempt.expires)),
                None => loaded.clock() + millis(self.id_retention),
            };
            effects.receipt = Some((id.clone(), Receipt { expires, body }));
            effects.receipt_key = attempt.is_none().then(|| key.to_owned());
        }
        let weight = effects.weight() + outcome.as_ref().map_or(0, Bytes::len);
        let is_long = weight > SMALL;
        if is_long {
            room.resize(weight);
        }
        let staged = self.states.stage(&mut request.visit, key_lock, effects).await?;
        Ok(Pending { staged, outcome, _room: is_long.then_some(room) })
    }

    /// Reads an id's receipt. If the key is free and its state is not in memory, it takes the turn and reads both at once.
    /// Otherwise it leaves the turn to others, so that the look-ups of a busy key overlap.
    async fn look_up<'a>(
        &self,
        request: &mut Request<'a>,
        id: &Bytes,
        attempt: Option<Attempt>,
    ) -> Result<(Option<Bytes>, Option<(SemaphorePermit<'a>, Stored)>), Refusal> {
        let admits_twice = Bug::AdmitsTwice.is_planted();
        let mut turn = request.key_lock.try_acquire();
        if admits_twice || self.states.in_memory(&request.visit)?.is_some() {
            turn = None;
        }
        self.enter(request).await?;
        let (receipt, record) = self.states.look_up(&mut request.visit, Some(id), turn.is_some()).await?;
        if !admits_twice {
            request.admit();
        }
        // It may have been deleted while the look-up waited.
        check_expiry(request.visit.loaded, attempt)?;
        Ok((receipt, turn.map(|turn| (turn, record))))
    }

    /// Stages a turn without effects. Its commit shows that all before it counts, and that this node was still the owner.
    async fn confirm(
        &self,
        request: &mut Request<'_>,
        outcome: Result<Bytes, Refusal>,
        _room: Option<Permit>,
    ) -> Result<Pending, Refusal> {
        self.enter(request).await?;
        let staged = self.states.stage(&mut request.visit, request.key_lock, Effects::default()).await?;
        Ok(Pending { staged, outcome, _room })
    }

    async fn read(
        &self,
        mut request: Request<'_>,
        mut unless: Option<u64>,
        if_unchanged: IfUnchanged,
    ) -> Result<Pending, Refusal> {
        // Its patience is the time for which it waits for a change.
        let until = std::mem::replace(&mut request.patience.until, request.patience.latest);
        request.visit.priority = request.patience.priority();
        let key_lock = request.key_lock;
        let loaded = request.visit.loaded;
        let arrived_after = loaded.journal(|journal| journal.last_turn())?;
        let mut room = None;
        let record = loop {
            let changed = key_lock.changed().notified();
            // A state that is in memory does not wait for a running handler.
            let record = match self.states.in_memory(&request.visit)? {
                Some(record) => record,
                None => {
                    let _turn = self.acquire(key_lock, &mut request).await?;
                    self.states.record(&mut request.visit).await?
                }
            };
            let revision = Record::revision_of(record.as_deref().unwrap_or_default());
            if unless != Some(revision) {
                room = room.or_else(|| self.states.try_hold(&request.visit, &record));
                if room.is_some() {
                    break record;
                }
                room = Some(self.states.hold(&mut request.visit, record).await?);
                continue;
            }
            drop(record);
            let _places = self.places_to_watch(&request.visit)?;
            if timeout_at(until, changed).await.is_ok() {
                continue;
            }
            if if_unchanged == IfUnchanged::Revision {
                return self
                    .confirm(&mut request, Ok(Record { version: 0, revision, value: &[] }.to_bytes()), None)
                    .await;
            }
            unless = None;
        };
        let revision = Record::revision_of(record.as_deref().unwrap_or_default());
        let outcome = runner::check_state::<E>(record.as_deref()).map(|()| record.unwrap_or_default());
        // A change that came after the read has a commit of its own, which confirms as much.
        if revision > arrived_after && revision <= loaded.journal(|journal| journal.last_turn())? {
            return Ok(Pending {
                staged: loaded.follow(revision, self.committer.room.force(0))?,
                outcome,
                _room: room,
            });
        }
        self.confirm(&mut request, outcome, room).await
    }

    fn places_to_watch<'a>(&'a self, visit: &KeyAccess<'a>) -> Result<[SemaphorePermit<'a>; 2], Refusal> {
        let full = |_none| {
            self.report_busy(visit.key);
            Refusal::Full("too many readers wait for changes in the key's shard or at its owner".into())
        };
        Ok([visit.loaded.watchers.try_acquire().map_err(full)?, self.watchers.try_acquire().map_err(full)?])
    }
}

fn check_expiry(loaded: &LoadedShard, attempt: Option<Attempt>) -> Result<(), Refusal> {
    if attempt.is_some_and(|attempt| attempt.expires <= loaded.clock()) { Err(Refusal::Expired) } else { Ok(()) }
}

fn recall(loaded: &LoadedShard, id: &Bytes, attempt: Option<Attempt>) -> Result<Recalled, Refusal> {
    check_expiry(loaded, attempt)?;
    loaded.journal(|journal| {
        if attempt.is_some_and(|attempt| journal.is_first(attempt)) {
            return Recalled::NeverApplied;
        }
        journal.receipt(id).map_or(Recalled::Nothing, Recalled::Receipt)
    })
}

/// Handlers that wait must not keep the door shut.
async fn without_ticket_if_slow<T>(ticket: &mut Option<Permit>, handler: impl Future<Output = T>) -> T {
    let mut handler = pin!(handler);
    poll_fn(|context| {
        let polled = handler.as_mut().poll(context);
        ticket.take_if(|_| polled.is_pending());
        polled
    })
    .await
}
