//! `cargo xtask compat`: builds released agents and shard servers from the history, and tests this version beside them.

use std::fs;
use std::path::Path;

use crate::cli::{IntegrationArgs, RandomArgs};
use crate::shell::{output, run as run_visibly, text_of};
use crate::{Outcome, integration};

struct Release {
    name: &'static str,
    commit: &'static str,
    has_shards: bool,
}

const RELEASES: [Release; 4] = [
    Release { name: "0.1", commit: "a5c2d36", has_shards: false },
    Release { name: "0.2.0", commit: "41b66869", has_shards: false },
    Release { name: "0.3.0", commit: "221c92f6", has_shards: false },
    Release { name: "0.4.0", commit: "8b53ca64", has_shards: true },
];

/// A program of this tree that is also built with the libraries of a release.
const SHARD_SERVER: &str = "crates/cluster-agent/tests/programs/shard_server.rs";

pub(crate) fn run(root: &Path, filter: Vec<String>, keep: bool, random: RandomArgs) -> Outcome {
    // A check that is skipped must not pass.
    if let Some(obstacle) = integration::obstacle() {
        return Err(obstacle);
    }
    let built = crate::target(root).join("releases");
    let server = fs::read(root.join(SHARD_SERVER)).map_err(|error| format!("{SHARD_SERVER}: {error}"))?;
    for release in RELEASES {
        let dir = built.join(release.name);
        let server = release.has_shards.then_some(server.as_slice());
        if !dir.join("cluster").exists() || fs::read(dir.join("shard_server.rs")).ok().as_deref() != server {
            build(root, release.commit, server, &dir)?;
        }
    }
    integration::run(
        root,
        &IntegrationArgs { filter, keep, random, debug: true, releases: Some(built), ..Default::default() },
    )
}

/// Leaves the agent of a commit in `dir`. Given the source of a shard server, it also leaves that and its binary.
fn build(root: &Path, commit: &str, server: Option<&[u8]>, dir: &Path) -> Outcome {
    let failed = |error| format!("{}: {error}", dir.display());
    fs::create_dir_all(dir).map_err(failed)?;
    let work = tempfile::tempdir_in(dir).map_err(failed)?;
    let archive = work.path().join("source.tar");
    output(root, "git", &["archive", "--output", text_of(&archive)?, commit])
        .map_err(|why| format!("{why}this needs the whole history: `git fetch --unshallow`"))?;
    output(work.path(), "tar", &["-xf", "source.tar"])?;
    let mut build =
        vec!["cargo", "build", "--quiet", "--locked", "--package", "cluster-agent", "--target-dir", "target"];
    if let Some(source) = server {
        // This package has the dependencies that the server needs, so the release's lock file holds.
        let programs = work.path().join("examples/counter/src/bin");
        fs::create_dir_all(&programs).map_err(failed)?;
        fs::write(programs.join("shard_server.rs"), source).map_err(failed)?;
        build.extend(["--package", "counter", "--bin", "cluster", "--bin", "shard_server"]);
    }
    run_visibly(work.path(), "env", &[&["CARGO_INCREMENTAL=0", "CARGO_PROFILE_DEV_DEBUG=0"], &build[..]].concat())?;
    if let Some(source) = server {
        fs::rename(work.path().join("target/debug/shard_server"), dir.join("shard_server")).map_err(failed)?;
        fs::write(dir.join("shard_server.rs"), source).map_err(failed)?;
    }
    fs::rename(work.path().join("target/debug/cluster"), dir.join("cluster")).map_err(failed)
}
