//! Finds where something that users read names an item that rustdoc does not show them.
//!
//! A crate shows an item if a path leads to it on which no module, re-export or item is `#[doc(hidden)]`. Its users can
//! look up what it or one of its dependencies shows, but not what only a crate above it shows.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};

use serde_json::Value;

use super::docs::{Docs, Item};
use super::examples::{self, Example};

/// A line for each place and each hidden item that it names.
pub(super) fn findings(docs: &Docs, programs: &[Example]) -> BTreeSet<String> {
    let shown: BTreeMap<&str, _> = docs.roots().map(|root| (root.name(), shown_by(docs, root))).collect();
    let mut search = Search { docs, findings: BTreeSet::new() };
    for root in docs.roots() {
        let at_hand = root.dependencies().chain([root.name()]).filter_map(|name| shown.get(name));
        let known = at_hand.flat_map(HashMap::keys).copied().collect();
        for (item, path) in &shown[root.name()] {
            search.page(path, *item, &known);
        }
    }
    for program in programs {
        search.example(program);
    }
    search.findings
}

/// The items that have a page in a crate's docs, each with its shortest path.
fn shown_by<'a>(docs: &'a Docs, root: Item<'a>) -> HashMap<Item<'a>, String> {
    let mut shown = HashMap::from([(root, root.name().to_owned())]);
    let mut waiting = VecDeque::from([root]);
    while let Some(module) = waiting.pop_front() {
        for export in docs.exports(module).into_iter().filter(|export| !export.is_hidden) {
            let is_new = |item: &Item<'a>| !shown.contains_key(item) && item.inner()["is_crate"] != true;
            let Some(item) = export.item.filter(is_new) else { continue };
            shown.insert(item, format!("{}::{}", shown[&module], export.name));
            waiting.extend((item.kind() == "module").then_some(item));
        }
    }
    shown
}

struct Search<'a> {
    docs: &'a Docs,
    findings: BTreeSet<String>,
}

impl<'a> Search<'a> {
    /// Reads the page of an item, with all its visible parts.
    fn page(&mut self, place: &str, item: Item<'a>, known: &HashSet<Item<'a>>) {
        for (name, _) in self.unknown(item, item.inner(), known) {
            self.report(&format!("{place} names {name}"));
        }
        for example in examples::in_docs(place, item.docs()) {
            self.example(&example);
        }
        for part in item.parts() {
            if !part.is_hidden() && !self.is_left_out(part, known) {
                self.page(format!("{place}::{}", part.name()).trim_end_matches("::"), part, known);
            }
        }
    }

    /// rustdoc leaves out an `impl` whose first line names a hidden item of the same crate.
    fn is_left_out(&self, part: Item<'a>, known: &HashSet<Item<'a>>) -> bool {
        let mut named = ["trait", "for"].into_iter().flat_map(|key| self.unknown(part, &part.inner()[key], known));
        named.any(|(_, item)| item.is_none_or(|item| item.crate_name() == part.crate_name()))
    }

    /// Our types and traits in a piece of a signature that are not `known`. One that is not exported has only a name.
    fn unknown(&self, item: Item<'a>, piece: &'a Value, known: &HashSet<Item<'a>>) -> Vec<(String, Option<Item<'a>>)> {
        let mut unknown = Vec::new();
        let mut waiting = vec![piece];
        while let Some(piece) = waiting.pop() {
            waiting.extend(piece.as_array().into_iter().flatten());
            waiting.extend(piece.as_object().into_iter().flat_map(|fields| fields.values()));
            let Some(written) = piece["path"].as_str() else { continue };
            let defined = item.path_of(&piece["id"]).unwrap_or_else(|| format!("{}::{written}", item.crate_name()));
            let is_ours = defined.split("::").next().is_some_and(|name| self.docs.root(name).is_some());
            let named = self.docs.find(item, &piece["id"]);
            // mockall hides the types of the expectations that it generates, and documents them itself.
            if is_ours && !defined.contains("::__mock_") && named.is_none_or(|named| !known.contains(&named)) {
                unknown.push((defined, named));
            }
        }
        unknown
    }

    fn example(&mut self, example: &Example) {
        if example.code.contains("::internal") || example.code.contains("internal::") {
            self.report(&format!("an example in {} names the module `internal`", example.place));
        }
    }

    fn report(&mut self, finding: &str) {
        self.findings.insert(format!("{finding}, which rustdoc does not show"));
    }
}

#[cfg(test)]
mod tests;
