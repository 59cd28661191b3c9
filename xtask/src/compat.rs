//! `cargo xtask compat`: builds the released agents from the history, and tests this one beside them.

use std::fs;
use std::path::Path;

use crate::cli::{IntegrationArgs, RandomArgs};
use crate::shell::{output, run as run_visibly, text_of};
use crate::{Outcome, integration};

/// Each release and its commit.
const RELEASES: [(&str, &str); 3] = [("0.1", "a5c2d36"), ("0.2.0", "41b66869"), ("0.3.0", "221c92f6")];

pub(crate) fn run(root: &Path, filter: Vec<String>, keep: bool, random: RandomArgs) -> Outcome {
    // A check that is skipped must not pass.
    if let Some(obstacle) = integration::obstacle() {
        return Err(obstacle);
    }
    let built = crate::target(root).join("releases");
    for (release, commit) in RELEASES {
        if !built.join(release).join("cluster").exists() {
            build(root, commit, &built.join(release))?;
        }
    }
    integration::run(
        root,
        &IntegrationArgs { filter, keep, random, debug: true, releases: Some(built), ..Default::default() },
    )
}

/// Leaves the agent of a commit in `dir`, and nothing else.
fn build(root: &Path, commit: &str, dir: &Path) -> Outcome {
    let failed = |error| format!("{}: {error}", dir.display());
    fs::create_dir_all(dir).map_err(failed)?;
    let work = tempfile::tempdir_in(dir).map_err(failed)?;
    let archive = work.path().join("source.tar");
    output(root, "git", &["archive", "--output", text_of(&archive)?, commit])
        .map_err(|why| format!("{why}this needs the whole history: `git fetch --unshallow`"))?;
    output(work.path(), "tar", &["-xf", "source.tar"])?;
    let build = ["cargo", "build", "--quiet", "--locked", "--package", "cluster-agent", "--target-dir", "target"];
    run_visibly(work.path(), "env", &[&["CARGO_INCREMENTAL=0", "CARGO_PROFILE_DEV_DEBUG=0"], &build[..]].concat())?;
    fs::rename(work.path().join("target/debug/cluster"), dir.join("cluster")).map_err(failed)
}
