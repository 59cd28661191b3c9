//! A lock table: a FIFO lock for each *name*, which is a key or a request's id.
//!
//! A *user* is a `KeyLock`, whether or not it holds the lock. A name has an entry exactly as long as it has users.
//!
//! Only one message of a key is at the lock at a time, so a request waits for at most one message's handler. That time
//! extends the request's `admit_by` deadline, but never past `finish_by`. If the request is refused all the same, the
//! next message pauses to let the caller's *repeat*, its next attempt, go first, so slow messages do not starve
//! requests.
//!
//! A *request* has a caller that waits for the answer. A *message* was left in the store by a handler, and has no
//! caller. A waiting request is refused at `admit_by`. The later `finish_by` leaves just the time to commit and answer.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_manager::types::internal::sync::Mutex;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::deadlines::Deadlines;
use crate::encoding::format::ROW_OVERHEAD;
use crate::wire::Refusal;

/// One name may take three quarters of the small requests that a caller may have in flight to a shard, so that other
/// keys get through. That limit is `IN_FLIGHT_BYTES_MAX` in `cluster-shards`, at 1 KiB a request.
const USERS_MAX: usize = 3_000;

/// A lock is *crowded* if the requests at it have more bytes than this, which is the same share as `USERS_MAX`.
const BYTES_MAX: usize = USERS_MAX * ROW_OVERHEAD;
/// At a crowded lock, a request waits only for as long as a quick handler takes for a burst.
const CROWDED_WAIT: Duration = Duration::from_millis(100);

/// How often a request looks whether a message still has the lock.
const RECHECK: Duration = Duration::from_millis(100);

/// If a request is refused after messages have delayed it for this long, the next message yields to its repeat.
const LONG_MESSAGE: Duration = Duration::from_secs(1);

/// A message yields for this long, which covers a caller's longest pause and the travel time of its repeat.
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
#[derive(Clone, Copy, Default)]
struct MessageTime {
    /// The sum over the messages that have released the lock.
    ended: Duration,
    running_since: Option<Instant>,
    /// The next message waits until this time, by which a refused request may have come back.
    yields_until: Option<Instant>,
}

impl MessageTime {
    fn total(&self) -> Duration {
        self.ended + self.running_since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

/// A handle that keeps a name's lock in the table. Having the handle does not mean holding the lock.
pub(crate) struct KeyLock<'a> {
    locks: &'a KeyLocks,
    name: &'a [u8],
    state: Arc<LockState>,
    bytes: usize,
    is_crowded: bool,
    has_waited_for_message: AtomicBool,
}

/// What has kept a request from the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// Other requests held the lock until the deadline.
    Requests,
    /// The lock was crowded.
    LongRequests,
    /// Messages held the lock for longer than the deadline could be extended.
    Message,
}

/// The guard of a message that holds the lock. Dropping the guard records for how long it was held.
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

    /// Adds a user, and also returns how many users the name has now.
    fn enter<'a>(&'a self, name: &'a [u8], bytes: usize) -> (KeyLock<'a>, usize) {
        let mut entries = self.0.lock();
        let new = || LockState { turn: Semaphore::new(1), changed: Notify::new(), messages: Mutex::default() };
        let entry = entries.entry(name.into()).or_insert_with(|| Entry { state: Arc::new(new()), users: 0, bytes: 0 });
        entry.users += 1;
        entry.bytes += bytes;
        let is_crowded = entry.bytes > BYTES_MAX;
        let state = Arc::clone(&entry.state);
        let has_waited_for_message = AtomicBool::new(false);
        (KeyLock { locks: self, name, state, bytes, is_crowded, has_waited_for_message }, entry.users)
    }
}

impl KeyLock<'_> {
    pub(crate) fn try_acquire(&self) -> Option<SemaphorePermit<'_>> {
        self.state.turn.try_acquire().ok()
    }

    /// Takes the lock for a request, and extends `deadlines.admit_by` by the time for which messages held it.
    pub(crate) async fn acquire(&self, deadlines: &mut Deadlines) -> Result<SemaphorePermit<'_>, Obstacle> {
        match self.try_acquire() {
            Some(turn) => Ok(turn),
            // The wait is boxed, so that the future of the usual request carries no timer.
            None => Box::pin(self.wait(deadlines)).await,
        }
    }

    async fn wait(&self, deadlines: &mut Deadlines) -> Result<SemaphorePermit<'_>, Obstacle> {
        // One future serves all rounds of the loop, so the request keeps its position in the queue.
        let mut turn = pin!(async { self.state.turn.acquire().await.expect("nobody closes it") });
        if self.is_crowded {
            let until = deadlines.admit_by.min(Instant::now() + CROWDED_WAIT);
            return timeout_at(until, turn).await.map_err(|_elapsed| Obstacle::LongRequests);
        }
        let original_deadline = deadlines.admit_by;
        let message_time_before = self.state.messages.lock().total();
        let mut wakes_at = original_deadline;
        loop {
            let acquired = timeout_at(wakes_at, &mut turn).await;
            let now = Instant::now();
            let messages = *self.state.messages.lock();
            let extension = messages.total().saturating_sub(message_time_before);
            deadlines.admit_by = deadlines.finish_by.min(original_deadline + extension);
            self.has_waited_for_message.store(extension >= LONG_MESSAGE, Ordering::Relaxed);

            let is_out_of_time = now >= deadlines.admit_by;
            let is_message_at_fault = now < original_deadline + extension;
            let is_message_running = messages.running_since.is_some();
            wakes_at = match acquired {
                Ok(turn) => return Ok(turn),
                Err(_) if is_out_of_time && is_message_at_fault => return Err(Obstacle::Message),
                Err(_) if is_out_of_time => return Err(Obstacle::Requests),
                // The deadline recedes while a message runs, so a request that is just short of it would spin.
                Err(_) if is_message_running => deadlines.admit_by.max(now + RECHECK).min(deadlines.finish_by),
                Err(_) => deadlines.admit_by,
            };
        }
    }

    pub(crate) fn has_other_users(&self) -> bool {
        self.locks.0.lock()[self.name].users > 1
    }

    /// Makes the next message yield, if a message has delayed the request that is now refused.
    pub(crate) fn note_refusal(&self) {
        if self.has_waited_for_message.load(Ordering::Relaxed) {
            self.state.messages.lock().yields_until = Some(Instant::now() + REPEAT_TIME);
        }
    }

    pub(crate) async fn acquire_for_message(&self) -> MessageTurn<'_> {
        let acquire = async || self.state.turn.acquire().await.expect("nobody closes it");
        let mut _turn = acquire().await;
        let yields_until = self.state.messages.lock().yields_until.take();
        if let Some(until) = yields_until.filter(|until| *until > Instant::now()) {
            drop(_turn);
            sleep_until(until).await;
            _turn = acquire().await;
        }
        self.state.messages.lock().running_since = Some(Instant::now());
        MessageTurn { state: &self.state, _turn }
    }

    /// Wakes the reads that wait for a change of the key's state.
    pub(crate) fn changed(&self) -> &Notify {
        &self.state.changed
    }
}

impl Drop for MessageTurn<'_> {
    fn drop(&mut self) {
        let time = &mut *self.state.messages.lock();
        time.ended += time.running_since.take().map_or(Duration::ZERO, |since| since.elapsed());
    }
}

impl Drop for KeyLock<'_> {
    fn drop(&mut self) {
        let mut entries = self.locks.0.lock();
        let entry = entries.get_mut(self.name).expect("it has a user");
        entry.users -= 1;
        entry.bytes -= self.bytes;
        if entry.users == 0 {
            entries.remove(self.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A request of `bytes` has one second to be admitted and five to finish, while `holder` keeps the lock for
    /// `held`. Returns what has stopped the request, if anything, and for how long it has waited.
    async fn request(
        locks: &KeyLocks,
        bytes: usize,
        holder: impl Sized,
        held: Duration,
    ) -> (Option<Obstacle>, Duration) {
        let start = Instant::now();
        let release = async {
            sleep_until(start + held).await;
            drop(holder);
        };
        let wait = async {
            let mut deadlines = Deadlines { admit_by: start + SECOND, finish_by: start + 5 * SECOND };
            let key = locks.get(b"k", bytes).unwrap();
            (key.acquire(&mut deadlines).await.err(), start.elapsed())
        };
        tokio::join!(biased; release, wait).1
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_message_extends_the_wait_of_a_request_and_only_up_to_its_last_deadline() {
        let locks = KeyLocks::default();
        let key = locks.get_for_message(b"k");
        let behind_request = async |held| request(&locks, 1, key.try_acquire().unwrap(), held).await;
        assert_eq!(behind_request(SECOND / 2).await, (None, SECOND / 2));
        assert_eq!(behind_request(3 * SECOND).await, (Some(Obstacle::Requests), SECOND));

        let behind_message = async |bytes, held| request(&locks, bytes, key.acquire_for_message().await, held).await;
        assert_eq!(behind_message(1, 3 * SECOND).await, (None, 3 * SECOND));
        assert_eq!(behind_message(1, 9 * SECOND).await, (Some(Obstacle::Message), 5 * SECOND));
        assert_eq!(behind_message(BYTES_MAX + 1, SECOND).await, (Some(Obstacle::LongRequests), CROWDED_WAIT));

        // The messages that ran before a request arrived give it no time.
        assert_eq!(behind_request(3 * SECOND).await, (Some(Obstacle::Requests), SECOND));
    }

    #[test]
    fn a_key_has_room_for_3_000_requests_and_for_its_bytes() {
        let locks = KeyLocks::default();
        let _held = Vec::from_iter((0..3_000).map(|_| locks.get(b"k", 0).unwrap()));
        assert!(matches!(locks.get(b"k", 0), Err(Refusal::Full(_))));
        assert_eq!([BYTES_MAX, BYTES_MAX + 1].map(|len| locks.get(b"b", len).unwrap().is_crowded), [false, true]);
    }
}
