//! Tracks without I/O which shards this process wants or holds, and so what the next heartbeat claims and releases.
//!
//! A *heartbeat* is the call that renews this process's *row* in the store's membership table, and with it each
//! *lease*, the right to own a shard. A *term* is that ownership under one fencing token.
//!
//! A *claim* asks the store for a shard's lease, and is retried with exponential back-off. A *succession* is a planned
//! move of a shard to this process.
//!
//! A claim may succeed although its answer is lost. So every shard that was ever claimed is released once it is out of
//! use, and its entry stays until the store has confirmed the release.
//!
//! An *interval* is the time between two heartbeats at rest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::failure::internal::Doubling;
use cluster_manager::internal::shards::Session;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The pause after a claim's first refusal. At half an interval, the claim only goes along with regular heartbeats.
const PAUSE_MIN: Duration = Duration::from_millis(8);

/// The most claims in one heartbeat, and the most releases. The call must end well before the leases expire.
const BATCH_MAX: usize = 1_024;

/// A group's id, and a shard.
pub(super) type Key = (u32, u32);

/// The answer to a claim that has succeeded.
pub(super) struct Lease {
    /// Says whether the lease is still valid. Each heartbeat renews it for all shards together.
    pub(super) session: Arc<Session>,
    /// The fencing token, which exceeds that of each earlier owner.
    pub(super) token: u64,
}

#[derive(Default)]
pub(super) struct Claims(BTreeMap<Key, Entry>);

struct Entry {
    phase: Phase,
    /// Whether the store may name this process as the owner.
    may_be_owner: bool,
    /// The number of successions under way, during which the shard is not released between two terms.
    successions: u32,
    /// The token of an owner that has handed the shard over.
    after: Option<u64>,
}

enum Phase {
    Idle,
    Waiting { answer: oneshot::Sender<Lease>, retry_at: Instant, pause: Duration },
    Holding,
}

impl Entry {
    const fn is_in_use(&self) -> bool {
        !matches!(self.phase, Phase::Idle) || self.successions > 0
    }

    fn retry(&mut self, now: Instant) {
        if let Phase::Waiting { retry_at, pause, .. } = &mut self.phase {
            *retry_at = now;
            *pause = Duration::ZERO;
        }
    }
}

impl Claims {
    fn entry(&mut self, key: Key) -> &mut Entry {
        self.0.entry(key).or_insert(Entry { phase: Phase::Idle, may_be_owner: false, successions: 0, after: None })
    }

    pub(super) fn claim(&mut self, now: Instant, key: Key) -> oneshot::Receiver<Lease> {
        let (answer, granted) = oneshot::channel();
        self.entry(key).phase = Phase::Waiting { answer, retry_at: now, pause: Duration::ZERO };
        granted
    }

    /// Ends a claim, or the term that it has brought.
    pub(super) fn withdraw(&mut self, key: Key) {
        self.entry(key).phase = Phase::Idle;
    }

    pub(super) fn begin_succession(&mut self, key: Key) {
        self.entry(key).successions += 1;
    }

    pub(super) fn end_succession(&mut self, key: Key) {
        self.entry(key).successions -= 1;
    }

    /// Lets the claim replace the owner that has this token, without waiting for its release.
    pub(super) fn take_over(&mut self, now: Instant, key: Key, token: u64) {
        let entry = self.entry(key);
        entry.after = Some(token);
        entry.retry(now);
    }

    /// Makes all claims due, as when a deleted row has freed its shards.
    pub(super) fn retry_all(&mut self, now: Instant) {
        self.0.values_mut().for_each(|entry| entry.retry(now));
    }

    /// A new row owns no shard, so nothing is left to release.
    pub(super) fn handle_new_row(&mut self) {
        self.0.values_mut().for_each(|entry| entry.may_be_owner = false);
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.0.values().any(Entry::is_in_use)
    }

    /// The shards that the next heartbeat releases.
    pub(super) fn released(&self) -> impl Iterator<Item = Key> {
        let released = self.0.iter().filter(|(_, entry)| entry.may_be_owner && !entry.is_in_use());
        released.map(|(key, _)| *key).take(BATCH_MAX)
    }

    /// Marks the due claims as sent, and returns each with the token of the owner that has handed its shard over.
    pub(super) fn send_due(&mut self, now: Instant, may_claim: impl Fn(Key) -> bool) -> Vec<(Key, Option<u64>)> {
        let mut due = Vec::from_iter(self.0.iter().filter_map(|(key, entry)| match entry.phase {
            Phase::Waiting { retry_at, pause, .. } if retry_at <= now && may_claim(*key) => {
                let was_refused = !pause.is_zero();
                Some((was_refused, retry_at, *key))
            }
            _ => None,
        }));
        // New claims go first, and refused claims follow in the order in which they became due.
        due.sort_unstable();
        let send = |(_, _, key)| {
            let entry = self.entry(key);
            entry.may_be_owner = true;
            (key, entry.after)
        };
        due.into_iter().take(BATCH_MAX).map(send).collect()
    }

    /// When a claim is next worth a call of its own.
    pub(super) fn next_retry(&self, interval: Duration, may_claim: impl Fn(Key) -> bool) -> Option<Instant> {
        let retries = self.0.iter().filter(|(key, _)| may_claim(**key)).filter_map(|(_, entry)| match entry.phase {
            Phase::Waiting { retry_at, pause, .. } if pause < interval / 2 => Some(retry_at),
            _ => None,
        });
        retries.min()
    }

    pub(super) fn handle_release(&mut self, key: Key) {
        self.entry(key).may_be_owner = false;
        if !self.entry(key).is_in_use() {
            self.0.remove(&key);
        }
    }

    pub(super) fn handle_grant(&mut self, key: Key, lease: Lease) {
        let entry = self.entry(key);
        entry.after = None;
        entry.phase = match std::mem::replace(&mut entry.phase, Phase::Idle) {
            Phase::Waiting { answer, .. } => answer.send(lease).map_or(Phase::Idle, |()| Phase::Holding),
            other => other,
        };
    }

    /// Backs off, unless the shard was handed over during the call. `after` is the token that the claim was sent with.
    pub(super) fn handle_refusal(&mut self, now: Instant, key: Key, after: Option<u64>, interval: Duration) {
        let entry = self.entry(key);
        let was_handed_over_meanwhile = entry.after != after;
        if let Phase::Waiting { retry_at, pause, .. } = &mut entry.phase
            && !was_handed_over_meanwhile
        {
            *pause = Doubling::new(PAUSE_MIN, interval / 2).after(*pause);
            *retry_at = now + *pause;
        }
    }
}
