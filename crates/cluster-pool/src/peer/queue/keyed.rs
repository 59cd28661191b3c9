//! The queued items that have an order key, and which of them is sent next. Pure: `now` is an argument.
//!
//! They leave in the order in which they came, while those that did so fit into [`BACKLOG_BYTES_MAX`]. The rest of the
//! lane's window is for *idle* keys, which have nothing in flight: the first item of such a key passes the others. So
//! slow handlers delay only their own keys. Items of one key never pass each other.
//!
//! The two parts are counted apart, so those that pass cannot starve the others. The smallest passes first, and takes at
//! most half of what is free, so large items with slow handlers leave room for small ones.
//!
//! Nothing passes an item that is sent again, because the receiver would then take its number for a duplicate.

use std::collections::{BTreeMap, BTreeSet};

use cluster_sites::always;
use cluster_types::Instant;

use super::QueuedMessage;
use super::flows::weight_at_receiver;
use crate::flow::key_order::{BACKLOG_BYTES_MAX, IDLE_KEYS_BYTES_MAX};
use crate::message::OrderKey;
use crate::sites;

/// An item's place in the queue. Those that are put back get negative ones.
pub(super) type Place = i64;

/// How an item has left the queue to be sent.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Flight {
    InOrder,
    Passing,
}

#[derive(Debug, Default)]
pub(super) struct KeyedQueue {
    items: BTreeMap<Place, QueuedMessage>,
    /// The lowest and the highest place that were given out.
    front: Place,
    back: Place,
    by_key: BTreeSet<(OrderKey, Place)>,
    by_expiry: BTreeSet<(Instant, Place)>,
    /// The first item of each idle key, with its weight.
    of_idle_keys: BTreeSet<(usize, Place)>,
    /// How many items each key has in flight, if any.
    in_flight: BTreeMap<OrderKey, usize>,
    /// By [`Flight`].
    weight_in_flight: [usize; 2],
}

fn key_of(queued: &QueuedMessage) -> OrderKey {
    queued.message.order_key.expect("only items with a key take this lane")
}

impl KeyedQueue {
    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    pub(super) fn first(&self) -> Option<(Place, &QueuedMessage)> {
        self.items.first_key_value().map(|(place, queued)| (*place, queued))
    }

    pub(super) fn get(&self, place: Place) -> Option<&QueuedMessage> {
        self.items.get(&place)
    }

    /// The item that expires first, and when.
    pub(super) fn next_expiry(&self) -> Option<(Instant, Place)> {
        self.by_expiry.first().copied()
    }

    /// The item to send next, if any may be, and how.
    pub(super) fn next(&self) -> Option<(Place, Flight)> {
        let (place, first) = self.first()?;
        let [in_order, passing] = self.weight_in_flight;
        let fits = in_order == 0 || in_order + weight_at_receiver(&first.message) <= BACKLOG_BYTES_MAX;
        if fits || first.sent.is_some() {
            return Some((place, Flight::InOrder));
        }
        let (weight, place) = self.of_idle_keys.first()?;
        (2 * weight <= IDLE_KEYS_BYTES_MAX - passing).then_some((*place, Flight::Passing))
    }

    pub(super) fn push_back(&mut self, queued: QueuedMessage) -> Place {
        self.back += 1;
        self.insert(self.back, queued)
    }

    pub(super) fn push_front(&mut self, queued: QueuedMessage) -> Place {
        let next = self.first_of(key_of(&queued)).map(|place| &self.items[&place]);
        always!(sites::PUT_BACK_IN_ORDER, next.is_none_or(|next| queued.queued_at <= next.queued_at));
        self.front -= 1;
        self.insert(self.front, queued)
    }

    fn insert(&mut self, place: Place, queued: QueuedMessage) -> Place {
        let key = key_of(&queued);
        self.by_expiry.insert((queued.expires_at, place));
        self.items.insert(place, queued);
        self.change_key(key, |queue| _ = queue.by_key.insert((key, place)));
        place
    }

    pub(super) fn remove(&mut self, place: Place) -> Option<QueuedMessage> {
        let key = key_of(self.items.get(&place)?);
        self.change_key(key, |queue| _ = queue.by_key.remove(&(key, place)));
        self.items.remove(&place).inspect(|queued| _ = self.by_expiry.remove(&(queued.expires_at, place)))
    }

    /// Counts an item that has been removed as in flight.
    pub(super) fn begin_flight(&mut self, queued: &mut QueuedMessage, flight: Flight) {
        let key = key_of(queued);
        queued.flight = Some(flight);
        self.weight_in_flight[flight as usize] += weight_at_receiver(&queued.message);
        self.change_key(key, |queue| *queue.in_flight.entry(key).or_default() += 1);
    }

    /// Does nothing for any other message than one that [`begin_flight`](Self::begin_flight) has counted.
    pub(super) fn end_flight(&mut self, queued: &mut QueuedMessage) {
        let Some(flight) = queued.flight.take() else { return };
        let key = key_of(queued);
        self.weight_in_flight[flight as usize] -= weight_at_receiver(&queued.message);
        self.change_key(key, |queue| match queue.in_flight.get_mut(&key) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = queue.in_flight.remove(&key),
        });
    }

    /// Keeps `of_idle_keys` true across a change of the key's items or of its count in flight.
    fn change_key(&mut self, key: OrderKey, change: impl FnOnce(&mut Self)) {
        let passing = |queue: &Self| {
            let place = (!queue.in_flight.contains_key(&key)).then(|| queue.first_of(key))??;
            Some((weight_at_receiver(&queue.items[&place].message), place))
        };
        if let Some(before) = passing(self) {
            self.of_idle_keys.remove(&before);
        }
        change(self);
        self.of_idle_keys.extend(passing(self));
    }

    fn first_of(&self, key: OrderKey) -> Option<Place> {
        self.by_key.range((key, Place::MIN)..=(key, Place::MAX)).next().map(|(_, place)| *place)
    }
}
