//! Gets rustdoc's JSON of the libraries from `cargo doc`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::Value;

use crate::{build, shell};

/// What `cargo doc` left.
pub(super) struct Documented {
    /// The directory with a JSON file for each crate.
    pub(super) json: PathBuf,
    /// The checked metadata of the workspace's libraries, by crate name.
    pub(super) metadata: BTreeMap<String, PathBuf>,
}

pub(super) fn run(root: &Path) -> Result<Documented, String> {
    let target = crate::target(root);
    let apart = target.join("api");
    let mut cargo = shell::command("cargo");
    // With `--examples`, dev-dependencies add their features as under `cargo clippy --all-targets`, so the two commands
    // share the checked dependencies.
    cargo.args(["doc", "--no-deps", "--lib", "--examples", "--message-format=json-render-diagnostics"]);
    cargo.args(build::selection()).current_dir(root).stderr(Stdio::inherit());
    // Only the output goes elsewhere. Cargo finds no HTML there, so it never takes old JSON for fresh.
    cargo.arg("--target-dir").arg(&apart).env("CARGO_BUILD_BUILD_DIR", &target);
    // The script sets RUSTC_BOOTSTRAP for rustdoc alone: build scripts watch it, and would all run again.
    cargo.env("RUSTDOC", root.join("xtask/rustdoc-json"));
    // Warnings are left to plain `cargo doc`. The different flags also keep this run from marking its HTML as fresh.
    cargo.env("RUSTDOCFLAGS", "--cap-lints=allow");
    let done = cargo.output().map_err(|e| format!("cargo cannot be started: {e}"))?;
    if !done.status.success() {
        return Err(format!("`cargo doc` failed ({})", done.status));
    }
    let messages = String::from_utf8_lossy(&done.stdout);
    Ok(Documented { json: apart.join("doc"), metadata: messages.lines().filter_map(metadata).collect() })
}

fn metadata(message: &str) -> Option<(String, PathBuf)> {
    let message: Value = serde_json::from_str(message).ok()?;
    let name = message["target"]["name"].as_str()?;
    let file = message["filenames"].as_array()?.iter().filter_map(Value::as_str).find(|f| f.ends_with(".rmeta"))?;
    message["package_id"].as_str()?.starts_with("path+").then(|| (name.to_owned(), file.into()))
}
