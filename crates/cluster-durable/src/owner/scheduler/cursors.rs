//! The two cursors with which a shard's messages are paged through, in the order of their due times (keyset
//! pagination).
//!
//! ```text
//! due time ──▶   all seen   │   backlog, late commits   │   new messages
//!                         back                        front
//! ```
//!
//! A message is dated before its commit, so a row can appear at a position that a scan has passed. The *front* cursor
//! gives low latency: it finds what is new, and jumps ahead if it cannot keep up. The *back* cursor gives completeness:
//! it finds a backlog, and the rows that the front has missed. A *hint* is a sender's notice of the due times that it
//! has committed.
//!
//! The back cursor skips nothing, and advances only through the time whose commits are most likely visible
//! (`Time::likely_visible`). Rewinding is always safe, because the caller drops the messages that it knows.
//!
//! Due times are milliseconds since 1970. Timers are due by the wall clock and the other, *plain* messages by the
//! store's clock, and `Now::earliest` is the lesser of the two.

use super::Time;
use crate::store::Position;
use crate::wire::extension::Hint;

#[derive(Debug)]
pub(super) struct Cursors {
    front: Position,
    /// Whether the front's last read has failed or was cut short, so that the next one may jump ahead.
    is_front_behind: bool,
    back: Position,
    /// The earliest due time in the hints since the front's last read began.
    earliest_hint: Option<u64>,
    /// The latest due time in the hints since the front reached the end, or 0. The front reads at least that far,
    /// because the sender's clock may be ahead.
    latest_hint: u64,
}

impl Cursors {
    pub(super) fn new(shard: u32, time: Time) -> Self {
        let front = Position::before(shard, time.likely_visible());
        let back = Position::before(shard, 0);
        Self { front, is_front_behind: false, back, earliest_hint: None, latest_hint: 0 }
    }

    /// The position before all messages that are due at this time or later.
    fn before(&self, due: u64) -> Position {
        Position::before(self.back.shard, due)
    }

    pub(super) const fn back(&self) -> &Position {
        &self.back
    }

    pub(super) const fn latest_hint(&self) -> u64 {
        self.latest_hint
    }

    pub(super) fn handle_hint(&mut self, hint: Hint) {
        self.earliest_hint = Some(self.earliest_hint.unwrap_or(u64::MAX).min(hint.earliest));
        self.latest_hint = self.latest_hint.max(hint.latest);
    }

    pub(super) fn rewind_back(&mut self, due: u64) {
        if due <= self.back.due {
            self.back = self.before(due);
        }
    }

    /// Neither cursor reads what is due before this time.
    pub(super) fn skip_to(&mut self, due: u64) {
        let start = self.before(due);
        for cursor in [&mut self.front, &mut self.back] {
            if *cursor < start {
                cursor.clone_from(&start);
            }
        }
    }

    /// Both cursors will pass this time again.
    fn rewind(&mut self, due: u64) {
        self.rewind_back(due);
        if due <= self.front.due {
            self.front = self.before(due);
        }
    }

    /// After a clock has been set back, new messages would lie where the cursors have already passed.
    pub(super) fn follow_clock(&mut self, time: Time) {
        if self.back.due > time.now.earliest() {
            self.rewind(time.likely_visible());
        }
    }

    /// Records that no message lies between `from` and `due`. The news is stale if the cursor has left `from` since.
    pub(super) fn advance_back(&mut self, from: &Position, due: u64) {
        if self.back == *from && due > from.due {
            self.back = self.before(due);
        }
    }

    /// Returns where the front's next read begins. A front that lags leaves the messages before `Time::likely_visible` to the
    /// back cursor.
    pub(super) fn plan_front(&mut self, time: Time) -> Position {
        let floor = if self.is_front_behind { self.before(time.likely_visible()) } else { self.before(0) };
        self.front = (&self.front).max(&self.back).max(&floor).clone();
        if let Some(due) = self.earliest_hint.take() {
            self.rewind(due);
        }
        self.front.clone()
    }

    /// Moves the front past a page, and returns whether there is more to read. `stop` is where the page was cut short,
    /// and `last` is its last message.
    pub(super) fn handle_front(&mut self, stop: Option<Position>, last: Option<Position>, began: Time) -> bool {
        self.is_front_behind = stop.is_some();
        if let Some(stop) = stop {
            self.front = stop;
            return true;
        }
        // Timers and plain messages have different clocks. Beyond the slower one, the scan has passed rows that were
        // not due yet.
        self.front = last.unwrap_or_else(|| self.front.clone()).min(self.before(began.now.earliest()));
        if self.earliest_hint.is_none() {
            self.latest_hint = 0;
        }
        self.earliest_hint.is_some()
    }

    pub(super) const fn handle_front_failure(&mut self) {
        self.is_front_behind = true;
    }

    /// Moves the back cursor past a page that began at `from`, and returns whether there is more to read.
    pub(super) fn handle_back(&mut self, from: &Position, stop: Option<Position>, began: Time) -> bool {
        let Some(stop) = stop else {
            self.advance_back(from, began.likely_visible() + 1);
            return false;
        };
        // A cursor that has been moved during the read keeps its new position.
        if self.back == *from {
            self.back = stop;
        }
        true
    }

    /// Moves whichever cursor stands at `from` past a row that cannot be read.
    pub(super) fn step_over(&mut self, from: &Position, row: &Position) {
        for cursor in [&mut self.front, &mut self.back] {
            if cursor == from {
                cursor.clone_from(row);
            }
        }
    }
}
