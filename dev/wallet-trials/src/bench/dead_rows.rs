//! The time of a message while a long transaction keeps PostgreSQL from vacuuming the deleted messages of one busy key.

use std::time::Duration;

use tokio::time::Instant;
use wallet::{Command, GROUP};

use super::{Rig, TIMEOUT, hold_back_vacuum, median};
use crate::Failure;

pub(super) async fn run() -> Result<(), Failure> {
    for rows in [0, 100_000, 1_000_000] {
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
