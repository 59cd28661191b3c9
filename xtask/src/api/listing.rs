//! A crate's API as lines of `path: fact`. Whatever breaks a program makes a line disappear, also an addition: what
//! cannot grow has a line that lists all its parts.

use std::collections::{BTreeSet, HashSet, VecDeque};

use serde_json::Value;

use super::docs::{Docs, Item};

/// Traits that the compiler implements by itself and that are no promise: any private field may change them.
const INCIDENTAL: [&str; 5] = ["Freeze", "UnsafeUnpin", "UnwindSafe", "RefUnwindSafe", "StructuralPartialEq"];

/// Deeper paths can only come from modules that re-export each other.
const DEPTH_MAX: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// What a release promises: no hidden items, and the members of a type only under its shortest path.
    Promised,
    /// All that a program can use.
    Everything,
}

pub(super) fn of(docs: &Docs, name: &str, scope: Scope) -> Result<BTreeSet<String>, String> {
    let root = docs.root(name).ok_or_else(|| format!("rustdoc did not describe {name}"))?;
    let mut listing = Listing { docs, scope, lines: BTreeSet::new(), waiting: VecDeque::new() };
    listing.enter(name, root);
    let mut listed = HashSet::new();
    while let Some((path, item)) = listing.waiting.pop_front() {
        listing.declare(&path, item);
        if item.kind() == "module" {
            // A crate that is re-exported as a whole has a listing of its own.
            if item.inner()["is_crate"] == false && path.split("::").count() < DEPTH_MAX {
                listing.enter(&path, item);
            }
        } else if listed.insert(std::ptr::from_ref(item.json)) || scope == Scope::Everything {
            listing.members(&path, item);
        }
    }
    Ok(listing.lines)
}

/// The number of items that rustdoc shows for these crates, each counted once under however many paths. Modules do not
/// count, nor does what mockall generates, which a default build does not have.
pub(super) fn visible(docs: &Docs, names: impl Iterator<Item = String>) -> usize {
    let mut listing = Listing { docs, scope: Scope::Promised, lines: BTreeSet::new(), waiting: VecDeque::new() };
    listing.waiting.extend(names.filter_map(|name| docs.root(&name)).map(|root| (String::new(), root)));
    let (mut seen, mut count) = (HashSet::new(), 0);
    while let Some((_, item)) = listing.waiting.pop_front() {
        let is_mock = ["Mock", "__mock_"].iter().any(|start| item.name().starts_with(start));
        if !item.is_hidden() && !is_mock && seen.insert(std::ptr::from_ref(item.json)) {
            match item.kind() {
                "module" => listing.enter("", item),
                _ => count += 1,
            }
        }
    }
    count
}

struct Listing<'a> {
    docs: &'a Docs,
    scope: Scope,
    lines: BTreeSet<String>,
    /// Items with their paths, the shortest first.
    waiting: VecDeque<(String, Item<'a>)>,
}

impl<'a> Listing<'a> {
    fn shows(&self, item: Item<'_>) -> bool {
        self.scope == Scope::Everything || !item.is_hidden()
    }

    fn add(&mut self, path: &str, fact: &str) {
        self.lines.insert(format!("{path}: {fact}"));
    }

    /// Queues what a module exports, or the variants of an enum that a module imports with `*`.
    fn enter(&mut self, path: &str, module: Item<'a>) {
        let inner = module.inner();
        for item in module.all(&inner["items"]).chain(module.all(&inner["variants"])) {
            if !self.shows(item) {
                continue;
            }
            if item.kind() != "use" {
                self.waiting.push_back((format!("{path}::{}", item.name()), item));
                continue;
            }
            let named = format!("{path}::{}", item.inner()["name"].as_str().unwrap_or_default());
            match self.docs.used_by(item) {
                Some(used) if item.inner()["is_glob"] == true => self.enter(path, used),
                Some(used) => self.waiting.push_back((named, used)),
                None => self.add(&named, "re-exported from a dependency"),
            }
        }
    }

    fn declare(&mut self, path: &str, item: Item<'_>) {
        if !self.shows(item) {
            return;
        }
        if self.scope == Scope::Promised {
            return item.declarations().iter().take(1).for_each(|declaration| self.add(path, declaration));
        }
        for declaration in item.declarations() {
            self.add(path, declaration);
            // A function may become `const`.
            self.add(path, &declaration.replacen("const fn ", "fn ", 1));
        }
    }

    fn members(&mut self, path: &str, item: Item<'a>) {
        let inner = item.inner();
        match item.kind() {
            "struct" => self.fields(path, item, &inner["kind"]["plain"]),
            "enum" => self.variants(path, item),
            "trait" => self.trait_items(path, item),
            _ => {}
        }
        for implementation in item.all(&inner["impls"]).chain(item.all(&inner["implementations"])) {
            self.implementation(path, implementation);
        }
    }

    fn fields(&mut self, path: &str, item: Item<'a>, named: &'a Value) {
        item.all(&named["fields"]).for_each(|field| self.declare(path, field));
        let is_unit = item.inner()["kind"].is_string();
        let is_tuple = item.inner()["kind"]["tuple"].as_array().is_some_and(|all| !all.iter().any(Value::is_null));
        if item.is_exhaustive() && named["has_stripped_fields"] == false {
            self.add(path, &format!("has exactly the fields {}", names(item.all(&named["fields"]))));
        } else if item.is_exhaustive() && (is_unit || is_tuple) {
            self.add(path, "can be constructed");
        }
    }

    fn variants(&mut self, path: &str, item: Item<'a>) {
        let variants = &item.inner()["variants"];
        for variant in item.all(variants) {
            let path = format!("{path}::{}", variant.name());
            self.declare(&path, variant);
            self.fields(&path, variant, &variant.inner()["kind"]["struct"]);
        }
        if item.is_exhaustive() {
            self.add(path, &format!("has exactly the variants {}", names(item.all(variants))));
        }
    }

    fn trait_items(&mut self, path: &str, item: Item<'a>) {
        let items = &item.inner()["items"];
        item.all(items).for_each(|member| self.declare(path, member));
        let is_required = |member: &Item<'_>| match member.kind() {
            "function" => member.inner()["has_body"] == false,
            "assoc_const" => member.inner()["value"].is_null(),
            _ => member.inner()["type"].is_null(),
        };
        self.add(path, &format!("requires exactly {}", names(item.all(items).filter(is_required))));
        if item.inner()["is_dyn_compatible"] == true {
            self.add(path, "can be `dyn`");
        }
    }

    fn implementation(&mut self, path: &str, item: Item<'a>) {
        let inner = item.inner();
        let of = inner["trait"]["path"].as_str().and_then(|path| path.rsplit("::").next());
        let is_incidental = of.is_some_and(|name| INCIDENTAL.contains(&name));
        if is_incidental || inner["is_negative"] == true || !inner["blanket_impl"].is_null() || !self.shows(item) {
            return;
        }
        // The functions of a trait are listed with the trait.
        let members = item.all(&inner["items"]).filter(|member| of.is_none() || member.kind() == "assoc_type");
        members.chain(of.map(|_| item)).for_each(|member| self.declare(path, member));
    }
}

fn names<'a>(items: impl Iterator<Item = Item<'a>>) -> String {
    let names: BTreeSet<&str> = items.map(Item::name).collect();
    format!("{{{}}}", Vec::from_iter(names).join(", "))
}
