//! A priority queue that is also a FIFO queue: it can serve its item of the highest rank, or its oldest one.
//!
//! Alternating between the two starves no item, and still lets a new message pass a backlog. Both indexes must always
//! hold the same items, so every removal goes through `remove`.

use std::collections::{BTreeMap, BTreeSet};

/// The sequence number of an item, by which it can be removed early.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Arrival(u64);

#[derive(Debug)]
pub(crate) struct FairQueue<T> {
    /// The items with their ranks.
    by_arrival: BTreeMap<Arrival, (u64, T)>,
    by_rank: BTreeSet<(u64, Arrival)>,
    arrivals: u64,
    /// Whether the latest `pop` was for the oldest item.
    serves_oldest: bool,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { by_arrival: BTreeMap::new(), by_rank: BTreeSet::new(), arrivals: 0, serves_oldest: false }
    }
}

impl<T> FairQueue<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_arrival.is_empty()
    }

    pub(crate) fn push(&mut self, rank: u64, item: T) -> Arrival {
        self.arrivals += 1;
        let arrival = Arrival(self.arrivals);
        self.by_arrival.insert(arrival, (rank, item));
        self.by_rank.insert((rank, arrival));
        arrival
    }

    pub(crate) fn remove(&mut self, arrival: Arrival) -> Option<T> {
        let (rank, item) = self.by_arrival.remove(&arrival)?;
        self.by_rank.remove(&(rank, arrival));
        Some(item)
    }

    pub(crate) fn highest_rank(&self) -> Option<u64> {
        self.by_rank.last().map(|(rank, _)| *rank)
    }

    pub(crate) fn pop_oldest(&mut self) -> Option<T> {
        self.remove(*self.by_arrival.first_key_value()?.0)
    }

    /// Among items of equal rank, the newest goes first.
    pub(crate) fn pop_highest(&mut self) -> Option<T> {
        self.remove(self.by_rank.last()?.1)
    }

    /// Takes the oldest item and the highest alternately.
    pub(crate) fn pop(&mut self) -> Option<T> {
        self.serves_oldest ^= true;
        if self.serves_oldest { self.pop_oldest() } else { self.pop_highest() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_and_the_highest_take_turns() {
        let mut queue = FairQueue::default();
        let arrivals =
            [(1, 'a'), (9, 'b'), (5, 'c'), (5, 'd'), (7, 'e'), (2, 'f')].map(|(rank, item)| queue.push(rank, item));
        assert_eq!((queue.remove(arrivals[4]), queue.remove(arrivals[4])), (Some('e'), None));
        assert_eq!(String::from_iter(std::iter::from_fn(|| queue.pop())), "abcdf");
    }
}
