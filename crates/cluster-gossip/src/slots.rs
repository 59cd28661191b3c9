//! Items that are found by node name in constant time. The index takes 4 bytes per item and holds no second copy of the
//! name.
//!
//! An item keeps its slot number while it is present, so that others can refer to it by number. The order of iteration
//! depends only on the history of insertions and removals, so the same seed reproduces it.

use std::cell::Cell;

use cluster_types::{NodeId, Seed};
use hashbrown::HashTable;
use slab::Slab;

/// An item that is identified by a node's name.
pub(crate) trait Named {
    fn name(&self) -> &NodeId;
}

/// Named items in numbered slots.
#[derive(Debug, Clone)]
pub(crate) struct Slots<T> {
    items: Slab<T>,
    index: HashTable<u32>,
    /// Keys the hash, so that an attacker cannot choose names that collide.
    key: Seed,
    /// The slot that was found last: handling one message looks up the same name many times.
    recent: Cell<u32>,
}

impl<T: Named> Slots<T> {
    pub(crate) fn new(key: Seed) -> Self {
        Self { items: Slab::new(), index: HashTable::new(), key, recent: Cell::new(0) }
    }

    fn hash(&self, name: &str) -> u64 {
        hash_of(self.key, name)
    }

    pub(crate) fn find(&self, name: &NodeId) -> Option<u32> {
        let named = |slot: &u32| self.at(*slot).is_some_and(|item| item.name() == name);
        if !named(&self.recent.get()) {
            self.recent.set(*self.index.find(self.hash(name.as_str()), named)?);
        }
        Some(self.recent.get())
    }

    pub(crate) fn get(&self, name: &NodeId) -> Option<&T> {
        self.find(name).and_then(|slot| self.at(slot))
    }

    pub(crate) fn get_mut(&mut self, name: &NodeId) -> Option<&mut T> {
        let slot = self.find(name)?;
        self.items.get_mut(slot as usize)
    }

    pub(crate) fn at(&self, slot: u32) -> Option<&T> {
        self.items.get(slot as usize)
    }

    pub(crate) fn contains(&self, name: &NodeId) -> bool {
        self.find(name).is_some()
    }

    /// Inserts an item, replacing one of the same name; returns its slot.
    pub(crate) fn insert(&mut self, item: T) -> u32 {
        if let Some(slot) = self.find(item.name()) {
            self.items[slot as usize] = item;
            return slot;
        }
        let hash = self.hash(item.name().as_str());
        if self.items.len() == self.items.capacity() {
            self.items.reserve_exact(growth(self.items.len()));
        }
        let slot = u32::try_from(self.items.insert(item)).unwrap_or(u32::MAX);
        let (items, key) = (&self.items, self.key);
        let rehash = |slot: &u32| items.get(*slot as usize).map_or(0, |item| hash_of(key, item.name().as_str()));
        self.index.insert_unique(hash, slot, rehash);
        slot
    }

    /// Removes an item. Its slot may be reused.
    pub(crate) fn remove(&mut self, name: &NodeId) -> Option<T> {
        let slot = self.find(name)?;
        if let Ok(entry) = self.index.find_entry(self.hash(name.as_str()), |s| *s == slot) {
            entry.remove();
        }
        self.items.try_remove(slot as usize)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.items.iter().map(|(_, item)| item)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.items.iter_mut().map(|(_, item)| item)
    }

    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }
}

/// Makes room for one more item. Vectors with an item for each member grow by an eighth, instead of doubling.
pub(crate) fn make_room<T>(items: &mut Vec<T>) {
    if items.len() == items.capacity() {
        items.reserve_exact(growth(items.len()));
    }
}

const fn growth(len: usize) -> usize {
    len / 8 + 4
}

/// Hashes eight bytes at a time; names are at most 64 bytes long.
fn hash_of(key: Seed, name: &str) -> u64 {
    let bytes = name.as_bytes();
    bytes.chunks(8).fold(key.get() ^ bytes.len() as u64, |hash, chunk| {
        // In a register: reading a word back from bytes that were just copied stalls the processor.
        Seed::new(hash).draw(chunk.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    impl Named for (NodeId, u32) {
        fn name(&self) -> &NodeId {
            &self.0
        }
    }

    fn name(i: u8) -> NodeId {
        format!("name-of-node-{i}").parse().unwrap()
    }

    proptest! {
        /// After any insertions and removals, the slots match a plain map, and an item has kept its slot.
        #[test]
        fn slots_behave_like_a_map(steps in prop::collection::vec((any::<bool>(), 0u8..40, any::<u32>()), 0..200)) {
            let mut slots = Slots::new(Seed::new(3));
            let mut map: BTreeMap<NodeId, (u32, u32)> = BTreeMap::new();
            for (insert, i, value) in steps {
                if insert {
                    let slot = slots.insert((name(i), value));
                    if let Some((former, _)) = map.insert(name(i), (slot, value)) {
                        prop_assert_eq!(former, slot);
                    }
                } else {
                    let removed = slots.remove(&name(i)).map(|(_, value)| value);
                    prop_assert_eq!(removed, map.remove(&name(i)).map(|(_, value)| value));
                }
                prop_assert_eq!(slots.len(), map.len());
            }
            for i in 0..40 {
                prop_assert_eq!(slots.find(&name(i)), map.get(&name(i)).map(|(slot, _)| *slot));
                prop_assert_eq!(slots.get(&name(i)).map(|(_, v)| *v), map.get(&name(i)).map(|(_, v)| *v));
            }
            prop_assert_eq!(slots.iter().count(), map.len());
        }
    }

    #[test]
    fn hashes_depend_on_every_byte_on_the_length_and_on_the_key() {
        let one = |key, name| hash_of(Seed::new(key), name);
        let all =
            [one(1, "abcdefghi"), one(1, "abcdefghj"), one(1, "abcdefgh"), one(2, "abcdefghi"), one(1, "bbcdefghi")];
        for (i, a) in all.iter().enumerate() {
            assert!(all[i + 1..].iter().all(|b| a != b), "{all:x?}");
        }
    }
}
