//! The build of the workspace that the tests use, and the programs in it.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;

use crate::shell;

/// The features that are tested in addition to the defaults.
pub(crate) const FEATURES: [&str; 2] = [
    "--features",
    "cluster-agent/full,cluster-testkit/mocks,cluster-testkit/planted,cluster-sim/planted,cluster-sim/mimalloc,cluster-pool/lz4,cluster-pool/zstd",
];

/// For builds of much that is then not edited. Incremental ones take a third longer at first.
pub(crate) const AT_ONCE: [&str; 2] =
    ["--config=profile.dev.incremental=false", "--config=profile.dev.codegen-units=1"];

/// The one build that all tests and campaigns share. It optimises the whole stack, and assertions stay on.
pub(crate) const SHARED: [&str; 3] = [AT_ONCE[0], AT_ONCE[1], OPTIMISED];

pub(crate) const OPTIMISED: &str = "--config=.cargo/optimised.toml";

/// The variable with which long tests take their full form.
pub(crate) const FULL_SIZE: (&str, &str) = ("CLUSTER_FULL_SIZE", "1");

/// Selects the long campaigns.
pub(crate) const CAMPAIGNS: &str = "--test=campaigns";

/// Always the same packages and features, so that nothing is built twice.
pub(crate) fn selection() -> Vec<&'static str> {
    // The `protoc` that raft-rs brings does not run on Apple silicon.
    let lacks_protoc = cfg!(all(target_os = "macos", target_arch = "aarch64")) && std::env::var_os("PROTOC").is_none();
    let packages: &[&str] = if lacks_protoc { &["--workspace", "--exclude", "raft_rs"] } else { &["--workspace"] };
    [packages, &FEATURES, &SHARED].concat()
}

/// Some packages, with the features that they have in the [whole workspace](selection), so that the build of
/// their dependencies is shared.
pub(crate) fn selection_of(packages: &BTreeSet<&str>) -> Vec<String> {
    let is_selected = |feature: &&str| feature.split_once('/').is_some_and(|(package, _)| packages.contains(package));
    let features = FEATURES[1].split(',').filter(is_selected).map(|feature| format!("--features={feature}"));
    let packages = packages.iter().chain(&["same-features"]).map(|package| format!("--package={package}"));
    packages.chain(features).collect()
}

/// What cargo said of every target that it built.
#[derive(Debug)]
pub(crate) struct Built(Vec<Value>);

/// A program that holds tests.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TestProgram<'a> {
    /// The name of its package's folder.
    pub(crate) package: &'a str,
    /// The file or folder in `tests`; empty for unit tests.
    pub(crate) target: &'a str,
    pub(crate) path: &'a str,
}

impl Built {
    /// The tests, binaries and examples of the whole workspace.
    pub(crate) fn workspace(root: &Path) -> Result<Self, String> {
        Self::by(root, &[&["test", "--no-run"], &selection()[..]].concat())
    }

    pub(crate) fn campaigns(root: &Path) -> Result<Self, String> {
        Self::by(root, &[&["test", "--no-run", CAMPAIGNS], &selection()[..]].concat())
    }

    /// Runs a command of cargo that builds.
    pub(crate) fn by(root: &Path, args: &[&str]) -> Result<Self, String> {
        let mut cargo = shell::command("cargo");
        cargo.args(args).arg("--message-format=json-render-diagnostics").current_dir(root).stderr(Stdio::inherit());
        let done = cargo.output().map_err(|e| format!("cargo cannot be started: {e}"))?;
        if !done.status.success() {
            return Err(format!("`cargo {}` failed ({})", args.join(" "), done.status));
        }
        Ok(Self(String::from_utf8_lossy(&done.stdout).lines().flat_map(serde_json::from_str).collect()))
    }

    /// The path of a binary or an example.
    pub(crate) fn program(&self, name: &str) -> Result<&str, String> {
        let mut named = self.0.iter().filter(|line| line["target"]["name"] == name && line["profile"]["test"] == false);
        named.find_map(|line| line["executable"].as_str()).ok_or_else(|| format!("{name} was not built"))
    }

    pub(crate) fn test_programs(&self) -> impl Iterator<Item = TestProgram<'_>> {
        self.0.iter().filter(|line| line["profile"]["test"] == true).filter_map(|line| {
            let package = Path::new(line["manifest_path"].as_str()?).parent()?.file_name()?.to_str()?;
            let target = if line["target"]["kind"][0] == "test" { line["target"]["name"].as_str()? } else { "" };
            Some(TestProgram { package, target, path: line["executable"].as_str()? })
        })
    }
}

impl TestProgram<'_> {
    /// The names of its tests, with their modules. `args` choose among them.
    pub(crate) fn names(&self, args: &[&str]) -> Result<Vec<String>, String> {
        let listed = shell::output(Path::new("."), self.path, &[&["--list", "--format", "terse"], args].concat())?;
        Ok(listed.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }
}
