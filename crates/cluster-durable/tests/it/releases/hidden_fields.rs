//! Fields that are hidden: in a map's key, and below a field that is not written back.
//!
//! A timer that 0.6.0 has stored has a write-only field there as if its sender read it. So a type that reads the field
//! stands in for that sender.

use std::collections::BTreeMap;

use cluster_durable::Durable;
use cluster_durable::store::{Commit, Message, Position, Selection, Store as _};
use serde::{Deserialize, Serialize};

use super::{Added, Order, Orders, Rollout, ask_older_owner, assert_waits_for};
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
fn a_hidden_field_holds_up_a_request_only_if_its_sender_reads_it() {
    for case in CASES.into_iter().chain([[0, 0, 1]]) {
        assert_waits_for("note", &ask_older_owner::<Places<Unread>, _, 1>(places(case)));
    }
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
