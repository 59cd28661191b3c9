//! Deadlines and changes by key, so that no turn has to look at every name.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use cluster_types::Instant;

use crate::message::Name;

/// At most one deadline for each key, with a value.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Agenda<K, V = ()> {
    by_key: BTreeMap<K, (Instant, V)>,
    by_time: BTreeSet<(Instant, K)>,
}

impl<K, V> Default for Agenda<K, V> {
    fn default() -> Self {
        Self { by_key: BTreeMap::new(), by_time: BTreeSet::new() }
    }
}

impl<K: Ord + Clone, V> Agenda<K, V> {
    pub(crate) fn set(&mut self, key: &K, at: Instant, value: V) {
        if let Some((former, _)) = self.by_key.insert(key.clone(), (at, value)) {
            self.by_time.remove(&(former, key.clone()));
        }
        self.by_time.insert((at, key.clone()));
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.by_key.get(key).map(|(_, value)| value)
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.by_key.get_mut(key).map(|(_, value)| value)
    }

    pub(crate) fn range(&self, keys: RangeInclusive<K>) -> impl Iterator<Item = (&K, &V)> {
        self.by_key.range(keys).map(|(key, (_, value))| (key, value))
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q)
    where
        K: Borrow<Q>,
    {
        if let Some((key, (at, _))) = self.by_key.remove_entry(key) {
            self.by_time.remove(&(at, key));
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        self.by_time.first().map_or(Instant::END, |(at, _)| *at)
    }

    pub(crate) fn pop(&mut self, now: Instant) -> Option<K> {
        self.pop_if(now, |_| true).map(|(key, _)| key)
    }

    /// Takes the earliest entry, if it is due and `fits`.
    pub(crate) fn pop_if(&mut self, now: Instant, fits: impl FnOnce(&K) -> bool) -> Option<(K, V)> {
        self.pop_with(now, |key, _| fits(key))
    }

    /// The same, for a test that needs the value.
    pub(crate) fn pop_with(&mut self, now: Instant, fits: impl FnOnce(&K, &V) -> bool) -> Option<(K, V)> {
        self.by_time.first().filter(|(at, key)| *at <= now && self.get(key).is_some_and(|value| fits(key, value)))?;
        let (_, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key).map(|(_, value)| (key, value))
    }
}

/// The names that have changed. Nothing is kept for a driver that never asks.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(crate) struct Changes(Option<BTreeSet<Name>>);

impl Changes {
    pub(crate) fn note(&mut self, name: &Name) {
        if let Some(names) = &mut self.0 {
            names.insert(name.clone());
        }
    }

    /// The first call returns `all`.
    pub(crate) fn take<'a>(&mut self, all: impl Iterator<Item = &'a Name>) -> BTreeSet<Name> {
        self.0.replace(BTreeSet::new()).unwrap_or_else(|| all.cloned().collect())
    }
}
