//! A node's own keys: limits, times to live, and how often a version is published.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_types::{Blame, Blamed, Instant, Life};

use super::member::{Edit, MemberKeys, MemberKeysInternals};
use super::{KEY_LEN_MAX, KEY_OVERHEAD, MEMBER_SIZE_MAX, VALUE_LEN_MAX};

/// Every member checks a signature for each published version, so a writer publishes ten a second at most.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(100);

/// After a pause, three versions go out without waiting.
const PUBLISH_BURST: Duration = Duration::from_millis(200);

/// A longer time to live counts as this one, because some clocks would overflow.
const TTL_MAX: Duration = Duration::from_secs(30 * 365 * 86_400);

/// Changes that every reader sees together. Of two changes to one key, the later one counts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[must_use = "a batch changes nothing until it is applied"]
pub struct KeyBatch(BTreeMap<Arc<str>, Option<(Bytes, Option<Duration>)>>);

impl KeyBatch {
    /// An empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a key for the rest of this node's life. An earlier time to live no longer applies.
    pub fn set(mut self, key: &str, value: impl AsRef<[u8]>) -> Self {
        self.0.insert(key.into(), Some((Bytes::copy_from_slice(value.as_ref()), None)));
        self
    }

    /// Sets a key, and removes it after `ttl` unless it is set again.
    pub fn set_for(mut self, key: &str, value: impl AsRef<[u8]>, ttl: Duration) -> Self {
        self.0.insert(key.into(), Some((Bytes::copy_from_slice(value.as_ref()), Some(ttl))));
        self
    }

    /// Removes a key, if it is there.
    pub fn remove(mut self, key: &str) -> Self {
        self.0.insert(key.into(), None);
        self
    }

    /// The changes of both batches. For a key that both name, the later one counts.
    pub fn followed_by(mut self, later: Self) -> Self {
        self.0.extend(later.0);
        self
    }
}

/// Why keys were not written. Nothing of the batch has taken effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// A key is empty.
    #[error("a key must not be empty")]
    EmptyKey,
    /// A key is longer than [`KEY_LEN_MAX`].
    #[error("the key that begins with {start:?} is {len} bytes long: at most {KEY_LEN_MAX} are allowed")]
    KeyTooLong {
        /// Its first characters.
        start: String,
        /// Its length in bytes.
        len: usize,
    },
    /// A value is longer than [`VALUE_LEN_MAX`].
    #[error(
        "the value of {key:?} is {len} bytes long: at most {VALUE_LEN_MAX} are allowed; split it over several keys"
    )]
    ValueTooLong {
        /// Its key.
        key: String,
        /// Its length in bytes.
        len: usize,
    },
    /// This node's keys would be larger than [`MEMBER_SIZE_MAX`].
    #[error(
        "this node's keys would take {size} bytes, counting {KEY_OVERHEAD} more for each key: at most \
         {MEMBER_SIZE_MAX} are allowed; remove some"
    )]
    Full {
        /// The size that they would have.
        size: usize,
    },
    /// The node has stopped, and its keys have gone with it.
    #[error("this node has stopped")]
    Stopped,
}

impl Blamed for KeyError {
    fn blame(&self) -> Blame {
        Blame::CallerMisused
    }
}

/// The keys that a node writes.
#[derive(Debug)]
pub struct Writer {
    keys: MemberKeys,
    expiry_of: BTreeMap<Arc<str>, Instant>,
    expiries: BTreeSet<(Instant, Arc<str>)>,
    published: u64,
    /// When the versions so far would have been published at their pace.
    paced_until: Instant,
}

impl Writer {
    /// The writer of a life, without keys.
    #[must_use]
    pub fn new(life: Life) -> Self {
        let (expiry_of, expiries) = (BTreeMap::new(), BTreeSet::new());
        Self { keys: MemberKeys::new(life), expiry_of, expiries, published: 0, paced_until: Instant::ORIGIN }
    }

    /// The keys as written, published or not.
    #[must_use]
    pub const fn keys(&self) -> &MemberKeys {
        &self.keys
    }

    /// Applies all of a batch or nothing. Setting a key to the value that it has only renews its time to live.
    ///
    /// # Errors
    /// A limit would be exceeded.
    pub fn apply(&mut self, now: Instant, KeyBatch(batch): KeyBatch) -> Result<(), KeyError> {
        batch.iter().try_for_each(|(key, set)| set.as_ref().map_or(Ok(()), |(value, _)| check(key, value)))?;
        let edits = batch.iter().map(|(key, set)| (Arc::clone(key), set.as_ref().map(|(value, _)| value.clone())));
        let edits: Vec<Edit> = edits.filter(|(key, value)| self.keys.get(key) != value.as_ref()).collect();
        if !edits.is_empty() {
            let next = self.keys.edited(self.keys.version() + 1, &edits);
            if next.size() > MEMBER_SIZE_MAX {
                return Err(KeyError::Full { size: next.size() });
            }
            self.keys = next;
        }
        for (key, set) in batch {
            self.set_expiry(key, set.and_then(|(_, ttl)| ttl).map(|ttl| now + ttl.min(TTL_MAX)));
        }
        Ok(())
    }

    fn set_expiry(&mut self, key: Arc<str>, at: Option<Instant>) {
        if let Some(former) = self.expiry_of.remove(&key) {
            self.expiries.remove(&(former, Arc::clone(&key)));
        }
        if let Some(at) = at {
            self.expiry_of.insert(Arc::clone(&key), at);
            self.expiries.insert((at, key));
        }
    }

    /// Makes a new version of the same keys, so that they are signed again. Does nothing if no key was ever set.
    pub fn renew(&mut self) {
        if self.keys.version() > 0 {
            self.keys = self.keys.edited(self.keys.version() + 1, &[]);
        }
    }

    /// Removes the keys whose time is over, in one batch.
    pub fn handle_timeout(&mut self, now: Instant) {
        let over = self.expiries.iter().take_while(|(at, _)| *at <= now);
        let edits: Vec<Edit> = over.map(|(_, key)| (Arc::clone(key), None)).collect();
        if !edits.is_empty() {
            self.keys = self.keys.edited(self.keys.version() + 1, &edits);
            edits.into_iter().for_each(|(key, _)| self.set_expiry(key, None));
        }
    }

    /// The version to [publish](super::Replica::publish) now, if any.
    pub fn poll_publish(&mut self, now: Instant) -> Option<MemberKeys> {
        self.next_publish().filter(|at| *at <= now)?;
        (self.published, self.paced_until) = (self.keys.version(), self.paced_until.max(now) + PUBLISH_INTERVAL);
        Some(self.keys.clone())
    }

    /// When a key expires or a version may be published.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        self.expiries.first().map(|(at, _)| *at).into_iter().chain(self.next_publish()).min()
    }

    fn next_publish(&self) -> Option<Instant> {
        (self.keys.version() > self.published).then(|| self.paced_until - PUBLISH_BURST)
    }
}

fn check(key: &str, value: &[u8]) -> Result<(), KeyError> {
    match (key.len(), value.len()) {
        (0, _) => Err(KeyError::EmptyKey),
        (len, _) if len > KEY_LEN_MAX => Err(KeyError::KeyTooLong { start: key.chars().take(32).collect(), len }),
        (_, len) if len > VALUE_LEN_MAX => Err(KeyError::ValueTooLong { key: key.to_owned(), len }),
        _ => Ok(()),
    }
}
