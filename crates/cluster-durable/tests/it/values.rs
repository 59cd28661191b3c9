//! Values that MessagePack alone would change or let vary, on a running node.

use std::collections::{HashMap, HashSet};
use std::fmt::Debug;

use cluster_durable::{Channel, Durable, DurableError, Entity, HandlerError, Turn};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::fleet::{Fleet, LATENCY, S, SHARDS, Texts};
use crate::wrapper::Abilities;

trait Plain: Default + Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<T: Default + Serialize + DeserializeOwned + Send + Sync + 'static> Plain for T {}

/// Keeps its request. For other keys, it makes a value of its own, and keeps it, replies with it or sends it.
struct Keeper<T>(fn() -> T);

impl<T: Plain> Entity for Keeper<T> {
    const CHANNEL: Channel = Texts::<1>::CHANNEL;
    type State = T;
    type Request = T;
    type Reply = T;

    async fn handle(&self, turn: &mut Turn<Self>, state: &mut T, request: T) -> Result<T, HandlerError> {
        match turn.key() {
            "state" => *state = self.0(),
            "reply" => return Ok(self.0()),
            "message" => turn.send("receiver", self.0()),
            _ => return Ok(std::mem::replace(state, request)),
        }
        Ok(T::default())
    }
}

fn serve<T: Plain>(make: fn() -> T) -> (Fleet, Durable<Keeper<T>>) {
    let mut fleet = Fleet::without_servers(SHARDS, LATENCY, Abilities::All);
    let cluster = fleet.world.cluster(0).clone();
    let keeper = fleet.world.block_on(async { Durable::new(&cluster, "texts", SHARDS) }).unwrap();
    fleet.start_with(1, Keeper(make), SHARDS).unwrap();
    (fleet, keeper)
}

fn assert_refused<T: Plain + Debug>(make: fn() -> T) {
    let (mut fleet, keeper) = serve(make);
    let refused = fleet.world.block_on(keeper.ask("request", make(), 30 * S));
    assert!(matches!(&refused, Err(DurableError::Invalid(why)) if why.contains("use an enum")), "{refused:?}");
    for key in ["state", "reply", "message"] {
        let failed = fleet.world.block_on(keeper.ask(key, T::default(), 30 * S));
        assert!(matches!(&failed, Err(DurableError::Failed(why)) if why.contains("use an enum")), "{key}: {failed:?}");
    }
}

fn assert_arrives<T: Plain + Debug + PartialEq>(make: fn() -> T) {
    let (mut fleet, keeper) = serve(make);
    fleet.world.block_on(keeper.ask("request", make(), 30 * S)).unwrap();
    assert_eq!(fleet.world.block_on(keeper.ask("reply", T::default(), 30 * S)).unwrap(), make());
    for key in ["state", "message"] {
        fleet.world.block_on(keeper.ask(key, T::default(), 30 * S)).unwrap();
    }
    fleet.drain_to(0, 5 * S);
    for key in ["request", "state", "receiver"] {
        assert_eq!(fleet.world.block_on(keeper.read(key, None, 30 * S)).unwrap().state, make(), "{key}");
    }
}

#[test]
fn a_some_that_would_become_none_is_refused_wherever_it_is() {
    #[derive(Debug, Default, Serialize, Deserialize)]
    struct Edit<T> {
        phone: Option<T>,
    }
    #[derive(Debug, Default, Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        edit: Edit<Value>,
    }
    #[derive(Debug, Serialize, Deserialize)]
    struct Newtype(());

    assert_refused(|| Edit { phone: Some(None::<String>) });
    assert_refused(|| Flat { edit: Edit { phone: Some(Value::Null) } });
    assert_refused(|| vec![Ok::<_, ()>(Some(Newtype(())))]);
}

#[test]
fn a_some_that_comes_back_is_taken() {
    /// Serde's usual way to tell "clear" from "leave".
    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Patch {
        #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
        #[expect(clippy::option_option, reason = "this is what is tested")]
        phone: Option<Option<String>>,
    }
    fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
        T::deserialize(deserializer).map(Some)
    }

    assert_arrives(|| Patch { phone: Some(None) });
    assert_arrives(|| (Some(Some(0)), Some(vec![None::<u8>]), Some(Ok::<(), ()>(()))));
}

#[test]
fn a_retry_gets_the_first_reply_whatever_the_order_of_its_hash_maps() {
    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Order {
        amounts: HashMap<String, u32>,
        tags: Vec<Option<HashMap<u32, HashSet<u32>>>>,
        route: Vec<u32>,
    }
    let order = || Order {
        amounts: ('a'..='z').map(String::from).zip(0..).collect(),
        tags: vec![None, Some((0..9).map(|key| (key, (key..20).collect())).collect())],
        route: vec![2, 1],
    };
    let (mut fleet, keeper) = serve(Order::default);
    let mut ask = |id, order| fleet.world.block_on(keeper.ask_with_id("k", Some(id), order, 30 * S));
    // A second run would reply with the first one's request.
    for _ in 0..10 {
        assert_eq!(ask("id", order()).unwrap(), Order::default());
    }
    let mut with_other_amount = order();
    with_other_amount.amounts.insert("a".into(), 1);
    for other in [with_other_amount, Order { route: vec![1, 2], ..order() }] {
        assert!(matches!(ask("id", other), Err(DurableError::IdReused)));
    }
    assert_eq!(ask("next", Order::default()).unwrap(), order());
}
