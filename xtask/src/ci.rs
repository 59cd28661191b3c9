//! Runs the steps of the gate and of the suites. No step draws a fresh seed.

mod background;
mod selection;
mod test_runs;

use std::cell::OnceCell;
use std::env;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use clap::ValueEnum;

use crate::build::{self, Built};
use crate::changes::Changes;
use crate::cli::{CiArgs, Step};
use crate::shell::{self, has_cargo_command};
use crate::suites::Suite;
use crate::{Outcome, api, book, campaigns, docker, integration, interrupt, kubernetes, roll, tests, tidy, tiers};
use background::Background;
use test_runs::Builds;

/// Seeds of each scenario, enough to cover every site of the simulated worlds; campaigns with thousands of seeds are
/// run by hand.
const SCENARIO_SEEDS: &str = "10";

/// With the first, a test fails if it lacks an outside tool. An incremental build would pay only after an edit.
const VARIABLES: [(&str, &str); 2] = [("CLUSTER_REQUIRE_TOOLS", "1"), ("CARGO_INCREMENTAL", "0")];

/// Steps with tests in real time, which leave much of the CPU idle.
const WAITING: [Step; 2] = [Step::Tests, Step::Integration];

/// Steps that only compute, and replace no program that a test runs. They run in the background from the first of [`WAITING`] on.
const COMPUTING: [Step; 10] = [
    Step::Licences,
    Step::Lints,
    Step::Docs,
    Step::Guide,
    Step::Api,
    Step::Defaults,
    Step::Bench,
    Step::Fuzz,
    Step::Restate,
    Step::Dbos,
];

/// How much of its work each step does.
#[derive(Default)]
pub(crate) struct Scope<'a> {
    /// Whose integration tests and campaigns run.
    suites: &'a [Suite],
    /// If set, the gate tests only what these can affect. The steps that compile need no choice, since cargo makes it.
    changes: Option<Changes>,
    /// Kept, since asking cargo again would wait for the lock that the steps in the background hold.
    builds: OnceCell<Builds>,
}

impl Scope<'_> {
    fn builds(&self, root: &Path) -> Result<&Builds, String> {
        if let Some(builds) = self.builds.get() {
            return Ok(builds);
        }
        let builds = Builds { plain: Built::plain(root)?, optimised: Built::workspace(root)? };
        Ok(self.builds.get_or_init(|| builds))
    }
}

fn run_step(root: &Path, step: Step, scope: &Scope<'_>) -> Outcome {
    let (suites, affected) = (scope.suites, scope.changes.as_ref().map(Changes::affected));
    let is_affected = |package: &str| affected.as_ref().is_none_or(|affected| affected.contains(package));
    let agent = || build::program(root, "cluster");
    match step {
        Step::Format => shell::run(root, "cargo", &["fmt", "--all", "--check"]),
        Step::Tidy => tidy::run(root, true),
        Step::Build => scope.builds(root).and_then(|_| Built::campaigns(root)).map(drop),
        Step::Tiers => tiers::check(root),
        Step::Guarantees => tidy::guarantees(root),
        Step::Licences => licences(root),
        Step::Lints => lints(root, &build::selection(), true),
        Step::Docs => book::rustdoc(root),
        Step::Guide => book::check(root),
        Step::Api => api::run(root),
        Step::Defaults => defaults(root),
        Step::Tests => {
            let builds = scope.builds(root)?;
            all([test_runs::plain(root, affected.as_ref()), test_runs::optimised(root, builds, affected.as_ref())])
        }
        Step::Demo | Step::Deploy if !is_affected("cluster-agent") => {
            println!("\n=== {}: no change affects the agent", names(&[step]));
            Ok(())
        }
        Step::Demo => shell::run(root, &agent()?, &["demo", "--nodes", "16", "--json"]),
        Step::Deploy => shell::run(root, "bash", &["deploy/check.sh", &agent()?]),
        // The scenario `swarm` draws its faults from all families.
        Step::Samples => all([
            integration::samples(root, is_affected),
            campaigns::samples(root, affected.as_ref()),
            if is_affected("cluster-sim") { simulate(root, &["scenarios", "swarm", "--seeds", "4"]) } else { Ok(()) },
        ]),
        Step::Examples => tests::examples(root),
        Step::Integration => integration::of_suites(root, suites),
        Step::Campaigns => campaigns::of_suites(root, suites),
        Step::Planted => simulate(root, &["planted"]),
        Step::Scenarios => simulate(root, &["scenarios", "--each", SCENARIO_SEEDS]),
        Step::Docker => docker::run(root, &docker::Options::default()),
        Step::Kubernetes => kubernetes::run(root, &[]),
        Step::Bench => benchmarks(root),
        Step::Fuzz => type_check(root, "fuzz"),
        Step::Restate => type_check(root, "bench/restate"),
        Step::Dbos => type_check(root, "bench/dbos"),
        Step::Roll => roll::run(root, roll::Options::default()),
    }
}

/// Fails with every error, so that the first does not hide the others.
pub(crate) fn all(outcomes: impl IntoIterator<Item = Outcome>) -> Outcome {
    let errors = Vec::from_iter(outcomes.into_iter().filter_map(Result::err));
    if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
}

/// As `--only` takes them.
fn names(steps: &[Step]) -> String {
    Vec::from_iter(steps.iter().map(|step| format!("{step:?}").to_lowercase())).join(",")
}

pub(crate) fn gate(root: &Path, args: &CiArgs) -> Outcome {
    set_variables()?;
    let changes = args.since.as_deref().map(|commit| Changes::since(root, commit)).transpose()?;
    if let Some(changes) = &changes {
        println!("the changes can affect these packages: {}", Vec::from_iter(changes.affected()).join(", "));
    }
    run(root, &selection::of_args(args), &Scope { suites: Suite::value_variants(), changes, ..Scope::default() })
}

/// Runs the steps of these suites. A suite on request has none.
pub(crate) fn suites(root: &Path, suites: &[Suite]) -> Outcome {
    let steps = selection::of_suites(suites);
    if steps.is_empty() { Ok(()) } else { run(root, &steps, &Scope { suites, ..Scope::default() }) }
}

/// A program cannot safely set a variable of its own, so this one replaces itself.
pub(crate) fn set_variables() -> Outcome {
    if VARIABLES.iter().all(|(name, value)| env::var(name).is_ok_and(|set| set == *value)) {
        return Ok(());
    }
    let program = own_program()?;
    let error = Command::new(&program).args(env::args_os().skip(1)).envs(VARIABLES).exec();
    Err(format!("{} cannot be started: {error}", program.display()))
}

fn own_program() -> Result<PathBuf, String> {
    env::current_exe().map_err(|e| format!("xtask cannot find its own program: {e}"))
}

/// Once the build has passed, a failure does not end the run, so that one long run shows all failures.
pub(crate) fn run(root: &Path, steps: &[Step], scope: &Scope<'_>) -> Outcome {
    let xtask = own_program()?;
    let first_waiting = steps.iter().copied().find(|step| WAITING.contains(step));
    let (computing, in_turn): (Vec<Step>, Vec<Step>) =
        steps.iter().partition(|step| first_waiting.is_some() && COMPUTING.contains(step));
    let mut summary = Summary::default();
    let mut background = None;
    for step in in_turn {
        if Some(step) == first_waiting && !computing.is_empty() {
            background = Some(Background::start(root, &xtask, &["ci", "--only", &names(&computing)])?);
        }
        let has_passed = summary.record(&[step], || run_step(root, step, scope));
        if interrupt::asked() || !has_passed && step <= Step::Build {
            break;
        }
    }
    if let Some(background) = background {
        summary.record(&computing, || background.finish());
    }
    summary.print().and(interrupt::check())
}

/// The result and the time of each step.
#[derive(Default)]
struct Summary {
    table: String,
    seconds: f64,
    failures: Vec<String>,
}

impl Summary {
    /// Returns whether the work has passed.
    fn record(&mut self, steps: &[Step], work: impl FnOnce() -> Outcome) -> bool {
        let started = Instant::now();
        let outcome = work();
        let seconds = started.elapsed().as_secs_f64();
        self.seconds += seconds;
        let verdict = if outcome.is_ok() { "ok" } else { "FAILED" };
        self.table += &format!("{verdict:<6} {seconds:>5.0} s  {}\n", names(steps));
        if let Err(why) = &outcome {
            self.failures.push(format!("{why}\nrun it again with `cargo xtask ci --only {}`", names(steps)));
        }
        outcome.is_ok()
    }

    fn print(self) -> Outcome {
        println!("\n{}in all {:>5.0} s", self.table, self.seconds);
        all(self.failures.into_iter().map(Err))
    }
}

pub(crate) fn lints(root: &Path, selection: &[&str], has_campaigns: bool) -> Outcome {
    let clippy =
        |targets| shell::run(root, "cargo", &[&["clippy", targets], selection, &["--", "-Dwarnings"]].concat());
    // This leaves out tests that plain `cargo test` does not run.
    clippy("--all-targets")?;
    if has_campaigns { clippy(build::CAMPAIGNS) } else { Ok(()) }
}

/// Runs clippy on one package alone, without the features that the workspace's tests turn on.
fn type_check(root: &Path, dir: &str) -> Outcome {
    let target = crate::target(root);
    let args = ["clippy", "--locked", "--target-dir", shell::text_of(&target)?, "--", "-Dwarnings"];
    shell::run(&root.join(dir), "cargo", &args)
}

/// In one build, since durable state turns on no feature of the agent's crates. Its own tests always have both stores.
fn defaults(root: &Path) -> Outcome {
    let args = ["clippy", "--locked", "--package=cluster-agent", "--package=cluster-durable", "--", "-Dwarnings"];
    shell::run(root, "cargo", &args)
}

fn benchmarks(root: &Path) -> Outcome {
    type_check(root, "bench/peers")?;
    type_check(root, "bench/wire")?;
    shell::run(root, "cargo", &["clippy", "--locked", "--package=counter", "--features=bench", "--", "-Dwarnings"])
}

fn simulate(root: &Path, args: &[&str]) -> Outcome {
    shell::run(root, &build::program(root, "cluster-sim")?, args)
}

fn licences(root: &Path) -> Outcome {
    if !has_cargo_command("deny") {
        println!("\n=== cargo deny is not installed: licences and duplicates are not checked here");
        return Ok(());
    }
    shell::run(root, "cargo", &["deny", "check", "--hide-inclusion-graph", "licenses", "bans", "sources"])
}
