//! An empty unknown field stays at its path, or the change waits. The field `x` is the unknown one.

use super::*;

fn waits() -> Result<Json, String> {
    Err("x".into())
}

fn count(n: u32) -> Json {
    json!({ "n": n, "x": false })
}

#[test]
fn a_field_stays_at_its_index_and_at_its_key() {
    let list = json!([{ "n": 1 }, count(2), { "n": 3, "x": "" }]);
    let changed = outcome::<Vec<Count>>(&list, |list| {
        list[1].n = 9;
        list.push(Count { n: 4 });
    });
    assert_eq!(changed, Ok(json!([list[0], count(9), list[2], { "n": 4 }])));

    let mut map = Json::from_iter(('a'..='z').map(|key| (key, json!({ "n": 0 }))));
    map["k"] = count(0);
    let changed = outcome::<HashMap<String, Count>>(&map, |map| {
        map.remove("a");
        map.get_mut("k").unwrap().n = 1;
    });
    map.as_object_mut().unwrap().remove("a");
    map["k"] = count(1);
    assert_eq!(changed, Ok(map));
}

#[test]
fn a_field_stays_with_an_unchanged_element_of_a_set_and_with_an_unchanged_key() {
    let grown = outcome::<BTreeSet<Count>>(&json!([count(2), { "n": 3 }]), |set| set.extend([Count { n: 1 }]));
    assert_eq!(grown, Ok(json!([{ "n": 1 }, count(2), { "n": 3 }])));

    let map = |value: u32| BTreeMap::from([(BTreeMap::from([("n".to_owned(), 1), ("x".to_owned(), 0)]), value)]);
    let raised = changed::<HashMap<Count, u32>>(&map(1), |map| map.values_mut().for_each(|value| *value = 2));
    assert_eq!(format::decode("it", &raised.unwrap()), Ok(map(2)));
}

#[test]
fn a_change_waits_if_it_removes_or_moves_the_struct() {
    type Lists = (Vec<Count>, Vec<Count>);
    let lists = json!([[count(1)], []]);
    assert_eq!(outcome::<Lists>(&lists, |(open, _)| open.clear()), waits());
    assert_eq!(outcome::<Lists>(&lists, |(open, done)| done.append(open)), waits());
    assert_eq!(outcome::<Option<Count>>(&count(1), |it| *it = None), waits());
    let renamed =
        outcome(&json!({ "ann": count(0) }), |map| *map = BTreeMap::from([("bob".to_owned(), Count { n: 0 })]));
    assert_eq!(renamed, waits());
    assert_eq!(outcome(&json!([count(1)]), |set| *set = BTreeSet::from([Count { n: 2 }])), waits());
}

#[test]
fn a_change_waits_if_the_program_does_not_write_the_struct_back() {
    #[derive(Serialize, Deserialize)]
    struct State {
        n: u32,
        #[serde(default, skip_serializing_if = "is_default")]
        options: Count,
    }
    assert_eq!(outcome::<State>(&json!({ "n": 0, "options": count(0) }), |it| it.n = 1), waits());
    for twins in [json!([count(1), { "n": 1 }]), json!([{ "n": 1 }, count(1)])] {
        assert_eq!(outcome::<(BTreeSet<Count>, u32)>(&json!([twins, 0]), |it| it.1 = 1), waits());
    }
}

#[test]
fn a_name_may_be_known_in_one_element_of_a_set_and_unknown_in_another() {
    #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(tag = "t")]
    enum Right {
        Read {},
        Write { x: u32 },
    }
    let set = json!([{ "t": "Read", "x": 0 }, { "t": "Write", "x": 2 }]);
    assert_eq!(outcome::<(BTreeSet<Right>, u32)>(&json!([set, 0]), |it| it.1 = 1), Ok(json!([set, 1])));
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
                ("A", || Phase::A { n: 2 }, Ok(layout("A", count(2)))),
                ("A", || Phase::B { n: 1 }, waits()),
                ("FlatA", || Phase::FlatA { count: Count { n: 2 } }, Ok(layout("FlatA", count(2)))),
                ("FlatA", || Phase::FlatB { count: Count { n: 1 } }, waits()),
            ];
            for (from, to, expected) in changes {
                let stored = layout(from, count(1));
                assert_eq!(outcome(&stored, |it| *it = to()), expected);
                assert_eq!(outcome::<Parent>(&stored, |it| it.phase = to()), expected, "flattened");
            }
        }};
    }
    check! { |name, fields| json!({ name: fields }) }
    check! { #[serde(tag = "t", content = "c")] |name, fields| json!({ "t": name, "c": fields }) }
}

#[test]
fn a_field_beside_a_tag_stays_only_with_its_variant_or_its_struct() {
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
    let state = |tag: &str, n: u32| json!({ "t": tag, "n": n, "x": false });
    let changes: [(_, fn() -> _, _); 4] = [
        ("Open", || Phase::Paid(Count { n: 1 }), Ok(state("Paid", 1))),
        ("Asked", || Phase::Asked { n: 2 }, Ok(state("Asked", 2))),
        ("Asked", || Phase::Approved { n: 1 }, waits()),
        ("Asked", || Phase::Paid(Count { n: 1 }), waits()),
    ];
    for (from, to, expected) in changes {
        assert_eq!(outcome(&state(from, 1), |it| *it = to()), expected);
        assert_eq!(outcome(&state(from, 1), |it| *it = Wrapper(Some(to().into()))), expected, "wrapped");
    }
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
    let stored = json!({ "status": "Open", "text": "a", "x": 0 });
    let paid = outcome(&stored, |it| *it = Order { status: Status::Paid, text: "b".into() });
    assert_eq!(paid, Ok(json!({ "status": "Paid", "text": "b", "x": 0 })));
}

#[test]
fn an_empty_field_that_was_not_stored_is_not_written_beside_its_new_name() {
    #[derive(Serialize, Deserialize)]
    struct State {
        n: u32,
        name: Option<String>,
    }
    let stored = json!({ "n": 0, "title": null });
    assert_eq!(outcome::<State>(&stored, |it| it.n = 1), Ok(json!({ "n": 1, "title": null })));
    let named = outcome::<State>(&stored, |it| it.name = Some("b".into()));
    assert_eq!(named, Ok(json!({ "n": 0, "name": "b", "title": null })));
}
