//! Runs simulations by name and prints the results. `cargo xtask sim` calls it.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a program for people at a terminal")]
#![expect(clippy::disallowed_methods, reason = "it tells how long its work took; nothing is decided by it")]

mod bundle;
mod campaign;
mod coverage;
mod measure;
mod measurements;
mod planted;
mod shrink;
mod spawn;
mod speed;
mod stopwatch;
mod verify;
mod worker;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Parser, Subcommand};
use cluster_testkit::scenario::Level;

#[derive(Debug, Parser)]
#[command(about = "Simulated clusters: scenarios and measurements")]
struct Cli {
    /// How many worlds run at once. The largest always run one at a time, for their memory.
    #[arg(long, global = true, default_value_t = 2)]
    jobs: usize,
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Runs scenarios over many seeds, each in a separate process; all scenarios by default.
    Scenarios(campaign::Options),
    /// Lists the scenarios.
    List,
    /// Runs a saved schedule again: the schedule.json of a bundle, or a saved regression.
    Replay {
        /// The file.
        file: PathBuf,
        /// Plants a bug in every node (needs feature `planted`).
        #[arg(long, value_name = "MISTAKE")]
        plant: Option<String>,
        /// Prints every event.
        #[arg(long)]
        trace: bool,
    },
    /// Shrinks a saved schedule or that of a bundle until nothing more can be removed, and saves the result next to it.
    Shrink {
        /// The directory of the bundle, or the file.
        bundle: PathBuf,
        /// Plants a bug in every node (needs feature `planted`).
        #[arg(long, value_name = "MISTAKE")]
        plant: Option<String>,
        /// The CPU time it may take, in seconds.
        #[arg(long, default_value_t = 60)]
        seconds: u64,
    },
    /// Plants each known bug, finds it, and shrinks the schedule that shows it.
    Planted(planted::Options),
    /// Measures how fast the simulation is, and compares that with its targets.
    Speed {
        /// Only one of the tables.
        #[arg(value_parser = ["targets", "stack", "engine"])]
        part: Option<String>,
    },
    /// Runs one seed of one scenario in this process, for a campaign; prints one line of JSON.
    #[command(hide = true)]
    One(worker::Job),
    /// Measures detection, dissemination, errors and cost, by cluster size, loss, path, and moment of the crash.
    Membership {
        /// Only one part.
        #[arg(long)]
        part: Option<measurements::Part>,
        /// The largest cluster.
        #[arg(long, default_value_t = 10_000)]
        nodes_max: usize,
        /// Writes the plots and the table to this file.
        #[arg(long)]
        html: Option<PathBuf>,
        /// The seed of the first world in each cell.
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Compares settings, to choose the defaults: observers, probe rate, failure timeout and votes.
    Decide {
        /// The seed of the first world in each cell.
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Measures how many bytes each known member costs, without the facts that all nodes share, as the slope of
    /// resident memory between two sizes; and how much faster than real time a large cluster runs.
    Memory,
    /// Lets one member lie in every way that the protocol permits: no honest member may be declared failed, be
    /// considered to have left, or give up its name.
    Liars {
        /// How many clusters.
        #[arg(long, default_value_t = 1_000)]
        seeds: usize,
        /// The seed of the first cluster.
        #[arg(long, default_value_t = 1)]
        base: u64,
        /// Plants a bug in every node (needs feature `planted`).
        #[arg(long, value_name = "MISTAKE")]
        plant: Option<String>,
    },
    /// Takes some nodes away and brings them back: no node that stayed may declare another that stayed failed.
    Returns {
        /// How many clusters.
        #[arg(long, default_value_t = 1_000)]
        seeds: usize,
        /// The seed of the first cluster.
        #[arg(long, default_value_t = 1)]
        base: u64,
    },
    /// Plays every short schedule of faults with lifelines: every verdict is true by the packets that were read.
    Verdicts {
        /// The size of the largest cluster; the smallest has two nodes.
        #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(2..=7))]
        nodes_max: u8,
        /// The length of the longest schedule.
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=4))]
        steps: u8,
    },
    /// Plays every short schedule of cuts, kills, restarts, joins, leaves and pauses: never two leaders, and never two
    /// nodes in good standing of which one leaves the other out.
    Leaders {
        /// The largest cluster.
        #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(2..=7))]
        nodes_max: u8,
        /// The most steps in a schedule.
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=4))]
        steps: u8,
        /// The nodes have no roster, and expect the cluster's first size: shows where standing is only advice.
        #[arg(long)]
        no_roster: bool,
    },
    /// Checks that no node in good standing is declared failed by another one in good standing.
    Standings {
        /// How many clusters.
        #[arg(long, default_value_t = 1_000)]
        seeds: usize,
        /// The seed of the first cluster.
        #[arg(long, default_value_t = 1)]
        base: u64,
        /// Also lets partitions overlap and members change sides: then the promise is broken in a few of ten thousand
        /// worlds.
        #[arg(long)]
        overlap: bool,
        /// Plants a bug in every node (needs feature `planted`).
        #[arg(long, value_name = "MISTAKE")]
        plant: Option<String>,
    },
    /// Checks that no healthy node is declared failed: a hundred virtual hours of a hundred nodes, at 0 to 15 % loss.
    Quiet {
        /// The total of virtual hours.
        #[arg(long, default_value_t = 100)]
        hours: u64,
        /// The seed of the first world.
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
}

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let cli = Cli::parse();
    let began = Instant::now();
    let good = match &cli.what {
        What::One(job) => return worker::work(job),
        What::List => {
            campaign::list();
            return ExitCode::SUCCESS;
        }
        What::Scenarios(options) => campaign::run(options, cli.jobs),
        What::Planted(options) => planted::run(options),
        What::Speed { part } => speed::speed(part.as_deref()),
        What::Replay { file, plant, trace } => bundle::replay(file, plant.as_deref(), *trace),
        What::Shrink { bundle, plant, seconds } => {
            shrink::command(bundle, plant.as_ref(), Duration::from_secs(*seconds))
        }
        What::Membership { part, nodes_max, html, seed } => {
            measurements::membership(cli.jobs, *seed, *nodes_max, *part, html.as_ref())
        }
        What::Decide { seed } => measurements::decide(cli.jobs, *seed),
        What::Memory => measurements::memory(),
        What::Liars { seeds, base, plant } => measurements::liars(cli.jobs, *base, *seeds, plant.as_deref()),
        What::Returns { seeds, base } => measurements::returns(cli.jobs, *base, *seeds),
        What::Verdicts { nodes_max, steps } => measurements::verdicts(cli.jobs, (*nodes_max).into(), (*steps).into()),
        What::Leaders { nodes_max, steps, no_roster } => {
            measurements::leaders(cli.jobs, (*nodes_max).into(), (*steps).into(), !*no_roster)
        }
        What::Standings { seeds, base, overlap, plant } => {
            measurements::standings(cli.jobs, *base, *seeds, *overlap, plant.as_deref())
        }
        What::Quiet { hours, seed } => measurements::quiet(cli.jobs, *seed, *hours),
    };
    eprintln!("took {:.0} s", began.elapsed().as_secs_f64());
    if good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Parses a level from the command line.
fn parse_level(text: &str) -> Result<Level, String> {
    match text {
        "L0" | "l0" => Ok(Level::L0),
        "L1" | "l1" => Ok(Level::L1),
        "L2" | "l2" => Ok(Level::L2),
        other => Err(format!(
            "{other:?} is not a level: L0 is the pure engine, L1 the whole stack, L2 real sockets in real time"
        )),
    }
}
