//! A seed that broke a promise: which promises it broke, what was done, and the files saved for debugging.

use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::environment::{Environment, SCHEDULE_VARIABLE, SEED_VARIABLE, SHRINK_VARIABLE};
use super::seed_run::{CLIENT, PLAYABLE, Plan, SYSTEM, Skipped};
use super::{BROKEN_AT, Simulation};
use crate::judge::Finding;
use crate::picture;
use crate::scenario::{Level, Saved, Scenario, Step};
use crate::shrink::{self, Attempts, Size};
use crate::trace::Trace;

/// The name of the check that virtual time keeps passing.
pub(super) const LIVELOCKED: &str = "livelock";

/// A seed that broke a promise.
#[derive(Debug, Clone)]
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// Every promise it broke, with errors of the user's systems first.
    pub findings: Vec<Finding>,
    /// The acts of the schedule and of the nemesis, with their times.
    pub scenario: Scenario,
    /// The directory where the failure was saved.
    pub bundle: Option<PathBuf>,
    /// Whether the simulation ran at all.
    played: bool,
    /// The file of the replayed schedule, if there was one.
    schedule: Option<PathBuf>,
    /// The steps that are missing from `scenario` because they were impossible.
    skipped: Vec<Skipped>,
    /// Further lines for the report.
    notes: Vec<String>,
}

impl Failure {
    pub(super) const fn new(seed: u64, findings: Vec<Finding>, scenario: Scenario) -> Self {
        Self {
            seed,
            findings,
            scenario,
            bundle: None,
            played: true,
            schedule: None,
            skipped: Vec::new(),
            notes: Vec::new(),
        }
    }

    pub(super) fn with_skipped(self, skipped: Vec<Skipped>) -> Self {
        Self { skipped, ..self }
    }

    /// The schedule with the skipped steps in their places, so that a replay writes them to its trace.
    fn attempted(&self) -> Scenario {
        let mut attempted = self.scenario.clone();
        for Skipped { place, step } in self.skipped.iter().rev() {
            attempted.steps.insert(*place, step.clone());
        }
        attempted
    }

    /// Records the file of the schedule if this was a replay.
    pub(super) fn of_schedule(mut self, file: Option<&Path>) -> Self {
        self.schedule = file.map(Path::to_owned);
        self
    }

    /// A simulation that could not run; the findings say why.
    pub(super) fn unplayable(findings: Vec<Finding>, scenario: Scenario) -> Self {
        Self { played: false, ..Self::new(0, findings, scenario) }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.played {
            return self.findings.iter().try_for_each(|finding| write!(f, "nothing was played: {}", finding.what));
        }
        let verdict = match self.findings.iter().filter(|finding| finding.check != PLAYABLE).count() {
            0 => "failed",
            1 => "broke a promise",
            _ => "broke promises",
        };
        writeln!(f, "{} seed {} {verdict}:", self.scenario.name, self.seed)?;
        self.findings.iter().try_for_each(|finding| writeln!(f, "  {}", in_words(finding)))?;
        writeln!(f, "what was done:")?;
        steps(&self.scenario).iter().try_for_each(|line| writeln!(f, "{line}"))?;
        self.notes.iter().try_for_each(|note| writeln!(f, "{note}"))?;
        match &self.schedule {
            Some(file) => write!(f, "to run it again: {SCHEDULE_VARIABLE}={} {}", file.display(), command()),
            None => write!(f, "to run it again: {SEED_VARIABLE}={} {}", self.seed, command()),
        }
    }
}

/// A finding as a report shows it. The name of the check [`PLAYABLE`] would read as the opposite of what was found.
fn in_words(finding: &Finding) -> String {
    match (finding.check, finding.at_ms) {
        (PLAYABLE, _) => format!("the schedule is impossible: {}", finding.what),
        // The other findings have their time in their text.
        (SYSTEM | CLIENT, Some(at_ms)) => format!("{finding} (at {:.3} s)", at_ms as f64 / 1_000.0),
        _ => finding.to_string(),
    }
}

/// The acts, one per line.
fn steps(scenario: &Scenario) -> Vec<String> {
    let line = |step: &Step| format!("  {:>9.3} s  {:?}", step.at_ms as f64 / 1_000.0, step.act);
    scenario.steps.iter().map(line).collect()
}

impl std::error::Error for Failure {}

/// The name of the running test, or of the program.
pub(super) fn name_of_this() -> String {
    let thread = std::thread::current();
    thread.name().filter(|name| *name != "main").map_or_else(program, str::to_owned)
}

fn program() -> String {
    let exe = std::env::current_exe().ok();
    let stem = exe.as_deref().and_then(Path::file_stem).map(|stem| stem.to_string_lossy().into_owned());
    stem.unwrap_or_else(|| "simulation".to_owned())
}

/// The command that runs this test or program again. Without its option, cargo would skip an ignored test and succeed.
fn command() -> String {
    let thread = std::thread::current();
    match thread.name().filter(|name| *name != "main") {
        Some(test) => format!("cargo test {test} -- --include-ignored"),
        None => std::env::args().next().unwrap_or_else(program),
    }
}

/// Replaces every character that is not safe in a file name.
fn file_name(name: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() || c == '_' || c == '-' { c } else { '-' };
    name.chars().map(plain).collect()
}

impl Simulation {
    /// Saves a failure, shrinks it and notes where the files are.
    pub(super) fn write_down(&self, failure: &mut Failure, environment: &Environment) {
        if !failure.played {
            return;
        }
        // A replay must not overwrite the bundle it was started from.
        let again = if environment.schedule.is_some() { "-again" } else { "" };
        let name = format!("{}-{}{again}", file_name(&failure.scenario.name), failure.seed);
        let dir = environment.dir.join(name);
        match self.bundle(failure, &dir) {
            Ok(repeats) => {
                failure
                    .notes
                    .push(format!("saved in {}: open picture.html to see it, or read events.txt", dir.display()));
                let first = failure.findings.first().cloned().filter(|_| repeats);
                if let Some(first) = first.filter(|_| !environment.shrink.is_zero()) {
                    failure.notes.extend(self.shrunk(failure, &first, &dir, environment.shrink));
                }
                failure.bundle = Some(dir);
            }
            Err(error) => failure.notes.push(format!("it could not be saved in {}: {error}", dir.display())),
        }
    }

    /// Saves a failure. Returns whether it repeats when the recorded acts are played without the nemesis.
    fn bundle(&self, failure: &Failure, dir: &Path) -> io::Result<bool> {
        fs::create_dir_all(dir)?;
        let command = format!("{SCHEDULE_VARIABLE}={} {}", dir.display(), command());
        let findings: Vec<String> = failure.findings.iter().map(in_words).collect();
        let report = |peers: &[String]| {
            format!("findings:\n{}\n\npeers:\n{}\n\nagain: {command}\n", findings.join("\n"), peers.join("\n"))
        };
        Saved::new(Level::L1, failure.seed, failure.scenario.clone()).save(&dir.join("schedule.json"))?;
        if failure.findings.iter().any(|finding| finding.check == LIVELOCKED) {
            // A replay would spin again for as long, and the nemesis's earlier acts are not known.
            let by_seed = format!("{SEED_VARIABLE}={} {}", failure.seed, self::command());
            fs::write(dir.join("report.txt"), format!("findings:\n{}\n\nagain: {by_seed}\n", findings.join("\n")))?;
            return Ok(false);
        }
        let trace = Trace::with_everything();
        let plan = Plan { seed: failure.seed, schedule: failure.attempted(), with_nemesis: false };
        let again = self.run_apart(&plan, trace.clone());
        let title = format!("{} seed {}", failure.scenario.name, failure.seed);
        fs::write(dir.join("picture.html"), picture::page(&again.played, &again.outcome, &trace, &title, &command))?;
        fs::write(dir.join("trace.txt"), trace.lines().join("\n") + "\n")?;
        fs::write(dir.join("events.txt"), trace.lines_without_packets().join("\n") + "\n")?;
        fs::write(dir.join("report.txt"), report(&again.outcome.peers))?;
        let same = |finding: &Finding| failure.findings.first().is_some_and(|first| is_of_a_kind(first, finding));
        Ok(again.outcome.findings.iter().any(same))
    }

    /// Shrinks a failure, saves the result and returns the lines that describe it.
    fn shrunk(&self, failure: &Failure, first: &Finding, dir: &Path, timeout: Duration) -> Vec<String> {
        let tries = Tries { simulation: self, seed: failure.seed, first, began: now(), timeout, ran_out: false.into() };
        let smallest = shrink::smallest(&tries, &failure.scenario);
        let Size { acts, nodes, ms, .. } = Size::of(&smallest);
        let file = dir.join(shrink::file_name(&file_name(&smallest.name), failure.seed, first.check));
        let kept = Saved::new(Level::L1, failure.seed, smallest.clone()).save(&file);
        let acts = if acts == 1 { "one act".to_owned() } else { format!("{acts} acts") };
        let nodes = if nodes == 1 { "one node".to_owned() } else { format!("{nodes} nodes") };
        let ran_out = tries.ran_out.into_inner();
        let result = if ran_out && smallest == failure.scenario { "not shrunk below" } else { "shrunk to" };
        let mut lines = vec![format!("{result} {acts} on {nodes} in {:.0} s:", ms as f64 / 1_000.0)];
        lines.extend(steps(&smallest));
        if ran_out {
            let advice = format!("a smaller schedule may fail, too: set {SHRINK_VARIABLE} to more seconds");
            lines.push(format!("shrinking ran out of time after {timeout:?}, so {advice}"));
        }
        lines.push(match kept {
            Ok(()) => format!("to play that: {SCHEDULE_VARIABLE}={} {}", file.display(), command()),
            Err(error) => format!("it could not be saved in {}: {error}", file.display()),
        });
        lines
    }
}

/// Whether two findings are the same apart from numbers and times. Findings of users' checks and systems share one
/// check name per kind, so their texts are compared, too.
fn is_of_a_kind(one: &Finding, other: &Finding) -> bool {
    const USERS: [&str; 7] = [SYSTEM, CLIENT, "at the end", "the nemesis", "invariant", "finally", "always"];
    let words = |finding: &Finding| {
        let what = finding.what.split(BROKEN_AT).next().unwrap_or_default();
        what.replace(|c: char| c.is_ascii_digit(), "")
    };
    one.check == other.check && (!USERS.contains(&one.check) || words(one) == words(other))
}

#[expect(clippy::disallowed_methods, reason = "how long a shrinking may take is people's time")]
fn now() -> Instant {
    Instant::now()
}

/// Tries smaller schedules of a failed simulation.
struct Tries<'a> {
    simulation: &'a Simulation,
    seed: u64,
    /// The finding that a smaller schedule must reproduce.
    first: &'a Finding,
    began: Instant,
    timeout: Duration,
    /// Whether an attempt was left out for lack of time.
    ran_out: AtomicBool,
}

impl Attempts for Tries<'_> {
    fn fails(&self, scenario: &Scenario) -> bool {
        if scenario.nodes() < self.simulation.of_seed(self.seed).nodes_min {
            return false;
        }
        let plan = Plan { seed: self.seed, schedule: scenario.clone(), with_nemesis: false };
        let ran = self.simulation.run_apart(&plan, Trace::default());
        ran.outcome.findings.iter().any(|finding| is_of_a_kind(self.first, finding))
    }

    fn is_spent(&self) -> bool {
        let is_spent = self.began.elapsed() >= self.timeout;
        self.ran_out.fetch_or(is_spent, Ordering::Relaxed);
        is_spent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_with_different_causes_are_of_different_kinds() {
        let of_client = |what: &str| Finding::new("a client", what.to_owned());
        assert!(is_of_a_kind(&of_client("of client 0: 17 is lost"), &of_client("of client 0: 3 is lost")));
        assert!(!is_of_a_kind(&of_client("of client 0: 17 is lost"), &of_client("of client 0: nobody is there")));
        let broken = |what: &str| Finding::new("invariant", format!("{what}: not at 17.3s"));
        assert!(is_of_a_kind(&broken("all agree"), &Finding::new("invariant", "all agree: not at 200ms".to_owned())));
        assert!(!is_of_a_kind(&broken("all agree"), &broken("nobody counts too much")));
        let ours = |what: &str| Finding::new("story", what.to_owned());
        assert!(is_of_a_kind(&ours("a"), &ours("b")) && !is_of_a_kind(&ours("a"), &of_client("a")));
    }

    #[test]
    fn the_command_also_runs_an_ignored_test() {
        let test = std::thread::Builder::new().name("long::case".into()).spawn(command).unwrap();
        assert_eq!(test.join().unwrap(), "cargo test long::case -- --include-ignored");
    }

    #[test]
    fn a_test_is_named_by_its_thread_and_its_file_by_plain_letters() {
        assert!(name_of_this().ends_with("a_test_is_named_by_its_thread_and_its_file_by_plain_letters"));
        assert_eq!(file_name("a::b c/d"), "a--b-c-d");
    }
}
