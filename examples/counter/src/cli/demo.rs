//! Counts in every shard while members come, restart and die.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use cluster_manager::Fate;
use cluster_shards::Shards;
use counter::Add;
use counter::store::Store as _;
use futures_util::future::try_join_all;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::fleet::{Fleet, TIMEOUT};
use super::ledger::Ledger;
use super::member::{Failure, Settings};
use super::remote::Remote;

/// The time between two requests, over all callers.
const SPACING: Duration = Duration::from_micros(500);

pub(super) async fn run(servers: u32, settings: Settings) -> Result<(), Failure> {
    let names = Vec::from_iter((1..=servers).map(|n| format!("server-{n}")));
    let (first, later) = names.split_at(names.len() / 2);
    println!("starting 3 voters and {} of {servers} servers; the first leases take a failure timeout", first.len());
    let mut fleet = Fleet::new(settings, first).await?;
    let load =
        Load { counters: fleet.counters.clone(), keys: fleet.keys(), phase: RefCell::default(), is_over: false.into() };
    let database = Remote::new(&fleet.cluster)?;
    let callers = try_join_all((0..).zip(&load.keys).map(|(shard, key)| load.call(shard, key, &database)));
    let (ledgers, ()) = tokio::try_join!(callers, operate(&mut fleet, &load, &names, later))?;

    let sum = |column: fn(&Ledger) -> u64| ledgers.iter().map(column).sum::<u64>();
    let lost = sum(|ledger| ledger.lost);
    let twice = sum(|ledger| ledger.applied_twice);
    println!("acknowledged {}, lost {lost}, applied twice {twice}", sum(|ledger| ledger.acknowledged));
    if lost + twice == 0 { Ok(()) } else { Err("the counters are wrong".into()) }
}

async fn operate(fleet: &mut Fleet, load: &Load, all: &[String], later: &[String]) -> Result<(), Failure> {
    later.iter().try_for_each(|name| fleet.start(name))?;
    fleet.settle().await?;
    load.report("scale-out");

    for name in all {
        fleet.stop(name).await?;
        fleet.start(name)?;
        fleet.settle().await?;
    }
    load.report("rolling restart");

    // On a busy machine, some shards may still be moving.
    let victim = load.keys.iter().find_map(|key| load.counters.owner(key)).ok_or("no shard has an owner")?;
    let orphans = Vec::from_iter(load.keys.iter().filter(|key| load.counters.owner(key).as_ref() == Some(&victim)));
    let killed = Instant::now();
    fleet.kill(victim.as_str()).await?;
    try_join_all(orphans.iter().map(|key| fleet.until_served(key))).await?;
    let outage = killed.elapsed().as_millis();
    fleet.settle().await?;
    load.report("kill -9");
    println!("the {} shards of {victim} were served again after {outage} ms", orphans.len());
    load.is_over.set(true);
    Ok(())
}

/// One caller for each shard.
struct Load {
    counters: Shards<Add>,
    keys: Vec<String>,
    phase: RefCell<Phase>,
    is_over: Cell<bool>,
}

/// The requests that have ended since the last report.
#[derive(Default)]
struct Phase {
    requests: u64,
    failed: u64,
    first_error: Option<String>,
    slowest: Duration,
}

impl Load {
    async fn call(&self, shard: u32, key: &str, database: &Remote) -> Result<Ledger, Failure> {
        let mut ledger = Ledger::default();
        let mut turns = interval_at(Instant::now() + SPACING * shard, SPACING * self.keys.len() as u32);
        turns.set_missed_tick_behavior(MissedTickBehavior::Skip);
        while !self.is_over.get() {
            turns.tick().await;
            let began = Instant::now();
            let outcome = self.counters.ask(key, Add { key: key.to_owned(), amount: 1 }, TIMEOUT).await;
            let mut phase = self.phase.borrow_mut();
            phase.requests += 1;
            phase.slowest = phase.slowest.max(began.elapsed());
            match outcome {
                Ok(value) => ledger.note_acknowledged(value),
                Err(error) => {
                    phase.failed += 1;
                    phase.first_error.get_or_insert_with(|| crate::with_causes(&error));
                    if error.fate() == Fate::MaybeDelivered {
                        ledger.note_unknown();
                    }
                }
            }
        }
        ledger.note_value(database.read(shard).await?.get(key).copied().unwrap_or(0));
        Ok(ledger)
    }

    fn report(&self, name: &str) {
        let Phase { requests, failed, first_error, slowest } = self.phase.take();
        println!("{name}: {failed} of {requests} requests failed, and the slowest took {} ms", slowest.as_millis());
        first_error.iter().for_each(|error| println!("  the first error: {error}"));
    }
}
