//! The suite `docker`: builds the shipped Dockerfile without a registry, and runs the wallet's trials in containers.

use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::Path;

use clap::Parser;
use tempfile::TempDir;

use crate::shell::{self, text_of};
use crate::{Outcome, build};

const DEFAULT_PROFILE: &str = "dev";

const STAND_INS: &str = "deploy/suite/Dockerfile";
const DEBIAN: &str = "cluster-suite/debian:bookworm";

#[derive(Debug, Default, Parser)]
pub(crate) struct Options {
    /// The scenarios, which `cargo run -p wallet -- docker --help` lists [default: all]
    scenarios: Vec<String>,
    /// Cargo's profile for the images; `dist` is the one that is shipped [default: dev]
    #[arg(long)]
    profile: Option<String>,
    /// Use the images of the last run
    #[arg(long, conflicts_with = "profile")]
    no_build: bool,
}

pub(crate) fn run(root: &Path, options: &Options) -> Outcome {
    check_engine_is_local(root)?;
    for probe in [&["version"][..], &["compose", "version"], &["buildx", "version"]] {
        shell::output(root, "docker", probe).map_err(|error| {
            format!("this needs a running Docker Engine with the plugins compose and buildx: {error}")
        })?;
    }
    if !options.no_build {
        import_debian(root)?;
        build_stand_ins(root)?;
        build_images(root, options.profile.as_deref().unwrap_or(DEFAULT_PROFILE))?;
    }
    let mut args = vec!["docker"];
    args.extend(options.scenarios.iter().map(String::as_str));
    shell::run(root, &build::program(root, "wallet")?, &args)
}

/// The context reflects `DOCKER_HOST` too, and reading it contacts no engine.
fn check_engine_is_local(root: &Path) -> Outcome {
    let endpoint = shell::output(root, "docker", &["context", "inspect", "--format={{.Endpoints.docker.Host}}"])?;
    if endpoint.starts_with("unix://") {
        return Ok(());
    }
    Err(format!("this needs a local Docker Engine, not {}", endpoint.trim()))
}

fn import_debian(root: &Path) -> Outcome {
    if has_image(root, &[DEBIAN])? {
        return Ok(());
    }
    let dir = temporary_dir()?;
    let archive = dir.path().join("debian.tar");
    let archive = text_of(&archive)?;
    let packages = "--include=gcc,libc6-dev,ca-certificates,openssl,postgresql-15";
    shell::run(root, "mmdebstrap", &["--variant=extract", "--include=?essential", packages, "bookworm", archive])?;
    shell::run(root, "docker", &["import", archive, DEBIAN])
}

/// Their context has about a gigabyte, so a label tells whether they are current.
fn build_stand_ins(root: &Path) -> Outcome {
    let label = format!("cluster-suite.inputs={:x}", hash_of_inputs(root)?);
    let is_current = |image| has_image(root, &[&format!("--filter=label={label}"), image]);
    if is_current("cluster-suite/postgres")? && is_current("cluster-suite/rust")? {
        return Ok(());
    }
    let dir = temporary_dir()?;
    let context = text_of(dir.path())?;
    let toolchain = format!("{context}/toolchain");
    fs::create_dir(&toolchain).map_err(|error| format!("{toolchain}: {error}"))?;
    let sysroot = shell::output(root, "rustc", &["--print=sysroot"])?;
    shell::run(Path::new(sysroot.trim()), "cp", &["-a", "--parents", "bin/cargo", "bin/rustc", "lib", &toolchain])?;
    shell::run(root, "cargo", &["vendor", "--quiet", "--locked", "--versioned-dirs", &format!("{context}/vendor")])?;
    for target in ["postgres", "rust"] {
        let tag = format!("--tag=cluster-suite/{target}");
        let args =
            ["build", "--network=none", "--file", STAND_INS, "--target", target, &tag, "--label", &label, context];
        shell::run(root, "docker", &args)?;
    }
    Ok(())
}

fn hash_of_inputs(root: &Path) -> Result<u64, String> {
    let read = |file| fs::read_to_string(root.join(file)).map_err(|error| format!("{file}: {error}"));
    let mut hasher = DefaultHasher::new();
    shell::output(root, "rustc", &["--version"])?.hash(&mut hasher);
    read(STAND_INS)?.hash(&mut hasher);
    // Only the crates of a registry have one.
    for checksum in read("Cargo.lock")?.lines().filter(|line| line.starts_with("checksum")) {
        checksum.hash(&mut hasher);
    }
    Ok(hasher.finish())
}

/// Builds each image in the way that the manual does: the agent's with Docker, and the wallet's with Compose.
fn build_images(root: &Path, profile: &str) -> Outcome {
    let agent = [
        "build",
        "--network=none",
        "--file=deploy/docker/Dockerfile",
        "--build-arg=RUST_IMAGE=cluster-suite/rust",
        &format!("--build-arg=PROFILE={profile}"),
        "--tag=cluster-suite/agent",
        ".",
    ];
    shell::run(root, "docker", &agent)?;
    let wallet = ["compose", "--file=deploy/compose/wallet.yaml", "--file=deploy/suite/stand-ins.yaml", "build"];
    shell::run_with(root, &[("PROFILE", profile)], "docker", &wallet)?;
    // The scenario `update` needs a second release.
    shell::run(root, "docker", &["tag", "cluster-suite/wallet", "cluster-suite/wallet:next"])
}

fn has_image(root: &Path, selection: &[&str]) -> Result<bool, String> {
    Ok(!shell::output(root, "docker", &[&["images", "--quiet"], selection].concat())?.is_empty())
}

fn temporary_dir() -> Result<TempDir, String> {
    tempfile::tempdir().map_err(|error| format!("no temporary directory: {error}"))
}
