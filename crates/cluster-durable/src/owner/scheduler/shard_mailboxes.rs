//! The actor mailboxes of one shard: sorts the messages that reads find by key, and queues each key for a run or a
//! read.
//!
//! - A *poll* finds the shard's first due message, and a *hint* is a sender's notice of new ones. Both queue reads.
//! - The *front* cursor scans for new messages and may jump ahead. The *back* cursor follows it and skips nothing.
//! - A key's *overflow* is the range of its messages that were left in the store, usually because its mailbox was full.
//!   The cursors skip such a key, and a *key read* fetches the overflow once the mailbox has drained.
//! - A *straggler* is a message that became visible after the back cursor had passed its position.
//! - A *held* message waits in the *queue* of its sender's *lane* until a failing one is gone (`lanes`). Only a key read
//!   for that queue puts it into a mailbox.
//! - A message is *settled* once the store has the outcome of its run.
//!
//! Reads overlap, so `known_ids` keeps a message from running twice. A key with an overflow accepts no message, so that
//! none overtakes an earlier one. Whatever fills or drains a mailbox must end with `advance_key`, or the key stalls.
//!
//! A `Position` orders messages by due time, in milliseconds since 1970, and then by id. Timers are due by the wall
//! clock, and the other, *plain* messages by the store's clock. A message is dated before its commit, so rows appear
//! late: they are probably all visible up to `Time::likely_visible`. But nothing bounds how late a commit lands, so the
//! order within a key rests on reads that begin at its first row. The shard's `floor` keeps those short.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::cursors::Cursors;
use super::floor::ShardFloor;
use super::lanes::{BlockerId, Clearance, Lane, Lanes};
use super::mailbox::{Mailbox, Memory, Overflow, Phase};
use super::pacing::{Look, Pacing};
use super::retries::Mark;
use super::run_slots::RunSlots;
use super::sources::{Kind, Source, Sources};
use super::withdrawals::{Scope, Status, Withdrawals};
use super::{CrashCheck, Predecessor, Term, Time};
use crate::encoding::format::millis;
use crate::store::{Message, Page, Position, Scan, Scans};
use crate::wire::extension::Hint;

/// For this long after a takeover, inherited messages are marked before they run. A message that has ended its process
/// was running, so it is among the first that the next owner starts.
const CRASH_CHECK_PERIOD: Duration = Duration::from_secs(3);

/// How often the back cursor rescans the known messages. That costs more on a store that cannot skip keys.
const RESCAN_INTERVAL: Duration = Duration::from_secs(60);
const RESCAN_INTERVAL_WITHOUT_SKIPPING: Duration = Duration::from_secs(600);

const HAS_MAILBOX: &str = "a key keeps its mailbox while it has a message, an overflow or a queued read";

/// What the shards of a node have in common.
#[derive(Debug)]
pub(super) struct Resources {
    /// The slots, and the keys that wait for one, each with its shard.
    pub(super) slots: RunSlots<(u32, Arc<str>)>,
    pub(super) sources: Sources,
    pub(super) memory: Memory,
    /// Whether the store can read and skip single keys, according to its last page.
    pub(super) is_by_key: bool,
}

#[derive(Debug)]
pub(super) struct ShardMailboxes {
    pub(super) term: Term,
    /// Whether the shard's last owner may have crashed.
    predecessor: Predecessor,
    opened: Time,
    cursors: Cursors,
    floor: ShardFloor,
    /// Whether a read of each cursor is queued or in flight, indexed by `Kind::Front` and `Kind::Back`.
    is_read_queued: [bool; 2],
    mailboxes: BTreeMap<Arc<str>, Mailbox>,
    /// An index of the keys whose mailboxes have an overflow.
    overflowed: BTreeSet<Arc<str>>,
    /// The ids of the messages that are in a mailbox or unsettled. Marking one as running moves its row, so positions
    /// would not do.
    known_ids: HashSet<Bytes>,
    /// What is left of the crash check of each message that was put back or evicted, by its id.
    remaining_checks: BTreeMap<Bytes, CrashCheck>,
    /// The id of each key's evicted message, for as long as that is in `known_ids`.
    evicted: BTreeMap<Arc<str>, Bytes>,
    /// The messages that were cancelled or erased, and that a read may still return.
    pub(super) withdrawals: Withdrawals,
    pub(super) lanes: Lanes,
    /// The last message that a poll has found in the range that the back cursor has passed.
    straggler: Option<Position>,
    rescanned_at: Instant,
}

impl ShardMailboxes {
    pub(super) fn open(term: Term, predecessor: Predecessor, time: Time, resources: &mut Resources) -> Self {
        let mut shard = Self {
            term,
            predecessor,
            opened: time,
            cursors: Cursors::new(term.shard, time),
            floor: ShardFloor::new(time.instant),
            is_read_queued: [false; 2],
            mailboxes: BTreeMap::new(),
            overflowed: BTreeSet::new(),
            known_ids: HashSet::new(),
            remaining_checks: BTreeMap::new(),
            evicted: BTreeMap::new(),
            withdrawals: Withdrawals::default(),
            lanes: Lanes::default(),
            straggler: None,
            rescanned_at: time.instant,
        };
        shard.queue_cursor_reads(resources);
        shard
    }

    pub(super) fn close(self, resources: &mut Resources) {
        resources.sources.remove(self.term);
        for (key, mailbox) in self.mailboxes {
            if let Phase::Ready(arrival) = mailbox.phase {
                resources.slots.leave(arrival);
            }
            mailbox.remove(&key, &mut resources.memory);
        }
    }

    /// Counts the messages that have been read, and whose outcome the store does not have yet.
    pub(super) fn messages(&self) -> usize {
        self.known_ids.len()
    }

    pub(super) fn overflowed(&self) -> impl Iterator<Item = &str> {
        self.overflowed.iter().map(|key| &**key)
    }

    fn queue_read(&mut self, cursor: Kind, resources: &mut Resources) {
        if !std::mem::replace(&mut self.is_read_queued[cursor as usize], true) {
            resources.sources.push(cursor, self.term, None);
        }
    }

    pub(super) fn queue_cursor_reads(&mut self, resources: &mut Resources) {
        self.queue_read(Kind::Front, resources);
        self.queue_read(Kind::Back, resources);
    }

    pub(super) fn handle_hint(&mut self, hint: Hint, resources: &mut Resources) {
        self.cursors.handle_hint(hint);
        self.queue_read(Kind::Front, resources);
    }

    /// The position before all messages that are not held.
    pub(super) fn start_of_reads(&self) -> Position {
        Position::before(self.term.shard, self.lanes.start())
    }

    /// A lane has a failing message, whose row is `blocker`.
    pub(super) fn block(&mut self, id: BlockerId, blocker: &Message) {
        self.lanes.block(id, blocker.position.due);
        if let Some(mailbox) = self.mailboxes.get_mut(&*blocker.key) {
            mailbox.released.remove(&id.lane);
        }
    }

    pub(super) fn unblock(&mut self, id: BlockerId, resources: &mut Resources) {
        self.lanes.unblock(id);
        self.release(id.lane, resources);
    }

    /// Returns whether a row that the store has shown is held, and makes sure that its queue is known.
    pub(super) fn note_if_held(&mut self, key: &str, position: &Position, resources: &mut Resources) -> bool {
        let Some(lane) = Lane::holding(key, position) else { return false };
        self.lanes.add_queue(lane, key);
        self.release(lane, resources);
        true
    }

    pub(super) fn end_survey(&mut self, resources: &mut Resources) {
        self.lanes.is_surveyed = true;
        self.lanes.queued().into_iter().for_each(|lane| self.release(lane, resources));
    }

    /// Has a lane's key read its queue, if it has one that waits for nothing.
    fn release(&mut self, lane: Lane, resources: &mut Resources) {
        let Some(key) = self.lanes.key_to_release(lane) else { return };
        let key = self.mailbox_for(&key, self.opened.instant, resources);
        let mailbox = self.mailboxes.get_mut(&key).expect(HAS_MAILBOX);
        mailbox.released.insert(lane);
        mailbox.pacing = None;
        let start = Position::before(self.term.shard, 0);
        self.leave_in_store(&key, &start, start.clone());
        self.advance_key(&key, resources);
    }

    pub(super) fn withdraw(&mut self, key: &str, turn: u64, scope: Scope, resources: &mut Resources) {
        if matches!(scope, Scope::All) {
            self.lanes.blockers_of_key(key).into_iter().for_each(|id| self.unblock(id, resources));
        }
        let waiting = self.mailboxes.get(key).into_iter().flat_map(Mailbox::ids);
        self.withdrawals.add(key, turn, scope, waiting);
    }

    pub(super) fn poll_from(&mut self, time: Time) -> Position {
        self.cursors.follow_clock(time);
        self.cursors.skip_to(self.lanes.start());
        self.cursors.back().clone()
    }

    /// `from` is where the back cursor stood when the poll began, and `first` is the first due message, with its key.
    pub(super) fn handle_poll(
        &mut self,
        from: &Position,
        first: Option<&(Position, String)>,
        began: Time,
        resources: &mut Resources,
    ) {
        let visible = began.likely_visible();
        let Some((position, key)) = first else { return self.cursors.advance_back(from, visible) };
        if self.note_if_held(key, position, resources) {
            return;
        }
        // Only a poll that began at the start of the shard can find a message here.
        if position <= from {
            self.handle_straggler(position, key);
            self.rescan_if_due(position, began.instant, resources.is_by_key);
        }
        self.cursors.advance_back(from, position.due.min(visible));
        self.queue_read(Kind::Front, resources);
        if position.due <= visible {
            self.queue_read(Kind::Back, resources);
        }
    }

    /// Makes a later read cover a straggler. Most messages before the back cursor are known or have just been applied,
    /// so only an unknown one that two polls have found counts.
    fn handle_straggler(&mut self, position: &Position, key: &str) {
        let has_stayed = self.straggler.replace(position.clone()).as_ref() == Some(position);
        if !has_stayed || self.known_ids.contains(&position.id) {
            return;
        }
        match self.mailboxes.get_mut(key).and_then(|mailbox| mailbox.overflow.as_mut()) {
            Some(Overflow { after, .. }) => *after = Position::before(position.shard, position.due).min(after.clone()),
            None => self.cursors.rewind_back(position.due),
        }
    }

    /// Rewinds the back cursor now and then, because a known message that stays first hides stragglers from every poll.
    fn rescan_if_due(&mut self, first: &Position, now: Instant, is_by_key: bool) {
        let interval = if is_by_key { RESCAN_INTERVAL } else { RESCAN_INTERVAL_WITHOUT_SKIPPING };
        if now - self.rescanned_at >= interval {
            self.rescanned_at = now;
            self.cursors.rewind_back(first.due);
        }
    }

    /// Adds the scan of a source to a call.
    pub(super) fn plan(&mut self, source: &Source, limit: usize, time: Time, is_by_key: bool, call: &mut Scans) {
        let mut scan = Scan { limit: limit as u32, key: source.key.as_deref().map(str::to_owned), ..Scan::default() };
        self.cursors.skip_to(self.lanes.start());
        scan.after = match source.kind {
            Kind::Front => self.cursors.plan_front(time),
            Kind::Key if is_by_key => self.start_of_reads(),
            Kind::Back | Kind::Key => self.cursors.back().clone(),
        };
        if source.kind == Kind::Front {
            // The sender's clock may be ahead, so the read reaches as far as the hints do.
            call.now.plain = call.now.plain.max(self.cursors.latest_hint());
        }
        let mut look_from = None;
        if let Some(key) = &source.key {
            let mailbox = self.mailboxes.get_mut(key).expect(HAS_MAILBOX);
            // A message that has not settled may be on its way into the queue.
            mailbox.reading = mailbox.released.first().copied().filter(|_| mailbox.is_settled());
            let may_look = is_by_key && mailbox.released.is_empty() && mailbox.overflow.is_some();
            let look = mailbox.pacing.as_mut().filter(|_| may_look).and_then(|pacing| {
                let retries = self.lanes.blockers_of_key(key).into_iter().filter_map(|id| self.lanes.due_of(id));
                pacing.plan(retries.filter(|due| *due <= time.now.earliest()), time.instant)
            });
            (mailbox.look, look_from) = look.unzip();
        }
        match source.key.as_ref().map(|key| &self.mailboxes[key]) {
            // A cursor also asks for the earlier messages of the keys that it finds, to detect a gap.
            None => scan.earlier_from = Some(self.lanes.start()),
            // The read of another key has brought this key's overflow too, so the smallest scan will do.
            Some(Mailbox { overflow: None, .. }) => scan.limit = 1,
            Some(mailbox @ Mailbox { overflow: Some(overflow), .. }) => {
                scan.after = match mailbox.reading {
                    Some(lane) => Position::before(self.term.shard, lane.first_due()),
                    None => look_from.unwrap_or_else(|| overflow.after.clone().max(self.start_of_reads())),
                };
                scan.limit = if is_by_key { limit.min(mailbox.rows_to_read()) } else { limit } as u32;
            }
        }
        self.floor.plan(&mut scan, time.instant);
        call.scans.push(scan);
    }

    pub(super) fn handle_failure(&mut self, kind: Kind, scan: &Scan, now: Instant) {
        self.floor.handle_failure(scan, now);
        if kind == Kind::Front {
            self.cursors.handle_front_failure();
        }
    }

    /// Moves the cursors past an unreadable message, and makes it part of its key's overflow, so that only that key
    /// waits.
    pub(super) fn handle_unreadable(
        &mut self,
        after: &Position,
        position: Position,
        key: &str,
        resources: &mut Resources,
    ) {
        self.cursors.step_over(after, &position);
        let key = self.mailbox_for(key, self.opened.instant, resources);
        // The overflow begins at the shard's start, because the front may have jumped over earlier messages of the key.
        self.leave_in_store(&key, &Position::before(self.term.shard, 0), position);
        self.advance_key(&key, resources);
    }

    /// Takes the answer to one scan. `time.now` has the clocks at the read's start.
    pub(super) fn handle_page(
        &mut self,
        source: &Source,
        scan: &Scan,
        mut page: Page,
        time: Time,
        resources: &mut Resources,
    ) {
        self.floor.handle_page(&page, time);
        if let Some(key) = &source.key
            && let Some(lane) = self.mailboxes.get_mut(key).expect(HAS_MAILBOX).reading.take()
        {
            return self.handle_queue_page(key, lane, page, time.instant, resources);
        }
        if let Some(key) = &source.key
            && let Some(look) = self.mailboxes.get_mut(key).expect(HAS_MAILBOX).look.take()
        {
            return self.handle_look(key, look, page, time, resources);
        }
        let last = page.messages.last().map(|message| message.position.clone());
        // Only a read that began before a queue was known finds its rows.
        page.messages.retain(|message| !self.note_if_held(&message.key, &message.position, resources));
        for (key, resumed) in self.deliver_page(source, scan, &mut page, time, resources) {
            self.update_overflow(&key, resumed, &page);
            self.advance_key(&key, resources);
        }
        let has_more = match source.kind {
            Kind::Front => self.cursors.handle_front(page.stop, last, time),
            Kind::Back => self.cursors.handle_back(&scan.after, page.stop, time),
            Kind::Key => return,
        };
        self.is_read_queued[source.kind as usize] = has_more;
        if has_more {
            resources.sources.requeue(source);
        }
    }

    /// Fills a key's mailbox from the start of a released queue, or forgets the queue if it is empty.
    fn handle_queue_page(&mut self, key: &Arc<str>, lane: Lane, page: Page, now: Instant, resources: &mut Resources) {
        let Page { mut messages, stop, is_by_key, .. } = page;
        messages.retain(|message| Lane::holding(&message.key, &message.position) == Some(lane));
        let mailbox = self.mailboxes.get_mut(key).expect(HAS_MAILBOX);
        mailbox.is_read_queued = false;
        self.lanes.open_queue(lane);
        if messages.is_empty() && stop.is_none_or(|stop| stop.due > lane.last_due()) {
            mailbox.released.remove(&lane);
            self.lanes.remove_queue(lane);
        }
        for message in messages {
            let id = message.position.id.clone();
            match self.withdrawals.status(key, &id) {
                Status::Withdrawn => {}
                Status::Valid if mailbox.push(message, is_by_key, now, &mut resources.memory).is_ok() => {
                    self.known_ids.insert(id);
                }
                Status::Valid | Status::Uncertain => break,
            }
        }
        self.advance_key(key, resources);
    }

    /// Takes the due retries from a page behind a backlog that is being held. No order keeps those waiting.
    fn handle_look(&mut self, key: &Arc<str>, look: Look, page: Page, time: Time, resources: &mut Resources) {
        let mailbox = self.mailboxes.get_mut(key).expect(HAS_MAILBOX);
        mailbox.is_read_queued = false;
        if let (Look::AtNew, Some(pacing)) = (look, &mut mailbox.pacing) {
            let is_blocked = |row: &Message| Lane::of(key, &row.position).is_some_and(|it| self.lanes.has_blocker(it));
            let is_awaited = page.stop.is_some() || !page.messages.iter().all(is_blocked);
            pacing.handle_new(page.messages.last().map(|row| &row.position), is_awaited);
        }
        for message in page.messages {
            let id = message.position.id.clone();
            if message.failures > 0
                && message.key == **key
                && time.now.lets_run(&message)
                && !self.known_ids.contains(&id)
                && matches!(self.withdrawals.status(key, &id), Status::Valid)
                && mailbox.push(message, true, time.instant, &mut resources.memory).is_ok()
            {
                self.known_ids.insert(id);
            }
        }
        self.advance_key(key, resources);
    }

    /// Moves the messages of a page into mailboxes. Returns the keys that it has touched, each with the overflow that
    /// this read has resumed.
    fn deliver_page(
        &mut self,
        source: &Source,
        scan: &Scan,
        page: &mut Page,
        time: Time,
        resources: &mut Resources,
    ) -> BTreeMap<Arc<str>, Option<Overflow>> {
        let mut touched = BTreeMap::new();
        if let Some(key) = &source.key {
            self.mailboxes.get_mut(key).expect(HAS_MAILBOX).is_read_queued = false;
            touched.insert(Arc::clone(key), self.take_overflow(key, &scan.after));
        }
        let mut previous = scan.after.clone();
        let mut left_to_back = BTreeSet::new();
        for message in std::mem::take(&mut page.messages) {
            let after = std::mem::replace(&mut previous, message.position.clone());
            let may_open_mailbox = match source.kind {
                // Once a message is left to the back cursor, the later ones of its key must be left too.
                Kind::Front => !left_to_back.contains(&message.key) && resources.memory.allows_mailbox_for(&message),
                Kind::Back => true,
                // A store that cannot read by key returns other keys too, whose earlier messages may be unknown.
                Kind::Key => false,
            };
            if !may_open_mailbox && !self.mailboxes.contains_key(&*message.key) {
                left_to_back.insert(message.key);
                continue;
            }
            // `lets_run` holds back a timer or a retry that is not due yet.
            if self.known_ids.contains(&message.position.id) || !time.now.lets_run(&message) {
                continue;
            }
            let key = self.mailbox_for(&message.key, time.instant, resources);
            if !touched.contains_key(&key) {
                let resumed = if source.kind == Kind::Key { self.take_overflow(&key, &scan.after) } else { None };
                touched.insert(Arc::clone(&key), resumed);
                let would_overtake = page.earlier.get(&*key).is_some_and(|ids| self.has_unknown(ids));
                if would_overtake && let Some(from) = scan.earlier_from {
                    self.leave_in_store(&key, &Position::before(self.term.shard, from), message.position.clone());
                }
            }
            self.deliver(&key, &after, message, time.instant, resources);
        }
        touched
    }

    /// Records what is left of a key's overflow after a page.
    fn update_overflow(&mut self, key: &Arc<str>, resumed: Option<Overflow>, page: &Page) {
        if let Some(Overflow { after, last }) = resumed {
            match &page.stop {
                // The page was cut short. If the store cannot skip keys, the cursors have seen every message, so the
                // overflow is known to end at `last`.
                Some(stop) if page.is_by_key || last > *stop => self.leave_in_store(key, stop.max(&after), last),
                // The mailbox has filled up again, and its new overflow must reach as far as the old one.
                _ if self.overflowed.contains(key) => self.leave_in_store(key, &last.clone(), last),
                _ => {}
            }
        }
        // The scans skip the key from now on, so only its own next read can find what is not visible yet.
        let overflow = &mut self.mailboxes.get_mut(key).expect(HAS_MAILBOX).overflow;
        if let Some(Overflow { after, .. }) = overflow.as_mut().filter(|_| page.is_by_key) {
            *after = Position::before(self.term.shard, 0);
        }
    }

    /// Whether a key's earlier messages may include one that has not been read. A full list may have been cut short.
    fn has_unknown(&self, ids: &[Bytes]) -> bool {
        ids.len() >= Page::EARLIER_MAX || ids.iter().any(|id| !self.known_ids.contains(id))
    }

    /// Opens the key's mailbox if it has none, and returns the shared copy of the key.
    fn mailbox_for(&mut self, key: &str, now: Instant, resources: &mut Resources) -> Arc<str> {
        if let Some((key, _)) = self.mailboxes.get_key_value(key) {
            return Arc::clone(key);
        }
        let key = Arc::<str>::from(key);
        self.mailboxes.insert(Arc::clone(&key), Mailbox::new(&key, now, &mut resources.memory));
        key
    }

    /// Takes a key's overflow if a read from this position misses none of it.
    fn take_overflow(&mut self, key: &str, from: &Position) -> Option<Overflow> {
        // The read would skip an evicted message as known.
        if self.evicted.contains_key(key) {
            return None;
        }
        let is_from_start = *from <= self.start_of_reads();
        let mailbox = self.mailboxes.get_mut(key).filter(|mailbox| mailbox.released.is_empty())?;
        let overflow = mailbox.overflow.take_if(|overflow| is_from_start || overflow.after >= *from)?;
        self.overflowed.remove(key);
        Some(overflow)
    }

    /// Puts a message into its mailbox or its overflow. `after` is the position that the read has passed just before
    /// it.
    fn deliver(&mut self, key: &Arc<str>, after: &Position, message: Message, now: Instant, resources: &mut Resources) {
        let mailbox = self.mailboxes.get_mut(key).expect(HAS_MAILBOX);
        let Resources { memory, is_by_key, .. } = resources;
        let id = message.position.id.clone();
        let pushed = match self.withdrawals.status(key, &id) {
            Status::Withdrawn => return,
            Status::Valid if mailbox.overflow.is_none() => mailbox.push(message, *is_by_key, now, memory),
            Status::Valid | Status::Uncertain => Err(message),
        };
        match pushed {
            Ok(()) => drop(self.known_ids.insert(id)),
            Err(message) => self.leave_in_store(key, after, message.position),
        }
    }

    /// Leaves a key's messages between two positions in the store, and with them all later ones.
    fn leave_in_store(&mut self, key: &Arc<str>, after: &Position, last: Position) {
        let mailbox = self.mailboxes.get_mut(key).expect(HAS_MAILBOX);
        let overflow = mailbox.overflow.get_or_insert_with(|| Overflow { after: after.clone(), last: last.clone() });
        // Only a range that lies wholly before the overflow moves its start.
        if last <= overflow.after && *after < overflow.after {
            overflow.after.clone_from(after);
        }
        overflow.last = last.max(overflow.last.clone());
        self.overflowed.insert(Arc::clone(key));
    }

    /// Queues a key for a run slot or for a read of its overflow, or removes its mailbox if nothing is left.
    fn advance_key(&mut self, key: &Arc<str>, resources: &mut Resources) {
        let mailbox = self.mailboxes.get_mut(key).expect(HAS_MAILBOX);
        if let (Phase::Idle, Some(first)) = (mailbox.phase, mailbox.first()) {
            mailbox.phase = Phase::Ready(resources.slots.join((self.term.shard, Arc::clone(key)), first));
        } else if mailbox.is_settled() && !mailbox.is_read_queued {
            // The read has waited until all of the key's messages have settled, so that it returns none of them again.
            if mailbox.overflow.is_some() {
                mailbox.is_read_queued = true;
                let may_rest = resources.is_by_key && mailbox.released.is_empty();
                match mailbox.pacing.as_ref().filter(|_| may_rest).and_then(|pacing| pacing.finished_round()) {
                    Some(began) => resources.sources.push_after_rest(self.term, Arc::clone(key), began),
                    None => resources.sources.push(Kind::Key, self.term, Some(Arc::clone(key))),
                }
            } else {
                self.mailboxes.remove(key).expect(HAS_MAILBOX).remove(key, &mut resources.memory);
            }
        }
    }

    /// Takes the key's first message, with the bytes that it holds until it has settled.
    pub(super) fn start(&mut self, key: &str, resources: &mut Resources) -> (Message, usize) {
        self.mailboxes.get_mut(key).expect(HAS_MAILBOX).start(&mut resources.memory)
    }

    /// Counts the key's held messages in a row. A retry does not end the series.
    pub(super) fn note_start(&mut self, message: &Message, clearance: Clearance, now: Instant) {
        let Time { instant, now: clocks, .. } = self.opened;
        let pacing = &mut self.mailboxes.get_mut(&*message.key).expect(HAS_MAILBOX).pacing;
        if let Clearance::Hold(_) = clearance {
            let present = || Position::before(self.term.shard, clocks.plain + millis(now - instant));
            pacing.get_or_insert_with(|| Box::new(Pacing::new(present(), now))).count_held();
        } else if message.failures == 0 {
            *pacing = None;
        }
    }

    pub(super) fn put_back(&mut self, message: Message, remaining: CrashCheck) {
        self.remaining_checks.insert(message.position.id.clone(), remaining);
        self.mailboxes.get_mut(&*message.key).expect(HAS_MAILBOX).put_back(message);
    }

    /// Makes a started message, and those that wait behind it, part of their key's overflow.
    pub(super) fn evict(
        &mut self,
        key: &Arc<str>,
        started: &Position,
        remaining: CrashCheck,
        resources: &mut Resources,
    ) {
        self.remaining_checks.insert(started.id.clone(), remaining);
        self.evicted.insert(Arc::clone(key), started.id.clone());
        let waiting = self.mailboxes.get_mut(key).expect(HAS_MAILBOX).clear(&mut resources.memory);
        for Position { id, .. } in &waiting {
            self.known_ids.remove(id);
            self.withdrawals.take(id);
        }
        for position in waiting.into_iter().chain([started.clone()]) {
            // If the scans skip the key from now on, only its own read can find an earlier message that lands late.
            let from = if resources.is_by_key { 0 } else { position.due };
            self.leave_in_store(key, &Position::before(position.shard, from), position);
        }
    }

    /// Decides how to guard against a message that may have ended the process of the shard's last owner.
    pub(super) fn crash_check(&mut self, message: &Message, now: Instant) -> CrashCheck {
        if let Some(remaining) = self.remaining_checks.remove(&message.position.id) {
            return remaining;
        }
        let Time { instant, now: clocks, latency } = self.opened;
        let may_have_died = self.predecessor == Predecessor::Other;
        // A message is inherited if it was due at the takeover by either clock. A slow store lengthens the period.
        let is_inherited = message.position.due <= clocks.latest() && now < instant + CRASH_CHECK_PERIOD + 4 * latency;
        // A mark is stored in the row, and counts the runs in a row that began and never ended. `Wait` pauses the
        // message in its place, `Postpone` counts it as failed, and `Mark` commits a mark before the run.
        match Mark::of(message) {
            Some(Mark::Running(1)) if may_have_died && message.failures == 0 => CrashCheck::Wait,
            // The shard has moved during that wait.
            Some(Mark::Paused(1)) if message.failures == 0 => CrashCheck::Wait,
            Some(Mark::Running(crashes)) if may_have_died => CrashCheck::Postpone { crashes },
            Some(Mark::Running(_) | Mark::Paused(_)) => CrashCheck::Mark,
            None if may_have_died && is_inherited => CrashCheck::Mark,
            None => CrashCheck::None,
        }
    }

    pub(super) fn handle_staged(&mut self, key: &Arc<str>, now: Instant, resources: &mut Resources) {
        self.mailboxes.get_mut(key).expect(HAS_MAILBOX).handle_staged(now);
        self.advance_key(key, resources);
    }

    pub(super) fn handle_settled(&mut self, key: &Arc<str>, resources: &mut Resources) {
        self.mailboxes.get_mut(key).expect(HAS_MAILBOX).handle_settled();
        self.advance_key(key, resources);
    }

    /// Forgets a settled message, which no read in flight can return, or an evicted one, which is to be read again.
    pub(super) fn forget(&mut self, key: &str, id: &Bytes) {
        if self.evicted.get(key) == Some(id) {
            self.evicted.remove(key);
        }
        self.known_ids.remove(id);
        if self.known_ids.is_empty() {
            // An idle shard does not keep the table that a burst has grown.
            self.known_ids.shrink_to(16);
        }
    }
}
