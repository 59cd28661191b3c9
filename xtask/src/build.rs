//! The two builds that the tests use, plain and optimised, and the programs in them.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;

use crate::shell;

/// The features that are tested in addition to the defaults and those of `dev/same-features`.
const FEATURES: [&str; 2] = ["--features", "cluster-agent/process-tests,cluster-sim/planted,cluster-sim/mimalloc"];

/// The plain build lacks this feature, because it brings in many crates for one test.
const QLOG: &str = "--features=cluster-manager/qlog";

/// Selects the build of the gate and the suites, in which the stack is optimised and the long tests run. Assertions stay on.
pub(crate) const OPTIMISED: &str = "--config=.cargo/optimised.toml";

/// The variable with which tests of two sizes take their full form.
pub(crate) const FULL_SIZE: (&str, &str) = ("CLUSTER_FULL_SIZE", "1");

/// Selects the long campaigns.
pub(crate) const CAMPAIGNS: &str = "--test=campaigns";

/// The package that has the tests of the testkit and of the simulator's library a second time, for plain `cargo test`.
pub(crate) const TESTKIT_TESTS: &str = "testkit-tests";

/// The package that gives the others the features that they have in the whole workspace.
pub(crate) const SAME_FEATURES: &str = "same-features";

/// The `protoc` that raft-rs brings does not run on Apple silicon.
pub(crate) fn is_buildable(package: &str) -> bool {
    let lacks_protoc = cfg!(all(target_os = "macos", target_arch = "aarch64")) && std::env::var_os("PROTOC").is_none();
    !(package == "raft_rs" && lacks_protoc)
}

/// Always the same packages and features, so that nothing is built twice.
pub(crate) fn selection() -> Vec<&'static str> {
    let packages: &[&str] =
        if is_buildable("raft_rs") { &["--workspace"] } else { &["--workspace", "--exclude", "raft_rs"] };
    [packages, &["--exclude", TESTKIT_TESTS], &FEATURES, &[QLOG]].concat()
}

/// Some packages, with the features that they have in the [whole workspace](selection), so that the build of
/// their dependencies is shared.
pub(crate) fn selection_of(packages: &BTreeSet<&str>) -> Vec<String> {
    [plain_selection_of(packages), vec![QLOG.to_owned()]].concat()
}

/// Some packages, on the build of plain `cargo test`.
pub(crate) fn plain_selection_of(packages: &BTreeSet<&str>) -> Vec<String> {
    let is_selected = |feature: &&str| feature.split_once('/').is_some_and(|(package, _)| packages.contains(package));
    let features = FEATURES[1].split(',').filter(is_selected).map(|feature| format!("--features={feature}"));
    let packages = packages.iter().chain(&[SAME_FEATURES]).map(|package| format!("--package={package}"));
    packages.chain(features).collect()
}

/// Builds one binary, and returns its path.
pub(crate) fn program(root: &Path, name: &str) -> Result<String, String> {
    Built::targets(root, &[&format!("--bin={name}")])?.program(name).map(str::to_owned)
}

/// What cargo said of every target that it built.
#[derive(Debug)]
pub(crate) struct Built(Vec<Value>);

/// A program that holds tests.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TestProgram<'a> {
    /// The name of its package's folder.
    pub(crate) package: &'a str,
    /// Cargo's name of its package, and the kind and the name of its target.
    pub(crate) package_name: &'a str,
    pub(crate) kind: &'a str,
    pub(crate) name: &'a str,
    /// The file or folder in `tests`; empty for unit tests.
    pub(crate) target: &'a str,
    /// Its main file.
    pub(crate) source: &'a str,
    pub(crate) path: &'a str,
}

impl Built {
    /// What plain `cargo test` runs. The other functions make the optimised build.
    pub(crate) fn plain(root: &Path) -> Result<Self, String> {
        Self::by(root, &["test", "--no-run"])
    }

    /// The tests, binaries and examples of the whole workspace.
    pub(crate) fn workspace(root: &Path) -> Result<Self, String> {
        Self::by(root, &[&["test", "--no-run", OPTIMISED], &selection()[..]].concat())
    }

    pub(crate) fn campaigns(root: &Path) -> Result<Self, String> {
        Self::by(root, &[&["test", "--no-run", OPTIMISED, CAMPAIGNS], &selection()[..]].concat())
    }

    /// Only these targets, such as `--bin=cluster`, with the features that they have in the tests.
    pub(crate) fn targets(root: &Path, targets: &[&str]) -> Result<Self, String> {
        // Cargo adds the features of dev-dependencies only if it builds a test. This one of `outside-tools` is tiny.
        Self::by(root, &[&["build", "--profile=test", OPTIMISED, "--test=missing"], targets, &selection()[..]].concat())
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
            // An id ends with `#NAME@VERSION`, or with `#VERSION` if the name is that of the folder.
            let (_, id) = line["package_id"].as_str()?.rsplit_once('#')?;
            let package_name = id.split_once('@').map_or(package, |(name, _)| name);
            let (kind, name) = (line["target"]["kind"][0].as_str()?, line["target"]["name"].as_str()?);
            let target = if kind == "test" { name } else { "" };
            let source = line["target"]["src_path"].as_str()?;
            Some(TestProgram { package, package_name, kind, name, target, source, path: line["executable"].as_str()? })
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
