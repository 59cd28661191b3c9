//! One version of one member's keys, with a short history of which keys changed.

use std::collections::BTreeSet;
use std::fmt;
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
    /// In order.
    keys: Arc<[Arc<str>]>,
}

impl Step {
    fn len(&self) -> usize {
        self.keys.len().max(1)
    }

    fn under<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Arc<str>> {
        let first = self.keys.partition_point(|key| **key < *prefix);
        self.keys[first..].iter().take_while(move |key| key.starts_with(prefix))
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

    /// The map's own `range` visits every chunk before its start, so this descends the tree itself.
    fn entries_under<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a Arc<str>, &'a Bytes)> {
        let (mut ancestors, mut next) = (Vec::new(), self.entries.root());
        let chunks = std::iter::from_fn(move || {
            while let Some(node) = next.take() {
                let is_before = node.pairs().last().is_none_or(|(key, _)| **key < *prefix);
                next = if is_before { node.right() } else { node.left() };
                ancestors.extend((!is_before).then_some(node));
            }
            ancestors.pop().inspect(|node| next = node.right())
        });
        let from_prefix = chunks.flat_map(|node| node.pairs()).skip_while(move |(key, _)| ***key < *prefix);
        from_prefix.take_while(move |(key, _)| key.starts_with(prefix))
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

    /// The steps after `before`, if the history has them. One that only spans `before` will not do, because it may leave
    /// out a key that was changed and changed back.
    fn steps_since(&self, before: &Self) -> Option<impl Iterator<Item = &Step>> {
        let first = self.history.get(&before.version).filter(|_| before.life == self.life)?;
        Some(std::iter::successors(Some(first), |step| self.history.get(&step.to).filter(|next| next.to > step.to)))
    }

    /// The edits under `prefix` that turn `before`, an earlier version of the same life, into this one. In order.
    pub(super) fn difference(&self, before: &Self, prefix: &str) -> Vec<Edit> {
        let under_prefix = || self.entries_under(prefix).chain(before.entries_under(prefix)).map(|(key, _)| key);
        // Whichever are fewer: the steps, or the keys under the prefix.
        let steps_max = usize::try_from(self.version.saturating_sub(before.version)).unwrap_or(usize::MAX);
        let keys: BTreeSet<&Arc<str>> = match self.steps_since(before) {
            Some(steps) if under_prefix().nth(steps_max).is_some() => {
                steps.flat_map(|step| step.under(prefix)).collect()
            }
            _ => under_prefix().collect(),
        };
        let edits = keys.into_iter().map(|key| (Arc::clone(key), self.get(key).cloned()));
        edits.filter(|(key, value)| before.get(key) != value.as_ref()).collect()
    }
}

impl fmt::Debug for MemberKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} keys of life {} at version {}", self.entries.len(), self.life, self.version)
    }
}

/// What sibling crates need of [`MemberKeys`].
pub trait MemberKeysInternals {
    /// These keys after `edits`, as a later version.
    #[must_use]
    fn edited(&self, version: u64, edits: &[Edit]) -> Self;

    /// The keys that may differ from those of `before`, with repeats. `None` if any may.
    fn keys_changed_since(&self, before: &Self) -> Option<impl Iterator<Item = &str>>;
}

impl MemberKeysInternals for MemberKeys {
    fn edited(&self, version: u64, edits: &[Edit]) -> Self {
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
            let mut keys = Vec::from_iter(edits.iter().map(|(key, _)| Arc::clone(key)));
            keys.sort_unstable();
            next.remember(self.version, Step { to: version, keys: keys.into() });
        }
        next
    }

    fn keys_changed_since(&self, before: &Self) -> Option<impl Iterator<Item = &str>> {
        Some(self.steps_since(before)?.flat_map(|step| step.keys.iter().map(|key| &**key)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn scans_and_differences_agree_with_a_plain_map(
            batches in prop::collection::vec(prop::collection::vec(("[a-c]{1,5}", prop::option::weighted(0.8, 0..3_u8)), 1..60), 2..12),
            prefix in "[a-d]{0,3}",
        ) {
            let (mut keys, mut plain, mut versions) = (MemberKeys::new(Life::new(1, 1)), BTreeMap::new(), Vec::new());
            for (version, batch) in (1..).zip(batches) {
                let edits = Vec::from_iter(batch.into_iter().map(|(key, value)| (Arc::from(key), value.map(|it| vec![it].into()))));
                keys = keys.edited(version, &edits);
                plain.extend(edits.into_iter().filter(|(key, _)| key.starts_with(&prefix)));
                versions.push((keys.clone(), plain.clone()));
            }
            let present = plain.iter().filter_map(|(key, value)| Some((&**key, value.as_ref()?)));
            prop_assert!(keys.scan(&prefix).eq(present));
            for (before, earlier) in versions {
                let changed = plain.clone().into_iter().filter(|(key, value)| earlier.get(key).cloned().flatten() != *value);
                prop_assert_eq!(keys.difference(&before, &prefix), Vec::from_iter(changed));
            }
        }
    }
}
