//! Gets rustdoc's JSON of the libraries from `cargo doc`.

use std::path::{Path, PathBuf};

use crate::{build, shell};

/// Returns the directory with a JSON file for each crate.
pub(super) fn run(root: &Path) -> Result<PathBuf, String> {
    let target = crate::target(root);
    let apart = target.join("api");
    let mut cargo = shell::command("cargo");
    // With `--examples`, dev-dependencies add their features as under `cargo clippy --all-targets`, so the two commands
    // share the checked dependencies.
    cargo.args(["doc", "--no-deps", "--lib", "--examples"]).args(build::selection()).current_dir(root);
    // Only the output goes elsewhere. Cargo finds no HTML there, so it never takes old JSON for fresh.
    cargo.arg("--target-dir").arg(&apart).env("CARGO_BUILD_BUILD_DIR", &target);
    // The script sets RUSTC_BOOTSTRAP for rustdoc alone: build scripts watch it, and would all run again.
    cargo.env("RUSTDOC", root.join("xtask/rustdoc-json"));
    // Warnings are left to plain `cargo doc`. The different flags also keep this run from marking its HTML as fresh.
    cargo.env("RUSTDOCFLAGS", "--cap-lints=allow");
    let status = cargo.status().map_err(|e| format!("cargo cannot be started: {e}"))?;
    if status.success() { Ok(apart.join("doc")) } else { Err(format!("`cargo doc` failed ({status})")) }
}
