//! The suite `roll`: builds released programs from the history, and tests this version beside them.

use std::fs;
use std::path::Path;

use clap::Parser;

use crate::cli::{IntegrationArgs, RandomArgs};
use crate::releases::{LAST, REFUSED, Release};
use crate::{Outcome, integration, shell};

#[derive(Debug, Default, Parser)]
pub(crate) struct Options {
    /// Run only tests whose name contains one of these
    filter: Vec<String>,
    /// Keep the output of every node, even if the test passes
    #[arg(long)]
    keep: bool,
    #[command(flatten)]
    random: RandomArgs,
}

/// One run of cargo in a release's files.
struct Build {
    release: Release,
    workspace: &'static str,
    args: &'static str,
    /// What it leaves in cargo's folder `debug`.
    programs: &'static [&'static str],
}

const BUILDS: [Build; 3] = [
    Build {
        release: LAST,
        workspace: ".",
        args: "-p cluster-agent -p wallet -p cluster-durable -p raft_kv --bins --example shard_server --example streamer \
               --features cluster-agent/process-tests,cluster-durable/tool",
        programs: &["cluster", "wallet", "cluster-durable", "raft_kv", "examples/shard_server", "examples/streamer"],
    },
    Build { release: LAST, workspace: "stable", args: "-p raft_kv_stable --bins", programs: &["raft_kv_stable"] },
    Build {
        release: REFUSED,
        workspace: ".",
        args: "-p cluster-agent -p wallet --bins",
        programs: &["cluster", "wallet"],
    },
];

pub(crate) fn run(root: &Path, Options { filter, keep, random }: Options) -> Outcome {
    // A check that is skipped must not pass.
    if let Some(obstacle) = integration::obstacle() {
        return Err(obstacle);
    }
    let releases = crate::target(root).join("releases");
    for build in &BUILDS {
        build.run(root, &releases)?;
    }
    let args = IntegrationArgs { filter, keep, random, debug: true, releases: Some(releases), ..Default::default() };
    integration::run(root, &args)
}

impl Build {
    /// Leaves its programs in a directory with the release's name, unless they are there.
    fn run(&self, root: &Path, releases: &Path) -> Outcome {
        let dir = releases.join(self.release.name);
        let failed = |error| format!("{}: {error}", dir.display());
        let copy_of = |program: &str| dir.join(program.trim_start_matches("examples/"));
        if self.programs.iter().all(|program| copy_of(program).exists()) {
            return Ok(());
        }
        let source = releases.join("source");
        self.release.extract(root, &source)?;
        // The builds share most of their dependencies.
        let target = releases.join("target");
        let mut args = vec!["build", "--quiet", "--locked", "--target-dir", shell::text_of(&target)?];
        args.extend(self.args.split_whitespace());
        shell::run(&source.join(self.workspace), "cargo", &args)?;
        fs::create_dir_all(&dir).map_err(failed)?;
        for program in self.programs {
            fs::copy(target.join("debug").join(program), copy_of(program)).map_err(failed)?;
        }
        Ok(())
    }
}
