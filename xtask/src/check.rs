//! `cargo xtask check`: the short loop. Format and tidy of everything, lints of what a change can affect, and the short
//! tests of what has changed.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

use crate::cli::Step;
use crate::shell::output;
use crate::tests::Doctests;
use crate::{Outcome, build, ci, tests, tidy};

/// Files that tests read from outside their package, and those packages.
const READ_BY: [(&str, &[&str]); 18] = [
    ("README.md", &["cluster-agent", "guide"]),
    ("compat/", &["cluster-agent", "cluster-manager", "cluster-pool", "guide", "raft_kv", "wallet", "xtask"]),
    ("deploy/grafana/", &["cluster-agent"]),
    ("deploy/prometheus/alerts.yml", &["cluster-agent"]),
    ("docs/durable/", &["cluster-durable", "guide"]),
    ("docs/durable/first-service.md", &["cluster-agent"]),
    ("docs/evaluation/", &["guide"]),
    ("docs/guide/", &["guide"]),
    ("docs/guide/fencing-sql.md", &["counter"]),
    ("docs/guide/grpc.md", &["cluster-grpc"]),
    ("docs/operations/", &["cluster-agent", "guide"]),
    ("docs/operations/durable-services.md", &["cluster-durable", "wallet"]),
    ("docs/reference/", &["cluster-agent", "guide"]),
    ("docs/reference/metrics.md", &["cluster-durable", "cluster-manager"]),
    ("docs/start/", &["cluster-agent", "guide"]),
    ("docs/testing/", &["guide"]),
    ("examples/services/", &["cluster-grpc"]),
    ("fuzz/corpus/", &["cluster-gossip", "cluster-pool"]),
];

/// A change to one of these can affect every package.
const SHARED: [&str; 5] = [".cargo/", "Cargo.lock", "Cargo.toml", "clippy.toml", "rust-toolchain.toml"];

/// Without `since`: what is not committed, or else the last commit.
pub(crate) fn run(root: &Path, since: Option<&str>) -> Outcome {
    let mut files = changed(root, since.unwrap_or("HEAD"))?;
    if files.is_empty() && since.is_none() {
        files = changed(root, "HEAD~1")?;
    }
    ci::run(root, &[Step::Format, Step::Tidy], &[])?;
    let all = Vec::from_iter(tidy::packages(root)?.iter().filter_map(|package| Package::read(root, package)));
    let tested = holding_or_reading(&files, &all);
    let is_shared = |file: &String| SHARED.iter().any(|shared| file.starts_with(shared));
    let changed = if files.iter().any(is_shared) { all.iter().map(|it| &*it.name).collect() } else { tested.clone() };
    if changed.is_empty() {
        println!("\n=== no package has changed: nothing is built");
        return Ok(());
    }
    let linted = with_dependents(changed, &all);
    let among =
        |names: &BTreeSet<&str>, has: fn(&Package) -> bool| all.iter().any(|it| names.contains(&*it.name) && has(it));
    let selection = build::selection_of(&linted);
    ci::lints(root, &Vec::from_iter(selection.iter().map(String::as_str)), among(&linted, |it| it.has_campaigns))?;
    if tested.is_empty() {
        return Ok(());
    }
    let doctests = if among(&tested, |it| it.has_library) { Doctests::Run } else { Doctests::Skip };
    let quiet = [("NEXTEST_NO_TESTS", "pass"), ("NEXTEST_STATUS_LEVEL", "fail")];
    let selection = build::plain_selection_of(&tested);
    tests::run_as_given(root, &quiet, &Vec::from_iter(selection.iter().map(String::as_str)), doctests)
}

#[derive(Default)]
struct Package {
    name: String,
    /// Ends with a slash.
    folder: String,
    /// Those of its tests too.
    dependencies: Vec<String>,
    has_library: bool,
    has_campaigns: bool,
}

impl Package {
    fn read(root: &Path, metadata: &Value) -> Option<Self> {
        let folder = Path::new(metadata["manifest_path"].as_str()?).parent()?.strip_prefix(root).ok()?;
        let name = |of: &Value| of["name"].as_str().map(str::to_owned);
        let targets = metadata["targets"].as_array()?;
        Some(Self {
            name: name(metadata)?,
            folder: format!("{}/", folder.display()),
            dependencies: metadata["dependencies"].as_array()?.iter().filter_map(name).collect(),
            has_library: targets.iter().any(|target| target["kind"][0] == "lib"),
            has_campaigns: targets.iter().any(|target| target["name"] == "campaigns"),
        })
    }
}

fn changed(root: &Path, since: &str) -> Result<Vec<String>, String> {
    let tracked = output(root, "git", &["diff", "--name-only", "--no-renames", "-z", since, "--"])?;
    let new = output(root, "git", &["ls-files", "--others", "--exclude-standard", "-z"])?;
    Ok(tracked.split_terminator('\0').chain(new.split_terminator('\0')).map(str::to_owned).collect())
}

/// The packages that hold or read these files. The tests of those that only depend on them are left to the gate.
fn holding_or_reading<'a>(files: &[String], all: &'a [Package]) -> BTreeSet<&'a str> {
    let has = |prefix: &str| files.iter().any(|file| file.starts_with(prefix));
    let holding = all.iter().filter(|package| has(&package.folder)).map(|package| package.name.as_str());
    let reading = READ_BY.iter().filter(|(path, _)| has(path)).flat_map(|(_, packages)| packages.iter().copied());
    holding.chain(reading).collect()
}

fn with_dependents<'a>(mut names: BTreeSet<&'a str>, all: &'a [Package]) -> BTreeSet<&'a str> {
    loop {
        let uses_one = |package: &&Package| package.dependencies.iter().any(|name| names.contains(name.as_str()));
        let Some(next) = all.iter().filter(uses_one).find(|package| !names.contains(&*package.name)) else {
            return names;
        };
        names.insert(&next.name);
    }
}

#[cfg(test)]
mod choice {
    use super::*;

    fn package(name: &str, dependencies: &[&str]) -> Package {
        let dependencies = dependencies.iter().map(ToString::to_string).collect();
        Package { name: name.into(), folder: format!("crates/{name}/"), dependencies, ..Package::default() }
    }

    #[test]
    fn a_file_selects_the_package_that_holds_it_and_those_that_read_it() {
        let all = [package("cluster-sim", &[]), package("cluster-sites", &[])];
        let of = |file: &str| Vec::from_iter(holding_or_reading(&[file.to_owned()], &all));
        assert_eq!(of("crates/cluster-sim/src/main.rs"), ["cluster-sim"]);
        assert_eq!(of("crates/cluster-sites/README.md"), ["cluster-sites"]);
        assert_eq!(of("docs/guide/streams.md"), ["guide"]);
        assert_eq!(of("docs/guide/fencing-sql.md"), ["counter", "guide"]);
        assert_eq!(of("README.md"), ["cluster-agent", "guide"]);
        assert_eq!(of("CHANGELOG.md"), [""; 0]);
    }

    #[test]
    fn a_change_affects_what_uses_it_at_any_distance_and_nothing_below_it() {
        let all = [
            package("top", &["middle"]),
            package("middle", &["low", "top"]),
            package("low", &[]),
            package("apart", &["low"]),
        ];
        assert_eq!(with_dependents(["middle"].into(), &all), ["middle", "top"].into());
        assert_eq!(with_dependents(["low"].into(), &all), ["apart", "low", "middle", "top"].into());
    }
}
