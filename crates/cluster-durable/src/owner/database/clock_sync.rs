//! Follows a store's clock through the answers to its polls, for all groups that a node serves from it.

use std::io;
use std::sync::{Arc, Mutex};

use tokio::time::Instant;

use super::clock::StoreClock;
use crate::store::calls::{bounded, check_count};
use crate::store::{Group, Now, Polled, Position, Store};
use crate::sync::lock;

pub(crate) struct ClockSync {
    store: Arc<dyn Store>,
    clock: Mutex<StoreClock>,
}

impl ClockSync {
    pub(crate) fn new(store: Arc<dyn Store>) -> Arc<Self> {
        Arc::new(Self { store, clock: Mutex::default() })
    }

    pub(crate) const fn store(&self) -> &Arc<dyn Store> {
        &self.store
    }

    /// `None` if the store has never told its time.
    pub(crate) fn read(&self) -> Option<u64> {
        lock(&self.clock).read(Instant::now())
    }

    pub(crate) async fn poll(&self, after: &[(Group, Position)], now: Now) -> io::Result<Polled> {
        let sent = Instant::now();
        let polled = bounded(self.store.poll(after, now)).await?;
        if let Some(unix_ms) = polled.clock {
            lock(&self.clock).handle_sample(sent, Instant::now(), unix_ms);
        }
        check_count(&polled.first, after.len()).map(|()| polled)
    }
}
