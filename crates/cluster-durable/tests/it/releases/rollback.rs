//! A stand-in for a shard that moves between nodes of 0.5.0 and of later releases. Its types follow `docs/dev/wire.md`.

use cluster_durable::{Channel, Durable, DurableError, Entity as _, HandlerError};
use cluster_manager::TypedRequest;
use cluster_manager::layers::LayerError;
use cluster_shards::{Service, Shard, Shards};
use serde::{Deserialize, Serialize};

use super::{Coupon, Nothing, Order, Orders, Rollout, WriteOnly, call, unread};
use crate::fleet::{Fleet, LATENCY, S, SHARDS};
use crate::wrapper::Abilities;

const FAILED: u8 = 1;
const TRY_AGAIN: u8 = 6;

/// In MessagePack.
const UINT_32: u8 = 0xce;

#[derive(Serialize, Deserialize)]
struct Ask {
    key: String,
    patience_ms: u64,
    variant: u8,
    id: Vec<u8>,
    attempt: Option<(u64, u64, bool)>,
    version: u32,
    request: Vec<u8>,
}

type Answer = (u64, u64, Result<Vec<u8>, (u8, String)>);

impl TypedRequest for Ask {
    const CHANNEL: Channel = Orders::<WriteOnly>::CHANNEL;
    type Reply = Answer;

    fn name() -> &'static str {
        "cluster-durable"
    }
}

#[derive(Clone, Copy)]
enum Owner {
    Old,
    /// It leaves a caller a tenth of its second.
    OldAndSlow,
    New,
    /// One of any release, which has just lost the shard.
    Former,
}

/// Each gets one attempt. The reply has a digit for each attempt: 1 for a plain ask, and 2 for one with a list.
struct Owners(&'static [Owner]);

impl Service for Owners {
    type Request = Ask;
    type State = (usize, u32);

    async fn load(&self, _: &Shard, _: Option<Vec<u8>>) -> Result<Self::State, HandlerError> {
        Ok((0, 0))
    }

    async fn handle(&self, shard: &Shard, (seen, digits): &mut Self::State, ask: Ask) -> Result<Answer, HandlerError> {
        let has_list = ask.key.is_empty();
        *digits = 10 * *digits + if has_list { 2 } else { 1 };
        if matches!(self.0[*seen], Owner::OldAndSlow) {
            tokio::time::sleep(9 * S / 10).await;
        }
        let outcome = match (self.0[*seen], has_list) {
            (Owner::Former, _) => Err((TRY_AGAIN, "the shard has moved".into())),
            (Owner::Old | Owner::OldAndSlow, true) => {
                Err((FAILED, "the key has 0 bytes, and must have 1 to 1024".into()))
            }
            (Owner::New, false) => Err((TRY_AGAIN, "a field is unknown".into())),
            (Owner::Old | Owner::OldAndSlow, false) | (Owner::New, true) => {
                Ok([&[UINT_32][..], &digits.to_be_bytes()].concat())
            }
        };
        *seen += 1;
        Ok((shard.token(), 0, outcome))
    }
}

fn ask(owners: &'static [Owner], details: WriteOnly) -> Result<u32, DurableError> {
    let mut fleet = Fleet::without_servers(SHARDS, LATENCY, Abilities::All);
    fleet.world.start(1, &[0]);
    let [caller, server] = [0, 1].map(|node| fleet.world.cluster(node).clone());
    let orders = fleet.world.block_on(async {
        Shards::<Ask>::new(&server, "texts", SHARDS).unwrap().serve(Owners(owners), 1).unwrap();
        Durable::<Orders<WriteOnly>>::new(&caller, "texts", SHARDS).unwrap()
    });
    fleet.world.run_for(9 * S);
    fleet.world.block_on(orders.ask("k", Order { count: 1, delay: None, details }, S))
}

fn attempts(owners: &'static [Owner], details: WriteOnly) -> u32 {
    ask(owners, details).unwrap()
}

#[test]
fn a_caller_that_lists_its_unread_fields_to_a_node_of_0_5_0_asks_again_without_them() {
    assert_eq!(attempts(&[Owner::Old, Owner::Old], unread()), 21);
    assert_eq!(attempts(&[Owner::Old], WriteOnly::default()), 1);
}

#[test]
fn unread_fields_are_listed_again_after_any_other_refusal() {
    assert_eq!(attempts(&[Owner::Former, Owner::Former, Owner::New], unread()), 222);
    assert_eq!(attempts(&[Owner::Old, Owner::New, Owner::New], unread()), 212);
}

/// The first answer tells the caller the shard's clock, without which no attempt can be applied.
#[test]
fn a_late_refusal_by_a_node_of_0_5_0_does_not_end_as_unknown() {
    let outcome = ask(&[Owner::Former, Owner::OldAndSlow, Owner::OldAndSlow], unread());
    assert!(matches!(outcome, Err(DurableError::Unavailable(_))), "{outcome:?}");
}

/// An owner of 0.6.0 refuses a remedy that it cannot decode in the same words as one of 0.5.0 refuses every extension.
#[test]
fn an_operator_is_told_that_an_older_owner_cannot_ignore_unknown_fields() {
    let mut rollout = Rollout::new();
    rollout.serve_beside();
    rollout.release::<Coupon, 1>();
    rollout.add("late", Some(15 * S)).unwrap();
    rollout.release::<Nothing, 1>();
    let fleet = &mut rollout.fleet;
    fleet.world.run_for(10 * S);
    let id = call(fleet, 0, "messages", &[]).unwrap()["messages"][0]["id"].take();
    fleet.world.leave(2);
    fleet.world.start(3, &[0]);
    let server = fleet.world.cluster(3).clone();
    fleet.world.block_on(async {
        Shards::<Ask>::new(&server, "texts", SHARDS).unwrap().serve(Owners(&[Owner::Old; 2]), 1).unwrap();
    });
    fleet.world.run_for(9 * S);
    let refused = call(fleet, 0, "retry", &[("key", "k"), ("id", id.as_str().unwrap()), ("unknown_fields", "ignore")]);
    assert!(matches!(&refused, Err(LayerError::Conflict(why)) if why.contains("0.6.0 or older")), "{refused:?}");
    assert_eq!(fleet.pending(), 1);
}
