//! The suite `databases`: the wallet under load on the servers, poolers and fail-over tools that the gate does not have.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use clap::{Parser, ValueEnum};

use crate::shell::{self, text_of};
use crate::tests::{self, Doctests};
use crate::{Outcome, build};

#[derive(Debug, Parser)]
pub(crate) struct Options {
    /// What to run [default: all]
    parts: Vec<Part>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Thirty switch-overs and fail-overs; needs patroni and etcd
    Patroni,
    /// Reads go to a lagging standby; needs pgpool
    Pgpool,
    /// The oldest PostgreSQL that is supported; needs micromamba
    Oldest,
    /// The newest PostgreSQL of conda-forge; needs micromamba
    Newest,
}

pub(crate) fn run(root: &Path, Options { parts }: &Options) -> Outcome {
    let wallet = &build::program(root, "wallet")?;
    let parts = if parts.is_empty() { Part::value_variants() } else { parts };
    parts.iter().try_for_each(|part| match part {
        Part::Patroni => shell::run(root, wallet, &["patroni"]),
        Part::Pgpool => shell::run(root, wallet, &["pgpool"]),
        Part::Oldest => on_version(root, wallet, "postgresql=12"),
        Part::Newest => on_version(root, wallet, "postgresql"),
    })
}

/// Runs the tests of the stores, and a minute of faults.
fn on_version(root: &Path, wallet: &str, package: &str) -> Outcome {
    let failed = |error| format!("no temporary directory: {error}");
    let dir = tempfile::tempdir().map_err(failed)?;
    // The server runs as another user than root.
    fs::set_permissions(&dir, Permissions::from_mode(0o755)).map_err(failed)?;
    let prefix = dir.path().join("postgresql");
    shell::run(root, "micromamba", &["create", "-y", "-q", "-c", "conda-forge", "-p", text_of(&prefix)?, package])?;
    let programs = prefix.join("bin");
    shell::run(root, text_of(&programs.join("postgres"))?, &["--version"])?;
    let variables = [("CLUSTER_POSTGRES_BIN", text_of(&programs)?), ("CLUSTER_REQUIRE_TOOLS", "1")];
    let selection = build::selection_of(&["cluster-durable"].into());
    let modules = [
        "--test=it",
        "--",
        "bad_days::",
        "migrations::",
        "named_timers::",
        "passwords::",
        "postgres::",
        "rights::",
        "standbys::",
        "starting::",
    ];
    tests::run(root, &variables, &Vec::from_iter(selection.iter().map(String::as_str).chain(modules)), Doctests::Skip)?;
    shell::run_with(root, &variables, wallet, &["chaos", "--minutes=1"])
}
