//! Runs many seeds of many scenarios, each in a worker process, and reports what they found, what they covered, and how
//! fast they were.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use cluster_sim::bugs;
use cluster_sim::catalogue::{CATALOGUE, Entry, entry};
use cluster_testkit::internal::{LoopbackWorld, Saved};
use cluster_testkit::scenario::Level;
use cluster_types::internal::sync::Mutex;

use super::coverage::{Coverage, PRODUCT_FROM, WORLDS_FROM};
use super::spawn::run_one;
use super::stopwatch::Stopwatch;
use super::worker::{Job, WorkerReport};
use super::{bundle, shrink, verify};

/// What to run.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// One scenario; all of them by default.
    name: Option<String>,
    /// How many seeds, spread over the scenarios.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// How many seeds of each scenario.
    #[arg(long, conflicts_with = "seeds")]
    each: Option<u64>,
    /// Runs exactly this seed.
    #[arg(long, conflicts_with_all = ["seeds", "each", "base", "fresh", "time"])]
    seed: Option<u64>,
    /// Starts with the seed after this one.
    #[arg(long, default_value_t = 0, conflicts_with = "fresh")]
    base: u64,
    /// Takes the base from the clock, so that each run uses new seeds.
    #[arg(long)]
    fresh: bool,
    /// Continues with further seeds for this long: 90s, 30m, 2h.
    #[arg(long = "for", value_name = "TIME", value_parser = parse_span)]
    time: Option<Duration>,
    /// Does not shrink failures; by default, the first ones are shrunk for up to a minute each.
    #[arg(long)]
    no_shrink: bool,
    /// Runs everything at this level: L0, the pure engine, or L1, the whole stack.
    #[arg(long, value_parser = super::parse_level)]
    level: Option<Level>,
    /// Turns lifelines on in every run; by default, half of the seeds have them.
    #[arg(long)]
    lifelines: bool,
    /// Runs each seed twice, in two processes, and compares the traces.
    #[arg(long)]
    verify: bool,
    /// Prints the hash of each run's trace instead of the tables. A change that alters no behaviour leaves them equal.
    #[arg(long)]
    hashes: bool,
    /// Makes each process behave differently, to test that the comparison notices.
    #[arg(long, hide = true)]
    disturb: bool,
    /// Plants a bug in every node, to see what finds it (needs feature `planted`).
    #[arg(long, value_name = "MISTAKE")]
    plant: Option<String>,
    /// Where to write the files of a failure.
    #[arg(long, default_value = "target/sim")]
    bundles: PathBuf,
}

impl Options {
    /// The total number of seeds for this many scenarios.
    fn wanted(&self, scenarios: usize) -> u64 {
        self.each.map_or(self.seeds, |each| each.saturating_mul(scenarios as u64))
    }
}

/// How many failures are shrunk; the others usually have the same causes.
const SHRUNK_MAX: usize = 2;

/// How long a failure is shrunk.
const SHRINKS_FOR: Duration = Duration::from_secs(60);

/// Shrinks the schedule of a bundle, and prints the command that replays it.
fn shrink_in(bundle: &std::path::Path, job: &Job) {
    let file = bundle.join("schedule.json");
    let shrunk = Saved::load(&file).and_then(|saved| shrink::at(&file, &saved, job.plant.as_ref(), SHRINKS_FOR));
    let plant = job.plant.as_ref().map(|bug| format!(" --plant {bug}")).unwrap_or_default();
    match shrunk {
        Ok(path) => println!("  the smallest one: cargo xtask sim replay {}{plant}", path.display()),
        Err(reason) => println!("  shrinking failed: {reason}"),
    }
}

/// Prints the scenarios and their descriptions.
pub(crate) fn list() {
    for Entry { name, about, filed, .. } in CATALOGUE {
        let filed = if *filed { " (by name only)" } else { "" };
        println!("{name:<20} {about}{filed}");
    }
}

/// Parses a duration from the command line.
fn parse_span(text: &str) -> Result<Duration, String> {
    let unit = text.chars().last().unwrap_or(' ');
    let seconds = match unit {
        's' => 1,
        'm' => 60,
        'h' => 3_600,
        _ => return Err(format!("{text:?} is not a duration: try 90s, 30m or 2h")),
    };
    let number = &text[..text.len() - 1];
    let number: u64 = number.parse().map_err(|e| format!("{number:?} is not a number of {unit}: {e}"))?;
    Ok(Duration::from_secs(number.saturating_mul(seconds)))
}

/// Runs the campaign; returns whether everything succeeded.
pub(crate) fn run(options: &Options, workers: usize) -> bool {
    let base = if options.fresh { fresh_base() } else { options.base };
    if options.fresh {
        println!("base seed {base}: --base {base} runs the same seeds again");
    }
    let Some(time) = options.time else { return run_from(options, base, workers) };
    let (began, mut base, mut good) = (Instant::now(), base, true);
    while began.elapsed() < time {
        good &= run_from(options, base, workers);
        // At least as many as any scenario has used in this round.
        base += options.each.unwrap_or(options.seeds);
    }
    good
}

/// Milliseconds since 1970, shortened so that they are easy to type.
fn fresh_base() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(0, |now| u64::try_from(now.as_millis() % 1_000_000_000).unwrap_or(0))
}

fn run_from(options: &Options, base: u64, workers: usize) -> bool {
    let chosen: Vec<&Entry> = match &options.name {
        None => CATALOGUE.iter().filter(|entry| !entry.filed).collect(),
        Some(name) => match entry(name) {
            Some(entry) => vec![entry],
            None => {
                eprintln!("error: there is no scenario {name:?}; choose one of:");
                list();
                return false;
            }
        },
    };
    if let Err(why) = options.plant.as_deref().map(bugs::named).transpose() {
        eprintln!("error: {why}");
        return false;
    }
    let jobs = jobs(options, &chosen, base);
    if jobs.is_empty() {
        eprintln!("error: nothing to run: {:?} has nothing to show at that level", options.name);
        return false;
    }
    let (began, watch) = (Instant::now(), Stopwatch::start_with_children());
    let reports = work_through(&jobs, workers, options.verify);
    let results: Vec<(&Job, &WorkerReport)> = jobs.iter().zip(&reports).collect();
    if options.hashes {
        return print_hashes(&results);
    }
    summary(&results, began.elapsed(), watch.seconds());
    let failed: Vec<&(&Job, &WorkerReport)> =
        results.iter().filter(|(_, report)| !report.findings.is_empty()).collect();
    for (n, (job, report)) in failed.iter().enumerate() {
        println!("\n{} seed {} at {} broke a promise:", job.scenario, job.seed, job.level);
        report.findings.iter().for_each(|finding| println!("  {finding}"));
        println!("  again: {}", job.again());
        match bundle::write(&options.bundles, job) {
            Ok(path) => {
                println!("  picture, schedule, trace and report: {}", path.display());
                if n < SHRUNK_MAX && !options.no_shrink {
                    shrink_in(&path, job);
                }
            }
            Err(error) => println!("  the bundle cannot be written to {}: {error}", options.bundles.display()),
        }
    }
    // At a single level, or in a single scenario, some sites cannot be reached.
    let all_covered = options.name.is_some() || options.level.is_some() || covered(&results);
    if failed.is_empty() && all_covered {
        println!("\nall {} runs kept every promise", results.len());
    }
    failed.is_empty() && all_covered
}

/// Leaves out the runs in real time, which have no repeatable trace. Returns whether all runs have passed.
fn print_hashes(results: &[(&Job, &WorkerReport)]) -> bool {
    for (job, report) in results.iter().filter(|(job, _)| job.level != Level::L2) {
        println!("{} {} {} {}", job.scenario, job.level, job.seed, report.hash);
    }
    results.iter().all(|(_, report)| report.findings.is_empty())
}

/// Prints the coverage table; returns whether the coverage is sufficient.
fn covered(results: &[(&Job, &WorkerReport)]) -> bool {
    let mut coverage = Coverage::default();
    for (job, report) in results {
        coverage.add(job, &report.sites);
    }
    println!("\n{coverage}");
    println!("missed sites fail runs of {WORLDS_FROM}+ seeds (testkit) or {PRODUCT_FROM}+ seeds (product)");
    coverage.missing() == 0
}

/// The seeds of the scenarios in turn, until there are enough.
fn jobs(options: &Options, chosen: &[&Entry], base: u64) -> Vec<Job> {
    let job = |entry: &Entry, seed: u64, n: u64| {
        let level = options.level.unwrap_or_else(|| entry.level(n));
        let scenario = entry.name.to_owned();
        let fits = match level {
            Level::L0 => entry.at_l0,
            Level::L1 => true,
            Level::L2 => !entry.large && LoopbackWorld::can_play(&entry.scenario(seed)),
        };
        let (disturb, plant) = (options.disturb, options.plant.clone());
        fits.then(|| Job { disturb, plant, lifelines: options.lifelines, ..Job::new(scenario, seed, level) })
    };
    if let Some(seed) = options.seed {
        return chosen.iter().filter_map(|entry| job(entry, seed, 0)).collect();
    }
    let seeds = options.wanted(chosen.len());
    let mut jobs = Vec::new();
    // The other scenarios get what a capped one does not use.
    for n in 0.. {
        let before = jobs.len();
        for entry in chosen.iter().filter(|entry| n < entry.runs_max) {
            if (jobs.len() as u64) < seeds {
                jobs.extend(job(entry, base + n + 1, n));
            }
        }
        if jobs.len() == before {
            break;
        }
    }
    jobs
}

fn work_through(jobs: &[Job], workers: usize, twice: bool) -> Vec<WorkerReport> {
    // The longest jobs start first, so that none of them runs alone at the end.
    let mut order: Vec<usize> = (0..jobs.len()).collect();
    order.sort_by_key(|&i| std::cmp::Reverse(length(&jobs[i])));
    let (next, progress) = (AtomicUsize::new(0), Progress::new(jobs.len()));
    let results: Mutex<Vec<WorkerReport>> = Mutex::new(vec![WorkerReport::default(); jobs.len()]);
    std::thread::scope(|scope| {
        for _ in 0..workers.max(1) {
            scope.spawn(|| {
                while let Some(&i) = order.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let report = if twice { verify::run_twice(&jobs[i]) } else { run_one(&jobs[i]) };
                    progress.note(&jobs[i], &report);
                    results.lock()[i] = report;
                }
            });
        }
    });
    progress.end();
    results.into_inner()
}

/// Sorts jobs by length. Scenarios with a capped number of runs are the longest, then large ones on the whole stack.
fn length(job: &Job) -> (bool, bool, bool) {
    let (rare, large) = entry(&job.scenario).map_or((false, false), |e| (e.runs_max < u64::MAX, e.large));
    (rare, large && job.level == Level::L1, large)
}

/// The progress line.
struct Progress {
    all: usize,
    began: Instant,
    /// Jobs done, jobs failed, and virtual milliseconds.
    so_far: Mutex<(usize, usize, u64)>,
}

impl Progress {
    fn new(all: usize) -> Self {
        Self { all, began: Instant::now(), so_far: Mutex::new((0, 0, 0)) }
    }

    fn note(&self, job: &Job, report: &WorkerReport) {
        let mut so_far = self.so_far.lock();
        so_far.0 += 1;
        so_far.1 += usize::from(!report.findings.is_empty());
        so_far.2 += report.span_ms;
        let (done, failed, span) = *so_far;
        let took = self.began.elapsed().as_secs_f64().max(0.001);
        let line = format!(
            "{done} of {} seeds, {failed} failed, {:.1} seeds/s, {:.0} times real time",
            self.all,
            done as f64 / took,
            span as f64 / 1_000.0 / took
        );
        if !report.findings.is_empty() {
            // The report comes at the end, which may be an hour away. On a terminal, the progress line is still open.
            let end_of_line = if std::io::stderr().is_terminal() { "\n" } else { "" };
            eprintln!("{end_of_line}failed: {}", job.again());
        }
        // If no one is watching, prints a line now and then.
        if std::io::stderr().is_terminal() {
            eprint!("\r{line}  ");
            // Fails only if the terminal is gone.
            let _ = std::io::stderr().flush();
        } else if done.is_multiple_of(100) {
            eprintln!("{line}");
        }
    }

    fn end(&self) {
        if std::io::stderr().is_terminal() {
            eprintln!();
        }
    }
}

fn summary(results: &[(&Job, &WorkerReport)], took: Duration, on_cores: f64) {
    let mut rows: BTreeMap<(&str, Level), (usize, usize, u64, u64)> = BTreeMap::new();
    for (job, report) in results {
        let row = rows.entry((&job.scenario, job.level)).or_default();
        row.0 += 1;
        row.1 += usize::from(!report.findings.is_empty());
        row.2 += report.span_ms;
        row.3 += report.events;
    }
    println!("| scenario | level | seeds | failed | virtual time | events |\n|---|---|---|---|---|---|");
    for ((name, level), (seeds, failed, span, events)) in &rows {
        println!("| {name} | {level} | {seeds} | {failed} | {:.0} s | {events} |", *span as f64 / 1_000.0);
    }
    for level in [Level::L0, Level::L1, Level::L2] {
        let these = rows.iter().filter(|((_, l), _)| *l == level).map(|(_, row)| row);
        let (seeds, span) = these.fold((0, 0), |(seeds, span), row| (seeds + row.0, span + row.2));
        if seeds > 0 {
            println!("{level}: {seeds} seeds, {:.1} virtual hours", span as f64 / 3_600_000.0);
        }
    }
    println!("{} runs in {:.0} s, {on_cores:.0} s of a core", results.len(), took.as_secs_f64());
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Words {
        #[command(flatten)]
        options: Options,
    }

    fn jobs_of(words: &[&str]) -> Vec<Job> {
        let options = Words::parse_from([&["sim"], words].concat()).options;
        let chosen: Vec<&Entry> = CATALOGUE.iter().filter(|entry| !entry.filed).collect();
        jobs(&options, &chosen, 0)
    }

    #[test]
    fn so_many_of_each_are_of_each() {
        let jobs = jobs_of(&["--each", "10"]);
        for entry in CATALOGUE.iter().filter(|entry| !entry.filed) {
            let seeds = jobs.iter().filter(|job| job.scenario == entry.name).count();
            // The other scenarios make up for one that is capped below ten runs.
            let most = entry.runs_max.min(10) as usize;
            assert!((most..=most + 1).contains(&seeds), "{}: {seeds}", entry.name);
        }
        assert_eq!(jobs_of(&["--seeds", "7"]).len(), 7);
    }

    /// Otherwise one worker could end up running the longest job alone.
    #[test]
    fn the_longest_comes_first() {
        let mut jobs = jobs_of(&["--each", "10"]);
        jobs.sort_by_key(|job| std::cmp::Reverse(length(job)));
        assert!(jobs[..3].iter().all(|job| job.scenario == "quiet-week"));
        let large = |job: &Job| entry(&job.scenario).is_some_and(|entry| entry.large);
        assert!(jobs[3..].iter().take_while(|job| large(job)).count() >= 40);
    }
}
