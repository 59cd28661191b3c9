//! After any fault of the store, goodput returns while the load goes on, and messages have kept their order.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use campaign_support::world::{Failure, S};
use cluster_durable::store::Tables;
use cluster_manager::types::Rng;
use cluster_testkit::{SimStore, StoreFault};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep, sleep_until};

use super::isolation::drain;
use super::process::Order;
use super::{MS, OVERTAKEN, Trial};

pub(super) const NO_GOODPUT: &str = "goodput is not back";

/// The requests a second that the store works off for one node.
const CAPACITY: u32 = 40;

/// A call that was sent during a fault may take five more seconds, and then shards may have to be loaded.
const RECOVERY_TIME: Duration = Duration::from_secs(20);
const MEASURED: u32 = 8;

const SENDERS: u32 = 3;

async fn disturb(trial: &Trial, draws: &mut Rng) {
    let one_in = 1 + draws.below(3);
    let fault = match draws.below(6) {
        0 => StoreFault::Down,
        1 => StoreFault::ReadOnly,
        2 => StoreFault::Slow(60 * S),
        3 => StoreFault::Slow(500 * MS * (1 << draws.below(4))),
        4 => StoreFault::LostReplies { one_in },
        _ => StoreFault::LateWrites { one_in, by: S * (1 << draws.below(4)) },
    };
    let pool = trial.nemesis.nodes()[1].exposed::<SimStore<Tables>>().expect("it serves");
    let is_for_one_node = draws.below(3) == 0;
    let set = |fault| if is_for_one_node { pool.set_pool_fault(fault) } else { trial.store.set_fault(fault) };
    trial.nemesis.note(&format!("the store's fault is {fault:?}, for one node: {is_for_one_node}"));
    set(Some(fault));
    sleep(S * (1 << draws.below(5))).await;
    set(None);
    trial.nemesis.note("the fault ends");
}

/// Never ends. It counts the replies.
async fn offer(trial: &Trial, per_second: u32, timeout: Duration, replies: &AtomicU32) {
    let mut calls = FuturesUnordered::new();
    let start = Instant::now();
    let mut number = 0;
    loop {
        tokio::select! {
            biased;
            Some(()) = calls.next() => continue,
            () = sleep_until(start + number * S / per_second) => number += 1,
        }
        // Now and then, it is a request that leaves a numbered message.
        let (key, order) = match number % 16 {
            sender @ ..SENDERS => (format!("chain {sender}"), Order::Chain("end".into(), (number % 3) * 50 * MS)),
            _ => (format!("write {number}"), Order::Count),
        };
        calls.push(async move {
            let outcome = trial.keys.ask_with_id(&key, Some(&number.to_string()), order, timeout).await;
            replies.fetch_add(outcome.is_ok().into(), Ordering::Relaxed);
        });
    }
}

pub(super) async fn run(trial: &Trial) -> Result<(), Failure> {
    let mut draws = trial.nemesis.rng("recovery");
    let setup = trial.setup;
    let mut costs = setup.costs();
    // A request reads two rows and writes two, and its share of messages adds a third to the writes.
    match draws.below(2) {
        0 => costs.row_read = S / CAPACITY / 2,
        _ => costs.row_written = S / CAPACITY * 3 / 8,
    }
    trial.store.set_costs(costs);
    let peak = f64::from(CAPACITY) * setup.budget().div_duration_f64(setup.budget() + setup.latency);
    let offered = (peak * [0.6, 2.0 * setup.servers as f64][draws.below(2) as usize]) as u32;
    let timeout = [8 * S, 20 * S][draws.below(2) as usize];
    trial.nemesis.note(&format!("{offered} requests a second begin, with {timeout:?} and {costs:?}"));
    let replies = AtomicU32::new(0);
    let measure = async {
        sleep(3 * S).await;
        disturb(trial, &mut draws).await;
        sleep(RECOVERY_TIME).await;
        replies.store(0, Ordering::Relaxed);
        sleep(MEASURED * S).await;
        f64::from(replies.load(Ordering::Relaxed)) / f64::from(MEASURED)
    };
    let goodput = tokio::select! {
        biased;
        goodput = measure => goodput,
        () = offer(trial, offered, timeout, &replies) => unreachable!(),
    };
    if goodput < 0.8 * peak.min(offered.into()) {
        return Err(format!("{NO_GOODPUT}: {goodput} a second, with {offered} offered and a peak of {peak:.0}").into());
    }
    trial.store.set_costs(setup.costs());
    sleep(10 * S).await;
    drain(trial).await?;
    audit(trial).await
}

async fn audit(trial: &Trial) -> Result<(), Failure> {
    let mut sent = 0;
    for sender in 0..SENDERS {
        sent += trial.keys.read(&format!("chain {sender}"), None, 30 * S).await?.state.count;
    }
    let end = trial.keys.read("end", None, 30 * S).await?.state;
    match (end.overtaken, end.count) {
        (0, count) if count == sent => Ok(()),
        (0, count) => Err(format!("{sent} messages were sent, and {count} applied").into()),
        (overtaken, _) => Err(format!("{OVERTAKEN}, and so {overtaken} in all").into()),
    }
}
