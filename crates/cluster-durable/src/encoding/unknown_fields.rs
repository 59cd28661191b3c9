//! Forward compatibility: finds the fields that a later release has written and this program ignores, so that a request
//! or a state that uses one can wait, and a changed state can keep the empty ones.
//!
//! A field is *unknown* if it vanishes when its value is decoded and encoded again (`alignment`), and the type accepts
//! anything in its place (`probe`). It is *used* unless it is nil, false, zero or empty. An unused one must be kept all
//! the same, because the later release may need it or have another default (`merge`). A struct with `UnknownFields` needs
//! none of this (`carrier`).
//!
//! A value that this program would write in the same way must cost only one comparison of bytes.
//!
//! A `Node` is a parsed value (`tree`), and `ids()` covers it and all nodes inside it. `Fields` has the unknown fields
//! by the ids of their keys. A `RoundTrip` decodes bytes as the user's type and encodes them again as a `Shaped`, which
//! also tells the Rust types of the lists and maps (`shape`).

mod alignment;
pub(crate) mod carrier;
mod merge;
mod probe;
pub(crate) mod shape;
pub(crate) mod tree;

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::format::{self, is_permutation};
use alignment::Alignment;
use probe::Fields;
use shape::{RoundTrip, Shaped};
use tree::{Kind, Node};

/// A value as some release has written it, beside what this program makes of it.
#[derive(Clone, Copy)]
pub(crate) struct Reading<'a> {
    pub(crate) stored: &'a [u8],
    /// The value after this program has decoded and encoded it.
    pub(crate) rewritten: &'a [u8],
    pub(crate) round_trip: RoundTrip,
}

/// An entry of a map or a struct in a request or a message.
#[derive(Clone, Copy)]
pub(crate) struct Entry {
    /// The entries of all maps are numbered from 0, in the order of their bytes. Unlike a name, such a number means one
    /// field to every program, and `docs/dev/wire.md` defines it.
    pub(crate) number: u32,
    /// Whether the round trip changes the entry's key, or removes an entry around it. A message that 0.6.0 has stored
    /// can have fields there that its sender never read.
    pub(crate) is_hidden: bool,
}

/// The names of the unknown fields that are neither nil, false, zero nor empty, by the numbers of their entries. An
/// entry that `matters` rejects is skipped with all that it contains.
pub(crate) fn used_fields<T: Serialize + DeserializeOwned>(
    stored: &[u8],
    decoded: &T,
    matters: &dyn Fn(Entry) -> bool,
) -> BTreeMap<u32, String> {
    let Ok(rewritten) = &format::encode("", decoded, usize::MAX) else { return BTreeMap::new() };
    Reading { stored, rewritten, round_trip: shape::round_trip::<T> }.used_fields(matters)
}

impl Reading<'_> {
    /// The stored value and the rewritten one as trees, or `None` if no field can have vanished.
    ///
    /// The program has just decoded these bytes and encoded the result, so parsing them and repeating that round trip
    /// fail only for a type whose serde code is not deterministic. Such a type gets `None` too, and keeps no fields.
    fn trees(self) -> Option<(Node, Node)> {
        if is_permutation(self.stored, self.rewritten) {
            return None;
        }
        Some((Node::without_shapes(self.stored)?, Node::new((self.round_trip)(self.stored)?)?))
    }

    fn used_fields(self, matters: &dyn Fn(Entry) -> bool) -> BTreeMap<u32, String> {
        let Some((stored, known)) = self.trees() else { return BTreeMap::new() };
        let unknown = probe::unknown_fields(&stored, &Alignment::new(&stored, &known), self.round_trip);
        let mut numbering = Numbering { unknown, next: 0, used: BTreeMap::new() };
        numbering.visit(&stored, Node::without_shapes(self.rewritten).as_ref(), matters);
        numbering.used
    }

    /// The unknown fields of a state, without those that this program itself writes but never reads.
    fn foreign_fields<'a>(self, stored: &'a Node, alignment: &Alignment<'a>) -> Fields<'a> {
        let mut fields = probe::unknown_fields(stored, alignment, self.round_trip);
        fields.retain(|_, field| !field.parent.skipped.contains(&field.name));
        fields
    }

    /// The name of the first unknown field that a state uses. No handler may run on such a state.
    pub(crate) fn used_field_of_state(self) -> Option<String> {
        let (stored, known) = self.trees()?;
        let fields = self.foreign_fields(&stored, &Alignment::new(&stored, &known));
        fields.values().find(|field| !field.value.is_empty()).map(|field| field.name.to_owned())
    }

    /// The names of an unknown field that a state uses, and of a field that the state lacks and this program has filled in.
    /// With both, the program would show a default while it ignores what may be the value.
    pub(crate) fn replaced_field_of_state(self) -> Option<(String, String)> {
        let (stored, known) = self.trees()?;
        let alignment = Alignment::new(&stored, &known);
        let filled_in = alignment.first_filled_in(&known)?;
        let fields = self.foreign_fields(&stored, &alignment);
        let used = fields.values().find(|field| !field.value.is_empty())?;
        Some((used.name.to_owned(), filled_in.to_owned()))
    }

    /// Adds a state's unknown fields, of which none is used, to `after`, which a handler has made of the state, and which
    /// `shaped` encodes anew. Fails with the name of a field that cannot stay at its path, or that would change what this
    /// program reads, as in another variant of an untagged enum. The caller then refuses the change.
    pub(crate) fn keep_fields(self, after: Bytes, shaped: &dyn Fn() -> Option<Shaped>) -> Result<Bytes, String> {
        let Some((stored, before)) = self.trees() else { return Ok(after) };
        let alignment = Alignment::new(&stored, &before);
        let unknown = self.foreign_fields(&stored, &alignment);
        let Some(first) = unknown.values().next().map(|field| field.name) else { return Ok(after) };
        let new = shaped().and_then(Node::new).filter(|_| !alignment.has_shadowed_member).ok_or(first)?;
        let merged = merge::merge(&new, &before, &alignment, unknown)?;
        match [&merged, &after].map(|value| (self.round_trip)(value)) {
            [Some(with), Some(without)] if is_permutation(&with.bytes, &without.bytes) => Ok(merged),
            _ => Err(first.to_owned()),
        }
    }
}

/// Counts the entries of maps in the order of their bytes, and collects those that use an unknown field.
struct Numbering<'a> {
    unknown: Fields<'a>,
    next: u32,
    used: BTreeMap<u32, String>,
}

impl Numbering<'_> {
    /// `rewritten` is what the round trip has left at the same indexes and keys.
    fn visit(&mut self, node: &Node, rewritten: Option<&Node>, matters: &dyn Fn(Entry) -> bool) {
        let rewritten = rewritten.filter(|rewritten| rewritten.kind == node.kind);
        if node.kind == Kind::List {
            let mut kept = rewritten.into_iter().flat_map(|list| &list.children);
            node.children.iter().for_each(|item| self.visit(item, kept.next(), matters));
        }
        let entries = rewritten.into_iter().flat_map(Node::entries);
        let kept_by_key = BTreeMap::from_iter(entries.map(|[key, value]| (key.digest, value)));
        for [key, value] in node.entries() {
            let number = self.next;
            self.next += 1;
            let kept = kept_by_key.get(&key.digest).copied();
            let is_hidden = rewritten.is_none() || (kept.is_none() && !key.is_scalar());
            if matters(Entry { number, is_hidden }) {
                // A field inside a key has no number of its own, so it takes the number of the key's entry.
                let used = self.unknown.range(key.ids()).find(|(_, field)| !field.value.is_empty());
                self.used.extend(used.map(|(_, field)| (number, field.name.to_owned())));
                self.visit(value, kept, matters);
            } else {
                self.visit(value, None, &|_| false);
            }
        }
    }
}

#[cfg(test)]
mod tests;
