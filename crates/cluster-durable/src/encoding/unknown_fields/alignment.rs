//! Lays a stored value over the *known* value, which is what this program writes after decoding it, and lists the
//! fields that have vanished. No handler has run between the two, so each known part comes from a stored one.
//!
//! Lists correspond by index, and maps and sets by a hash join on their keys. A key or a set's element may itself have
//! lost fields, so such a key is compared only at the paths that both sides have.
//!
//! A `Node` is a part of a parsed value, and its `digest` hashes its types and contents. A *member* is `[key, value]`
//! in a map and `[element]` in a list or set, so `member[0]` identifies it in a *keyed* node, which is a map or a set.
//! Structs are maps. Only known nodes have a `Shape`, which tells their Rust type. `probe` then decides which vanished
//! fields are unknown.

use std::collections::{BTreeMap, BTreeSet};

use super::shape::Shape;
use super::tree::{Kind, Node, NodeId, hash};

/// A name that one variant knows may be unknown in another. Such keys are joined in a later round, once the keys that
/// know the name are out of the way. The limit keeps the work linear.
const JOIN_ROUNDS_MAX: usize = 4;

#[derive(Default)]
pub(super) struct Alignment<'a> {
    /// The stored list or map for each known one.
    pub(super) stored: BTreeMap<NodeId, &'a Node>,
    /// Whether keys that differ only in unknown fields have become one key, so that a member is lost.
    pub(super) has_shadowed_member: bool,
    pub(super) vanished: Vec<Field<'a>>,
}

/// A named entry of the stored value.
#[derive(Clone, Copy)]
pub(super) struct Field<'a> {
    pub(super) key: NodeId,
    pub(super) name: &'a str,
    pub(super) value: &'a Node,
    /// The shape of the field's struct, which is blank if that has vanished too.
    pub(super) parent: &'a Shape,
}

/// The outermost fields inside a stored node.
pub(super) fn fields_in(node: &Node) -> Vec<Field<'_>> {
    node.members().flat_map(|member| fields_of_member(member, &node.shape)).collect()
}

fn fields_of_member<'a>(member: &'a [Node], parent: &'a Shape) -> Vec<Field<'a>> {
    match (member, member[0].as_str()) {
        ([key, value], Some(name)) => vec![Field { key: key.id, name, value, parent }],
        _ => member.iter().flat_map(fields_in).collect(),
    }
}

impl<'a> Alignment<'a> {
    pub(super) fn new(stored: &'a Node, known: &'a Node) -> Self {
        let mut alignment = Self::default();
        alignment.align(stored, known);
        alignment
    }

    /// The name of the first field inside a known node that its stored counterpart lacks.
    pub(super) fn first_filled_in(&self, known: &'a Node) -> Option<&'a str> {
        let stored = self.stored.get(&known.id)?;
        let names = BTreeSet::from_iter(stored.entries().iter().filter_map(|[key, _]| key.as_str()));
        let own = known.entries().iter().filter_map(|[key, _]| key.as_str()).find(|name| !names.contains(name));
        own.or_else(|| known.children.iter().find_map(|child| self.first_filled_in(child)))
    }

    fn align(&mut self, stored: &'a Node, known: &'a Node) {
        if known.is_scalar() || stored.kind != known.kind {
            return;
        }
        self.stored.insert(known.id, stored);
        if !known.is_keyed() {
            return self.align_in_order(&stored.children, &known.children);
        }
        let mut join = Join::new(stored, known);
        self.vanished.extend(join.unmatched.iter().flat_map(|member| fields_of_member(member, &known.shape)));
        // A heap can hold equal elements, so each known member takes one match before the rest count as shadowed.
        let visible = Vec::from_iter(known.members().map(|member| join.matches.get_mut(&member[0].digest)?.pop()));
        for (member, visible) in known.members().zip(visible) {
            let key = &member[0];
            for shadowed in join.matches.remove(&key.digest).unwrap_or_default() {
                self.align(&shadowed[0], key);
                self.has_shadowed_member = true;
            }
            self.align_in_order(visible.unwrap_or_default(), member);
        }
    }

    fn align_in_order(&mut self, stored: &'a [Node], known: &'a [Node]) {
        stored.iter().zip(known).for_each(|(stored, known)| self.align(stored, known));
    }
}

/// The stored members of one map or set.
struct Join<'a> {
    /// The members by the digest of the known key that they have become.
    matches: BTreeMap<u64, Vec<&'a [Node]>>,
    unmatched: Vec<&'a [Node]>,
}

impl<'a> Join<'a> {
    fn new(stored: &'a Node, known: &Node) -> Self {
        let mut join = Self { matches: BTreeMap::new(), unmatched: Vec::new() };
        let mut keys = BTreeMap::from_iter(known.members().map(|member| (member[0].digest, &member[0])));
        for member in stored.members() {
            let key = &member[0];
            join.add(member, (key.is_scalar() && keys.contains_key(&key.digest)).then_some(key.digest));
        }
        for _ in 0..JOIN_ROUNDS_MAX {
            keys.retain(|digest, key| !key.is_scalar() && !join.matches.contains_key(digest));
            if keys.is_empty() {
                break;
            }
            join.match_at_common_paths(&keys);
        }
        join
    }

    fn add(&mut self, member: &'a [Node], key: Option<u64>) {
        match key {
            Some(digest) => self.matches.entry(digest).or_default().push(member),
            None => self.unmatched.push(member),
        }
    }

    fn match_at_common_paths(&mut self, keys: &BTreeMap<u64, &Node>) {
        // The known keys go first, because only their shapes tell which paths hold sets.
        let mut sets = BTreeSet::new();
        let known = Vec::from_iter(keys.values().map(|key| parts(key, 0, &mut sets)));
        let stored = Vec::from_iter(self.unmatched.iter().map(|member| parts(&member[0], 0, &mut sets)));
        let paths = |keys: &[Vec<Part>]| BTreeSet::from_iter(keys.iter().flatten().map(|part| part.path));
        let common = &paths(&known) & &paths(&stored);
        let project = |key: Vec<Part>| BTreeSet::from_iter(key.into_iter().filter(|part| common.contains(&part.path)));
        let mut index = BTreeMap::<_, Vec<u64>>::new();
        for (digest, key) in keys.keys().zip(known) {
            index.entry(project(key)).or_default().push(*digest);
        }
        for (member, key) in std::mem::take(&mut self.unmatched).into_iter().zip(stored) {
            let only_match = index.get(&project(key)).filter(|digests| digests.len() == 1);
            self.add(member, only_match.map(|digests| digests[0]));
        }
    }
}

/// One node inside a key, by the hashes of the way to it and of its value.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Part {
    path: u64,
    scalar: Option<u64>,
}

/// Flattens a key. `sets` collects the paths of sets, whose elements share one path since they have no index.
fn parts(node: &Node, path: u64, sets: &mut BTreeSet<u64>) -> Vec<Part> {
    if node.shape.is_set {
        sets.insert(path);
    }
    let mut all = vec![Part { path, scalar: node.is_scalar().then_some(node.digest) }];
    for (index, member) in (0..).zip(node.members()) {
        let step = match node.kind {
            Kind::Map if member[0].is_scalar() => member[0].digest,
            Kind::List if !sets.contains(&path) => index,
            _ => 0,
        };
        all.extend(member.iter().flat_map(|child| parts(child, hash((path, step)), sets)));
    }
    all
}
