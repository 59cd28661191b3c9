//! Slows the move of a large backlog into its queue, which nobody waits for, so that other keys hardly notice it.
//!
//! A key whose messages are all *held* (`lanes`) only rewrites rows, and would keep the node's one read and one commit busy.
//! So it goes on in *rounds* of a *look*, a page and a rest.
//!
//! A key's messages are read in the order of their due times, so the rests would delay whatever lies behind the backlog. The
//! look reads there. It brings a failing message whose retry is due. And the rests end once it finds a message that would
//! run, or more new ones than a round moves. A look only ever speeds things up, so it may miss a row.

use std::time::Duration;

use tokio::time::Instant;

use crate::store::Position;

/// A backlog of up to this many messages moves at once.
const UNPACED_MAX: usize = 2_048;

/// A rest is this many times as long as its round's work. The work can stop all others, and may cost them a tenth.
const REST_FACTOR: u32 = 14;

/// A round that an outage has drawn out says nothing of the store's load.
const REST_MAX: Duration = Duration::from_secs(5);

pub(super) fn rest_after(work: Duration) -> Duration {
    REST_MAX.min(work.saturating_mul(REST_FACTOR))
}

/// What a key reads in place of its next page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Look {
    /// From the due time of a failing message.
    ForRetry,
    /// The messages that have come since the last such look.
    AtNew,
}

/// An unbroken series of one key's messages that are held.
#[derive(Debug)]
pub(super) struct Pacing {
    held: usize,
    /// The looks have seen the new messages up to here.
    seen: Position,
    /// The latest due time of a retry that has been looked for.
    sought: u64,
    is_awaited: bool,
    has_looked: bool,
    round_began: Instant,
}

impl Pacing {
    /// Messages after `present` count as new.
    pub(super) const fn new(present: Position, now: Instant) -> Self {
        Self { held: 0, seen: present, sought: 0, is_awaited: false, has_looked: false, round_began: now }
    }

    pub(super) const fn count_held(&mut self) {
        self.held += 1;
    }

    const fn is_between_rounds(&self) -> bool {
        self.held > UNPACED_MAX && !self.is_awaited && !self.has_looked
    }

    /// When the last round began, if the key is to rest before its next read.
    pub(super) fn finished_round(&self) -> Option<Instant> {
        self.is_between_rounds().then_some(self.round_began)
    }

    /// Says whether the key's next read is a look, and where that begins. `retries` has the times of those that are due.
    pub(super) fn plan(&mut self, retries: impl Iterator<Item = u64>, now: Instant) -> Option<(Look, Position)> {
        if !self.has_looked {
            self.round_began = now;
        }
        self.has_looked = self.is_between_rounds();
        if !self.has_looked {
            return None;
        }
        // A later one is among the new messages.
        let Some(due) = retries.filter(|due| (self.sought + 1..=self.seen.due).contains(due)).min() else {
            return Some((Look::AtNew, self.seen.clone()));
        };
        self.sought = due;
        Some((Look::ForRetry, Position::before(self.seen.shard, due)))
    }

    /// Takes the outcome of a look at the new messages.
    pub(super) fn handle_new(&mut self, last: Option<&Position>, is_awaited: bool) {
        self.is_awaited |= is_awaited;
        if let Some(last) = last {
            self.seen.clone_from(last);
        }
    }
}
