//! What deleted rows cost while a long transaction keeps PostgreSQL from vacuuming them: the messages of one busy key, and ids.

use std::time::Duration;

use cluster_durable::store;
use tokio::time::Instant;
use wallet::{Command, GROUP, SHARDS};

use super::{Rig, TIMEOUT, hold_back_vacuum, median};
use crate::Failure;

pub(super) async fn run() -> Result<(), Failure> {
    for rows in [0, 300_000, 1_000_000] {
        let rig = Rig::new(&[]).await?;
        rig.accounts.ask("payer", Command::Deposit { amount: 1_000_000 }, TIMEOUT).await?;
        let _holder = hold_back_vacuum(&rig.database).await?;
        let dead = format!(
            "INSERT INTO durable_messages SELECT id, 0, n, '', 'busy', 0, '' FROM durable_groups, generate_series(1, {rows}) n
                WHERE name = '{GROUP}';
            DELETE FROM durable_messages"
        );
        rig.database.sql(&dead).await?;
        let (mut busy, mut others) = (Vec::new(), Vec::new());
        for other in 0..100 {
            let other = other.to_string();
            let (to_busy, to_other) = tokio::try_join!(transfer(&rig, "busy"), transfer(&rig, &other))?;
            busy.push(to_busy);
            others.push(to_other);
        }
        others.sort();
        println!(
            "{rows} dead rows: a transfer to their key takes {:.0?}; to another key {:.0?}, and 9 of 10 at most {:.0?}",
            median(busy),
            others[50],
            others[89]
        );
        println!("  entries read in all 200 transfers: {}", entries_read(&rig).await?);
        println!("  behind as many deleted ids, a call of the sweep takes {:.1?}", sweep(&rig, rows).await?);
    }
    Ok(())
}

/// The time from the request until a reader of the receiver has the new state.
async fn transfer(rig: &Rig, to: &str) -> Result<Duration, Failure> {
    let revision = rig.accounts.read(to, None, TIMEOUT).await?.revision;
    let began = Instant::now();
    rig.accounts.ask("payer", Command::Transfer { to: to.to_owned(), amount: 1 }, TIMEOUT).await?;
    if rig.accounts.read(to, Some(revision), TIMEOUT).await?.revision == revision {
        return Err(format!("a transfer to {to} has not arrived within {TIMEOUT:?}").into());
    }
    Ok(began.elapsed())
}

async fn entries_read(rig: &Rig) -> Result<String, Failure> {
    // A session reports its counts when it ends. The nodes connect again.
    let end = "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE application_name = 'cluster-durable'";
    rig.database.sql(end).await?;
    let entries = "SELECT string_agg(idx_tup_read || ' of ' || indexrelname, ', ' ORDER BY indexrelname)
        FROM pg_stat_user_indexes WHERE relname = 'durable_messages'";
    Ok(rig.database.sql(entries).await?)
}

/// The median time of a call that finds no id to delete.
async fn sweep(rig: &Rig, rows: u32) -> Result<Duration, Failure> {
    let store = store::connect(&rig.database.url()).await?;
    let group = store.open(GROUP, SHARDS, 0).await?;
    let dead = format!(
        "INSERT INTO durable_receipts SELECT {}, n % {SHARDS}, n - {rows} - 1, int8send(n), '' FROM generate_series(1, {rows}) n;
        DELETE FROM durable_receipts WHERE expires < 0",
        group.id
    );
    rig.database.sql(&dead).await?;
    let shards = Vec::from_iter(0..SHARDS);
    let mut times = Vec::new();
    for _ in 0..5 {
        let began = Instant::now();
        store.expire(group, &shards, 1).await?;
        times.push(began.elapsed());
    }
    Ok(median(times))
}
