//! The whole system in a deterministic simulation, once for each seed.

use std::time::Duration;

use super::{Cache, Replica};
use cluster_testkit::{SimNode, Simulation};

const S: Duration = Duration::from_secs(1);

/// Runs on each machine, and again with an empty replica after each crash.
async fn system(node: SimNode) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let replica = Replica::default();
    node.expose(replica.clone());
    let cluster = node.start(node.builder().router(replica.router())).await?;
    if node.index() == 0 && node.boot() == 1 {
        Cache::new(cluster.clone(), cluster.clone()).put("colour", "blue").await;
    }
    replica.fill_newcomers(cluster.watch(), cluster).await;
    Ok(())
}

#[test]
fn an_entry_outlives_every_process_that_held_it() {
    Simulation::new(3)
        .system(system)
        .restart(5 * S..6 * S, 0)
        .restart(15 * S..25 * S, 1)
        .restart(35 * S..36 * S, 2)
        .then_quiet(15 * S)
        .finally("it has the entry", |node| node.exposed::<Replica>().is_some_and(|it| it.value("colour").is_some()))
        .seeds(0..4)
        .run();
}
