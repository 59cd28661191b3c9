//! The last step of a three-way merge: writes a handler's new state with the unknown fields of the stored one.
//!
//! Three trees take part. The *stored* state has the unknown fields, the *old* one is what the handler was given, and
//! the *new* one is what it has left. `Origins` lead from a new struct to an old one, and the `Alignment` from there to
//! a stored one. Stored nodes are written only by `copy`, so that every field which is not written counts as dropped.
//!
//! A *member* is `[key, value]` in a map and `[element]` in a list or set, so `member[0]` identifies it in a *keyed*
//! node, which is a map or a set. Structs are maps. Equal nodes have equal `digest`s, `ids()` covers a node and all
//! inside it, and *empty* includes nil, false and zero. `Fields` has the unknown fields by the ids of their stored
//! keys. A struct *skips* what `skip_serializing_if` leaves out.

use std::collections::BTreeSet;

use bytes::Bytes;
use rmpv::Value;

use super::alignment::{Alignment, Field};
use super::pairing::Origins;
use super::probe::Fields;
use super::tree::{self, Node};

/// Returns the merged state, and the names of the dropped fields.
pub(super) fn merge(
    new: &Node,
    origins: &Origins<'_>,
    alignment: &Alignment<'_>,
    unknown: &Fields<'_>,
) -> (Bytes, BTreeSet<String>) {
    let mut merge = Merge { origins, alignment, unknown, unwritten: unknown.clone() };
    let value = merge.write(new, None);
    (tree::write(&value), reported(merge.unwritten.values()))
}

/// Leaves out the fields that have no value, and those that this program itself writes but never reads.
pub(super) fn reported<'a>(dropped: impl Iterator<Item = &'a Field<'a>>) -> BTreeSet<String> {
    let is_loss = |field: &&Field<'_>| !field.value.is_empty() && !field.parent.skipped.contains(&field.name);
    dropped.filter(is_loss).map(|field| field.name.to_owned()).collect()
}

struct Merge<'a> {
    origins: &'a Origins<'a>,
    alignment: &'a Alignment<'a>,
    unknown: &'a Fields<'a>,
    unwritten: Fields<'a>,
}

/// Where a new struct comes from.
#[derive(Clone, Copy)]
struct Source<'a> {
    stored: &'a Node,
    /// The old state has no node for what `skip_serializing_if` has left out of it.
    old: Option<&'a Node>,
}

impl<'a> Source<'a> {
    /// The stored value of a field that `skip_serializing_if` has left out of the old state.
    fn skipped(self, key: &Node) -> Option<&'a Node> {
        if self.old.is_none_or(|old| old.skips(key)) { self.stored.get(key) } else { None }
    }

    /// Whether the member is an empty default that only decoding has filled in.
    fn is_filled_in(self, member: &[Node]) -> bool {
        let [key, value] = member else { return false };
        let is_unchanged = || self.old.and_then(|old| old.get(key)).is_some_and(|old| old.digest == value.digest);
        value.is_empty() && self.stored.get(key).is_none() && is_unchanged()
    }
}

impl<'a> Merge<'a> {
    /// `skipped` is the stored node at the same path, if the old state has left it out.
    fn write(&mut self, new: &Node, skipped: Option<&'a Node>) -> Value {
        let source = self.source(new, skipped);
        let restored = source.map(|source| self.restore_entries(source, new)).unwrap_or_default();
        let mut children = Vec::new();
        for member in new.members() {
            // The later release may read this name as an alias of a restored field, and would refuse to find both.
            if !restored.is_empty() && source.is_some_and(|source| source.is_filled_in(member)) {
                continue;
            }
            if new.is_keyed() {
                children.extend(self.restore_shadowed(member));
            }
            children.push(self.write(&member[0], None));
            if let [key, value] = member {
                children.push(self.write(value, source.and_then(|source| source.skipped(key))));
            }
        }
        children.extend(restored);
        new.with_children(children)
    }

    fn source(&self, new: &Node, skipped: Option<&'a Node>) -> Option<Source<'a>> {
        let old = self.origins.get(&new.id).copied();
        let stored = match old {
            Some(old) => self.alignment.stored.get(&old.id).copied(),
            // A skipped node has no shape, so nothing shows that it was the same variant.
            None => skipped.filter(|stored| stored.kind == new.kind && new.shape.label.variant.is_none()),
        };
        Some(Source { stored: stored?, old })
    }

    /// The keys and values of a struct's unknown fields, and of the fields that it still skips and that contain some.
    fn restore_entries(&mut self, source: Source<'a>, new: &Node) -> Vec<Value> {
        let mut restored = Vec::new();
        for [key, value] in source.stored.entries() {
            let is_unknown = self.unknown.contains_key(&key.id) && new.get(key).is_none();
            let is_still_skipped = new.skips(key) && source.old.is_some_and(|old| old.skips(key));
            if is_unknown || (is_still_skipped && self.unknown.range(value.ids()).next().is_some()) {
                restored.extend([self.copy(key), self.copy(value)]);
            }
        }
        restored
    }

    /// The stored members whose keys this program cannot tell from the key of `member`.
    fn restore_shadowed(&mut self, member: &[Node]) -> Vec<Value> {
        let shadowed = self.origins.get(&member[0].id).and_then(|old| self.alignment.shadowed.get(&old.id));
        // The lengths differ if the key has moved between a set and a map.
        let fitting = shadowed.into_iter().flatten().filter(|stored| stored.len() == member.len());
        fitting.copied().flatten().map(|node| self.copy(node)).collect()
    }

    fn copy(&mut self, stored: &Node) -> Value {
        self.unwritten.remove(&stored.id);
        stored.with_children(stored.children.iter().map(|child| self.copy(child)).collect())
    }
}
