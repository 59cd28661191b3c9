//! Runs the wallet as real processes on this machine. A service of your own needs none of this.
#![expect(clippy::print_stdout, reason = "a command-line program")]

mod backups;
mod bench;
mod chaos;
mod containers;
mod customers;
mod demo;
mod distance;
mod docker;
mod fleet;
mod http;
mod kubernetes;
mod load;
mod patroni;
mod pgpool;
mod platform;
mod restate;
mod roll;
mod serve;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use outside_tools::processes::PATIENCE;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};
use wallet::server::{self, Failure};

/// Accounts with transfers and holds, which survive the crash of any process.
#[derive(Parser)]
enum Cli {
    /// Runs one node. Give all nodes the same CLUSTER_TOKEN and DATABASE_URL, or neither to try it on this machine
    Serve(serve::Options),
    #[command(flatten)]
    Trial(Trial),
}

#[derive(Subcommand)]
enum Trial {
    /// Takes a cluster under load through a scale-out, a rolling update, a kill and a pause, and audits the accounts
    Demo {
        /// A database that no other cluster uses. The demo leaves its tables there [default: a temporary SQLite file]
        url: Option<String>,
    },
    /// Strikes a cluster and a temporary PostgreSQL with random faults, and audits the accounts
    Chaos {
        /// For how long
        #[arg(long, default_value_t = 20)]
        minutes: u16,
        /// Chooses the faults
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Runs nodes with lasting names, of which three vote, instead of replicas with generated names
        #[arg(long)]
        voters: bool,
    },
    /// Rehearses what platforms and databases do to replicas, on a temporary PostgreSQL, and audits the accounts
    Platform(platform::Options),
    /// Runs the shipped Compose files under load and faults, and audits the accounts. Needs the images of `cargo xtask suite docker`
    Docker {
        /// What to run [default: all]
        scenarios: Vec<docker::Scenario>,
    },
    /// Follows the manual for Kubernetes under load and faults, and audits the accounts. Needs the node of `cargo xtask suite kubernetes`
    Kubernetes(kubernetes::Options),
    /// Lets Patroni switch over and fail over three temporary servers, and audits the accounts. Needs patroni and etcd
    Patroni {
        /// How often the primary changes
        #[arg(long, default_value_t = 30)]
        rounds: u16,
    },
    /// Runs the demo behind a Pgpool-II that sends reads to a lagging standby. Needs pgpool
    Pgpool,
    /// Replaces the nodes of another build with this one and back, under load, and audits the accounts
    Roll {
        /// The program `wallet` of the other build
        other: PathBuf,
        /// A database that no other cluster uses [default: a temporary SQLite file]
        url: Option<String>,
        /// Runs replicas with generated names, instead of nodes with lasting names of which three vote
        #[arg(long)]
        replicas: bool,
    },
    /// Measures durable writes beside pgbench, Restate and DBOS, on a temporary PostgreSQL. Needs Linux
    Bench(bench::Options),
    /// Measures a backup and a restore beside pg_dump and pg_restore, on a temporary PostgreSQL. Needs Linux
    BenchBackup(backups::Options),
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    server::report(match Cli::parse() {
        Cli::Serve(options) => serve::run(options).await,
        Cli::Trial(trial) => trial.run().await,
    })
}

impl Trial {
    async fn run(self) -> Result<(), Failure> {
        let mut terminate = signal(SignalKind::terminate())?;
        // Containers would outlive a closed terminal. The other trials leave the signal alone, so that `nohup` works.
        let hangup = matches!(self, Self::Docker { .. }).then(|| signal(SignalKind::hangup())).transpose()?;
        let trial = async {
            match self {
                Self::Demo { url } => demo::run(url, &[]).await,
                Self::Chaos { minutes, seed, voters } => chaos::run(minutes, seed, voters).await,
                Self::Platform(options) => platform::run(options).await,
                Self::Docker { scenarios } => docker::run(&scenarios).await,
                Self::Kubernetes(options) => kubernetes::run(options).await,
                Self::Patroni { rounds } => patroni::run(rounds).await,
                Self::Pgpool => pgpool::run().await,
                Self::Roll { other, url, replicas } => roll::run(&other, url, replicas).await,
                Self::Bench(options) => bench::run(options).await,
                Self::BenchBackup(options) => backups::run(options).await,
            }
        };
        // Dropping the trial ends its processes.
        tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => Err("interrupted".into()),
            _ = terminate.recv() => Err("terminated".into()),
            Some(()) = async { hangup?.recv().await } => Err("hung up".into()),
            ended = Box::pin(trial) => ended,
        }
    }
}

/// Fails, and says `why` that matters, unless this process has no network but loopback.
fn check_isolation(why: &str) -> Result<(), Failure> {
    let ipv4 = std::fs::read_to_string("/proc/net/route")?;
    let ipv6 = std::fs::read_to_string("/proc/net/ipv6_route").unwrap_or_default();
    if ipv4.lines().count() > 1 || ipv6.lines().any(|route| !route.ends_with(" lo")) {
        return Err(format!("{why}: run this under `unshare -n sh -c 'ip link set lo up; ...'`").into());
    }
    Ok(())
}

/// Repeats an attempt until it succeeds.
async fn until<T>(mut attempt: impl AsyncFnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(error) if began.elapsed() > PATIENCE => return Err(format!("after {PATIENCE:?}: {error}").into()),
            Err(_) => sleep(Duration::from_millis(50)).await,
        }
    }
}
