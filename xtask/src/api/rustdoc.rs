//! Gets rustdoc's JSON of the libraries from `cargo doc`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::Value;

use crate::{build, shell};

/// What `cargo doc` left.
pub(super) struct Documented {
    /// The directory with a JSON file for each crate.
    pub(super) json: PathBuf,
    pub(super) metadata: Metadata,
}

/// What the compiler needs to check code that uses the workspace's libraries.
#[derive(Default)]
pub(super) struct Metadata {
    /// The checked metadata of each library, by crate name.
    pub(super) crates: BTreeMap<String, PathBuf>,
    /// Cargo gives each dependency a directory of its own.
    pub(super) directories: BTreeSet<PathBuf>,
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
    let mut metadata = Metadata::default();
    for message in String::from_utf8_lossy(&done.stdout).lines().flat_map(serde_json::from_str::<Value>) {
        metadata.crates.extend(own_library(&message));
        metadata.directories.extend(files(&message).filter_map(Path::parent).map(Path::to_owned));
    }
    Ok(Documented { json: apart.join("doc"), metadata })
}

fn files(message: &Value) -> impl Iterator<Item = &Path> {
    message["filenames"].as_array().into_iter().flatten().filter_map(Value::as_str).map(Path::new)
}

fn own_library(message: &Value) -> Option<(String, PathBuf)> {
    let name = message["target"]["name"].as_str()?;
    let file = files(message).find(|file| file.extension().is_some_and(|extension| extension == "rmeta"))?;
    message["package_id"].as_str()?.starts_with("path+").then(|| (name.to_owned(), file.into()))
}
