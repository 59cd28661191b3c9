//! When a caller lists its unread fields, as a stand-in for the owner sees it. Its types follow `docs/dev/wire.md`.

use cluster_durable::{Channel, Durable, Entity as _, HandlerError};
use cluster_manager::TypedRequest;
use cluster_shards::{Service, Shard, Shards};
use serde::{Deserialize, Serialize};

use super::{Order, Orders, WriteOnly, unread};
use crate::fleet::{Fleet, LATENCY, S, SHARDS};
use crate::wrapper::Abilities;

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

/// Refuses two attempts. The reply has a digit for each attempt: 1 for a plain ask, and 2 for one with a list.
struct Owner;

impl Service for Owner {
    type Request = Ask;
    type State = u32;

    async fn load(&self, _: &Shard, _: Option<Vec<u8>>) -> Result<Self::State, HandlerError> {
        Ok(0)
    }

    async fn handle(&self, shard: &Shard, digits: &mut Self::State, ask: Ask) -> Result<Answer, HandlerError> {
        let has_list = ask.key.is_empty();
        *digits = 10 * *digits + if has_list { 2 } else { 1 };
        let outcome = match *digits {
            ..100 => Err((TRY_AGAIN, "the shard has moved".into())),
            _ => Ok([&[UINT_32][..], &digits.to_be_bytes()].concat()),
        };
        Ok((shard.token(), 0, outcome))
    }
}

fn attempts(details: WriteOnly) -> u32 {
    let mut fleet = Fleet::without_servers(SHARDS, LATENCY, Abilities::All);
    fleet.world.start(1, &[0]);
    let [caller, server] = [0, 1].map(|node| fleet.world.cluster(node).clone());
    let orders = fleet.world.block_on(async {
        Shards::<Ask>::new(&server, "texts", SHARDS).unwrap().serve(Owner, 1).unwrap();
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
