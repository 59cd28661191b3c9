//! Runs many seeds of a simulation in parallel, each on a thread of its own, until all have run or one has failed.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use cluster_sites::internal::inheriting_bug;
use cluster_types::internal::sync::Mutex;

use super::environment::Environment;
use super::failure::{Failure, LIVELOCKED};
use super::seed_run::{PLAYABLE, Plan, Ran};
use super::{Simulation, verify};
use crate::assertions::{Seen, catalogue};
use crate::judge::Finding;
use crate::panics::words;
use crate::scenario::{Level, Saved, Scenario};
use crate::trace::Trace;

/// How often, in real time, the end of a seed is polled.
const LOOK_AT_THREAD: Duration = Duration::from_millis(2);

/// How often a run of many seeds reports its progress.
const PROGRESS: Duration = Duration::from_secs(5);

/// What the caller asked to run: a seed, with everything drawn from it, or a saved schedule.
enum Wanted {
    Seed(u64),
    Schedule(u64, Box<Scenario>),
}

impl Simulation {
    /// Runs every seed, or the seeds in `SIMULATION_SEED`, or the schedule in `SIMULATION_SCHEDULE`.
    ///
    /// A failure is saved in `target/simulation` with its schedule, a picture and its trace, and is then shrunk for up
    /// to half a minute. See [`SEED_VARIABLE`](super::SEED_VARIABLE) and the constants next to it for all environment
    /// variables.
    ///
    /// The trace is saved twice: `trace.txt` has every packet, and `events.txt` none. Both have the errors of systems and
    /// clients, and up to 50,000 of their `tracing` events from the level `DEBUG` up, without spans. Of this library's own
    /// log, they have the warnings and errors.
    ///
    /// # Panics
    /// A seed broke a promise: the message lists all findings, the schedule and the command that runs it again. Also
    /// panics if an environment variable has an invalid value.
    #[track_caller]
    pub fn run(&self) {
        let environment = Environment::read();
        if let Err(mut failure) = self.try_run_in(&environment) {
            self.write_down(&mut failure, &environment);
            panic!("{failure}");
        }
    }

    /// Like [`run`](Self::run), but returns the failure and saves nothing.
    ///
    /// # Errors
    /// The first seed that broke a promise, a schedule that cannot be played, or, with [`covering`](Self::covering), a
    /// site that no seed hit.
    ///
    /// # Panics
    /// An environment variable has an invalid value.
    pub fn try_run(&self) -> Result<(), Box<Failure>> {
        self.try_run_in(&Environment::read())
    }

    /// Like [`try_run`](Self::try_run), but runs each seed twice. If the traces differ, the system does something that
    /// is not drawn from the seed. A trace has the recorded events, and the time, sender, receiver and size of each
    /// packet, but not its contents.
    ///
    /// # Errors
    /// Like [`try_run`](Self::try_run), or two runs of one seed differ; the error names the first event that differs.
    ///
    /// # Panics
    /// Like [`try_run`](Self::try_run).
    pub fn try_run_twice(&self) -> Result<(), Box<Failure>> {
        self.try_run_in(&Environment { verify: true, ..Environment::read() })
    }

    /// Like [`try_run`](Self::try_run), but saves a failure in a new directory inside `dir` and shrinks it for up to
    /// `shrink`.
    ///
    /// # Errors
    /// Like [`try_run`](Self::try_run).
    ///
    /// # Panics
    /// Like [`try_run`](Self::try_run).
    pub fn try_run_into(&self, dir: &Path, shrink: Duration) -> Result<(), Box<Failure>> {
        let environment = Environment { dir: dir.to_owned(), shrink, ..Environment::read() };
        self.try_run_in(&environment).map_err(|mut failure| {
            self.write_down(&mut failure, &environment);
            failure
        })
    }

    /// Replays a saved schedule with this simulation's systems and checks. `file` is a bundle or the schedule in it. A
    /// schedule of another simulation is skipped.
    ///
    /// # Errors
    /// The promises it broke, or the schedule cannot be read or played.
    ///
    /// # Panics
    /// Like [`try_run`](Self::try_run).
    pub fn try_schedule(&self, file: &Path) -> Result<(), Box<Failure>> {
        self.try_run_in(&Environment { schedule: Some(file.to_owned()), ..Environment::read() })
    }

    fn try_run_in(&self, environment: &Environment) -> Result<(), Box<Failure>> {
        let cannot = |what| {
            let findings = vec![Finding::new(PLAYABLE, what)];
            Box::new(Failure::unplayable(findings, self.scenario.clone()))
        };
        let Some(wanted) = self.wanted(environment).map_err(cannot)? else { return Ok(()) };
        let distinct = if self.draw.is_some() { wanted.len() } else { 1 };
        wanted.iter().take(distinct).try_for_each(|wanted| self.check(wanted)).map_err(cannot)?;
        let first = self.plan(wanted.first().ok_or_else(|| cannot("there are no seeds".into()))?);
        if let Some((seed, Ran { outcome, played, skipped, .. })) = self.first_failure(&wanted, environment) {
            let failure = Failure::new(seed, outcome.findings, played).with_skipped(skipped);
            return Err(Box::new(failure.of_schedule(environment.schedule.as_deref())));
        }
        let all = environment.seeds.is_none() && environment.schedule.is_none();
        let missed = if self.covering && all { missed() } else { Vec::new() };
        if missed.is_empty() { Ok(()) } else { Err(Box::new(Failure::new(first.seed, missed, first.schedule))) }
    }

    /// What to run, or `None` if the schedule belongs to another simulation.
    fn wanted(&self, environment: &Environment) -> Result<Option<Vec<Wanted>>, String> {
        if let Some(file) = &environment.schedule {
            let file = if file.is_dir() { file.join("schedule.json") } else { file.clone() };
            let Saved { level, seed, scenario, .. } = Saved::load(&file)?;
            if level != Level::L1 {
                return Err(format!("{}: it was saved at {level}; simulations need L1", file.display()));
            }
            if scenario.name != self.scenario.name {
                say(&format!("{}: it is for {}; {} is skipped", file.display(), scenario.name, self.scenario.name));
                return Ok(None);
            }
            return Ok(Some(vec![Wanted::Schedule(seed, Box::new(scenario))]));
        }
        let seeds = environment.seeds.as_ref().unwrap_or(&self.seeds);
        Ok(Some(seeds.iter().copied().map(Wanted::Seed).collect()))
    }

    fn check(&self, wanted: &Wanted) -> Result<(), String> {
        match wanted {
            Wanted::Seed(seed) if self.draw.is_some() => {
                self.of_seed(*seed).check_written().map_err(|why| format!("seed {seed}: {why}"))
            }
            Wanted::Seed(_) => self.check_written(),
            Wanted::Schedule(_, schedule) => schedule.check(),
        }
    }

    fn plan(&self, wanted: &Wanted) -> Plan {
        match wanted {
            Wanted::Seed(seed) => {
                Plan { seed: *seed, schedule: self.of_seed(*seed).schedule(*seed), with_nemesis: true }
            }
            Wanted::Schedule(seed, schedule) => {
                Plan { seed: *seed, schedule: Scenario::clone(schedule), with_nemesis: false }
            }
        }
    }

    /// The failure that comes first in the order of `wanted`, even if another one failed earlier.
    fn first_failure(&self, wanted: &[Wanted], environment: &Environment) -> Option<(u64, Ran)> {
        let (next, done) = (AtomicUsize::new(0), AtomicUsize::new(0));
        let failed: Mutex<Option<(usize, u64, Ran)>> = Mutex::new(None);
        let lock = || failed.lock();
        let comes_first = |n: usize| lock().as_ref().is_none_or(|(first, ..)| n < *first);
        let progress = Progress::new(&self.scenario.name, wanted.len());
        let work = || {
            loop {
                let n = next.fetch_add(1, Ordering::Relaxed);
                let Some(wanted) = wanted.get(n).filter(|_| comes_first(n)) else { return };
                let plan = self.plan(wanted);
                let ran = self.run_plan(&plan, environment.verify);
                progress.say(done.fetch_add(1, Ordering::Relaxed) + 1);
                if !ran.outcome.findings.is_empty() {
                    let mut failed = lock();
                    if failed.as_ref().is_none_or(|(first, ..)| n < *first) {
                        *failed = Some((n, plan.seed, ran));
                    }
                }
            }
        };
        std::thread::scope(|scope| {
            let workers: Vec<_> =
                (0..environment.jobs.min(wanted.len())).map(|_| scope.spawn(inheriting_bug(work))).collect();
            workers
                .into_iter()
                .for_each(|worker| worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        });
        let (_, seed, ran) = failed.into_inner()?;
        Some((seed, ran))
    }

    fn run_plan(&self, plan: &Plan, verifying: bool) -> Ran {
        if verifying { verify::run_twice(self, plan) } else { self.run_apart(plan, Trace::default()) }
    }

    /// Runs a plan and, if goodput must recover, its baseline.
    pub(super) fn run_apart(&self, plan: &Plan, trace: Trace) -> Ran {
        let this = self.of_seed(plan.seed);
        let mut ran = this.run_watched(plan, trace);
        if ran.successes.is_some() {
            let findings = this.check_recovery(plan.seed, &ran);
            ran.outcome.findings.extend(findings);
        }
        ran
    }

    /// Runs a plan on a thread of its own, so that no thread-local state of another seed affects it and a spinning task
    /// can be reported.
    pub(super) fn run_watched(&self, plan: &Plan, trace: Trace) -> Ran {
        let (this, mine, watched) = (self.clone(), plan.clone(), trace.clone());
        let run = move || this.run_schedule(mine.seed, &mine.schedule, mine.with_nemesis, trace);
        let running = std::thread::spawn(inheriting_bug(run));
        let mut before = None;
        let mut still = Duration::ZERO;
        while !running.is_finished() {
            // The thread does not unpark this one when it ends, so this is a polling interval.
            std::thread::park_timeout(LOOK_AT_THREAD);
            // The number of events would not do: a loop may record events without letting time pass.
            let now = watched.last_at();
            still = if before == Some(now) { still + LOOK_AT_THREAD } else { Duration::ZERO };
            before = Some(now);
            if still >= self.watchdog {
                let what = format!("virtual time stuck for {still:?} at {now:?}: a task spins or blocks its thread");
                let findings = vec![Finding::new(LIVELOCKED, what)];
                return Ran::broken(findings, plan, &watched);
            }
        }
        running.join().unwrap_or_else(|panic| {
            let findings = vec![Finding::new("the world", words(&*panic))];
            Ran::broken(findings, plan, &watched)
        })
    }
}

/// The `sometimes!`, `reachable!` and `always!` sites in the user's code that no seed hit.
fn missed() -> Vec<Finding> {
    let missed = catalogue().into_iter().filter(|seen| !seen.is_ours() && seen.hits == 0);
    missed.map(|Seen { name, place, .. }| Finding::new("missed by all seeds", format!("{name} ({place})"))).collect()
}

#[expect(clippy::print_stderr, reason = "progress output for the user")]
fn say(text: &str) {
    eprintln!("{text}");
}

/// Reports from time to time how many seeds have run.
struct Progress<'a> {
    name: &'a str,
    seeds: usize,
    began: Instant,
    last_printed: Mutex<Duration>,
}

impl<'a> Progress<'a> {
    #[expect(clippy::disallowed_methods, reason = "how long people wait is told in their time")]
    fn new(name: &'a str, seeds: usize) -> Self {
        Self { name, seeds, began: Instant::now(), last_printed: Mutex::new(Duration::ZERO) }
    }

    fn say(&self, done: usize) {
        let passed = self.began.elapsed();
        let mut last_printed = self.last_printed.lock();
        if passed.saturating_sub(*last_printed) >= PROGRESS {
            *last_printed = passed;
            say(&format!("simulation {}: {done} of {} seeds in {:.0} s", self.name, self.seeds, passed.as_secs_f64()));
        }
    }
}
