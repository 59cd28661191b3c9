//! Wakes only the watches that a change concerns, so that its cost does not grow with the number of watches.
//!
//! A watch that is not woken keeps the version that it last saw in memory. So all are woken once as many keys have
//! changed as there are watches, which costs each change one more wake on average.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_gossip::internal::MemberKeysInternals;
use cluster_gossip::member_keys::MemberKeys;
use tokio::sync::Notify;

/// Watches are known by their numbers, which count up.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    all: BTreeMap<u64, Arc<Notify>>,
    /// By the length of the prefix, and the prefix.
    prefixes: BTreeMap<usize, BTreeMap<Box<str>, BTreeSet<u64>>>,
    /// The keys that have changed since all were woken.
    changes: usize,
}

impl Watchers {
    /// Adds a watch, and returns what wakes it.
    pub(super) fn add(&mut self, number: u64, prefix: &str) -> Arc<Notify> {
        self.prefixes.entry(prefix.len()).or_default().entry(prefix.into()).or_default().insert(number);
        Arc::clone(self.all.entry(number).or_default())
    }

    pub(super) fn remove(&mut self, number: u64, prefix: &str) {
        self.all.remove(&number);
        let Some(of_len) = self.prefixes.get_mut(&prefix.len()) else { return };
        if of_len.get_mut(prefix).is_some_and(|numbers| numbers.remove(&number) && numbers.is_empty()) {
            of_len.remove(prefix);
        }
        if of_len.is_empty() {
            self.prefixes.remove(&prefix.len());
        }
    }

    /// A member's keys are replaced. The watches take the lock of the table before they look at it.
    pub(super) fn wake_for(&mut self, before: Option<&MemberKeys>, after: Option<&MemberKeys>) {
        let changed = before.zip(after).and_then(|(before, after)| after.keys_changed_since(before));
        let Some(changed) = changed else { return self.wake_all() };
        let mut woken = BTreeSet::new();
        for key in changed {
            self.changes += 1;
            if self.changes >= self.all.len() {
                return self.wake_all();
            }
            let of_each_len = self.prefixes.range(..=key.len());
            for (prefix, numbers) in of_each_len.filter_map(|(len, of_len)| of_len.get_key_value(key.get(..*len)?)) {
                if woken.insert(prefix) {
                    numbers.iter().for_each(|number| self.all[number].notify_waiters());
                }
            }
        }
    }

    /// Wakes those that were begun after the one with this number.
    pub(super) fn wake_after(&self, number: u64) {
        self.all.range(number + 1..).for_each(|(_, woken)| woken.notify_waiters());
    }

    pub(super) fn wake_all(&mut self) {
        self.changes = 0;
        self.wake_after(0);
    }
}
