//! `cargo xtask compat`: builds released programs from the history, and tests this version beside them.

mod changed_tests;
mod exceptions;
mod released_tests;

use std::fs;
use std::path::Path;

use crate::cli::{BuiltReleases, CompatArgs, IntegrationArgs};
use crate::releases::{DURABLE_TOOL, RELEASES, Release, SHARD_SERVER, STREAMER};
use crate::shell::run as run_visibly;
use crate::{Outcome, integration};

const OWN_PROGRAMS: &str = "crates/cluster-agent/tests/programs";

/// The oldest release that speaks today's wire version. It and the last one are rolled routinely.
const FIRST_OF_WIRE: &str = "0.2.0";

/// Some releases optimise these for their simulations. A few real nodes do not need that.
const UNOPTIMISED: [&str; 6] = ["failure", "gossip", "identity", "manager", "pool", "transport"];

/// The filter that selects the last release's tests.
const RELEASED_TESTS: &str = "released_tests";

pub(crate) fn run(root: &Path, CompatArgs { mut filter, all, keep, random }: CompatArgs) -> Outcome {
    let is_unfiltered = filter.is_empty();
    let built = crate::target(root).join("releases");
    let [.., last] = &RELEASES;
    let mut outcome = Ok(());
    if is_unfiltered || filter.extract_if(.., |word| word == RELEASED_TESTS).count() > 0 {
        outcome = released_tests::run(root, last, &built.join("tests"), all);
    }
    if !is_unfiltered && filter.is_empty() {
        return outcome;
    }
    // A check that is skipped must not pass.
    if let Some(obstacle) = integration::obstacle() {
        return Err(obstacle);
    }
    let is_taken = |name: &&str| all || [FIRST_OF_WIRE, last.name].contains(name);
    for release in RELEASES.iter().filter(|release| is_taken(&release.name)) {
        release.build(root, &built)?;
    }
    let (names, left_out) = RELEASES.iter().map(|release| release.name).partition(is_taken);
    let releases = Some(BuiltReleases { dir: built, names, left_out });
    let args = IntegrationArgs { filter, keep, random, debug: true, releases, ..Default::default() };
    integration::run(root, &args).and(outcome)
}

impl Release {
    /// Leaves its programs in a directory of its name, unless they are there.
    fn build(&self, root: &Path, built: &Path) -> Outcome {
        let dir = built.join(self.name);
        let failed = |error| format!("{}: {error}", dir.display());
        let mut sources = Vec::new();
        for (program, _) in [SHARD_SERVER, STREAMER].iter().filter(|own| self.programs.contains(own)) {
            let file = format!("{program}.rs");
            let text = fs::read(root.join(OWN_PROGRAMS).join(&file)).map_err(|error| format!("{file}: {error}"))?;
            sources.push((file, text));
        }
        let is_current = sources.iter().all(|(file, text)| fs::read(dir.join(file)).is_ok_and(|built| built == *text));
        if is_current && self.programs.iter().all(|(program, _)| dir.join(program).exists()) {
            return Ok(());
        }
        let source = built.join("source");
        self.extract(root, &source)?;
        for (file, text) in &sources {
            let programs = source.join("examples/counter/src/bin");
            fs::create_dir_all(&programs).and_then(|()| fs::write(programs.join(file), text)).map_err(failed)?;
        }
        // The releases share most of their dependencies.
        let mut build = vec!["cargo", "build", "--quiet", "--locked", "--target-dir", "../target"];
        let levels = UNOPTIMISED.map(|name| format!("--config=profile.dev.package.cluster-{name}.opt-level=0"));
        build.extend(levels.iter().map(String::as_str).chain(["--config=profile.dev.incremental=false"]));
        build.extend(self.programs.iter().flat_map(|(program, package)| ["--bin", program, "--package", package]));
        build.extend(self.programs.contains(&DURABLE_TOOL).then_some("--features=cluster-durable/tool"));
        run_visibly(&source, "env", &[&["CARGO_PROFILE_DEV_DEBUG=0"], &build[..]].concat())?;
        fs::create_dir_all(&dir).map_err(failed)?;
        for (program, _) in self.programs {
            fs::copy(built.join("target/debug").join(program), dir.join(program)).map_err(failed)?;
        }
        sources.iter().try_for_each(|(file, text)| fs::write(dir.join(file), text)).map_err(failed)
    }
}
