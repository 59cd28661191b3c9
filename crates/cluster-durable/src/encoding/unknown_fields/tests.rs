//! An older program changes what a newer one has written. This file tests which fields count as unknown.

mod carried;
mod generated;
mod paths;

use std::collections::{BTreeSet, HashMap, HashSet};

use rmpv::Value;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::*;

fn bytes(value: &impl Serialize) -> Bytes {
    format::encode("it", value, usize::MAX).unwrap()
}

fn convert<T: DeserializeOwned>(value: &impl Serialize) -> T {
    format::decode("it", &bytes(value)).unwrap()
}

/// The new state, or the name of the field for which it waits.
fn changed<Old: Serialize + DeserializeOwned>(
    stored: &impl Serialize,
    change: impl FnOnce(&mut Old),
) -> Result<Bytes, String> {
    let mut value: Old = convert(stored);
    let reading = Reading { stored: &bytes(stored), rewritten: &bytes(&value), round_trip: shape::round_trip::<Old> };
    reading.used_field_of_state().map_or(Ok(()), Err)?;
    change(&mut value);
    reading.keep_fields(bytes(&value), &|| shape::encode(&value))
}

fn outcome<Old: Serialize + DeserializeOwned>(stored: &Json, change: impl FnOnce(&mut Old)) -> Result<Json, String> {
    changed(stored, change).map(|value| format::decode("it", &value).unwrap())
}

fn used<Old: Serialize + DeserializeOwned>(request: &impl Serialize) -> Vec<(u32, String)> {
    Vec::from_iter(used_fields(&bytes(request), &convert::<Old>(request), &|_| true))
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Default, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Count {
    n: u32,
}

#[test]
fn a_field_that_the_program_reads_does_not_come_back() {
    #[derive(Serialize, Deserialize)]
    struct Renamed {
        #[serde(alias = "old")]
        new: u32,
        #[serde(skip_serializing)]
        legacy: Option<u32>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cleared: Option<u32>,
    }
    let stored = BTreeMap::from([("old", 1), ("legacy", 2), ("cleared", 3), ("later", 0)]);
    let kept = changed::<Renamed>(&stored, |it| {
        it.new += it.legacy.unwrap();
        it.cleared = None;
    })
    .unwrap();
    let expected = BTreeMap::from([("new".to_owned(), 3), ("later".to_owned(), 0)]);
    assert_eq!(format::decode("it", &kept), Ok(expected));
}

#[test]
fn only_an_unknown_field_with_a_value_counts_as_used() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Request {
        Buy { seats: HashMap<String, u32> },
    }
    let is_used = |value: Value| {
        let seats = Value::Map(('a'..='z').map(|seat| (seat.to_string().into(), 1.into())).collect());
        let request = tree::write(&Value::Map(vec![
            ("kind".into(), "Buy".into()),
            ("seats".into(), seats),
            ("new".into(), value),
        ]));
        let used = used_fields(&request, &format::decode::<Request>("it", &request).unwrap(), &|_| true);
        // Two fields and 26 seats come before it.
        assert!(used.iter().all(|(number, name)| *number == 28 && name == "new"), "{used:?}");
        !used.is_empty()
    };
    let empty = [Value::Nil, false.into(), 0.into(), 0.0.into(), "".into(), Value::Array(vec![]), Value::Map(vec![])];
    assert!(!empty.into_iter().any(is_used));
    assert!(
        [true.into(), (-1).into(), "x".into(), Value::Array(vec![0.into()]), Value::Map(vec![(0.into(), 0.into())])]
            .into_iter()
            .all(is_used)
    );
}

#[test]
fn a_used_field_is_found_below_a_skipped_field_in_a_set_and_in_a_key() {
    #[derive(Serialize, Deserialize)]
    struct Request {
        #[serde(default, skip_serializing_if = "is_default")]
        options: Count,
    }
    assert_eq!(used::<Request>(&json!({ "options": { "n": 0, "price": 9 } })), [(2, "price".into())]);
    assert_eq!(used::<Request>(&json!({ "options": { "n": 0, "price": 0 } })), []);
    let set = json!([{ "n": 3 }, { "n": 2, "price": 9 }, { "n": 1 }]);
    assert_eq!(used::<HashSet<Count>>(&set), [(2, "price".into())]);
    let map = BTreeMap::from([(BTreeMap::from([("n", 1)]), 0), (BTreeMap::from([("n", 2), ("price", 9)]), 0)]);
    assert_eq!(used::<HashMap<Count, u32>>(&map), [(1, "price".into())]);
}

#[test]
fn a_state_waits_for_a_used_field_wherever_it_is() {
    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct State {
        #[serde(skip_serializing_if = "is_default")]
        options: Count,
        #[serde(skip_serializing)]
        _legacy: Count,
        list: Vec<Option<Count>>,
        set: HashSet<Count>,
        map: HashMap<String, Result<Count, ()>>,
    }
    let used = json!({ "n": 0, "x": 1 });
    for stored in [
        json!({ "x": [0] }),
        json!({ "empty": 0, "options": used }),
        json!({ "_legacy": used }),
        json!({ "list": [null, used] }),
        json!({ "set": [used, { "n": 0 }] }),
        json!({ "map": { "a": { "Ok": used } } }),
    ] {
        assert_eq!(outcome::<State>(&stored, |_| unreachable!()), Err("x".into()), "{stored}");
    }
}

#[test]
fn a_field_that_the_program_writes_but_never_reads_holds_no_state_back() {
    #[derive(Serialize, Deserialize)]
    struct State {
        n: u32,
        #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
        note: Option<u32>,
        #[serde(skip_deserializing)]
        double: u32,
    }
    let changed = outcome::<State>(&json!({ "n": 1, "note": 7, "double": 2 }), |it| (it.n, it.double) = (2, 4));
    assert_eq!(changed, Ok(json!({ "n": 2, "double": 4 })));
}

#[test]
fn a_change_is_refused_if_an_unknown_field_would_become_a_known_one() {
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Ticket {
        Open {
            since: u32,
        },
        Closed {
            #[serde(skip_serializing_if = "Option::is_none")]
            note: Option<String>,
        },
    }
    let closed = outcome(&json!({ "since": 1, "note": "" }), |it| *it = Ticket::Closed { note: None });
    assert_eq!(closed, Err("note".into()));
}

#[test]
fn a_value_of_the_programs_own_types_is_neither_decoded_nor_encoded_again() {
    let map = HashMap::<u32, u32>::from_iter((0..99).zip(1..));
    let rewritten = &bytes(&convert::<HashMap<u32, u32>>(&map));
    let reading = Reading { stored: &bytes(&map), rewritten, round_trip: |_| unreachable!() };
    assert!(reading.used_fields(&|_| true).is_empty() && reading.used_field_of_state().is_none());
    assert_eq!(reading.keep_fields("after".into(), &|| unreachable!()).unwrap(), "after");
}

#[test]
fn every_list_and_map_has_one_shape() {
    #[derive(Serialize)]
    struct Unit;
    #[derive(Serialize)]
    struct Pair(u8, u8);
    #[derive(Serialize)]
    enum Variant {
        Unit,
        Newtype(Pair),
        Tuple(u8, Unit),
        Struct { a: [u8; 2] },
    }
    let variants =
        [Variant::Unit, Variant::Newtype(Pair(1, 2)), Variant::Tuple(1, Unit), Variant::Struct { a: [1, 2] }];
    let extension: carrier::UnknownFields = format::decode("it", b"\x81\xa1x\xd4\x05\x01").unwrap();
    let others = (u128::MAX, Bytes::from("b"), vec![1_u8], std::net::Ipv4Addr::LOCALHOST, Some(()), json!({ "a": [] }));
    let tree = Node::new(shape::encode(&(variants, extension, others, BTreeSet::from([1]))).unwrap()).unwrap();
    assert!(tree.children[3].shape.is_set, "a shape too many or too few would have shifted the last one");
}
