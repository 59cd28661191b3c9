//! A stand-in for a shard that moves to a node of 0.5.0 after its first answer. Its types follow `docs/wire.md`.

use cluster_durable::{Channel, Durable, Entity as _, HandlerError};
use cluster_manager::TypedRequest;
use cluster_shards::{Service, Shard, Shards};
use serde::{Deserialize, Serialize};

use super::{Order, Orders, WriteOnly, unread};
use crate::fleet::{Fleet, LATENCY, S, SHARDS};
use crate::wrapper::Methods;

const FAILED: u8 = 1;
const TRY_AGAIN: u8 = 6;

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

/// It replies with the number of attempts that it has seen.
struct Owners;

impl Service for Owners {
    type Request = Ask;
    type State = u8;

    async fn load(&self, _: &Shard, _: Option<Vec<u8>>) -> Result<u8, HandlerError> {
        Ok(0)
    }

    async fn handle(&self, shard: &Shard, attempts: &mut u8, ask: Ask) -> Result<Answer, HandlerError> {
        *attempts += 1;
        let outcome = match (*attempts, ask.key.as_str()) {
            (1, _) => Err((TRY_AGAIN, "the key's owner does not know it, in the words of a later release".into())),
            (_, "") => Err((FAILED, "the key has 0 bytes, and must have 1 to 1024".into())),
            _ => Ok(vec![*attempts]),
        };
        Ok((shard.token(), 0, outcome))
    }
}

#[test]
fn a_caller_that_lists_its_unread_fields_to_a_node_of_0_5_0_asks_again_without_them() {
    let mut fleet = Fleet::without_servers(SHARDS, LATENCY, Methods::All);
    fleet.world.start(1, &[0]);
    let [caller, server] = [0, 1].map(|node| fleet.world.cluster(node).clone());
    let orders = fleet.world.block_on(async {
        Shards::<Ask>::new(&server, "texts", SHARDS).unwrap().serve(Owners, 1).unwrap();
        Durable::<Orders<WriteOnly>>::new(&caller, "texts", SHARDS).unwrap()
    });
    fleet.world.run_for(9 * S);
    let order = Order { count: 1, delay: None, details: unread() };
    assert_eq!(fleet.world.block_on(orders.ask("k", order, S)).unwrap(), 3);
}
