//! The cursors and keys that wait to be read. The three kinds take turns, so none can hold up the others.
//!
//! A source whose read has failed is read with fewer others and fewer rows each time, down to the row at fault.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Term;

/// A call has only as many sources as get this many rows each.
pub(super) const ROWS_MIN: usize = 8;

/// By then, a read of 512 rows has become one of a single row.
const STRIKES_TO_BLAME: u32 = 6;

/// After an answer that was out of date, and at first after a blame.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// How far a call looks for sources that fit together.
const CANDIDATES_MAX: usize = 1_024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Front,
    Back,
    Key,
}

const KINDS: [Kind; 3] = [Kind::Front, Kind::Back, Kind::Key];

#[derive(Debug)]
pub(super) struct Source {
    pub(super) term: Term,
    pub(super) key: Option<Arc<str>>,
    /// Its failed reads in a row, without those in an outage.
    strikes: u32,
    /// The store's count of answers at the last of them.
    answers: u64,
}

#[derive(Debug, Default)]
pub(super) struct Sources {
    /// By kind.
    queues: [VecDeque<Source>; 3],
    /// With the time at which each comes back.
    resting: Vec<(Instant, Kind, Source)>,
    turn: usize,
}

impl Sources {
    pub(super) fn push(&mut self, kind: Kind, term: Term, key: Option<Arc<str>>) {
        self.queues[kind as usize].push_back(Source { term, key, strikes: 0, answers: 0 });
    }

    pub(super) fn remove(&mut self, term: Term) {
        self.queues.iter_mut().for_each(|queue| queue.retain(|source| source.term != term));
        self.resting.retain(|(_, _, source)| source.term != term);
    }

    pub(super) fn defer(&mut self, kind: Kind, source: Source, now: Instant) {
        self.resting.push((now + PAUSE, kind, source));
    }

    /// Returns whether the source itself is to blame.
    pub(super) fn repeat(&mut self, kind: Kind, mut source: Source, answers: u64, now: Instant) -> bool {
        source.strikes += u32::from(answers > source.answers);
        source.answers = answers;
        let Some(beyond) = source.strikes.checked_sub(STRIKES_TO_BLAME) else {
            self.queues[kind as usize].push_back(source);
            return false;
        };
        self.resting.push((now + PAUSE_MAX.min(PAUSE * (1 << beyond.min(8))), kind, source));
        true
    }

    pub(super) fn next_at(&self, now: Instant, may_read: impl Fn(Kind) -> bool) -> Option<Instant> {
        if KINDS.into_iter().any(|kind| may_read(kind) && !self.queues[kind as usize].is_empty()) {
            return Some(now);
        }
        self.resting.iter().filter(|(_, kind, _)| may_read(*kind)).map(|(at, ..)| *at).min()
    }

    /// Returns the sources of one call, and the most rows for each.
    pub(super) fn take(
        &mut self,
        now: Instant,
        rows: usize,
        may_repeat_shards: bool,
        may_read: impl Fn(Kind) -> bool,
    ) -> Option<(Kind, Vec<Source>, usize)> {
        for (_, kind, source) in self.resting.extract_if(.., |(at, ..)| *at <= now) {
            self.queues[kind as usize].push_back(source);
        }
        let mut in_turn = (1..=KINDS.len()).map(|step| KINDS[(self.turn + step) % KINDS.len()]);
        let kind = in_turn.find(|kind| may_read(*kind) && !self.queues[*kind as usize].is_empty())?;
        self.turn = kind as usize;
        let queue = &mut self.queues[kind as usize];
        let strikes = queue.front()?.strikes;
        let rows = (rows >> (2 * strikes.saturating_sub(1)).min(16)).max(1);
        let count = (rows / ROWS_MIN).max(1);
        let (mut taken, mut passed) = (Vec::new(), Vec::new());
        let mut shards = BTreeSet::new();
        while taken.len() < count
            && passed.len() < CANDIDATES_MAX
            && let Some(source) = queue.pop_front()
        {
            let fits = source.strikes == strikes && (shards.insert(source.term.shard) || may_repeat_shards);
            if fits { taken.push(source) } else { passed.push(source) }
        }
        passed.into_iter().rev().for_each(|source| queue.push_front(source));
        let limit = rows / taken.len();
        Some((kind, taken, limit))
    }
}
