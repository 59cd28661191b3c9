//! Orders at full load, while one transaction stays open and so keeps every old version of a row.

use std::time::Duration;

use tokio::time::Instant;

use super::{CALLERS, SECONDS, Shop};
use crate::Failure;
use crate::bench::{HOLDERS, Rig, hold_back_vacuum};

const DEAD_ROWS: &str = "SELECT string_agg(n_dead_tup || ' in ' || relname, ', ' ORDER BY n_dead_tup DESC)
    FROM pg_stat_user_tables WHERE n_dead_tup > 0";

pub(in crate::bench) async fn run(open_for: Duration) -> Result<(), Failure> {
    let database = Rig::database().await?;
    let shop = Shop::start(database.host()).await?;
    shop.measure("warm", CALLERS).await?;
    let before = shop.measure("before", CALLERS).await?.count / SECONDS;
    println!("without a long transaction: {before} orders a second");
    let _holder = hold_back_vacuum(&database).await?;
    let began = Instant::now();
    let mut rate = before;
    while began.elapsed() < open_for {
        rate = shop.measure(&began.elapsed().as_secs().to_string(), CALLERS).await?.count / SECONDS;
        println!("open for {:.0?}: {rate}", began.elapsed());
    }
    if database.sql(HOLDERS).await? != "1" {
        return Err("the long transaction has ended early".into());
    }
    println!("dead rows: {}", database.sql(DEAD_ROWS).await?);
    println!("at its end, {:.2} of the rate is left", rate as f64 / before as f64);
    Ok(())
}
