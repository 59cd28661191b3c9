//! Runs each test once to learn which mutants it reaches, and then each mutant against the tests that reach it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::listed::{Mutant, id_of};
use super::process::{End, Test, Times, limit_resources};
use super::record::{Baseline, Fate, Record};
use crate::Outcome;
use crate::cli::MutantsArgs;

/// How much longer than usual a test may take at first, and when it is repeated. The second is three times what the
/// tests themselves wait for anything, so that a mutant that is merely slow does not count as detected.
const MARGINS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(30)];

/// An id that no mutant has, in all likelihood.
const NO_MUTANT: u32 = 1;

struct Trials<'a> {
    mutants: &'a [&'a Mutant],
    record: Mutex<Record>,
    scratch: &'a Path,
    args: &'a MutantsArgs,
}

pub(super) fn run(
    dir: &Path,
    tests: &[Test],
    mutants: &[&Mutant],
    record: Record,
    args: &MutantsArgs,
) -> Result<Record, String> {
    limit_resources()?;
    let scratch = tempfile::tempdir().map_err(|e| format!("a temporary directory: {e}"))?;
    let trials = Trials { mutants, record: Mutex::new(record), scratch: scratch.path(), args };
    let done = trials.measure_all(tests).and_then(|()| trials.try_all(tests));
    let record = trials.record.into_inner().unwrap_or_else(PoisonError::into_inner);
    record.save(dir)?;
    // An interrupted run still reports how far it has come.
    if crate::interrupt::asked() { Ok(record) } else { done.map(|()| record) }
}

impl Trials<'_> {
    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn measure_all(&self, tests: &[Test]) -> Outcome {
        let new: Vec<&Test> = tests.iter().filter(|test| !self.record().baselines.contains_key(&test.title)).collect();
        self.in_parallel("tests", &new, |test| {
            let file = self.scratch.join(id_of(&test.title).to_string());
            let max = Times { wall: Duration::from_secs(120), cpu: Duration::from_secs(12) };
            let (end, Times { wall, cpu }) = test.run(("MUTANTS_REACHED", file.as_os_str()), self.scratch, max)?;
            if end != End::Passed {
                println!("left out, {}: {}", if end == End::Failed { "fails" } else { "too slow" }, test.title);
            }
            let reaches = std::fs::read_to_string(file).unwrap_or_default().lines().flat_map(str::parse).collect();
            let baseline = (end == End::Passed).then_some(Baseline { wall, cpu, reaches });
            self.record().baselines.insert(test.title.clone(), baseline);
            Ok(())
        })
    }

    fn try_all(&self, tests: &[Test]) -> Outcome {
        let baseline = |test: &Test| self.record().baselines.get(&test.title).cloned().flatten();
        let tests: Vec<(&Test, Baseline)> = tests.iter().filter_map(|test| Some((test, baseline(test)?))).collect();
        let is_open = |m: &&Mutant| !matches!(self.record().fates.get(&m.id), Some(Fate::Unviable | Fate::Fixed));
        let mut open: Vec<&Mutant> = self.mutants.iter().copied().filter(is_open).collect();
        // Shuffled, so that a mutant learns from its neighbours which tests to try first.
        open.sort_by_key(|mutant| mutant.id);
        self.in_parallel("mutants", &open, |mutant| {
            let fate = self.trial(mutant, &tests)?;
            self.record().fates.insert(mutant.id, fate);
            Ok(())
        })
    }

    /// Runs the tests that reach a mutant, the most promising first, until one detects it or the budget is spent.
    fn trial(&self, mutant: &Mutant, tests: &[(&Test, Baseline)]) -> Result<Fate, String> {
        let (mut ranked, mut passed) = (self.ranked(mutant, tests), BTreeSet::new());
        match self.record().fates.get(&mutant.id) {
            Some(Fate::Survived { tests }) => passed.clone_from(tests),
            // The code or the test may have changed since.
            Some(Fate::Detected { by, .. }) => ranked.sort_by_key(|(test, _)| test.title != *by),
            _ => {}
        }
        let mut spent = Duration::ZERO;
        for (test, usual) in ranked {
            if spent >= self.args.budget || !passed.insert(id_of(&test.title)) {
                continue;
            }
            spent += cost(usual);
            if let Some(end) = self.detection(mutant, test, usual)? {
                return Ok(Fate::Detected { by: test.title.clone(), timed_out: end == End::TimedOut });
            }
        }
        Ok(Fate::Survived { tests: passed })
    }

    /// How a test ends if it fails twice with a mutant, and then passes without it.
    fn detection(&self, mutant: &Mutant, test: &Test, usual: &Baseline) -> Result<Option<End>, String> {
        let run = |id: u32, margin: Duration| {
            let wall = usual.wall * 2 + usual.cpu * 2 * self.args.jobs as u32 + margin;
            let max = Times { wall, cpu: usual.cpu * 3 + Duration::from_millis(300) + margin / 30 };
            test.run(("MUTANT", id.to_string().as_ref()), self.scratch, max).map(|(end, _)| end)
        };
        if run(mutant.id, MARGINS[0])? == End::Passed {
            return Ok(None);
        }
        let end = run(mutant.id, MARGINS[1])?;
        Ok((end != End::Passed && run(NO_MUTANT, MARGINS[1])? == End::Passed).then_some(end))
    }

    /// A test is promising if it is cheap, is in a module of the same name, has detected mutants nearby, or reaches
    /// code nearby that few others reach.
    fn ranked<'t>(&self, mutant: &Mutant, tests: &'t [(&Test, Baseline)]) -> Vec<&'t (&'t Test, Baseline)> {
        let mut ranked: Vec<_> = tests.iter().filter(|(_, usual)| usual.reaches.contains(&mutant.id)).collect();
        let mut merits: BTreeMap<&str, u32> = BTreeMap::new();
        let record = self.record();
        for near in self.mutants.iter().filter(|near| near.file == mutant.file) {
            let weight = if near.function == mutant.function { 20 } else { 2 };
            if let Some(Fate::Detected { by, .. }) = record.fates.get(&near.id) {
                *merits.entry(by).or_default() += weight;
            }
            let reaching: Vec<_> =
                ranked.iter().filter(|(_, usual)| usual.reaches.contains(&near.id)).take(9).collect();
            for (test, _) in reaching.iter().filter(|_| reaching.len() < 9) {
                *merits.entry(&test.title).or_default() += weight;
            }
        }
        let price = |(test, usual): &&(&Test, Baseline)| {
            let is_named_alike =
                mutant.file.split(['/', '.']).any(|word| test.name.split("::").any(|part| part == word));
            cost(usual) / (1 + merits.get(&*test.title).unwrap_or(&0) + 20 * u32::from(is_named_alike))
        };
        ranked.sort_by_cached_key(price);
        // The tests of one module tend to notice the same things, so each costs more than the one before.
        let mut taken: BTreeMap<Option<&str>, u32> = BTreeMap::new();
        ranked.sort_by_cached_key(|entry| {
            let module = entry.0.title.rsplit_once("::").map(|(module, _)| module);
            price(entry) * *taken.entry(module).and_modify(|n| *n += 1).or_insert(1)
        });
        ranked
    }

    fn in_parallel<T: Sync>(&self, what: &str, items: &[T], each: impl Fn(&T) -> Outcome + Sync) -> Outcome {
        let next = AtomicUsize::new(0);
        let work = || loop {
            let n = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(n) else { return Ok(()) };
            if n.is_multiple_of(200) {
                println!("{n} of {} {what}", items.len());
            }
            each(item)?;
        };
        std::thread::scope(|scope| {
            let workers: Vec<_> = (0..self.args.jobs.max(1)).map(|_| scope.spawn(work)).collect();
            workers.into_iter().try_for_each(|worker| worker.join().unwrap_or_else(|_| Err("a worker panicked".into())))
        })
    }
}

/// Waiting costs a little too, and so does starting a process.
fn cost(test: &Baseline) -> Duration {
    test.cpu + test.wall / 12 + Duration::from_millis(8)
}
