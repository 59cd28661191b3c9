//! When a caller lists its unread fields, as a stand-in for the owner sees it. Its types follow `docs/dev/wire.md`.

use cluster_durable::{Channel, Durable, Entity as _, HandlerError};
use cluster_manager::TypedRequest;
use cluster_shards::{Service, Shard, Shards};
use serde::{Deserialize, Serialize};

use super::{Order, Orders, WriteOnly, unread};
use crate::fleet::{Fleet, LATENCY, S, SHARDS};
use crate::wrapper::Abilities;

/// In MessagePack.
const UINT_32: u8 = 0xce;

#[derive(Serialize, Deserialize)]
struct Call {
    key: String,
    patience_ms: u64,
    operation: Operation,
}

#[derive(Serialize, Deserialize)]
enum Operation {
    Ask(Ask),
}

#[derive(Serialize, Deserialize)]
struct Ask {
    id: Vec<u8>,
    attempt: Option<Attempt>,
    version: u32,
    request: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
struct Attempt {
    token: u64,
    expires: u64,
    is_repeat: bool,
}

#[derive(Serialize, Deserialize)]
struct Answer {
    token: u64,
    clock: u64,
    outcome: Result<Vec<u8>, Refusal>,
}

#[derive(Serialize, Deserialize)]
enum Refusal {
    Rejected(String),
    Failed(String),
    IdReused,
    Expired,
    Busy,
    Full(String),
    Again(String),
}

impl TypedRequest for Call {
    const CHANNEL: Channel = Orders::<WriteOnly>::CHANNEL;
    type Reply = Answer;

    fn name() -> &'static str {
        "cluster-durable"
    }
}

/// Refuses two attempts. The reply has a digit for each attempt: 1 for a plain ask, and 2 for one with a list.
struct Owner;

impl Service for Owner {
    type Request = Call;
    type State = u32;

    async fn load(&self, _: &Shard, _: Option<Vec<u8>>) -> Result<Self::State, HandlerError> {
        Ok(0)
    }

    async fn handle(&self, shard: &Shard, digits: &mut Self::State, call: Call) -> Result<Answer, HandlerError> {
        let has_list = call.key.is_empty();
        *digits = 10 * *digits + if has_list { 2 } else { 1 };
        let outcome = match *digits {
            ..100 => Err(Refusal::Again("the shard has moved".into())),
            _ => Ok([&[UINT_32][..], &digits.to_be_bytes()].concat()),
        };
        Ok(Answer { token: shard.token(), clock: 0, outcome })
    }
}

fn attempts(details: WriteOnly) -> u32 {
    let mut fleet = Fleet::without_servers(SHARDS, LATENCY, Abilities::All);
    fleet.world.start(1, &[0]);
    let [caller, server] = [0, 1].map(|node| fleet.world.cluster(node).clone());
    let orders = fleet.world.block_on(async {
        Shards::<Call>::new(&server, "texts", SHARDS).unwrap().serve(Owner, 1).unwrap();
        Durable::<Orders<WriteOnly>>::new(&caller, "texts", SHARDS).unwrap()
    });
    fleet.world.run_for(9 * S);
    fleet.world.block_on(orders.ask("k", Order { count: 1, delay: None, details }, S)).unwrap()
}

#[test]
fn each_attempt_lists_the_unread_fields_if_there_are_any() {
    assert_eq!(attempts(unread()), 222);
    assert_eq!(attempts(WriteOnly::default()), 111);
}
