//! The gate: exactly what CI runs. No step draws a fresh seed.

mod background;

use std::collections::BTreeMap;
use std::env;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use clap::ValueEnum;

use crate::build::{self, Built};
use crate::cli::{CiArgs, IntegrationArgs, Step};
use crate::shell::{self, has_cargo_command};
use crate::{Outcome, api, integration, interrupt, tests, tidy};
use Work::{Apart, Beside, InTurn};
use background::Background;

#[derive(Clone, Copy)]
enum Work {
    InTurn(fn(&Path) -> Outcome),
    /// A program that only computes, and its arguments. It begins after the build, beside the other steps.
    Beside(fn(&Path) -> Result<String, String>, &'static [&'static str]),
    /// Clippy on the manifest of a package that uses none of our crates. It begins at once, beside the other steps.
    Apart(&'static str),
}

/// Seeds of each scenario, enough to cover every site of the simulated worlds; campaigns with thousands of seeds are
/// run by hand.
const SCENARIO_SEEDS: &str = "10";

const REQUIRE_TOOLS: &str = "CLUSTER_REQUIRE_TOOLS";

fn work(step: Step) -> Work {
    match step {
        Step::Format => InTurn(|root| shell::run(root, "cargo", &["fmt", "--all", "--check"])),
        Step::Tidy => InTurn(|root| tidy::run(root, true)),
        Step::Lints => InTurn(|root| lints(root, &build::selection(), true)),
        Step::Docs => InTurn(docs),
        Step::Api => InTurn(|root| api::run(root, None)),
        Step::Licences => InTurn(licences),
        Step::Guide => InTurn(guide),
        Step::Build => InTurn(|root| Built::workspace(root).and_then(|_| Built::campaigns(root)).map(drop)),
        Step::Guarantees => InTurn(tidy::guarantees),
        Step::Demo => InTurn(|root| shell::run(root, &agent(root)?, &["demo", "--nodes", "16", "--json"])),
        Step::Deploy => InTurn(|root| shell::run(root, "bash", &["deploy/check.sh", &agent(root)?])),
        Step::Tests => InTurn(|root| tests::test(root, &[])),
        Step::Integration => InTurn(share_of_integration),
        Step::Campaigns => InTurn(|root| crate::campaigns::run(root, &[])),
        Step::Examples => InTurn(tests::examples),
        Step::Stable => InTurn(|root| crate::stable::run(root, &[])),
        Step::Defaults => InTurn(defaults),
        Step::Bench => InTurn(benchmarks),
        Step::Fuzz => InTurn(|root| type_check(root, "fuzz")),
        Step::Restate => Apart("bench/restate/Cargo.toml"),
        Step::Dbos => Apart("bench/dbos/Cargo.toml"),
        Step::Planted => Beside(simulator, &["planted"]),
        Step::Scenarios => Beside(simulator, &["scenarios", "--each", SCENARIO_SEEDS]),
    }
}

fn name(step: Step) -> String {
    format!("{step:?}").to_lowercase()
}

fn chosen(args: &CiArgs) -> Vec<Step> {
    let from = Step::value_variants().iter().copied().filter(|step| Some(*step) >= args.from);
    from.filter(|step| args.only.is_empty() || args.only.contains(step)).collect()
}

/// Runs the steps with a variable that makes a test fail if it lacks an outside tool.
pub(crate) fn gate(root: &Path, args: &CiArgs) -> Outcome {
    if env::var_os(REQUIRE_TOOLS).is_some() {
        return run(root, args);
    }
    // Every step is to inherit it, and a program cannot safely set a variable of its own.
    let program = env::current_exe().map_err(|e| format!("xtask cannot find its own program: {e}"))?;
    let error = Command::new(&program).args(env::args_os().skip(1)).env(REQUIRE_TOOLS, "1").exec();
    Err(format!("{} cannot be started: {error}", program.display()))
}

pub(crate) fn run(root: &Path, args: &CiArgs) -> Outcome {
    let steps = chosen(args);
    let mut unseen = if steps.len() > 1 { steps.clone() } else { Vec::new() };
    let mut background = BTreeMap::new();
    let mut table = String::new();
    let began = Instant::now();
    let outcome = steps.into_iter().try_for_each(|step| {
        let started = Instant::now();
        for later in unseen.extract_if(.., |later| step > Step::Build || matches!(work(*later), Apart(_))) {
            let start =
                |program: &str, args: &[&str]| interrupt::listen().map(|()| Background::start(root, program, args));
            let started = match work(later) {
                InTurn(_) => continue,
                Beside(program, args) => start(&program(root)?, args)?,
                Apart(manifest) => start("cargo", &clippy_apart(manifest))?,
            };
            background.insert(later, started);
        }
        let outcome = match (background.remove(&step).flatten(), work(step)) {
            (Some(running), _) => running.finish(),
            (None, InTurn(run)) => run(root),
            (None, Beside(program, args)) => program(root).and_then(|program| shell::run(root, &program, args)),
            (None, Apart(manifest)) => shell::run(root, "cargo", &clippy_apart(manifest)),
        };
        let outcome = outcome.and_then(|()| interrupt::check());
        let verdict = if outcome.is_ok() { "ok" } else { "FAILED" };
        table += &format!("{:<11} {verdict:<6} {:>5} s\n", name(step), started.elapsed().as_secs());
        outcome.map_err(|why| format!("{why}\nrun this step again with `cargo xtask ci --only {}`", name(step)))
    });
    println!("\n{table}{:<18} {:>5} s", "in all", began.elapsed().as_secs());
    outcome
}

pub(crate) fn lints(root: &Path, selection: &[&str], has_campaigns: bool) -> Outcome {
    let clippy =
        |targets| shell::run(root, "cargo", &[&["clippy", targets], selection, &["--", "-Dwarnings"]].concat());
    // This leaves out tests that plain `cargo test` does not run.
    clippy("--all-targets")?;
    if has_campaigns { clippy(build::CAMPAIGNS) } else { Ok(()) }
}

fn docs(root: &Path) -> Outcome {
    // With the examples, cargo reuses what clippy has checked. Other programs share their names with libraries.
    let doc = ["doc", "--no-deps", "--lib", "--examples", "--bin=cluster", "--bin=cluster-sim", "--bin=xtask"];
    shell::run_with(root, &[("RUSTDOCFLAGS", "-Dwarnings")], "cargo", &[&doc[..], &build::selection()].concat())
}

/// Runs clippy on one package alone, without the features that the workspace's tests turn on.
fn type_check(root: &Path, dir: &str) -> Outcome {
    let target = crate::target(root);
    let args = ["clippy", "--locked", "--target-dir", shell::text_of(&target)?, "--", "-Dwarnings"];
    shell::run_with(&root.join(dir), &[("CARGO_INCREMENTAL", "0")], "cargo", &args)
}

/// In one build, since durable state turns on no feature of the agent's crates. Its own tests always have both stores.
fn defaults(root: &Path) -> Outcome {
    let args = ["clippy", "--locked", "--package=cluster-agent", "--package=cluster-durable", "--", "-Dwarnings"];
    shell::run_with(root, &[("CARGO_INCREMENTAL", "0")], "cargo", &args)
}

/// It has a directory of its own, because cargo locks that.
const fn clippy_apart(manifest: &str) -> [&str; 7] {
    ["clippy", "--locked", "--manifest-path", manifest, "--target-dir=target/apart", "--", "-Dwarnings"]
}

fn benchmarks(root: &Path) -> Outcome {
    type_check(root, "bench/peers")?;
    shell::run(root, "cargo", &["clippy", "--locked", "--package=counter", "--features=bench", "--", "-Dwarnings"])
}

fn agent(root: &Path) -> Result<String, String> {
    Built::workspace(root)?.program("cluster").map(str::to_owned)
}

fn simulator(root: &Path) -> Result<String, String> {
    Built::workspace(root)?.program("cluster-sim").map(str::to_owned)
}

fn share_of_integration(root: &Path) -> Outcome {
    integration::run(root, &IntegrationArgs { quick: true, debug: true, ..IntegrationArgs::default() })
}

fn licences(root: &Path) -> Outcome {
    if !has_cargo_command("deny") {
        println!("\n=== cargo deny is not installed: licences and duplicates are not checked here");
        return Ok(());
    }
    shell::run(root, "cargo", &["deny", "check", "--hide-inclusion-graph", "licenses", "bans", "sources"])
}

fn guide(root: &Path) -> Outcome {
    if !shell::has_program("mdbook") {
        println!(
            "\n=== mdbook is not installed: the guide is not built here; its programs and links are checked all the same"
        );
        return Ok(());
    }
    let book = crate::target(root).join("guide");
    shell::run(root, "mdbook", &["build", "docs", "--dest-dir", shell::text_of(&book)?])
}

#[cfg(test)]
mod choice {
    use clap::Parser;

    use super::*;
    use crate::cli::{Cli, Task};

    fn steps(words: &str) -> Result<Vec<String>, clap::Error> {
        let Task::Ci(args) = Cli::try_parse_from(format!("xtask ci {words}").split_whitespace())?.task else {
            panic!("another task");
        };
        Ok(chosen(&args).into_iter().map(name).collect())
    }

    #[test]
    fn steps_are_chosen_by_name_and_keep_their_order() {
        assert_eq!(steps("").unwrap().len(), Step::value_variants().len());
        assert_eq!(steps("--only tests,format --only api").unwrap(), ["format", "api", "tests"]);
        assert_eq!(steps("--from fuzz").unwrap(), ["fuzz", "restate", "dbos", "planted", "scenarios"]);
        assert!(steps("--only test").unwrap_err().to_string().contains("possible values: format, tidy"));
        assert!(steps("--from tests --only format").is_err());
    }
}
