//! Line coverage, including the agent's processes: above 85 % of the workspace, and above 90 % of the links.

use std::path::Path;

use clap::Parser;

use crate::Outcome;
use crate::build::{self, CAMPAIGNS, FULL_SIZE, OPTIMISED};
use crate::shell::{self, has_cargo_command, run_with};

/// cargo-llvm-cov may replace the wrapper that turns the long tests on.
const LONG_TESTS: (&str, &str) = ("RUSTFLAGS", "--cfg=long_tests");

/// Files of tests, and all packages but those of [`LINKS`].
const NOT_LINKS: &str = "tests\\.rs$|crates/cluster-([^ipt]|types|testkit)|dev/|examples/|xtask/";

const LINKS: [&str; 3] = ["--package=cluster-identity", "--package=cluster-transport", "--package=cluster-pool"];

/// The tests of these, and those of the manager that are about links.
const OF_LINKS: [&str; 5] = [
    LINKS[0],
    LINKS[1],
    LINKS[2],
    "--package=cluster-manager",
    "--filterset=package(/^cluster-(identity|transport|pool)$/) | binary(loopback) | test(/^breaker::/)",
];

#[derive(Debug, Parser)]
pub(crate) struct Options {
    /// Only identity, transport and pool, with the tests that are about links
    #[arg(long = "links")]
    only_links: bool,
}

pub(crate) fn run(root: &Path, &Options { only_links }: &Options) -> Outcome {
    if !has_cargo_command("llvm-cov") || !has_cargo_command("nextest") {
        return Err("this needs `cargo install cargo-llvm-cov cargo-nextest --locked` and \
             `rustup component add llvm-tools-preview`"
            .into());
    }
    // Removes the data of earlier runs.
    shell::run(root, "cargo", &["llvm-cov", "clean", "--profraw-only"])?;
    let selection = if only_links { OF_LINKS.to_vec() } else { build::selection() };
    let tests = [&["llvm-cov", "nextest", "--no-report", OPTIMISED], &selection[..]].concat();
    run_with(root, &[FULL_SIZE, LONG_TESTS], "cargo", &tests)?;
    if !only_links {
        run_with(root, &[LONG_TESTS], "cargo", &[&tests[..], &[CAMPAIGNS]].concat())?;
    }
    let report = |args: &[&str]| shell::run(root, "cargo", &[&["llvm-cov", "report", "--summary-only"], args].concat());
    report(&[&LINKS[..], &["--ignore-filename-regex", NOT_LINKS, "--fail-under-lines", "90"]].concat())?;
    if only_links { Ok(()) } else { report(&["--fail-under-lines", "85"]) }
}
