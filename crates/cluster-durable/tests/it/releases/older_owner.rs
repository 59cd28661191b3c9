//! What a release does with stored fields that it does not know, in structs that do not carry them.

use cluster_durable::{Channel, Durable, DurableError, Entity, HandlerError, Turn};
use cluster_manager::internal::layers::LayerError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Added, Coupon, Nothing, Rollout, ask_older_owner, assert_waits_for, call};
use crate::fleet::{Fleet, LATENCY, S, SHARDS, Texts};
use crate::node::Log;
use crate::wrapper::Abilities;

/// Stores its request, and so stands in for any other release.
struct Writer;

impl Entity for Writer {
    const CHANNEL: Channel = Texts::<1>::CHANNEL;
    type State = Value;
    type Request = Value;
    type Reply = u32;

    async fn handle(&self, _: &mut Turn<Self>, state: &mut Value, request: Value) -> Result<u32, HandlerError> {
        *state = request;
        Ok(0)
    }
}

trait State: Default + Serialize + DeserializeOwned + Send + 'static {}

impl<T: Default + Serialize + DeserializeOwned + Send + 'static> State for T {}

/// A release whose handler is this function.
struct Release<T: State>(fn(&mut Turn<Self>, &mut T));

impl<T: State> Entity for Release<T> {
    const CHANNEL: Channel = Texts::<1>::CHANNEL;
    type State = T;
    type Request = ();
    type Reply = u32;

    async fn handle(&self, turn: &mut Turn<Self>, state: &mut T, (): ()) -> Result<u32, HandlerError> {
        self.0(turn, state);
        Ok(0)
    }
}

struct Run {
    outcome: Result<u32, DurableError>,
    state: Value,
    problem: Option<String>,
}

/// Asks a release to handle a state that another has stored.
fn run<T: State>(stored: &Value, handle: fn(&mut Turn<Release<T>>, &mut T)) -> Run {
    let mut fleet = Fleet::without_servers(SHARDS, LATENCY, Abilities::All);
    let cluster = fleet.world.cluster(0).clone();
    let any = fleet.world.block_on(async { Durable::<Writer>::new(&cluster, "texts", SHARDS) }).unwrap();
    fleet.start_with(1, Writer, SHARDS).unwrap();
    fleet.world.block_on(any.ask("k", stored.clone(), 30 * S)).unwrap();
    fleet.start_with(2, Release(handle), SHARDS).unwrap();
    fleet.world.leave(1);
    fleet.world.run_for(9 * S);
    let outcome = fleet.world.block_on(any.ask("k", Value::Null, 5 * S));
    let problem = fleet.problem(2, "durable_key_fails");
    fleet.world.block_on(any.ask("other", Value::Null, 5 * S)).expect("other keys go on");
    Run { outcome, state: fleet.world.block_on(any.read("k", None, 30 * S)).unwrap().state, problem }
}

#[track_caller]
fn assert_held_back(field: &str, stored: &Value, Run { outcome, state, problem }: Run) {
    assert_eq!(state, *stored);
    assert_waits_for(field, &outcome);
    assert!(problem.as_ref().is_some_and(|it| it.contains(&format!("state's field {field:?}"))), "{problem:?}");
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Cart {
    customer: String,
    items: Vec<Item>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Item {
    id: u32,
}

#[test]
fn a_state_waits_for_a_field_that_was_renamed() {
    #[derive(Default, Serialize, Deserialize)]
    struct Account {
        #[serde(default)]
        cents: u64,
    }
    let stored = json!({ "balance": 500 });
    assert_held_back("balance", &stored, run::<Account>(&stored, |_, account| account.cents += 1));
}

/// Reads a state that another release has stored.
fn read_as<T: State>(stored: &Value) -> Result<Value, DurableError> {
    let mut fleet = Fleet::without_servers(SHARDS, LATENCY, Abilities::All);
    let cluster = fleet.world.cluster(0).clone();
    let any = fleet.world.block_on(async { Durable::<Writer>::new(&cluster, "texts", SHARDS) }).unwrap();
    let typed = fleet.world.block_on(async { Durable::<Release<T>>::new(&cluster, "texts", SHARDS) }).unwrap();
    fleet.start_with(1, Writer, SHARDS).unwrap();
    fleet.world.block_on(any.ask("k", stored.clone(), 30 * S)).unwrap();
    fleet.world.block_on(typed.read("k", None, 30 * S)).map(|snapshot| json!(snapshot.state))
}

#[test]
fn a_read_shows_no_default_in_place_of_a_field_that_was_renamed() {
    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Account {
        cents: u64,
        parts: Vec<Self>,
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<String>,
    }
    let nested = json!({ "cents": 1, "parts": [{ "balance": 500, "parts": [] }] });
    let moved = json!({ "parts": [{ "cents": 0, "parts": [], "balance": 500 }] });
    for stored in [json!({ "balance": 500, "parts": [] }), nested, moved] {
        let read = read_as::<Account>(&stored);
        let names_both = |words: &str| words.contains("\"balance\"") && words.contains("\"cents\"");
        assert!(matches!(&read, Err(DurableError::Failed(words)) if names_both(words)), "{stored}: {read:?}");
    }
    // These are a rollback past an added field, a state from before an added one, and a renamed one that is empty.
    for (stored, cents) in [
        (json!({ "cents": 500, "parts": [], "card": "4242" }), 500),
        (json!({ "cents": 500 }), 500),
        (json!({ "balance": 0, "parts": [] }), 0),
    ] {
        assert_eq!(read_as::<Account>(&stored).unwrap(), json!({ "cents": cents, "parts": [] }), "{stored}");
    }
}

#[test]
fn an_older_release_neither_replaces_nor_deletes_a_state_that_uses_a_newer_field() {
    let stored = json!({ "customer": "ann", "items": [], "card": "4242" });
    assert_held_back("card", &stored, run(&stored, |_, cart| *cart = Cart { customer: "bob".into(), items: vec![] }));
    assert_held_back("card", &stored, run::<Cart>(&stored, |turn, _| turn.delete()));
    assert_held_back("card", &stored, run::<Cart>(&stored, |_, _| {}));
}

#[test]
fn an_empty_field_stays_at_its_path_or_holds_the_change_back() {
    let stored = json!({ "customer": "ann", "items": [{ "id": 1, "is_taxed": false }] });
    let grown = run::<Cart>(&stored, |_, cart| cart.items.push(Item { id: 2 }));
    assert_eq!((&grown.state["items"], grown.problem), (&json!([stored["items"][0], { "id": 2 }]), None));
    assert_held_back("is_taxed", &stored, run::<Cart>(&stored, |_, cart| cart.items.clear()));
    assert_eq!(run::<Cart>(&stored, |turn, _| turn.delete()).state, Value::Null);
}

#[test]
fn a_field_that_the_program_names_as_removed_is_dropped() {
    #[derive(Default, Serialize, Deserialize)]
    struct Customer {
        orders: u32,
        #[serde(rename = "fax", default, skip_serializing)]
        _fax: String,
    }
    let changed = run::<Customer>(&json!({ "orders": 1, "fax": "123" }), |_, customer| customer.orders += 1);
    assert_eq!((changed.state, changed.problem), (json!({ "orders": 2 }), None));
}

impl Added for Value {}

#[test]
fn a_request_waits_for_a_field_below_skip_serializing_if() {
    #[derive(Default, Serialize, Deserialize)]
    struct Older {
        #[serde(default, skip_serializing_if = "is_default")]
        template: Item,
    }
    fn is_default(item: &Item) -> bool {
        *item == Item::default()
    }
    impl Added for Older {}

    assert_waits_for("price", &ask_older_owner::<Older, _, 1>(json!({ "template": { "id": 0, "price": 900 } })));
}

#[test]
fn an_operator_releases_a_message_that_waits_after_a_rollback() {
    let (log, _guard) = Log::capture();
    let mut rollout = Rollout::new();
    rollout.release::<Coupon, 1>();
    rollout.add("", None).unwrap();
    rollout.add("late", Some(15 * S)).unwrap();
    rollout.add("later", Some(15 * S)).unwrap();
    rollout.release::<Nothing, 1>();
    let fleet = &mut rollout.fleet;
    fleet.world.run_for(10 * S);
    let listed = call(fleet, 2, "messages", &[]).unwrap()["messages"][0].take();
    let flagged = |word| [("key", "k"), ("id", listed["id"].as_str().unwrap()), ("unknown_fields", word)];

    let plain = call(fleet, 2, "retry", &flagged("")[..2]);
    assert!(matches!(&plain, Err(LayerError::Conflict(why)) if why.contains("\"coupon\"")), "{plain:?}");
    assert!(matches!(call(fleet, 2, "retry", &flagged("yes")), Err(LayerError::Invalid(_))));
    assert!(matches!(call(fleet, 2, "drop", &flagged("ignore")), Err(LayerError::Invalid(_))));
    assert_eq!(call(fleet, 2, "retry", &flagged("ignore")).unwrap()["message"]["request"], listed["request"]);
    assert!(matches!(call(fleet, 2, "retry", &flagged("ignore")), Err(LayerError::NotFound(_))));

    assert!(listed["last_error"].as_str().unwrap().contains("--ignore-unknown-fields"), "{listed}");
    assert!(log.text().contains("applied without its unknown fields"));
    fleet.world.run_for(70 * S);
    assert_eq!(fleet.pending(), 1, "the other message still waits");
    assert_eq!(rollout.read(), (2, String::new()));
}
