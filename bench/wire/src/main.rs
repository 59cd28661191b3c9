//! Measures calls between two processes over a veth pair with an MTU of 1,500. `docs/dev/benchmarks.md` has the method.

mod ends;
mod load;
mod network;
mod sides;
mod tables;

use std::path::PathBuf;

use clap::{Parser, Subcommand};

use ends::Role;
use sides::Side;
use tables::Plan;

#[derive(Debug, Parser)]
#[command(about = "Links beside tonic and rustls, between two network namespaces")]
struct Cli {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Says what this machine lacks for the benchmark.
    Check,
    /// Prints the tables.
    Compare(Plan),
    /// Runs one process of a side.
    #[command(hide = true)]
    End { side: Side, role: Role, workers: usize, port: u16, dir: PathBuf },
}

fn main() -> anyhow::Result<()> {
    match Cli::parse().what {
        What::Check => network::Network::create(false).map(drop),
        What::Compare(plan) => tables::print(&plan),
        What::End { side, role, workers, port, dir } => ends::run(side, role, workers, port, &dir),
    }
}
