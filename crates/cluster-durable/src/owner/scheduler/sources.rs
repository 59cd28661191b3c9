//! The cursors and keys that wait to be read. The three kinds take turns, so none can hold up the others.
//!
//! A source whose read has failed is read with fewer others and fewer rows each time, down to the row at fault. A back
//! cursor that *searches* like this has every other turn, because the messages that its front has jumped over wait for it.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::failure::backoff::Doubling;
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

/// The queues are those of the three kinds, and this one.
const SEARCHES: usize = 3;
const KINDS: [Kind; 4] = [Kind::Front, Kind::Back, Kind::Key, Kind::Back];
const TURNS: [usize; 6] = [Kind::Front as usize, SEARCHES, Kind::Back as usize, SEARCHES, Kind::Key as usize, SEARCHES];

/// A search keeps its size for this many pages, which cover the read that has failed.
const PAGES_TO_CLEAR: u32 = 4;

#[derive(Debug)]
pub(super) struct Source {
    pub(super) term: Term,
    pub(super) key: Option<Arc<str>>,
    /// Its failed reads in a row, without those in an outage.
    strikes: u32,
    /// The store's count of answers at the last of them.
    answers: u64,
    /// Those that it has read since.
    pages: u32,
}

#[derive(Debug, Default)]
pub(super) struct Sources {
    queues: [VecDeque<Source>; 4],
    /// With the time at which each comes back.
    resting: Vec<(Instant, Kind, Source)>,
    turn: usize,
}

impl Sources {
    pub(super) fn push(&mut self, kind: Kind, term: Term, key: Option<Arc<str>>) {
        self.enqueue(kind, Source { term, key, strikes: 0, answers: 0, pages: 0 });
    }

    fn enqueue(&mut self, kind: Kind, source: Source) {
        let is_search = kind == Kind::Back && source.strikes > 0;
        self.queues[if is_search { SEARCHES } else { kind as usize }].push_back(source);
    }

    /// For a cursor whose page was cut short.
    pub(super) fn go_on(&mut self, kind: Kind, source: &Source) {
        let Source { term, strikes, answers, pages, .. } = *source;
        let is_searching = kind == Kind::Back && strikes > 1 && pages + 1 < PAGES_TO_CLEAR;
        if is_searching {
            self.enqueue(kind, Source { term, key: None, strikes, answers, pages: pages + 1 });
        } else {
            self.push(kind, term, None);
        }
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
        (source.answers, source.pages) = (answers, 0);
        let Some(beyond) = source.strikes.checked_sub(STRIKES_TO_BLAME) else {
            self.enqueue(kind, source);
            return false;
        };
        self.resting.push((now + Doubling::new(PAUSE, PAUSE_MAX).nth(beyond), kind, source));
        true
    }

    pub(super) fn next_at(&self, now: Instant, may_read: impl Fn(Kind) -> bool) -> Option<Instant> {
        if KINDS.into_iter().zip(&self.queues).any(|(kind, queue)| may_read(kind) && !queue.is_empty()) {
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
        for (_, kind, source) in Vec::from_iter(self.resting.extract_if(.., |(at, ..)| *at <= now)) {
            self.enqueue(kind, source);
        }
        let mut in_turn = (1..=TURNS.len()).map(|step| (self.turn + step) % TURNS.len());
        self.turn = in_turn.find(|turn| may_read(KINDS[TURNS[*turn]]) && !self.queues[TURNS[*turn]].is_empty())?;
        let (kind, queue) = (KINDS[TURNS[self.turn]], &mut self.queues[TURNS[self.turn]]);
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
