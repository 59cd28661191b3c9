//! Two to five nodes, with every choice of members that are killed, paused or cut off at one moment: how soon each node
//! that still runs is right. The bounds are those of docs/dev/membership.md.

use std::time::Duration;

use cluster_testkit::internal::index_of;
use cluster_testkit::{EngineWorld, WorldConfig};
use cluster_types::Instant;

const S: Duration = Duration::from_secs(1);
const P: Duration = Duration::from_millis(6_300);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Well,
    Killed,
    Paused,
    CutOff,
}

const FATES: [Fate; 4] = [Fate::Well, Fate::Killed, Fate::Paused, Fate::CutOff];

/// The earliest and the latest time for a verdict; `None` if there must be none.
fn verdict_window(fates: &[Fate], judge: usize, subject: usize) -> Option<(Duration, Duration)> {
    let count = |fate| fates.iter().filter(|other| **other == fate).count();
    let is_connected = fates[judge] == Fate::Well;
    let has_company = is_connected && count(Fate::Well) > 1;
    let is_last = is_connected && count(Fate::Killed) == fates.len() - 1;
    match fates[subject] {
        Fate::Well if is_connected => None,
        Fate::Killed if has_company || is_last => Some((Duration::ZERO, S / 2)),
        _ if fates.len() == 2 => Some((5 * S, P + S / 2)),
        // Silence counts from the first probe, and each other observer that is struck misses its turn.
        _ if has_company => Some((5 * S, P + S / 2 + S * (fates.len() - count(Fate::Well) - 1) as u32)),
        // A node probes all others once it has heard nobody for two periods.
        _ => Some((6 * P - 2 * S, 6 * P + S / 2 + 2 * S)),
    }
}

fn first_report(world: &EngineWorld, by: usize, event: &str, about: Option<usize>) -> Option<Instant> {
    let mut reports = world.trace().iter().filter(|report| report.by == by && report.kind.as_str() == event);
    reports.find(|report| report.kind.node().and_then(index_of) == about).map(|report| report.at)
}

fn strike(world: &mut EngineWorld, fates: &[Fate]) {
    // Cuts come first, so that no kernel's word crosses them.
    for node in (0..fates.len()).filter(|node| fates[*node] == Fate::CutOff) {
        world.partition(&[node], &Vec::from_iter((0..fates.len()).filter(|other| *other != node)));
    }
    for (node, fate) in fates.iter().enumerate() {
        match fate {
            Fate::Killed => world.crash(node),
            Fate::Paused => world.pause(node),
            Fate::Well | Fate::CutOff => {}
        }
    }
}

fn play(fates: &[Fate], seed: u64) -> Result<(), String> {
    let nodes = 0..fates.len();
    let mut world = EngineWorld::new(WorldConfig::default(), seed).with_lifelines(true);
    world.start_cluster(fates.len());
    world.run_until(10 * S, EngineWorld::is_converged).ok_or("the nodes did not meet")?;
    world.run_for(5 * S + Duration::from_millis(seed * 137 % 1_000));
    let struck = world.now();
    strike(&mut world, fates);
    world.run_for(7 * P);

    for judge in nodes.clone().filter(|node| matches!(fates[*node], Fate::Well | Fate::CutOff)) {
        for subject in nodes.clone().filter(|node| *node != judge) {
            let took = first_report(&world, judge, "failed", Some(subject)).map(|at| at.since(struck));
            let window = verdict_window(fates, judge, subject);
            match (took, window) {
                (None, None) => {}
                (Some(took), Some((earliest, latest))) if earliest <= took && took <= latest => {}
                _ => return Err(format!("{judge} declared {subject} failed after {took:?}, not within {window:?}")),
            }
            let isolated = first_report(&world, judge, "isolated", None).map(|at| at.since(struck));
            if took > Some(2 * P) && isolated.is_none_or(|after| after > P / 2 + S + S / 10) {
                return Err(format!("{judge} hesitated, and reported its isolation after {isolated:?}"));
            }
        }
    }

    world.heal();
    for node in nodes.clone().filter(|node| fates[*node] == Fate::Paused) {
        world.resume(node);
    }
    let running = Vec::from_iter(nodes.filter(|node| fates[*node] != Fate::Killed));
    let sees_all = |world: &EngineWorld, node: usize| {
        running.iter().all(|other| *other == node || world.state(node, *other) == Some(cluster_types::State::Alive))
    };
    let reunited = world.run_until(2 * P, |world| running.iter().all(|node| sees_all(world, *node)));
    reunited.map(drop).ok_or_else(|| "the survivors did not find each other again".to_owned())
}

#[test]
fn every_survivor_of_every_set_of_faults_is_right_in_time() {
    let mut findings = Vec::new();
    for size in 2..=5 {
        for case in 0..FATES.len().pow(size) {
            let fates = Vec::from_iter((0..size).map(|node| FATES[case / FATES.len().pow(node) % FATES.len()]));
            if let Err(finding) = play(&fates, case as u64) {
                findings.push(format!("{fates:?}: {finding}"));
            }
        }
    }
    assert!(findings.is_empty(), "{} cases:\n{}", findings.len(), findings.join("\n"));
}
