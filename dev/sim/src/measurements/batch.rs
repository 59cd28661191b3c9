//! Runs many worlds, several at once.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use cluster_types::internal::sync::Mutex;

use crate::measure::{Conditions, Outcome, measure};

/// Worlds of this size and above run one at a time.
pub(super) const LARGE: usize = 5_000;

/// The worlds of a row in which a large share of the nodes is affected at once. A thousand nodes take minutes then.
pub(super) const fn worlds_of(nodes: usize) -> usize {
    if nodes < 1_000 { 5 } else { 1 }
}

/// Runs `work` for each of `count` tasks, `jobs` at once and in order; returns the results in order.
pub(super) fn run<T: Send>(jobs: usize, count: usize, work: impl Fn(usize) -> T + Sync) -> Vec<Option<T>> {
    let next = AtomicUsize::new(0);
    let outcomes: Mutex<Vec<Option<T>>> = Mutex::new((0..count).map(|_| None).collect());
    let take = || {
        loop {
            let i = next.fetch_add(1, Ordering::Relaxed);
            if i >= count {
                return;
            }
            let outcome = work(i);
            outcomes.lock()[i] = Some(outcome);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(take);
        }
    });
    outcomes.into_inner()
}

/// Runs every cell, the largest first. Returns those whose worlds have all finished, in the order given.
pub(super) fn run_all(jobs: usize, all: &[Conditions]) -> Vec<(Conditions, Outcome)> {
    let mut worlds: Vec<(usize, u64)> = all
        .iter()
        .enumerate()
        .flat_map(|(cell, conditions)| (0..conditions.worlds).map(move |world| (cell, world)))
        .collect();
    worlds.sort_by_key(|(cell, _)| std::cmp::Reverse(all[*cell].nodes));
    let (done, alone) = (AtomicUsize::new(0), Mutex::new(()));
    let samples = run(jobs, worlds.len(), |i| {
        let (cell, world) = worlds[i];
        let conditions = &all[cell];
        // A panic in another large world has been reported already; this one continues.
        let guard = (conditions.nodes >= LARGE).then(|| alone.lock());
        let began = Instant::now();
        let sample = measure(conditions, world);
        drop(guard);
        let count = done.fetch_add(1, Ordering::Relaxed) + 1;
        let (nodes, loss, took) = (conditions.nodes, conditions.loss * 100.0, began.elapsed().as_secs_f64());
        eprintln!("{count} of {}: {nodes} nodes, {}, {loss:.0} % loss, in {took:.1} s", worlds.len(), conditions.path);
        sample
    });
    let mut cells: Vec<Vec<_>> = all.iter().map(|_| Vec::new()).collect();
    for ((cell, _), sample) in worlds.iter().zip(samples) {
        cells[*cell].extend(sample);
    }
    let complete = all.iter().zip(cells).filter(|(conditions, samples)| samples.len() as u64 == conditions.worlds);
    complete.map(|(conditions, samples)| (conditions.clone(), Outcome::new(samples))).collect()
}
