//! The gate's two runs of tests: the README's command, and then on the optimised build what that has left out.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use crate::build::{self, Built, TestProgram};
use crate::changes::STARTED_BY;
use crate::tests::{self, Doctests};
use crate::{Outcome, failed_tests, shell, slowest_tests, tidy};

/// Unlike nextest, cargo ends no test that hangs. It names one after a minute. This leaves time for a first build.
const PLAIN_LIMIT: Duration = Duration::from_secs(45 * 60);

pub(super) struct Builds {
    pub(super) plain: Built,
    pub(super) optimised: Built,
}

/// The packages to test; `None` for all.
type Packages<'a> = Option<&'a BTreeSet<&'a str>>;

/// The README's test command, with the limit of open files that a shell on Linux begins with.
pub(super) fn plain(root: &Path, packages: Packages<'_>) -> Outcome {
    let mut line = "ulimit -Sn 1024 && cargo test --no-fail-fast".to_owned();
    if let Some(packages) = packages {
        let members = tidy::default_members(root)?;
        let chosen = members.iter().filter(|name| packages.contains(name.as_str()) || *name == build::SAME_FEATURES);
        line.extend(chosen.map(|name| format!(" --package={name}")));
    }
    println!("\n=== {line}");
    failed_tests::run_cargo_test(shell::command("sh").args(["-c", &line]).current_dir(root), PLAIN_LIMIT)
}

/// The tests and doctests that [`plain`] does not run, followed by a list of the slowest. Plain cargo cannot choose
/// tests by their program, so without nextest it repeats the others.
pub(super) fn optimised(root: &Path, builds: &Builds, packages: Packages<'_>) -> Outcome {
    let args = [&[build::OPTIMISED], &build::selection()[..]].concat();
    if !shell::has_cargo_command("nextest") {
        return tests::run_as_given(root, &[], &args, Doctests::Run);
    }
    let is_chosen = |package: &str| packages.is_none_or(|packages| packages.contains(package));
    let mut filters =
        Vec::from_iter(STARTED_BY.iter().filter(|(it, _)| is_chosen(it)).map(|(_, tests)| (*tests).to_owned()));
    for program in builds.optimised.test_programs().filter(|program| is_chosen(program.package_name)) {
        let twin = builds.plain.test_programs().find(|other| is_same_file(other.source, program.source));
        filters.extend(filter(&program, twin.map(|twin| only_in(&program, &twin)).transpose()?));
    }
    if filters.is_empty() {
        return doctests(root, is_chosen);
    }
    let nextest = [&["nextest", "run", "--no-tests=pass"], &args[..]].concat();
    let mut command = shell::announce(root, &[("NEXTEST_TEST_THREADS", &tests::threads())], "cargo", &nextest)?.0;
    let (outcome, output) = failed_tests::run_nextest(command.args(filters.iter().flat_map(|filter| ["-E", filter])))?;
    print!("\n=== the slowest tests\n{}", slowest_tests::table(&output));
    outcome.and(doctests(root, is_chosen))
}

/// `testkit-tests` names its files by other paths.
fn is_same_file(one: &str, other: &str) -> bool {
    Path::new(one).canonicalize().is_ok_and(|one| Path::new(other).canonicalize().is_ok_and(|other| one == other))
}

/// The tests that one program runs and the other does not, and those of qlog, which the plain build lacks.
fn only_in(one: &TestProgram<'_>, other: &TestProgram<'_>) -> Result<Vec<String>, String> {
    let run_by = |program: &TestProgram<'_>| -> Result<BTreeSet<String>, String> {
        let ignored = BTreeSet::from_iter(program.names(&["--ignored"])?);
        Ok(program.names(&[])?.into_iter().filter(|name| !ignored.contains(name)).collect())
    };
    let repeated = run_by(other)?;
    Ok(run_by(one)?.into_iter().filter(|name| !repeated.contains(name) || name.contains("qlog")).collect())
}

/// Selects these tests of a program in nextest's language, or all of them.
fn filter(program: &TestProgram<'_>, tests: Option<Vec<String>>) -> Option<String> {
    let TestProgram { package_name, kind, name, .. } = program;
    let whole = format!("package(={package_name}) & kind(={kind}) & binary(={name})");
    let Some(tests) = tests else { return Some(whole) };
    let tests = Vec::from_iter(tests.iter().map(|test| format!("test(={test})")));
    (!tests.is_empty()).then(|| format!("{whole} & ({})", tests.join(" | ")))
}

fn doctests(root: &Path, is_chosen: impl Fn(&str) -> bool) -> Outcome {
    let (all, plain) = (tidy::packages(root)?, tidy::default_members(root)?);
    let left_out = BTreeSet::from_iter(all.iter().filter_map(|package| {
        let name = package["name"].as_str()?;
        let library: &Value = package["targets"].as_array()?.iter().find(|target| target["kind"][0] == "lib")?;
        let has_run = library["doctest"] == true && plain.iter().any(|member| member == name);
        (!has_run && is_chosen(name) && build::is_buildable(name)).then_some(name)
    }));
    if left_out.is_empty() {
        return Ok(());
    }
    let selection = build::selection_of(&left_out);
    tests::run_doctests(
        root,
        &Vec::from_iter([build::OPTIMISED].into_iter().chain(selection.iter().map(String::as_str))),
    )
}

#[cfg(test)]
mod filters {
    use super::*;

    #[test]
    fn a_program_runs_whole_unless_the_plain_build_has_it_too() {
        let program = TestProgram {
            package: "p",
            package_name: "pool",
            kind: "test",
            name: "it",
            target: "it",
            source: "",
            path: "",
        };
        let whole = "package(=pool) & kind(=test) & binary(=it)";
        assert_eq!(filter(&program, None).unwrap(), whole);
        assert_eq!(filter(&program, Some(Vec::new())), None);
        let long = vec!["a::b".to_owned(), "c".to_owned()];
        assert_eq!(filter(&program, Some(long)).unwrap(), format!("{whole} & (test(=a::b) | test(=c))"));
    }
}
