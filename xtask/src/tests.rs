//! Runs the tests, with cargo-nextest if it is installed, otherwise with cargo itself.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::UNIX_EPOCH;

use crate::Outcome;
use crate::build::{self, Built};
use crate::shell::{has_cargo_command, run, run_with, text_of};

/// Runs cargo on the whole workspace.
fn cargo(root: &Path, variables: &[(&str, &str)], command: &[&str], args: &[&str]) -> Outcome {
    run_with(root, variables, "cargo", &[command, &build::selection(), args].concat())
}

/// Unit tests, integration tests on loopback and in simulated worlds, and doctests.
pub(crate) fn test(root: &Path, args: &[String]) -> Outcome {
    test_with(root, &[], &Vec::from_iter(args.iter().map(String::as_str)))
}

/// The long campaigns in simulated worlds.
pub(crate) fn campaigns(root: &Path, args: &[String]) -> Outcome {
    test_with(root, &[], &Vec::from_iter(build::CAMPAIGNS.into_iter().chain(args.iter().map(String::as_str))))
}

/// Runs tests, and then lists those that lacked an outside tool.
fn test_with(root: &Path, variables: &[(&str, &str)], args: &[&str]) -> Outcome {
    let failed = |error| format!("the list of skipped tests cannot be kept in a temporary file: {error}");
    let list = tempfile::NamedTempFile::new().map_err(failed)?;
    let outcome = run_tests(root, &[variables, &[("CLUSTER_SKIPPED_TESTS", text_of(list.path())?)]].concat(), args);
    let skipped = std::fs::read_to_string(&list).map_err(failed)?;
    if !skipped.is_empty() {
        print!("\n=== these count as passed above; to run them, install their tools\n{skipped}");
    }
    outcome
}

fn run_tests(root: &Path, variables: &[(&str, &str)], args: &[&str]) -> Outcome {
    if !has_cargo_command("nextest") {
        return cargo(root, variables, &["test", "--quiet"], args);
    }
    // Half of all test time is spent waiting, so two more than there are cores.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = std::env::var("NEXTEST_TEST_THREADS").unwrap_or_else(|_| (cores + 2).to_string());
    cargo(root, &[variables, &[("NEXTEST_TEST_THREADS", &threads)]].concat(), &["nextest", "run"], args)?;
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
    let seed = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().to_string();
    let scenarios = crate::sim::run(root, &["--each", "2", "--fresh"].map(String::from));
    let variables = ["PROPTEST_RNG_SEED", "SHUTTLE_RANDOM_SEED"].map(|name| (name, seed.as_str()));
    test_with(root, &variables, &[]).and(test_with(root, &variables, &build::CAMPAIGNS)).and(scenarios)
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

/// Runs every example of every crate to its end.
pub(crate) fn examples(root: &Path) -> Outcome {
    let built = Built::workspace(root)?;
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
        run(root, built.program(&name)?, &[])?;
    }
    Ok(())
}

/// Lets schemathesis compare an agent's answers with its description.
pub(crate) fn openapi(root: &Path) -> Outcome {
    run(root, "bash", &["crates/cluster-agent/tests/openapi/check.sh", Built::workspace(root)?.program("cluster")?])
}

/// Calls an agent with clients that are generated from its description.
pub(crate) fn clients(root: &Path) -> Outcome {
    let args = ["--test", "it", "--", "generated_clients::", "--include-ignored"];
    cargo(root, &[("CLUSTER_REQUIRE_TOOLS", "1")], &["test"], &args)
}
