//! Finds states and receipts, and stages what a turn has changed.
//!
//! A state is looked up under its key's lock, and a receipt under its id's, first in the journal and then in the store.
//! Only the holder of that lock can stage another, so a slow answer of the store is as good as a quick one.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::encoding::format::ROW_OVERHEAD;
use crate::owner::admission::byte_budget::{ByteBudget, Kind, Permit, Priority};
use crate::owner::admission::key_locks::KeyLock;
use crate::owner::database::reader::{Bodies, Reader};
use crate::owner::health::monitor::Problem;
use crate::owner::scheduler::handle::SchedulerHandle;
use crate::owner::shard::cache::Cache;
use crate::owner::shard::commit_queue::CommitQueue;
use crate::owner::shard::journal::{Effects, Journal};
use crate::owner::shard::loaded::{LoadedShard, Staged};
use crate::planted::Bug;
use crate::settings::Settings;
use crate::store::{Found, Lookup};
use crate::sync::lock;
use crate::wire::Refusal;

/// The states that handlers work on, and the answers that wait for their commit.
const WORKING_MAX: usize = 64 * 1024 * 1024;

/// `None` if the key has no state.
pub(crate) type Stored = Option<Bytes>;

pub(crate) struct States {
    inbox: Arc<SchedulerHandle>,
    committer: Arc<CommitQueue>,
    /// Apart, so that neither a backlog nor a long body delays the look-up of a request.
    of_requests: Arc<Reader>,
    of_messages: Arc<Reader>,
    of_long_bodies: Arc<Reader>,
    cache: Mutex<Cache>,
    working: Arc<ByteBudget>,
    is_decodable: fn(Option<&[u8]>) -> bool,
}

/// One turn's use of a key.
pub(crate) struct KeyAccess<'a> {
    pub(crate) loaded: &'a Arc<LoadedShard>,
    pub(crate) key: &'a str,
    pub(crate) priority: Priority,
    /// Until when it waits for a look-up that has begun.
    pub(crate) latest: Option<Instant>,
    /// Its room in a commit, if it has taken that in advance. It gives that up before any wait that is not its own fault.
    pub(crate) ticket: Option<Permit>,
}

impl States {
    pub(crate) fn new(
        inbox: &Arc<SchedulerHandle>,
        committer: Arc<CommitQueue>,
        is_decodable: fn(Option<&[u8]>) -> bool,
        settings: &Settings,
    ) -> Self {
        let reader = |bodies| Reader::new(Arc::clone(&inbox.database), bodies);
        Self {
            inbox: Arc::clone(inbox),
            committer,
            of_requests: reader(Bodies::Short),
            of_messages: reader(Bodies::Short),
            of_long_bodies: reader(Bodies::Long),
            cache: Mutex::new(Cache::new(settings.cache_bytes)),
            working: ByteBudget::new(WORKING_MAX),
            is_decodable,
        }
    }

    pub(crate) fn loops(&self) -> [BoxFuture<'static, ()>; 3] {
        [&self.of_requests, &self.of_messages, &self.of_long_bodies]
            .map(|reader| Box::pin(Arc::clone(reader).run()) as _)
    }

    pub(crate) fn cache_bytes(&self) -> usize {
        lock(&self.cache).bytes()
    }

    pub(crate) fn in_memory(&self, &KeyAccess { loaded, key, .. }: &KeyAccess<'_>) -> Result<Option<Stored>, Refusal> {
        let cached = lock(&self.cache).get(loaded.token(), key);
        if cached.is_some() || Bug::EvictsUncommitted.is_planted() {
            return Ok(cached);
        }
        loaded.journal(|journal| journal.state(key))
    }

    /// Needs the key's turn.
    pub(crate) async fn record(&self, visit: &mut KeyAccess<'_>) -> Result<Stored, Refusal> {
        match self.in_memory(visit)? {
            Some(record) => Ok(record),
            None => Ok(Box::pin(self.look_up(visit, None, true)).await?.1),
        }
    }

    /// Reads the receipt of an id, the key's record, or both in one call. The record needs the key's turn.
    pub(crate) async fn look_up(
        &self,
        visit: &mut KeyAccess<'_>,
        id: Option<&Bytes>,
        wants_record: bool,
    ) -> Result<(Option<Bytes>, Stored), Refusal> {
        let KeyAccess { loaded, key, priority, latest, .. } = *visit;
        let lookups = || {
            let state = wants_record.then(|| Lookup::State(key.to_owned()));
            Vec::from_iter(id.cloned().map(Lookup::Receipt).into_iter().chain(state))
        };
        let reader = if priority.kind == Kind::Request { &self.of_requests } else { &self.of_messages };
        let count = usize::from(id.is_some()) + usize::from(wants_record);
        let mut found = reader.read((loaded, key), lookups(), count, priority, latest).await?;
        let left_out: usize =
            found.iter().map(|found| if let Found::Length(len) = found { len.div_ceil(1024) } else { 0 }).sum();
        if left_out > 0 {
            visit.ticket = None;
            found = self
                .of_long_bodies
                .read((loaded, key), lookups(), left_out, Priority { until: latest, ..priority }, latest)
                .await?;
        }
        let mut bodies = found.into_iter().map(|found| match found {
            Found::Nothing => Ok(None),
            Found::Body(body) => Ok(Some(body)),
            Found::Length(_) => Err(Refusal::Again("the store has left out a row that it was asked for".into())),
        });
        let receipt = id.and_then(|_| bodies.next()).transpose()?.flatten();
        let record = bodies.next().transpose()?.flatten();
        if wants_record {
            self.remember(visit, &record);
        }
        Ok((receipt, record))
    }

    /// Needs the key's turn.
    fn remember(&self, visit: &KeyAccess<'_>, record: &Stored) {
        // One that is damaged is read again each time, so an operator can mend its row.
        if (self.is_decodable)(record.as_deref()) {
            lock(&self.cache).put(visit.loaded.token(), visit.key, record.clone());
        }
    }

    /// Room to keep a record, if there is some now.
    pub(crate) fn try_hold(&self, visit: &KeyAccess<'_>, record: &Stored) -> Option<Permit> {
        self.working.try_acquire(visit.priority.kind, weight(record))
    }

    /// Waits for such room. It takes the record, because those that wait must hold no state.
    pub(crate) async fn hold(&self, visit: &mut KeyAccess<'_>, record: Stored) -> Result<Permit, Refusal> {
        let weight = weight(&record);
        drop((record, visit.ticket.take()));
        self.working.acquire(visit.priority, weight).await.ok_or_else(|| {
            let problem =
                "the states in running handlers take all their memory: look for a slow handler of large states";
            self.inbox.database.monitor.report(Problem::Overloaded, problem);
            Refusal::Busy
        })
    }

    /// The record, and room for a handler that works on it. Needs the key's turn.
    pub(crate) async fn admit(&self, visit: &mut KeyAccess<'_>, record: Stored) -> Result<(Stored, Permit), Refusal> {
        if let Some(room) = self.try_hold(visit, &record) {
            return Ok((record, room));
        }
        let room = Box::pin(self.hold(visit, record)).await?;
        Ok((self.record(visit).await?, room))
    }

    /// Needs the key's turn if the effects change its state, or any of its messages.
    pub(crate) async fn stage(
        &self,
        visit: &mut KeyAccess<'_>,
        key_lock: &KeyLock<'_>,
        effects: Effects,
    ) -> Result<Staged, Refusal> {
        let KeyAccess { loaded, key, priority, .. } = *visit;
        let room = self.committer.room_for(&effects, visit.ticket.take(), priority).await?;
        let has_changed = effects.state.is_some();
        let withdrawn = effects.withdrawn.clone().filter(|_| !Bug::RunsWithdrawnMessages.is_planted());
        let publish = |journal: &Journal| {
            if let Some((_, withdrawals)) = withdrawn {
                self.inbox
                    .update(|scheduler| scheduler.withdraw(loaded.term(), key, journal.last_turn(), &withdrawals));
            }
            if has_changed {
                lock(&self.cache).put(loaded.token(), key, journal.state(key).expect("it was staged"));
                key_lock.changed().notify_waiters();
            }
        };
        self.committer.stage(loaded, effects, room, publish)
    }
}

fn weight(record: &Stored) -> usize {
    ROW_OVERHEAD + record.as_ref().map_or(0, Bytes::len)
}
