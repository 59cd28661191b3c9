//! What cargo knows about the workspace.

use std::path::Path;

use serde_json::Value;

use crate::shell::output;

/// The packages of the workspace, as `cargo metadata` describes them.
pub(crate) fn packages(root: &Path) -> Result<Vec<Value>, String> {
    Ok(metadata(root)?["packages"].as_array().cloned().unwrap_or_default())
}

/// The names of the packages that plain `cargo test` tests.
pub(crate) fn default_members(root: &Path) -> Result<Vec<String>, String> {
    let told = metadata(root)?;
    let list = |key: &str| told[key].as_array().into_iter().flatten();
    let members = list("packages").filter(|package| list("workspace_default_members").any(|id| *id == package["id"]));
    Ok(members.filter_map(|package| package["name"].as_str().map(str::to_owned)).collect())
}

fn metadata(root: &Path) -> Result<Value, String> {
    let told = output(root, "cargo", &["metadata", "--format-version", "1", "--no-deps", "--offline"])?;
    serde_json::from_str(&told).map_err(|e| format!("cargo metadata: {e}"))
}
