//! Takes every planted bug from the seed that finds it to the smallest schedule that shows it. This tests what the
//! tools would make of a real failure, and whether its schedule becomes as small as promised.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use cluster_sim::bugs::{self, SHOWN, Shown};
use cluster_sim::catalogue::entry;
use cluster_sites::internal::{Bug, PLANTING};
use cluster_testkit::internal::Saved;

use crate::shrink::{Shrunk, Size, check_of, keep, shrink};
use crate::spawn::run_one;
use crate::worker::Job;

/// What to run.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Only these bugs; all of them by default.
    mistakes: Vec<String>,
    /// The CPU time for shrinking each one, in seconds; finding it takes extra.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Where to save the smallest schedules.
    #[arg(long, default_value = "target/sim/planted")]
    bundles: PathBuf,
}

impl Options {
    const fn budget(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }
}

/// Each bug must be found within this many seeds of the scenario meant for it.
const SEEDS: u64 = 3;

/// Its schedule must become at least this small.
const ACTS_MAX: usize = 4;
const NODES_MAX: usize = 5;

/// Finds every bug, shrinks its schedule, and prints a line for each; returns whether all were found and became
/// small enough.
pub(crate) fn run(options: &Options) -> bool {
    if !PLANTING {
        eprintln!("error: to plant bugs this program must be built with feature `planted`");
        return false;
    }
    let wanted: Vec<Bug> = match options.mistakes.iter().map(|name| bugs::named(name)).collect() {
        Ok(wanted) => wanted,
        Err(why) => {
            eprintln!("error: {why}");
            return false;
        }
    };
    if let Err(error) = std::fs::create_dir_all(&options.bundles) {
        eprintln!("error: {}: {error}", options.bundles.display());
        return false;
    }
    println!(
        "| mistake | scenario | seed | found by | acts, nodes, virtual time | smallest | attempts | processor time |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    let chosen = SHOWN.iter().filter(|shown| wanted.is_empty() || wanted.contains(&shown.bug));
    let mut all = 0;
    let mut missed = Vec::new();
    for shown in chosen {
        all += 1;
        if let Err(why) = show(shown, &options.bundles, options.budget()) {
            println!("| {:?} | {} | | {why} | | | | |", shown.bug, shown.scenario);
            missed.push(format!("{:?}", shown.bug));
        }
    }
    let good = all - missed.len();
    println!(
        "\n{good} of {all} bugs found in {SEEDS} seeds and shrunk to at most {ACTS_MAX} acts on {NODES_MAX} nodes"
    );
    if !missed.is_empty() {
        println!("exceptions: {}", missed.join(", "));
    }
    missed.is_empty()
}

fn show(shown: &Shown, dir: &Path, budget: Duration) -> Result<(), String> {
    let (job, saved) = find(shown)?;
    let before = Size::of(&saved.scenario);
    let shrunk = shrink(&job, &saved, dir, budget, Some(shown.check))?;
    let path = keep(&shrunk, dir)?;
    let Shrunk { size, attempts, cpu, .. } = shrunk;
    let words = |size: Size| format!("{}, {}, {:.0} s", size.acts, size.nodes, size.ms as f64 / 1_000.0);
    let Shown { bug, scenario, check, .. } = shown;
    println!(
        "| {bug:?} | {scenario} | {} | {check} | {} | {} | {attempts} | {:.1} s |",
        saved.seed,
        words(before),
        words(size),
        cpu.as_secs_f64()
    );
    if size.acts > ACTS_MAX || size.nodes > NODES_MAX {
        return Err(format!("the shrunk schedule is too large: {}", path.display()));
    }
    let sound = run_one(&Job { schedule: Some(path), plant: None, ..job }).findings;
    sound.first().map_or(Ok(()), |finding| Err(format!("the shrunk schedule also fails without the bug: {finding}")))
}

/// The first seed that shows the bug.
fn find(shown: &Shown) -> Result<(Job, Saved), String> {
    let entry = entry(shown.scenario).ok_or("there is no such scenario")?;
    let mut others = Vec::new();
    for seed in 1..=SEEDS {
        let plant = Some(format!("{:?}", shown.bug));
        let job = Job { plant, ..Job::new(shown.scenario.to_owned(), seed, shown.level) };
        let findings = run_one(&job).findings;
        if findings.iter().any(|finding| check_of(finding) == shown.check) {
            return Ok((job, Saved::new(shown.level, seed, entry.scenario(seed))));
        }
        others.extend(findings.into_iter().map(|finding| check_of(&finding).to_owned()));
    }
    others.dedup();
    Err(format!("not found within {SEEDS} seeds by {:?}; others: {}", shown.check, others.join(", ")))
}
