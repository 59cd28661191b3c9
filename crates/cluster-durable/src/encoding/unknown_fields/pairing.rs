//! A tree diff with fixed rules: finds the *origin* of each struct in a handler's new state, which is the struct of the
//! old state whose unknown fields it gets.
//!
//! 1. What is unchanged at its path, or within its list or set, is its own origin.
//! 2. Among the rest, a value that has left one place for another has moved, unless rule 3 explains both ends.
//! 3. Otherwise the origin is the list's element with the same id, or else the struct at the same path, if that has
//!    the same type and variant. An *id* is a field that has no value twice in the old list, nor in the new one.
//!
//! Values are equal or they are not. Add no measure of similarity: two values cannot tell which struct is which, and
//! users rely on these rules as the documentation of `UnknownFields` states them.
//!
//! A node's `digest` hashes its types and contents, and its `label` names its Rust type and variant. Ids are in
//! pre-order, so a node's id is lower than those inside it. A *member* is `[key, value]` in a map and `[element]` in a
//! list or set, so `member[0]` identifies it in a *keyed* node, which is a map or a set. Structs are maps. A *heap* is
//! a `BinaryHeap`, which counts as a set.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::tree::{Kind, Node, NodeId};

/// The old node for each new list or map that has an origin.
pub(super) type Origins<'a> = BTreeMap<NodeId, &'a Node>;

pub(super) fn origins<'a>(old: &'a Node, new: &'a Node) -> Origins<'a> {
    let mut pairing = Pairing::default();
    pairing.pair(old, new);
    for (old, new) in pairing.moves(old, new) {
        pairing.pair(old, new);
    }
    pairing.origins
}

#[derive(Default)]
struct Pairing<'a> {
    origins: Origins<'a>,
    /// The opposite direction: the new node for each old one.
    successors: BTreeMap<NodeId, &'a Node>,
}

impl<'a> Pairing<'a> {
    /// Applies rules 1 and 3 to two nodes and to all that they contain.
    fn pair(&mut self, old: &'a Node, new: &'a Node) {
        // A list that was emptied or filled stays without a partner, so that rule 2 can move it as a whole.
        let has_empty_list = old.kind == Kind::List && (old.is_empty() || new.is_empty());
        if old.is_scalar() || old.kind != new.kind || has_empty_list {
            return;
        }
        if old.shape.label == new.shape.label {
            self.origins.insert(new.id, old);
            self.successors.insert(old.id, new);
        }
        if new.is_keyed() { self.pair_by_key(old, new) } else { self.pair_elements(&old.children, &new.children) }
    }

    fn pair_by_key(&mut self, old: &'a Node, new: &'a Node) {
        // Only a heap has several members with one key.
        let mut by_key = BTreeMap::<u64, Vec<&[Node]>>::new();
        old.members().for_each(|member| by_key.entry(member[0].digest).or_default().push(member));
        for member in new.members() {
            let origin = by_key.get_mut(&member[0].digest).and_then(Vec::pop).unwrap_or_default();
            origin.iter().zip(member).for_each(|(old, new)| self.pair(old, new));
        }
    }

    fn pair_elements(&mut self, old: &'a [Node], new: &'a [Node]) {
        let mut origins = unchanged_elements(old, new);
        let mut taken = BTreeSet::from_iter(origins.values().copied());
        for (to, from) in elements_with_same_id(old, new) {
            if !origins.contains_key(&to) && taken.insert(from) {
                origins.insert(to, from);
            }
        }
        for index in (0..old.len().min(new.len())).filter(|index| !taken.contains(index)) {
            origins.entry(index).or_insert(index);
        }
        origins.into_iter().for_each(|(to, from)| self.pair(&old[from], &new[to]));
    }

    /// Applies rule 2. An outer move comes after the moves inside it, so that it overrides them.
    fn moves(&self, old: &'a Node, new: &'a Node) -> Vec<(&'a Node, &'a Node)> {
        let mut departures = changed_nodes(old, &self.successors);
        let mut moves = Vec::new();
        for (digest, mut arrived) in changed_nodes(new, &self.origins) {
            let Some(mut departed) = departures.remove(&digest) else { continue };
            if departed.len() != arrived.len() {
                departed.retain(|old| !self.successors.contains_key(&old.node.id));
                arrived.retain(|new| !self.origins.contains_key(&new.node.id));
            }
            moves.extend(pair_equal_nodes(departed, arrived));
        }
        // Two accounts that exchange their balances look like two accounts that exchange their keys.
        moves.retain(|(old, new)| !(self.successors.contains_key(&old.id) && self.origins.contains_key(&new.id)));
        moves.sort_by_key(|(_, new)| Reverse(new.id));
        moves
    }
}

/// A node with the digest of its key, if the node is a map's value.
struct Located<'a> {
    key: Option<u64>,
    node: &'a Node,
}

/// Pairs equal nodes by their keys if they have kept those, since a `HashMap` has no order, and otherwise in order.
fn pair_equal_nodes<'a>(mut departed: Vec<Located<'a>>, mut arrived: Vec<Located<'a>>) -> Vec<(&'a Node, &'a Node)> {
    // Nothing tells which of the nodes were removed.
    if departed.len() > arrived.len() {
        return Vec::new();
    }
    let keys = |nodes: &[Located<'_>]| BTreeSet::from_iter(nodes.iter().map(|located| located.key));
    let have_same_keys = keys(&departed) == keys(&arrived);
    for nodes in [&mut departed, &mut arrived] {
        nodes.sort_by_key(|located| (located.key.filter(|_| have_same_keys), located.node.id));
    }
    departed.iter().zip(arrived).map(|(old, new)| (old.node, new.node)).collect()
}

/// The lists and maps that have no equal partner, by their digests.
fn changed_nodes<'a>(root: &'a Node, partners: &BTreeMap<NodeId, &Node>) -> BTreeMap<u64, Vec<Located<'a>>> {
    let mut changed = BTreeMap::<u64, Vec<_>>::new();
    let mut stack = vec![Located { key: None, node: root }];
    while let Some(located @ Located { node, .. }) = stack.pop() {
        if !node.is_scalar() && partners.get(&node.id).is_none_or(|partner| partner.digest != node.digest) {
            changed.entry(node.digest).or_default().push(located);
            stack.extend(node.members().map(|member| Located { key: None, node: &member[0] }));
            stack.extend(node.entries().iter().map(|[key, node]| Located { key: Some(key.digest), node }));
        }
    }
    changed
}

/// New indexes with their old ones. An element that has any id at its former index stays, and these elements come
/// first. Another element has moved if all its ids that the old list has lead to one index.
fn elements_with_same_id(old: &[Node], new: &[Node]) -> Vec<(usize, usize)> {
    let old_ids = ids(old);
    let mut candidates = BTreeMap::<usize, BTreeSet<usize>>::new();
    for (id, to) in ids(new) {
        candidates.entry(to).or_default().extend(old_ids.get(&id));
    }
    let stayed = candidates.iter().filter(|(to, from)| from.contains(to)).map(|(to, _)| (*to, *to));
    let unanimous = candidates.iter().filter(|(_, from)| from.len() == 1);
    stayed.chain(unanimous.filter_map(|(to, from)| Some((*to, *from.first()?)))).collect()
}

/// The elements' indexes by the digests of a name and a value, for each field that has no value twice in the list.
fn ids(items: &[Node]) -> BTreeMap<[u64; 2], usize> {
    let mut ids = BTreeMap::new();
    let mut repeated = BTreeSet::new();
    for (index, item) in items.iter().enumerate() {
        for [name, value] in item.entries() {
            if ids.insert([name.digest, value.digest], index).is_some() {
                repeated.insert(name.digest);
            }
        }
    }
    ids.retain(|[name, _], _| !repeated.contains(name));
    ids
}

/// The old index for the new index of each element that is still in its list. Equal elements keep their order if the
/// list has grown or shrunk around them, and otherwise their indexes, so that a change of one shifts no other.
fn unchanged_elements(old: &[Node], new: &[Node]) -> BTreeMap<usize, usize> {
    let mut old_indexes = indexes_by_digest(old);
    let mut origins = BTreeMap::new();
    for (digest, to) in indexes_by_digest(new) {
        let from = old_indexes.remove(&digest).unwrap_or_default();
        let are_all_kept = from.len() == to.len();
        let stayed = if are_all_kept && old.len() != new.len() { BTreeSet::new() } else { &from & &to };
        origins.extend(stayed.iter().map(|index| (*index, *index)));
        if are_all_kept || old.len() != new.len() {
            origins.extend((&to - &stayed).into_iter().zip(&from - &stayed));
        }
    }
    origins
}

fn indexes_by_digest(items: &[Node]) -> BTreeMap<u64, BTreeSet<usize>> {
    let mut indexes = BTreeMap::<u64, BTreeSet<usize>>::new();
    for (index, item) in items.iter().enumerate().filter(|(_, item)| !item.is_scalar()) {
        indexes.entry(item.digest).or_default().insert(index);
    }
    indexes
}
