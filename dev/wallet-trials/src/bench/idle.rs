//! The traffic between three idle replicas and their database.

use std::path::Path;
use std::time::Duration;

use outside_tools::postgres::Postgres;
use tokio::time::{Instant, sleep};

use crate::Failure;
use crate::distance::Distance;
use crate::fleet::Fleet;

/// A multiple of the five seconds after which an idle node commits and sweeps.
const SPAN: Duration = Duration::from_secs(20);

const MONTH: Duration = Duration::from_secs(30 * 24 * 3600);

pub(super) async fn run(other: Option<&Path>) -> Result<(), Failure> {
    measure("this build", &std::env::current_exe()?).await?;
    if let Some(other) = other {
        measure("the other build", other).await?;
    }
    Ok(())
}

async fn measure(label: &str, program: &Path) -> Result<(), Failure> {
    let database = Postgres::new().await?;
    let proxy = Distance::new(&database, Duration::ZERO)?;
    let mut fleet = Fleet::new(Some(proxy.url()), &[]).await?;
    program.clone_into(&mut fleet.program);
    for name in ["a", "b", "c"] {
        fleet.start(name).await?;
    }
    fleet.settle_fully().await?;
    let log_start = database.sql("SELECT pg_current_wal_lsn()").await?;
    let began = Instant::now();
    proxy.take_traffic();
    sleep(SPAN).await;
    let spans_per_month = MONTH.div_duration_f64(began.elapsed());
    let gigabytes = |bytes: u64| bytes as f64 * spans_per_month / 1e9;
    let [calls, answers] = proxy.take_traffic().map(gigabytes);
    let log = gigabytes(database.sql(&format!("SELECT pg_current_wal_lsn() - '{log_start}'")).await?.parse()?);
    fleet.until_all_are_owned().await?;
    println!(
        "three idle replicas of {label}, in 30 days: {answers:.2} GB of answers, {calls:.1} GB of calls, {log:.1} GB of WAL"
    );
    Ok(())
}
