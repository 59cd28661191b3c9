//! The two places from which a shard's messages are read.
//!
//! The *front* finds what is new, and jumps ahead if it cannot keep up. The *back* skips nothing, and stays behind the time
//! at which commits have settled. So it finds a backlog, and also the rows that became visible after the front had passed.

use super::Time;
use crate::store::Position;
use crate::wire::extension::Hint;

#[derive(Debug)]
pub(super) struct Cursors {
    front: Position,
    /// Whether its last read has not come to the end.
    is_front_behind: bool,
    back: Position,
    /// The earliest message that has been hinted at since the front's last read began.
    hinted: Option<u64>,
    /// The latest one since the front came to the end. Its sender's clock may be ahead.
    heard: u64,
}

impl Cursors {
    pub(super) fn new(shard: u32, time: Time) -> Self {
        let (front, back) = (Position::before(shard, time.settled()), Position::before(shard, 0));
        Self { front, is_front_behind: false, back, hinted: None, heard: 0 }
    }

    fn before(&self, due: u64) -> Position {
        Position::before(self.back.shard, due)
    }

    pub(super) const fn back(&self) -> &Position {
        &self.back
    }

    pub(super) const fn heard(&self) -> u64 {
        self.heard
    }

    /// From this time on, a key may have a message that is not known, and that its others must not overtake.
    pub(super) fn unsure_from(&self, time: Time) -> u64 {
        self.back.due.min(time.certain())
    }

    pub(super) fn handle_hint(&mut self, hint: Hint) {
        self.hinted = Some(self.hinted.unwrap_or(u64::MAX).min(hint.earliest));
        self.heard = self.heard.max(hint.latest);
    }

    pub(super) fn rewind_back(&mut self, due: u64) {
        if due <= self.back.due {
            self.back = self.before(due);
        }
    }

    /// Both cursors will pass this time again.
    fn rewind(&mut self, due: u64) {
        self.rewind_back(due);
        if due <= self.front.due {
            self.front = self.before(due);
        }
    }

    /// After a clock has been set back, new messages would lie behind the cursors.
    pub(super) fn follow_clock(&mut self, time: Time) {
        if self.back.due > time.now.earliest() {
            self.rewind(time.settled());
        }
    }

    /// No message lies between `from` and `due`.
    pub(super) fn advance_back(&mut self, from: &Position, due: u64) {
        if self.back == *from && due > from.due {
            self.back = self.before(due);
        }
    }

    pub(super) fn plan_front(&mut self, time: Time) -> Position {
        let floor = if self.is_front_behind { self.before(time.settled()) } else { self.before(0) };
        self.front = [&self.front, &self.back, &floor].into_iter().max().expect("there are three").clone();
        if let Some(due) = self.hinted.take() {
            self.rewind(due);
        }
        self.front.clone()
    }

    /// Returns whether there is more to read.
    pub(super) fn handle_front(&mut self, stop: Option<Position>, last: Option<Position>, began: Time) -> bool {
        self.is_front_behind = stop.is_some();
        if let Some(stop) = stop {
            self.front = stop;
            return true;
        }
        // Beyond the slower clock, it has passed messages that were not due yet.
        self.front = last.unwrap_or_else(|| self.front.clone()).min(self.before(began.now.earliest()));
        if self.hinted.is_none() {
            self.heard = 0;
        }
        self.hinted.is_some()
    }

    pub(super) const fn handle_front_failure(&mut self) {
        self.is_front_behind = true;
    }

    /// Returns whether there is more to read.
    pub(super) fn handle_back(&mut self, from: &Position, stop: Option<Position>, began: Time) -> bool {
        let Some(stop) = stop else {
            self.advance_back(from, began.settled() + 1);
            return false;
        };
        if self.back == *from {
            self.back = stop;
        }
        true
    }

    /// Whichever cursor stands at `from` moves behind a row.
    pub(super) fn step_over(&mut self, from: &Position, row: &Position) {
        for cursor in [&mut self.front, &mut self.back] {
            if cursor == from {
                cursor.clone_from(row);
            }
        }
    }
}
