//! The figures of `docs/dev/benchmarks.md`. This process calls, three others serve, and PostgreSQL syncs its
//! commits.

mod bad_days;
mod builds;
mod dead_rows;
mod idle;
mod operator;
mod orders;
mod timers;

use std::cell::RefCell;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use cluster_durable::Durable;
use cluster_manager::types::Seed;
use outside_tools::free_port;
use outside_tools::postgres::Postgres;
use outside_tools::processes::Signal;
use outside_tools::usage::resident_mib;
use tokio::process::Child;
use tokio::time::{Instant, sleep};
use wallet::{Command, GROUP, SHARDS, Wallet};

use crate::Failure;
use crate::fleet::{Fleet, SEED};
use crate::http::Http;
use crate::load::{Figures, drive, measure, seconds};
use crate::restate::Restate;

const KEYS: u64 = 100_000;
const DEPOSIT: Command = Command::Deposit { amount: 1 };
const TIMEOUT: Duration = Duration::from_secs(5);

/// By then, ids expire as fast as they are made.
const WARM_UP: Duration = Duration::from_secs(15);
const SHORT_WARM_UP: Duration = Duration::from_secs(2);

/// Counts the transactions of [`hold_back_vacuum`].
const HOLDERS: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND backend_xmin IS NOT NULL";

#[derive(Args)]
pub(crate) struct Options {
    /// What to measure
    #[arg(default_values = ["start", "arbiters", "writes", "kill", "http", "size", "messages", "overload", "backlog", "orders", "pages", "timers", "idle"])]
    parts: Vec<Part>,
    /// The programs `restate-server` and that of bench/restate, to compare with. This needs a network namespace
    #[arg(long, num_args = 2, value_names = ["SERVER", "SERVICE"])]
    restate: Vec<PathBuf>,
    /// The program of bench/dbos, to compare orders with
    #[arg(long, value_name = "PROGRAM")]
    dbos: Option<PathBuf>,
    /// The program `wallet` of another build, to compare idle traffic, orders or writes with
    #[arg(long, value_name = "PROGRAM")]
    other: Option<PathBuf>,
    /// How long the part long-transaction keeps its transaction open
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    open_for: u32,
}

impl Options {
    fn other_build(&self) -> Result<&Path, &'static str> {
        self.other.as_deref().ok_or("this part compares two builds: name the other one's `wallet` with --other")
    }
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    /// From the start of a first process to its first reply
    Start,
    /// Writes with the store as the arbiter, beside those with voters
    Arbiters,
    /// Many keys and one key, beside pgbench
    Writes,
    /// The kill of an owner under load
    Kill,
    /// Writes over HTTP with idempotency keys, beside Restate
    Http,
    /// Memory and moves, with up to a million keys and timers
    Size,
    /// The time of a message on an idle cluster, beside that of a request
    Messages,
    /// Messages to a key whose deleted ones a long transaction keeps
    DeadRows,
    /// Twice the load that a slow database takes, at three distances, and a stall
    Overload,
    /// Memory and requests while timers are due faster than the database takes them
    Backlog,
    /// An order through three groups, beside DBOS
    Orders,
    /// One caller's order with the database on loopback and 0.5 ms away, beside DBOS
    DistantOrders,
    /// Orders while a long transaction holds back the vacuum
    LongTransaction,
    /// Orders a second, in turns with the build in --other
    OrdersInTurns,
    /// The CPU time of a write to many keys, in turns with the build in --other
    WritesInTurns,
    /// A page of keys among a thousand and among a million
    Pages,
    /// Twenty successive timers of 50 ms for one key
    Timers,
    /// The traffic between three idle replicas and their database
    Idle,
    /// Listings and an export, with up to a million keys and timers. Build `cluster-durable` beside this program first
    Operator,
}

struct Rig {
    accounts: Durable<Wallet>,
    fleet: Fleet,
    database: Postgres,
}

pub(crate) async fn run(options: Options) -> Result<(), Failure> {
    if !options.restate.is_empty() {
        // Even without telemetry, the server asks GitHub for a release at its start.
        crate::check_isolation("Restate would reach the network")?;
    }
    for part in &options.parts {
        match part {
            Part::Start => start().await?,
            Part::Arbiters => arbiters().await?,
            Part::Writes => writes().await?,
            Part::Kill => println!("kill -9: no error; {}", Rig::new(&[]).await?.replace_owner(Signal::KILL).await?),
            Part::Http => over_http(&options.restate).await?,
            Part::Size => size().await?,
            Part::Messages => messages().await?,
            Part::DeadRows => dead_rows::run().await?,
            Part::Overload => bad_days::overload().await?,
            Part::Backlog => bad_days::backlog().await?,
            Part::Orders => orders::run(options.dbos.as_deref()).await?,
            Part::DistantOrders => orders::distant::run(options.dbos.as_deref()).await?,
            Part::LongTransaction => {
                orders::long_transaction::run(Duration::from_secs(options.open_for.into())).await?
            }
            Part::OrdersInTurns => builds::orders(options.other_build()?).await?,
            Part::WritesInTurns => builds::writes(options.other_build()?).await?,
            Part::Pages => orders::pages().await?,
            Part::Timers => timers::run().await?,
            Part::Idle => idle::run(options.other.as_deref()).await?,
            Part::Operator => operator::run().await?,
        }
    }
    Ok(())
}

fn key(number: u64, keys: u64) -> String {
    Seed::new(1).below(number, keys).to_string()
}

async fn deposit(accounts: &Durable<Wallet>, key: String) -> Result<(), Failure> {
    accounts.ask(&key, DEPOSIT, TIMEOUT).await?;
    Ok(())
}

async fn start() -> Result<(), Failure> {
    for (arbiter, voters) in [("the store", &[][..]), ("its own voter", &["a"])] {
        let database = Rig::database().await?;
        let mut fleet = Fleet::new(Some(database.url()), voters).await?;
        for when in ["in a new store", "after a stop"] {
            let began = Instant::now();
            let url = fleet.launch("a", &[]).await?;
            Http::new().post(&format!("{url}/accounts/first"), when, &DEPOSIT).await?;
            println!("first reply with {arbiter}, {when}: {:.0?}", began.elapsed());
            fleet.terminate(&["a".into()]).await?;
        }
    }
    Ok(())
}

/// In turns, because the machine's speed drifts.
async fn arbiters() -> Result<(), Failure> {
    let mut rates = [0.0; 2];
    for with_voters in [false, true, true, false] {
        let database = Rig::database().await?;
        let rig = Rig::under(if with_voters { &[SEED] } else { &[] }, database.url(), database, &[]).await?;
        let ours = measure(WARM_UP, seconds(10), async |n| deposit(&rig.accounts, key(n, KEYS)).await).await?;
        println!("{}: {ours}", if with_voters { "voters" } else { "the store" });
        rates[usize::from(with_voters)] += ours.per_second;
    }
    println!("the store as the arbiter gives {:.2} times the writes", rates[0] / rates[1]);
    Ok(())
}

async fn writes() -> Result<(), Failure> {
    let rig = Rig::new(&[]).await?;
    let table = format!(
        "CREATE TABLE plain (key int PRIMARY KEY, balance bigint) WITH (fillfactor = 80);
         INSERT INTO plain SELECT generate_series(1, {KEYS}), 0; ANALYZE plain"
    );
    rig.database.sql(&table).await?;
    let rivals = [(KEYS, rig.pgbench(KEYS).await?), (1, rig.pgbench(1).await?)];
    rig.fill(0..KEYS, DEPOSIT).await?;
    for (keys, theirs) in rivals {
        let ours = measure(WARM_UP, seconds(10), async |n| deposit(&rig.accounts, key(n, keys)).await).await?;
        println!("{keys} keys: {ours}; {:.2} times pgbench's best of {theirs:.0}", ours.per_second / theirs);
    }
    // That would apply a repeat again, and only shows what the rows cost.
    rig.database.sql("CREATE RULE forget AS ON INSERT TO durable_receipts DO INSTEAD NOTHING").await?;
    let ours = measure(WARM_UP, seconds(10), async |n| deposit(&rig.accounts, key(n, KEYS)).await).await?;
    println!("{KEYS} keys without the rows of their ids: {ours}; {:.2} times pgbench", ours.per_second / rivals[0].1);
    Ok(())
}

/// A message counts from its sender's reply until a reader of its receiver has the new state.
async fn messages() -> Result<(), Failure> {
    let rig = Rig::new(&[]).await?;
    rig.fill(0..1_000, DEPOSIT).await?;
    let (mut requests, mut messages) = (Vec::new(), Vec::new());
    for from in 0..500 {
        let (from, to) = (from.to_string(), (500 + from).to_string());
        let revision = rig.accounts.read(&to, None, TIMEOUT).await?.revision;
        let transfer = async {
            // By then the reader waits, and all is idle.
            sleep(Duration::from_millis(20)).await;
            let began = Instant::now();
            rig.accounts.ask(&from, Command::Transfer { to: to.clone(), amount: 1 }, TIMEOUT).await?;
            requests.push(began.elapsed());
            Ok(Instant::now())
        };
        let (replied, _) = tokio::try_join!(transfer, rig.accounts.read(&to, Some(revision), TIMEOUT))?;
        messages.push(replied.elapsed());
    }
    requests.sort();
    println!("99 of 100 requests take at most {:.1?}", requests[requests.len() * 99 / 100]);
    let (request, message) = (median(requests), median(messages));
    println!("a message takes {message:.1?}: {:.1} times a request's {request:.1?}", message.div_duration_f64(request));
    Ok(())
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort();
    times[times.len() / 2]
}

/// Begins a transaction whose snapshot keeps all later rows from being vacuumed, as long as the server runs.
async fn hold_back_vacuum(database: &Postgres) -> Result<Child, Failure> {
    let hold = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_sleep('infinity')";
    let holder = database.program("psql").args(["-Xqo/dev/null", "-c", hold]).kill_on_drop(true).spawn()?;
    database.until(HOLDERS, "1").await?;
    Ok(holder)
}

async fn over_http(restate: &[PathBuf]) -> Result<(), Failure> {
    let ours = {
        let rig = Rig::new(&[]).await?;
        let backends = Vec::from_iter(rig.fleet.backends.borrow().values().cloned());
        let http = Http::new();
        let post = async |n| {
            let url = format!("{}/accounts/{}", backends[n as usize % backends.len()], key(n, KEYS));
            http.post(&url, &n.to_string(), &DEPOSIT).await.map(drop)
        };
        measure(SHORT_WARM_UP, seconds(10), post).await?
    };
    println!("HTTP: {ours}");
    if let [server, service] = restate {
        let restate = Restate::start(server, service).await?;
        let theirs =
            measure(WARM_UP, seconds(10), async |n| restate.deposit(&key(n, KEYS), &n.to_string()).await).await?;
        println!("Restate: {theirs}; we take {:.2} of its CPU", ours.cpu.div_duration_f64(theirs.cpu));
    }
    Ok(())
}

async fn size() -> Result<(), Failure> {
    // The smaller size fills this cache too.
    let mut rig = Rig::new(&["--cache-bytes=4000000"]).await?;
    for keys in [0..KEYS, KEYS..10 * KEYS] {
        let count = keys.end;
        rig.fill(keys, Command::Hold { amount: 0, seconds: 86_400 }).await?;
        let pending = rig.database.sql("SELECT count(*) FROM durable_messages").await?;
        let memory = resident_mib(rig.fleet.processes.pid("a").ok_or("a has ended")?)?;
        let slowest = rig.replace_owner(Signal::TERM).await?.slowest;
        println!("{count} keys, {pending} timers: a node has {memory:.1} MiB; slowest request in a move {slowest:.0?}");
    }
    Ok(())
}

impl Rig {
    async fn new(arguments: &[&str]) -> Result<Self, Failure> {
        let database = Self::database().await?;
        Self::on(database.url(), database, arguments).await
    }

    async fn database() -> Result<Postgres, Failure> {
        let mut database = Postgres::new().await?;
        database.options.push("--fsync=on".into());
        database.restart().await?;
        Ok(database)
    }

    async fn on(url: String, database: Postgres, arguments: &[&str]) -> Result<Self, Failure> {
        Self::under(&[], url, database, arguments).await
    }

    async fn under(
        voters: &'static [&'static str],
        url: String,
        database: Postgres,
        arguments: &[&str],
    ) -> Result<Self, Failure> {
        let mut fleet = Fleet::new(Some(url), voters).await?;
        fleet.arguments.extend(arguments.iter().map(ToString::to_string));
        let seed = SocketAddr::from(([127, 0, 0, 1], free_port()?));
        let first = fleet.launch("a", &[("CLUSTER_BIND", &seed.to_string())]).await?;
        fleet.backends.borrow_mut().insert("a".into(), first);
        fleet.cluster.join([seed]).await?;
        for name in ["b", "c"] {
            fleet.start(name).await?;
        }
        fleet.settle().await?;
        Ok(Self { accounts: Durable::new(&fleet.cluster, GROUP, SHARDS)?, fleet, database })
    }

    async fn fill(&self, keys: Range<u64>, command: Command) -> Result<(), Failure> {
        let keys = RefCell::new(keys);
        let ask = async |key: u64| Ok(self.accounts.ask(&key.to_string(), command.clone(), TIMEOUT).await.map(drop)?);
        drive(|| keys.borrow_mut().next(), ask).await
    }

    async fn replace_owner(&mut self, signal: Signal) -> Result<Figures, Failure> {
        let event = async {
            self.fleet.stop("c", signal).await?;
            self.fleet.settle().await.map(drop)
        };
        let figures = measure(SHORT_WARM_UP, event, async |n| deposit(&self.accounts, key(n, KEYS)).await).await?;
        self.fleet.start("c").await?;
        self.fleet.settle().await?;
        Ok(figures)
    }

    /// The most single updates a second, over several numbers of clients.
    async fn pgbench(&self, keys: u64) -> Result<f64, Failure> {
        let script = format!("\\set key random(1, {keys})\nUPDATE plain SET balance = balance + 1 WHERE key = :key;\n");
        std::fs::write(self.database.host().join("update.sql"), script)?;
        let mut best = 0.0;
        for clients in ["1", "4", "16", "64"] {
            let mut pgbench = self.database.program("pgbench");
            pgbench.args(["-n", "-Mprepared", "-fupdate.sql", "-T3", "-j2", "-c", clients]);
            let output = pgbench.kill_on_drop(true).output().await?;
            let text = String::from_utf8_lossy(&output.stdout);
            let rate = text.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse().ok());
            best = f64::max(best, rate.ok_or_else(|| format!("pgbench: {}", String::from_utf8_lossy(&output.stderr)))?);
        }
        Ok(best)
    }
}
