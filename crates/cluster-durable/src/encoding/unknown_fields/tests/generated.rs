//! Differential tests with generated edits. The oracle is the newer program, which makes the same edits to types that
//! have the field, and so needs no merge.

use super::*;
use crate::encoding::unknown_fields::carrier::UnknownFields;

const SEEDS: u64 = 300;

/// A state has a list, a nested list, a map, a set, a map's keys and a variant.
const CONTAINERS: usize = 6;

/// The ids of stored items are below this, and an item's note is its id.
const FIRST_NEW_ID: usize = 100;

#[derive(Debug, Clone, Copy)]
enum Action {
    Change,
    Reorder,
    Remove,
    Insert { id: usize },
    Move { to: usize },
}

#[derive(Debug, Clone, Copy)]
struct Edit {
    container: usize,
    /// Chooses an element, modulo the container's length.
    index: usize,
    action: Action,
}

macro_rules! release {
    ($name:ident { $($(#[$attribute:meta])? $field:ident: $kind:ty)? }) => {
        mod $name {
            use super::*;

            #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
            pub(super) struct Item {
                pub(super) id: usize,
                count: usize,
                $($(#[$attribute])? pub(super) $field: $kind,)?
            }

            #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
            pub(super) struct State {
                list: Vec<Item>,
                nested: (bool, Option<Vec<Item>>),
                variant: Result<Vec<Item>, ()>,
                map: HashMap<usize, Item>,
                set: HashSet<Item>,
                keys: HashMap<Item, ()>,
            }

            pub(super) type Items = [Vec<Item>; CONTAINERS];

            impl State {
                pub(super) fn new([list, nested, variant, map, set, keys]: Items) -> Self {
                    Self {
                        list,
                        nested: (true, Some(nested).filter(|items| !items.is_empty())),
                        variant: if variant.is_empty() { Err(()) } else { Ok(variant) },
                        map: map.into_iter().map(|item| (item.id, item)).collect(),
                        set: set.into_iter().collect(),
                        keys: keys.into_iter().map(|item| (item, ())).collect(),
                    }
                }

                pub(super) fn items(&self) -> Items {
                    let Self { list, nested, variant, map, set, keys } = self.clone();
                    let sorted = |items: BTreeSet<Item>| Vec::from_iter(items);
                    [
                        list,
                        nested.1.unwrap_or_default(),
                        variant.unwrap_or_default(),
                        sorted(map.into_values().collect()),
                        sorted(set.into_iter().collect()),
                        sorted(keys.into_keys().collect()),
                    ]
                }

                pub(super) fn apply(&mut self, edits: &[Edit]) {
                    let mut all = self.items();
                    for &Edit { container, index, action } in edits {
                        let items = &mut all[container];
                        let index = index % items.len().max(1);
                        match action {
                            Action::Insert { id } => {
                                items.insert(index, Item { id, count: 0, $($field: Default::default())? });
                            }
                            _ if items.is_empty() => {}
                            Action::Change => items[index].count += 1,
                            Action::Reorder => items[index..].reverse(),
                            Action::Remove => drop(items.remove(index)),
                            Action::Move { to } => {
                                let item = items.remove(index);
                                all[to].insert(index.min(all[to].len()), item);
                            }
                        }
                    }
                    *self = Self::new(all);
                }
            }
        }
    };
}

release! { older {} }
release! { carrying { #[serde(flatten)] unknown: UnknownFields } }
release! { newer { note: Option<usize> } }

struct Random(blake3::OutputReader);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        let mut byte = [0];
        self.0.fill(&mut byte);
        usize::from(byte[0]) % bound
    }

    fn state(&mut self, has_note: fn(usize) -> bool) -> newer::State {
        let items: [_; CONTAINERS] = std::array::from_fn(|container| {
            let ids = (10 * container + 1..).take(self.below(5));
            Vec::from_iter(
                ids.map(|id| json!({ "id": id, "count": self.below(3), "note": has_note(id).then_some(id) })),
            )
        });
        newer::State::new(convert(&items))
    }

    fn edit(&mut self, id: usize) -> Edit {
        let to = self.below(CONTAINERS);
        let actions = [Action::Change, Action::Reorder, Action::Remove, Action::Insert { id }, Action::Move { to }];
        Edit { container: self.below(CONTAINERS), index: self.below(60), action: actions[self.below(actions.len())] }
    }
}

fn cases(has_note: fn(usize) -> bool) -> impl Iterator<Item = (newer::State, Vec<Edit>)> {
    (0..SEEDS).map(move |seed| {
        let mut random = Random(blake3::Hasher::new().update(&seed.to_be_bytes()).finalize_xof());
        let ids = (FIRST_NEW_ID..).take(1 + random.below(16));
        (random.state(has_note), ids.map(|id| random.edit(id)).collect())
    })
}

fn oracle(stored: &newer::State, edits: &[Edit]) -> newer::State {
    let mut state = stored.clone();
    state.apply(edits);
    state
}

#[test]
fn an_older_program_makes_the_edits_of_a_newer_one_or_waits() {
    let mut seen = BTreeSet::new();
    // Only the fourth item of the first list has a note.
    for (stored, edits) in cases(|id| id == 4) {
        let has_note = stored.items().iter().flatten().any(|item| item.note.is_some());
        let only_changes = edits.iter().all(|edit| matches!(edit.action, Action::Change) && edit.container < 4);
        let outcome = changed::<older::State>(&stored, |state| state.apply(&edits));
        seen.insert((has_note, outcome.is_ok()));
        match outcome {
            Ok(value) => assert_eq!(format::decode("it", &value), Ok(oracle(&stored, &edits)), "{edits:?}"),
            Err(name) => assert!(name == "note" && (has_note || !only_changes), "{edits:?} of {stored:?}"),
        }
    }
    assert_eq!(Vec::from_iter(seen), [(false, false), (false, true), (true, false)]);
}

#[test]
fn a_struct_that_carries_its_unknown_fields_keeps_them_through_any_edits() {
    for (stored, edits) in cases(|_| true) {
        let value = changed::<carrying::State>(&stored, |state| state.apply(&edits)).unwrap();
        assert_eq!(format::decode("it", &value), Ok(oracle(&stored, &edits)), "{edits:?} of {stored:?}");
    }
}
