//! The command line.

#[cfg(feature = "bench")]
mod bench;
mod cost;
mod demo;
#[cfg(any(test, feature = "bench"))]
mod figures;
mod fleet;
mod ledger;
mod member;
#[cfg(feature = "bench")]
mod pooled;
mod remote;
mod serve;
#[cfg(feature = "bench")]
mod timed;

use clap::{Parser, value_parser};

/// Sharded counters as real processes.
#[derive(Debug, Parser)]
pub(crate) enum Cli {
    /// Serves counters until SIGTERM or `cluster leave`. The variables of `cluster agent` configure it.
    Serve {
        /// The number of shards; the same on all servers.
        #[arg(long, default_value_t = 256)]
        shards: u32,
    },
    /// Stands in for the servers' database, in memory. It is configured like them, with CLUSTER_NAME=database.
    Database,
    /// Counts through a scale-out, a rolling restart and a kill, and checks every answer.
    Demo {
        /// The members that serve, after the scale-out. Three voters run beside them.
        #[arg(long, default_value_t = 4, value_parser = value_parser!(u32).range(2..=32))]
        servers: u32,
        #[command(flatten)]
        settings: member::Settings,
    },
    /// Compares the CPU time of a request by key with that of one by name. Needs Linux.
    Cost(member::Settings),
    /// Measures overload, moves and faults over a PostgreSQL that it starts. Needs Linux.
    #[cfg(feature = "bench")]
    Bench(bench::Bench),
    /// One process of the other commands. It shuts down when its standard input ends.
    #[command(hide = true)]
    Member(member::Member),
}

impl Cli {
    pub(crate) async fn run(self) -> Result<(), member::Failure> {
        match self {
            Self::Serve { shards } => serve::counters(shards).await,
            Self::Database => serve::database().await,
            Self::Demo { servers, settings } => demo::run(servers, settings).await,
            Self::Cost(settings) => cost::run(settings).await,
            #[cfg(feature = "bench")]
            Self::Bench(bench) => bench.run().await,
            Self::Member(member) => member.run().await,
        }
    }
}
