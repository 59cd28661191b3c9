//! Busy keys behind long transactions, while commits land late. Their messages keep their order, and their reads stay short.
//! `SIMULATION_SEED=1000..1500` tries other seeds.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use campaign_support::world::{Failure, S};
use cluster_durable::store::Tables;
use cluster_durable::{Durable, Settings};
use cluster_manager::Roster;
use cluster_sites::internal::Bug;
use cluster_testkit::internal::name_of;
use cluster_testkit::{Nemesis, SimNode, SimStore, Simulation, StoreFault};
use futures_util::future::join_all;
use tokio::time::sleep;

use crate::backlogs::process::{Keys, Order};

const MS: Duration = Duration::from_millis(1);

/// Beside the first node, which only votes and calls.
const SERVERS: usize = 2;
const SENDERS: u32 = 6;
const RECEIVERS: u32 = 2;

const OVERTAKEN: &str = "a message was overtaken";
const READS_GROW: &str = "reads grow behind a long transaction";

struct HasEnded(AtomicBool);

async fn member(node: SimNode) -> Result<(), Failure> {
    let roster = (node.index() == 0).then(|| Roster::new([name_of(0)])).transpose()?;
    let cluster = node.start(node.builder().state("state.json").configure(|config| config.roster = roster)).await?;
    let keys = Durable::<Keys>::new(&cluster, "keys", 8)?;
    if node.index() > 0 {
        let pool = node.shared::<SimStore<Tables>>().pool(4);
        node.expose(pool.clone());
        keys.serve(Keys(Arc::default()), Arc::new(pool), Settings::default()).await?;
    }
    node.expose(keys);
    std::future::pending().await
}

/// Never ends. Each request leaves a numbered message, and its sender's state tells the audit whether it was applied.
async fn send(keys: &Durable<Keys>, sender: u32) {
    loop {
        let order = Order::Chain(format!("to {}", sender % RECEIVERS), Duration::ZERO);
        let _ = keys.ask(&format!("from {sender}"), order, 20 * S).await;
        sleep(200 * MS).await;
    }
}

async fn set_long_transaction(nemesis: &Nemesis, is_open: bool) -> Result<(), Failure> {
    nemesis.note(&format!("a long transaction is open: {is_open}"));
    Ok(nemesis.shared::<SimStore<Tables>>().query(move |tables| tables.set_long_transaction(is_open)).await?)
}

/// Holds up one server's calls, so that its commits land long after their date, and mostly after it has given them up.
async fn delay_commits(nemesis: &Nemesis) -> Result<(), Failure> {
    let mut draws = nemesis.rng("late commits");
    for _ in 0..4 {
        set_long_transaction(nemesis, draws.below(3) > 0).await?;
        let server = 1 + draws.below(SERVERS as u64) as usize;
        let pool = nemesis.nodes()[server].exposed::<SimStore<Tables>>().ok_or("a server has not started")?;
        let by = (14 * S).mul_f64(draws.fraction());
        let fault = match draws.below(4) {
            0 => StoreFault::ReadOnly,
            1 => StoreFault::Slow(by),
            _ => StoreFault::LateWrites { one_in: 1, by },
        };
        nemesis.note(&format!("the fault of node {server} is {fault:?}"));
        pool.set_pool_fault(Some(fault));
        nemesis.sleep(by.mul_f64(0.9 + draws.fraction() / 5.0)).await;
        pool.set_pool_fault(None);
        nemesis.sleep((8 * S).mul_f64(draws.fraction())).await;
    }
    Ok(())
}

/// Without floors, the later reads would pass three times as many deleted messages as the earlier ones.
async fn check_reads(nemesis: &Nemesis) -> Result<(), Failure> {
    let rows_in_six_seconds = async || {
        let rows_read = || nemesis.shared::<SimStore<Tables>>().usage().rows_read;
        let before = rows_read();
        nemesis.sleep(6 * S).await;
        rows_read() - before
    };
    set_long_transaction(nemesis, true).await?;
    nemesis.sleep(8 * S).await;
    let earlier = rows_in_six_seconds().await;
    nemesis.sleep(16 * S).await;
    let later = rows_in_six_seconds().await;
    if later >= 2 * earlier { Err(format!("{READS_GROW}: from {earlier} to {later} rows").into()) } else { Ok(()) }
}

async fn audit(nemesis: &Nemesis, keys: &Durable<Keys>) -> Result<(), Failure> {
    nemesis.sleep(30 * S).await;
    let state = async |key: String| keys.read(&key, None, 20 * S).await.map(|found| found.state);
    for receiver in 0..RECEIVERS {
        let mut sent = 0;
        for sender in (0..SENDERS).filter(|sender| sender % RECEIVERS == receiver) {
            sent += state(format!("from {sender}")).await?.count;
        }
        let got = state(format!("to {receiver}")).await?;
        if got.overtaken > 0 {
            return Err(format!("{OVERTAKEN} at receiver {receiver}").into());
        }
        if got.count != sent {
            return Err(format!("receiver {receiver} got {} of {sent} messages", got.count).into());
        }
    }
    Ok(())
}

async fn run(nemesis: Nemesis) -> Result<(), Failure> {
    let keys = nemesis.nodes()[0].exposed::<Durable<Keys>>().ok_or("the first node has not started")?;
    let faults = async {
        check_reads(&nemesis).await?;
        delay_commits(&nemesis).await
    };
    tokio::select! {
        biased;
        outcome = faults => outcome?,
        _ = join_all((0..SENDERS).map(|sender| send(&keys, sender))) => {}
    }
    audit(&nemesis, &keys).await?;
    nemesis.shared::<HasEnded>().0.store(true, Ordering::Relaxed);
    Ok(())
}

fn simulation() -> Simulation {
    Simulation::new(1 + SERVERS)
        .at_least(1 + SERVERS)
        .sharing(|| SimStore::new(Tables::default(), 5 * MS, 256))
        .sharing(|| HasEnded(false.into()))
        .system(member)
        .nemesis(20 * S..200 * S, run)
        .finally("the trial has ended", |node| node.shared::<HasEnded>().0.load(Ordering::Relaxed))
}

#[test]
fn late_commits_keep_their_order_and_long_transactions_slow_no_read() {
    simulation().seeds(0..8).try_run().unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
#[expect(clippy::print_stderr, reason = "it tells where the search should begin")]
fn a_floor_that_is_planted_too_high_or_too_low_is_found() {
    // With the seed that is likeliest to show each.
    for (bug, words, first) in [
        (Bug::RaisesFloorTooHigh, OVERTAKEN, 0),
        (Bug::KeepsFloorAfterLateCommit, OVERTAKEN, 6),
        (Bug::ForgetsFloors, READS_GROW, 0),
    ] {
        let _planted = bug.plant();
        let mut failures = (first..40).chain(0..first).filter_map(|seed| simulation().seeds([seed]).try_run().err());
        let found = failures.find(|failure| failure.to_string().contains(words));
        eprintln!("{bug:?} is found by seed {}", found.unwrap_or_else(|| panic!("{bug:?} was not found")).seed);
    }
}
