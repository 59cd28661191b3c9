//! No two nodes ever do the same run, whatever happens to them, and the runs continue once the faults are over.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cluster_testkit::{SimClient, SimNode, Simulation};
use raft_kv::Failure;
use raft_kv::node::Replica;
use raft_kv::scheduler::Scheduler;

use crate::disk::store_of;

const S: Duration = Duration::from_secs(1);

/// Which nodes did each run.
#[derive(Default)]
struct Runs(Mutex<BTreeMap<u64, Vec<String>>>);

impl Runs {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Vec<String>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn done_by_two(&self) -> Result<(), String> {
        let runs = self.lock();
        let twice = runs.iter().find(|(_, by)| by.len() > 1);
        twice.map_or(Ok(()), |(run, by)| Err(format!("run {run} was done by {by:?}")))
    }
}

/// Checks that the runs continue once the faults are over.
async fn look(client: SimClient) -> Result<(), Failure> {
    let runs = client.shared::<Runs>();
    client.sleep(55 * S).await;
    let before = runs.lock().len();
    client.sleep(15 * S).await;
    match runs.lock().len() - before {
        few @ 0..10 => Err(format!("{few} runs in 15 s").into()),
        _ => Ok(()),
    }
}

async fn schedule(node: SimNode) -> Result<(), Failure> {
    let cluster = node.start(node.builder()).await?;
    let runs = node.shared::<Runs>();
    loop {
        let started = async {
            let store = store_of(&node).await?;
            let serving = Replica::start(&cluster, &store).await?;
            serving.found(&node.names()).await?;
            Ok::<_, Failure>(serving)
        };
        match started.await {
            Ok(serving) => {
                let job = |run| {
                    runs.lock().entry(run).or_default().push(node.name().to_string());
                };
                Scheduler::new(serving.clone()).run(job).await;
                serving.stop().await;
            }
            Err(why) => node.note(&format!("the store does not start: {why}")),
        }
        node.sleep(S).await;
    }
}

#[test]
fn no_run_is_done_by_two() {
    Simulation::new(5)
        .named("scheduler over Raft")
        .sharing(Runs::default)
        .system(schedule)
        .swarm(5 * S..45 * S)
        .then_quiet(30 * S)
        .client(look)
        .at_the_end("no run was done by two", |end| end.shared::<Runs>().done_by_two())
        .seeds(0..6)
        .run();
}
