//! A fault that a simulation asks for happens. If it cannot, the seed fails or the trace says why.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_testkit::internal::{Saved, SimulationInternals};
use cluster_testkit::scenario::{DiskFault, Level, NameFault, PathFault, Scenario};
use cluster_testkit::world::World;
use cluster_testkit::{Act, EngineWorld, SimNode, Simulation, StackConfig, StackWorld, WorldConfig, play};

type Error = Box<dyn std::error::Error + Send + Sync>;

const S: Duration = Duration::from_secs(1);

/// Nodes that run a system of the user's, for a second after the last act.
fn nodes(count: usize) -> Simulation {
    Simulation::new(count).workload(|_| async {}).then_quiet(S)
}

fn start(node: usize) -> Act {
    Act::Start { node, seeds: vec![0] }
}

fn cut(id: u32, from: usize, to: usize) -> Act {
    Act::Fault { id, from: vec![from], to: vec![to], fault: PathFault::Cut }
}

/// The acts that happened, with their times in milliseconds.
fn played(simulation: Simulation) -> Vec<(u64, Act)> {
    let failure = simulation.at_the_end("it fails", |_| Err(String::new())).try_run().unwrap_err();
    failure.scenario.steps.into_iter().map(|step| (step.at_ms, step.act)).collect()
}

/// The saved trace of a simulation that keeps its promises.
fn trace(simulation: Simulation) -> String {
    let dir = tempfile::tempdir().unwrap();
    let failing = simulation.at_the_end("it fails", |_| Err(String::new()));
    let failure = failing.try_run_into(dir.path(), Duration::ZERO).unwrap_err();
    assert_eq!(failure.findings.len(), 1, "{failure}");
    std::fs::read_to_string(failure.bundle.unwrap().join("trace.txt")).unwrap()
}

#[test]
fn a_scheduled_fault_of_a_disk_reaches_the_files_of_a_system() {
    async fn write_once(node: SimNode) -> Result<(), Error> {
        node.start(node.builder()).await?;
        let file = node.disk().open("file").await?;
        node.expose(file.read().await?);
        file.sync().await?;
        node.sleep(2 * S).await;
        file.append(b"ab").await?;
        Ok(file.sync().await?)
    }
    let lying = |fault| Act::DiskFault { node: 0, fault: Some(fault) };
    for (at, act, left) in [
        (S, Act::Heal, "ab"),
        (3 * S, Act::Wipe(0), ""),
        (S, lying(DiskFault::LostSync), ""),
        (S, lying(DiskFault::TornWrite), "a"),
    ] {
        Simulation::new(1)
            .system(write_once)
            .restart(3 * S..4 * S, 0)
            .at(at, act)
            .then_quiet(S)
            .finally("it boots with what is left", move |node| *node.exposed::<Vec<u8>>().unwrap() == left.as_bytes())
            .run();
    }
}

#[test]
fn a_schedule_that_is_impossible_by_itself_fails() {
    let crashed = || nodes(2).at(S, Act::Crash(1));
    let burst = |to| Act::Burst { from: 0, to, messages: 1 };
    let forge = Act::Forge { at: vec![9], about: 0, orderly: true, refused: false };
    let idle = |_| async {};
    let down = "at 2000 ms: node 1 is not running";
    let cases = [
        (crashed().at(2 * S, Act::Crash(1)), down),
        (crashed().at(2 * S, Act::Leave(1)), down),
        (crashed().pause(2 * S..3 * S, 1), down),
        (crashed().at(2 * S, Act::HalfStop(1)), down),
        (crashed().at(2 * S, Act::BlockApplication(1)), down),
        (crashed().at(2 * S, Act::CloseLinks { node: 1, to: 0 }), down),
        (crashed().at(2 * S, Act::Broadcast { node: 1, bytes: 1 }), down),
        (crashed().at(2 * S, Act::Crash(1)).nemesis(S..3 * S, idle), down),
        (nodes(2).at(S, Act::Leave(1)).at(2 * S, Act::Leave(1)), down),
        (nodes(2).at(S, Act::Leave(1)).at(10 * S, Act::Pause(1)), "at 10000 ms: node 1 is not running"),
        (nodes(2).at(S, burst(9)), "node 9 was never started"),
        (nodes(2).at(S, burst(1)), "needs the testkit's own handlers"),
        (nodes(2).at(S, forge), "node 9 is never started"),
        (nodes(1).swarm(S..2 * S), "a swarm needs two nodes"),
        (nodes(2).nemesis(S..2 * S, idle).nemesis(3 * S..4 * S, idle), "at most one nemesis"),
        (Simulation::drawn(|seed| nodes(1).at(S, Act::Wipe(seed as usize))).seeds(0..2), "node 1 was never started"),
    ];
    let mut missed = Vec::new();
    for (n, (simulation, why)) in cases.into_iter().enumerate() {
        let findings = simulation.try_run().err().map(|failure| failure.findings).unwrap_or_default();
        if !findings.iter().any(|finding| finding.check == "the schedule can be played" && finding.what.contains(why)) {
            missed.push(format!("case {n}, {why}: {findings:?}"));
        }
    }
    assert!(missed.is_empty(), "{missed:#?}");
}

#[test]
fn the_report_of_an_impossible_schedule_says_so() {
    let told = nodes(2).at(S, Act::Crash(1)).at(2 * S, Act::Pause(1)).try_run().unwrap_err().to_string();
    let expected = "seed 0 failed:\n  the schedule is impossible: Pause(1) at 2000 ms: node 1 is not running\n";
    assert!(told.contains(expected), "{told}");
}

#[test]
fn a_wipe_takes_the_open_files_of_a_running_process() {
    async fn read_later(node: SimNode) -> Result<(), Error> {
        node.start(node.builder()).await?;
        let file = node.disk().open("file").await?;
        node.sleep(2 * S).await;
        node.expose(file.read().await.unwrap_err().kind());
        Ok(())
    }
    Simulation::new(1)
        .system(read_later)
        .at(S, Act::Wipe(0))
        .then_quiet(3 * S)
        .finally("its file is gone", |node| node.exposed().as_deref() == Some(&std::io::ErrorKind::NotFound))
        .run();
}

#[test]
fn what_a_nemesis_or_the_program_has_made_impossible_is_skipped_in_the_trace() {
    let crashed_first = nodes(2).nemesis(S..4 * S, |nemesis| async move {
        nemesis.crash(1).await?;
        nemesis.act(Act::CloseLinks { node: 1, to: 0 }).await
    });
    let told = trace(crashed_first.pause(2 * S..3 * S, 1));
    assert!(told.contains("2s skipped Pause(1): node 1 is not running"), "{told}");
    assert!(told.contains("1s skipped CloseLinks { node: 1, to: 0 }: node 1 is not running"), "{told}");

    let told = trace(nodes(2).at(S, Act::Leave(1)).at(3 * S, Act::Crash(1)));
    assert!(told.contains("3s skipped Crash(1): node 1 is not running"), "{told}");

    let late = Simulation::new(1).system(|node| async move {
        node.sleep(2 * S).await;
        node.start(node.builder()).await.map(drop)
    });
    let told = trace(late.at(S, Act::Broadcast { node: 0, bytes: 1 }).then_quiet(2 * S));
    assert!(told.contains("the system of node 0 has not started its node"), "{told}");
}

#[test]
fn a_swarm_that_collides_with_the_schedule_fails_no_seed() {
    let swarm = || nodes(2).swarm(S..12 * S).then_quiet(20 * S);
    let (seed, crashed_ms) = (0..100)
        .find_map(|seed| {
            let acts = played(swarm().then_quiet(Duration::ZERO).seeds([seed]));
            acts.into_iter().find(|(_, act)| *act == Act::Crash(1)).map(|(at_ms, _)| (seed, at_ms))
        })
        .expect("some seed crashes the node");
    let during = Duration::from_millis(crashed_ms + 1)..Duration::from_millis(crashed_ms + 2);
    let told = trace(swarm().restart(during, 1).seeds([seed]));
    assert!(told.contains("skipped Crash(1): node 1 is not running"), "{told}");
    assert!(told.contains("skipped Start { node: 1, seeds: [0] }: node 1 is already running"), "{told}");
}

#[test]
fn each_of_two_swarms_injects_faults() {
    let has_both = |seed| {
        let acts = played(nodes(2).swarm(S..12 * S).swarm(13 * S..24 * S).seeds([seed]));
        [1_000..12_000, 13_000..24_000].iter().all(|span| acts.iter().any(|(at_ms, _)| span.contains(at_ms)))
    };
    assert!((0..10).any(has_both));
}

#[test]
fn a_replay_skips_what_shrinking_has_made_impossible() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("schedule.json");
    let shrunk = Scenario::new("shrunk").cluster(2).at(S, Act::Crash(1)).at(2 * S, Act::Pause(1)).then_quiet(10 * S);
    Saved::new(Level::L1, 0, shrunk).save(&file).unwrap();
    nodes(2).named("shrunk").try_schedule(&file).unwrap();
}

#[test]
fn a_second_crash_happens_if_the_nemesis_has_started_the_node() {
    nodes(2)
        .at(S, Act::Crash(1))
        .nemesis(2 * S..3 * S, |nemesis| async move { nemesis.start(1).await })
        .at(4 * S, Act::Crash(1))
        .finally("only the first node runs", |node| node.index() == 0)
        .run();
}

#[test]
fn a_process_that_is_shutting_down_can_be_paused_and_killed() {
    // The partition keeps the node waiting for the acknowledgement of its leave.
    let leaving = nodes(2).split(2 * S..4 * S, [0], [1]).at(2 * S, Act::Leave(1));
    let killed = leaving.at(2 * S + S / 10, Act::Pause(1)).at(12 * S, Act::Crash(1)).at(13 * S, start(1));
    let told = trace(killed.then_quiet(5 * S));
    assert!(told.contains("2.1s pause 1") && told.contains("12s crash 1"), "{told}");
}

#[test]
fn a_partition_holds_for_a_node_that_starts_later() {
    nodes(1)
        .at(S, Act::Split(vec![0], vec![1]))
        .at(2 * S, start(1))
        .at(4 * S, Act::Heal)
        .then_quiet(15 * S)
        .sharing(AtomicUsize::default)
        .nemesis(3 * S..4 * S, |nemesis| async move {
            nemesis.shared::<AtomicUsize>().store(nemesis.nodes()[0].cluster().members().len(), Ordering::Relaxed);
        })
        .at_the_end("the first node was alone", |end| match end.shared::<AtomicUsize>().load(Ordering::Relaxed) {
            1 => Ok(()),
            members => Err(format!("it had {members} members")),
        })
        .run();
}

#[test]
fn a_fault_of_the_name_service_keeps_a_node_from_its_seed() {
    Simulation::new(1)
        .at(S, Act::Names(Some(NameFault::Unknown)))
        .at(2 * S, start(1))
        .nemesis(3 * S..4 * S, |nemesis| async move { assert_eq!(nemesis.nodes()[1].peers(), []) })
        .at(4 * S, Act::Names(None))
        .then_quiet(15 * S)
        .finally("they have met", |node| node.peers().len() == 1)
        .run();
}

#[test]
fn a_system_gets_the_metadata_that_is_scheduled_for_it() {
    nodes(1)
        .at(S, Act::Metadata { node: 0, zone: String::new(), version: 7 })
        .finally("it has the metadata", |node| node.cluster().members()[0].metadata.value("version") == Some("7"))
        .run();
}

#[test]
fn equal_acts_both_happen_beside_a_swarm_and_after_the_quiet_time() {
    let step = Act::StepWallClock { node: 0, by_ms: 1 };
    let acts = played(nodes(2).swarm(S..2 * S).at(5 * S, step.clone()).at(5 * S, step.clone()));
    assert_eq!(acts.iter().filter(|played| **played == (5_000, step.clone())).count(), 2);
}

#[test]
fn two_faults_with_one_number_both_last_until_it_is_mended() {
    let mut stack = StackWorld::new(StackConfig::default(), 0);
    let open = |world: &StackWorld| [world.net().is_open(0, 1), world.net().is_open(1, 0)];
    assert!(stack.act(&cut(1, 0, 1)) && stack.act(&cut(1, 1, 0)));
    assert_eq!(open(&stack), [false; 2]);
    stack.mend(1);
    assert_eq!(open(&stack), [true; 2]);

    let mut engine = EngineWorld::new(WorldConfig::default(), 0);
    for act in [cut(1, 0, 1), cut(1, 1, 0), Act::Mend(1)] {
        assert!(engine.act(&act));
    }
    engine.start_cluster(2);
    engine.run_for(3 * S);
    assert!(engine.is_converged());
}

#[test]
fn a_world_without_disks_counts_their_faults_as_left_out() {
    let full = Act::Disk { node: 0, slow_by_ms: 0, full: true };
    let unreadable = Act::DiskFault { node: 0, fault: Some(DiskFault::ReadError) };
    let scenario = Scenario::new("disks").cluster(1).at(S, full).at(S, unreadable);
    assert_eq!(play::run(&scenario, Level::L0, 0).left_out, 2);
}
