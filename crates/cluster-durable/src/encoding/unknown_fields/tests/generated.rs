//! Differential tests with generated edits. The oracle is the newer program, which makes the same edits to types that
//! have the field, and so needs no merge.

use super::*;
use crate::encoding::unknown_fields::carrier::UnknownFields;

const SEEDS: u64 = 300;

/// A state has a list, a nested list, a map, a set, a map's keys and a variant.
const CONTAINERS: usize = 6;

/// The ids of stored items are below this, and each item's note is its id.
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

    fn state(&mut self) -> newer::State {
        let items: [_; CONTAINERS] = std::array::from_fn(|container| {
            let ids = (10 * container + 1..).take(self.below(5));
            Vec::from_iter(ids.map(|id| json!({ "id": id, "count": self.below(3), "note": id })))
        });
        newer::State::new(convert(&items))
    }

    fn edit(&mut self, id: usize) -> Edit {
        let to = self.below(CONTAINERS);
        let actions = [Action::Change, Action::Reorder, Action::Remove, Action::Insert { id }, Action::Move { to }];
        Edit { container: self.below(CONTAINERS), index: self.below(60), action: actions[self.below(actions.len())] }
    }
}

fn cases() -> impl Iterator<Item = (newer::State, Vec<Edit>)> {
    (0..SEEDS).map(|seed| {
        let mut random = Random(blake3::Hasher::new().update(&seed.to_be_bytes()).finalize_xof());
        let ids = (FIRST_NEW_ID..).take(1 + random.below(16));
        (random.state(), ids.map(|id| random.edit(id)).collect())
    })
}

fn oracle(stored: &newer::State, edits: &[Edit]) -> newer::State {
    let mut state = stored.clone();
    state.apply(edits);
    state
}

#[test]
fn a_struct_that_carries_its_unknown_fields_keeps_them_through_any_edits() {
    for (stored, edits) in cases() {
        let merged = changed::<carrying::State>(&stored, |state| state.apply(&edits)).unwrap();
        assert_eq!(format::decode("it", &merged.value), Ok(oracle(&stored, &edits)), "{edits:?} of {stored:?}");
        assert!(merged.dropped.is_empty());
    }
}
