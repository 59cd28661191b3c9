//! Tests of the queue's limits, its order, and what it drops. Time is an argument, so nothing sleeps.
//!
//! Each message carries a number as its channel, by which the tests recognise it. It weighs its body plus `ENTRY`
//! bytes.
//!
//! `Priority::High` is the greatest in comparisons, and has the index 0. No message here has an order key.

use super::*;

use crate::message::{Channel, Ticket};
use proptest::prelude::*;

fn at(ms: u64) -> Instant {
    Instant::after_origin(Duration::from_millis(ms))
}

fn message(priority: Priority, number: u16, len: usize) -> Message {
    Message::new(Channel(number), vec![0; len]).with_priority(priority)
}

/// A queue whose lanes share these limits, and which keeps a message for a minute.
fn queue(len_max: usize, bytes_max: usize) -> SendQueue {
    SendQueue::new(Bounds { len_max, bytes_max, age_max: Duration::from_secs(60), is_per_lane: false })
}

/// Queues a message without checking for room. Its ticket is dropped, since these tests read no outcomes.
fn push(queue: &mut SendQueue, message: Message, now: Instant) {
    let room = message.lane();
    queue.push(message, room, Ticket::new().0, None, now);
}

fn numbers(queued: &[QueuedMessage]) -> Vec<u16> {
    queued.iter().map(|w| w.message.channel.0).collect()
}

#[test]
fn the_oldest_of_the_lowest_priority_makes_room_and_nothing_above_the_new_one_does() {
    let mut queue = queue(3, 10_000);
    for (priority, number) in [(Priority::Low, 1), (Priority::Normal, 2), (Priority::Low, 3)] {
        push(&mut queue, message(priority, number, 1), at(0));
    }
    let room = |queue: &mut SendQueue, priority| {
        let new = message(priority, 9, 1);
        queue.make_room_for(&new).map(|dropped| numbers(&dropped))
    };
    assert_eq!(room(&mut queue, Priority::High), Some(vec![1]));
    push(&mut queue, message(Priority::High, 9, 1), at(0));
    assert_eq!(room(&mut queue, Priority::Normal), Some(vec![3]));
    push(&mut queue, message(Priority::Normal, 10, 1), at(0));
    assert_eq!(room(&mut queue, Priority::Low), None, "all that wait are above it");
    assert_eq!(queue.len(), 3);
}

#[test]
fn a_large_message_takes_the_room_of_several_or_of_none() {
    let mut queue = queue(100, 4 * (100 + ENTRY));
    for number in 0..4 {
        push(&mut queue, message(Priority::Normal, number, 100), at(0));
    }
    let too_large = message(Priority::Normal, 9, 4 * (100 + ENTRY) + 1);
    assert!(queue.make_room_for(&too_large).is_none());
    assert_eq!(queue.len(), 4, "nothing was dropped in vain");
    assert_eq!(numbers(&queue.drain()), [0, 1, 2, 3], "and their order is as it was");
    assert!(queue.has_room_for(&too_large), "it waits alone");
}

#[test]
fn while_all_wait_six_of_ten_are_high_three_normal_and_one_low() {
    let mut queue = queue(1_000, 1_000_000);
    for number in 0..300 {
        for priority in Priority::ALL {
            push(&mut queue, message(priority, number, 1), at(0));
        }
    }
    let mut counts = [0; 3];
    for _ in 0..100 {
        counts[queue.pop(|_, _| true).unwrap().message.priority.index()] += 1;
    }
    assert_eq!(counts, [60, 30, 10]);
    // A priority that is not ready is passed over, and keeps its order.
    let normal = queue.pop(|priority, _| priority == Priority::Normal).unwrap();
    assert_eq!((normal.message.priority, normal.message.channel), (Priority::Normal, Channel(30)));
    assert!(queue.pop(|_, _| false).is_none());
}

#[test]
fn each_expires_at_its_own_time_wherever_it_stands() {
    let mut queue = queue(10, 10_000);
    push(&mut queue, message(Priority::Normal, 1, 1), at(0));
    push(&mut queue, message(Priority::Normal, 2, 1).with_time_to_live(Duration::from_millis(50)), at(0));
    push(&mut queue, message(Priority::High, 3, 1).with_time_to_live(Duration::from_secs(1_000)), at(10));
    assert_eq!(queue.next_expiry(), Some(at(50)));
    assert!(queue.expire(at(49)).is_empty());
    assert_eq!(numbers(&queue.expire(at(50))), [2]);
    assert_eq!(queue.oldest(at(60)), Some(Duration::from_millis(60)));
    assert_eq!(numbers(&queue.expire(at(60_010))), [3, 1], "none is kept for longer than the queue keeps anything");
    assert_eq!((queue.len(), queue.bytes(), queue.next_expiry()), (0, 0, None));
}

#[test]
fn lanes_with_room_of_their_own_share_one_reserve() {
    let mut queue = SendQueue::new(Bounds { is_per_lane: true, ..queue(10, 1_000).bounds });
    let weighing = |priority, weight| message(priority, 0, weight - ENTRY);
    push(&mut queue, weighing(Priority::Low, 1_300), at(0));
    push(&mut queue, weighing(Priority::High, 900), at(0));
    assert_eq!([100, 101].map(|weight| queue.has_room_for(&weighing(Priority::High, weight))), [true, false]);
    assert_eq!([300, 301].map(|weight| queue.has_reserve_for(&weighing(Priority::High, weight), 500)), [true, false]);
}

#[derive(Debug, Clone)]
enum Op {
    Push(Priority, usize, u64),
    MakeRoom(Priority, usize),
    Pop,
    PutBack,
    Expire(u64),
}

fn op() -> impl Strategy<Value = Op> {
    let priority = prop::sample::select(Priority::ALL.to_vec());
    prop_oneof![
        4 => (priority.clone(), 0usize..300, 1u64..500).prop_map(|(p, len, ttl)| Op::Push(p, len, ttl)),
        1 => (priority, 0usize..300).prop_map(|(p, len)| Op::MakeRoom(p, len)),
        2 => Just(Op::Pop),
        1 => Just(Op::PutBack),
        1 => (0u64..100).prop_map(Op::Expire),
    ]
}

proptest! {
    /// Under any sequence of operations the limits hold, the byte count is zero exactly when the queue is empty, and
    /// messages of one priority stay in order.
    #[test]
    fn any_use_keeps_bounds_and_order(ops in prop::collection::vec(op(), 1..200)) {
        let mut queue = queue(8, 2_000);
        let (mut now, mut next, mut last_popped) = (0, 0u16, [None::<u16>; 3]);
        for op in ops {
            match op {
                Op::Push(priority, len, ttl) => {
                    let message = message(priority, next, len).with_time_to_live(Duration::from_millis(ttl));
                    if queue.has_room_for(&message) {
                        push(&mut queue, message, at(now));
                        next += 1;
                    }
                }
                Op::MakeRoom(priority, len) => {
                    let message = message(priority, next, len);
                    let before = queue.len();
                    match queue.make_room_for(&message) {
                        Some(dropped) => {
                            prop_assert!(queue.has_room_for(&message));
                            prop_assert!(dropped.iter().all(|d| d.message.priority <= priority));
                        }
                        None => prop_assert_eq!(queue.len(), before),
                    }
                }
                Op::Pop | Op::PutBack => if let Some(popped) = queue.pop(|_, _| true) {
                    let last = &mut last_popped[popped.message.priority.index()];
                    prop_assert!(last.is_none_or(|last| last < popped.message.channel.0));
                    if matches!(op, Op::PutBack) {
                        queue.push_front(popped);
                    } else {
                        *last = Some(popped.message.channel.0);
                    }
                },
                Op::Expire(after) => {
                    now += after;
                    prop_assert!(queue.expire(at(now)).iter().all(|gone| gone.expires_at <= at(now)));
                    prop_assert!(queue.next_expiry().is_none_or(|next| next > at(now)));
                }
            }
            prop_assert!(queue.len() <= 8 && queue.bytes() <= 2_000);
            prop_assert_eq!(queue.bytes() == 0, queue.is_empty());
        }
        let rest: usize = queue.drain().iter().map(QueuedMessage::weight).sum();
        prop_assert!(rest <= 2_000 && queue.is_empty());
    }
}

#[test]
fn keyed_items_leave_until_32_mib_are_in_flight() {
    let mut queue = queue(100, 64 << 20);
    for n in 0..33_u16 {
        let item = message(Priority::Normal, n, (1 << 20) - 1_024);
        push(&mut queue, item.with_order_key(crate::message::OrderKey::of(n)), at(0));
    }
    // 28 leave in order, and those of idle keys pass while twice their weight fits.
    assert_eq!(std::iter::from_fn(|| queue.pop_keyed(|_| true)).count(), 31);
}
