//! `cargo xtask idle`: finds the agent for the check in `crates/cluster-agent/tests/idle`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::shell::{self, text_of};
use crate::{Outcome, build};

pub(crate) fn run(root: &Path, duration: Duration, agent: Option<PathBuf>) -> Outcome {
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
