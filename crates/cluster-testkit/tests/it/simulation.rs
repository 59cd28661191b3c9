//! Simulations of a user's own system: failures are found, and reported so that they can be repeated.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_manager::Channel;
use cluster_testkit::{Act, Failure, SimNode, Simulation};
use outside_tools::sized;

const S: Duration = Duration::from_secs(1);

fn broken(simulation: &Simulation) -> Box<Failure> {
    simulation.try_run().expect_err("it must fail")
}

#[test]
fn a_workload_runs_on_each_node_once_it_has_joined_and_anew_after_a_restart() {
    let runs = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&runs);
    let simulation = Simulation::new(3)
        .workload(move |node| {
            let counted = Arc::clone(&counted);
            async move {
                // A node that has joined knows the member it joined through.
                assert!(node.index() == 0 || !node.peers().is_empty());
                counted.fetch_add(1, Ordering::SeqCst);
            }
        })
        .restart(5 * S..6 * S, 2);
    simulation.run();
    assert_eq!(runs.load(Ordering::SeqCst), 4);
}

#[test]
fn the_workloads_own_error_and_its_panic_are_reported_first() {
    let error = broken(
        &Simulation::new(2)
            .workload(|node| async move { if node.index() == 1 { Err("the disk is full") } else { Ok(()) } }),
    );
    assert_eq!(error.findings[0].to_string(), "a system: of node 1: the disk is full");
    let panic = broken(&Simulation::new(2).workload(|node| async move {
        node.sleep(S).await;
        assert!(node.index() > 5, "index {} is too small", node.index());
    }));
    assert_eq!(panic.findings[0].to_string(), "a system: of node 0: it panicked: index 0 is too small");
    let early = broken(&Simulation::new(2).workload(|node| {
        assert!(node.index() > 5, "no database for {}", node.index());
        async {}
    }));
    assert_eq!(early.findings[0].to_string(), "a system: of node 0: it panicked: no database for 0");
}

#[test]
fn an_invariant_that_breaks_for_a_moment_and_an_end_that_does_not_hold_are_found() {
    let alone = |nodes: &[SimNode]| nodes.iter().all(|node| node.peers().len() == 2);
    let failure = broken(&Simulation::new(3).at(30 * S, Act::Crash(2)).invariant("all three are up", alone));
    assert_eq!(failure.findings.len(), 1, "once, not every 100 ms: {failure}");
    let failure = broken(
        &Simulation::new(3).at(30 * S, Act::Crash(2)).finally("all three are up", |node| node.peers().len() == 2),
    );
    let told: Vec<String> = failure.findings.iter().map(ToString::to_string).collect();
    assert_eq!(told, ["finally: fails on node 0: all three are up", "finally: fails on node 1: all three are up"]);
    let text = failure.to_string();
    assert!(text.contains("30.000 s  Crash(2)") && text.contains("SIMULATION_SEED=0"), "{text}");
}

#[test]
fn each_seed_is_a_world_of_its_own_and_the_first_that_fails_is_named() {
    // The workload fails for about every eighth seed.
    let simulation = Simulation::new(1)
        .seeds(0..20)
        .workload(|node| async move { if node.seed().draw(0) % 8 == 2 { Err(node.seed().draw(0)) } else { Ok(()) } });
    let (first, again) = (broken(&simulation), broken(&simulation));
    assert!(first.seed > 0, "a seed before it must be good for this test: {}", first.seed);
    assert_eq!((first.seed, &first.findings), (again.seed, &again.findings));
    assert!(simulation.clone().seeds([first.seed]).try_run().is_err());
    assert!(simulation.seeds(0..first.seed).try_run().is_ok());
}

/// Each seed has its own selection of faults. The schedule of a failing seed lists them and can be run again.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_swarm_draws_faults_for_each_seed_and_heals_at_its_end() {
    let simulation = Simulation::new(4).swarm(10 * S..50 * S).seeds(0..sized(1, 8));
    simulation.run();
    let failing = simulation.finally("nobody is ever content", |_| false);
    let kinds = |seed: u64| -> BTreeSet<String> {
        let failure = broken(&failing.clone().seeds([seed]));
        let steps = failure.scenario.steps.iter().filter(|step| step.at_ms > 0);
        let during = steps.inspect(|step| assert!(step.at_ms <= 50_000, "{step:?}"));
        assert!(failure.scenario.steps.iter().any(|step| step.at_ms == 50_000 && step.act == Act::Heal));
        during.map(|step| format!("{:?}", step.act).chars().take_while(|c| c.is_alphabetic()).collect()).collect()
    };
    let drawn: Vec<BTreeSet<String>> = (0..8).map(kinds).collect();
    assert_eq!(drawn[3], kinds(3), "the same seed, the same faults");
    let all: BTreeSet<String> = drawn.iter().flatten().cloned().collect();
    for kind in ["Crash", "Pause", "Fault", "Mend", "Rotate"] {
        assert!(all.contains(kind), "{all:?}");
    }
    assert!(drawn.iter().all(|kinds| kinds.len() < all.len()), "no seed has them all: {drawn:?}");
}

/// Clocks are changed from outside the world's runtime, but still follow its virtual time.
#[test]
fn a_clock_that_drifts_gains_what_it_should_and_keeps_it() {
    let clocks = |nodes: &[SimNode]| nodes[0].clock().duration_since(nodes[1].clock()).map_err(|e| e.to_string());
    Simulation::new(2)
        .at(10 * S, Act::Drift { node: 0, ppm: 100_000 })
        .at(20 * S, Act::Drift { node: 0, ppm: 0 })
        .at(30 * S, Act::StepWallClock { node: 1, by_ms: -500 })
        .at_the_end("a second by drift, half a second by setting", move |end| match clocks(end.nodes())? {
            gained if gained == S * 3 / 2 => Ok(()),
            gained => Err(format!("{gained:?}")),
        })
        .run();
}

#[test]
fn a_stopped_node_does_nothing_and_goes_on_where_it_was() {
    let ticks = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&ticks);
    let simulation = Simulation::new(2)
        .workload(move |node| {
            let counted = Arc::clone(&counted);
            async move {
                while node.index() == 1 {
                    node.sleep(S).await;
                    counted.fetch_add(1, Ordering::SeqCst);
                }
            }
        })
        .pause(10 * S..14 * S, 1)
        .then_quiet(6 * S);
    simulation.run();
    // About twenty seconds, and nine at the end, minus the four of the pause.
    let ticked = ticks.load(Ordering::SeqCst);
    assert!((14..=26).contains(&ticked), "{ticked}");
}

#[test]
fn an_endless_workload_with_errors_of_the_end_does_not_fail_a_seed() {
    let simulation = Simulation::new(3).workload(|node| async move {
        loop {
            for peer in node.peers() {
                drop(node.cluster().link(&peer).await.map_err(|e| e.to_string())?);
            }
            node.sleep(S).await;
            if node.peers().is_empty() {
                return Ok::<(), String>(());
            }
        }
    });
    simulation.run();
}

#[test]
fn tasks_of_a_node_die_with_it_and_their_panics_fail_the_seed() {
    let ticks = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&ticks);
    let simulation = Simulation::new(2)
        .workload(move |node| {
            let counted = Arc::clone(&counted);
            async move {
                if node.index() == 1 {
                    node.spawn(async move {
                        loop {
                            tokio::time::sleep(S).await;
                            counted.fetch_add(1, Ordering::SeqCst);
                        }
                    });
                }
            }
        })
        .at(10 * S, Act::Crash(1));
    simulation.run();
    assert!((8..=10).contains(&ticks.load(Ordering::SeqCst)), "{ticks:?}");

    let failure = broken(&Simulation::new(1).workload(|node| async move { node.spawn(async { panic!("lost") }) }));
    assert_eq!(failure.findings[0].to_string(), "nothing is left: a task of the workload of 0: it panicked: lost");
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the mistake that is to be found")]
fn a_task_that_was_spawned_outside_of_every_node_is_found() {
    let failure = broken(&Simulation::new(1).workload(|_| async {
        drop(tokio::spawn(std::future::pending::<()>()));
    }));
    assert!(failure.findings[0].what.contains("1 tasks belong to no node"), "{failure}");
}

/// Everything that leaves virtual time is reported: real sockets, and other threads of the runtime.
#[test]
fn os_sockets_and_threads_used_in_a_simulation_are_reported() {
    let socket = broken(&Simulation::new(1).workload(|_| async {
        drop(tokio::net::UdpSocket::bind("127.0.0.1:0").await);
    }));
    let told = socket.findings[0].to_string();
    assert!(told.starts_with("a system: of node 0: it panicked: ") && told.contains("no real sockets"), "{told}");
    let thread = broken(&Simulation::new(1).workload(|_| async {
        assert_eq!(tokio::task::spawn_blocking(|| 7).await.map_err(|e| e.to_string()), Ok(7));
    }));
    let told = thread.findings[0].to_string();
    assert!(told.starts_with("nothing is left: a blocking thread was used: `spawn_blocking`"), "{told}");
}

/// A system that uses other sources of randomness is found by running each seed twice. A system that repeats is not
/// reported.
#[test]
fn a_system_that_does_not_repeat_is_found_by_running_it_twice() {
    static RUNS: AtomicUsize = AtomicUsize::new(0);
    let talks = |bytes: fn() -> usize| {
        Simulation::new(2).workload(move |node| async move {
            node.sleep(S).await;
            let body = vec![7; bytes()];
            for peer in node.peers() {
                drop(node.cluster().request(&peer, Channel(9), body.clone(), S).await);
            }
        })
    };
    assert_eq!(talks(|| 100).try_run_twice().map_err(|e| e.to_string()), Ok(()));
    let failure = talks(|| 100 + RUNS.fetch_add(1, Ordering::SeqCst)).try_run_twice().expect_err("it must differ");
    let told = failure.findings[0].to_string();
    assert!(told.starts_with("the same seed gives the same run: two runs differ, first here:"), "{told}");
    assert!(told.matches("packet").count() == 2, "{told}");
}

#[test]
fn a_task_that_spins_is_reported_and_not_waited_for() {
    let spinning = Simulation::new(1).watchdog(S / 4).workload(|_| async {
        loop {
            tokio::task::yield_now().await;
            if STOP_SPINNING.load(Ordering::Relaxed) {
                return;
            }
        }
    });
    let failure = broken(&spinning);
    STOP_SPINNING.store(true, Ordering::Relaxed);
    assert_eq!(failure.findings[0].check, "livelock");
}

static STOP_SPINNING: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);

#[test]
fn an_always_that_breaks_fails_the_seed_and_goes_on() {
    let failure = broken(&Simulation::new(1).workload(|node| async move {
        for n in 0..5 {
            node.sleep(S).await;
            cluster_testkit::always!(n < 3, "a workload counts to three");
        }
    }));
    assert_eq!(failure.findings.len(), 1);
    let finding = failure.findings[0].to_string();
    assert!(
        finding.starts_with("always: a workload counts to three (") && finding.ends_with("failed 2 times"),
        "{finding}"
    );
}

#[test]
fn a_site_that_no_seed_hits_fails_a_simulation_that_is_to_cover() {
    let simulation = Simulation::new(1).seeds(0..2).workload(|node| async move {
        cluster_testkit::sometimes!(node.index() == 7, "a workload runs on node 7");
    });
    simulation.run();
    let failure = broken(&simulation.covering());
    let told: Vec<String> = failure.findings.iter().map(ToString::to_string).collect();
    assert!(told.iter().any(|f| f.starts_with("missed by all seeds: a workload runs on node 7")), "{told:?}");
    assert!(!told.iter().any(|f| f.contains("net.rs")), "the testkit's own sites are its own: {told:?}");
}

#[test]
fn an_invalid_simulation_is_reported_and_not_run() {
    let why = |simulation: Simulation| broken(&simulation).findings[0].to_string();
    assert_eq!(why(Simulation::new(0)), "the schedule can be played: no node is started");
    let early = Simulation::new(2).nemesis(9 * S..S, |_| std::future::pending::<()>());
    assert!(why(early).contains("the nemesis has an empty time span, 9s to 1s"));
    assert!(why(Simulation::new(2).seeds([])).contains("there are no seeds"));
    assert!(why(Simulation::new(2).at(S, Act::Crash(9))).contains("node 9 was never started"));
    assert!(why(Simulation::new(2).restart(S..2 * S, 1).restart(S..3 * S, 1)).contains("is already running"));
}
