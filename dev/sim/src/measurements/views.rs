//! Whether ten crashes are the same few changes of the view at every survivor.

use std::time::Duration;

use cluster_testkit::internal::EngineWorldInternals;
use cluster_testkit::{EngineWorld, WorldConfig};
use cluster_types::Claim;

use super::batch::run;

const WORLDS: usize = 100;
const CRASHES: usize = 10;

/// Returns whether no survivor saw more than three changes, and all saw the same ones in 99 % of the worlds.
pub(super) fn print(jobs: usize, seed: u64, nodes_max: usize) -> bool {
    let nodes = nodes_max.clamp(2 * CRASHES, 1_000);
    let worlds: Vec<_> = run(jobs, WORLDS, |i| crash_ten(nodes, seed + i as u64)).into_iter().flatten().collect();
    let most = worlds.iter().map(|(most, _)| *most).max().unwrap_or(0);
    let alike = worlds.iter().filter(|(_, alike)| *alike).count();
    println!("### Views\n\nTen of {nodes} crash. Most changes at a survivor: {most}.");
    println!("They are complete and the same everywhere in {alike} of {WORLDS} worlds.\n");
    most <= 3 && alike * 100 >= WORLDS * 99
}

/// The most changes at any survivor, and whether all survivors saw the same ones, with all crashes in them.
fn crash_ten(nodes: usize, seed: u64) -> (usize, bool) {
    let mut world = EngineWorld::new(WorldConfig::default(), seed);
    world.start_joined(nodes);
    world.run_for(Duration::from_secs(12));
    let before: Vec<Claim> = (0..nodes).map(|i| world.engine(i).swim().own().clone()).collect();
    // Spread over a probe period, as the verdicts on processes with unrelated clocks are.
    let first = (seed as usize * CRASHES) % (nodes - CRASHES);
    for i in first..first + CRASHES {
        world.crash(i);
        world.run_for(Duration::from_millis(100));
    }
    world.run_for(Duration::from_secs(10));
    let survivors = (0..nodes).filter(|i| world.is_running(*i));
    let seen: Vec<_> = survivors.map(|i| world.view_changes(i, &before)).collect();
    let is_complete = seen[0].iter().map(|change| change.failed.len()).sum::<usize>() == CRASHES;
    (seen.iter().map(Vec::len).max().unwrap_or(0), is_complete && seen.iter().all(|changes| *changes == seen[0]))
}
