//! Runs the wallet as real processes on this machine. A service of your own needs none of this.

mod bench;
mod chaos;
mod customers;
mod demo;
mod fleet;
mod http;
mod load;
mod restate;
mod usage;

use std::time::Duration;

use clap::Subcommand;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use crate::Failure;

/// The bound of every wait.
const PATIENCE: Duration = Duration::from_secs(120);

#[derive(Subcommand)]
pub(crate) enum Trial {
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
    },
    /// Measures durable writes beside pgbench and Restate, on a temporary PostgreSQL. Needs Linux
    Bench(bench::Options),
}

impl Trial {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let mut terminate = signal(SignalKind::terminate())?;
        let trial = async {
            match self {
                Self::Demo { url } => demo::run(url).await,
                Self::Chaos { minutes, seed } => chaos::run(minutes, seed).await,
                Self::Bench(options) => bench::run(options).await,
            }
        };
        // Dropping the trial ends its processes.
        tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => Err("interrupted".into()),
            _ = terminate.recv() => Err("terminated".into()),
            ended = Box::pin(trial) => ended,
        }
    }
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
