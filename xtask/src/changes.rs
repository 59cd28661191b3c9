//! Which packages the changes since a commit can affect.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

use crate::shell::output;
use crate::tidy;

/// Files that tests read from outside their package, and those packages.
const READ_BY: &[(&str, &[&str])] = &[
    ("README.md", &["cluster-agent", "guide"]),
    (
        "dev/stored/",
        &[
            "cluster-agent",
            "cluster-durable",
            "cluster-manager",
            "cluster-replicas",
            "cluster-testkit",
            "raft_kv",
            "testkit-tests",
            "wallet",
        ],
    ),
    ("crates/cluster-grpc/tests/it/waits.rs", &["services"]),
    ("deploy/", &["cluster-agent", "wallet"]),
    ("dev/sim/src/", &["testkit-tests"]),
    ("docs/durable/", &["cluster-agent", "cluster-durable", "guide"]),
    ("docs/evaluation/", &["guide"]),
    ("docs/guide/", &["guide"]),
    ("docs/guide/fencing-sql.md", &["counter"]),
    ("docs/guide/grpc.md", &["cluster-grpc"]),
    ("docs/guide/replication.md", &["cluster-agent"]),
    ("docs/operations/", &["cluster-agent", "guide"]),
    ("docs/operations/durable-services.md", &["cluster-durable", "wallet"]),
    ("docs/reference/", &["cluster-agent", "guide"]),
    ("docs/reference/limits.md", &["cluster-pool"]),
    ("docs/reference/metrics.md", &["cluster-durable", "cluster-manager", "cluster-replicas"]),
    ("docs/start/", &["cluster-agent", "guide"]),
    ("docs/testing/", &["guide"]),
    ("examples/services/", &["cluster-grpc"]),
    ("fuzz/corpus/", &["cluster-gossip", "cluster-lifeline", "cluster-replicas", "cluster-transport"]),
];

/// Packages whose programs are started by the tests of one that does not depend on them, and those tests as a filter of
/// nextest. The wallet's programs include those of durable state.
pub(crate) const STARTED_BY: [(&str, &str); 3] = [
    ("wallet", "package(=cluster-agent) & (binary(=manual) | test(/^(durable|released)::/))"),
    ("replicated_store", "package(=cluster-agent) & binary(=manual)"),
    ("cluster-agent", "package(=replicated_store)"),
];

/// A change to one of these can affect every package.
const SHARED: [&str; 7] =
    [".cargo/", ".config/", "Cargo.lock", "Cargo.toml", "clippy.toml", "rust-toolchain.toml", "xtask/rustc-for-tests"];

/// The files that differ from a commit, committed or not, and the packages of the workspace.
pub(crate) struct Changes {
    files: Vec<String>,
    packages: Vec<Package>,
}

impl Changes {
    pub(crate) fn since(root: &Path, commit: &str) -> Result<Self, String> {
        let packages = tidy::packages(root)?.iter().filter_map(|package| Package::read(root, package)).collect();
        Ok(Self { files: changed(root, commit)?, packages })
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Whether the path of a changed file begins with this.
    pub(crate) fn has(&self, prefix: &str) -> bool {
        self.files.iter().any(|file| file.starts_with(prefix))
    }

    /// The packages that hold or read a changed file.
    pub(crate) fn edited(&self) -> BTreeSet<&str> {
        holding_or_reading(&self.files, &self.packages)
    }

    /// Those, and all that depend on them.
    pub(crate) fn affected(&self) -> BTreeSet<&str> {
        if SHARED.iter().any(|shared| self.has(shared)) {
            return self.packages.iter().map(|package| &*package.name).collect();
        }
        with_dependents(self.edited(), &self.packages)
    }

    pub(crate) fn any_of(&self, names: &BTreeSet<&str>, has: fn(&Package) -> bool) -> bool {
        self.packages.iter().any(|package| names.contains(&*package.name) && has(package))
    }
}

#[derive(Default)]
pub(crate) struct Package {
    name: String,
    /// Ends with a slash.
    folder: String,
    /// Those of its tests too.
    dependencies: Vec<String>,
    pub(crate) has_library: bool,
    pub(crate) has_campaigns: bool,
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

/// The packages that hold or read these files.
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
        let all = [package("cluster-shards", &[]), package("cluster-sites", &[])];
        let of = |file: &str| Vec::from_iter(holding_or_reading(&[file.to_owned()], &all));
        assert_eq!(of("crates/cluster-shards/src/main.rs"), ["cluster-shards"]);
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
