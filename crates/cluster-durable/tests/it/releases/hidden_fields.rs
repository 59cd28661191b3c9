//! Fields where release 0.6.0 of this crate does not look: in a map's key, and below a field that is not written back.
//!
//! A sender of 0.6.0 sends a write-only field there as if it read the field. So a type that reads it stands in for one.

use std::collections::BTreeMap;

use cluster_durable::Durable;
use cluster_durable::store::{Commit, Message, Position, Selection, Store as _};
use serde::{Deserialize, Serialize};

use super::{Added, Coupon, Nothing, Order, Orders, Rollout, ask_older_owner, assert_waits_for};
use crate::fleet::{S, SHARDS};

#[derive(Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Sent {
    #[serde(default, skip_serializing_if = "is_default")]
    note: u32,
}

#[derive(Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Unread {
    #[serde(skip_deserializing, skip_serializing_if = "is_default")]
    note: u32,
}

#[derive(Default, Serialize, Deserialize)]
struct Places<T: Default + Ord> {
    #[serde(default, skip_serializing_if = "is_default")]
    skipped: T,
    map: BTreeMap<T, T>,
}

impl Added for Places<Sent> {}

impl Added for Places<Unread> {}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn places([skipped, key, value]: [u32; 3]) -> Places<Sent> {
    Places { skipped: Sent { note: skipped }, map: [(Sent { note: key }, Sent { note: value })].into() }
}

const CASES: [[u32; 3]; 3] = [[1, 0, 0], [0, 1, 0], [0, 1, 1]];

#[test]
fn a_write_only_field_that_0_6_0_does_not_list_holds_up_no_request() {
    let mut rollout = Rollout::new();
    rollout.release::<(Places<Unread>, Nothing), 1>();
    let world = &mut rollout.fleet.world;
    let cluster = world.cluster(0).clone();
    let orders = world.block_on(async {
        // With this announcement, the caller looks like a server of 0.6.0.
        cluster.shard_host("texts").unwrap().announce_strict();
        Durable::<Orders<(Places<Sent>, Coupon)>>::new(&cluster, "texts", SHARDS).unwrap()
    });
    world.run_for(3 * S);
    let mut add = |case, coupon: &str| {
        let details = (places(case), Coupon { coupon: coupon.into() });
        world.block_on(orders.ask("k", Order { count: 1, delay: None, details }, S))
    };
    for (count, case) in (1..).zip(CASES) {
        assert_eq!(add(case, "").unwrap(), count);
        assert_waits_for("coupon", &add(case, "spring"));
    }
    // 0.6.0 lists a write-only field below an unchanged key, so this field is a new one.
    assert_waits_for("note", &add([0, 0, 1], ""));
}

#[test]
fn a_hidden_field_holds_up_the_request_of_a_later_sender_only_if_that_reads_it() {
    assert_waits_for("note", &ask_older_owner::<Places<Unread>, _, 1>(places([0, 1, 0])));
    let unread = Places { skipped: Unread { note: 1 }, map: [(Unread { note: 1 }, Unread { note: 1 })].into() };
    assert_eq!(ask_older_owner::<Places<Unread>, _, 1>(unread).unwrap(), 1);
}

#[test]
fn a_hidden_field_holds_up_a_timer_unless_0_6_0_has_set_it() {
    let mut rollout = Rollout::new();
    rollout.release::<Places<Sent>, 1>();
    let fleet = &mut rollout.fleet;
    let cluster = fleet.world.cluster(0).clone();
    fleet.world.block_on(async {
        let orders = Durable::<Orders<Places<Sent>>>::new(&cluster, "texts", SHARDS).unwrap();
        for case in CASES {
            orders.ask("k", Order { count: 1, delay: Some(30 * S), details: places(case) }, S).await.unwrap();
        }
    });
    fleet.world.leave(1);
    fleet.world.run_for(3 * S);
    // Each timer gets a copy with an id as 0.6.0 writes it.
    fleet.world.block_on(async {
        let group = fleet.store.open("texts", SHARDS, 0).await.unwrap();
        let mut selection = Selection::default();
        selection.limit = 9;
        let mut commit = Commit::default();
        commit.head = fleet.store.fence(group, 0, 0).await.unwrap();
        commit.expected = commit.head.sequence;
        commit.head.sequence += 1;
        for (index, timer) in (0..).zip(fleet.store.messages(group, &selection).await.unwrap().messages) {
            let id = [&[4][..], &[0; 21], &[index]].concat().into();
            commit.sent.push(Message { position: Position { id, ..timer.position }, ..timer });
        }
        fleet.store.commit(group, &[commit.into()]).await.unwrap();
    });
    fleet.start_with(2, Orders::<Places<Unread>>(std::marker::PhantomData), SHARDS).unwrap();
    fleet.world.run_for(40 * S);
    assert_eq!(fleet.pending(), CASES.len());
    assert!(fleet.problem(2, "durable_message_fails").unwrap().contains("\"note\""));
    assert_eq!(rollout.read().0, 3);
}
