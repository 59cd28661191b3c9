//! The gate: exactly what CI runs. Steps that fail soonest come first, and none draws a fresh seed or asks the network.

mod background;

use std::path::Path;
use std::time::Instant;

use crate::cli::{CiArgs, ClusterTask, IntegrationArgs};
use crate::shell::{self, has_cargo_command};
use crate::{Outcome, api, integration, interrupt, play, tests, tidy};
use background::Background;

/// A named step.
type Step = (&'static str, fn(&Path) -> Outcome);

/// Seeds of each scenario, enough to cover every site of the simulated worlds; campaigns with thousands of seeds are
/// run by hand.
const SCENARIO_SEEDS: &str = "10";

const STEPS: [Step; 14] = [
    ("format", |root| shell::run(root, "cargo", &["fmt", "--all", "--check"])),
    ("tidy", |root| tidy::run(root, false)),
    ("lints", lints),
    ("api", |root| api::run(root, None)),
    ("licences", licences),
    ("guide", guide),
    ("tests", |root| tests::test(root, &[])),
    ("integration", |root| {
        let share = IntegrationArgs { quick: true, debug: true, ..IntegrationArgs::default() };
        integration::run(root, &share)
    }),
    ("examples", tests::examples),
    ("demo", |root| shell::run(root, &released(root, "cluster")?, &["demo", "--nodes", "16", "--json"])),
    // Deployment files, as far as the tools on this machine can check them.
    ("deploy", |root| shell::run(root, "bash", &["deploy/check.sh", &released(root, "cluster")?])),
    ("cluster", |root| {
        released(root, "cluster")?;
        let started = play::run(root, &ClusterTask::Start { nodes: 3, ports: PORTS, as_built: true });
        // Stops the agents even if the start failed.
        started.and(play::run(root, &ClusterTask::Stop))
    }),
    ("planted", |root| shell::run(root, &released(root, "cluster-sim")?, &["planted"])),
    (IN_THE_BACKGROUND, |root| {
        shell::run(root, &released(root, "cluster-sim")?, &["scenarios", "--each", SCENARIO_SEEDS])
    }),
];

/// Begins with the gate, beside the other steps, and so does the optimised build that it needs.
const IN_THE_BACKGROUND: &str = "scenarios";

/// Apart from the ports that people use, and below the range of ephemeral ports.
const PORTS: u16 = 27_001;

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
    let mut background = None;
    if steps.len() > 1 && steps.iter().any(|(name, _)| *name == IN_THE_BACKGROUND) {
        interrupt::listen()?;
        background = Background::start(root, &[IN_THE_BACKGROUND]);
    }
    let (began, mut table) = (Instant::now(), String::new());
    let outcome = steps.into_iter().try_for_each(|(name, step)| {
        let started = Instant::now();
        let outcome = background.take_if(|_| name == IN_THE_BACKGROUND).map_or_else(|| step(root), Background::finish);
        let outcome = outcome.and_then(|()| interrupt::check());
        let verdict = if outcome.is_ok() { "ok" } else { "FAILED" };
        table += &format!("{name:<11} {verdict:<6} {:>5} s\n", started.elapsed().as_secs());
        outcome.map_err(|why| format!("{why}\nrun this step again with `cargo xtask ci --only {name}`"))
    });
    println!("\n{table}{:<18} {:>5} s", "in all", began.elapsed().as_secs());
    outcome
}

/// The path of an optimised program. Both are built together: separately, most crates would be compiled twice.
fn released(root: &Path, program: &str) -> Result<String, String> {
    let both = ["--package", "cluster-agent", "--package", "cluster-sim", "--features", "cluster-sim/planted"];
    shell::run(root, "cargo", &[&["build", "--release", "--quiet"], &both[..]].concat())?;
    shell::text_of(&crate::target(root).join("release").join(program)).map(str::to_owned)
}

fn lints(root: &Path) -> Outcome {
    let clippy = ["clippy", "--workspace", "--all-targets", "--quiet"];
    shell::run(root, "cargo", &[&clippy[..], &tests::FEATURES[..], &["--", "--deny", "warnings"]].concat())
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
        assert_eq!(steps("--from cluster").unwrap(), ["cluster", "planted", "scenarios"]);
        assert!(steps("--only test").unwrap_err().to_string().contains("possible values: format, tidy"));
        assert!(steps("--from tests --only format").is_err());
    }
}
