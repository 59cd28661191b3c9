//! An LRU cache of the states of all of a group's shards, bounded in bytes.
//!
//! Any entry can be evicted at any time, because the journal keeps what the store does not have yet. But an entry must
//! never be outdated: `put` always replaces or removes the former one, and `get` ignores an entry from another *term*,
//! which is one node's ownership of a shard under one fencing token.

use hashlink::LruCache;

use crate::encoding::record::StoredState;

/// The bytes that an entry takes for the table's node and slot, and in the allocator.
const ENTRY_OVERHEAD: usize = 160;

pub(crate) struct Cache {
    entries: LruCache<Box<str>, Entry>,
    bytes: usize,
    bytes_max: usize,
}

struct Entry {
    /// An entry counts only in the term that made it, so a move need not search for its shard's entries.
    token: u64,
    record: StoredState,
}

impl Entry {
    fn weight(&self, key: &str) -> usize {
        ENTRY_OVERHEAD + key.len() + self.record.len()
    }
}

impl Cache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { entries: LruCache::new_unbounded(), bytes: 0, bytes_max }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn get(&mut self, token: u64, key: &str) -> Option<StoredState> {
        let entry = self.entries.get(key)?;
        (entry.token == token).then(|| entry.record.clone())
    }

    pub(crate) fn put(&mut self, token: u64, key: &str, record: StoredState) {
        let entry = Entry { token, record };
        // An entry that can never fit must not evict the others.
        let former = if entry.weight(key) > self.bytes_max {
            self.entries.remove(key)
        } else {
            self.bytes += entry.weight(key);
            self.entries.insert(key.into(), entry)
        };
        self.bytes -= former.map_or(0, |former| former.weight(key));
        while self.bytes > self.bytes_max {
            let (key, evicted) = self.entries.remove_lru().expect("only entries count");
            self.bytes -= evicted.weight(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::StoredState::{Absent, Record};
    use super::*;

    #[test]
    fn the_least_recently_used_goes_first_and_other_terms_do_not_count() {
        let mut cache = Cache::new(2 * (ENTRY_OVERHEAD + 2));
        cache.put(1, "a", Record("0".into()));
        cache.put(1, "a", Record("1".into()));
        cache.put(1, "b", Record("2".into()));
        assert_eq!(cache.get(1, "a"), Some(Record("1".into())));
        cache.put(1, "c", Absent);
        assert_eq!([cache.get(1, "b"), cache.get(1, "c"), cache.get(2, "a")], [None, Some(Absent), None]);
        cache.put(1, "a", Record(vec![0; 1000].into()));
        assert_eq!((cache.get(1, "a"), cache.get(1, "c"), cache.bytes()), (None, Some(Absent), ENTRY_OVERHEAD + 1));
    }
}
