//! An older program changes what a newer one has written. The expectation is what the newer one would have made of it.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;

use serde::Deserialize;

use super::*;

/// The fields that differ between the programs.
trait Extra: Serialize + DeserializeOwned + Default + Clone + PartialEq + Debug {}

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
struct Nothing {}

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
struct Note {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    note: String,
}

impl Extra for Nothing {}
impl Extra for Note {}

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
struct Item<N> {
    name: String,
    count: u32,
    #[serde(flatten)]
    extra: N,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Phase<N> {
    Open(Item<N>),
    Paid { item: Item<N> },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Order<N> {
    list: Vec<Item<N>>,
    done: Vec<Item<N>>,
    by_number: HashMap<u32, Item<N>>,
    gift: Option<Item<N>>,
    phase: Phase<N>,
    #[serde(flatten)]
    extra: N,
}

fn bytes(value: &impl Serialize) -> Bytes {
    format::encode("it", value, usize::MAX).unwrap()
}

fn changed<Old: Serialize + DeserializeOwned>(stored: &impl Serialize, change: impl FnOnce(&mut Old)) -> Option<Bytes> {
    let stored = bytes(stored);
    let mut value: Old = format::decode("it", &stored).unwrap();
    let before = bytes(&value);
    change(&mut value);
    keep_fields::<Old>(&stored, &before, bytes(&value))
}

fn change<N: Extra>(order: &mut Order<N>, number: usize) {
    let new = |name: &str| Item { name: name.into(), count: 1, extra: N::default() };
    match number {
        0 => order.list[1].count += 1,
        1 => order.list.iter_mut().for_each(|item| item.count += 1),
        2 => drop(order.list.remove(0)),
        3 => order.list.insert(0, new("d")),
        4 => order.list.reverse(),
        5 => order.list.push(new("a")),
        6 => [0, 5].into_iter().for_each(|number| change(order, number)),
        7 => [0, 2].into_iter().for_each(|number| change(order, number)),
        8 => [1, 3].into_iter().for_each(|number| change(order, number)),
        9 => [2, 14].into_iter().for_each(|number| change(order, number)),
        10 => order.done.push(order.list.remove(1)),
        11 => order.by_number.values_mut().for_each(|item| item.count = 0),
        12 => order.list.extend(order.by_number.remove(&1).into_iter().chain(order.gift.take())),
        13 => order.by_number.clear(),
        14 => order.list.push(new("e")),
        15 => [1, 4].into_iter().for_each(|number| change(order, number)),
        16 => [1, 9].into_iter().for_each(|number| change(order, number)),
        _ => {
            let Phase::Open(item) = order.phase.clone() else { unreachable!() };
            order.phase = Phase::Paid { item };
        }
    }
}

#[test]
fn an_older_program_keeps_the_fields_of_a_newer_one_through_edits_and_moves() {
    let item = |name: &str| Item { name: name.into(), count: 1, extra: Note { note: format!("of {name}") } };
    let order = Order {
        list: ["a", "b", "c"].map(item).into(),
        done: Vec::new(),
        by_number: (0..9).map(|number| (number, item(&number.to_string()))).collect(),
        gift: Some(item("gift")),
        phase: Phase::Open(item("open")),
        extra: Note { note: "of the order".into() },
    };
    for number in 0..18 {
        let mut expected = order.clone();
        change(&mut expected, number);
        let kept = changed::<Order<Nothing>>(&order, |old| change(old, number)).unwrap();
        assert_eq!(format::decode::<Order<Note>>("it", &kept), Ok(expected), "change {number}");
    }
}

#[test]
fn a_change_of_one_among_equal_elements_shifts_no_field() {
    let seats = [1, 2, 3].map(|number| Item { extra: Note { note: number.to_string() }, ..Item::default() });
    for place in 0..3 {
        let mut expected = seats.clone();
        expected[place].count = 1;
        let kept = changed::<Vec<Item<Nothing>>>(&seats, |seats| seats[place].count = 1).unwrap();
        assert_eq!(format::decode("it", &kept), Ok(expected));
    }
}

#[test]
fn an_unknown_field_never_becomes_a_known_one_of_another_variant() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "phase")]
    enum Ticket {
        Open {},
        Closed {
            #[serde(skip_serializing_if = "Option::is_none")]
            note: Option<String>,
        },
    }
    let stored = BTreeMap::from([("phase", "Open"), ("note", "later")]);
    assert_eq!(changed(&stored, |ticket| *ticket = Ticket::Closed { note: None }), None);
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
    let stored = BTreeMap::from([("old", 1), ("legacy", 2), ("cleared", 3), ("later", 4)]);
    let kept = changed::<Renamed>(&stored, |it| (it.new, it.cleared) = (it.new + it.legacy.unwrap(), None)).unwrap();
    let expected = BTreeMap::from([("new".to_owned(), 3), ("later".to_owned(), 4)]);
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
        let request =
            write(&Value::Map(vec![("kind".into(), "Buy".into()), ("seats".into(), seats), ("new".into(), value)]));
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
