//! Writes a handler's new state with the empty unknown fields of the stored one, each at the path that it had.
//!
//! Three trees take part. The *stored* state has the unknown fields, the *old* one is what the handler was given, and
//! the *new* one is what it has left. A *path* consists of the names, keys and indexes that lead to a struct, and of the
//! types and variants on the way. It leads from a new struct to an old one, and the `Alignment` from there to a stored
//! one. Nothing tells a struct that has moved from one that was removed, so no field follows its struct elsewhere.
//!
//! A *member* is `[key, value]` in a map and `[element]` in a list or set, so `member[0]` identifies it in a *keyed*
//! node, which is a map or a set. Structs are maps. Equal nodes have equal `digest`s, and *empty* includes nil, false and
//! zero. `Fields` has the unknown fields by the ids of their stored keys.

use std::collections::BTreeMap;

use bytes::Bytes;
use rmpv::Value;

use super::alignment::Alignment;
use super::probe::Fields;
use super::tree::{self, Node};

/// Fails with the name of a field whose path the new state does not have.
pub(super) fn merge<'a>(
    new: &Node,
    old: &Node,
    alignment: &Alignment<'a>,
    unknown: Fields<'a>,
) -> Result<Bytes, &'a str> {
    let mut merge = Merge { alignment, unwritten: unknown };
    let value = merge.write(new, Some(old));
    merge.unwritten.values().next().map_or_else(|| Ok(tree::write(&value)), |field| Err(field.name))
}

struct Merge<'a, 'b> {
    alignment: &'b Alignment<'a>,
    unwritten: Fields<'a>,
}

impl Merge<'_, '_> {
    /// `old` is the node at the same names, keys and indexes.
    fn write(&mut self, new: &Node, old: Option<&Node>) -> Value {
        let old = old.filter(|old| old.kind == new.kind && old.shape.label == new.shape.label);
        let Some((old, stored)) = old.and_then(|old| Some((old, *self.alignment.stored.get(&old.id)?))) else {
            return new.to_value();
        };
        let is_restored = |[key, _]: &&[Node; 2]| {
            self.unwritten.contains_key(&key.id) && new.get(key).is_none() && self.unwritten.remove(&key.id).is_some()
        };
        let restored = Vec::from_iter(stored.entries().iter().filter(is_restored).flatten().map(Node::to_value));
        let step = |index: u64, member: &[Node]| if new.is_keyed() { member[0].digest } else { index };
        let old_members = BTreeMap::from_iter((0..).zip(old.members()).map(|(index, it)| (step(index, it), it)));
        let mut children = Vec::new();
        for (index, member) in (0..).zip(new.members()) {
            let before = old_members.get(&step(index, member)).copied().unwrap_or_default();
            // The later release may read this name as an alias of a restored field, and would refuse to find both.
            if restored.is_empty() || !is_filled_in(member, before, stored) {
                children.extend(member.iter().enumerate().map(|(part, node)| self.write(node, before.get(part))));
            }
        }
        children.extend(restored);
        new.with_children(children)
    }
}

/// Whether the member is an empty default that only decoding has filled in.
fn is_filled_in(member: &[Node], before: &[Node], stored: &Node) -> bool {
    let ([key, value], [_, old]) = (member, before) else { return false };
    value.is_empty() && value.digest == old.digest && stored.get(key).is_none()
}
