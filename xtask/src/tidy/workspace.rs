//! What cargo knows about the workspace.

use std::path::Path;

use serde_json::Value;

use crate::shell::output;

/// The packages of the workspace, as `cargo metadata` describes them.
pub(crate) fn packages(root: &Path) -> Result<Vec<Value>, String> {
    let told = output(root, "cargo", &["metadata", "--format-version", "1", "--no-deps", "--offline"])?;
    let told: Value = serde_json::from_str(&told).map_err(|e| format!("cargo metadata: {e}"))?;
    Ok(told["packages"].as_array().cloned().unwrap_or_default())
}
