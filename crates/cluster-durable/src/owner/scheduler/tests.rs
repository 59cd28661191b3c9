//! The scheduler against a store that is a list, with commits that become visible late and hints that are lost.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;

use cluster_manager::types::{Rng, Seed};

use super::*;
use crate::encoding::message_id::{PLAIN_MESSAGE, Sender, numbered, sent_by};
use crate::owner::admission::batch_size::BatchSizer;
use crate::store::Scan;

const TERM: Term = Term { shard: 0, token: 1 };
const TICK_MS: u64 = 10;

struct World {
    scheduler: Scheduler,
    start: Instant,
    tick: u64,
    is_by_key: bool,
    rows: BTreeMap<Position, Message>,
    /// With the pages as they were when it began.
    read: Option<(Read, Vec<Option<Page>>)>,
}

fn message(sender: u32, number: u64, key: &str, due: u64, len: usize) -> Message {
    let position = Position { shard: 0, due, id: numbered(PLAIN_MESSAGE, sender, 1, number, 0).into() };
    Message { position, key: key.into(), failures: 0, body: vec![0; len].into() }
}

impl World {
    fn new(slots: usize, is_by_key: bool) -> Self {
        let start = Instant::now();
        let scheduler = Scheduler::new(slots, Duration::from_secs(5), start);
        let mut world = Self { scheduler, start, tick: 0, is_by_key, rows: BTreeMap::new(), read: None };
        world.scheduler.open(TERM, Predecessor::Other, world.time());
        world
    }

    fn time(&self) -> Time {
        let elapsed = self.tick * TICK_MS;
        Time {
            instant: self.start + Duration::from_millis(elapsed),
            now: Now::at(100_000 + elapsed),
            latency: Duration::ZERO,
        }
    }

    fn page(&self, scans: &Scans, scan: &Scan) -> Page {
        let (mut scans, mut scan) = (scans.clone(), scan.clone());
        if !self.is_by_key {
            (scan.key, scan.earlier_from, scans.skipped) = (None, None, Default::default());
        }
        let later = self.rows.range(scan.after.clone()..).skip_while(|(at, _)| **at == scan.after);
        let rows = later.filter(|(_, row)| scan.key.as_ref().is_none_or(|key| *key == row.key));
        let earlier = |key: &str, from: Position| {
            let rows = self.rows.range(..=&scan.after).filter(|(at, row)| at.due >= from.due && row.key == key);
            Ok::<_, Infallible>(rows.take(Page::EARLIER_MAX).map(|(at, _)| at.id.clone()).collect())
        };
        let rows =
            rows.take_while(|(at, _)| at.due <= scans.now.latest()).map(|(at, row)| Ok((at.clone(), row.key.clone())));
        let Ok(page) = scans.page(&scan, rows, |at, _| Ok(self.rows[&at].clone()), earlier);
        Page { is_by_key: self.is_by_key, ..page }
    }

    /// Ends a read and begins the next, and polls four times a second.
    fn step(&mut self, rows: usize) {
        self.tick += 1;
        let time = self.time();
        if let Some((read, pages)) = self.read.take() {
            self.scheduler.handle_pages(read, pages, time.instant);
        }
        if self.tick.is_multiple_of(25) {
            let (_, from) = self.scheduler.poll_from(time).remove(0);
            let start = if self.tick.is_multiple_of(200) { Position::default() } else { from.clone() };
            let first = self
                .rows
                .range(start.clone()..)
                .find(|(at, _)| **at > start)
                .map(|(at, row)| (at.clone(), row.key.clone()));
            self.scheduler.handle_poll(TERM, &from, first.as_ref(), time);
        }
        self.read = self.scheduler.next_read(rows, time).map(|read| {
            let pages = read.scans.scans.iter().map(|scan| Some(self.page(&read.scans, scan))).collect();
            (read, pages)
        });
    }
}

/// Each sender has one commit under way, which ends at a drawn tick.
fn send(world: &mut World, commits: &mut [(u64, Vec<Message>)], sent: &mut u64, draws: &mut Rng) {
    for (sender, (ends, messages)) in (0..).zip(commits) {
        if *ends > world.tick {
            continue;
        }
        let dues = || messages.iter().map(|message| message.position.due);
        if let Some((earliest, latest)) = dues().min().zip(dues().max()).filter(|_| draws.below(4) > 0) {
            world.scheduler.handle_hint(Hint { shard: 0, earliest, latest });
        }
        world.rows.extend(messages.drain(..).map(|message| (message.position.clone(), message)));
        if world.tick < 400 {
            *ends = world.tick + (1 << draws.below(9));
            for _ in 0..1 << draws.below(7) {
                *sent += 1;
                let key = (1_u64 << draws.below(6)).to_string();
                messages.push(message(sender, *sent, &key, world.time().now.plain, 16 << draws.below(11)));
            }
        }
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn each_message_runs_once_and_by_key_in_its_senders_order_and_all_memory_comes_back() {
    for seed in 0..60 {
        let evicts = seed >= 40;
        let mut parked = Vec::new();
        let mut draws = Seed::new(seed).stream();
        let mut world = World::new(1 << draws.below(5), seed % 2 == 0);
        let (mut commits, mut sent) = (vec![(0, Vec::new()); 4], 0);
        let (mut running, mut staged) = (Vec::new(), VecDeque::<Run>::new());
        let mut last = BTreeMap::new();
        let mut runs = 0;
        // With the slowest handlers, a mailbox lasts far longer than any commit.
        let slowness = [2, 2, 100][seed as usize % 3];
        while world.tick < 700 || !world.rows.is_empty() {
            assert!(world.tick < 100_000, "seed {seed}: {} rows are left", world.rows.len());
            send(&mut world, &mut commits, &mut sent, &mut draws);
            world.step(8 << draws.below(6));
            let now = world.time().instant;
            for run in staged.drain(..draws.below(staged.len() as u64 + 1) as usize) {
                assert!(world.rows.remove(&run.message.position).is_some(), "seed {seed}: a message ran twice");
                world.scheduler.handle_settled(run.ticket);
            }
            for _ in 0..1 << draws.below(4) {
                running.extend(std::iter::from_fn(|| world.scheduler.next_run(now)));
                for run in parked.extract_if(.., |_| draws.below(20) == 0) {
                    world.scheduler.unpark(run, now);
                }
                for mut run in running.extract_if(.., |_| evicts && draws.below(10 * slowness) == 0) {
                    world.scheduler.park(&mut run.ticket);
                    world.scheduler.evict(&mut run);
                    parked.push(run);
                }
                for run in running.extract_if(.., |_| draws.below(slowness) == 0) {
                    let Message { position, key, .. } = &run.message;
                    let before = last.insert((position.id.slice(..5), key.clone()), position.id.clone());
                    assert!(!world.is_by_key || before.as_ref() < Some(&position.id), "seed {seed}: one was overtaken");
                    world.scheduler.handle_staged(&run.ticket, now);
                    staged.push_back(run);
                    runs += 1;
                }
            }
        }
        (0..20).for_each(|_| world.step(512));
        assert_eq!((runs, world.scheduler.resources.memory.total()), (sent, 0), "seed {seed}");
    }
}

#[test]
fn a_message_whose_commit_has_stalled_is_not_overtaken_however_long_that_took() {
    for (stall_s, backlog) in [(11, 0), (45, 0), (600, 0), (45, 1_000), (130, 1_000)] {
        let mut world = World::new(8, true);
        let due = world.time().now.plain;
        // An older one that stays hides it from the polls.
        let stays = message(2, 0, "stays", 1_000, 16);
        let others = (0..backlog).map(|number| message(1, number, "k", due + 10, 16)).chain([stays]);
        world.rows.extend(others.map(|message| (message.position.clone(), message)));
        let own = [message(0, 1, "k", due, 16), message(0, 2, "k", due + 1_000 * stall_s, 16)];
        let mut applied = Vec::new();
        while applied.len() < own.len() {
            assert!(world.tick < 100_000, "{} rows are left", world.rows.len());
            (0..20).for_each(|_| world.step(512));
            let Time { instant, now, .. } = world.time();
            if now.plain == own[1].position.due {
                world.rows.extend(own.clone().map(|message| (message.position.clone(), message)));
            }
            let Some(run) = world.scheduler.next_run(instant).filter(|run| run.message.key == "k") else { continue };
            world.rows.remove(&run.message.position);
            applied.extend(own.iter().position(|message| message.position == run.message.position));
            world.scheduler.handle_staged(&run.ticket, instant);
            world.scheduler.handle_settled(run.ticket);
        }
        assert_eq!(applied, [0, 1], "after {stall_s} s, behind {backlog} others");
    }
}

#[test]
fn a_message_that_lands_while_its_key_is_skipped_is_not_overtaken_however_late_the_key_is_read() {
    let mut world = World::new(8, true);
    let due = world.time().now.plain;
    // An older one that stays hides it from the polls.
    let stays = message(2, 0, "stays", 1_000, 16);
    world.rows.insert(stays.position.clone(), stays);
    let others = (0..100).map(|number| message(1, number, "k", due + 10, 16));
    world.rows.extend(others.map(|message| (message.position.clone(), message)));
    (0..50).for_each(|_| world.step(512));
    let own = [message(0, 1, "k", due, 16), message(0, 2, "k", due + 500, 16)];
    world.rows.extend(own.clone().map(|message| (message.position.clone(), message)));
    let mut applied = Vec::new();
    while world.rows.len() > 1 {
        (0..30).for_each(|_| world.step(512));
        let now = world.time().instant;
        let Some(Run { message, ticket, .. }) = world.scheduler.next_run(now) else { continue };
        if message.key == "stays" {
            continue;
        }
        applied.extend(world.rows.remove(&message.position).filter(|message| own.contains(message)));
        world.scheduler.handle_staged(&ticket, now);
        world.scheduler.handle_settled(ticket);
    }
    assert_eq!(applied, own);
}

#[test]
fn a_message_that_was_wrongly_taken_for_unreadable_overtakes_none_that_the_front_has_jumped_over() {
    let mut world = World::new(8, true);
    (0..10).for_each(|_| world.step(64));
    let due = world.time().now.plain;
    let own = [message(0, 1, "k", due - 500, 16), message(0, 2, "k", due, 16)];
    world.rows.extend(own.clone().map(|message| (message.position.clone(), message)));
    world.scheduler.handle_unreadable(TERM, &Position::before(0, due), (own[1].position.clone(), "k".into()));
    (0..2).for_each(|_| world.step(64));
    let now = world.time().instant;
    assert_eq!(world.scheduler.next_run(now).unwrap().message, own[0]);
}

#[test]
fn reads_grow_again_while_many_shards_wait_even_if_they_find_nothing() {
    let mut world = World::new(8, true);
    let time = world.time();
    (1..256).for_each(|shard| world.scheduler.open(Term { shard, ..TERM }, Predecessor::Other, time));
    let mut sizer = BatchSizer::new(1, 512);
    for _ in 0..5 {
        let read = world.scheduler.next_read(sizer.limit(), time).unwrap();
        sizer.handle_success(read.size(0), Duration::ZERO, true);
        let pages = read.terms().map(|_| Some(Page::default())).collect();
        world.scheduler.handle_pages(read, pages, time.instant);
    }
    assert_eq!(sizer.limit(), 512);
}

#[test]
fn the_search_for_an_unreadable_message_never_begins_anew() {
    let mut world = World::new(8, true);
    let rows = (0..512).map(|n| message(0, n, &n.to_string(), 50_000, 16));
    world.rows.extend(rows.map(|message| (message.position.clone(), message)));
    let time = world.time();
    // Besides the front's read, there are six failures, and three pages at each of four sizes.
    let is_blamed = (1..=1 + 6 + 3 * 4).any(|answers| {
        let read = world.scheduler.next_read(512, time).unwrap();
        let page = world.page(&read.scans, &read.scans.scans[0]);
        if page.messages.iter().any(|message| message.key == "511") {
            return world.scheduler.handle_read_failure(read, answers, time.instant).is_some();
        }
        world.scheduler.handle_pages(read, vec![Some(page)], time.instant);
        false
    });
    assert!(is_blamed);
}

#[test]
fn a_message_that_lands_behind_both_cursors_is_found_also_behind_one_that_stays() {
    for (is_by_key, is_hidden, seconds) in [(true, false, 4), (false, false, 4), (true, true, 62), (false, true, 602)] {
        let mut world = World::new(8, is_by_key);
        let [stays, late] = [("stays", 1_000), ("late", 2_000)].map(|(key, due)| message(0, due, key, due, 16));
        world.rows.extend(is_hidden.then(|| (stays.position.clone(), stays)));
        (0..200).for_each(|_| world.step(64));
        world.rows.insert(late.position.clone(), late);
        (0..seconds * 100 + 10).for_each(|_| world.step(64));
        let now = world.time().instant;
        assert!(std::iter::from_fn(|| world.scheduler.next_run(now)).any(|run| run.message.key == "late"), "{seconds}");
    }
}

#[test]
fn a_backlog_that_never_moves_keeps_to_the_bound_on_memory_and_a_new_message_is_found_behind_it() {
    for (keys, count, len) in [(60_000, 60_000, 16), (1_000, 1_000, 60_000), (100, 2_000, 60_000)] {
        let mut world = World::new(4_096, false);
        let body = Bytes::from(vec![0; len]);
        let backlog =
            (0..count).map(|n| Message { body: body.clone(), ..message(0, n, &(n % keys).to_string(), 50_000, 0) });
        world.rows.extend(backlog.map(|message| (message.position.clone(), message)));
        (0..200).for_each(|_| world.step(if len > 16 { 32 } else { 512 }));
        let memory = world.scheduler.resources.memory.total();
        assert!((8 << 20..32 << 20).contains(&memory), "{memory} bytes for {keys} keys");

        let new = [(0, "long", 9_000), (1, "long", 16), (2, "new", 16)];
        let new = new.map(|(number, key, len)| message(1, number, key, world.time().now.plain, len));
        let first_long = new[0].position.clone();
        world.rows.extend(new.map(|message| (message.position.clone(), message)));
        (0..30).for_each(|_| world.step(32));
        let now = world.time().instant;
        let started = Vec::from_iter(std::iter::from_fn(|| world.scheduler.next_run(now)).map(|run| run.message));
        assert!(started.iter().any(|message| message.key == "new"));
        assert!(started.iter().all(|message| message.key != "long" || message.position == first_long));
    }
}

#[test]
fn only_the_failing_messages_beyond_the_limit_are_overtaken_and_only_until_there_is_room() {
    let mut world = World::new(8, true);
    world.scheduler.blockers_max = 2;
    // The queues lie in the past.
    world.tick = lanes::HELD_END / TICK_MS;
    let other_shard = Term { shard: 1, ..TERM };
    world.scheduler.open(other_shard, Predecessor::Other, world.time());
    let due = world.time().now.plain;
    let of = |sender: u8, turn: u64, failures: u32| {
        let position = Position { shard: 0, due, id: sent_by(Sender([sender; _]), 1, turn, 0).into() };
        Message { position, key: "k".into(), failures, body: vec![0; 16].into() }
    };
    let [elsewhere, within, beyond] = [0, 1, 2].map(|sender| of(sender, 1, 1));
    world.scheduler.handle_surveyed(other_shard, &elsewhere);
    world.scheduler.end_survey(TERM);
    world.scheduler.block(TERM, &within);
    world.scheduler.block(TERM, &beyond);
    let mut turn = 1;
    // Whether the next message of each of the two is held, and what health says of its failing one.
    let mut outcomes = |world: &mut World| {
        [(1, &within), (2, &beyond)].map(|(sender, failing)| {
            turn += 1;
            let mut later = of(sender, turn, 0);
            later.position.due = world.time().now.plain;
            world.rows = BTreeMap::from([(later.position.clone(), later.clone())]);
            (0..30).for_each(|_| world.step(64));
            let now = world.time().instant;
            let Run { message, clearance, ticket, .. } = world.scheduler.next_run(now).unwrap();
            assert_eq!(message, later);
            world.rows.clear();
            world.scheduler.handle_staged(&ticket, now);
            world.scheduler.handle_settled(ticket);
            (matches!(clearance, Clearance::Hold(_)), world.scheduler.successors(TERM, failing))
        })
    };
    assert_eq!(outcomes(&mut world), [(true, Successors::Wait), (false, Successors::Overtake)]);

    // At the limit, a known one still moves to its next attempt.
    let retry = Message { position: Position { due: due + 60_000, ..within.position.clone() }, ..within.clone() };
    world.scheduler.block(TERM, &retry);
    assert_eq!(world.scheduler.shards[&0].lanes.due_of(BlockerId::of(&within).unwrap()), Some(due + 60_000));

    world.scheduler.close(other_shard);
    world.scheduler.block(TERM, &beyond);
    assert_eq!(outcomes(&mut world), [(true, Successors::Wait); 2]);
}
