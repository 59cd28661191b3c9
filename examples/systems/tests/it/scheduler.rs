//! No two nodes ever lead at once, and one leads once the faults are over.

use std::sync::atomic::{AtomicU64, Ordering};

use cluster_testkit::{SimNode, Simulation};
use outside_tools::sized;
use systems::Failure;
use systems::scheduler::Scheduler;

use crate::{S, roster_of};

const NODES: usize = 5;

/// How often the job has run.
#[derive(Default)]
struct Done(AtomicU64);

async fn schedule(node: SimNode) -> Result<(), Failure> {
    let scheduler = Scheduler::new(node.start(node.builder()).await?, roster_of(&node));
    node.expose(scheduler.clone());
    let done = node.shared::<Done>();
    let job = |_: &cluster_manager::Term| {
        done.0.fetch_add(1, Ordering::Relaxed);
    };
    scheduler.run(job).await?;
    Ok(())
}

fn leaders(nodes: &[SimNode]) -> usize {
    nodes.iter().filter(|node| node.exposed::<Scheduler>().is_some_and(|scheduler| scheduler.is_leader())).count()
}

#[test]
fn one_leads_and_never_two() {
    Simulation::new(NODES)
        .named("scheduler")
        .sharing(Done::default)
        .system(schedule)
        .swarm(10 * S..60 * S)
        .then_quiet(30 * S)
        .invariant("no two lead", |nodes| leaders(nodes) <= 1)
        .at_the_end("one leads, and the job was done", |end| match (leaders(end.nodes()), end.shared::<Done>()) {
            (1, done) if done.0.load(Ordering::Relaxed) > 20 => Ok(()),
            (leaders, done) => Err(format!("{leaders} lead, and the job was done {:?} times", done.0)),
        })
        .seeds(0..sized(1, 8))
        .run();
}
