//! Runs one seed of one scenario in a separate process, where no earlier seed can affect it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use cluster_sim::bugs;
use cluster_sim::catalogue::entry;
use cluster_sites::internal::Bug;
use cluster_testkit::Act;
use cluster_testkit::internal::assertions::{Seen, catalogue};
use cluster_testkit::internal::{Saved, picture, run_traced};
use cluster_testkit::play::{Outcome, Trace};
use cluster_testkit::scenario::{Level, Scenario};
use serde::{Deserialize, Serialize};

/// The job of one process.
#[derive(Debug, Clone, Args, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Job {
    /// The scenario.
    pub(crate) scenario: String,
    /// The seed.
    #[arg(long)]
    pub(crate) seed: u64,
    /// How much of the real stack runs.
    #[arg(long, value_parser = super::parse_level)]
    pub(crate) level: Level,
    /// Turns lifelines on, whatever the seed chooses.
    #[arg(long)]
    pub(crate) lifelines: bool,
    /// Keep the lines of the trace from this event on.
    #[arg(long, default_value_t = 0)]
    pub(crate) lines_from: u64,
    /// Keep the lines before this event.
    #[arg(long, default_value_t = 0)]
    pub(crate) lines_to: u64,
    /// Does something at five seconds that differs between processes, to test that the comparison notices.
    #[arg(long, hide = true)]
    pub(crate) disturb: bool,
    /// Plants a bug in every node.
    #[arg(long, hide = true)]
    pub(crate) plant: Option<String>,
    /// Runs this schedule instead of the named scenario.
    #[arg(long, hide = true)]
    pub(crate) schedule: Option<PathBuf>,
    /// Keeps every line, and draws a picture of the run to this file.
    #[arg(long, hide = true)]
    pub(crate) picture: Option<PathBuf>,
}

impl Job {
    /// One seed of a scenario, without keeping lines.
    pub(crate) const fn new(scenario: String, seed: u64, level: Level) -> Self {
        Self {
            scenario,
            seed,
            level,
            lifelines: false,
            lines_from: 0,
            lines_to: 0,
            disturb: false,
            plant: None,
            schedule: None,
            picture: None,
        }
    }

    /// The arguments that make a worker run this job.
    pub(crate) fn args(&self) -> Vec<String> {
        let Self { scenario, seed, level, lifelines, lines_from, lines_to, disturb, plant, schedule, picture } = self;
        let pairs = [("--seed", seed.to_string()), ("--level", level.to_string())];
        let window = [("--lines-from", lines_from.to_string()), ("--lines-to", lines_to.to_string())];
        let rest = pairs.into_iter().chain(window).flat_map(|(flag, value)| [flag.to_owned(), value]);
        let disturb = disturb.then(|| "--disturb".to_owned());
        let plant = plant.iter().flat_map(|name| ["--plant".to_owned(), name.clone()]);
        let schedule = schedule.iter().flat_map(|file| ["--schedule".to_owned(), file.display().to_string()]);
        let args = ["one".to_owned(), scenario.clone()].into_iter().chain(rest).chain(disturb);
        let args = args.chain(lifelines.then(|| "--lifelines".to_owned()));
        let picture = picture.iter().flat_map(|file| ["--picture".to_owned(), file.display().to_string()]);
        args.chain(plant).chain(schedule).chain(picture).collect()
    }

    /// The command that runs this job again.
    pub(crate) fn again(&self) -> String {
        let plant = self.plant.as_ref().map_or_else(String::new, |name| format!(" --plant {name}"));
        let lifelines = if self.lifelines { " --lifelines" } else { "" };
        format!("cargo xtask sim {} --seed {} --level {}{lifelines}{plant}", self.scenario, self.seed, self.level)
    }

    /// The scenario to run.
    pub(crate) fn scenario(&self) -> Result<Scenario, String> {
        if let Some(file) = &self.schedule {
            return Saved::load(file).map(|saved| saved.scenario);
        }
        let entry = entry(&self.scenario);
        let entry = entry
            .ok_or_else(|| format!("there is no scenario {:?}; `cargo xtask sim list` names them", self.scenario))?;
        let mut scenario = entry.scenario(self.seed);
        scenario.lifelines |= self.lifelines;
        Ok(scenario)
    }

    pub(crate) fn window(mut self, window: Range<u64>) -> Self {
        (self.lines_from, self.lines_to) = (window.start, window.end);
        self
    }
}

/// The result of a worker.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct WorkerReport {
    pub(crate) findings: Vec<String>,
    pub(crate) hash: String,
    pub(crate) events: u64,
    pub(crate) span_ms: u64,
    pub(crate) left_out: usize,
    pub(crate) checkpoints: Vec<String>,
    pub(crate) sites: Vec<Seen>,
    pub(crate) reported: BTreeMap<String, usize>,
    pub(crate) peers: Vec<String>,
    pub(crate) lines: Vec<String>,
    /// The worker's CPU time, if the system reports it.
    #[serde(default)]
    pub(crate) cpu_ms: Option<u64>,
}

/// Runs the job and prints the result.
pub(crate) fn work(job: &Job) -> ExitCode {
    let (mut scenario, bug) = match (job.scenario(), job.plant.as_deref().map(bugs::named).transpose()) {
        (Ok(scenario), Ok(bug)) => (scenario, bug),
        (Err(reason), _) | (_, Err(reason)) => {
            eprintln!("error: {reason}");
            return ExitCode::from(2);
        }
    };
    if std::env::var_os("RUST_LOG").is_some_and(|level| level == "trace") {
        // The only subscriber in this process.
        let _ = tracing::subscriber::set_global_default(FormatsAndForgets);
    }
    let trace = match job.picture {
        Some(_) => Trace::with_everything(),
        None => Trace::with_lines(job.lines_from..job.lines_to),
    };
    watch(trace.clone());
    if job.disturb {
        let by_ms = i64::from(std::process::id());
        scenario = scenario.at(Duration::from_secs(5), Act::StepWallClock { node: 0, by_ms });
    }
    let outcome = run_with_bug(&scenario, job.level, job.seed, bug, &trace);
    if let Some(file) = &job.picture {
        let title = format!("{} seed {} at {}", job.scenario, job.seed, job.level);
        let page = picture::page(&scenario, &outcome, &trace, &title, &job.again());
        if let Err(error) = std::fs::write(file, page) {
            eprintln!("error: the picture cannot be written to {}: {error}", file.display());
        }
    }
    let report = report_of(outcome, &trace);
    match serde_json::to_string(&report) {
        Ok(line) => println!("{line}"),
        Err(error) => {
            eprintln!("error: the outcome cannot be written: {error}");
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

/// Runs a scenario with all checks.
pub(crate) fn play(scenario: &Scenario, level: Level, seed: u64, bug: Option<Bug>, trace: &Trace) -> WorkerReport {
    report_of(run_with_bug(scenario, level, seed, bug, trace), trace)
}

fn run_with_bug(scenario: &Scenario, level: Level, seed: u64, bug: Option<Bug>, trace: &Trace) -> Outcome {
    // At L2 the nodes have threads of their own, so only a part of each would have the bug.
    let _planted = bug.filter(|_| level != Level::L2).map(Bug::plant);
    run_traced(scenario, level, seed, trace.clone())
}

fn report_of(outcome: Outcome, trace: &Trace) -> WorkerReport {
    let Outcome { findings, hash, events, reports, peers, span, left_out } = outcome;
    let mut findings: Vec<String> = findings.iter().map(ToString::to_string).collect();
    let sites = catalogue();
    let broken = sites.iter().filter(|seen| seen.is_broken());
    findings.extend(broken.map(|seen| format!("always: {} ({}), failed {} times", seen.name, seen.place, seen.misses)));
    let mut reported = BTreeMap::new();
    for report in &reports {
        *reported.entry(report.kind.as_str().to_owned()).or_default() += 1;
    }
    let mut lines = trace.lines();
    if lines.is_empty() && trace.events() == 0 {
        // A world of engines has no packet trace, so its reports serve as the trace.
        lines =
            reports.iter().map(|r| format!("{:?} node {} reports {:?}", r.at.since_origin(), r.by, r.kind)).collect();
    }
    WorkerReport {
        findings,
        hash: format!("{hash:032x}"),
        events,
        span_ms: u64::try_from(span.as_millis()).unwrap_or(u64::MAX),
        left_out,
        checkpoints: trace.checkpoints().iter().map(|hash| format!("{hash:032x}")).collect(),
        sites,
        reported,
        peers,
        lines,
        cpu_ms: cpu_ms(),
    }
}

/// The CPU time of this process so far.
fn cpu_ms() -> Option<u64> {
    scheduled_ms(0)
}

/// For how long this process has been ready to run, and has not got a core.
fn starved() -> Duration {
    Duration::from_millis(scheduled_ms(1).unwrap_or(0))
}

/// A figure of the first thread, which does the work. Linux reports nanoseconds.
fn scheduled_ms(field: usize) -> Option<u64> {
    let schedstat = std::fs::read_to_string("/proc/self/schedstat").ok()?;
    Some(schedstat.split_whitespace().nth(field)?.parse::<u64>().ok()? / 1_000_000)
}

/// Formats every log line and drops it: if logging affects the run, the trace shows it.
#[derive(Debug)]
struct FormatsAndForgets;

impl tracing::Subscriber for FormatsAndForgets {
    fn enabled(&self, _metadata: &tracing::Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _span: &tracing::span::Attributes<'_>) -> tracing::span::Id {
        tracing::span::Id::from_u64(1)
    }

    fn record(&self, _span: &tracing::span::Id, _values: &tracing::span::Record<'_>) {}

    fn record_follows_from(&self, _span: &tracing::span::Id, _follows: &tracing::span::Id) {}

    fn event(&self, event: &tracing::Event<'_>) {
        drop(format!("{event:?}"));
    }

    fn enter(&self, _span: &tracing::span::Id) {}

    fn exit(&self, _span: &tracing::span::Id) {}
}

/// If nothing happens for this long in real time, some code loops without letting virtual time pass.
const LIVELOCK: Duration = Duration::from_secs(30);

/// No seed takes this long in real time: seven virtual days take a few minutes.
const TIMEOUT: Duration = Duration::from_secs(1_800);

/// Makes up for the time in which the world was starved. At a low priority on a busy machine, that is nearly all of it.
fn sleep_unstarved(span: Duration, starved: impl Fn() -> Duration, mut sleep: impl FnMut(Duration)) {
    let mut left = span;
    while left >= Duration::from_secs(1) {
        let before = starved();
        sleep(left);
        left = starved().saturating_sub(before);
    }
}

/// Ends the process if the world makes no progress.
fn watch(trace: Trace) {
    std::thread::spawn(move || {
        let (mut last, mut looks) = ((0, 0), 0);
        loop {
            sleep_unstarved(LIVELOCK, starved, std::thread::sleep);
            looks += 1;
            let now = (trace.events(), trace.last_at().as_millis());
            // A world of engines has no trace, so only the overall limit applies.
            if (now == last && now.0 > 0) || LIVELOCK * looks >= TIMEOUT {
                let what = format!("livelock: the world does not end, and is at {} ms of virtual time", now.1);
                let report = WorkerReport { findings: vec![what], events: now.0, ..WorkerReport::default() };
                if let Ok(line) = serde_json::to_string(&report) {
                    println!("{line}");
                }
                std::process::exit(0);
            }
            last = now;
        }
    });
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn the_watchdog_does_not_count_the_time_without_a_core() {
        let slept = |starved_percent: u32| {
            let slept = Cell::new(Duration::ZERO);
            sleep_unstarved(LIVELOCK, || slept.get() * starved_percent / 100, |span| slept.update(|sum| sum + span));
            slept.get()
        };
        assert_eq!(slept(0), LIVELOCK);
        assert!((9 * LIVELOCK..=10 * LIVELOCK).contains(&slept(90)));
    }
}
