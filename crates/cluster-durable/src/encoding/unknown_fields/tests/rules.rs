//! Each rule of the guide at its edges, and each limit that the guide states. The field `x` is the unknown one.

use std::collections::BinaryHeap;

use super::*;

fn kept(state: Json) -> (Json, String) {
    (state, String::new())
}

fn dropped(state: Json) -> (Json, String) {
    (state, "x".into())
}

fn count(n: u32, x: &str) -> Json {
    json!({ "n": n, "x": x })
}

#[test]
fn a_change_of_one_among_equal_elements_shifts_no_field() {
    let stored = json!([count(0, "a"), count(0, "b"), count(0, "c")]);
    for index in 0..3 {
        let mut expected = stored.clone();
        expected[index]["n"] = json!(1);
        assert_eq!(outcome::<Vec<Count>>(&stored, |list| list[index].n = 1), kept(expected));
    }
}

#[test]
fn equal_elements_keep_their_fields_when_they_shift_or_their_whole_list_moves() {
    let twins = json!([count(0, "a"), count(0, "b")]);
    let shifted = outcome::<Vec<Count>>(&twins, |list| list.insert(0, Count { n: 1 }));
    assert_eq!(shifted, kept(json!([{ "n": 1 }, twins[0], twins[1]])));
    type Lists = BTreeMap<String, Vec<Count>>;
    let moved = outcome::<Lists>(&json!({ "cart": twins, "sold": [] }), |lists| {
        let cart = lists.insert("cart".into(), Vec::new()).unwrap();
        lists.insert("sold".into(), cart);
    });
    assert_eq!(moved, kept(json!({ "cart": [], "sold": twins })));
}

#[test]
fn a_struct_that_could_have_come_from_two_places_gets_the_fields_of_neither() {
    let stored = json!({ "ann": count(0, "a"), "bob": count(0, "b") });
    let renamed = outcome(&stored, |map| *map = BTreeMap::from([("cy".to_owned(), Count { n: 0 })]));
    assert_eq!(renamed, dropped(json!({ "cy": { "n": 0 } })));
}

#[test]
fn two_entries_that_exchange_their_values_keep_their_own_fields() {
    let stored = json!({ "ann": count(9, "a"), "bob": count(0, "b") });
    let paid = outcome::<HashMap<String, Count>>(&stored, |map| map.values_mut().for_each(|it| it.n = 9 - it.n));
    assert_eq!(paid, kept(json!({ "ann": count(0, "a"), "bob": count(9, "b") })));
}

#[test]
fn a_struct_that_is_moved_over_another_brings_its_own_fields() {
    let stored = json!([count(1, "a"), [count(2, "b")]]);
    let next = outcome::<(Count, Vec<Count>)>(&stored, |(current, queue)| *current = queue.remove(0));
    assert_eq!(next, dropped(json!([count(2, "b"), []])));
}

#[test]
fn equal_values_of_different_types_are_no_move() {
    #[derive(Serialize, Deserialize)]
    struct Other {
        n: u32,
    }
    let replaced = outcome(&json!([count(1, "a"), null]), |it| *it = (None::<Count>, Some(Other { n: 1 })));
    assert_eq!(replaced, dropped(json!([null, { "n": 1 }])));
}

#[test]
fn a_replaced_struct_looks_like_a_changed_one_and_an_equal_one_like_a_moved_one() {
    assert_eq!(outcome(&count(1, "a"), |it| *it = Count::default()), kept(count(0, "a")));
    let shifted_and_changed = outcome::<Vec<Count>>(&json!([count(1, "a"), count(2, "b")]), |list| {
        list.remove(0);
        list[0].n = 3;
    });
    assert_eq!(shifted_and_changed, dropped(json!([count(3, "a")])));
    let stored = json!({ "ann": count(0, "a") });
    let equal = outcome(&stored, |map| *map = BTreeMap::from([("bob".to_owned(), Count::default())]));
    assert_eq!(equal, kept(json!({ "bob": count(0, "a") })));
}

#[test]
fn a_variants_own_fields_never_pass_to_another_variant() {
    macro_rules! check {
        ($(#[$tagging:meta])? |$name:ident, $fields:ident| $layout:expr) => {{
            #[derive(Serialize, Deserialize)]
            $(#[$tagging])?
            enum Phase {
                A { n: u32 },
                B { n: u32 },
                FlatA { #[serde(flatten)] count: Count },
                FlatB { #[serde(flatten)] count: Count },
            }
            #[derive(Serialize, Deserialize)]
            struct Parent {
                #[serde(flatten)]
                phase: Phase,
            }
            let layout = |$name: &str, $fields: Json| $layout;
            let changes: [(_, fn() -> Phase, _); 4] = [
                ("A", || Phase::A { n: 2 }, kept(layout("A", count(2, "a")))),
                ("A", || Phase::B { n: 1 }, dropped(layout("B", json!({ "n": 1 })))),
                ("FlatA", || Phase::FlatA { count: Count { n: 2 } }, kept(layout("FlatA", count(2, "a")))),
                ("FlatA", || Phase::FlatB { count: Count { n: 1 } }, dropped(layout("FlatB", json!({ "n": 1 })))),
            ];
            for (from, to, expected) in changes {
                let stored = layout(from, count(1, "a"));
                assert_eq!(outcome(&stored, |it| *it = to()), expected);
                assert_eq!(outcome::<Parent>(&stored, |it| it.phase = to()), expected, "flattened");
            }
        }};
    }
    check! { |name, fields| json!({ name: fields }) }
    check! { #[serde(tag = "t", content = "c")] |name, fields| json!({ "t": name, "c": fields }) }
}

#[test]
fn fields_beside_a_tag_are_dropped_only_if_they_must_be_the_variants_own() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "t")]
    enum Phase<T> {
        Open(T),
        Paid(T),
        Asked { n: u32 },
        Approved { n: u32 },
    }
    #[derive(Serialize, Deserialize)]
    struct Wrapper(Option<Box<Phase<Count>>>);
    #[derive(Serialize, Deserialize)]
    struct Parent {
        #[serde(flatten)]
        phase: Phase<Count>,
    }
    let state = |tag: &str, n: u32| json!({ "t": tag, "n": n, "x": "a" });
    let changes: [(_, fn() -> _, _); 4] = [
        ("Open", || Phase::Paid(Count { n: 1 }), kept(state("Paid", 1))),
        ("Asked", || Phase::Asked { n: 2 }, kept(state("Asked", 2))),
        ("Asked", || Phase::Approved { n: 1 }, dropped(json!({ "t": "Approved", "n": 1 }))),
        ("Asked", || Phase::Paid(Count { n: 1 }), dropped(json!({ "t": "Paid", "n": 1 }))),
    ];
    for (from, to, expected) in changes {
        assert_eq!(outcome(&state(from, 1), |it| *it = to()), expected);
        assert_eq!(outcome(&state(from, 1), |it| *it = Wrapper(Some(to().into()))), expected, "wrapped");
    }
    let parent = outcome::<Parent>(&state("Asked", 1), |it| it.phase = Phase::Approved { n: 1 });
    assert_eq!(parent, kept(state("Approved", 1)));
}

#[test]
fn a_struct_takes_its_fields_into_another_variant() {
    let moved = outcome::<Result<Count, Count>>(&json!({ "Ok": count(1, "a") }), |it| *it = Err(Count { n: 1 }));
    assert_eq!(moved, kept(json!({ "Err": count(1, "a") })));
}

#[test]
fn equal_structs_that_move_keep_their_fields_in_order_or_by_key() {
    type Lists = (Vec<Count>, Vec<Count>);
    let [a, b, c] = [count(0, "a"), count(0, "b"), count(1, "c")];
    let stored = json!([[a, b], [c]]);
    assert_eq!(outcome::<Lists>(&stored, |(open, done)| done.append(open)), kept(json!([[], [c, a, b]])));
    let one_changed = outcome::<Lists>(&stored, |(open, done)| {
        done.extend(open.pop());
        open[0].n = 2;
    });
    assert_eq!(one_changed, kept(json!([[count(2, "a")], [c, b]])));
    let one_added = outcome::<Lists>(&stored, |(open, done)| done.extend(open.drain(..).chain([Count::default()])));
    assert_eq!(one_added, kept(json!([[], [c, a, b, { "n": 0 }]])));

    let mut all = Json::from_iter(('a'..='z').map(|key| (key, count(0, &key.to_string()))));
    let stored = json!([all, { "old": c }]);
    let moved = outcome::<[HashMap<String, Count>; 2]>(&stored, |[open, done]| done.extend(open.drain()));
    all["old"] = c;
    assert_eq!(moved, kept(json!([{}, all])));
}

#[test]
fn changed_elements_that_have_an_id_never_swap_their_fields() {
    #[derive(Serialize, Deserialize)]
    struct Item {
        id: u32,
        n: u32,
    }
    let item = |id: u32, n: u32| json!({ "id": id, "n": n, "x": id });
    let stored = json!([item(1, 1), item(2, 2), item(3, 3)]);
    let change_and = |edit: fn(&mut Vec<Item>)| {
        outcome::<Vec<Item>>(&stored, |list| {
            list.iter_mut().for_each(|item| item.n = 9);
            edit(list);
        })
    };
    let [a, b, c] = [1, 2, 3].map(|id| item(id, 9));
    assert_eq!(change_and(|list| list.reverse()), kept(json!([c, b, a])));
    assert_eq!(change_and(|list| list.retain(|item| item.id > 1)), dropped(json!([b, c])));
    assert_eq!(change_and(|list| list.insert(0, Item { id: 4, n: 1 })), kept(json!([{ "id": 4, "n": 1 }, a, b, c])));
    let exchanged = outcome::<Vec<Item>>(&stored, |list| list.iter_mut().for_each(|item| item.n = 4 - item.n));
    assert_eq!(exchanged, kept(json!([item(1, 3), item(2, 2), item(3, 1)])));
}

#[test]
fn a_field_that_holds_a_text_or_a_plain_enum_is_no_tag() {
    #[derive(Serialize, Deserialize)]
    enum Status {
        Open,
        Paid,
    }
    #[derive(Serialize, Deserialize)]
    struct Order {
        status: Status,
        text: Box<str>,
    }
    let stored = json!({ "status": "Open", "text": "a", "x": 1 });
    let paid = outcome(&stored, |it| *it = Order { status: Status::Paid, text: "b".into() });
    assert_eq!(paid, kept(json!({ "status": "Paid", "text": "b", "x": 1 })));
}

#[test]
fn a_skipped_struct_keeps_its_fields_unless_it_was_just_cleared_or_its_parent_flattens() {
    #[derive(Serialize, Deserialize)]
    struct State {
        n: u32,
        #[serde(default, skip_serializing_if = "is_default")]
        options: Count,
    }
    #[derive(Serialize, Deserialize)]
    struct Parent {
        #[serde(flatten)]
        state: State,
    }
    let state = |n: u32, option| json!({ "n": n, "options": count(option, "a") });
    assert_eq!(outcome::<State>(&state(0, 0), |it| it.n = 1), kept(state(1, 0)));
    assert_eq!(outcome::<State>(&state(0, 0), |it| it.options.n = 1), kept(state(0, 1)));
    assert_eq!(outcome::<State>(&state(0, 1), |it| it.options.n = 0), dropped(json!({ "n": 0 })));
    assert_eq!(outcome::<Parent>(&state(0, 0), |it| it.state.n = 1), dropped(json!({ "n": 1 })));
}

#[test]
fn elements_and_keys_that_differ_only_in_unknown_fields_stay_and_go_together() {
    let twins = json!([count(1, "a"), count(1, "b")]);
    let grown = outcome::<BTreeSet<Count>>(&twins, |set| set.extend([Count { n: 2 }]));
    assert_eq!(grown, kept(json!([twins[0], twins[1], { "n": 2 }])));
    assert_eq!(outcome(&twins, |set| *set = BTreeSet::from([Count { n: 2 }])), dropped(json!([{ "n": 2 }])));
    let heap = outcome::<(BinaryHeap<Count>, u32)>(&json!([twins, 0]), |it| it.1 = 1);
    assert_eq!(heap, kept(json!([twins, 1])));

    let map = BTreeMap::from([1, 2].map(|x| (BTreeMap::from([("n".to_owned(), 1), ("x".to_owned(), x)]), x)));
    let merged = changed::<(HashMap<Count, u32>, u32)>(&(&map, 0), |it| it.1 = 1).unwrap();
    assert_eq!(format::decode("it", &merged.value), Ok((map, 1)));
}

#[test]
fn a_name_may_be_known_in_one_element_of_a_set_and_unknown_in_another() {
    #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(tag = "t")]
    enum Right {
        Read {},
        Write { x: u32 },
    }
    let set = json!([{ "t": "Read", "x": 1 }, { "t": "Write", "x": 2 }]);
    assert_eq!(outcome::<(BTreeSet<Right>, u32)>(&json!([set, 0]), |it| it.1 = 1), kept(json!([set, 1])));
}

#[test]
fn an_empty_field_that_was_not_stored_is_not_written_beside_its_new_name() {
    #[derive(Serialize, Deserialize)]
    struct State {
        n: u32,
        name: Option<String>,
    }
    let stored = json!({ "n": 0, "title": "a" });
    assert_eq!(outcome::<State>(&stored, |it| it.n = 1), kept(json!({ "n": 1, "title": "a" })));
    let named = outcome::<State>(&stored, |it| it.name = Some("b".into()));
    assert_eq!(named, kept(json!({ "n": 0, "name": "b", "title": "a" })));
}
