//! Checks that something runs each test: plain `cargo test`, the gate, a suite, or a command that the manual names.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use clap::ValueEnum;
use serde_json::Value;

use crate::build::Built;
use crate::suites::{self, Suite};
use crate::tidy::{self, Test, TestList};
use crate::{Outcome, campaigns, full_size, integration};

const MANUAL: &str = "docs/dev/testing.md";

/// The section of the manual whose table has the ignored tests that no suite runs.
const ON_REQUEST: &str = "## Tests on request";

pub(crate) fn check(root: &Path) -> Outcome {
    let builds = [Built::campaigns(root)?, Built::workspace(root)?];
    let tests = &TestList::of(&builds)?;
    let packages = tidy::packages(root)?;
    let manual = fs::read_to_string(root.join(MANUAL)).map_err(|error| format!("{MANUAL}: {error}"))?;
    let built = builds.iter().flat_map(Built::test_programs).map(|program| program.source).collect();
    let mut findings = unbuilt_programs(&packages, &built);
    findings.extend(ignored_tests(tests, &listed_on_request(&manual)));

    let with_campaigns = packages.iter().filter(|it| targets(it).any(|target| target["name"] == "campaigns"));
    let mut with_long_tests = full_size::packages(root)?;
    with_long_tests.extend(with_campaigns.filter_map(|package| package["name"].as_str().map(str::to_owned)));
    findings.extend(packages_without_suite(&with_long_tests));
    findings.extend(stale_samples(tests, &[campaigns::SAMPLES, &integration::SAMPLES.map(|(_, test)| test)].concat()));
    tidy::report("tiers", &findings)
}

fn targets(package: &Value) -> impl Iterator<Item = &Value> {
    package["targets"].as_array().into_iter().flatten()
}

/// Cargo leaves a program out in silence if it has `test = false`, or requires a feature that is off.
fn unbuilt_programs(packages: &[Value], built: &BTreeSet<&str>) -> Vec<String> {
    // The target of `same-features` is empty, and is not meant to be built.
    let is_selected = |package: &&Value| {
        package["name"].as_str().is_some_and(|name| name != "same-features" && crate::build::is_buildable(name))
    };
    let holds_tests = |target: &&Value| {
        let main_file = fs::read_to_string(target["src_path"].as_str().unwrap_or_default()).unwrap_or_default();
        let has_test_code = ["#[test]", "#[tokio::test", "#[cfg(test)]"].iter().any(|it| main_file.contains(it));
        matches!(target["kind"][0].as_str(), Some("test" | "lib")) || target["test"] == true || has_test_code
    };
    // Those of this package are the testkit's and the simulator's.
    let packages = packages.iter().filter(|package| package["name"] != crate::build::TESTKIT_TESTS);
    let sources = packages.filter(is_selected).flat_map(targets).filter(holds_tests);
    let unbuilt = sources.filter_map(|target| target["src_path"].as_str()).filter(|source| !built.contains(source));
    unbuilt
        .map(|source| {
            format!(
                "no tier builds the tests of {source}: set `test = true`, or add its features in xtask/src/build.rs"
            )
        })
        .collect()
}

/// The names in the first column of the manual's table.
fn listed_on_request(manual: &str) -> Vec<&str> {
    let section = manual.lines().skip_while(|line| *line != ON_REQUEST).skip(1).take_while(|it| !it.starts_with('#'));
    let first_cells = section.filter_map(|row| row.strip_prefix('|')?.split('|').next());
    first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect()
}

fn ignored_tests(tests: &TestList, on_request: &[&str]) -> Vec<String> {
    let is_in_suite = |test: &Test| integration::suite_of(&test.package, &test.target, &test.path).is_some();
    // A name that ends in `::` stands for a whole module.
    let is_listed = |test: &Test| {
        on_request.iter().any(|name| test.path == *name || name.ends_with("::") && test.path.starts_with(name))
    };
    let left_out = tests.iter().filter(|test| test.is_ignored && !is_in_suite(test) && !is_listed(test));
    left_out
        .map(|Test { package, path, .. }| {
            format!(
                "no tier runs the ignored test `{path}` of {package}: give it a short form, or a stage in \
                 xtask/src/integration/plan.rs (see {MANUAL})"
            )
        })
        .collect()
}

fn packages_without_suite(with_long_tests: &BTreeSet<String>) -> Vec<String> {
    let in_suites = suites::packages(Suite::value_variants());
    let left_out = with_long_tests.iter().filter(|package| !in_suites.contains(package.as_str()));
    left_out
        .map(|it| format!("no suite runs the campaigns or long tests of {it}: add it in xtask/src/suites.rs"))
        .collect()
}

/// A test runner accepts a name that matches nothing.
fn stale_samples(tests: &TestList, samples: &[&str]) -> Vec<String> {
    let stale = samples.iter().filter(|sample| !tests.iter().any(|test| test.path == **sample));
    stale.map(|sample| format!("the gate's sample `{sample}` is no test: correct `SAMPLES` in xtask")).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn ignored(package: &str, path: &str) -> TestList {
        TestList::new(vec![Test { package: package.into(), target: "it".into(), path: path.into(), is_ignored: true }])
    }

    #[test]
    fn an_ignored_test_needs_a_suite_or_a_row_in_the_manual() {
        let manual = "| `early::a` |\n## Tests on request\n`prose::a`\n| `big::a`, `timed::` | `command::a` |\n## Next\n| `late::a` |";
        let is_refused = |package, path| !ignored_tests(&ignored(package, path), &listed_on_request(manual)).is_empty();
        for path in ["big::a", "timed::any", "network::cut"] {
            assert!(!is_refused("cluster-agent", path), "{path}");
        }
        for path in ["big::ab", "early::a", "prose::a", "command::a", "late::a", "measured::a"] {
            assert!(is_refused("cluster-agent", path), "{path}");
        }
        assert!(is_refused("cluster-pool", "network::cut"));
    }

    #[test]
    fn a_test_program_that_cargo_leaves_out_is_refused() {
        let target = |kind, source| json!({ "kind": [kind], "src_path": source, "test": false });
        let targets = [target("test", "built.rs"), target("test", "off.rs"), target("example", "demo.rs")];
        let findings = unbuilt_programs(&[json!({ "name": "a", "targets": targets })], &["built.rs"].into());
        assert!(matches!(&findings[..], [only] if only.contains("off.rs")), "{findings:?}");
    }

    #[test]
    fn long_tests_of_a_package_that_no_suite_has_are_refused() {
        let findings = packages_without_suite(&["counter".into(), "newcomer".into()].into());
        assert!(matches!(&findings[..], [only] if only.contains("newcomer")), "{findings:?}");
    }

    #[test]
    fn a_sample_that_was_renamed_is_refused() {
        let findings = stale_samples(&ignored("a", "m::new"), &["m::new", "m::old"]);
        assert!(matches!(&findings[..], [only] if only.contains("m::old")), "{findings:?}");
    }
}
