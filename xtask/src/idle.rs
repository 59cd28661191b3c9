//! `cargo xtask idle`: finds the agent and the released recipe for the check in `crates/cluster-agent/tests/idle`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::Outcome;
use crate::build::Built;
use crate::shell::{self, output, text_of};

/// That of 0.4.0. Users have copied it, so it has to go on working.
const RELEASED_RECIPE: &str = "8b53ca64:deploy/recipes/cluster_lock.py";

pub(crate) fn run(root: &Path, duration: Duration, agent: Option<PathBuf>) -> Outcome {
    let agent = match agent {
        Some(path) => path.canonicalize().map_err(|error| format!("{}: {error}", path.display()))?,
        None => Built::workspace(root)?.program("cluster")?.into(),
    };
    let failed = |error| format!("the released recipe cannot be put into a temporary directory: {error}");
    let released = tempfile::tempdir().map_err(failed)?;
    let recipe = output(root, "git", &["show", RELEASED_RECIPE])?;
    std::fs::write(released.path().join("cluster_lock.py"), recipe).map_err(failed)?;
    let args = [
        "-B",
        "crates/cluster-agent/tests/idle/idle.py",
        "--recipes=deploy/recipes",
        &format!("--released-recipes={}", text_of(released.path())?),
        &format!("--agent={}", text_of(&agent)?),
        &format!("--seconds={}", duration.as_secs()),
    ];
    shell::run(root, "python3", &args)
}
