//! The experiment of the Lifeguard paper: some of 128 nodes block at each send and receive for a while, again and
//! again. Counts how many healthy nodes are declared failed.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Choice, RIVALS, SEEDS, on_all_cores};
use crate::contender::{Contender, Links, Setting};
use crate::spread::Spread;

const NODES: usize = 128;
const SPANS_MS: [u64; 5] = [128, 512, 2_048, 8_192, 32_768];
const PAUSES_MS: [u64; 3] = [1, 256, 16_384];

/// How often healthy nodes were declared failed.
#[derive(Default, Clone, Copy)]
struct Wrongs {
    /// By healthy nodes.
    at_healthy: usize,
    /// By any node.
    total: usize,
}

/// Prints a table for each contender; each cell is the sum over the three pauses.
pub(crate) fn print(counts: &[usize], choice: &Choice) {
    let mut sums = Vec::new();
    for (name, make) in choice.among(RIVALS) {
        println!("### {name}\n");
        println!("| blocked nodes | {} |", SPANS_MS.map(|ms| format!("{:.3} s", ms as f64 / 1e3)).join(" | "));
        println!("|---:|{}", "---:|".repeat(SPANS_MS.len()));
        let mut all = vec![Wrongs::default(); SEEDS as usize];
        for &count in counts {
            let worlds: Vec<(u64, u64)> =
                SPANS_MS.into_iter().flat_map(|span| (1..=SEEDS).map(move |seed| (span, seed))).collect();
            let row = on_all_cores(&worlds, |&(span, seed)| {
                let setting = Setting { nodes: NODES, links: Links::lan(0.0), seed, joined: true };
                sum(PAUSES_MS.map(|pause| blocked(&mut *make(setting), count, (span, pause))))
            });
            let mut cells = Vec::new();
            for wrongs in row.chunks(SEEDS as usize) {
                all = all.iter().zip(wrongs).map(|(a, b)| sum([*a, *b])).collect();
                cells.push(cell(wrongs));
            }
            println!("| {count} | {} |", cells.join(" | "));
        }
        println!();
        sums.push(format!("| {name} | {} |", cell(&all)));
    }
    println!("### All cells together\n\n| protocol | at healthy nodes / in all |\n|---|---:|\n{}", sums.join("\n"));
}

fn sum(wrongs: impl IntoIterator<Item = Wrongs>) -> Wrongs {
    wrongs
        .into_iter()
        .fold(Wrongs::default(), |a, b| Wrongs { at_healthy: a.at_healthy + b.at_healthy, total: a.total + b.total })
}

fn cell(wrongs: &[Wrongs]) -> String {
    let at_healthy = Spread::new(wrongs.iter().map(|wrongs| wrongs.at_healthy as f64)).cell(0);
    format!("{at_healthy} / {}", Spread::new(wrongs.iter().map(|wrongs| wrongs.total as f64)).cell(0))
}

/// Blocks `count` nodes for `span` before each send and after each receive, while their timers continue, then lets them
/// run for `pause`. Repeats that for two minutes, and observes for another twenty seconds.
fn blocked(world: &mut dyn Contender, count: usize, (span, pause): (u64, u64)) -> Wrongs {
    world.run_for(Duration::from_secs(20));
    // Spread evenly over the cluster.
    let sick: BTreeSet<usize> = (0..count).map(|k| k * NODES / count).collect();
    let until = world.now() + Duration::from_secs(120);
    while world.now() < until {
        sick.iter().for_each(|&i| world.hold_io(i));
        world.run_for(Duration::from_millis(span));
        sick.iter().for_each(|&i| world.release_io(i));
        world.run_for(Duration::from_millis(pause));
    }
    world.run_for(Duration::from_secs(20));
    let changes = world.take_changes();
    let wrong = changes.iter().filter(|change| !change.up && !sick.contains(&change.about));
    let at_healthy = wrong.clone().filter(|change| !sick.contains(&change.by)).count();
    Wrongs { at_healthy, total: wrong.count() }
}
