//! Runs the tests, with cargo-nextest if it is installed, otherwise with cargo itself.

use std::io::{self, IsTerminal};
use std::path::Path;

use crate::build::{self, Built};
use crate::shell::{self, has_cargo_command, run_with, text_of};
use crate::{Outcome, failed_tests};

/// Unit tests, integration tests on loopback and in simulated worlds, and doctests.
pub(crate) fn test(root: &Path, args: &[String]) -> Outcome {
    test_with(root, &[], &Vec::from_iter(args.iter().map(String::as_str)))
}

/// Runs tests of the whole workspace. With arguments, only what they request is run.
pub(crate) fn test_with(root: &Path, variables: &[(&str, &str)], args: &[&str]) -> Outcome {
    let doctests = if args.is_empty() { Doctests::Run } else { Doctests::Skip };
    run(root, variables, &[&build::selection(), args].concat(), doctests)
}

/// What to do after the other tests. nextest runs no doctest, and plain cargo not those of the largest libraries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Doctests {
    Run,
    Skip,
}

/// Runs tests on the optimised build, so with the long ones.
pub(crate) fn run(root: &Path, variables: &[(&str, &str)], args: &[&str], doctests: Doctests) -> Outcome {
    run_as_given(root, variables, &[&[build::OPTIMISED], args].concat(), doctests)
}

/// Runs tests on the build that `args` select, and then lists those that lacked an outside tool.
pub(crate) fn run_as_given(root: &Path, variables: &[(&str, &str)], args: &[&str], doctests: Doctests) -> Outcome {
    let failed = |error| format!("the list of skipped tests cannot be kept in a temporary file: {error}");
    let list = tempfile::NamedTempFile::new().map_err(failed)?;
    let variables = [variables, &[("CLUSTER_SKIPPED_TESTS", text_of(list.path())?)]].concat();
    let outcome = call_runner(root, &variables, args, doctests);
    let skipped = std::fs::read_to_string(&list).map_err(failed)?;
    if !skipped.is_empty() {
        print!("\n=== these count as passed above; to run them, install their tools\n{skipped}");
    }
    outcome
}

fn call_runner(root: &Path, variables: &[(&str, &str)], args: &[&str], doctests: Doctests) -> Outcome {
    let threads = threads();
    let variables = [variables, &[("NEXTEST_TEST_THREADS", &threads)]].concat();
    let nextest = [&["nextest", "run"], args].concat();
    if !has_cargo_command("nextest") {
        run_with(root, &variables, "cargo", &[&["test", "--quiet"], args].concat())?;
    } else if io::stderr().is_terminal() {
        // Through a pipe, nextest would show no colours and no progress bar.
        run_with(root, &variables, "cargo", &nextest)?;
    } else {
        failed_tests::run_nextest(&mut shell::announce(root, &variables, "cargo", &nextest)?.0)?.0?;
    }
    if doctests == Doctests::Run { run_doctests(root, args) } else { Ok(()) }
}

/// Half of all test time is spent waiting, so two more than there are cores.
pub(crate) fn threads() -> String {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::env::var("NEXTEST_TEST_THREADS").unwrap_or_else(|_| (cores + 2).to_string())
}

pub(crate) fn run_doctests(root: &Path, args: &[&str]) -> Outcome {
    shell::run(root, "cargo", &[&["test", "--doc", "--quiet"], args].concat())
}

/// The packages through which certificates and packets pass.
const ON_CRYPTO: [&str; 5] =
    ["cluster-identity", "cluster-transport", "cluster-pool", "cluster-manager", "cluster-agent"];

/// Runs the tests of everything that uses cryptography with another library, in a separate target directory, so that
/// the build with ring is kept.
pub(crate) fn crypto(root: &Path, library: &str) -> Outcome {
    let features = ON_CRYPTO.map(|package| format!("{package}/{library}")).join(",") + ",cluster-agent/process-tests";
    let target = crate::target(root).join("crypto").display().to_string();
    let mut args = vec![build::OPTIMISED, "--no-default-features", "--features", &features, "--target-dir", &target];
    args.extend(ON_CRYPTO.iter().flat_map(|package| ["-p", package]));
    let runner: &[&str] =
        if has_cargo_command("nextest") { &["nextest", "run"] } else { &["test", "--tests", "--quiet"] };
    run_with(root, &[build::FULL_SIZE], "cargo", &[runner, &args[..]].concat())
}

/// Runs every example of every crate to its end. Those of the testkit are long simulations.
pub(crate) fn examples(root: &Path) -> Outcome {
    let built = Built::targets(root, &["--examples"])?;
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
        shell::run(root, built.program(&name)?, &[])?;
    }
    Ok(())
}

/// Lets schemathesis compare an agent's answers with its description.
pub(crate) fn openapi(root: &Path) -> Outcome {
    shell::run(root, "bash", &["crates/cluster-agent/tests/openapi/check.sh", &build::program(root, "cluster")?])
}

/// Calls an agent with clients that are generated from its description.
pub(crate) fn clients(root: &Path) -> Outcome {
    let selection = build::selection_of(&["cluster-agent"].into());
    let mut args = vec!["test", build::OPTIMISED, "--test=it"];
    args.extend(selection.iter().map(String::as_str).chain(["--", "generated_clients::", "--include-ignored"]));
    run_with(root, &[("CLUSTER_REQUIRE_TOOLS", "1")], "cargo", &args)
}
