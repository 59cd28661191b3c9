//! Runs the tests, with cargo-nextest if it is installed, otherwise with cargo itself.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use crate::Outcome;
use crate::shell::{has_cargo_command, run};

/// The features that are tested in addition to the defaults.
pub(crate) const FEATURES: [&str; 2] = [
    "--features",
    "cluster-agent/full,cluster-testkit/mocks,cluster-testkit/planted,cluster-sim/planted,cluster-pool/lz4,cluster-pool/zstd",
];

/// The variable that makes cargo build tests faster, unless the user has a wrapper of their own. Cargo shares what it
/// builds with and without it.
pub(crate) fn wrapper(root: &Path) -> Option<(&'static str, PathBuf)> {
    std::env::var_os("RUSTC_WRAPPER").is_none().then(|| ("RUSTC_WRAPPER", root.join("xtask/rustc-for-tests")))
}

/// Runs cargo on the whole workspace, always with the same features, so that nothing is built twice.
fn cargo(root: &Path, variables: &[String], command: &[&str], args: &[&str]) -> Outcome {
    let wrapper = wrapper(root).map(|(name, path)| format!("{name}={}", path.display()));
    let variables: Vec<&str> = variables.iter().chain(&wrapper).map(String::as_str).collect();
    // The `protoc` that raft-rs brings does not run on Apple silicon.
    let lacks_protoc = cfg!(all(target_os = "macos", target_arch = "aarch64")) && std::env::var_os("PROTOC").is_none();
    let packages: &[&str] = if lacks_protoc { &["--workspace", "--exclude", "raft_rs"] } else { &["--workspace"] };
    run(root, "env", &[&variables[..], &["cargo"], command, packages, &FEATURES[..], args].concat())
}

/// Everything that needs no privileges: unit tests, integration tests on loopback, and doctests.
pub(crate) fn test(root: &Path, args: &[String]) -> Outcome {
    test_with(root, &[], &Vec::from_iter(args.iter().map(String::as_str)))
}

fn test_with(root: &Path, variables: &[String], args: &[&str]) -> Outcome {
    if !has_cargo_command("nextest") {
        return cargo(root, variables, &["test", "--quiet"], args);
    }
    // Half of all test time is spent waiting, so one more than there are cores.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = std::env::var("NEXTEST_TEST_THREADS").unwrap_or_else(|_| (cores + 1).to_string());
    cargo(root, &[variables, &[format!("NEXTEST_TEST_THREADS={threads}")]].concat(), &["nextest", "run"], args)?;
    // nextest runs no doctests. With arguments from the caller, only what was requested is run.
    if args.is_empty() { doctests(root) } else { Ok(()) }
}

fn doctests(root: &Path) -> Outcome {
    cargo(root, &[], &["test", "--doc", "--quiet"], &[])
}

/// The tests of some packages, and all doctests: cargo cannot select those without building another set of features.
pub(crate) fn of_packages(root: &Path, packages: &BTreeSet<&str>) -> Outcome {
    if !has_cargo_command("nextest") {
        println!("\n=== cargo-nextest is not installed, which selects tests from one build: all tests are run");
        return test(root, &[]);
    }
    let filter: Vec<String> = packages.iter().map(|package| format!("package(={package})")).collect();
    let args = ["--no-tests=pass", "--status-level=fail", "--filterset", &filter.join(" | ")];
    test_with(root, &[], &args).and_then(|()| doctests(root))
}

/// The scenarios, the property tests and the interleavings, with seeds from the clock. A failure names its seed.
pub(crate) fn fresh(root: &Path) -> Outcome {
    let seed = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let scenarios = crate::sim::run(root, &["--each", "2", "--fresh"].map(String::from));
    let variables = ["PROPTEST_RNG_SEED", "SHUTTLE_RANDOM_SEED"].map(|name| format!("{name}={seed}"));
    test_with(root, &variables, &[]).and(scenarios)
}

/// The packages through which certificates and packets pass.
const ON_CRYPTO: [&str; 5] =
    ["cluster-identity", "cluster-transport", "cluster-pool", "cluster-manager", "cluster-agent"];

/// Runs the tests of everything that uses cryptography with another library, in a separate target directory, so that
/// the build with ring is kept.
pub(crate) fn crypto(root: &Path, library: &str) -> Outcome {
    let features = ON_CRYPTO.map(|package| format!("{package}/{library}")).join(",");
    let target = crate::target(root).join("crypto").display().to_string();
    let mut args = vec!["--no-default-features", "--features", &features, "--target-dir", &target];
    args.extend(ON_CRYPTO.iter().flat_map(|package| ["-p", package]));
    let runner: &[&str] =
        if has_cargo_command("nextest") { &["nextest", "run"] } else { &["test", "--tests", "--quiet"] };
    run(root, "cargo", &[runner, &args[..]].concat())
}

/// Runs every example of every crate to its end. Builds them as the tests do, so that the build is reused.
pub(crate) fn examples(root: &Path) -> Outcome {
    cargo(root, &[], &["build", "--quiet", "--examples"], &[])?;
    let built = crate::target(root);
    let mut found = Vec::new();
    for package in std::fs::read_dir(root.join("crates")).map_err(|e| e.to_string())?.flatten() {
        let Ok(examples) = std::fs::read_dir(package.path().join("examples")) else { continue };
        found.extend(
            examples.flatten().filter_map(|file| Some(file.path().file_stem()?.to_string_lossy().into_owned())),
        );
    }
    found.sort();
    if found.is_empty() {
        return Err("no crate has an example".into());
    }
    for name in found {
        let example = built.join("debug/examples").join(name);
        run(root, &example.display().to_string(), &[])?;
    }
    Ok(())
}
