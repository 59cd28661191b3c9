//! Reads the messages that are due, and applies them.
//!
//! A message is stored under its receiver's shard. Only that shard's owner reads it, after its fence, and deletes it in
//! the commit that applies it. So no sender ever repeats one, and a message needs no receipt.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep_until};

use super::database::Database;
use super::keys::Keys;
use super::loaded::{Loaded, Registry};
use super::monitor::Trouble;
use super::scans::Scans;
use crate::entity::Entity;
use crate::planted::Bug;
use crate::settings::Settings;
use crate::store::{Message, Position};

/// The pause between two looks at all shards doubles between these while nothing is due.
const INTERVAL_MIN: Duration = Duration::from_millis(20);
const INTERVAL_MAX: Duration = Duration::from_millis(250);

const BATCH_MAX: u32 = 512;
const RUNNING_MAX: usize = 4_096;

/// Beyond its first message, a key takes at most half of what the others leave of this. The rest stay in the store, so
/// slow keys cannot fill the room.
const QUEUED_MAX: usize = 1_024;

/// Health shows messages that are later than this.
const LATE: Duration = Duration::from_secs(30);

pub(super) struct Delivery<E> {
    keys: Arc<Keys<E>>,
    database: Arc<Database>,
    registry: Arc<Registry>,
    settings: Settings,
    scans: Scans,
    running: FuturesUnordered<BoxFuture<'static, Message>>,
    /// By key, the messages that run, and those that have ended since the last read began. That read may still return them.
    taken: BTreeMap<String, BTreeSet<Position>>,
    ended: Vec<Message>,
}

impl<E: Entity> Delivery<E> {
    pub(super) fn new(
        keys: Arc<Keys<E>>,
        database: Arc<Database>,
        registry: Arc<Registry>,
        settings: &Settings,
    ) -> Self {
        Self {
            keys,
            database,
            registry,
            settings: settings.clone(),
            scans: Scans::new(),
            running: FuturesUnordered::new(),
            taken: BTreeMap::new(),
            ended: Vec::new(),
        }
    }

    pub(super) async fn run(mut self) {
        let mut interval = INTERVAL_MIN;
        let mut looked = Instant::now();
        loop {
            if self.scans.is_empty() {
                self.beside(sleep_until(looked + interval)).await;
            }
            while self.running.len() + BATCH_MAX as usize > RUNNING_MAX {
                self.ended.extend(self.running.next().await);
            }
            let began = Instant::now();
            if began >= looked + interval {
                looked = began;
                interval = INTERVAL_MAX.min(2 * interval);
                self.scans.begin(&self.registry.all(), self.database.monitor.wall_clock_ms());
            }
            let (messages, shards) = self.read().await;
            let paid_off = began + Duration::from_secs(messages.len() as u64) / self.settings.messages_per_second;
            for message in messages {
                if let Some(loaded) = shards.get(&message.position.shard)
                    && self.start(loaded, message)
                {
                    interval = INTERVAL_MIN;
                }
            }
            self.beside(sleep_until(paid_off)).await;
        }
    }

    /// Lets the messages run while `work` does.
    async fn beside<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                biased;
                Some(message) = self.running.next() => self.ended.push(message),
                output = &mut work => return output,
            }
        }
    }

    /// Returns the messages in order, and the terms in which they were read.
    async fn read(&mut self) -> (Vec<Message>, BTreeMap<u32, Arc<Loaded>>) {
        self.forget_ended();
        let batch = BATCH_MAX.min(self.settings.messages_per_second) as usize;
        let database = Arc::clone(&self.database);
        let now = database.monitor.wall_clock_ms();
        let page = self.scans.next_page(batch, now);
        let mut messages = Vec::new();
        if !page.after.is_empty() {
            messages = self.beside(database.due(&page.after, page.until, page.limit as u32)).await.unwrap_or_default();
            messages.sort_by(|a, b| a.position.cmp(&b.position));
        }
        self.scans.end_page(&page, &messages);
        if Bug::RedeliversMessages.is(self.settings.bug) {
            self.forget_ended();
        }
        self.report_lag(now);
        (messages, page.shards)
    }

    fn report_lag(&self, now: u64) {
        let oldest = self.scans.oldest();
        let lag = Duration::from_millis(oldest.map_or(0, |oldest| now.saturating_sub(oldest.position.due)));
        self.database.monitor.count(|stats| stats.message_lag = lag);
        if let Some(Message { key, .. }) = oldest
            && lag > LATE
        {
            let problem = format!(
                "a message for the key {key:?} is {} s late: if that does not fall, look for a slow handler, or raise messages_per_second",
                lag.as_secs()
            );
            self.database.monitor.report(Trouble::MessagesLate, &problem);
        }
    }

    fn forget_ended(&mut self) {
        for message in self.ended.drain(..) {
            let taken = self.taken.get_mut(&message.key).expect("it was taken");
            taken.remove(&message.position);
            if taken.is_empty() {
                self.taken.remove(&message.key);
            }
        }
    }

    fn start(&mut self, loaded: &Arc<Loaded>, message: Message) -> bool {
        let taken = self.taken.entry(message.key.clone()).or_default();
        let has_room = taken.is_empty() || taken.len() + self.running.len() < QUEUED_MAX;
        if !has_room || !taken.insert(message.position.clone()) {
            return false;
        }
        let keys = Arc::clone(&self.keys);
        let loaded = Arc::clone(loaded);
        self.running.push(Box::pin(async move {
            // If it is still in the store, a later read finds it.
            let _ = keys.deliver(&loaded, &message).await;
            message
        }));
        true
    }
}
