//! A library's public API as `public-api` prints it, and the comparison with its snapshot.

use std::collections::HashSet;
use std::error::Error;
use std::path::Path;
use std::{fs, panic};

use serde_json::Value;

use super::docs;

/// Auto traits that a program relies on. Nearly every type has them, so only their absence is listed.
const EXPECTED: [&str; 3] = ["Send", "Sync", "Unpin"];

/// Traits that the compiler implements by itself, and that any private field may change.
const INCIDENTAL: [&str; 5] = ["Freeze", "RefUnwindSafe", "StructuralPartialEq", "UnsafeUnpin", "UnwindSafe"];

/// A line for each feature, and for each item that rustdoc shows. `json` is rustdoc's output, with the hidden items.
pub(super) fn listing<'a>(json: &Path, features: impl Iterator<Item = &'a str>) -> Result<String, String> {
    let items = items(json).map_err(|error| format!("{}: {error}", json.display()))?;
    let mut features: Vec<String> = features.map(|feature| format!("feature {feature}")).collect();
    features.sort();
    Ok([features, items].concat().join("\n"))
}

/// On a mismatch, insta prints the difference, and leaves a file for `cargo insta review`.
pub(super) fn matches(name: &str, listing: &str) -> bool {
    let compare = || {
        insta::with_settings!({ prepend_module_to_snapshot => false, omit_expression => true }, {
            insta::assert_snapshot!(name, listing);
        });
    };
    panic::catch_unwind(compare).is_ok()
}

fn items(json: &Path) -> Result<Vec<String>, Box<dyn Error>> {
    let mut json: Value = serde_json::from_slice(&fs::read(json)?)?;
    let internal = exported_by_hidden_modules(&json["index"]);
    let index = json["index"].as_object_mut().ok_or("it has no index")?;
    index.retain(|_, item| !docs::is_hidden(item) && !is_of_mockall(item) && !says_nothing(&item["inner"]["impl"]));
    index.retain(|_, item| !internal.contains(&item["inner"]["impl"]["trait"]["id"]));

    let shown = tempfile::NamedTempFile::new()?;
    fs::write(&shown, json.to_string())?;
    let api = public_api::Builder::from_rustdoc_json(shown.path()).omit_blanket_impls(true).build()?;
    let inner = |id: u32| &json["index"][id.to_string()]["inner"];
    let mut lines = Vec::new();
    let mut seen = HashSet::new();
    for item in api.items() {
        let implements_trait = item.parent_id().is_some_and(|parent| !inner(parent.0)["impl"]["trait"].is_null());
        // The trait itself declares such a function.
        if implements_trait && !inner(item.id().0)["function"].is_null() {
            continue;
        }
        let line = format!("{item}{}", remark(inner(item.id().0)));
        // The members of a type come again under each of its paths.
        if seen.insert(line.clone()) {
            lines.push(line);
        }
    }
    Ok(lines)
}

/// The ids of what a crate re-exports from `internal`. rustdoc does not show who implements such a trait.
fn exported_by_hidden_modules(index: &Value) -> Vec<Value> {
    let hidden = index.as_object().into_iter().flat_map(|items| items.values()).filter(|item| docs::is_hidden(item));
    let entries = hidden.filter_map(|item| item["inner"]["module"]["items"].as_array()).flatten();
    entries.filter_map(|id| index[id.to_string()].pointer("/inner/use/id")).cloned().collect()
}

/// mockall's types of expectations follow from the trait, and would be a tenth of all lines.
fn is_of_mockall(item: &Value) -> bool {
    item["name"].as_str().is_some_and(|name| name.starts_with("__mock_"))
}

/// What a program can rely on, although `public-api` does not print it.
fn remark(item: &Value) -> &'static str {
    if item["function"]["has_body"] == false {
        " // required"
    } else if item["struct"]["kind"]["plain"]["has_stripped_fields"] == false {
        " // all fields are public"
    } else {
        ""
    }
}

fn says_nothing(implementation: &Value) -> bool {
    let Some(name) = implementation["trait"]["path"].as_str().and_then(|path| path.rsplit("::").next()) else {
        return false;
    };
    let has_no_bounds = implementation["generics"]["where_predicates"].as_array().is_some_and(Vec::is_empty);
    INCIDENTAL.contains(&name) || EXPECTED.contains(&name) && implementation["is_negative"] == false && has_no_bounds
}
