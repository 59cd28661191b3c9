//! Decides which messages to read from the store, and which to run. The scheduler is a sans-I/O state machine: the
//! loops in `owner::messages` ask it for work (`next_*`), do that work, and report back (`handle_*`).
//!
//! - A *poll* asks the store only for each shard's first due message, and a *hint* is a sender's notice of new ones.
//!   Both tell the scheduler where a read is worthwhile.
//! - A *read* is one call that fetches messages. Each of its *scans* returns a page for one cursor or one key.
//! - A shard has two `cursors`. The *front* cursor finds new messages and may jump ahead. The *back* cursor follows it
//!   and skips nothing.
//! - A *run* is one attempt at a message, and a *turn* is one key's handling of a message or a request, numbered within
//!   its shard. A message is *staged* once its run has ended, and *settled* once the store has the outcome.
//! - A *term* is this node's ownership of one shard. Events of a closed term only free resources.
//!
//! What a scan finds goes into the `mailbox` of its key, which then waits for one of the `run_slots`. A key with more
//! messages than its mailbox holds has *overflowed*. If the store can select and skip keys (`is_by_key`), the cursors
//! leave that key out. Its own scan refills the mailbox once that is empty.
//!
//! A failing message holds back its sender's later ones, which `lanes` moves out of the way of all other reads. For a
//! large backlog, `pacing` spreads that over time.
//!
//! A key runs one message at a time. At most one read is in flight, and it may return rows that have been deleted since
//! it began, so the scheduler forgets no settled or withdrawn message until that read has ended.
//!
//! A *message* waits in the store, while a *request* has a waiting caller and does not pass through here. A `Position`
//! orders a shard's messages by due time, in milliseconds since 1970, and then by id. A turn *withdraws* messages by
//! cancelling or erasing them.

mod cursors;
mod failures;
mod floor;
pub(crate) mod handle;
pub(crate) mod lanes;
mod mailbox;
mod pacing;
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
use cluster_sites::planted;
use tokio::time::Instant;

use super::admission::batch_size::Size;
use super::shard::effects::Withdrawal;
use super::shard::loaded::Term;
use crate::encoding::format::millis;
use crate::store::{Message, Now, Page, Position, Scans};
use crate::wire::extension::Hint;
pub(crate) use failures::{Failure, Failures};
use lanes::{BlockerId, Clearance, Lane, Overdue};
use mailbox::Memory;
use run_slots::{RunSlots, Slot};
use shard_mailboxes::{Resources, ShardMailboxes};
pub(crate) use sources::ROWS_MIN;
use sources::{Batch, Kind, Source, Sources};
use withdrawals::Scope;

/// The most overflowed keys that one call leaves out. The messages of further keys are read and dropped.
const SKIPPED_MAX: usize = 256;

/// The most failing messages that hold back later ones. Each takes about 100 bytes, and its key if a message is held.
const BLOCKERS_MAX: usize = 500_000;

/// What a failing message does to its sender's later messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Successors {
    /// None has come, or the message names no sender.
    None,
    Wait,
    /// The node has `BLOCKERS_MAX` other failing messages.
    Overtake,
}

/// Who had a shard in its last term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Predecessor {
    /// This process, one that has handed the shard over, or nobody. No message can have ended it.
    Survived,
    /// Another process, which may have crashed.
    Other,
}

/// What to do about a message that may have ended a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CrashCheck {
    None,
    /// Mark the message as running, and commit that before its handler starts.
    Mark,
    /// One marked run has never ended. The message may only have run beside a crash, so it waits without losing its
    /// place or an attempt.
    Wait,
    /// Several marked runs in a row have never ended, or one of a message that has failed before. The message counts as
    /// failed, and is postponed without a run.
    Postpone {
        crashes: u32,
    },
}

/// A reading of all clocks, since the scheduler reads none itself.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Time {
    pub(crate) instant: Instant,
    /// The wall clock for timers, and the store's clock for other messages. `earliest()` is the lesser of the two.
    pub(crate) now: Now,
    /// How long the store's last call took.
    pub(crate) latency: Duration,
}

impl Time {
    /// The due time up to which messages have most likely become visible. A message is dated before its commit, for
    /// which this allows a second and four calls.
    fn likely_visible(self) -> u64 {
        self.now.earliest().saturating_sub(1_000 + 4 * millis(self.latency))
    }
}

/// One call to the store.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) scans: Scans,
    /// The cursor or key that each scan reads, in the same order.
    sources: Vec<Source>,
    began: Time,
}

impl Read {
    pub(crate) fn terms(&self) -> impl Iterator<Item = Term> {
        self.sources.iter().map(|source| source.term)
    }

    /// The size of the call if it has returned this many rows. An empty page has used its share of the limit too.
    pub(crate) fn size(&self, rows: usize) -> Size {
        Size { weight: rows.max(ROWS_MIN * self.sources.len()), items: rows.max(self.sources.len()) }
    }
}

/// What cannot be read even alone, while the store answers other calls.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unreadable {
    /// The first message after this position.
    After(Term, Position),
    /// The messages of this overflowed key.
    Key(Arc<str>),
}

/// A message that may run now.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) message: Message,
    pub(crate) clearance: Clearance,
    pub(crate) crash_check: CrashCheck,
    pub(crate) ticket: Ticket,
}

/// Stands for a message from the start of its run until the store has its outcome.
#[derive(Debug)]
pub(crate) struct Ticket {
    pub(crate) term: Term,
    key: Arc<str>,
    id: Bytes,
    /// The bytes of the memory budget that the message holds.
    weight: usize,
    /// A parked message has no slot.
    slot: Option<Slot>,
    is_evicted: bool,
}

/// A message that has left its mailbox, and may still wait for its key's turn.
struct Started {
    id: Bytes,
    is_withdrawn: bool,
}

/// What the scheduler may forget once the read in flight has ended.
#[derive(Default)]
struct Deferred {
    settled: Vec<Ticket>,
    /// The last turn of each commit that has withdrawn messages.
    commits: Vec<(Term, u64)>,
}

pub(crate) struct Scheduler {
    shards: BTreeMap<u32, ShardMailboxes>,
    /// The started message of each key. An entry outlasts the shard's mailboxes, because a planned move lets the
    /// message end while requests, which may withdraw it, go on.
    started: BTreeMap<(Term, Arc<str>), Started>,
    /// When each message began that runs or waits for its commit, by its id.
    running_since: BTreeMap<Bytes, Instant>,
    /// The time that one handler may take.
    timeout: Duration,
    resources: Resources,
    failures: Failures,
    /// `BLOCKERS_MAX`, except in tests.
    blockers_max: usize,
    is_draining: bool,
    read_in_flight: Option<Deferred>,
}

impl Scheduler {
    /// `slots` is how many messages may run at once, and `timeout` is the time that one handler may take.
    pub(crate) fn new(slots: usize, timeout: Duration, now: Instant) -> Self {
        let slots = RunSlots::new(slots, timeout, now);
        let resources = Resources { slots, sources: Sources::default(), memory: Memory::default(), is_by_key: false };
        Self {
            shards: BTreeMap::new(),
            started: BTreeMap::new(),
            running_since: BTreeMap::new(),
            timeout,
            resources,
            failures: Failures::default(),
            blockers_max: BLOCKERS_MAX,
            is_draining: false,
            read_in_flight: None,
        }
    }

    pub(crate) fn open(&mut self, term: Term, predecessor: Predecessor, time: Time) {
        let mailboxes = ShardMailboxes::open(term, predecessor, time, &mut self.resources);
        assert!(self.shards.insert(term.shard, mailboxes).is_none(), "the terms of a shard follow each other");
    }

    /// Starts no further message of this term.
    pub(crate) fn close(&mut self, term: Term) {
        if self.shard(term).is_some() {
            self.shards.remove(&term.shard).expect("the term is open").close(&mut self.resources);
            self.failures.close(term.shard);
        }
    }

    /// Starts no further message at all.
    pub(crate) const fn drain(&mut self) {
        self.is_draining = true;
    }

    pub(crate) const fn is_draining(&self) -> bool {
        self.is_draining
    }

    /// The mailboxes of a term that is still open, with the resources that their methods need.
    fn shard(&mut self, term: Term) -> Option<(&mut ShardMailboxes, &mut Resources)> {
        Some((self.shards.get_mut(&term.shard).filter(|mailboxes| mailboxes.term == term)?, &mut self.resources))
    }

    pub(crate) fn handle_hint(&mut self, hint: Hint) {
        if let Some(mailboxes) = self.shards.get_mut(&hint.shard) {
            mailboxes.handle_hint(hint, &mut self.resources);
        }
    }

    /// A turn has been staged that takes back messages of its key. None of them runs from now on.
    pub(crate) fn withdraw(&mut self, term: Term, key: &str, turn: u64, withdrawals: &[Withdrawal]) {
        for scope in withdrawals.iter().map(|withdrawal| Scope::of(withdrawal, term.token, turn)) {
            if let Some(started) = self.started.get_mut(&(term, key.into())) {
                started.is_withdrawn |= scope.covers(&started.id);
            }
            self.failures.withdraw(term.shard, key, &scope);
            if let Some((mailboxes, resources)) = self.shard(term) {
                mailboxes.withdraw(key, turn, scope, resources);
            }
        }
    }

    /// A turn has been staged that leaves this row of a failed message. Its sender's later messages wait from now on.
    pub(crate) fn block(&mut self, term: Term, row: &Message) {
        let Some(id) = BlockerId::of(row).filter(|_| !planted!(OvertakesFailed)) else {
            return;
        };
        let has_room = self.has_room_for_blocker();
        if let Some((mailboxes, _)) = self.shard(term)
            && (has_room || mailboxes.lanes.due_of(id).is_some())
        {
            mailboxes.block(id, row);
        }
    }

    fn has_room_for_blocker(&self) -> bool {
        self.shards.values().map(|mailboxes| mailboxes.lanes.blockers()).sum::<usize>() < self.blockers_max
    }

    /// A turn has been staged that applies or drops a failed message. If its lane has no other, the held ones run next.
    pub(crate) fn unblock(&mut self, term: Term, message: &Message) {
        if let Some(id) = BlockerId::of(message)
            && let Some((mailboxes, resources)) = self.shard(term)
        {
            mailboxes.unblock(id, resources);
        }
    }

    pub(crate) fn successors(&mut self, term: Term, failed: &Message) -> Successors {
        let has_room = self.has_room_for_blocker();
        match Lane::of(&failed.key, &failed.position).zip(self.shard(term)) {
            Some((lane, (mailboxes, _))) if mailboxes.lanes.has_blocker(lane) => {
                if mailboxes.lanes.has_queue(lane) {
                    Successors::Wait
                } else {
                    Successors::None
                }
            }
            Some(_) if !has_room => Successors::Overtake,
            _ => Successors::None,
        }
    }

    /// Takes a message that the survey of a new term has found.
    pub(crate) fn handle_surveyed(&mut self, term: Term, message: &Message) {
        let Some((mailboxes, resources)) = self.shard(term) else { return };
        if !mailboxes.note_if_held(&message.key, &message.position, resources) && message.failures > 0 {
            self.block(term, message);
        }
    }

    pub(crate) fn end_survey(&mut self, term: Term) {
        if let Some((mailboxes, resources)) = self.shard(term) {
            mailboxes.end_survey(resources);
        }
    }

    /// Up to `count` failing messages that hold others back, and that the store may no longer have.
    pub(crate) fn overdue_blockers(&mut self, now: u64, count: usize) -> Vec<(Term, Overdue)> {
        let all = self.shards.values_mut().flat_map(|mailboxes| {
            let term = mailboxes.term;
            mailboxes.lanes.overdue(now).map(move |overdue| (term, overdue))
        });
        all.take(count).collect()
    }

    /// The store lacks this row. That says nothing if the message has run since it was found overdue.
    pub(crate) fn handle_missing_blocker(&mut self, term: Term, Overdue { id, due, .. }: &Overdue) {
        if let Some((mailboxes, resources)) = self.shard(term)
            && mailboxes.lanes.due_of(*id) == Some(*due)
        {
            mailboxes.unblock(*id, resources);
        }
    }

    /// Whether the store has held messages, which neither the polls nor [`waiting`](Self::waiting) count.
    pub(crate) fn holds_messages(&self) -> bool {
        self.shards.values().any(|mailboxes| mailboxes.lanes.start() > 0)
    }

    /// The position before all messages of a shard that are not held.
    pub(crate) fn start_of(&self, shard: u32) -> Position {
        self.shards.get(&shard).map_or_else(|| Position::before(shard, 0), ShardMailboxes::start_of_reads)
    }

    /// The store has all withdrawals up to this turn.
    pub(crate) fn handle_commit(&mut self, term: Term, turn: u64) {
        if let Some(deferred) = &mut self.read_in_flight {
            deferred.commits.push((term, turn));
        } else if let Some((mailboxes, _)) = self.shard(term) {
            mailboxes.withdrawals.release(turn);
        }
    }

    pub(crate) fn is_withdrawn(&self, ticket: &Ticket) -> bool {
        self.started.get(&(ticket.term, Arc::clone(&ticket.key))).is_some_and(|started| started.is_withdrawn)
    }

    /// For each shard, the position before which it has no unknown message.
    pub(crate) fn poll_from(&mut self, time: Time) -> Vec<(Term, Position)> {
        self.shards.values_mut().map(|mailboxes| (mailboxes.term, mailboxes.poll_from(time))).collect()
    }

    /// `first` is the first message that is due after `from`, or in the whole shard if the poll began at the shard's
    /// start.
    pub(crate) fn handle_poll(&mut self, term: Term, from: &Position, first: Option<&(Position, String)>, began: Time) {
        if let Some((mailboxes, resources)) = self.shard(term) {
            mailboxes.handle_poll(from, first, began, resources);
        }
    }

    /// One bad row can fail a poll, so each shard has to look for itself.
    pub(crate) fn handle_poll_failure(&mut self) {
        self.shards.values_mut().for_each(|mailboxes| mailboxes.queue_cursor_reads(&mut self.resources));
    }

    /// The next call, of about this many rows at most. Its outcome must be handled before another is made.
    pub(crate) fn next_read(&mut self, rows: usize, time: Time) -> Option<Read> {
        if self.is_draining {
            return None;
        }
        let Resources { sources, memory, is_by_key, .. } = &mut self.resources;
        let Batch { kind, sources, limit } =
            sources.take(time.instant, rows, *is_by_key, |kind| memory.allows_read(kind))?;
        // The back cursor must skip nothing, so it reads only as far as commits have become visible.
        let now = if kind == Kind::Back { Now::at(time.likely_visible()) } else { time.now };
        let mut scans = Scans { now, ..Scans::default() };
        for source in &sources {
            let mailboxes = self.shards.get_mut(&source.term.shard).expect("a closed term has no sources");
            mailboxes.plan(source, limit, time, self.resources.is_by_key, &mut scans);
            if kind != Kind::Key {
                scans.skipped.extend(mailboxes.overflowed().take(SKIPPED_MAX - scans.skipped.len()).map(str::to_owned));
            }
        }
        self.read_in_flight = Some(Deferred::default());
        Some(Read { scans, sources, began: time })
    }

    /// A page that is out of date is `None`.
    pub(crate) fn handle_pages(&mut self, read: Read, pages: Vec<Option<Page>>, now: Instant) {
        if planted!(RedeliversMessages) {
            self.end_read();
        }
        let Read { scans, sources, began } = read;
        for ((source, scan), page) in sources.into_iter().zip(&scans.scans).zip(pages) {
            let Some((mailboxes, resources)) = self.shard(source.term) else { continue };
            match page {
                Some(page) => {
                    resources.is_by_key = page.is_by_key;
                    mailboxes.handle_page(&source, scan, page, Time { instant: now, ..began }, resources);
                }
                None => resources.sources.defer(source, now),
            }
        }
        self.end_read();
    }

    /// `answers` counts the calls that the store has answered, which tells a bad row from an outage.
    pub(crate) fn handle_read_failure(&mut self, read: Read, answers: u64, now: Instant) -> Option<Unreadable> {
        self.end_read();
        let mut unreadable = None;
        for (source, scan) in read.sources.into_iter().zip(read.scans.scans) {
            let Some((mailboxes, resources)) = self.shard(source.term) else { continue };
            mailboxes.handle_failure(source.kind, &scan, now);
            let culprit = source.key.clone().map_or(Unreadable::After(source.term, scan.after), Unreadable::Key);
            if resources.sources.retry(source, answers, now) {
                unreadable = Some(culprit);
            }
        }
        unreadable
    }

    /// Lets the scans pass a message that cannot be read. Its key waits for it.
    pub(crate) fn handle_unreadable(&mut self, term: Term, after: &Position, (position, key): (Position, String)) {
        if let Some((mailboxes, resources)) = self.shard(term) {
            mailboxes.handle_unreadable(after, position, &key, resources);
        }
    }

    fn end_read(&mut self) {
        let Some(deferred) = self.read_in_flight.take() else { return };
        for ticket in deferred.settled {
            self.forget(&ticket);
        }
        for (term, turn) in deferred.commits {
            self.handle_commit(term, turn);
        }
    }

    fn forget(&mut self, ticket: &Ticket) {
        if let Some((mailboxes, _)) = self.shard(ticket.term) {
            mailboxes.forget(&ticket.key, &ticket.id);
        }
    }

    /// Whether a read could begin now.
    pub(crate) fn wants_read(&self, now: Instant) -> bool {
        self.next_read_at(now).is_some_and(|at| at <= now)
    }

    /// When [`next_read`](Self::next_read) has something, unless another event comes first.
    pub(crate) fn next_read_at(&self, now: Instant) -> Option<Instant> {
        let Resources { sources, memory, .. } = &self.resources;
        sources.next_at(now, |kind| memory.allows_read(kind)).filter(|_| !self.is_draining)
    }

    pub(crate) fn next_run(&mut self, now: Instant) -> Option<Run> {
        if self.is_draining {
            return None;
        }
        let ((shard, key), slot) = self.resources.slots.take(now)?;
        let mailboxes = self.shards.get_mut(&shard).expect("the keys of a closed term wait for no slot");
        let (message, weight) = mailboxes.start(&key, &mut self.resources);
        let ticket = Ticket {
            term: mailboxes.term,
            key,
            id: message.position.id.clone(),
            weight,
            slot: Some(slot),
            is_evicted: false,
        };
        let started = Started { id: ticket.id.clone(), is_withdrawn: mailboxes.withdrawals.take(&ticket.id) };
        self.started.insert((ticket.term, Arc::clone(&ticket.key)), started);
        self.running_since.insert(ticket.id.clone(), now);
        let clearance = mailboxes.lanes.clearance(&message.key, &message.position, message.failures > 0);
        mailboxes.note_start(&message, clearance, now);
        Some(Run { clearance, crash_check: mailboxes.crash_check(&message, now), message, ticket })
    }

    /// When [`next_run`](Self::next_run) has something, unless another event comes first.
    pub(crate) fn next_run_at(&self) -> Option<Instant> {
        self.resources.slots.next_at().filter(|_| !self.is_draining)
    }

    /// A started message cannot run yet. Its slot goes to other keys, while the later messages of its key keep waiting.
    pub(crate) fn park(&mut self, ticket: &mut Ticket) {
        self.running_since.remove(&ticket.id);
        ticket.slot.take().inspect(|slot| self.resources.slots.release(*slot));
    }

    /// Frees the body of a parked message and its key's later messages, so that keys which wait for long do not take
    /// the memory of the others. The messages are read again after [`unpark`](Self::unpark).
    pub(crate) fn evict(&mut self, Run { message, crash_check, ticket, .. }: &mut Run) {
        let Some((mailboxes, resources)) = self.shard(ticket.term) else { return };
        mailboxes.evict(&ticket.key, &message.position, *crash_check, resources);
        let freed = std::mem::take(&mut message.body).len();
        resources.memory.release(freed);
        ticket.weight -= freed;
        ticket.is_evicted = true;
    }

    /// Puts a parked message back first in its mailbox, unless it was withdrawn or evicted, or its term has closed.
    pub(crate) fn unpark(&mut self, Run { message, crash_check, ticket, .. }: Run, now: Instant) {
        let is_withdrawn = self.is_withdrawn(&ticket);
        let Some((mailboxes, _)) = self.shard(ticket.term).filter(|_| !is_withdrawn && !ticket.is_evicted) else {
            self.handle_staged(&ticket, now);
            return self.handle_settled(ticket);
        };
        mailboxes.put_back(message, crash_check);
        self.handle_staged(&ticket, now);
    }

    /// The run has ended, and its key's next message may begin.
    pub(crate) fn handle_staged(&mut self, ticket: &Ticket, now: Instant) {
        ticket.slot.inspect(|slot| self.resources.slots.release(*slot));
        self.started.remove(&(ticket.term, Arc::clone(&ticket.key)));
        if let Some((mailboxes, resources)) = self.shard(ticket.term) {
            mailboxes.handle_staged(&ticket.key, now, resources);
        }
    }

    /// Updates only the list of failures for operators and the metrics, once the store has the outcome of a message
    /// that has failed, now or before. `None` means that it was applied.
    pub(crate) fn update_failures(&mut self, term: Term, message: &Message, failure: Option<Failure>) {
        let name = (term.shard, message.key.clone(), message.position.id.clone());
        match failure {
            Some(failure) if self.shard(term).is_some() => self.failures.add(name, failure),
            _ => self.failures.remove(&name),
        }
    }

    pub(crate) fn failures(&mut self, now: Instant) -> &Failures {
        self.failures.expire(now);
        &self.failures
    }

    /// For how long each message has run within its timeout, by its id. Runs of less than a second are left out.
    pub(crate) fn run_times(&self, now: Instant) -> BTreeMap<Bytes, Duration> {
        let long = self.running_since.iter().filter(|(_, since)| (now - **since).as_secs() > 0);
        long.map(|(id, since)| (id.clone(), self.timeout.min(now - *since))).collect()
    }

    /// The due messages that have been read and not applied. The store may have more.
    pub(crate) fn waiting(&self) -> usize {
        self.shards.values().map(ShardMailboxes::messages).sum()
    }

    /// Frees a message's memory and ends its ticket, once the store has the outcome or the term is over. Every ticket
    /// must end here or in `unpark`.
    pub(crate) fn handle_settled(&mut self, ticket: Ticket) {
        self.running_since.remove(&ticket.id);
        self.resources.memory.release(ticket.weight);
        if let Some((mailboxes, resources)) = self.shard(ticket.term) {
            mailboxes.handle_settled(&ticket.key, resources);
        }
        match &mut self.read_in_flight {
            Some(deferred) => deferred.settled.push(ticket),
            None => self.forget(&ticket),
        }
    }
}
