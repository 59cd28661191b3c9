//! `cargo xtask idle`: finds the agent for the check in `crates/cluster-agent/tests/idle`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::Outcome;
use crate::build::Built;
use crate::shell::{self, text_of};

pub(crate) fn run(root: &Path, duration: Duration, agent: Option<PathBuf>) -> Outcome {
    let agent = match agent {
        Some(path) => path.canonicalize().map_err(|error| format!("{}: {error}", path.display()))?,
        None => Built::workspace(root)?.program("cluster")?.into(),
    };
    let args = [
        "-B",
        "crates/cluster-agent/tests/idle/idle.py",
        "--recipes=deploy/recipes",
        "--released-recipes=crates/cluster-agent/tests/programs/recipes-0.4.0",
        &format!("--agent={}", text_of(&agent)?),
        &format!("--seconds={}", duration.as_secs()),
    ];
    shell::run(root, "python3", &args)
}
