//! Builds each crate alone, with only its own dependencies and features, and counts the crates that this brings in.

use std::collections::BTreeSet;
use std::path::Path;

use crate::Outcome;
use crate::shell::{output, run};

/// The crates and arguments to build with. Crates that support another cryptography library are built with all features
/// except that one: the validated library needs CMake and Go, and the suite `fips` tests it.
const ALONE: [(&str, &[&str]); 29] = [
    ("cluster-sites", &["--all-features"]),
    ("cluster-types", &[]),
    ("cluster-failure", &[]),
    ("cluster-failure", &["--all-features"]),
    ("cluster-lease", &[]),
    ("cluster-gossip", &[]),
    ("cluster-gossip", &["--all-features"]),
    ("cluster-identity", &[]),
    ("cluster-identity", &["--features", "mock"]),
    ("cluster-transport", &[]),
    ("cluster-transport", &["--features", "mock,qlog"]),
    ("cluster-pool", &[]),
    ("cluster-pool", &["--features", "mock,qlog"]),
    ("cluster-manager", &[]),
    ("cluster-manager", &["--features", "mock,qlog,dns"]),
    ("cluster-admin", &[]),
    ("cluster-agent", &[]),
    ("cluster-agent", &["--features", "full"]),
    ("cluster-grpc", &[]),
    ("cluster-shards", &[]),
    ("cluster-replicas", &[]),
    ("cluster-durable", &[]),
    ("cluster-durable", &["--no-default-features", "--features", "ring"]),
    ("cluster-durable", &["--no-default-features", "--features", "ring,postgres,sim"]),
    ("cluster-durable", &["--features", "node,opentelemetry"]),
    ("cluster-durable", &["--features", "tool"]),
    ("cluster-raft", &[]),
    ("cluster-testkit", &[]),
    ("cluster-testkit", &["--features", "mocks"]),
];

pub(crate) fn run_all(root: &Path) -> Outcome {
    let mut table = format!("{:<17} {:<15} {:>6}\n", "CRATE", "FEATURES", "CRATES");
    for (package, features) in ALONE {
        let of = ["--quiet", "--package", package];
        run(root, "cargo", &[&["check"], &of[..], features].concat())?;
        let count = count(root, package, features)?;
        let features = if features.is_empty() { "default" } else { "more" };
        table += &format!("{package:<17} {features:<15} {count:>6}\n");
    }
    print!("\n{table}");
    Ok(())
}

/// How many crates a package needs to be built, including itself.
fn count(root: &Path, package: &str, features: &[&str]) -> Result<usize, String> {
    let tree = ["tree", "--package", package, "--edges", "normal,build", "--prefix", "none", "--format", "{p}"];
    let tree = output(root, "cargo", &[&tree[..], features].concat())?;
    Ok(tree.lines().filter_map(|line| line.split(" (").next()).collect::<BTreeSet<_>>().len())
}
