//! Detection, dissemination, errors and cost, by cluster size, loss and path, and by the moment of the crash.

use std::path::PathBuf;

use cluster_gossip::SwimConfig;

use super::batch::{LARGE, run, run_all};
use super::{joins, metadata, starts, views, worst};
use crate::measure::{Conditions, Crash, Outcome, Path, crash_at, html, markdown, phases};

/// The parts that can be run alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    /// Sizes and losses over paths of 1 to 2 ms.
    Sizes,
    /// Three sizes over all the other paths.
    Paths,
    /// One crash at each tenth of the probe period.
    Phases,
    /// Ten thousand nodes, one world.
    Large,
    /// Many nodes die at once, paths are long, nodes return, all nodes are busy.
    Worst,
    /// One node changes its metadata, or all do at once.
    Metadata,
    /// Ten nodes crash, in a hundred worlds: do all survivors see the same changes?
    Views,
    /// All nodes join through one: what does it cost that one?
    Joins,
    /// All nodes start at once with little CPU time, through one seed and from state files.
    Starts,
}

impl Part {
    const ALL: [Self; 9] = [
        Self::Sizes,
        Self::Paths,
        Self::Phases,
        Self::Large,
        Self::Worst,
        Self::Metadata,
        Self::Views,
        Self::Joins,
        Self::Starts,
    ];
}

/// A table and its heading.
type Table = (String, Vec<(Conditions, Outcome)>);

/// Prints the requested part, or all parts. Returns false if a healthy node was declared failed at up to 15 % loss,
/// with settings meant for the path.
pub(crate) fn membership(jobs: usize, seed: u64, nodes_max: usize, part: Option<Part>, page: Option<&PathBuf>) -> bool {
    let mut tables: Vec<Table> = Vec::new();
    let mut good = true;
    for part in Part::ALL.into_iter().filter(|this| part.is_none_or(|part| part == *this)) {
        let wanted = match part {
            Part::Phases => {
                print_phases(jobs, seed);
                continue;
            }
            Part::Worst => {
                good &= worst::print(jobs, seed, nodes_max);
                continue;
            }
            Part::Metadata => {
                good &= metadata::print(jobs, seed, nodes_max);
                continue;
            }
            Part::Starts => {
                good &= starts::print(seed, nodes_max);
                continue;
            }
            Part::Views => {
                good &= views::print(jobs, seed, nodes_max);
                continue;
            }
            Part::Joins => {
                good &= joins::print(nodes_max);
                continue;
            }
            Part::Sizes => sizes(seed, nodes_max),
            Part::Paths => paths(seed, nodes_max),
            Part::Large => large(seed, nodes_max),
        };
        for (name, cells) in wanted.into_iter().filter(|(_, cells)| !cells.is_empty()) {
            let rows = run_all(jobs, &cells);
            println!("### {name}\n\n{}", markdown(&rows));
            good &= rows.len() == cells.len() && rows.iter().all(is_good);
            tables.push((name, rows));
        }
    }
    if let Some(path) = page {
        if let Err(error) = std::fs::write(path, html(&tables)) {
            eprintln!("error: {} cannot be written: {error}", path.display());
            return false;
        }
        println!("plots: {}", path.display());
    }
    good
}

/// 30 % loss, and settings for a local network on a path around the world, are shown but not judged.
fn is_good((conditions, outcome): &(Conditions, Outcome)) -> bool {
    let meant = conditions.path != Path::WORLD || conditions.swim == SwimConfig::wan();
    conditions.loss > 0.2 || !meant || outcome.failed_wrongly() == 0
}

type Wanted = Vec<(String, Vec<Conditions>)>;

fn sizes(seed: u64, nodes_max: usize) -> Wanted {
    let sizes = [10, 30, 100, 300, 1_000].into_iter().filter(|nodes| *nodes <= nodes_max);
    let cells = sizes.flat_map(|nodes| {
        let cell = move |loss| Conditions::new(nodes, Path::LAN, loss, SwimConfig::lan(), seed);
        [cell(0.0), cell(0.05), cell(0.15), cell(0.3), cell(0.0).with_pauses()]
    });
    vec![(format!("lan(), paths of {}", Path::LAN), cells.collect())]
}

fn paths(seed: u64, nodes_max: usize) -> Wanted {
    let (lan, wan) = (("lan()", SwimConfig::lan()), ("wan()", SwimConfig::wan()));
    let tables = [
        (&lan, Path::HOST),
        (&lan, Path::METRO),
        (&lan, Path::CONTINENT),
        (&wan, Path::CONTINENT),
        (&lan, Path::WORLD),
        (&wan, Path::WORLD),
    ];
    let table = |((name, swim), path): (&(&str, SwimConfig), Path)| {
        // When no node declares a crash, all nodes keep asking each other for a minute, which is slow to simulate: two
        // sizes and one crash per world are enough to show it.
        let astray = path == Path::WORLD && *name == "lan()";
        let sizes: &[usize] = if astray { &[16, 64] } else { &[16, 64, 300] };
        let cell = |nodes, loss| {
            let conditions = Conditions::new(nodes, path, loss, swim.clone(), seed);
            if astray { Conditions { crashes: 1, ..conditions } } else { conditions }
        };
        let sizes = sizes.iter().filter(|nodes| **nodes <= nodes_max);
        let cells = sizes.flat_map(|nodes| [0.0, 0.15].map(|loss| cell(*nodes, loss)));
        (format!("{name}, paths of {path}"), cells.collect())
    };
    tables.into_iter().map(table).collect()
}

fn large(seed: u64, nodes_max: usize) -> Wanted {
    let cell = |loss| {
        let rest = std::time::Duration::from_secs(10);
        Conditions {
            rest,
            crashes: 1,
            worlds: 1,
            ..Conditions::new(2 * LARGE, Path::LAN, loss, SwimConfig::lan(), seed)
        }
    };
    let cells = if nodes_max < 2 * LARGE { Vec::new() } else { vec![cell(0.0), cell(0.15)] };
    vec![(format!("lan(), paths of {}, one world and one crash a row", Path::LAN), cells)]
}

/// Five worlds, each with a crash at ten different moments: worlds with the same seed are identical until then.
fn print_phases(jobs: usize, seed: u64) {
    const TENTHS: usize = 10;
    const SEEDS: usize = 5;
    for path in [Path::LAN, Path::WORLD] {
        let conditions = Conditions::new(64, path, 0.0, SwimConfig::lan(), seed);
        let crashes = run(jobs, TENTHS * SEEDS, |i| {
            crash_at(&conditions, seed + (i % SEEDS) as u64, (i / SEEDS) as f64 / TENTHS as f64)
        });
        let crashes: Vec<Crash> = crashes.into_iter().flatten().collect();
        let rows: Vec<(f64, Vec<Crash>)> = crashes
            .chunks(SEEDS)
            .enumerate()
            .map(|(tenth, these)| (tenth as f64 / TENTHS as f64, these.to_vec()))
            .collect();
        println!("### 64 nodes, lan(), paths of {path}: a crash at each tenth of a period\n\n{}", phases(&rows));
    }
}
