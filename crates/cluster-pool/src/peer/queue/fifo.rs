//! The queued messages of one priority, which leave in the order in which they came, or when they expire.
//!
//! With equal times to live, both orders are the same, and a deque serves. Only a message that expires out of turn is
//! kept in maps, so that its expiry does not visit the others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use cluster_types::Instant;

use super::QueuedMessage;
use super::keyed::Place;

#[derive(Debug, Default)]
pub(super) struct Fifo {
    /// In the order of their places, and of their expiries.
    in_turn: VecDeque<(Place, QueuedMessage)>,
    out_of_turn: BTreeMap<Place, QueuedMessage>,
    /// Of those in `out_of_turn`.
    expiries: BTreeSet<(Instant, Place)>,
    /// The lowest and the highest place that were given out.
    front: Place,
    back: Place,
}

impl Fifo {
    pub(super) fn len(&self) -> usize {
        self.in_turn.len() + self.out_of_turn.len()
    }

    pub(super) fn push_back(&mut self, queued: QueuedMessage) {
        self.back += 1;
        if self.in_turn.back().is_none_or(|(_, last)| last.expires_at <= queued.expires_at) {
            self.in_turn.push_back((self.back, queued));
        } else {
            self.insert_out_of_turn(self.back, queued);
        }
    }

    pub(super) fn push_front(&mut self, queued: QueuedMessage) {
        self.front -= 1;
        if self.in_turn.front().is_none_or(|(_, next)| queued.expires_at <= next.expires_at) {
            self.in_turn.push_front((self.front, queued));
        } else {
            self.insert_out_of_turn(self.front, queued);
        }
    }

    fn insert_out_of_turn(&mut self, place: Place, queued: QueuedMessage) {
        self.expiries.insert((queued.expires_at, place));
        self.out_of_turn.insert(place, queued);
    }

    /// The first message, if it is among those out of turn.
    fn front_out_of_turn(&self) -> Option<(&Place, &QueuedMessage)> {
        self.out_of_turn
            .first_key_value()
            .filter(|(place, _)| self.in_turn.front().is_none_or(|(next, _)| *place < next))
    }

    pub(super) fn front(&self) -> Option<&QueuedMessage> {
        self.front_out_of_turn().map(|(_, queued)| queued).or(self.in_turn.front().map(|(_, queued)| queued))
    }

    pub(super) fn pop_front(&mut self) -> Option<QueuedMessage> {
        match self.front_out_of_turn() {
            Some((&place, _)) => self.remove_out_of_turn(place),
            None => self.in_turn.pop_front().map(|(_, queued)| queued),
        }
    }

    fn remove_out_of_turn(&mut self, place: Place) -> Option<QueuedMessage> {
        self.out_of_turn.remove(&place).inspect(|queued| _ = self.expiries.remove(&(queued.expires_at, place)))
    }

    pub(super) fn next_expiry(&self) -> Option<Instant> {
        let in_turn = self.in_turn.front().map(|(_, queued)| queued.expires_at);
        in_turn.into_iter().chain(self.expiries.first().map(|(at, _)| *at)).min()
    }

    pub(super) fn pop_expired(&mut self, now: Instant) -> Option<QueuedMessage> {
        if self.in_turn.front().is_some_and(|(_, queued)| queued.expires_at <= now) {
            return self.in_turn.pop_front().map(|(_, queued)| queued);
        }
        let (_, place) = self.expiries.first().filter(|(at, _)| *at <= now)?;
        self.remove_out_of_turn(*place)
    }
}
