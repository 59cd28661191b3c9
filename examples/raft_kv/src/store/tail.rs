//! The last entries of the log, in memory. Raft reads each entry back at once, for every follower and to apply it, and
//! waking a thread for the disk takes longer than that read.

use std::collections::VecDeque;
use std::ops::Bound;

use bytes::Bytes;

/// Far more than is written while an entry is committed.
const LEN_MAX: usize = 1024 * 1024;

/// Encoded entries without a gap.
#[derive(Debug, Default)]
pub(super) struct Tail {
    first: u64,
    entries: VecDeque<Bytes>,
    len: usize,
}

impl Tail {
    pub(super) fn extend(&mut self, entries: Vec<(u64, Bytes)>) {
        for (index, entry) in entries {
            if index != self.first + self.entries.len() as u64 {
                *self = Self { first: index, ..Self::default() };
            }
            self.len += entry.len();
            self.entries.push_back(entry);
            while self.len > LEN_MAX {
                self.len -= self.entries.pop_front().map_or(0, |entry| entry.len());
                self.first += 1;
            }
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// The entries of a range, if all are here.
    pub(super) fn get(&self, range: (Bound<u64>, Bound<u64>)) -> Option<Vec<Bytes>> {
        let (Bound::Included(start), Bound::Excluded(end)) = range else { return None };
        let place = |index: u64| usize::try_from(index.checked_sub(self.first)?).ok();
        (place(start)?..place(end)?).map(|place| self.entries.get(place).cloned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_has_the_last_entries_without_a_gap_or_nothing() {
        let get = |tail: &Tail, start, end| tail.get((Bound::Included(start), Bound::Excluded(end)));
        let entry = |index: u8| Bytes::from(vec![index; LEN_MAX / 2]);
        let mut tail = Tail::default();
        tail.extend((3..6).map(|index| (index.into(), entry(index))).collect());
        assert_eq!(get(&tail, 4, 6), Some(vec![entry(4), entry(5)]));
        assert_eq!((get(&tail, 3, 5), get(&tail, 5, 7)), (None, None));
        tail.extend(vec![(5, entry(50))]);
        assert_eq!((get(&tail, 5, 6), get(&tail, 4, 6)), (Some(vec![entry(50)]), None));
    }
}
