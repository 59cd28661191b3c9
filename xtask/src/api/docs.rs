//! rustdoc's JSON of several crates, with re-exports followed from one into the other.

use std::collections::{BTreeMap, HashMap};
use std::hash::{Hash, Hasher};
use std::path::Path;

use serde_json::Value;

/// The crates, by name.
pub(super) struct Docs(BTreeMap<String, Crate>);

struct Crate {
    json: Value,
    /// The id of each of its own items, by [`definition`].
    ids: HashMap<String, Value>,
}

/// A name in a module.
pub(super) struct Export<'a> {
    pub(super) name: &'a str,
    /// `None` if it is in none of these crates.
    pub(super) item: Option<Item<'a>>,
    /// Whether the item or its re-export is hidden.
    pub(super) is_hidden: bool,
}

/// An item of one of the crates.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    within: &'a Crate,
    json: &'a Value,
}

impl Docs {
    pub(super) fn read(dir: &Path, names: impl Iterator<Item = String>) -> Result<Self, String> {
        let read = |name: String| {
            let path = dir.join(format!("{name}.json"));
            let read = Crate::read(&path).map_err(|e| format!("{}: {e}", path.display()))?;
            Ok((name, read))
        };
        names.map(read).collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn root(&self, name: &str) -> Option<Item<'_>> {
        self.0.get(name).and_then(|within| within.item(&within.json["root"]))
    }

    pub(super) fn roots(&self) -> impl Iterator<Item = Item<'_>> {
        self.0.keys().filter_map(|name| self.root(name))
    }

    /// What a module exports, or the variants of an enum that a module imports with `*`.
    pub(super) fn exports<'a>(&'a self, module: Item<'a>) -> Vec<Export<'a>> {
        let inner = module.inner();
        let mut exports = Vec::new();
        for entry in module.all(&inner["items"]).chain(module.all(&inner["variants"])) {
            let item = if entry.kind() == "use" { self.find(entry, &entry.inner()["id"]) } else { Some(entry) };
            if let Some(glob) = item.filter(|_| entry.inner()["is_glob"] == true) {
                let through =
                    |export: Export<'a>| Export { is_hidden: export.is_hidden || entry.is_hidden(), ..export };
                exports.extend(self.exports(glob).into_iter().map(through));
            } else {
                let name = entry.inner()["name"].as_str().unwrap_or(entry.name());
                exports.push(Export { name, item, is_hidden: entry.is_hidden() || item.is_some_and(Item::is_hidden) });
            }
        }
        exports
    }

    /// The item that `from` refers to by an id; `None` if none of these crates exports it.
    pub(super) fn find<'a>(&'a self, from: Item<'a>, id: &Value) -> Option<Item<'a>> {
        if let Some(own) = from.within.item(id).filter(|item| item.json["crate_id"] == 0) {
            return Some(own);
        }
        let wanted = &from.within.json["paths"][id.to_string()];
        let other = self.0.get(wanted["path"][0].as_str()?)?;
        other.item(other.ids.get(&definition(wanted))?)
    }
}

/// What an entry of `paths` has in common in all crates, whose ids differ.
fn definition(entry: &Value) -> String {
    format!("{} {}", entry["kind"], entry["path"])
}

impl Crate {
    fn read(path: &Path) -> Result<Self, Box<dyn std::error::Error>> {
        let json: Value = serde_json::from_slice(&std::fs::read(path)?)?;
        let own = json["paths"].as_object().into_iter().flatten().filter(|(_, entry)| entry["crate_id"] == 0);
        let ids = own.filter_map(|(id, entry)| Some((definition(entry), id.parse().ok()?))).collect();
        Ok(Self { json, ids })
    }

    fn item(&self, id: &Value) -> Option<Item<'_>> {
        self.json["index"].get(id.to_string()).map(|json| Item { within: self, json })
    }
}

pub(super) fn is_hidden(item: &Value) -> bool {
    item["attrs"].as_array().into_iter().flatten().any(|attribute| attribute["other"] == "#[doc(hidden)]")
}

impl PartialEq for Item<'_> {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self.json, other.json)
    }
}

impl Eq for Item<'_> {}

impl Hash for Item<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        std::ptr::hash(self.json, state);
    }
}

impl<'a> Item<'a> {
    pub(super) fn name(self) -> &'a str {
        self.json["name"].as_str().unwrap_or_default()
    }

    /// `struct`, `function`, `use` and so on.
    pub(super) fn kind(self) -> &'a str {
        self.json["inner"].as_object().and_then(|inner| inner.keys().next()).map_or("", String::as_str)
    }

    /// What is particular to its kind.
    pub(super) fn inner(self) -> &'a Value {
        &self.json["inner"][self.kind()]
    }

    /// The items with these ids in the same crate.
    pub(super) fn all(self, ids: &'a Value) -> impl Iterator<Item = Self> {
        ids.as_array().into_iter().flatten().filter_map(move |id| self.within.item(id))
    }

    /// What rustdoc prints within an item: fields, variants, associated items and the `impl`s that were written for it.
    pub(super) fn parts(self) -> impl Iterator<Item = Self> {
        let fields = ["/kind/plain/fields", "/kind/struct/fields", "/kind/tuple"];
        let lists = fields.into_iter().chain(["/variants", "/items", "/impls", "/implementations"]);
        let lists = lists.filter_map(move |list| self.inner().pointer(list)).filter(move |_| self.kind() != "module");
        let parts = lists.flat_map(move |ids| self.all(ids));
        parts.filter(|part| part.inner()["blanket_impl"].is_null() && part.inner()["is_synthetic"] != true)
    }

    pub(super) fn docs(self) -> &'a str {
        self.json["docs"].as_str().unwrap_or_default()
    }

    pub(super) fn crate_name(self) -> &'a str {
        self.within.item(&self.within.json["root"]).map_or("", Item::name)
    }

    /// The crates that its crate depends on, directly or not.
    pub(super) fn dependencies(self) -> impl Iterator<Item = &'a str> {
        let crates = self.within.json["external_crates"].as_object().into_iter().flatten();
        crates.filter_map(|(_, other)| other["name"].as_str())
    }

    /// Where the item is defined that this one refers to by an id.
    pub(super) fn path_of(self, id: &Value) -> Option<String> {
        let steps = self.within.json["paths"][id.to_string()]["path"].as_array()?;
        Some(Vec::from_iter(steps.iter().filter_map(Value::as_str)).join("::"))
    }

    pub(super) fn is_hidden(self) -> bool {
        is_hidden(self.json)
    }
}
