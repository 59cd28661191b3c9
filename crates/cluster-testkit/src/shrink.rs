//! Shrinks a failing schedule until nothing more can be removed: fewer nodes, fewer faults, less time, smaller amounts
//! (delta debugging; Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing Input", 2002).
//!
//! An attempt succeeds if the same check still fails. Acts that belong together are removed together: a fault and its
//! end, a crash and the restart after it. Random numbers are keyed, so removing one part does not change the others. An
//! attempt may not end with more faults than the original or without time to recover: it would fail for that reason,
//! with or without the bug.

mod fair;
mod simplify;
mod units;

use std::collections::HashSet;

use cluster_sites::internal::inheriting_bug;
use cluster_types::internal::sync::Mutex;

use crate::scenario::Scenario;
use fair::End;
use simplify::{plainer, shorter, smaller};
pub use units::units;
use units::{without, without_nodes};

/// The size of a schedule. Its fields are in order of importance for shrinking.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Size {
    /// Faults and other acts, without the first start of each node.
    pub acts: usize,
    /// The number of nodes that are ever started.
    pub nodes: usize,
    /// The duration in milliseconds of virtual time.
    pub ms: u64,
    amounts: u64,
    extras: usize,
}

impl Size {
    /// The size of this schedule.
    #[must_use]
    pub fn of(scenario: &Scenario) -> Self {
        let Scenario { until_ms, .. } = scenario;
        let (acts, nodes) = (units(scenario).len(), scenario.nodes());
        Self { acts, nodes, ms: *until_ms, amounts: simplify::amounts(scenario), extras: simplify::extras(scenario) }
    }
}

/// Plays schedules to see whether they still fail. Several run in parallel.
pub trait Attempts: Sync {
    /// Whether the check in question fails for this schedule.
    fn fails(&self, scenario: &Scenario) -> bool;
    /// Whether the time for attempts is used up.
    fn is_spent(&self) -> bool;
}

/// Returns the smallest failing schedule found in the time available. The given schedule must fail.
pub fn smallest(attempts: &impl Attempts, scenario: &Scenario) -> Scenario {
    let shrinker = Shrinker { attempts, end: End::of(scenario), passed: Mutex::default() };
    shrinker.smallest(scenario.clone())
}

/// The file name of a saved schedule, which includes the check that fails.
#[must_use]
pub fn file_name(scenario: &str, seed: u64, check: &str) -> String {
    let words: Vec<&str> = check.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    format!("{scenario}-{seed}-{}.json", words.join("-"))
}

struct Shrinker<'a, A> {
    attempts: &'a A,
    /// The state in which the original schedule ends. Smaller ones must not end in a worse one.
    end: End,
    /// Attempts that did not fail, as text, so that none is repeated.
    passed: Mutex<HashSet<String>>,
}

impl<A: Attempts> Shrinker<'_, A> {
    fn fails(&self, scenario: &Scenario) -> bool {
        if self.attempts.is_spent() || scenario.check().is_err() || !self.end.allows(&End::of(scenario)) {
            return false;
        }
        let known = || self.passed.lock();
        let text = format!("{scenario:?}");
        if known().contains(&text) {
            return false;
        }
        let fails = self.attempts.fails(scenario);
        if !fails {
            known().insert(text);
        }
        fails
    }

    /// Returns the first attempt that fails, trying two at a time.
    fn any<'s>(&self, attempts: &'s [Scenario]) -> Option<&'s Scenario> {
        attempts.chunks(PARALLEL).find_map(|chunk| {
            let failed: Vec<bool> = std::thread::scope(|scope| {
                let running: Vec<_> =
                    chunk.iter().map(|attempt| scope.spawn(inheriting_bug(|| self.fails(attempt)))).collect();
                running.into_iter().map(|run| run.join().unwrap_or(false)).collect()
            });
            chunk.iter().zip(failed).find_map(|(attempt, failed)| failed.then_some(attempt))
        })
    }

    fn smallest(&self, mut scenario: Scenario) -> Scenario {
        loop {
            let before = Size::of(&scenario);
            scenario = self.while_any(scenario, plainer);
            scenario = self.fewer_nodes(scenario);
            scenario = self.fewer_faults(scenario);
            scenario = self.while_any(scenario, shorter);
            scenario = self.while_any(scenario, smaller);
            if Size::of(&scenario) >= before || self.attempts.is_spent() {
                return scenario;
            }
        }
    }

    /// Applies changes for as long as one of the results still fails.
    fn while_any(&self, mut scenario: Scenario, changes: impl Fn(&Scenario) -> Vec<Scenario>) -> Scenario {
        while let Some(changed) = self.any(&changes(&scenario)) {
            scenario = changed.clone();
        }
        scenario
    }

    /// Removes acts.
    fn fewer_faults(&self, scenario: Scenario) -> Scenario {
        self.fewer(scenario, |scenario| {
            let all = units(scenario);
            (all.len(), Box::new(move |scenario, out| without(scenario, &all[out])))
        })
    }

    /// Removes nodes, starting with the last ones, because other nodes join through the first ones.
    fn fewer_nodes(&self, scenario: Scenario) -> Scenario {
        self.fewer(scenario, |scenario| {
            let all: Vec<usize> = (0..scenario.nodes()).rev().collect();
            (all.len(), Box::new(move |scenario, out| without_nodes(scenario, &all[out])))
        })
    }

    /// Delta debugging: removes smaller and smaller parts, until no single one can be removed.
    fn fewer(&self, mut scenario: Scenario, parts_of: impl Fn(&Scenario) -> (usize, LeaveOut)) -> Scenario {
        let mut parts = 2;
        loop {
            let (count, without) = parts_of(&scenario);
            if count == 0 {
                return scenario;
            }
            let size = count.div_ceil(parts);
            let starts = (0..count).step_by(size);
            let attempts: Vec<Scenario> =
                starts.map(|from| without(&scenario, from..(from + size).min(count))).collect();
            match self.any(&attempts) {
                Some(smaller) => {
                    scenario = smaller.clone();
                    parts = (parts - 1).max(2);
                }
                None if size == 1 => return scenario,
                None => parts = (parts * 2).min(count),
            }
        }
    }
}

/// Returns a schedule without some of its parts.
type LeaveOut = Box<dyn Fn(&Scenario, std::ops::Range<usize>) -> Scenario>;

/// How many attempts run in parallel.
const PARALLEL: usize = 2;
