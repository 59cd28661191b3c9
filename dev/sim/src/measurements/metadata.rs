//! How soon all nodes know changed metadata: of one member, or of all at once, as after a rollout.

use std::time::Duration;

use cluster_testkit::{EngineWorld, WorldConfig};
use cluster_types::Metadata;

use super::batch::{run, worlds_of};

const SETTLED: Duration = Duration::from_secs(15);
const TIMEOUT: Duration = Duration::from_secs(600);
const STEP: Duration = Duration::from_millis(50);

/// The length of the changed value, in bytes.
const LEN: usize = 8;

/// Prints how long it took; returns whether all nodes learnt of the change in every world.
pub(super) fn print(jobs: usize, seed: u64, nodes_max: usize) -> bool {
    let sizes = [40, 100, 300, 1_000].into_iter().filter(|nodes| *nodes <= nodes_max);
    let rows: Vec<(usize, usize)> = sizes.flat_map(|nodes| [(nodes, 1), (nodes, nodes)]).collect();
    println!("### Metadata\n\n| nodes | change theirs at once | known to all, median | the longest | bytes a node |");
    println!("|---|---|---|---|---|");
    let mut good = true;
    for (nodes, changed) in rows {
        let took = run(jobs, worlds_of(nodes), |i| known_after((nodes, changed), seed + i as u64));
        let mut took: Vec<(Duration, u64)> = took.iter().flatten().flatten().copied().collect();
        good &= took.len() == worlds_of(nodes);
        took.sort_unstable();
        if let (Some((median, bytes)), Some((most, _))) = (took.get(took.len() / 2), took.last()) {
            println!("| {nodes} | {changed} | {:.1} s | {:.1} s | {bytes} |", median.as_secs_f64(), most.as_secs_f64());
        }
    }
    println!();
    good
}

/// The time until all nodes knew, and the bytes that a node sent meanwhile.
fn known_after((nodes, changed): (usize, usize), seed: u64) -> Option<(Duration, u64)> {
    let mut world = EngineWorld::new(WorldConfig::default(), seed);
    world.start_joined(nodes);
    world.run_for(SETTLED);
    let new_metadata = Metadata::new([("version".to_owned(), "2".repeat(LEN))]).unwrap_or_default();
    let (began, sent) = (world.now(), world.sent().wire);
    (0..changed).for_each(|i| world.set_metadata(i, new_metadata.clone()));
    let all = |world: &EngineWorld| {
        let knows = |i, j| world.member(i, j).is_some_and(|member| member.metadata == new_metadata);
        (0..nodes).all(|i| (0..changed).all(|j| knows(i, j)))
    };
    // Checking all nodes costs more than simulating a step.
    while !all(&world) {
        if world.now().since(began) > TIMEOUT {
            return None;
        }
        world.run_for(STEP);
    }
    Some((world.now().since(began), (world.sent().wire - sent) / nodes as u64))
}
