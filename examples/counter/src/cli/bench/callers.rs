//! Sends the requests, and keeps what became of each. A request's time counts from when it was due, so a stall of this
//! process cannot hide a wait.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use cluster_manager::Fate;
use cluster_shards::{ShardError, Shards};
use counter::Add;
use futures_util::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::cli::fleet::TIMEOUT;
use crate::cli::member::Failure;

pub(super) const SECOND: Duration = Duration::from_secs(1);

pub(super) struct Callers {
    /// A key of each shard that is asked, from shard 0 on.
    pub(super) keys: Vec<String>,
    counters: Shards<Add>,
    calls: Vec<Call>,
}

struct Call {
    shard: usize,
    due: Instant,
    took: Duration,
    timeout: Duration,
    outcome: Result<u64, ShardError>,
}

/// How the requests of an open loop fared.
pub(super) struct Summary {
    pub(super) failed: usize,
    pub(super) slowest: Duration,
}

impl Callers {
    pub(super) const fn new(counters: Shards<Add>, keys: Vec<String>) -> Self {
        Self { keys, counters, calls: Vec::new() }
    }

    /// A closed loop, which keeps every shard busy without a growing queue. Returns its goodput.
    pub(super) async fn saturate(&mut self) -> f64 {
        let warm = Instant::now() + SECOND;
        let end = warm + 3 * SECOND;
        let caller = async |n: usize| {
            let mut calls = Vec::new();
            while Instant::now() < end {
                let call = self.call(n % self.keys.len(), Instant::now(), TIMEOUT).await;
                if call.outcome.is_err() {
                    // Spinning on refusals would take the processors from the servers.
                    sleep(SECOND / 10).await;
                }
                calls.push(call);
            }
            calls
        };
        // With only one caller, a single shard would be idle between an answer and the next request.
        let calls = join_all((0..self.keys.len().max(2)).map(&caller)).await;
        self.calls.extend(calls.into_iter().flatten());
        self.goodput(warm..end)
    }

    /// An open loop: until `act` ends, sends `rate` requests a second to random shards, whatever becomes of them.
    pub(super) async fn during<T>(
        &mut self,
        rate: f64,
        timeout: Duration,
        act: impl Future<Output = Result<T, Failure>>,
    ) -> Result<(T, Summary), Failure> {
        let mut act = pin!(act);
        let mut tasks = JoinSet::new();
        let mut calls = Vec::new();
        let mut due = Instant::now();
        let outcome = loop {
            tokio::select! {
                outcome = &mut act => break outcome,
                Some(call) = tasks.join_next() => calls.push(call?),
                () = sleep_until(due) => {
                    while due <= Instant::now() {
                        let draw = BuildHasherDefault::<DefaultHasher>::new().hash_one(calls.len() + tasks.len());
                        tasks.spawn(self.call(draw as usize % self.keys.len(), due, timeout));
                        due += SECOND.div_f64(rate);
                    }
                }
            }
        };
        calls.extend(tasks.join_all().await);
        println!("  load: {} requests, {rate:.0} a second, with a timeout of {timeout:?}", calls.len());
        let summary = report(&calls);
        self.calls.extend(calls);
        Ok((outcome?, summary))
    }

    /// The answers a second that arrived within `window` and in time.
    pub(super) fn goodput(&self, window: Range<Instant>) -> f64 {
        let good = self.calls.iter().filter(|call| call.outcome.is_ok() && call.took <= call.timeout);
        let count = good.filter(|call| window.contains(&(call.due + call.took))).count();
        count as f64 / (window.end - window.start).as_secs_f64()
    }

    pub(super) fn outcomes(&self, shard: usize) -> impl Iterator<Item = Result<u64, Fate>> {
        let calls = self.calls.iter().filter(move |call| call.shard == shard);
        calls.map(|call| call.outcome.as_ref().copied().map_err(ShardError::fate))
    }

    fn call(&self, shard: usize, due: Instant, timeout: Duration) -> impl Future<Output = Call> + use<> {
        let counters = self.counters.clone();
        let key = self.keys[shard].clone();
        async move {
            let outcome = counters.ask(key.clone(), Add { key, amount: 1 }, timeout).await;
            Call { shard, due, took: due.elapsed(), timeout, outcome }
        }
    }
}

fn report(calls: &[Call]) -> Summary {
    let errors = Vec::from_iter(calls.iter().filter_map(|call| call.outcome.as_ref().err()));
    let failed = errors.len();
    let not_sent = errors.iter().filter(|error| error.fate() == Fate::NotSent).count();
    let slowest = calls.iter().map(|call| call.took).max().unwrap_or_default();
    println!("  {failed} failed, {not_sent} of them as not sent; the slowest took {} ms", slowest.as_millis());
    if let Some(error) = errors.first() {
        println!("  the first error: {}", crate::with_causes(error));
    }
    Summary { failed, slowest }
}
