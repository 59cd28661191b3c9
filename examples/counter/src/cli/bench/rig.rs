//! What one row runs on: a database, the processes and their callers.

use std::time::Duration;

use counter::sql::postgres::Postgres;
use counter::store::Store as _;

use super::callers::Callers;
use crate::cli::figures;
use crate::cli::fleet::Fleet;
use crate::cli::member::{Failure, Settings};
use crate::cli::pooled::{CONNECTIONS, Pooled};

pub(super) const SERVERS: [&str; 4] = ["server-1", "server-2", "server-3", "server-4"];

pub(super) struct Rig {
    pub(super) callers: Callers,
    pub(super) fleet: Fleet,
    pub(super) database: Postgres,
    shards: u32,
    latency: Duration,
}

impl Rig {
    pub(super) async fn new(settings: Settings, latency: Duration) -> Result<Self, Failure> {
        let database = Postgres::new().await?;
        Pooled::new(database.host(), settings.shards, Duration::ZERO)?.create_tables().await?;
        let args =
            vec![format!("--postgres={}", database.host().display()), format!("--latency-ms={}", latency.as_millis())];
        let fleet = Fleet::with_args(settings, &SERVERS.map(String::from), args).await?;
        let callers = Callers::new(fleet.counters.clone(), fleet.keys());
        Ok(Self { callers, fleet, database, shards: settings.shards, latency })
    }

    /// Measures the most answers a second that the callers' shards can give.
    pub(super) async fn peak(&mut self) -> Result<f64, Failure> {
        let peak = self.callers.saturate().await;
        let transactions = self.callers.keys.len().min(SERVERS.len() * CONNECTIONS);
        let bound = transactions as f64 / self.latency.as_secs_f64();
        println!("  peak: {peak:.1} answers a second; the store's bound is {bound:.0}");
        if peak > 0.0 { Ok(peak) } else { Err("no request was answered while the peak was measured".into()) }
    }

    /// Kills the processes, so that their writes stop, and compares the database with all answers.
    pub(super) async fn audit(self) -> Result<(), Failure> {
        drop(self.fleet);
        let store = Pooled::new(self.database.host(), self.shards, Duration::ZERO)?;
        let mut applied = 0;
        let mut acknowledged = 0;
        let mut lost = 0;
        let mut surplus = 0;
        for (shard, key) in self.callers.keys.iter().enumerate() {
            let stored = store.read(shard.try_into()?).await?.get(key).copied().unwrap_or(0);
            let ledger = figures::audit(self.callers.outcomes(shard), stored);
            applied += stored;
            acknowledged += ledger.acknowledged;
            lost += ledger.lost;
            surplus += ledger.applied_twice;
        }
        println!("  audit: {applied} stored, {acknowledged} acknowledged, {lost} lost, {surplus} unexplained");
        if lost + surplus == 0 { Ok(()) } else { Err("the counters are wrong".into()) }
    }
}
