//! Checks that commands which are to share a build give each crate the same features. See `dev/same-features`.

use std::collections::BTreeSet;

use crate::{build, shell, tidy};

/// A line for each crate that a command would build, with its features.
fn crates(edges: &str, selection: &[impl AsRef<str>]) -> BTreeSet<String> {
    let mut args = vec!["tree", "--locked", "--prefix=none", "--format={p} with {f}", "--edges", edges];
    args.extend(selection.iter().map(AsRef::as_ref));
    let tree = shell::output(&crate::root(), "cargo", &args).unwrap();
    tree.lines().filter(|line| line.contains(" with")).map(|line| line.replace(" (*)", "")).collect()
}

/// The crate's name and version.
fn id(line: &str) -> String {
    line.split_once(" with").unwrap().0.to_owned()
}

#[track_caller]
fn assert_shared(part: &BTreeSet<String>, whole: &BTreeSet<String>, who: &str) {
    let name = |line: &str| line.split(' ').next().map(str::to_owned);
    let others = |line: &String| Vec::from_iter(whole.iter().filter(|other| name(other) == name(line)).cloned());
    let lacking = Vec::from_iter(part.difference(whole).map(|line| (line, others(line))));
    assert!(
        !part.is_empty() && lacking.is_empty(),
        "{who} builds the first, and should build the second: {lacking:#?}"
    );
}

#[test]
fn the_two_demos_share_one_build() {
    let both = crates("normal,build", &["--package=cluster-agent", "--package=wallet"]);
    let mut agent = crates("normal,build", &[""; 0]);
    // The other default members add their features to the agent's crates, but `cargo run` does not build them.
    let built = BTreeSet::from_iter(crates("normal,build", &["--package=cluster-agent"]).iter().map(|line| id(line)));
    agent.retain(|line| built.contains(&id(line)));
    assert_shared(&agent, &both, "`cargo run`");
    assert_shared(&crates("normal,build", &["--package=wallet"]), &both, "the wallet");
}

/// Among all edges, the copy of a crate that build scripts use can hide a difference in the other.
const EDGES: [&str; 2] = ["normal,build,dev", "normal,dev,no-proc-macro"];

#[test]
fn the_tests_of_any_package_share_the_build_of_the_gate() {
    for edges in EDGES {
        let all = crates(edges, &build::selection());
        for package in tidy::packages(&crate::root()).unwrap() {
            let name = package["name"].as_str().unwrap();
            if name != build::TESTKIT_TESTS {
                assert_shared(&crates(edges, &build::selection_of(&[name].into())), &all, name);
            }
        }
    }
}

#[test]
fn the_tests_of_one_library_share_the_build_of_plain_cargo_test() {
    for edges in EDGES {
        let plain = crates(edges, &[""; 0]);
        for name in tidy::default_members(&crate::root()).unwrap().into_iter().chain(["cluster-testkit".into()]) {
            assert_shared(&crates(edges, &["--package=same-features", "--package", &name]), &plain, &name);
        }
    }
}

#[test]
fn plain_cargo_test_builds_nothing_that_only_benchmarks_campaigns_or_qlog_need() {
    let plain = crates(EDGES[0], &[""; 0]);
    let has = |name| plain.iter().any(|line| line.split(' ').next() == Some(name));
    assert_eq!(["proptest", "criterion", "divan", "plotters", "qlog"].map(has), [true, false, false, false, false]);
}
