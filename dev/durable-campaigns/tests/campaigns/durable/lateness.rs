//! Late answers and slow connections of single nodes, and the invariant that no replica keeps a shard that it cannot
//! serve.
//!
//! The invariant knows nothing of the faults, so it holds beside any. It compares whom the store names as a shard's
//! holder with the commits that this process has heard succeed. Even an idle owner commits every ten seconds. Time counts
//! only while another replica could do better: one that holds shards in the same store, which answers it promptly.

mod connection;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use campaign_support::world::{Failure, S};
use cluster_durable::internal::holders;
use cluster_durable::store::Tables;
use cluster_manager::types::Rng;
use cluster_testkit::{Nemesis, SimStore};
use tokio::time::Instant;

pub(super) use connection::Connection;
use connection::Delays;

pub(super) const KEPT: &str = "a replica keeps a shard that it cannot serve";

/// Ten seconds between two commits, and three failure timeouts for the shard to move.
const UNSERVED_MAX: Duration = Duration::from_millis(10_000 + 3 * 6_300);

/// Long enough for a late commit to arrive, and for the invariant to fail after that.
const LASTING: Duration = Duration::from_secs(36);

/// The store's other faults end at the same time.
const LAST_DELAY: Duration = Duration::from_secs(55);

fn connections(nemesis: &Nemesis) -> Vec<(usize, Arc<Connection>)> {
    nemesis.nodes().into_iter().filter_map(|node| Some((node.index(), node.exposed()?))).collect()
}

/// Delays the answers or the connections of a drawn node, or both, by up to 7 s. Calls time out after 3.15 s or 5 s.
async fn delay_one(nemesis: &Nemesis, draws: &mut Rng, span: Duration) {
    let mut all = connections(nemesis);
    draws.shuffle(&mut all);
    let Some((node, connection)) = all.pop() else { return nemesis.sleep(span).await };
    let [answer, connect] = [(); 2].map(|()| Duration::from_millis(draws.below(7_000)));
    let delays = match draws.below(4) {
        0 => Delays { connect, ..Delays::default() },
        1 => Delays { answer, connect },
        _ => Delays { answer, ..Delays::default() },
    };
    nemesis.note(&format!("node {node} gets {delays:?} for {span:?}"));
    connection.set_delays(delays);
    nemesis.sleep(span).await;
    connection.set_delays(Delays::default());
}

/// Delays one node after another, beside the other faults.
pub(super) async fn disturb(nemesis: &Nemesis) {
    let mut draws = nemesis.rng("delays");
    while nemesis.now() < LAST_DELAY {
        let span = (S * (2 << draws.below(5))).min(LAST_DELAY - nemesis.now());
        match draws.below(3) {
            0 => nemesis.sleep(span).await,
            _ => delay_one(nemesis, &mut draws, span).await,
        }
    }
}

/// The other faults seldom leave a replica in peace for as long as the invariant allows. So one delay follows alone, if
/// the run has time left for it and for the recovery from it.
pub(super) async fn disturb_for_long(nemesis: &Nemesis, end: Duration) {
    if nemesis.now() + LASTING + 10 * S <= end {
        delay_one(nemesis, &mut nemesis.rng("lasting delay"), LASTING).await;
    }
}

/// Checks the invariant once a second while `run` lasts. With voters, the store names no holders.
pub(super) async fn watching(nemesis: &Nemesis, run: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let watch = async {
        let mut holdings = Holdings::default();
        loop {
            nemesis.sleep(S).await;
            holdings.update(nemesis.shared::<SimStore<Tables>>().inspect(holders));
            holdings.check(&connections(nemesis))?;
        }
    };
    tokio::select! {
        biased;
        outcome = run => outcome,
        violation = watch => violation,
    }
}

/// Since when each shard has been held, by the id of its holder's row, and by its group's id and its index.
#[derive(Default)]
struct Holdings(BTreeMap<(u64, (u32, u32)), Instant>);

impl Holdings {
    fn update(&mut self, holders: BTreeMap<(u32, u32), u64>) {
        let keys = holders.into_iter().map(|(shard, row)| (row, shard));
        self.0 = keys.map(|key| (key, self.0.get(&key).copied().unwrap_or_else(Instant::now))).collect();
    }

    fn check(&self, connections: &[(usize, Arc<Connection>)]) -> Result<(), Failure> {
        let is_long_ago = |time: Instant| time.elapsed() > UNSERVED_MAX;
        let process_of = |row| connections.iter().find(|(_, connection)| connection.state().row == row);
        let is_prompt = |row| process_of(row).and_then(|(_, it)| it.state().prompt_since()).is_some_and(is_long_ago);
        let long_held = || self.0.iter().filter(|(_, since)| is_long_ago(**since)).map(|(key, _)| *key);
        for (row, shard) in long_held() {
            // The commits of a process that has ended are no longer known, and `platform` checks that its row goes.
            let Some((node, connection)) = process_of(row) else { continue };
            let is_unserved = connection.state().committed.get(&shard).copied().is_none_or(is_long_ago);
            if is_unserved && long_held().any(|(other, _)| other != row && is_prompt(other)) {
                return Err(
                    format!("{KEPT}: node {node} has committed nothing to {shard:?} in {UNSERVED_MAX:?}").into()
                );
            }
        }
        Ok(())
    }
}
