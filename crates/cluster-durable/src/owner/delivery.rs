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
use super::scans::{Age, Page, Scans};
use crate::entity::Entity;
use crate::planted::Bug;
use crate::settings::Settings;
use crate::store::{Message, Position};

/// The pause between two looks at all shards doubles between these while nothing is due.
const INTERVAL_MIN: Duration = Duration::from_millis(20);
const INTERVAL_MAX: Duration = Duration::from_millis(250);

/// This much unused time counts towards later reads, so that those which find nothing do not lower the rate.
const CREDIT_MAX: Duration = Duration::from_millis(100);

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
    interval: Duration,
    /// When the rate allows the next read.
    paid_off: Instant,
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
            interval: INTERVAL_MIN,
            paid_off: Instant::now(),
            running: FuturesUnordered::new(),
            taken: BTreeMap::new(),
            ended: Vec::new(),
        }
    }

    pub(super) async fn run(mut self) {
        let mut looked = Instant::now();
        loop {
            if self.scans.is_empty() {
                self.beside(sleep_until(looked + self.interval)).await;
            }
            if Instant::now() >= looked + self.interval {
                looked = Instant::now();
                self.interval = INTERVAL_MAX.min(2 * self.interval);
                self.scans.begin(&self.registry.all(), self.database.monitor.wall_clock_ms());
            }
            let recent = self.take_batch(Age::Recent).await;
            let overdue = self.take_batch(Age::Overdue).await;
            self.database.monitor.count(|stats| stats.message_lag = recent.max(overdue));
        }
    }

    /// Starts about one batch of messages, and returns how late the oldest was.
    async fn take_batch(&mut self, age: Age) -> Duration {
        let rate = self.settings.messages_per_second;
        // The other lane must have its turn several times a second.
        let batch = (rate / 8).clamp(1, BATCH_MAX) as usize;
        let mut count = 0;
        let mut lag = Duration::ZERO;
        while count < batch {
            while self.running.len() + BATCH_MAX as usize > RUNNING_MAX {
                self.ended.extend(self.running.next().await);
            }
            let began = Instant::now();
            let now = self.database.monitor.wall_clock_ms();
            let Some(page) = self.scans.next_page(age, BATCH_MAX.min(rate) as usize, now) else { break };
            let messages = self.read(&page, batch).await;
            count += messages.len();
            lag = lag.max(self.check_lag(&messages, now));
            let unused = began.saturating_duration_since(self.paid_off + CREDIT_MAX);
            self.paid_off += unused + Duration::from_secs(messages.len() as u64) / rate;
            for message in messages {
                if let Some(loaded) = page.loaded(message.position.shard)
                    && self.start(loaded, message)
                {
                    self.interval = INTERVAL_MIN;
                }
            }
            self.beside(sleep_until(self.paid_off)).await;
        }
        lag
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

    /// Returns the messages in order.
    async fn read(&mut self, page: &Page, batch: usize) -> Vec<Message> {
        self.forget_ended();
        let database = Arc::clone(&self.database);
        let (known, after) = (page.known(), page.after());
        let limit = (batch / after.len()).max(1);
        let mut messages =
            self.beside(database.due(&known, &after, page.until, limit as u32)).await.unwrap_or_default();
        messages.sort_by(|a, b| a.position.cmp(&b.position));
        self.scans.end_page(page, limit, &messages);
        if Bug::RedeliversMessages.is(self.settings.bug) {
            self.forget_ended();
        }
        messages
    }

    fn check_lag(&self, messages: &[Message], now: u64) -> Duration {
        let oldest = messages.iter().min_by_key(|message| message.position.due);
        let lag = Duration::from_millis(oldest.map_or(0, |oldest| now.saturating_sub(oldest.position.due)));
        if let Some(Message { key, .. }) = oldest
            && lag > LATE
        {
            let problem = format!(
                "a message for the key {key:?} is {} s late: if that does not fall, look for a slow handler, or raise messages_per_second",
                lag.as_secs()
            );
            self.database.monitor.report(Trouble::MessagesLate, &problem);
        }
        lag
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
