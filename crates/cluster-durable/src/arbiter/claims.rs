//! The shards that this process asks for or has, and what the store has yet to hear of them. It does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

/// The pause after a first refusal. It doubles, until the claim only goes along with the heartbeats.
const PAUSE_MIN: Duration = Duration::from_millis(8);

/// The most claims in one call, and the most releases. It must end well before the terms do.
const BATCH_MAX: usize = 1_024;

/// A group's id, and a shard.
pub(super) type Key = (u32, u32);

/// `T` is what a claim that succeeds is answered with.
pub(super) struct Claims<T>(BTreeMap<Key, Entry<T>>);

struct Entry<T> {
    state: ClaimState<T>,
    /// Whether the store may name this process as the owner.
    may_be_owner: bool,
    /// While there are any, the shard is not released between two terms.
    successions: u32,
    /// The token of an owner that has handed the shard over.
    after: Option<u64>,
}

enum ClaimState<T> {
    Nothing,
    Waiting { answer: oneshot::Sender<T>, retry_at: Instant, pause: Duration },
    Holding,
}

impl<T> Entry<T> {
    const fn is_in_use(&self) -> bool {
        !matches!(self.state, ClaimState::Nothing) || self.successions > 0
    }

    fn retry(&mut self, now: Instant) {
        if let ClaimState::Waiting { retry_at, pause, .. } = &mut self.state {
            (*retry_at, *pause) = (now, Duration::ZERO);
        }
    }
}

impl<T> Claims<T> {
    pub(super) const fn new() -> Self {
        Self(BTreeMap::new())
    }

    fn entry(&mut self, key: Key) -> &mut Entry<T> {
        self.0.entry(key).or_insert(Entry {
            state: ClaimState::Nothing,
            may_be_owner: false,
            successions: 0,
            after: None,
        })
    }

    pub(super) fn claim(&mut self, now: Instant, key: Key) -> oneshot::Receiver<T> {
        let (answer, granted) = oneshot::channel();
        self.entry(key).state = ClaimState::Waiting { answer, retry_at: now, pause: Duration::ZERO };
        granted
    }

    /// Ends a claim, or the term that it has brought.
    pub(super) fn withdraw(&mut self, key: Key) {
        self.entry(key).state = ClaimState::Nothing;
    }

    pub(super) fn begin_succession(&mut self, key: Key) {
        self.entry(key).successions += 1;
    }

    pub(super) fn end_succession(&mut self, key: Key) {
        self.entry(key).successions -= 1;
    }

    pub(super) fn take_over(&mut self, now: Instant, key: Key, token: u64) {
        let entry = self.entry(key);
        entry.after = Some(token);
        entry.retry(now);
    }

    /// A row has gone, so its shards are free.
    pub(super) fn retry_all(&mut self, now: Instant) {
        self.0.values_mut().for_each(|entry| entry.retry(now));
    }

    /// The store knows no claim of a new row.
    pub(super) fn handle_new_row(&mut self) {
        self.0.values_mut().for_each(|entry| entry.may_be_owner = false);
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.0.values().any(Entry::is_in_use)
    }

    pub(super) fn released(&self) -> impl Iterator<Item = Key> {
        let released = self.0.iter().filter(|(_, entry)| entry.may_be_owner && !entry.is_in_use());
        released.map(|(key, _)| *key).take(BATCH_MAX)
    }

    /// The claims to send, with the tokens that they follow.
    pub(super) fn send_due(&mut self, now: Instant, may_claim: impl Fn(Key) -> bool) -> Vec<(Key, Option<u64>)> {
        let due = self.0.iter().filter_map(|(key, entry)| match entry.state {
            ClaimState::Waiting { retry_at, pause, .. } if retry_at <= now && may_claim(*key) => {
                Some((!pause.is_zero(), retry_at, *key))
            }
            _ => None,
        });
        // Those that have not been refused go first, and then the others in turns.
        let mut due = Vec::from_iter(due);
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
        let retries = self.0.iter().filter(|(key, _)| may_claim(**key)).filter_map(|(_, entry)| match entry.state {
            ClaimState::Waiting { retry_at, pause, .. } if pause < interval / 2 => Some(retry_at),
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

    pub(super) fn handle_grant(&mut self, key: Key, grant: T) {
        let entry = self.entry(key);
        entry.after = None;
        entry.state = match std::mem::replace(&mut entry.state, ClaimState::Nothing) {
            ClaimState::Waiting { answer, .. } => {
                answer.send(grant).map_or(ClaimState::Nothing, |()| ClaimState::Holding)
            }
            other => other,
        };
    }

    /// `after` is as it was sent.
    pub(super) fn handle_refusal(&mut self, now: Instant, key: Key, after: Option<u64>, interval: Duration) {
        let entry = self.entry(key);
        let was_handed_over_meanwhile = entry.after != after;
        if let ClaimState::Waiting { retry_at, pause, .. } = &mut entry.state
            && !was_handed_over_meanwhile
        {
            *pause = (2 * *pause).max(PAUSE_MIN).min(interval / 2);
            *retry_at = now + *pause;
        }
    }
}
