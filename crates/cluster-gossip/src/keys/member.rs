//! One version of one member's keys, with a short history of which keys changed.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use cluster_types::Life;
use immutable_chunkmap::map::Map;

use super::KEY_OVERHEAD;

/// The history names this many keys more than there are. Beyond that, all keys are hardly longer than a difference.
const HISTORY_SLACK: usize = 64;

/// A key with its new value, or with `None` if it is removed.
pub type Edit = (Arc<str>, Option<Bytes>);

/// The keys of one member at one version. It never changes, and is cheap to clone.
#[derive(Clone)]
pub struct MemberKeys {
    life: Life,
    version: u64,
    // Small chunks: a change copies one, and most members have few keys.
    entries: Map<Arc<str>, Bytes, 32>,
    size: usize,
    /// The latest steps, without gaps, by the version that each began at.
    history: Map<u64, Step, 16>,
    history_len: usize,
}

#[derive(Clone)]
struct Step {
    to: u64,
    keys: Arc<[Arc<str>]>,
}

impl Step {
    fn len(&self) -> usize {
        self.keys.len().max(1)
    }
}

/// What an edit counts for.
pub(super) fn size_of_edit((key, value): &Edit) -> usize {
    KEY_OVERHEAD + key.len() + value.as_ref().map_or(0, Bytes::len)
}

impl MemberKeys {
    /// No keys, at version 0: how every life begins.
    #[must_use]
    pub fn new(life: Life) -> Self {
        Self { life, version: 0, entries: Map::new(), size: 0, history: Map::new(), history_len: 0 }
    }

    /// The life of the process that wrote them.
    #[must_use]
    pub const fn life(&self) -> Life {
        self.life
    }

    /// Grows with every batch of that life.
    #[must_use]
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// The bytes of all keys and values, plus [`KEY_OVERHEAD`] for each key.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.size
    }

    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Bytes> {
        self.entries.get(key)
    }

    /// The keys that begin with `prefix`, in order, with their values.
    pub fn scan<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a Bytes)> {
        self.entries_under(prefix).map(|(key, value)| (&**key, value))
    }

    fn entries_under<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a Arc<str>, &'a Bytes)> {
        let from_prefix = self.entries.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        from_prefix.take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// These keys after `edits`, as a later version.
    #[must_use]
    #[doc(hidden)]
    pub fn edited(&self, version: u64, edits: &[Edit]) -> Self {
        let mut next = Self { version, ..self.clone() };
        for edit @ (key, value) in edits {
            let former = match value {
                Some(value) => next.entries.insert_cow(Arc::clone(key), value.clone()),
                None => next.entries.remove_cow(key),
            };
            next.size += value.as_ref().map_or(0, |_| size_of_edit(edit));
            next.size -= former.map_or(0, |former| KEY_OVERHEAD + key.len() + former.len());
        }
        // A step from nothing does not name the keys that came and went on the way.
        if self.version > 0 {
            next.remember(self.version, Step { to: version, keys: edits.iter().map(|edit| edit.0.clone()).collect() });
        }
        next
    }

    fn remember(&mut self, from: u64, step: Step) {
        self.history_len += step.len();
        self.history.insert_cow(from, step);
        while self.history_len > self.entries.len() + HISTORY_SLACK
            && let Some(oldest) = self.oldest_step()
        {
            self.history_len -= self.history.remove_cow(&oldest).map_or(0, |step| step.len());
        }
    }

    fn oldest_step(&self) -> Option<u64> {
        self.history.into_iter().next().map(|(from, _)| *from)
    }

    /// All keys, as edits.
    pub(super) fn whole(&self) -> Vec<Edit> {
        self.entries.into_iter().map(|(key, value)| (Arc::clone(key), Some(value.clone()))).collect()
    }

    /// The present state of every key that changed after `version`, in order. `None` if the history is too short.
    pub(super) fn edits_since(&self, version: u64) -> Option<Vec<Edit>> {
        self.oldest_step().filter(|oldest| *oldest <= version)?;
        let steps = self.history.into_iter().rev().take_while(|(_, step)| step.to > version);
        let keys: BTreeSet<&Arc<str>> = steps.flat_map(|(_, step)| step.keys.iter()).collect();
        Some(keys.into_iter().map(|key| (Arc::clone(key), self.get(key).cloned())).collect())
    }

    /// The edits under `prefix` that turn `before`, an earlier version of the same life, into this one. In order.
    pub(super) fn difference(&self, before: &Self, prefix: &str) -> Vec<Edit> {
        // A step that only spans `before` may leave out a key that was changed and changed back.
        let recent = self.history.get(&before.version).and_then(|_| self.edits_since(before.version));
        let mut edits = recent.unwrap_or_else(|| {
            let both = self.entries_under(prefix).chain(before.entries_under(prefix));
            let keys: BTreeSet<&Arc<str>> = both.map(|(key, _)| key).collect();
            keys.into_iter().map(|key| (Arc::clone(key), self.get(key).cloned())).collect()
        });
        edits.retain(|(key, value)| key.starts_with(prefix) && before.get(key) != value.as_ref());
        edits
    }
}

impl fmt::Debug for MemberKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} keys of life {} at version {}", self.entries.len(), self.life, self.version)
    }
}
