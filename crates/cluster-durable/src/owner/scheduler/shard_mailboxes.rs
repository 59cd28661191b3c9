//! The messages of one shard: it sorts what the reads find into mailboxes, and moves each mailbox on.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::cursors::Cursors;
use super::mailbox::{Mailbox, Memory, Phase, Rest};
use super::retries::Mark;
use super::run_slots::RunSlots;
use super::sources::{Kind, Source, Sources};
use super::withdrawals::{Scope, Status, Withdrawals};
use super::{CrashCheck, Predecessor, Term, Time};
use crate::store::{Message, Page, Position, Scan, Scans};
use crate::wire::extension::Hint;

/// A message that has ended its process was running, so it is among the first that the next owner starts. For this
/// long, a key handles only one of those that it has inherited in each commit.
const SUSPICION_TIME: Duration = Duration::from_secs(3);

/// How often the back passes the messages that are known once more.
const PASS_INTERVAL: Duration = Duration::from_secs(60);
const PASS_INTERVAL_WITHOUT_SKIPPING: Duration = Duration::from_secs(600);

/// What the shards of a node have in common.
#[derive(Debug)]
pub(super) struct Resources {
    /// A key waits for them with its shard.
    pub(super) slots: RunSlots<(u32, Arc<str>)>,
    pub(super) sources: Sources,
    pub(super) memory: Memory,
    /// What the store's last page has said of it.
    pub(super) is_by_key: bool,
}

#[derive(Debug)]
pub(super) struct ShardMailboxes {
    term: Term,
    follows: Predecessor,
    opened: Time,
    cursors: Cursors,
    /// Whether a read of the front and of the back has been asked for.
    is_wanted: [bool; 2],
    mailboxes: BTreeMap<Arc<str>, Mailbox>,
    /// The keys whose mailboxes have a rest.
    overflowed: BTreeSet<Arc<str>>,
    /// The ids of the messages that are in a mailbox or unsettled. A mark moves a row, so positions would not do.
    taken: HashSet<Bytes>,
    pub(super) withdrawals: Withdrawals,
    /// The first message of the shard, if the last poll has found it behind the back.
    straggler: Option<Position>,
    passed_at: Instant,
}

impl ShardMailboxes {
    pub(super) fn open(term: Term, follows: Predecessor, time: Time, resources: &mut Resources) -> Self {
        let mut post = Self {
            term,
            follows,
            opened: time,
            cursors: Cursors::new(term.shard, time),
            is_wanted: [false; 2],
            mailboxes: BTreeMap::new(),
            overflowed: BTreeSet::new(),
            taken: HashSet::new(),
            withdrawals: Withdrawals::default(),
            straggler: None,
            passed_at: time.instant,
        };
        post.want_all(resources);
        post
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

    pub(super) const fn term(&self) -> Term {
        self.term
    }

    /// Those that have been read, and whose outcome the store does not have yet.
    pub(super) fn messages(&self) -> usize {
        self.taken.len()
    }

    pub(super) fn overflowed(&self) -> impl Iterator<Item = &str> {
        self.overflowed.iter().map(|key| &**key)
    }

    fn want(&mut self, cursor: Kind, resources: &mut Resources) {
        if !std::mem::replace(&mut self.is_wanted[cursor as usize], true) {
            resources.sources.push(cursor, self.term, None);
        }
    }

    pub(super) fn want_all(&mut self, resources: &mut Resources) {
        self.want(Kind::Front, resources);
        self.want(Kind::Back, resources);
    }

    pub(super) fn handle_hint(&mut self, hint: Hint, resources: &mut Resources) {
        self.cursors.handle_hint(hint);
        self.want(Kind::Front, resources);
    }

    pub(super) fn withdraw(&mut self, key: &str, turn: u64, scope: Scope) {
        let waiting = self.mailboxes.get(key).into_iter().flat_map(Mailbox::ids);
        self.withdrawals.add(key, turn, scope, waiting);
    }

    pub(super) fn poll_from(&mut self, time: Time) -> Position {
        self.cursors.follow_clock(time);
        self.cursors.back().clone()
    }

    pub(super) fn handle_poll(
        &mut self,
        from: &Position,
        first: Option<&(Position, String)>,
        began: Time,
        resources: &mut Resources,
    ) {
        let settled = began.settled();
        let Some((position, key)) = first else { return self.cursors.advance_back(from, settled) };
        if position <= from {
            self.handle_straggler(position, key);
            self.pass_again(position, began.instant, resources.is_by_key);
        }
        self.cursors.advance_back(from, position.due.min(settled));
        self.want(Kind::Front, resources);
        if position.due <= settled {
            self.want(Kind::Back, resources);
        }
    }

    /// Most are known, or have just been applied. One that stays has become visible after the back had passed.
    fn handle_straggler(&mut self, position: &Position, key: &str) {
        let has_stayed = self.straggler.replace(position.clone()).as_ref() == Some(position);
        if !has_stayed || self.taken.contains(&position.id) {
            return;
        }
        match self.mailboxes.get_mut(key).and_then(|mailbox| mailbox.rest.as_mut()) {
            Some(rest) => rest.after = Position::before(position.shard, position.due).min(rest.after.clone()),
            None => self.cursors.rewind_back(position.due),
        }
    }

    /// A known message that stays first would hide a straggler from every poll.
    fn pass_again(&mut self, first: &Position, now: Instant, is_by_key: bool) {
        if now - self.passed_at >= if is_by_key { PASS_INTERVAL } else { PASS_INTERVAL_WITHOUT_SKIPPING } {
            self.passed_at = now;
            self.cursors.rewind_back(first.due);
        }
    }

    /// Adds the scan of a source to a call.
    pub(super) fn plan(
        &mut self,
        kind: Kind,
        source: &Source,
        limit: usize,
        time: Time,
        is_by_key: bool,
        call: &mut Scans,
    ) {
        let mut scan = Scan { limit: limit as u32, key: source.key.as_deref().map(str::to_owned), ..Scan::default() };
        scan.after = match kind {
            Kind::Front => self.cursors.plan_front(time),
            Kind::Back => self.cursors.back().clone(),
            Kind::Key => Position::before(self.term.shard, self.cursors.unsure_from(time)),
        };
        if kind == Kind::Front {
            call.now.plain = call.now.plain.max(self.cursors.heard());
        }
        match source.key.as_ref().map(|key| &self.mailboxes[key]) {
            None => scan.earlier_from = Some(self.cursors.unsure_from(time)),
            // The read of a neighbour has brought its rest.
            Some(Mailbox { rest: None, .. }) => scan.limit = 1,
            Some(mailbox @ Mailbox { rest: Some(rest), .. }) => {
                scan.after = rest.after.clone();
                scan.limit = if is_by_key { limit.min(mailbox.appetite()) } else { limit } as u32;
            }
        }
        call.scans.push(scan);
    }

    pub(super) fn handle_failure(&mut self, kind: Kind) {
        if kind == Kind::Front {
            self.cursors.handle_front_failure();
        }
    }

    pub(super) fn handle_unreadable(
        &mut self,
        after: &Position,
        position: Position,
        key: &str,
        resources: &mut Resources,
    ) {
        self.cursors.step_over(after, &position);
        let key = self.mailbox_for(key, self.opened.instant, resources);
        // The front may have jumped over earlier ones.
        self.overflow(&key, &Position::before(self.term.shard, 0), position);
        self.move_on(&key, resources);
    }

    /// `time` has the clocks at the read's start.
    pub(super) fn handle_page(
        &mut self,
        kind: Kind,
        source: &Source,
        scan: &Scan,
        page: Page,
        time: Time,
        resources: &mut Resources,
    ) {
        let Page { messages, stop, is_by_key, earlier } = page;
        let last = messages.last().map(|message| message.position.clone());
        // For each key of the page, the rest that this read goes on with.
        let mut touched = BTreeMap::new();
        if let Some(key) = &source.key {
            self.mailboxes.get_mut(key).expect("it waits for this read").is_wanted = false;
            touched.insert(Arc::clone(key), self.resume(key, &scan.after));
        }
        let mut before = scan.after.clone();
        let mut left_to_back = BTreeSet::new();
        for message in messages {
            let after = std::mem::replace(&mut before, message.position.clone());
            let is_left_to_back = kind != Kind::Back
                && !self.mailboxes.contains_key(&*message.key)
                && (kind == Kind::Key
                    || left_to_back.contains(&message.key)
                    || !resources.memory.has_room_for_new(&message));
            if is_left_to_back {
                left_to_back.insert(message.key);
                continue;
            }
            if self.taken.contains(&message.position.id) || !time.now.lets_run(&message) {
                continue;
            }
            let key = self.mailbox_for(&message.key, time.instant, resources);
            if !touched.contains_key(&key) {
                let resumed = if kind == Kind::Key { self.resume(&key, &scan.after) } else { None };
                touched.insert(Arc::clone(&key), resumed);
                if let Some(from) =
                    scan.earlier_from.filter(|_| earlier.get(&*key).is_some_and(|ids| self.lacks_any(ids)))
                {
                    self.overflow(&key, &Position::before(self.term.shard, from), message.position.clone());
                }
            }
            self.deliver(&key, &after, message, time.instant, resources);
        }
        for (key, resumed) in touched {
            if let Some(Rest { after, last }) = resumed {
                // Without reading by key, scans skip nothing, and so have seen the last one.
                let has_overflowed = self.overflowed.contains(&key);
                match &stop {
                    Some(stop) if is_by_key || last > *stop => self.overflow(&key, stop.max(&after), last),
                    _ if has_overflowed => self.overflow(&key, &last.clone(), last),
                    _ => {}
                }
            }
            // The scans skip the key from now on, so only its own next read can find what is not visible yet.
            if is_by_key && let Some(rest) = &mut self.mailboxes.get_mut(&key).expect("it was made").rest {
                rest.after = Position::before(self.term.shard, time.certain()).min(rest.after.clone());
            }
            self.move_on(&key, resources);
        }
        let has_more = match kind {
            Kind::Front => self.cursors.handle_front(stop, last, time),
            Kind::Back => self.cursors.handle_back(&scan.after, stop, time),
            Kind::Key => return,
        };
        self.is_wanted[kind as usize] = has_more;
        if has_more {
            resources.sources.go_on(kind, source);
        }
    }

    fn lacks_any(&self, ids: &[Bytes]) -> bool {
        ids.len() >= Page::EARLIER_MAX || ids.iter().any(|id| !self.taken.contains(id))
    }

    /// Returns the key as the mailbox has it.
    fn mailbox_for(&mut self, key: &str, now: Instant, resources: &mut Resources) -> Arc<str> {
        if let Some((key, _)) = self.mailboxes.get_key_value(key) {
            return Arc::clone(key);
        }
        let key = Arc::<str>::from(key);
        self.mailboxes.insert(Arc::clone(&key), Mailbox::new(&key, now, &mut resources.memory));
        key
    }

    /// Takes a key's rest if a read from this position misses none of it.
    fn resume(&mut self, key: &str, from: &Position) -> Option<Rest> {
        let rest = self.mailboxes.get_mut(key)?.rest.take_if(|rest| rest.after >= *from)?;
        self.overflowed.remove(key);
        Some(rest)
    }

    /// `after` is the position that the read has passed just before the message.
    fn deliver(&mut self, key: &Arc<str>, after: &Position, message: Message, now: Instant, resources: &mut Resources) {
        let mailbox = self.mailboxes.get_mut(key).expect("it was made");
        let id = message.position.id.clone();
        let refused = match self.withdrawals.judge(key, &id) {
            Status::Withdrawn => return,
            Status::Valid if mailbox.rest.is_none() => {
                mailbox.push(message, resources.is_by_key, now, &mut resources.memory)
            }
            Status::Valid | Status::Uncertain => Err(message),
        };
        match refused {
            Ok(()) => drop(self.taken.insert(id)),
            Err(message) => self.overflow(key, after, message.position),
        }
    }

    /// Leaves a key's messages between two positions in the store, and with them all later ones.
    fn overflow(&mut self, key: &Arc<str>, after: &Position, last: Position) {
        let mailbox = self.mailboxes.get_mut(key).expect("it was made");
        let rest = mailbox.rest.get_or_insert_with(|| Rest { after: after.clone(), last: last.clone() });
        if last <= rest.after && *after < rest.after {
            rest.after.clone_from(after);
        }
        rest.last = last.max(rest.last.clone());
        self.overflowed.insert(Arc::clone(key));
    }

    /// Lets a key wait for a place or for a read, or removes its mailbox.
    fn move_on(&mut self, key: &Arc<str>, resources: &mut Resources) {
        let mailbox = self.mailboxes.get_mut(key).expect("it has something");
        if let (Phase::Idle, Some(first)) = (mailbox.phase, mailbox.first()) {
            mailbox.phase = Phase::Ready(resources.slots.join((self.term.shard, Arc::clone(key)), first));
        } else if mailbox.is_settled() && !mailbox.is_wanted {
            // Only now, so that the read returns nothing twice.
            if mailbox.rest.is_some() {
                mailbox.is_wanted = true;
                resources.sources.push(Kind::Key, self.term, Some(Arc::clone(key)));
            } else {
                self.mailboxes.remove(key).expect("it was found").remove(key, &mut resources.memory);
            }
        }
    }

    pub(super) fn start(&mut self, key: &str, resources: &mut Resources) -> (Message, usize) {
        self.mailboxes.get_mut(key).expect("it is ready").start(&mut resources.memory)
    }

    pub(super) fn crash_check(&self, message: &Message, now: Instant) -> CrashCheck {
        let Time { instant, now: clocks, latency } = self.opened;
        let may_have_died = self.follows == Predecessor::Other;
        let is_inherited = message.position.due <= clocks.latest() && now < instant + SUSPICION_TIME + 4 * latency;
        match Mark::of(message) {
            Some(Mark::Running(crashes)) if may_have_died => CrashCheck::Postpone { crashes },
            Some(Mark::Running(_) | Mark::Paused(_)) => CrashCheck::Mark,
            None if may_have_died && is_inherited => CrashCheck::Mark,
            None => CrashCheck::None,
        }
    }

    pub(super) fn handle_staged(&mut self, key: &Arc<str>, now: Instant, resources: &mut Resources) {
        self.mailboxes.get_mut(key).expect("it runs").handle_staged(now);
        self.move_on(key, resources);
    }

    pub(super) fn handle_settled(&mut self, key: &Arc<str>, resources: &mut Resources) {
        self.mailboxes.get_mut(key).expect("it is unsettled").handle_settled();
        self.move_on(key, resources);
    }

    pub(super) fn forget(&mut self, id: &Bytes) {
        self.taken.remove(id);
        if self.taken.is_empty() {
            self.taken.shrink_to(16);
        }
    }
}
