//! Changes and faults that overlap: each of the three members that do not vote has a course of its own, as has the store.

use std::time::Duration;

use campaign_support::world::S;
use cluster_manager::types::Rng;
use cluster_shards::Shards;
use cluster_testkit::{Act, Nemesis, StoreFault};
use futures_util::future::try_join_all;

use super::ledger::Ledger;
use super::model::{FAULTS, NODES};
use super::process::Order;

/// The simulated world gives a shutdown 8 s.
const SHUTDOWN_TIME: Duration = Duration::from_secs(9);

pub(super) async fn run(nemesis: Nemesis) -> Result<(), String> {
    let ledger = nemesis.shared::<Ledger>();
    let members = try_join_all((3..NODES).map(|node| member(&nemesis, &ledger, node)));
    let (outcome, ()) = tokio::join!(biased; members, store(&nemesis, &ledger));
    nemesis.sleep(FAULTS.end.saturating_sub(nemesis.now())).await;
    ledger.record().broken.clear();
    outcome.map(drop)
}

/// From 4 ms to 1 s.
fn moment(draws: &mut Rng) -> Duration {
    Duration::from_millis(4 << draws.below(9))
}

async fn member(nemesis: &Nemesis, ledger: &Ledger, node: usize) -> Result<(), String> {
    let mut draws = nemesis.rng(&format!("member {node}"));
    nemesis.sleep(moment(&mut draws)).await;
    if draws.below(3) == 0 {
        nemesis.note(&format!("node {node} cannot load"));
        ledger.record().broken.insert(node);
    }
    let start = Act::Start { node, seeds: vec![0] };
    let a_while = (12 * S).mul_f64(draws.fraction());
    let (fault, lasts, cure) = match draws.below(if ledger.app.is_planned { 3 } else { 6 }) {
        0 | 1 => (Act::Leave(node), SHUTDOWN_TIME, start),
        2 => return change_weight(nemesis, node, &mut draws).await,
        3 => (Act::Crash(node), a_while, start),
        4 => (Act::Pause(node), a_while, Act::Resume(node)),
        _ => (Act::Split(vec![node], vec![0, 1, 2]), a_while, Act::Heal),
    };
    nemesis.act(fault).await?;
    nemesis.sleep(lasts).await;
    nemesis.act(cure).await
}

async fn change_weight(nemesis: &Nemesis, node: usize, draws: &mut Rng) -> Result<(), String> {
    let process = nemesis.nodes().into_iter().find(|process| process.index() == node);
    let shards = process.and_then(|process| process.exposed::<Shards<Order>>()).ok_or("it does not serve")?;
    for weight in [draws.below(4), draws.below(4), draws.below(4), 1] {
        nemesis.note(&format!("node {node} gets the weight {weight}"));
        shards.set_weight(weight as u32);
        nemesis.sleep(moment(draws)).await;
    }
    Ok(())
}

async fn store(nemesis: &Nemesis, ledger: &Ledger) {
    if ledger.app.is_planned {
        return;
    }
    let mut draws = nemesis.rng("store");
    for _ in 0..2 {
        let fault = match draws.below(5) {
            0 => Some(StoreFault::Down),
            1 => Some(StoreFault::Slow(10 * ledger.app.latency)),
            2 => Some(StoreFault::LostReplies { one_in: 7 }),
            3 => Some(StoreFault::LateWrites { one_in: 7, by: 4 * moment(&mut draws) }),
            _ => None,
        };
        nemesis.note(&format!("the store's fault is {fault:?}"));
        ledger.store.set_fault(fault);
        nemesis.sleep((7 * S).mul_f64(draws.fraction())).await;
    }
    ledger.store.set_fault(None);
}
