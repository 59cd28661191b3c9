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
    let index = json["index"].as_object_mut().ok_or("it has no index")?;
    index.retain(|_, item| !docs::is_hidden(item) && !says_nothing(&item["inner"]["impl"]));
    // The trait itself declares these functions.
    let trait_impls = index.values().map(|item| &item["inner"]["impl"]).filter(|inner| !inner["trait"].is_null());
    let members: HashSet<String> =
        trait_impls.filter_map(|inner| inner["items"].as_array()).flatten().map(Value::to_string).collect();
    index.retain(|id, item| !members.contains(id) || item["inner"]["function"].is_null());

    let shown = tempfile::NamedTempFile::new()?;
    fs::write(&shown, json.to_string())?;
    let api = public_api::Builder::from_rustdoc_json(shown.path()).omit_blanket_impls(true).build()?;
    Ok(api.items().map(|item| format!("{item}{}", remark(&json["index"][item.id().0.to_string()]["inner"]))).collect())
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
