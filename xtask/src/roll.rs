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
    /// A script that changes those files first.
    edit: Option<&'static str>,
    /// Files of this tree that are added to them, each with its path there.
    added: &'static [(&'static str, &'static str)],
    workspace: &'static str,
    args: &'static str,
    /// What it leaves in cargo's folder `debug`, and the name under which the tests look for it.
    programs: &'static [(&'static str, &'static str)],
}

const OF_LAST: [Build; 3] = [
    Build {
        edit: None,
        added: &[(
            "crates/cluster-agent/tests/programs/typed_calls.rs",
            "crates/cluster-agent/examples/typed_calls.rs",
        )],
        workspace: ".",
        args: "-p cluster-agent -p wallet -p cluster-durable -p raft_kv --bins --example shard_server --example streamer \
               --example typed_calls --features cluster-agent/process-tests,cluster-durable/tool",
        programs: &[
            ("cluster", "cluster"),
            ("wallet", "wallet"),
            ("cluster-durable", "cluster-durable"),
            ("raft_kv", "raft_kv"),
            ("examples/shard_server", "shard_server"),
            ("examples/streamer", "streamer"),
            ("examples/typed_calls", "typed_calls"),
        ],
    },
    Build {
        edit: None,
        added: &[],
        workspace: "stable",
        args: "-p raft_kv_stable --bins",
        programs: &[("raft_kv_stable", "raft_kv_stable")],
    },
    // The release's library also has a node on openraft 0.9, which none of its programs runs.
    Build {
        edit: Some("sed -i s/Replica/Node/g examples/raft_kv/src/cli/serve.rs examples/raft_kv/src/cli/http.rs"),
        added: &[],
        workspace: "stable",
        args: "-p raft_kv_stable --bins",
        programs: &[("raft_kv_stable", "raft_kv_openraft_0_9")],
    },
];

const OF_REFUSED: [Build; 1] = [Build {
    edit: None,
    added: &[],
    workspace: ".",
    args: "-p cluster-agent -p wallet --bins",
    programs: &[("cluster", "cluster"), ("wallet", "wallet")],
}];

pub(crate) fn run(root: &Path, Options { filter, keep, random }: Options) -> Outcome {
    // A check that is skipped must not pass.
    if let Some(obstacle) = integration::obstacle() {
        return Err(obstacle);
    }
    let releases = crate::target(root).join("releases");
    build(root, &releases, &LAST, &OF_LAST)?;
    build(root, &releases, &REFUSED, &OF_REFUSED)?;
    let args = IntegrationArgs { filter, keep, random, debug: true, releases: Some(releases), ..Default::default() };
    integration::run(root, &args)
}

/// Leaves the programs in a directory with the release's name, unless they are there.
fn build(root: &Path, releases: &Path, release: &Release, builds: &[Build]) -> Outcome {
    let dir = releases.join(release.name);
    let failed = |error| format!("{}: {error}", dir.display());
    if builds.iter().flat_map(|build| build.programs).all(|(_, name)| dir.join(name).exists()) {
        return Ok(());
    }
    let source = releases.join("source");
    release.extract(root, &source)?;
    fs::create_dir_all(&dir).map_err(failed)?;
    // The builds share most of their dependencies.
    let target = releases.join("target");
    for build in builds {
        if let Some(script) = build.edit {
            shell::run(&source, "sh", &["-c", script])?;
        }
        for (ours, theirs) in build.added {
            let theirs = source.join(theirs);
            theirs.parent().map_or(Ok(()), fs::create_dir_all).map_err(failed)?;
            fs::copy(root.join(ours), theirs).map_err(failed)?;
        }
        let mut args = vec!["build", "--quiet", "--locked", "--target-dir", shell::text_of(&target)?];
        args.extend(build.args.split_whitespace());
        shell::run(&source.join(build.workspace), "cargo", &args)?;
        for (built, name) in build.programs {
            fs::copy(target.join("debug").join(built), dir.join(name)).map_err(failed)?;
        }
    }
    Ok(())
}
