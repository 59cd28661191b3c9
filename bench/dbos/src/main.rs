//! Places orders in several runs of one process. Its arguments are a URL, a name, and the numbers of connections, callers, seconds
//! and runs. For each run, it prints how many orders have ended, and their median time in microseconds.

use std::cell::RefCell;
use std::time::Duration;

use dbos::{Config, DBOS, RunOptions, step};
use futures_util::future::try_join_all;
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;
use tokio::time::Instant;

const ITEMS: i64 = 1_000;

const TABLES: &str = "CREATE TABLE IF NOT EXISTS stock (item bigint PRIMARY KEY, reserved bigint NOT NULL);
    CREATE TABLE IF NOT EXISTS orders (id text PRIMARY KEY, item bigint NOT NULL, charge text NOT NULL)";

/// The crate has no step that shares a transaction with its checkpoint, so a crash can reserve twice.
async fn place(pool: PgPool, id: String, item: i64) -> dbos::Result<()> {
    let reserve = "INSERT INTO stock VALUES ($1, 1) ON CONFLICT (item) DO UPDATE SET reserved = stock.reserved + 1";
    let reserve = || async {
        sqlx::query(reserve).bind(item).execute(&pool).await.expect("the database is up");
        dbos::Result::<()>::Ok(())
    };
    step("reserve", reserve).await?;
    let charge = step("charge", || async { dbos::Result::<String>::Ok(format!("charge of {id}")) }).await?;
    let confirm = || async {
        let insert = sqlx::query("INSERT INTO orders VALUES ($1, $2, $3) ON CONFLICT DO NOTHING");
        insert.bind(&id).bind(item).bind(&charge).execute(&pool).await.expect("the database is up");
        Ok(())
    };
    step("confirm", confirm).await
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [url, run, connections, callers, seconds, runs] = &arguments[..] else {
        return Err("give a URL, a name, and the numbers of connections, callers, seconds and runs".into());
    };
    let pool = PgPoolOptions::new().max_connections(connections.parse()?).connect(url).await?;
    sqlx::raw_sql(TABLES).execute(&pool).await?;
    let mut config = Config::new("orders", url);
    config.app_version = Some("1".into());
    config.max_connections = connections.parse()?;
    let dbos = DBOS::new(config);
    let order = dbos.register_workflow("order", move |(id, item)| place(pool.clone(), id, item))?;
    dbos.launch().await?;

    for round in 0..runs.parse::<u32>()? {
        let end = Instant::now() + Duration::from_secs(seconds.parse()?);
        let times = RefCell::new(Vec::new());
        let caller = async |caller: i64| {
            for number in 0.. {
                let (id, began) = (format!("{run}/{round}/{caller}/{number}"), Instant::now());
                let options = RunOptions { workflow_id: Some(&id), ..RunOptions::default() };
                order.run_with((id.clone(), (caller * 7_919 + number) % ITEMS), options).await?;
                if Instant::now() >= end {
                    break;
                }
                times.borrow_mut().push(began.elapsed());
            }
            dbos::Result::<()>::Ok(())
        };
        try_join_all((0..callers.parse()?).map(caller)).await?;
        let mut times = times.into_inner();
        times.sort();
        println!("{} {}", times.len(), times.get(times.len() / 2).ok_or("no order has ended")?.as_micros());
    }
    dbos.shutdown().await;
    Ok(())
}
