//! rustdoc's JSON of several crates, with re-exports followed from one into the other.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use public_api::PublicItem;
use public_api::tokens::Token;
use serde_json::Value;

/// The crates, by name.
pub(super) struct Docs(BTreeMap<String, Crate>);

struct Crate {
    json: Value,
    /// The declaration of each item by its id, once for each name under which it is exported.
    declarations: HashMap<u64, Vec<String>>,
}

/// An item of one of the crates.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    within: &'a Crate,
    pub(super) json: &'a Value,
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

    /// What a `pub use` names; `None` if that is in none of these crates.
    pub(super) fn used_by<'a>(&'a self, using: Item<'a>) -> Option<Item<'a>> {
        let id = &using.inner()["id"];
        if let Some(own) = using.within.item(id).filter(|item| item.json["crate_id"] == 0) {
            return Some(own);
        }
        let wanted = &using.within.json["paths"][id.to_string()];
        let other = self.0.get(wanted["path"][0].as_str()?)?;
        let is_it = |found: &Value| found["path"] == wanted["path"] && found["kind"] == wanted["kind"];
        let (id, _) = other.json["paths"].as_object()?.iter().find(|(_, found)| is_it(found))?;
        other.item(&id.parse::<u64>().ok()?.into())
    }
}

impl Crate {
    fn read(path: &Path) -> Result<Self, Box<dyn std::error::Error>> {
        let mut declarations: HashMap<u64, Vec<String>> = HashMap::new();
        for item in public_api::Builder::from_rustdoc_json(path).omit_blanket_impls(true).build()?.items() {
            declarations.entry(item.id().0.into()).or_default().push(without_paths(item));
        }
        Ok(Self { json: serde_json::from_slice(&std::fs::read(path)?)?, declarations })
    }

    fn item(&self, id: &Value) -> Option<Item<'_>> {
        self.json["index"].get(id.to_string()).map(|json| Item { within: self, json })
    }
}

/// The declaration with each type by its last name alone, so that a type may move to another module or crate.
fn without_paths(item: &PublicItem) -> String {
    let mut kept: Vec<&Token> = Vec::new();
    for token in item.tokens().filter(|token| !matches!(token, Token::Annotation(_))) {
        match (kept.last(), token.text()) {
            (Some(Token::Identifier(_) | Token::Type(_)), "::") => drop(kept.pop()),
            _ => kept.push(token),
        }
    }
    let text: String = kept.into_iter().map(Token::text).collect();
    // The number of private fields of a tuple struct is no promise.
    let mut text = text.trim_start().trim_start_matches("pub ").to_owned();
    while text.contains("(_, _") {
        text = text.replace("(_, _", "(_");
    }
    text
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

    pub(super) fn declarations(self) -> &'a [String] {
        self.json["id"].as_u64().and_then(|id| self.within.declarations.get(&id)).map_or(&[], Vec::as_slice)
    }

    /// The items with these ids in the same crate.
    pub(super) fn all(self, ids: &'a Value) -> impl Iterator<Item = Self> {
        ids.as_array().into_iter().flatten().filter_map(move |id| self.within.item(id))
    }

    pub(super) fn is_hidden(self) -> bool {
        self.attributes().any(|attribute| attribute["other"] == "#[doc(hidden)]")
    }

    pub(super) fn is_exhaustive(self) -> bool {
        !self.attributes().any(|attribute| attribute == "non_exhaustive")
    }

    fn attributes(self) -> impl Iterator<Item = &'a Value> {
        self.json["attrs"].as_array().into_iter().flatten()
    }
}
