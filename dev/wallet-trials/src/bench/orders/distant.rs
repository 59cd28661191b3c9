//! The time of one caller's order if the database is on another machine, and flushes each commit to its disk.
//!
//! Both sides reach it through the same relay. The distance and the flush are measured too, since the ratio depends on them.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use outside_tools::postgres::Postgres;
use tokio::time::timeout;

use super::relay::Relay;
use super::{Shop, TIMEOUT, dbos};
use crate::Failure;
use crate::bench::{Rig, median};

const ROUND_TRIP: Duration = Duration::from_micros(500);

pub(in crate::bench) async fn run(peer: Option<&Path>) -> Result<(), Failure> {
    let database = Rig::database().await?;
    database.sql("CREATE TABLE flushed ()").await?;
    let direct = time_of(&database, database.host(), "SELECT").await?;
    let commit = time_of(&database, database.host(), "INSERT INTO flushed DEFAULT VALUES").await?;
    println!("on loopback, an empty statement takes {direct:.0?}, and a commit with its flush {commit:.0?}");
    compare(database.host(), "near", peer).await?;

    let distance =
        async |relay: &Relay| time_of(&database, relay.host(), "SELECT").await.map(|it| it.saturating_sub(direct));
    // The relay's own time, and the lateness of its sleep, count towards the distance.
    let excess = distance(&Relay::new(database.host(), ROUND_TRIP)?).await?.saturating_sub(ROUND_TRIP);
    let relay = Relay::new(database.host(), ROUND_TRIP.saturating_sub(excess))?;
    println!("through the relay, a round trip takes {:.0?} longer", distance(&relay).await?);
    compare(relay.host(), "far", peer).await
}

async fn compare(host: &Path, run: &str, peer: Option<&Path>) -> Result<(), Failure> {
    let shop = Shop::start(host).await?;
    let ours = shop.measure_warm(run, 1).await?.median;
    shop.cluster.shutdown(TIMEOUT).await;
    println!("  one caller's median order takes {ours:.1?}");
    if let Some(program) = peer {
        let theirs = dbos(program, host, run, 10, 1).await?.median;
        println!("  that of DBOS takes {theirs:.1?}, so we take {:.2} of its time", ours.div_duration_f64(theirs));
    }
    Ok(())
}

/// The median time of a statement that `pgbench` sends to the socket in `host`.
async fn time_of(database: &Postgres, host: &Path, statement: &str) -> Result<Duration, Failure> {
    database.write("statement.sql", statement)?;
    let mut pgbench = database.program("pgbench");
    pgbench.args(["-n", "-Mprepared", "-fstatement.sql", "-t1000", "--log"]).env("PGHOST", host);
    let child = pgbench.stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
    let log = database.host().join(format!("pgbench_log.{}", child.id().ok_or("pgbench has no process id")?));
    let output = timeout(TIMEOUT, child.wait_with_output()).await??;
    if !output.status.success() {
        return Err(format!("pgbench: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    let time_in = |line: &str| line.split(' ').nth(2)?.parse().ok().map(Duration::from_micros);
    let times: Option<_> = std::fs::read_to_string(log)?.lines().map(time_in).collect();
    Ok(median(times.ok_or("a line in the log of pgbench has no time")?))
}
