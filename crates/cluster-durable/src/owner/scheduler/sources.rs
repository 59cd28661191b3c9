//! Queues the reads that the scheduler wants, and batches them into calls to the store.
//!
//! A shard's *front* cursor finds new messages and may jump ahead. Its *back* cursor follows and skips nothing.
//!
//! A *source* is what one scan reads: one of a shard's two cursors, or a single key. Each kind has a queue, and the
//! queues are served by weighted round robin, so none can starve the others.
//!
//! One unreadable row fails a whole call, and is isolated as in a bisection: from a source's second failure on, each
//! failure quarters the rows of its next call. Back cursors that *search* like this have a queue of their own with
//! every other turn, because the messages that their fronts have jumped over wait for them.
//!
//! A call has only sources of one kind and with the same count of failures, so a bad row does not fail fresh sources.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::failure::internal::Doubling;
use tokio::time::Instant;

use super::Term;
use super::pacing::rest_after;

/// A call has only as many sources as get this many rows each.
pub(crate) const ROWS_MIN: usize = 8;

/// After this many failures, the largest read (`fetcher::ROWS_MAX`, 512 rows) has shrunk to a single row.
const FAILURES_UNTIL_UNREADABLE: u32 = 6;

/// The pause after an answer that was out of date. For an unreadable source, it doubles up to `PAUSE_MAX`.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// How far a call looks for sources that fit together.
const CANDIDATES_MAX: usize = 1_024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The cursor that finds a shard's new messages, and may jump ahead.
    Front,
    /// The cursor that follows the front and skips nothing.
    Back,
    /// The messages of one key that were left in the store.
    Key,
}

/// The index of the queue of searching back cursors. The other queues are indexed by `Kind`.
const SEARCHES: usize = 3;
/// The order in which the queues are served.
const TURNS: [usize; 6] = [Kind::Front as usize, SEARCHES, Kind::Back as usize, SEARCHES, Kind::Key as usize, SEARCHES];

/// A search keeps its size for this many pages, since four quarters cover the read that has failed.
const SEARCH_PAGES: u32 = 4;

#[derive(Debug)]
pub(super) struct Source {
    pub(super) kind: Kind,
    /// The shard, with the fencing token under which this node owns it.
    pub(super) term: Term,
    /// The key, if the kind is `Kind::Key`.
    pub(super) key: Option<Arc<str>>,
    /// How many reads of the source have failed, not counting those in an outage.
    failures: u32,
    /// How many calls the store had answered at the last failure.
    answers: u64,
    /// How many pages the source has read since the last failure.
    pages: u32,
}

/// The sources of one call.
pub(super) struct Batch {
    pub(super) kind: Kind,
    pub(super) sources: Vec<Source>,
    /// The most rows for each source.
    pub(super) limit: usize,
}

#[derive(Debug, Default)]
pub(super) struct Sources {
    queues: [VecDeque<Source>; 4],
    /// The sources that pause, each with the time at which it rejoins its queue.
    delayed: Vec<(Instant, Source)>,
    /// The keys whose rest is about to begin, each with the start of the work that it rests from.
    tired: Vec<(Instant, Source)>,
    /// The index in `TURNS` that was served last.
    turn: usize,
}

impl Sources {
    pub(super) fn push(&mut self, kind: Kind, term: Term, key: Option<Arc<str>>) {
        self.enqueue(Source { kind, term, key, failures: 0, answers: 0, pages: 0 });
    }

    /// Queues a key after a rest. The work counts until the next call could begin, and so includes the wait for the rate limit.
    pub(super) fn push_after_rest(&mut self, term: Term, key: Arc<str>, work_began: Instant) {
        let source = Source { kind: Kind::Key, term, key: Some(key), failures: 0, answers: 0, pages: 0 };
        self.tired.push((work_began, source));
    }

    fn enqueue(&mut self, source: Source) {
        let is_search = source.kind == Kind::Back && source.failures > 0;
        self.queues[if is_search { SEARCHES } else { source.kind as usize }].push_back(source);
    }

    /// Queues a cursor that has more to read. Unless the cursor still searches, its failures are forgotten.
    pub(super) fn requeue(&mut self, source: &Source) {
        let is_searching = source.kind == Kind::Back && source.failures > 1 && source.pages + 1 < SEARCH_PAGES;
        if is_searching {
            self.enqueue(Source { key: None, pages: source.pages + 1, ..*source });
        } else {
            self.push(source.kind, source.term, None);
        }
    }

    pub(super) fn remove(&mut self, term: Term) {
        self.queues.iter_mut().for_each(|queue| queue.retain(|source| source.term != term));
        self.delayed.retain(|(_, source)| source.term != term);
        self.tired.retain(|(_, source)| source.term != term);
    }

    /// Reads a source again after a pause, because its page was out of date.
    pub(super) fn defer(&mut self, source: Source, now: Instant) {
        self.delayed.push((now + PAUSE, source));
    }

    /// Queues a source whose read has failed. Returns whether the source now counts as unreadable.
    pub(super) fn retry(&mut self, mut source: Source, answers: u64, now: Instant) -> bool {
        // If the store has answered no call since the last failure, an outage is the likelier cause.
        source.failures += u32::from(answers > source.answers);
        source.answers = answers;
        source.pages = 0;
        let Some(beyond) = source.failures.checked_sub(FAILURES_UNTIL_UNREADABLE) else {
            self.enqueue(source);
            return false;
        };
        self.delayed.push((now + Doubling::new(PAUSE, PAUSE_MAX).nth(beyond), source));
        true
    }

    /// When [`take`](Self::take) has a batch, unless another event comes first.
    pub(super) fn next_at(&self, now: Instant, may_read: impl Fn(Kind) -> bool) -> Option<Instant> {
        // Only `take` begins a rest.
        if !self.tired.is_empty() || self.queues.iter().filter_map(VecDeque::front).any(|source| may_read(source.kind))
        {
            return Some(now);
        }
        self.delayed.iter().filter(|(_, source)| may_read(source.kind)).map(|(at, _)| *at).min()
    }

    /// Takes the sources of the next call, which share `rows`. A store that cannot read by key would return the same
    /// rows for two keys of a shard, so `may_repeat_shards` is false for it.
    pub(super) fn take(
        &mut self,
        now: Instant,
        rows: usize,
        may_repeat_shards: bool,
        may_read: impl Fn(Kind) -> bool,
    ) -> Option<Batch> {
        let rest = |(began, source): (Instant, Source)| (now + rest_after(now - began), source);
        self.delayed.extend(self.tired.drain(..).map(rest));
        for (_, source) in Vec::from_iter(self.delayed.extract_if(.., |(at, _)| *at <= now)) {
            self.enqueue(source);
        }
        let mut in_turn = (1..=TURNS.len()).map(|step| (self.turn + step) % TURNS.len());
        self.turn = in_turn.find(|turn| self.queues[TURNS[*turn]].front().is_some_and(|first| may_read(first.kind)))?;
        let queue = &mut self.queues[TURNS[self.turn]];
        let Source { kind, failures, .. } = *queue.front()?;
        // Two bits for each failure quarter the rows. The cap keeps the shift from overflowing.
        let rows = (rows >> (2 * failures.saturating_sub(1)).min(16)).max(1);
        let count = (rows / ROWS_MIN).max(1);
        let mut taken = Vec::new();
        let mut skipped = Vec::new();
        let mut shards = BTreeSet::new();
        while taken.len() < count
            && skipped.len() < CANDIDATES_MAX
            && let Some(source) = queue.pop_front()
        {
            let fits = source.failures == failures && (shards.insert(source.term.shard) || may_repeat_shards);
            if fits { taken.push(source) } else { skipped.push(source) }
        }
        skipped.into_iter().rev().for_each(|source| queue.push_front(source));
        Some(Batch { kind, limit: rows / taken.len(), sources: taken })
    }
}
