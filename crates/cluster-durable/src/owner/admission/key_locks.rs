//! A fair lock for each name, which takes memory only while it is used.
//!
//! A key has only one message at its lock, so a request waits for one message's handler at most. That time does not use up
//! the request's patience. If the request is turned away all the same, the next message lets its repeat go first.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::deadlines::Deadlines;
use crate::encoding::format::ROW_OVERHEAD;
use crate::sync::lock;
use crate::wire::Refusal;

/// Three quarters of the small requests that one caller may have in flight to a shard, so that other keys get through.
const USERS_MAX: usize = 3_000;

/// The same share in bytes. Beyond it, a request waits only for as long as a quick key takes for a burst.
const BYTES_MAX: usize = USERS_MAX * ROW_OVERHEAD;
const CROWDED_WAIT: Duration = Duration::from_millis(100);

/// How often a request looks whether a message still has the lock.
const RECHECK: Duration = Duration::from_millis(100);

/// A message that has kept a request waiting for this long is to blame if that runs out of time.
const LONG_MESSAGE: Duration = Duration::from_secs(1);

/// A caller's longest pause, and the way of its repeat.
const REPEAT_TIME: Duration = Duration::from_millis(600);

#[derive(Default)]
pub(crate) struct KeyLocks(Mutex<HashMap<Box<[u8]>, Entry>>);

struct Entry {
    state: Arc<LockState>,
    users: usize,
    bytes: usize,
}

struct LockState {
    turn: Semaphore,
    changed: Notify,
    messages: Mutex<MessageTime>,
}

/// For how long messages have had the lock.
#[derive(Default)]
struct MessageTime {
    ended: Duration,
    running_since: Option<Instant>,
    /// Until then, a request that was turned away may come back.
    yields_until: Option<Instant>,
}

/// Keeps a name's lock in the table.
pub(crate) struct KeyLock<'a> {
    locks: &'a KeyLocks,
    name: &'a [u8],
    state: Arc<LockState>,
    bytes: usize,
    is_crowded: bool,
    has_waited_for_message: AtomicBool,
}

/// What has kept a request from its turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle {
    Requests,
    LongRequests,
    Message,
}

/// A message's turn.
pub(crate) struct MessageTurn<'a> {
    state: &'a LockState,
    _turn: SemaphorePermit<'a>,
}

impl KeyLocks {
    /// `bytes` is the length of a request that will wait for the lock.
    pub(crate) fn get<'a>(&'a self, name: &'a [u8], bytes: usize) -> Result<KeyLock<'a>, Refusal> {
        let (lock, users) = self.enter(name, bytes);
        if users > USERS_MAX { Err(Refusal::Full(format!("{USERS_MAX} requests wait for the key"))) } else { Ok(lock) }
    }

    pub(crate) fn get_for_message<'a>(&'a self, name: &'a [u8]) -> KeyLock<'a> {
        self.enter(name, 0).0
    }

    fn enter<'a>(&'a self, name: &'a [u8], bytes: usize) -> (KeyLock<'a>, usize) {
        let mut entries = lock(&self.0);
        let state = || LockState { turn: Semaphore::new(1), changed: Notify::new(), messages: Mutex::default() };
        let entry =
            entries.entry(name.into()).or_insert_with(|| Entry { state: Arc::new(state()), users: 0, bytes: 0 });
        entry.users += 1;
        entry.bytes += bytes;
        let is_crowded = entry.bytes > BYTES_MAX;
        (
            KeyLock {
                locks: self,
                name,
                state: Arc::clone(&entry.state),
                bytes,
                is_crowded,
                has_waited_for_message: false.into(),
            },
            entry.users,
        )
    }
}

impl KeyLock<'_> {
    pub(crate) fn try_acquire(&self) -> Option<SemaphorePermit<'_>> {
        self.state.turn.try_acquire().ok()
    }

    pub(crate) async fn acquire(&self, deadlines: &mut Deadlines) -> Result<SemaphorePermit<'_>, Obstacle> {
        match self.try_acquire() {
            Some(turn) => Ok(turn),
            // Boxed, so that the usual request carries no timer.
            None => Box::pin(self.wait(deadlines)).await,
        }
    }

    async fn wait(&self, deadlines: &mut Deadlines) -> Result<SemaphorePermit<'_>, Obstacle> {
        let mut turn = pin!(async { self.state.turn.acquire().await.expect("nobody closes it") });
        if self.is_crowded {
            let until = deadlines.admit_by.min(Instant::now() + CROWDED_WAIT);
            return timeout_at(until, turn).await.map_err(|_elapsed| Obstacle::LongRequests);
        }
        let (until, (before, _)) = (deadlines.admit_by, self.message_time());
        let mut wakes_at = until;
        loop {
            let acquired = timeout_at(wakes_at, &mut turn).await;
            let (now, (total, is_running)) = (Instant::now(), self.message_time());
            let excused = until + total.saturating_sub(before);
            deadlines.admit_by = excused.min(deadlines.finish_by);
            self.has_waited_for_message.store(excused >= until + LONG_MESSAGE, Ordering::Relaxed);
            match acquired {
                Ok(turn) => return Ok(turn),
                Err(_) if now >= deadlines.finish_by && excused > now => return Err(Obstacle::Message),
                Err(_) if now >= deadlines.admit_by => return Err(Obstacle::Requests),
                Err(_) if is_running => wakes_at = deadlines.admit_by.max(now + RECHECK).min(deadlines.finish_by),
                Err(_) => wakes_at = deadlines.admit_by,
            }
        }
    }

    /// The total, and whether a message has the lock now.
    fn message_time(&self) -> (Duration, bool) {
        let MessageTime { ended, running_since, .. } = *lock(&self.state.messages);
        (ended + running_since.map_or(Duration::ZERO, |since| since.elapsed()), running_since.is_some())
    }

    pub(crate) fn has_other_users(&self) -> bool {
        lock(&self.locks.0)[self.name].users > 1
    }

    pub(crate) fn note_refusal(&self) {
        if self.has_waited_for_message.load(Ordering::Relaxed) {
            lock(&self.state.messages).yields_until = Some(Instant::now() + REPEAT_TIME);
        }
    }

    pub(crate) async fn acquire_for_message(&self) -> MessageTurn<'_> {
        let acquire = async || self.state.turn.acquire().await.expect("nobody closes it");
        let mut _turn = acquire().await;
        let yields_until = lock(&self.state.messages).yields_until.take();
        if let Some(until) = yields_until.filter(|until| *until > Instant::now()) {
            drop(_turn);
            sleep_until(until).await;
            _turn = acquire().await;
        }
        lock(&self.state.messages).running_since = Some(Instant::now());
        MessageTurn { state: &self.state, _turn }
    }

    pub(crate) fn changed(&self) -> &Notify {
        &self.state.changed
    }
}

impl Drop for MessageTurn<'_> {
    fn drop(&mut self) {
        let time = &mut *lock(&self.state.messages);
        time.ended += time.running_since.take().map_or(Duration::ZERO, |since| since.elapsed());
    }
}

impl Drop for KeyLock<'_> {
    fn drop(&mut self) {
        let mut entries = lock(&self.locks.0);
        let entry = entries.get_mut(self.name).expect("it has a user");
        entry.users -= 1;
        entry.bytes -= self.bytes;
        if entry.users == 0 {
            entries.remove(self.name);
        }
    }
}
