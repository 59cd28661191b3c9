//! Sends *hints*: best-effort notifications that tell a shard's owner of the messages that a commit has left for it.
//!
//! Hints for the same shard are coalesced, so the number of shards bounds their memory. A hint is never repeated, and
//! correctness must not depend on one: if it is lost, the messages only wait for their owner's next poll.
//! A short timer for one of this node's own shards gets its hint when it is due, so that it need not wait for a poll.
//!
//! A *timer* is a message for a set time, by the wall clock (`Now::timers`). Any other message is *plain*, and is dated
//! by the store's clock. `Hint::earliest` says when the first new message is due, and `Hint::latest` when the last
//! plain one is, or 0 if all are timers. All these times are milliseconds since 1970.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::NodeId;
use cluster_manager::types::internal::sync::Mutex;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::caller::address::Address;
use crate::owner::context::GroupContext;
use crate::owner::scheduler::lanes::Lane;
use crate::owner::scheduler::retries::Mark;
use crate::store::{Commit, Message, Now};
use crate::wire::extension::{Extension, Hint};

const TIMEOUT: Duration = Duration::from_secs(1);

/// A timer that is due within this many milliseconds is short. This also bounds the alarms of a shard.
const SHORT_TIMER_MS: u64 = 1_000;

pub(crate) struct Hints {
    group: Arc<GroupContext>,
    pending: Mutex<ByShard>,
    /// The due times of short timers, each with its shard.
    alarms: Mutex<BTreeSet<(u64, u32)>>,
    wake: Notify,
}

/// Hints by the id of the receiving group and the index of the shard.
type ByShard = BTreeMap<(u32, u32), Pending>;

struct Pending {
    hint: Hint,
    /// One of the shard's keys, by which its owner is found.
    key: String,
    address: Arc<Address>,
}

/// A message needs a hint if it may run now (`lets_run`), or is due by the clock that is ahead (`latest`). The receiver
/// reads in order of due time, so it cannot have passed any other. A row that is held or marked as running is no news,
/// because its own owner wrote it.
fn needs_hint(message: &Message, now: Now) -> bool {
    (now.lets_run(message) || message.position.due <= now.latest())
        && !matches!(Mark::of(message), Some(Mark::Running(_)))
        && Lane::holding(&message.key, &message.position).is_none()
}

fn merge(into: &mut Hint, hint: Hint) {
    into.earliest = into.earliest.min(hint.earliest);
    into.latest = into.latest.max(hint.latest);
}

impl Hints {
    pub(crate) fn new(group: Arc<GroupContext>) -> Self {
        Self { group, pending: Mutex::default(), alarms: Mutex::default(), wake: Notify::new() }
    }

    /// Gives the hints for this node's shards of the group straight to the scheduler, and queues the others for `run`.
    pub(crate) fn handle_commits(&self, commits: &[Arc<Commit>]) {
        let own = self.group.database.group();
        let mut sent = commits.iter().flat_map(|commit| commit.messages(own)).peekable();
        if sent.peek().is_none() {
            return;
        }
        let now = self.group.database.now();
        commits.iter().flat_map(|commit| &commit.sent).for_each(|message| self.set_alarm(message, now));
        let mut hints = ByShard::new();
        for (group, Message { position, key, .. }) in sent.filter(|(_, message)| needs_hint(message, now)) {
            let latest = if position.is_plain() { position.due } else { 0 };
            let hint = Hint { shard: position.shard, earliest: position.due, latest };
            if let Some(pending) = hints.get_mut(&(group.id, hint.shard)) {
                merge(&mut pending.hint, hint);
            } else if let Some(address) = self.group.routes.address_of(group) {
                hints.insert((group.id, hint.shard), Pending { hint, key: key.clone(), address });
            }
        }
        for (destination @ (group, shard), pending @ Pending { hint, .. }) in hints {
            if group == own.id && self.group.shards.has(shard) {
                self.group.scheduler.update(|scheduler| scheduler.handle_hint(hint));
            } else {
                merge(&mut self.pending.lock().entry(destination).or_insert(pending).hint, hint);
                self.wake.notify_one();
            }
        }
    }

    fn set_alarm(&self, Message { position, failures, .. }: &Message, now: Now) {
        let is_new_timer = !position.is_plain() && *failures == 0;
        let is_short = (now.timers + 1..=now.timers + SHORT_TIMER_MS).contains(&position.due);
        if is_new_timer && is_short && self.group.shards.has(position.shard) {
            self.alarms.lock().insert((position.due, position.shard));
            self.wake.notify_one();
        }
    }

    /// Hints at the timers that are due, and returns the time until the next one.
    fn fire_alarms(&self) -> Option<Duration> {
        let mut alarms = self.alarms.lock();
        loop {
            let (due, shard) = *alarms.first()?;
            let now = self.group.address.host.wall_clock_ms();
            if due > now {
                return Some(Duration::from_millis(due - now));
            }
            alarms.pop_first();
            self.group.scheduler.update(|scheduler| scheduler.handle_hint(Hint { shard, earliest: due, latest: 0 }));
        }
    }

    /// Sends the queued hints. Each owner gets one call at a time for a group, so a slow owner delays no other.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut calls = FuturesUnordered::new();
        let mut in_flight = BTreeSet::new();
        loop {
            let next_alarm = self.fire_alarms();
            tokio::select! {
                biased;
                Some(receiver) = calls.next() => drop(in_flight.remove(&receiver)),
                () = self.wake.notified() => {}
                () = sleep(next_alarm.unwrap_or_default()), if next_alarm.is_some() => {}
            }
            let mut by_receiver = BTreeMap::<(u32, NodeId), (Arc<Address>, Vec<Hint>)>::new();
            self.pending.lock().retain(|(group, _), Pending { hint, key, address }| {
                // A shard without an owner needs no hint, because its next owner reads all its messages.
                let Some(owner) = address.shards.owner(key) else { return false };
                let receiver = (*group, owner);
                let has_to_wait = in_flight.contains(&receiver);
                if !has_to_wait {
                    by_receiver.entry(receiver).or_insert_with(|| (Arc::clone(address), Vec::new())).1.push(*hint);
                }
                has_to_wait
            });
            for (receiver, (address, hints)) in by_receiver {
                in_flight.insert(receiver.clone());
                calls.push(async move {
                    drop(address.ask(hints[0].shard, Extension::Hints(hints), TIMEOUT).await);
                    receiver
                });
            }
        }
    }
}
