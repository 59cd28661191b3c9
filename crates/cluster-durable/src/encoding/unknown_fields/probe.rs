//! Tells which of the fields that vanish in a round trip are unknown, by group testing with the user's decoder.
//!
//! A known field vanishes too if it is an alias, or is read but not written. So a *probe* replaces the values of some
//! fields by one that no type can use. If the value still decodes, the program ignores all of them. Otherwise each half
//! is probed. A field that the program reads must never count as unknown, or it would come back after its removal.
//!
//! A *round trip* decodes bytes as the user's type and encodes them again, and gives `None` if either fails. A field's
//! `parent.label` names the Rust type and variant of its struct.

use std::collections::{BTreeMap, BTreeSet};

use rmpv::Value;

use super::alignment::{Alignment, Field, fields_in};
use super::shape::RoundTrip;
use super::tree::{self, Node, NodeId};

/// The type and the content of the MessagePack extension that a probe puts in.
const POISON_TYPE: i8 = 0x75;
const POISON: &[u8] = b"\xc1cluster-durable probe\xc1";

/// Each probe decodes the whole value. This many tell 64 names apart at worst, and further ones count as known.
const PROBES_MAX: usize = 128;

/// Fields by the ids of their keys in the stored value.
pub(super) type Fields<'a> = BTreeMap<NodeId, Field<'a>>;

pub(super) fn unknown_fields<'a>(stored: &'a Node, alignment: &Alignment<'a>, round_trip: RoundTrip) -> Fields<'a> {
    let candidates = alignment.vanished.clone();
    let mut search = Search { stored, round_trip, probes: 0, candidates, unknown: Fields::new() };
    while !search.candidates.is_empty() {
        // One field of one type needs one answer, however many structs of that type there are.
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for field in search.candidates.drain(..) {
            groups.entry((field.name, &field.parent.label)).or_default().push(field);
        }
        search.bisect(&Vec::from_iter(groups.into_values()));
    }
    search.unknown
}

struct Search<'a> {
    stored: &'a Node,
    round_trip: RoundTrip,
    probes: usize,
    candidates: Vec<Field<'a>>,
    unknown: Fields<'a>,
}

impl<'a> Search<'a> {
    fn bisect(&mut self, groups: &[Vec<Field<'a>>]) {
        if self.probes == PROBES_MAX {
            return;
        }
        self.probes += 1;
        let fields = groups.iter().flatten();
        if self.are_ignored(&fields.clone().map(|field| field.value.id).collect()) {
            self.unknown.extend(fields.map(|field| (field.key, *field)));
        } else if groups.len() == 1 {
            // A known field that has vanished may contain unknown ones.
            self.candidates.extend(fields.flat_map(|field| fields_in(field.value)));
        } else {
            groups.chunks(groups.len().div_ceil(2)).for_each(|half| self.bisect(half));
        }
    }

    fn are_ignored(&self, values: &BTreeSet<NodeId>) -> bool {
        let rewritten = (self.round_trip)(&tree::write(&poisoned(self.stored, values)));
        // An `UnknownFields` accepts the poison too, but writes it back.
        rewritten.is_some_and(|rewritten| !rewritten.bytes.windows(POISON.len()).any(|bytes| bytes == POISON))
    }
}

fn poisoned(node: &Node, values: &BTreeSet<NodeId>) -> Value {
    if values.contains(&node.id) {
        return Value::Ext(POISON_TYPE, POISON.into());
    }
    node.with_children(node.children.iter().map(|child| poisoned(child, values)).collect())
}
