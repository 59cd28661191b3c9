//! The suite `idle`: finds the agent for the check in `crates/cluster-agent/tests/idle`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;

use crate::shell::{self, text_of};
use crate::{Outcome, build};

#[derive(Debug, Parser)]
pub(crate) struct Options {
    /// How long to run, in whole minutes and at least four
    #[arg(long, value_name = "TIME", default_value = "2h", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// The binary `cluster` [default: that of the tests]
    #[arg(long, value_name = "FILE")]
    agent: Option<PathBuf>,
}

pub(crate) fn run(root: &Path, Options { duration, agent }: Options) -> Outcome {
    let agent = match agent {
        Some(path) => path.canonicalize().map_err(|error| format!("{}: {error}", path.display()))?,
        None => build::program(root, "cluster")?.into(),
    };
    let args = [
        "-B",
        "crates/cluster-agent/tests/idle/idle.py",
        "--recipes=deploy/recipes",
        &format!("--agent={}", text_of(&agent)?),
        &format!("--seconds={}", duration.as_secs()),
    ];
    shell::run(root, "python3", &args)
}
