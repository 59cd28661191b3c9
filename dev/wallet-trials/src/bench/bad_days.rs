//! A database that takes less than it is offered. A trigger makes it sleep, so this machine's processors are not the limit.

use std::cell::Cell;
use std::time::Duration;

use cluster_durable::DurableError;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use outside_tools::usage::resident_mib;
use tokio::time::{Instant, sleep, sleep_until};
use wallet::Command;

use super::{DEPOSIT, Rig, deposit, median};
use crate::Failure;
use crate::distance::Distance;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Replies come a commit at a time, so a shorter span would measure chance.
const MEASURED: Duration = Duration::from_secs(20);

/// Longer than a call to the store may take.
const STALL: Duration = Duration::from_secs(6);

/// Each of the three owners then writes about 120 ids a second.
const SLOW_IDS: &str =
    "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.008); RETURN NEW; END';
    CREATE TRIGGER slow BEFORE INSERT ON durable_receipts FOR EACH ROW WHEN (NEW.body <> '') EXECUTE FUNCTION slow()";
const CAPACITY: f64 = 360.0;

const SLOW_MESSAGES: &str =
    "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.002); RETURN OLD; END';
    CREATE TRIGGER slow BEFORE DELETE ON durable_messages FOR EACH ROW EXECUTE FUNCTION slow()";

/// Callers that keep their rate, each with an id and a key of its own.
#[derive(Default)]
struct Callers {
    per_second: Cell<f64>,
    replies: Cell<u32>,
    unknown: Cell<u32>,
}

impl Callers {
    async fn call(&self, rig: &Rig) -> Result<(), Failure> {
        let mut calls = FuturesUnordered::new();
        let mut next = Instant::now();
        for number in 0_u64.. {
            while tokio::select! {
                biased;
                Some(()) = calls.next() => true,
                () = sleep_until(next) => false,
            } {}
            next += Duration::from_secs_f64(1.0 / self.per_second.get());
            calls.push(async move {
                match rig.accounts.ask_with_id(&number.to_string(), Some("id"), DEPOSIT, TIMEOUT).await {
                    Ok(_) => self.replies.update(|count| count + 1),
                    Err(DurableError::Unknown(_)) => self.unknown.update(|count| count + 1),
                    Err(_) => {}
                }
            });
        }
        Ok(())
    }

    /// The replies a second, after some time at this rate.
    async fn goodput(&self, per_second: f64, after: Duration) -> f64 {
        self.per_second.set(per_second);
        sleep(after).await;
        self.replies.set(0);
        sleep(MEASURED).await;
        f64::from(self.replies.get()) / MEASURED.as_secs_f64()
    }
}

pub(super) async fn overload() -> Result<(), Failure> {
    for round_trip in [2, 40, 200].map(Duration::from_millis) {
        let database = Rig::database().await?;
        let distance = Distance::new(&database, round_trip)?;
        let rig = Rig::on(distance.url(), database, &[]).await?;
        rig.database.sql(SLOW_IDS).await?;
        let callers = Callers { per_second: CAPACITY.into(), ..Callers::default() };
        let measure = async {
            let mut peak = 0.0;
            for share in [0.8, 1.2] {
                peak = callers.goodput(share * CAPACITY, Duration::from_secs(4)).await.max(peak);
            }
            // By then, callers repeat their requests as often as they ever will.
            let overloaded = callers.goodput(2.0 * CAPACITY, Duration::from_secs(12)).await / peak;
            let unknown = callers.unknown.get();
            distance.stall(STALL);
            let recovered = callers.goodput(2.0 * CAPACITY, STALL + Duration::from_secs(10)).await / peak;
            println!(
                "{round_trip:?} away: a peak of {peak:.0} a second; at twice the capacity, {overloaded:.2} of it, and {unknown} unknown; \
                 {recovered:.2} from 10 s after a stall"
            );
        };
        tokio::select! {
            biased;
            () = measure => {}
            ended = callers.call(&rig) => ended?,
        }
    }
    Ok(())
}

/// Gives all timers one time, which it returns, and slows their deletion.
pub(super) async fn make_backlog(rig: &Rig) -> Result<Instant, Failure> {
    let due = Instant::now() + Duration::from_secs(15);
    let all_at_once = "UPDATE durable_messages SET due = extract(epoch FROM now() + interval '15 s') * 1000";
    rig.database.sql(&format!("{all_at_once}; {SLOW_MESSAGES}")).await?;
    Ok(due)
}

pub(super) async fn backlog() -> Result<(), Failure> {
    for timers in [30_000, 300_000] {
        let rig = Rig::new(&["--cache-bytes=4000000"]).await?;
        rig.fill(0..timers, Command::Hold { amount: 0, seconds: 86_400 }).await?;
        let memory = || resident_mib(rig.fleet.processes.pid("a").ok_or("a has ended")?).map_err(Failure::from);
        let before = memory()?;
        sleep_until(make_backlog(&rig).await?).await;
        let (mut most, mut times) = (before, Vec::new());
        let end = Instant::now() + Duration::from_secs(15);
        while Instant::now() < end {
            let began = Instant::now();
            deposit(&rig.accounts, format!("light {}", times.len())).await?;
            times.push(began.elapsed());
            most = most.max(memory()?);
        }
        let left = rig.database.sql("SELECT count(*) FROM durable_messages").await?;
        let slowest = times.iter().copied().max().unwrap_or_default();
        println!(
            "{timers} timers are due, and {left} still at the end: a node grows from {before:.1} to {most:.1} MiB; \
             requests take {:.0?}, and at most {slowest:.0?}",
            median(times)
        );
    }
    Ok(())
}
