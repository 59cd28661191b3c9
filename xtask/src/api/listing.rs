//! A crate's API as lines of `path: fact`. Whatever breaks a program makes a line disappear, also an addition: what
//! cannot grow has a line that lists all its parts.

use std::collections::{BTreeSet, HashSet, VecDeque};

use serde_json::Value;

use super::docs::{Docs, Item};

/// Traits that the compiler implements by itself and that are no promise: any private field may change them.
const INCIDENTAL: [&str; 5] = ["Freeze", "UnsafeUnpin", "UnwindSafe", "RefUnwindSafe", "StructuralPartialEq"];

/// Deeper paths can only come from modules that re-export each other.
const DEPTH_MAX: usize = 8;

#[derive(Clone, Copy)]
pub(super) enum Scope<'a> {
    /// What a release promises: of the hidden items only these, and the members of a type only under its shortest path.
    Promised(&'a HashSet<Item<'a>>),
    /// All that a program can use.
    Everything,
}

pub(super) fn of<'a>(docs: &'a Docs, name: &str, scope: Scope<'a>) -> Result<BTreeSet<String>, String> {
    let root = docs.root(name).ok_or_else(|| format!("rustdoc did not describe {name}"))?;
    let mut listing = Listing { scope, lines: BTreeSet::new() };
    let lists_everything = matches!(scope, Scope::Everything);
    let mut listed = HashSet::new();
    // Modules with their paths, the shortest first, and whether the path is hidden.
    let mut waiting = VecDeque::from([(name.to_owned(), root, false)]);
    while let Some((path, module, is_hidden)) = waiting.pop_front() {
        for export in docs.exports(module) {
            let path = format!("{path}::{}", export.name);
            let is_hidden = is_hidden || export.is_hidden;
            let Some(item) = export.item else {
                if !is_hidden || lists_everything {
                    listing.add(&path, "re-exported from a dependency");
                }
                continue;
            };
            if !is_hidden || listing.has_although_hidden(item) {
                listing.declare(&path, item);
                if listed.insert(item) || lists_everything {
                    listing.members(&path, item);
                }
            }
            // A crate that is re-exported as a whole has a listing of its own.
            if item.inner()["is_crate"] == false && path.split("::").count() < DEPTH_MAX {
                waiting.push_back((path, item, is_hidden));
            }
        }
    }
    Ok(listing.lines)
}

struct Listing<'a> {
    scope: Scope<'a>,
    lines: BTreeSet<String>,
}

impl<'a> Listing<'a> {
    fn shows(&self, item: Item<'a>) -> bool {
        !item.is_hidden() || self.has_although_hidden(item)
    }

    fn has_although_hidden(&self, item: Item<'a>) -> bool {
        match self.scope {
            Scope::Promised(named) => named.contains(&item),
            Scope::Everything => true,
        }
    }

    fn add(&mut self, path: &str, fact: &str) {
        self.lines.insert(format!("{path}: {fact}"));
    }

    fn declare(&mut self, path: &str, item: Item<'a>) {
        if !self.shows(item) {
            return;
        }
        if matches!(self.scope, Scope::Promised(_)) {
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
