//! The gate: exactly what CI runs. Steps that fail soonest come first.

use std::path::Path;
use std::process::Child;
use std::time::Instant;

use crate::cli::{ClusterTask, IntegrationArgs};
use crate::shell::{self, has_cargo_command};
use crate::{Outcome, integration, interrupt, play, release, tests, tidy};

/// A named step.
type Step = (&'static str, fn(&Path) -> Outcome);

/// Seeds of each scenario, enough to cover every site of the simulated worlds; campaigns with thousands of seeds are
/// run by hand.
const SCENARIO_SEEDS: &str = "10";

const STEPS: [Step; 15] = [
    ("format", |root| shell::run(root, "cargo", &["fmt", "--all", "--check"])),
    ("tidy", |root| tidy::run(root, false)),
    ("lints", |root| {
        shell::run(
            root,
            "cargo",
            &[
                &["clippy", "--workspace", "--all-targets", "--quiet"],
                &tests::FEATURES[..],
                &["--", "--deny", "warnings"],
            ]
            .concat(),
        )
    }),
    ("licences", licences),
    ("docs", docs),
    ("tests", |root| tests::test(root, &[])),
    ("integration", |root| {
        let share = IntegrationArgs { quick: true, debug: true, ..IntegrationArgs::default() };
        integration::run(root, &share)
    }),
    ("examples", tests::examples),
    // Built once for the following steps: building each package separately would compile most crates again.
    ("release", |root| shell::run(root, "cargo", &RELEASE)),
    ("scenarios", |root| released(root, "cluster-sim", &["scenarios", "--each", SCENARIO_SEEDS])),
    // Seeds that no run has tried before. The runner prints the base, and saves a bundle for each failure.
    // Only the first scenarios: the swarms still fail now and then (docs/limitations.md).
    ("new seeds", |root| released(root, "cluster-sim", &["scenarios", "--seeds", "24", "--fresh"])),
    ("planted", |root| released(root, "cluster-sim", &["planted"])),
    ("demo", |root| released(root, "cluster", &["demo", "--nodes", "16", "--json"])),
    // Deployment files, as far as the tools on this machine can check them.
    ("deploy", |root| {
        let agent = crate::target(root).join("release").join("cluster");
        shell::run(root, "bash", &["deploy/check.sh", shell::text_of(&agent)?])
    }),
    ("cluster", |root| {
        let started = play::run(root, &ClusterTask::Start { nodes: 3, ports: PORTS, as_built: true });
        // Stops the agents even if the start failed.
        started.and(play::run(root, &ClusterTask::Stop))
    }),
];

/// The agent and the simulation runner.
const RELEASE: [&str; 9] = [
    "build",
    "--release",
    "--quiet",
    "--package",
    "cluster-agent",
    "--package",
    "cluster-sim",
    "--features",
    "cluster-sim/planted",
];

/// Runs a program built by the step `release`.
fn released(root: &Path, program: &str, args: &[&str]) -> Outcome {
    shell::run(root, shell::text_of(&crate::target(root).join("release").join(program))?, args)
}

/// Apart from the ports that people use, and below the range of ephemeral ports.
const PORTS: u16 = 27_001;

/// The release build, at the lowest priority: it uses the CPU that tests in real time leave idle. The step `release`
/// completes it and reports its errors.
struct EarlyBuild(Child);

impl EarlyBuild {
    fn start(root: &Path) -> Option<Self> {
        shell::command("nice").args(["-n", "19", "cargo"]).args(RELEASE).current_dir(root).spawn().ok().map(Self)
    }
}

impl Drop for EarlyBuild {
    fn drop(&mut self) {
        // Unless a step has failed, it ended long ago.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

pub(crate) fn run(root: &Path) -> Outcome {
    let mut early_build = None;
    let mut table = String::new();
    for (name, step) in STEPS {
        if name == "tests" {
            early_build = EarlyBuild::start(root);
        }
        let started = now();
        let outcome = step(root).and_then(|()| interrupt::check());
        let took = started.elapsed().as_secs();
        table += &format!("{name:<10} {:<6} {took:>5} s\n", if outcome.is_ok() { "ok" } else { "FAILED" });
        if let Err(reason) = outcome {
            println!("\n{table}");
            return Err(reason);
        }
    }
    drop(early_build);
    println!("\n{table}");
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "a program for people may look at the clock")]
fn now() -> Instant {
    Instant::now()
}

fn licences(root: &Path) -> Outcome {
    if !has_cargo_command("deny") {
        println!("\n=== cargo deny is not installed: licences, duplicates and advisories are not checked here");
        return Ok(());
    }
    shell::run(root, "cargo", &["deny", "check", "--hide-inclusion-graph", "licenses", "bans", "sources"])?;
    if shell::output(root, "timeout", &["60", "cargo", "deny", "fetch", "db"]).is_err() {
        println!("\n=== the advisory database cannot be fetched: advisories are not checked here");
        return Ok(());
    }
    release::run_all(root, &[release::Check::Advisories])
}

fn docs(root: &Path) -> Outcome {
    // Sets the variable through `env`, which every supported system has. Uses the features of the lint step, so that
    // its build is reused.
    let doc = ["RUSTDOCFLAGS=--deny warnings", "cargo", "doc", "--workspace", "--no-deps", "--quiet"];
    shell::run(root, "env", &[&doc[..], &tests::FEATURES[..]].concat())?;
    if !shell::has_program("mdbook") {
        println!(
            "\n=== mdbook is not installed: the guide is not built here; its programs and links are checked all the same"
        );
        return Ok(());
    }
    let book = crate::target(root).join("guide");
    shell::run(root, "mdbook", &["build", "docs", "--dest-dir", shell::text_of(&book)?])
}
