//! A fair lock for each name, which takes memory only while it is used.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

use crate::lock;
use crate::wire::Refusal;

/// Three quarters of the small requests that one caller may have in flight to a shard, so that other keys get through.
const USERS_MAX: usize = 3_000;

#[derive(Default)]
pub(super) struct Locks(Mutex<HashMap<Box<[u8]>, Entry>>);

struct Entry {
    shared: Arc<Shared>,
    users: usize,
}

struct Shared {
    turn: Semaphore,
    changed: Notify,
}

/// Keeps a name's lock in the table.
pub(super) struct Lock<'a> {
    locks: &'a Locks,
    name: &'a [u8],
    shared: Arc<Shared>,
}

impl Locks {
    pub(super) fn get<'a>(&'a self, name: &'a [u8]) -> Result<Lock<'a>, Refusal> {
        let mut entries = lock(&self.0);
        let new = || Entry { shared: Arc::new(Shared { turn: Semaphore::new(1), changed: Notify::new() }), users: 0 };
        let entry = entries.entry(name.into()).or_insert_with(new);
        if entry.users == USERS_MAX {
            return Err(Refusal::Full(format!("{USERS_MAX} requests wait for the key")));
        }
        entry.users += 1;
        Ok(Lock { locks: self, name, shared: Arc::clone(&entry.shared) })
    }
}

impl Lock<'_> {
    pub(super) async fn acquire(&self, until: Instant) -> Result<SemaphorePermit<'_>, Refusal> {
        if let Ok(permit) = self.shared.turn.try_acquire() {
            return Ok(permit);
        }
        // Boxed, so that the usual request carries no timer.
        let acquired = Box::pin(timeout_at(until, self.shared.turn.acquire())).await;
        Ok(acquired.map_err(|_elapsed| Refusal::Busy)?.expect("nobody closes it"))
    }

    pub(super) fn changed(&self) -> &Notify {
        &self.shared.changed
    }
}

impl Drop for Lock<'_> {
    fn drop(&mut self) {
        let mut entries = lock(&self.locks.0);
        let entry = entries.get_mut(self.name).expect("it has a user");
        entry.users -= 1;
        if entry.users == 0 {
            entries.remove(self.name);
        }
    }
}
