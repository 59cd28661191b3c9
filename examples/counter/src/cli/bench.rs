//! Measures shards over PostgreSQL under overload, planned moves and faults. Each row gets a new database and new
//! processes, so one that collapses does not spoil the next.

mod callers;
mod rig;
mod rows;

use std::time::Duration;

use clap::{Args, ValueEnum as _, value_parser};
use counter::sql::postgres::Postgres;

use super::member::{Failure, Settings};
use super::pooled::CONNECTIONS;
use rig::{Rig, SERVERS};
use rows::Row;

#[derive(Debug, Args)]
pub(crate) struct Bench {
    /// What to measure; by default, everything.
    rows: Vec<Row>,
    /// How long each transaction sleeps in the database. Raise it if the peak is far below the store's bound.
    #[arg(long, default_value_t = 40, value_parser = value_parser!(u64).range(1..=200))]
    latency_ms: u64,
    #[command(flatten)]
    settings: Settings,
}

impl Bench {
    /// A missed target is a result. Only a wrong counter, or a row that does not get to its end, is an error.
    pub(super) async fn run(self) -> Result<(), Failure> {
        Postgres::find()?;
        println!(
            "{} shards on {} servers with {CONNECTIONS} connections each; a transaction takes {} ms; a {} build",
            self.settings.shards,
            SERVERS.len(),
            self.latency_ms,
            if cfg!(debug_assertions) { "debug" } else { "release" },
        );
        let rows = if self.rows.is_empty() { Row::value_variants() } else { &self.rows };
        let mut failed = 0;
        for row in rows {
            println!("\n{row}");
            if let Err(error) = self.measure(*row).await {
                println!("  FAILED: {}", crate::with_causes(&*error));
                failed += 1;
            }
        }
        if failed == 0 { Ok(()) } else { Err(format!("{failed} of {} rows failed", rows.len()).into()) }
    }

    async fn measure(&self, row: Row) -> Result<(), Failure> {
        let mut rig = Rig::new(self.settings, Duration::from_millis(self.latency_ms)).await?;
        let measured = row.measure(&mut rig).await;
        rig.audit().await.and(measured)
    }
}
