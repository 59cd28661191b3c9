//! `cargo xtask integration`: whole clusters under real faults, with a table at the end. Tests that measure something
//! run one at a time.
//!
//! These are ordinary tests of the crates. This module adds three things: each test runs as a process group that is
//! always ended, the output of its nodes is kept if it fails, and the table shows what it has checked, in its own words
//! or by its name.

mod child;
mod plan;
mod report;
mod sandbox;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

use crate::cli::IntegrationArgs;
use crate::suites::Suite;
use crate::{Outcome, interrupt, target};
use child::Running;
use plan::{Stage, Test};
pub(crate) use plan::{stage_of, suite_of};
use report::Finished;
pub(crate) use sandbox::obstacle;

/// How often running tests are checked.
const LOOK: Duration = Duration::from_millis(20);

/// The tests that the gate runs, with the packages whose code they run. Among them is one of each stage with network namespaces.
pub(crate) const SAMPLES: [(&[&str], &str); 4] = [
    // It checks the resident memory only in a process of its own, which plain `cargo test` does not give it.
    (&["cluster-pool"], "many::the_memory_of_two_hundred_full_queues_is_bounded"),
    (&["cluster-agent"], "network::a_cable_that_is_pulled_costs_one_node_and_it_comes_back_by_itself"),
    (&["cluster-agent", "counter"], "voters::work_that_ignores_sigterm_has_ended_before_another_machine_gets_the_lock"),
    (&["raft_kv"], "leaders_that_are_killed_cost_a_moment_and_no_write"),
];

/// Runs those of the packages that `is_selected` accepts.
pub(crate) fn samples(root: &Path, is_selected: impl Fn(&str) -> bool) -> Outcome {
    let filter = Vec::from_iter(
        SAMPLES
            .iter()
            .filter(|(packages, _)| packages.iter().any(|package| is_selected(package)))
            .map(|(_, it)| (*it).to_owned()),
    );
    if filter.is_empty() {
        return Ok(());
    }
    run(root, &IntegrationArgs { filter, debug: true, ..IntegrationArgs::default() })
}

pub(crate) fn of_suites(root: &Path, suites: &[Suite]) -> Outcome {
    // Nearly all integration tests of these would be skipped, and a suite that is skipped must not pass.
    let needs_networks = suites.contains(&Suite::Processes) || suites.contains(&Suite::Raft);
    if needs_networks && let Some(obstacle) = obstacle() {
        return Err(obstacle);
    }
    run(root, &IntegrationArgs { suites: suites.to_vec(), debug: true, ..IntegrationArgs::default() })
}

pub(crate) fn run(root: &Path, args: &IntegrationArgs) -> Outcome {
    interrupt::listen()?;
    let started = Instant::now();
    let stages = plan::build(root, args)?;
    if args.list {
        for (stage, test) in stages.iter().flat_map(|stage| stage.tests.iter().map(move |test| (stage, test))) {
            println!("{}::{}", stage.name, test.name);
        }
        return Ok(());
    }
    if stages.iter().all(|stage| stage.tests.is_empty()) {
        let advice = match args.releases {
            Some(_) => "the tests are those of the modules `roll`",
            None => "`cargo xtask integration --list` names them",
        };
        return Err(format!("no test matches {:?}: {advice}", args.filter));
    }
    let outputs = target(root).join("integration");
    let mut finished = Vec::new();
    let mut skipped = Vec::new();
    let bar = progress(stages.iter().map(|stage| stage.tests.len()).sum());
    for stage in &stages {
        match stage.obstacle(args) {
            Some(why) if !stage.tests.is_empty() => {
                bar.inc(stage.tests.len() as u64);
                tell(&bar, &format!("skipped {}: {why}", stage.name));
                skipped.push((stage, why));
            }
            _ => finished.extend(run_stage(stage, args, &outputs, &bar)?),
        }
    }
    bar.finish_and_clear();
    print!("\n{}", report::table(&finished, &skipped));
    let failed = finished.iter().filter(|test| test.failure.is_some()).count();
    let left_out: usize = skipped.iter().map(|(stage, _)| stage.tests.len()).sum();
    let took = humantime::format_duration(Duration::from_secs(started.elapsed().as_secs()));
    println!("\n{} passed, {failed} failed, {left_out} skipped in {took}", finished.len() - failed);
    if args.keep {
        println!("node logs are in {}", outputs.display());
    }
    if failed == 0 { Ok(()) } else { Err(format!("{failed} integration tests failed")) }
}

fn progress(tests: usize) -> ProgressBar {
    let bar = ProgressBar::new(tests as u64);
    if let Ok(style) = ProgressStyle::with_template("{pos}/{len} [{elapsed}] {wide_msg}") {
        bar.set_style(style);
    }
    bar.enable_steady_tick(Duration::from_secs(1));
    bar
}

/// Prints a line above the progress bar, or a plain line if there is none.
fn tell(bar: &ProgressBar, line: &str) {
    if bar.is_hidden() {
        println!("{line}");
    } else {
        bar.println(line);
    }
}

/// Runs the tests of a stage, as many at once as the stage allows. None of their processes outlives this call.
fn run_stage(
    stage: &Stage,
    args: &IntegrationArgs,
    outputs: &Path,
    bar: &ProgressBar,
) -> Result<Vec<Finished>, String> {
    let mut waiting = stage.tests.iter();
    let mut running: Vec<Running> = Vec::new();
    let mut finished = Vec::new();
    loop {
        while running.len() < stage.at_once
            && let Some(test) = waiting.next()
        {
            running.push(Running::start(stage, test, args, output_of(outputs, stage, test))?);
        }
        if running.is_empty() {
            return Ok(finished);
        }
        let names: Vec<&str> = running.iter().map(|test| test.name()).collect();
        bar.set_message(format!("{}: {}", stage.name, names.join(", ")));
        std::thread::park_timeout(LOOK);
        // On an error, dropping the tests ends their process groups.
        interrupt::check()?;
        let mut still = Vec::new();
        for mut test in running {
            match test.look()? {
                None => still.push(test),
                Some(outcome) => {
                    bar.inc(1);
                    tell(bar, &outcome.line());
                    outcome.tidy_up(args.keep);
                    finished.push(outcome);
                }
            }
        }
        running = still;
    }
}

fn output_of(outputs: &Path, stage: &Stage, test: &Test) -> PathBuf {
    outputs.join(stage.name).join(test.name.replace("::", "."))
}
