//! Decides which messages to read from the store, and which to run. It is pure: `owner` makes the calls and runs the handlers.
//!
//! Each shard is scanned by two `cursors`, and what they find goes into the `mailbox` of its key. A key with more messages
//! than its mailbox holds is left out of the scans, and read by itself whenever the mailbox is empty. Keys with a message wait
//! for one of the `places`, and run one message at a time. `docs/dev/durable.md` has the reasons.

mod cursors;
mod failures;
pub(crate) mod handle;
mod mailbox;
pub(crate) mod retries;
mod run_slots;
mod shard_mailboxes;
mod sources;
#[cfg(test)]
mod tests;
mod withdrawals;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::admission::batch_size::Size;
use super::shard::effects::Withdrawal;
use super::shard::loaded::Term;
use crate::encoding::format::millis;
use crate::planted::Bug;
use crate::store::{Message, Now, Page, Position, Scans};
use crate::wire::extension::Hint;
pub(crate) use failures::{Failure, Failures};
use mailbox::Memory;
use run_slots::{RunSlots, Slot};
use shard_mailboxes::{Resources, ShardMailboxes};
use sources::{Kind, ROWS_MIN, Source, Sources};
use withdrawals::Scope;

/// The most keys that one call leaves out. The messages of others are read and dropped.
const SKIPPED_MAX: usize = 256;

/// Who had a shard in its last term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Predecessor {
    ThisProcess,
    Other,
}

/// What to do about a message that may have ended a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CrashCheck {
    None,
    /// Commit a mark before it runs.
    Mark,
    /// It has a mark of a run that has not ended.
    Postpone {
        crashes: u32,
    },
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Time {
    pub(crate) instant: Instant,
    pub(crate) now: Now,
    /// How long the store's last call took.
    pub(crate) latency: Duration,
}

impl Time {
    /// A message is dated before its commit. Those up to this time have most likely become visible.
    fn settled(self) -> u64 {
        self.now.earliest().saturating_sub(1_000 + 4 * millis(self.latency))
    }

    /// By then, a commit has been answered or given up.
    fn certain(self) -> u64 {
        self.now.earliest().saturating_sub(10_000).min(self.settled())
    }
}

/// One call to the store.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) scans: Scans,
    kind: Kind,
    /// One for each scan.
    sources: Vec<Source>,
    began: Time,
}

impl Read {
    pub(crate) fn terms(&self) -> impl Iterator<Item = Term> {
        self.sources.iter().map(|source| source.term)
    }

    /// Its size if it has returned this many rows. An empty page has used its share of the limit too.
    pub(crate) fn size(&self, rows: usize) -> Size {
        Size { weight: rows.max(ROWS_MIN * self.sources.len()), items: rows.max(self.sources.len()) }
    }
}

/// What cannot be read even alone, while the store answers other calls.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unreadable {
    /// The first message behind this position.
    After(Term, Position),
    Key(Arc<str>),
}

/// A message that may run now.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) message: Message,
    pub(crate) crash_check: CrashCheck,
    pub(crate) ticket: Ticket,
}

/// Stands for a message from the start of its run until the store has its outcome.
#[derive(Debug)]
pub(crate) struct Ticket {
    pub(crate) term: Term,
    key: Arc<str>,
    id: Bytes,
    weight: usize,
    slot: Slot,
}

/// A message that has left its mailbox, and may still wait for its key's turn.
struct Started {
    id: Bytes,
    is_withdrawn: bool,
}

pub(crate) struct Scheduler {
    shards: BTreeMap<u32, ShardMailboxes>,
    /// By key. They outlast their post, because a move lets them end while requests go on.
    started: BTreeMap<(Term, Arc<str>), Started>,
    resources: Resources,
    failures: Failures,
    is_draining: bool,
    /// The messages that have been committed while a read runs, which may still return them.
    ended: Option<Vec<Ticket>>,
    /// Likewise, the last turns of the commits that have withdrawn messages.
    committed: Vec<(Term, u64)>,
}

impl Scheduler {
    pub(crate) fn new(slots: usize, timeout: Duration, now: Instant) -> Self {
        let slots = RunSlots::new(slots, timeout, now);
        let resources = Resources { slots, sources: Sources::default(), memory: Memory::default(), is_by_key: false };
        Self {
            shards: BTreeMap::new(),
            started: BTreeMap::new(),
            resources,
            failures: Failures::default(),
            is_draining: false,
            ended: None,
            committed: Vec::new(),
        }
    }

    pub(crate) fn open(&mut self, term: Term, follows: Predecessor, time: Time) {
        let post = ShardMailboxes::open(term, follows, time, &mut self.resources);
        assert!(self.shards.insert(term.shard, post).is_none(), "the terms of a shard follow each other");
    }

    /// Starts no further message of this term.
    pub(crate) fn close(&mut self, term: Term) {
        if self.post(term).is_some() {
            self.shards.remove(&term.shard).expect("it was found").close(&mut self.resources);
            self.failures.close(term.shard);
        }
    }

    /// Starts no further message at all.
    pub(crate) const fn drain(&mut self) {
        self.is_draining = true;
    }

    fn post(&mut self, term: Term) -> Option<(&mut ShardMailboxes, &mut Resources)> {
        Some((self.shards.get_mut(&term.shard).filter(|post| post.term() == term)?, &mut self.resources))
    }

    pub(crate) fn handle_hint(&mut self, hint: Hint) {
        if let Some(post) = self.shards.get_mut(&hint.shard) {
            post.handle_hint(hint, &mut self.resources);
        }
    }

    /// A turn has been staged that takes back messages of its key. None of them runs from now on.
    pub(crate) fn withdraw(&mut self, term: Term, key: &str, turn: u64, withdrawals: &[Withdrawal]) {
        for scope in withdrawals.iter().map(|withdrawal| Scope::of(withdrawal, term.token, turn)) {
            if let Some(started) = self.started.get_mut(&(term, key.into())) {
                started.is_withdrawn |= scope.covers(&started.id);
            }
            self.failures.withdraw(term.shard, key, &scope);
            if let Some((post, _)) = self.post(term) {
                post.withdraw(key, turn, scope);
            }
        }
    }

    /// The store has all withdrawals up to this turn.
    pub(crate) fn handle_commit(&mut self, term: Term, turn: u64) {
        if self.ended.is_some() {
            self.committed.push((term, turn));
        } else if let Some((post, _)) = self.post(term) {
            post.withdrawals.release(turn);
        }
    }

    pub(crate) fn is_withdrawn(&self, ticket: &Ticket) -> bool {
        self.started.get(&(ticket.term, Arc::clone(&ticket.key))).is_some_and(|started| started.is_withdrawn)
    }

    /// For each shard, the position before which it has no unknown message.
    pub(crate) fn poll_from(&mut self, time: Time) -> Vec<(Term, Position)> {
        self.shards.values_mut().map(|post| (post.term(), post.poll_from(time))).collect()
    }

    /// Takes the first message that is due behind `from`, or in the whole shard.
    pub(crate) fn handle_poll(&mut self, term: Term, from: &Position, first: Option<&(Position, String)>, began: Time) {
        if let Some((post, resources)) = self.post(term) {
            post.handle_poll(from, first, began, resources);
        }
    }

    /// One bad row can fail a poll, so each shard has to look for itself.
    pub(crate) fn handle_poll_failure(&mut self) {
        self.shards.values_mut().for_each(|post| post.want_all(&mut self.resources));
    }

    /// The next call, of about this many rows at most. Its outcome must be handled before another is made.
    pub(crate) fn next_read(&mut self, rows: usize, time: Time) -> Option<Read> {
        if self.is_draining {
            return None;
        }
        let Resources { sources, memory, is_by_key, .. } = &mut self.resources;
        let (kind, sources, limit) =
            sources.take(time.instant, rows, *is_by_key, |kind| memory.has_room_to_read(kind))?;
        let now = if kind == Kind::Back { Now::at(time.settled()) } else { time.now };
        let mut scans = Scans { now, ..Scans::default() };
        for source in &sources {
            let post = self.shards.get_mut(&source.term.shard).expect("a closed term has no sources");
            post.plan(kind, source, limit, time, self.resources.is_by_key, &mut scans);
            if kind != Kind::Key {
                scans.skipped.extend(post.overflowed().take(SKIPPED_MAX - scans.skipped.len()).map(str::to_owned));
            }
        }
        self.ended = Some(Vec::new());
        Some(Read { scans, kind, sources, began: time })
    }

    /// A page that is out of date is `None`.
    pub(crate) fn handle_pages(&mut self, read: Read, pages: Vec<Option<Page>>, now: Instant) {
        if Bug::RedeliversMessages.is_planted() {
            self.end_read();
        }
        let Read { scans, kind, sources, began } = read;
        for ((source, scan), page) in sources.into_iter().zip(&scans.scans).zip(pages) {
            let Some((post, resources)) = self.post(source.term) else { continue };
            match page {
                Some(page) => {
                    resources.is_by_key = page.is_by_key;
                    post.handle_page(kind, &source, scan, page, Time { instant: now, ..began }, resources);
                }
                None => resources.sources.defer(kind, source, now),
            }
        }
        self.end_read();
    }

    /// `answers` counts the calls that the store has answered.
    pub(crate) fn handle_read_failure(&mut self, read: Read, answers: u64, now: Instant) -> Option<Unreadable> {
        self.end_read();
        let mut unreadable = None;
        for (source, scan) in read.sources.into_iter().zip(read.scans.scans) {
            let Some((post, resources)) = self.post(source.term) else { continue };
            post.handle_failure(read.kind);
            let culprit = source.key.clone().map_or(Unreadable::After(source.term, scan.after), Unreadable::Key);
            if resources.sources.repeat(read.kind, source, answers, now) {
                unreadable = Some(culprit);
            }
        }
        unreadable
    }

    /// Lets the scans pass a message that cannot be read. Its key waits for it.
    pub(crate) fn handle_unreadable(&mut self, term: Term, after: &Position, (position, key): (Position, String)) {
        if let Some((post, resources)) = self.post(term) {
            post.handle_unreadable(after, position, &key, resources);
        }
    }

    fn end_read(&mut self) {
        for ticket in self.ended.take().unwrap_or_default() {
            self.forget(&ticket);
        }
        for (term, turn) in std::mem::take(&mut self.committed) {
            self.handle_commit(term, turn);
        }
    }

    fn forget(&mut self, ticket: &Ticket) {
        if let Some((post, _)) = self.post(ticket.term) {
            post.forget(&ticket.id);
        }
    }

    /// Whether a read waits for nothing but its turn.
    pub(crate) fn wants_read(&self, now: Instant) -> bool {
        self.next_read_at(now).is_some_and(|at| at <= now)
    }

    /// When [`next_read`](Self::next_read) has something, unless another event comes first.
    pub(crate) fn next_read_at(&self, now: Instant) -> Option<Instant> {
        let Resources { sources, memory, .. } = &self.resources;
        sources.next_at(now, |kind| !self.is_draining && memory.has_room_to_read(kind))
    }

    pub(crate) fn next_run(&mut self, now: Instant) -> Option<Run> {
        if self.is_draining {
            return None;
        }
        let ((shard, key), slot) = self.resources.slots.take(now)?;
        let post = self.shards.get_mut(&shard).expect("the keys of a closed term have left the line");
        let (message, weight) = post.start(&key, &mut self.resources);
        let ticket = Ticket { term: post.term(), key, id: message.position.id.clone(), weight, slot };
        let started = Started { id: ticket.id.clone(), is_withdrawn: post.withdrawals.take(&ticket.id) };
        self.started.insert((ticket.term, Arc::clone(&ticket.key)), started);
        Some(Run { crash_check: post.crash_check(&message, now), message, ticket })
    }

    /// When [`next_run`](Self::next_run) has something, unless another event comes first.
    pub(crate) fn next_run_at(&self) -> Option<Instant> {
        self.resources.slots.next_at().filter(|_| !self.is_draining)
    }

    /// The run has ended, and its key's next message may begin.
    pub(crate) fn handle_staged(&mut self, ticket: &Ticket, now: Instant) {
        self.resources.slots.release(ticket.slot);
        self.started.remove(&(ticket.term, Arc::clone(&ticket.key)));
        if let Some((post, resources)) = self.post(ticket.term) {
            post.handle_staged(&ticket.key, now, resources);
        }
    }

    /// The store has the outcome of a message that has failed, now or before.
    pub(crate) fn handle_outcome(&mut self, term: Term, message: &Message, failure: Option<Failure>) {
        let name = (term.shard, message.key.clone(), message.position.id.clone());
        match failure {
            Some(failure) if self.post(term).is_some() => self.failures.add(name, failure),
            _ => self.failures.remove(&name),
        }
    }

    pub(crate) fn failures(&mut self, now: Instant) -> &Failures {
        self.failures.expire(now);
        &self.failures
    }

    /// The due messages that have been read and not applied. The store may have more.
    pub(crate) fn waiting(&self) -> usize {
        self.shards.values().map(ShardMailboxes::messages).sum()
    }

    /// The store has the outcome, or the term is over.
    pub(crate) fn handle_settled(&mut self, ticket: Ticket) {
        self.resources.memory.release(ticket.weight);
        if let Some((post, resources)) = self.post(ticket.term) {
            post.handle_settled(&ticket.key, resources);
        }
        match &mut self.ended {
            Some(ended) => ended.push(ticket),
            None => self.forget(&ticket),
        }
    }
}
