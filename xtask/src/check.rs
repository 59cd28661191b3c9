//! `cargo xtask check`: the short loop. Format, tidy and lints of everything, and the tests of what has changed.

use std::collections::BTreeSet;
use std::path::Path;

use crate::cli::{CiArgs, Step};
use crate::shell::output;
use crate::{Outcome, ci, tests, tidy};

/// Files that tests read from outside their package, and those packages.
const READ_BY: [(&str, &[&str]); 11] = [
    ("README.md", &["guide"]),
    ("compat/", &["cluster-agent", "cluster-manager", "guide", "raft_kv", "wallet"]),
    ("docs/guide/", &["guide"]),
    ("docs/guide/from-tonic.md", &["cluster-grpc"]),
    ("examples/services/", &["cluster-grpc"]),
    ("deploy/prometheus/alerts.yml", &["cluster-agent"]),
    ("docs/health.md", &["cluster-agent"]),
    ("docs/identity.md", &["cluster-agent"]),
    ("docs/metrics.md", &["cluster-agent"]),
    ("docs/settings.md", &["cluster-agent"]),
    ("fuzz/corpus/", &["cluster-gossip", "cluster-pool"]),
];

/// Without `since`: what is not committed, or else the last commit.
pub(crate) fn run(root: &Path, since: Option<&str>) -> Outcome {
    let mut files = changed(root, since.unwrap_or("HEAD"))?;
    if files.is_empty() && since.is_none() {
        files = changed(root, "HEAD~1")?;
    }
    ci::run(root, &CiArgs { only: vec![Step::Format, Step::Tidy, Step::Lints], from: None })?;
    let folder = |package: &serde_json::Value| {
        let dir = Path::new(package["manifest_path"].as_str()?).parent()?.strip_prefix(root).ok()?;
        Some((format!("{}/", dir.display()), package["name"].as_str()?.to_owned()))
    };
    let folders: Vec<(String, String)> = tidy::packages(root)?.iter().filter_map(folder).collect();
    let packages = packages_of(&files, &folders);
    if packages.is_empty() {
        println!("\n=== no package has changed: no test is run");
        return Ok(());
    }
    tests::of_packages(root, &packages)
}

fn changed(root: &Path, since: &str) -> Result<Vec<String>, String> {
    let tracked = output(root, "git", &["diff", "--name-only", "--no-renames", "-z", since, "--"])?;
    let new = output(root, "git", &["ls-files", "--others", "--exclude-standard", "-z"])?;
    Ok(tracked.split_terminator('\0').chain(new.split_terminator('\0')).map(str::to_owned).collect())
}

/// The packages that hold or read these files. Those that only depend on them are left to the gate.
fn packages_of<'a>(files: &[String], folders: &'a [(String, String)]) -> BTreeSet<&'a str> {
    let has = |prefix: &str| files.iter().any(|file| file.starts_with(prefix));
    let holding = folders.iter().filter(|(folder, _)| has(folder)).map(|(_, package)| package.as_str());
    let reading = READ_BY.iter().filter(|(path, _)| has(path)).flat_map(|(_, packages)| packages.iter().copied());
    holding.chain(reading).collect()
}

#[cfg(test)]
mod choice {
    use super::*;

    #[test]
    fn a_file_selects_the_package_that_holds_it_and_those_that_read_it() {
        let folders = [("crates/cluster-sim/", "cluster-sim"), ("crates/cluster-sites/", "cluster-sites")];
        let folders = folders.map(|(folder, package)| (folder.to_owned(), package.to_owned()));
        let of = |file: &str| Vec::from_iter(packages_of(&[file.to_owned()], &folders));
        assert_eq!(of("crates/cluster-sim/src/main.rs"), ["cluster-sim"]);
        assert_eq!(of("crates/cluster-sites/README.md"), ["cluster-sites"]);
        assert_eq!(of("docs/guide/streams.md"), ["guide"]);
        assert_eq!(of("CHANGELOG.md"), [""; 0]);
    }
}
