//! An order that reserves an item, calls a mock provider and confirms, beside the same in `bench/dbos`. Each side has its callers
//! in its own one process. The time of a page of keys is measured here too.

pub(super) mod distant;
pub(super) mod long_transaction;
mod relay;

use std::cell::RefCell;
use std::path::Path;
use std::time::Duration;

use cluster_durable::store::{self, Arbiter};
use cluster_durable::{Channel, Durable, Entity, HandlerError, Settings, Turn};
use cluster_manager::Cluster;
use futures_util::future::try_join_all;
use outside_tools::postgres::{Postgres, USER};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Rig, median};
use crate::Failure;

const SHARDS: u32 = 32;
const ITEMS: u64 = 1_000;
const CALLERS: u64 = 256;
const SECONDS: u64 = 10;
/// Each side first makes one more run, which only warms it up.
const RUNS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(20);

struct Stock;
struct Payments;
struct Orders;

#[derive(Serialize, Deserialize)]
struct Confirmed {
    item: String,
    charge: String,
}

impl Entity for Stock {
    const CHANNEL: Channel = Channel(10);
    type State = u64;
    /// The order's key.
    type Request = String;
    type Reply = ();

    async fn handle(&self, turn: &mut Turn<Self>, reserved: &mut u64, order: String) -> Result<(), HandlerError> {
        *reserved += 1;
        turn.send_to::<Payments>(order, turn.key().to_owned());
        Ok(())
    }
}

impl Entity for Payments {
    const CHANNEL: Channel = Channel(11);
    type State = ();
    /// The item.
    type Request = String;
    type Reply = ();

    async fn handle(&self, turn: &mut Turn<Self>, (): &mut (), item: String) -> Result<(), HandlerError> {
        let charge = format!("charge of {}", turn.key());
        turn.send_to::<Orders>(turn.key().to_owned(), Confirmed { item, charge });
        Ok(())
    }
}

impl Entity for Orders {
    const CHANNEL: Channel = Channel(12);
    type State = Option<Confirmed>;
    type Request = Confirmed;
    type Reply = ();

    async fn handle(
        &self,
        _: &mut Turn<Self>,
        order: &mut Self::State,
        confirmed: Confirmed,
    ) -> Result<(), HandlerError> {
        *order = Some(confirmed);
        Ok(())
    }
}

struct Shop {
    stock: Durable<Stock>,
    orders: Durable<Orders>,
    cluster: Cluster,
}

/// The orders that have ended in [`SECONDS`].
struct Figures {
    count: u64,
    median: Duration,
}

impl Figures {
    /// Leaves out the first run, and takes the median of each figure in the others.
    fn after_warm_up(runs: &[Self]) -> Self {
        let mut counts = Vec::from_iter(runs[1..].iter().map(|run| run.count));
        counts.sort_unstable();
        Self { count: counts[counts.len() / 2], median: median(runs[1..].iter().map(|run| run.median).collect()) }
    }
}

impl Shop {
    /// `host` is the directory of the database's socket.
    async fn start(host: &Path) -> Result<Self, Failure> {
        let cluster = Cluster::local("a", &Cluster::local_authority("shop")?).start().await?;
        let store = store::connect(&format!("{}&schema=ours", url(host))).await?;
        let mut settings = Settings::default();
        settings.arbiter = Some(Arbiter::Store);
        let stock = Durable::new(&cluster, "stock", SHARDS)?;
        let payments = Durable::new(&cluster, "payments", SHARDS)?;
        let orders = Durable::new(&cluster, "orders", SHARDS)?;
        orders.serve(Orders, store.clone(), settings.clone()).await?;
        payments.serve(Payments, store.clone(), settings.clone()).await?;
        stock.serve(Stock, store, settings).await?;
        Ok(Self { stock, orders, cluster })
    }

    /// Ends when a reader has seen the confirmation.
    async fn place(&self, id: &str, item: u64) -> Result<(), Failure> {
        let item = item.to_string();
        let reserve = self.stock.ask_with_id(&item, Some(id), id.to_owned(), TIMEOUT);
        let ((), order) = tokio::try_join!(reserve, self.orders.read(id, Some(0), TIMEOUT))?;
        order.state.map(drop).ok_or_else(|| format!("the order {id} was not confirmed").into())
    }

    async fn measure_warm(&self, name: &str, callers: u64) -> Result<Figures, Failure> {
        let mut runs = Vec::new();
        for run in 0..=RUNS {
            runs.push(self.measure(&format!("{name}/{run}"), callers).await?);
        }
        Ok(Figures::after_warm_up(&runs))
    }

    async fn measure(&self, run: &str, callers: u64) -> Result<Figures, Failure> {
        let end = Instant::now() + Duration::from_secs(SECONDS);
        let times = RefCell::new(Vec::new());
        let caller = async |caller: u64| {
            for number in 0.. {
                let began = Instant::now();
                self.place(&format!("{run}/{caller}/{number}"), (caller * 7_919 + number) % ITEMS).await?;
                if Instant::now() >= end {
                    break;
                }
                times.borrow_mut().push(began.elapsed());
            }
            Ok::<_, Failure>(())
        };
        try_join_all((0..callers).map(caller)).await?;
        let times = times.into_inner();
        if times.is_empty() {
            return Err(format!("no order has ended within {SECONDS} s").into());
        }
        Ok(Figures { count: times.len() as u64, median: median(times) })
    }
}

fn url(host: &Path) -> String {
    format!("postgres://{USER}@/postgres?host={}", host.display())
}

/// Each `run` on a database needs a name of its own, or DBOS would answer from its history.
async fn dbos(program: &Path, host: &Path, run: &str, connections: u32, callers: u64) -> Result<Figures, Failure> {
    let url = url(host).replacen("@/", "@localhost/", 1);
    let arguments = [
        url,
        run.to_owned(),
        connections.to_string(),
        callers.to_string(),
        SECONDS.to_string(),
        (1 + RUNS).to_string(),
    ];
    let output = tokio::process::Command::new(program).args(arguments).env_clear().kill_on_drop(true).output().await?;
    let failure = || format!("{}: {}", program.display(), String::from_utf8_lossy(&output.stderr));
    let figures = |line: &str| {
        let (count, median) = line.split_once(' ')?;
        Some(Figures { count: count.parse().ok()?, median: Duration::from_micros(median.parse().ok()?) })
    };
    let runs: Option<Vec<_>> = str::from_utf8(&output.stdout)?.lines().map(figures).collect();
    Ok(Figures::after_warm_up(&runs.filter(|runs| runs.len() == 1 + RUNS).ok_or_else(failure)?))
}

/// The rows and bytes of the tables in some schemas, with their indexes, for each row of `orders`.
async fn stored(database: &Postgres, schemas: &str, orders: &str) -> Result<String, Failure> {
    database.sql("VACUUM FULL ANALYZE").await?;
    let query = format!(
        "SELECT format('%s rows and %s bytes', round(sum(reltuples)::numeric / n, 1), round(sum(pg_total_relation_size(oid)) / n))
         FROM pg_class, (SELECT count(*) AS n FROM {orders}) AS orders
         WHERE relkind = 'r' AND relnamespace::regnamespace::text IN ({schemas}) GROUP BY n"
    );
    Ok(database.sql(&query).await?)
}

pub(super) async fn run(peer: Option<&Path>) -> Result<(), Failure> {
    let database = Rig::database().await?;
    let shop = Shop::start(database.host()).await?;
    let rate = shop.measure_warm("many", CALLERS).await?.count / SECONDS;
    let time = shop.measure_warm("one", 1).await?.median;
    shop.cluster.shutdown(TIMEOUT).await;
    let size = stored(&database, "'ours'", "ours.durable_json_states WHERE group_name = 'orders'").await?;
    println!("orders: {rate} a second; one caller's median {time:.1?}; {size} for each");
    let Some(program) = peer else { return Ok(()) };
    let mut their_rate = 0;
    for connections in [4, 10, 32] {
        let figures = dbos(program, database.host(), &format!("{connections}-{CALLERS}"), connections, CALLERS).await?;
        their_rate = their_rate.max(figures.count / SECONDS);
    }
    let their_time = dbos(program, database.host(), "10-1", 10, 1).await?.median;
    let size = stored(&database, "'dbos', 'public'", "orders").await?;
    println!("DBOS: {their_rate} a second at best; one caller's median {their_time:.1?}; {size} for each");
    let (rate, time) = (rate as f64 / their_rate as f64, time.div_duration_f64(their_time));
    println!("we have {rate:.1} times its rate, and take {time:.2} of its time");
    Ok(())
}

/// Another group has as many keys between those that are listed.
pub(super) async fn pages() -> Result<(), Failure> {
    let database = Rig::database().await?;
    let shop = Shop::start(database.host()).await?;
    for count in [1_000, 1_000_000] {
        let fill = format!(
            "INSERT INTO ours.durable_states SELECT id, md5(name || n)::bytea, '' FROM ours.durable_groups, generate_series(1, {count}) n
             WHERE name <> 'payments' ON CONFLICT DO NOTHING"
        );
        database.sql(&fill).await?;
        database.sql("CHECKPOINT").await?;
        let mut times = Vec::new();
        for number in 0..500 {
            let began = Instant::now();
            let page = shop.orders.keys("", Some(&format!("{:03x}", 6 * number)), 100, TIMEOUT).await?;
            times.push(began.elapsed());
            if page.len() < 100 {
                return Err(format!("a page has only {} keys", page.len()).into());
            }
        }
        println!("a page of 100 among {count} keys: {:.2?}", median(times));
    }
    Ok(())
}
