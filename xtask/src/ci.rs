//! The gate: exactly what CI runs. Steps that fail soonest come first, and none draws a fresh seed or asks the network.

mod background;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use crate::build::Built;
use crate::cli::{CiArgs, IntegrationArgs};
use crate::shell::{self, has_cargo_command};
use crate::{Outcome, api, integration, interrupt, tests, tidy};
use Work::{Beside, InTurn};
use background::Background;

/// A named step.
type Step = (&'static str, Work);

#[derive(Clone, Copy)]
enum Work {
    InTurn(fn(&Path) -> Outcome),
    /// A program that only computes, and its arguments. It begins after the build, beside the other steps.
    Beside(fn(&Path) -> Result<String, String>, &'static [&'static str]),
}

/// Seeds of each scenario, enough to cover every site of the simulated worlds; campaigns with thousands of seeds are
/// run by hand.
const SCENARIO_SEEDS: &str = "10";

/// The agent as users build it, without the features that tests turn on. Ring's C code is compiled, but never run.
const CHECK_DEFAULTS: [&str; 5] =
    ["check", "--quiet", "--release", "--package=cluster-agent", "--config=profile.release.package.ring.opt-level=0"];

const STEPS: [Step; 14] = [
    ("format", InTurn(|root| shell::run(root, "cargo", &["fmt", "--all", "--check"]))),
    ("tidy", InTurn(|root| tidy::run(root, false))),
    (BUILDS, InTurn(|root| Built::workspace(root)?.lints())),
    ("api", InTurn(|root| api::run(root, None))),
    ("licences", InTurn(licences)),
    ("guide", InTurn(guide)),
    ("demo", InTurn(|root| shell::run(root, &agent(root)?, &["demo", "--nodes", "16", "--json"]))),
    // Deployment files, as far as the tools on this machine can check them.
    ("deploy", InTurn(|root| shell::run(root, "bash", &["deploy/check.sh", &agent(root)?]))),
    ("tests", InTurn(|root| tests::test(root, &[]))),
    ("integration", InTurn(share_of_integration)),
    ("examples", InTurn(tests::examples)),
    ("defaults", Beside(|_| Ok("cargo".into()), &CHECK_DEFAULTS)),
    ("planted", Beside(simulator, &["planted"])),
    ("scenarios", Beside(simulator, &["scenarios", "--each", SCENARIO_SEEDS])),
];

/// The step that builds everything.
const BUILDS: &str = "lints";

/// The names of the steps, in their order.
pub(crate) fn names() -> Vec<&'static str> {
    STEPS.iter().map(|(name, _)| *name).collect()
}

fn chosen(args: &CiArgs) -> Vec<Step> {
    let from = STEPS.into_iter().skip_while(|(name, _)| args.from.as_ref().is_some_and(|from| from != name));
    from.filter(|(name, _)| args.only.is_empty() || args.only.iter().any(|only| only == name)).collect()
}

pub(crate) fn run(root: &Path, args: &CiArgs) -> Outcome {
    let steps = chosen(args);
    let mut unseen = if steps.len() > 1 { steps.clone() } else { Vec::new() };
    let after_the_build = Vec::from_iter(names().into_iter().skip_while(|name| *name != BUILDS).skip(1));
    let mut background = BTreeMap::new();
    let (began, mut table) = (Instant::now(), String::new());
    let outcome = steps.into_iter().try_for_each(|(name, work)| {
        let started = Instant::now();
        for step in unseen.extract_if(.., |_| after_the_build.contains(&name)) {
            if let (name, Beside(program, args)) = step {
                interrupt::listen()?;
                background.insert(name, Background::start(root, &program(root)?, args));
            }
        }
        let outcome = match (background.remove(name).flatten(), work) {
            (Some(running), _) => running.finish(),
            (None, InTurn(run)) => run(root),
            (None, Beside(program, args)) => program(root).and_then(|program| shell::run(root, &program, args)),
        };
        let outcome = outcome.and_then(|()| interrupt::check());
        let verdict = if outcome.is_ok() { "ok" } else { "FAILED" };
        table += &format!("{name:<11} {verdict:<6} {:>5} s\n", started.elapsed().as_secs());
        outcome.map_err(|why| format!("{why}\nrun this step again with `cargo xtask ci --only {name}`"))
    });
    println!("\n{table}{:<18} {:>5} s", "in all", began.elapsed().as_secs());
    outcome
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

    fn steps(words: &str) -> Result<Vec<&'static str>, clap::Error> {
        let Task::Ci(args) = Cli::try_parse_from(format!("xtask ci {words}").split_whitespace())?.task else {
            panic!("another task");
        };
        Ok(chosen(&args).into_iter().map(|(name, _)| name).collect())
    }

    #[test]
    fn steps_are_chosen_by_name_and_keep_their_order() {
        assert_eq!(steps("").unwrap().len(), STEPS.len());
        assert_eq!(steps("--only tests,format --only api").unwrap(), ["format", "api", "tests"]);
        assert_eq!(steps("--from defaults").unwrap(), ["defaults", "planted", "scenarios"]);
        assert!(steps("--only test").unwrap_err().to_string().contains("possible values: format, tidy"));
        assert!(steps("--from tests --only format").is_err());
    }
}
