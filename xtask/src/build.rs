//! The one build of the workspace, from which the lints, the docs, the tests and the gate's programs all come.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::{Outcome, shell};

/// The features that are tested in addition to the defaults.
pub(crate) const FEATURES: [&str; 2] = [
    "--features",
    "cluster-agent/full,cluster-testkit/mocks,cluster-testkit/planted,cluster-sim/planted,cluster-sim/mimalloc,cluster-pool/lz4,cluster-pool/zstd",
];

/// The variables that make cargo use this build. A user's own `RUSTC_WRAPPER` stays.
pub(crate) fn wrappers(root: &Path) -> Vec<(&'static str, PathBuf)> {
    let fast = std::env::var_os("RUSTC_WRAPPER").is_none().then_some(("RUSTC_WRAPPER", "rustc-for-tests"));
    let linting = shell::has_program("clippy-driver").then_some(("RUSTC_WORKSPACE_WRAPPER", "rustc-with-lints"));
    fast.into_iter().chain(linting).map(|(name, script)| (name, root.join("xtask").join(script))).collect()
}

/// Always the same packages and features, so that nothing is built twice.
pub(crate) fn selection() -> Vec<&'static str> {
    // The `protoc` that raft-rs brings does not run on Apple silicon.
    let lacks_protoc = cfg!(all(target_os = "macos", target_arch = "aarch64")) && std::env::var_os("PROTOC").is_none();
    let packages: &[&str] = if lacks_protoc { &["--workspace", "--exclude", "raft_rs"] } else { &["--workspace"] };
    [packages, &FEATURES].concat()
}

/// What cargo said of every target. It repeats the warnings of those that it did not have to build again.
#[derive(Debug)]
pub(crate) struct Built(Vec<Value>);

impl Built {
    pub(crate) fn workspace(root: &Path) -> Result<Self, String> {
        if !shell::has_program("clippy-driver") {
            return Err("clippy is not installed: `rustup component add clippy`".into());
        }
        Self::by(shell::command("cargo").arg("build").args(selection()).envs(wrappers(root)).current_dir(root))
    }

    fn by(cargo_build: &mut Command) -> Result<Self, String> {
        let done = cargo_build.args(["--all-targets", "--message-format=json"]).stderr(Stdio::inherit()).output();
        let done = done.map_err(|e| format!("cargo cannot be started: {e}"))?;
        let built = Self(String::from_utf8_lossy(&done.stdout).lines().flat_map(serde_json::from_str).collect());
        if done.status.success() { Ok(built) } else { Err(format!("the build failed:\n{}", built.diagnostics())) }
    }

    /// Each once, although a library and its unit tests share their source.
    fn diagnostics(&self) -> String {
        BTreeSet::from_iter(self.0.iter().filter_map(|line| line["message"]["rendered"].as_str())).into_iter().collect()
    }

    /// Fails on any warning of rustc or clippy.
    pub(crate) fn lints(&self) -> Outcome {
        let said = self.diagnostics();
        if said.is_empty() { Ok(()) } else { Err(format!("the build has warnings:\n{said}")) }
    }

    /// The path of a binary or an example.
    pub(crate) fn program(&self, name: &str) -> Result<&str, String> {
        self.named(name).find_map(|line| line["executable"].as_str()).ok_or_else(|| format!("{name} was not built"))
    }

    /// The compiled metadata of a library.
    pub(crate) fn metadata(&self, name: &str) -> Option<PathBuf> {
        let files = self.named(name).filter_map(|line| line["filenames"].as_array()).flatten();
        files.filter_map(Value::as_str).find(|file| file.ends_with(".rmeta")).map(PathBuf::from)
    }

    fn named(&self, name: &str) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |line| line["target"]["name"] == name && line["profile"]["test"] == false)
    }
}

/// Writes rustdoc's JSON of a crate that was built in `target` to `target/doc`, and fails on any warning. `kind` is
/// `lib` or `bin`.
pub(crate) fn document(dir: &Path, target: &Path, name: &str, kind: &str) -> Outcome {
    let script = target.join(format!("debug/rustdoc/{name}.{kind}"));
    let (rustdoc, out) = (crate::root().join("xtask/rustdoc-json"), target.join("doc"));
    let mut args = vec![shell::text_of(&script)?, shell::text_of(&rustdoc)?, "--out-dir", shell::text_of(&out)?];
    args.push("--deny=warnings");
    if kind == "bin" {
        args.extend(["--document-private-items", "--allow=rustdoc::private-intra-doc-links"]);
    }
    shell::output(dir, "bash", &args).map(drop)
}

#[cfg(test)]
mod tests;
