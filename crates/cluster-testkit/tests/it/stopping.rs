//! A system that awaits the stop signal runs its own shutdown code, and the cluster is judged by what that code did.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_manager::{Cluster, State};
use cluster_testkit::{Act, SimNode, Simulation, StopSignal};
use cluster_types::internal::sync::Mutex;
use outside_tools::sized;

type Error = Box<dyn std::error::Error + Send + Sync>;

const S: Duration = Duration::from_secs(1);

/// The states in which node 0 has seen node 1.
type Seen = Mutex<BTreeSet<&'static str>>;

fn start(node: usize) -> Act {
    Act::Start { node, seeds: vec![(node + 1) % 3] }
}

const fn go_away(node: usize) -> Act {
    Act::GoAway { node, back_within_ms: 20_000 }
}

async fn shut_down(cluster: &Cluster, signal: StopSignal) {
    match signal.back_within {
        Some(within) => cluster.shutdown_to_restart(within, 5 * S).await,
        None => cluster.shutdown(5 * S).await,
    };
}

/// Three nodes, each of which does this after its signal.
fn stopping<F>(then: impl Fn(SimNode, StopSignal) -> F + Copy + Send + Sync + 'static) -> Simulation
where
    F: Future<Output = Result<(), Error>> + Send + 'static,
{
    Simulation::new(3).then_quiet(40 * S).system(move |node| async move {
        node.start(node.builder()).await?;
        let signal = node.stopping().await;
        then(node, signal).await
    })
}

/// Works for so long after the signal, and then shuts down as it was asked to.
fn slow(work: Duration) -> Simulation {
    stopping(move |node, signal| async move {
        node.sleep(work).await;
        shut_down(node.cluster(), signal).await;
        Ok(())
    })
}

/// Requires that the simulation passes, and that node 0 sees node 1 in exactly these states, apart from suspect.
#[track_caller]
fn assert_seen(simulation: Simulation, states: &'static [&'static str]) {
    let look = |nodes: &[SimNode]| {
        let Some(first) = nodes.iter().find(|node| node.index() == 0) else { return true };
        let state = first.cluster().member(first.names()[1].as_str()).map(|member| member.state);
        first.shared::<Seen>().lock().extend(state.filter(|state| *state != State::Suspect).map(State::as_str));
        true
    };
    let simulation =
        simulation.sharing(Seen::default).invariant("node 0 looks", look).at_the_end("it saw", move |end| {
            let seen = end.shared::<Seen>().lock().clone();
            if seen == states.iter().copied().collect() { Ok(()) } else { Err(format!("{seen:?}")) }
        });
    simulation.run();
}

/// Requires that this is the only finding, so that none blames the library.
#[track_caller]
fn assert_fails(simulation: &Simulation, words: &str, at: Duration) {
    let failure = simulation.try_run().expect_err("it must fail");
    let [finding] = &failure.findings[..] else { panic!("{failure}") };
    assert!(finding.to_string().starts_with("a system: of node 1: ") && finding.what.contains(words), "{failure}");
    assert_eq!(finding.at_ms.map(Duration::from_millis), Some(at), "{failure}");
}

#[test]
fn a_rolling_restart_runs_the_shutdown_code_of_each_system() {
    async fn system(node: SimNode) -> Result<(), Error> {
        let file = node.disk().open("file").await?;
        node.expose(file.read().await?);
        let cluster = node.start(node.builder()).await?;
        let signal = node.stopping().await;
        node.sleep(S).await;
        assert_eq!(node.peers().len(), 2, "it is still a member");
        shut_down(&cluster, signal).await;
        node.sleep(S).await;
        Ok(file.append(b"saved").await?)
    }
    for (stop, states) in [(go_away as fn(usize) -> Act, &["alive", "away"]), (Act::Leave, &["alive", "left"])] {
        let rolling = (0..3).zip(1..).fold(Simulation::new(3).system(system), |simulation, (node, turn)| {
            simulation.at(turn * 6 * S, stop(node)).at(turn * 6 * S + 4 * S, start(node))
        });
        let has_file = |node: &SimNode| node.exposed::<Vec<u8>>().is_some_and(|file| *file == b"saved");
        let rolling = rolling.then_quiet(10 * S).finally("it has what it saved", has_file);
        assert_eq!(rolling.try_run_twice().map_err(|failure| failure.to_string()), Ok(()));
        assert_seen(rolling, states);
    }
}

#[test]
fn a_system_decides_itself_what_its_node_announces() {
    let always_restarts = stopping(|node, _signal| async move {
        node.cluster().shutdown_to_restart(S, 5 * S).await;
        Ok(())
    });
    assert_seen(always_restarts.clone().at(5 * S, Act::Leave(1)), &["alive", "away", "failed"]);
    assert_seen(always_restarts.at(5 * S, go_away(1)), &["alive", "away", "failed"]);
    let always_leaves = stopping(|node, _signal| async move {
        node.cluster().shutdown(5 * S).await;
        Ok(())
    });
    assert_seen(always_leaves.at(5 * S, go_away(1)), &["alive", "left"]);
}

#[test]
fn every_task_that_waits_gets_the_signal_and_the_process_exits_after_the_shutdown() {
    let simulation = Simulation::new(3).sharing(AtomicUsize::default).workload(|node| async move {
        let (one, other) = (node.clone(), node.clone());
        node.spawn(async move { shut_down(one.cluster(), one.stopping().await).await });
        node.spawn(async move {
            other.stopping().await;
            // It has already come.
            other.stopping().await;
            loop {
                other.shared::<AtomicUsize>().fetch_add(1, Ordering::Relaxed);
                other.sleep(10 * S).await;
            }
        });
    });
    let simulation = simulation.at(5 * S, Act::Leave(1)).then_quiet(20 * S).at_the_end("it ran once", |end| {
        let turns = end.shared::<AtomicUsize>().load(Ordering::Relaxed);
        if turns == 1 { Ok(()) } else { Err(format!("{turns:?}")) }
    });
    assert_seen(simulation, &["alive", "left"]);
}

#[test]
fn an_error_of_the_shutdown_code_is_a_finding() {
    let simulation = stopping(|node, signal| async move {
        tokio::join!(biased; shut_down(node.cluster(), signal), node.sleep(S));
        Err("the log was not flushed".into())
    });
    assert_fails(&simulation.at(5 * S, Act::Leave(1)), "the log was not flushed", 6 * S);
}

#[test]
fn a_process_that_does_not_exit_is_killed_and_its_system_is_blamed() {
    let ignores = stopping(|_, _| std::future::pending()).at(5 * S, go_away(1));
    assert_fails(&ignores, "30s after the stop signal, it was still running", 35 * S);
    assert_fails(&ignores.clone().at(8 * S, start(1)), "started or moved its machine, it was still running", 8 * S);
    assert_fails(&ignores.then_quiet(10 * S), "at the end of the run, it was still running", 15 * S);
    let only_returns = stopping(|_, _| async { Ok(()) });
    assert_fails(&only_returns.at(5 * S, Act::Leave(1)), "its node had not shut down", 35 * S);
    let never_returns = stopping(|node, signal| async move {
        shut_down(node.cluster(), signal).await;
        std::future::pending().await
    });
    assert_fails(&never_returns.at(5 * S, Act::Leave(1)), "it had not returned", 35 * S);
}

/// Random faults may bring a start right after a signal, which no system could be blamed for.
#[test]
fn a_nemesis_can_kill_a_process_early_in_its_shutdown() {
    let restarted_after = |span| {
        slow(20 * S).nemesis(5 * S..20 * S, move |nemesis| async move {
            nemesis.act(Act::Leave(1)).await?;
            nemesis.sleep(span).await;
            nemesis.start(1).await
        })
    };
    restarted_after(S).run();
    assert_fails(&restarted_after(9 * S), "it was still running", 14 * S);
}

#[test]
fn a_pause_does_not_count_against_a_system() {
    assert_seen(
        slow(S).pause(4 * S..45 * S, 1).at(5 * S, Act::Leave(1)).then_quiet(10 * S),
        &["alive", "failed", "left"],
    );
    let never_resumed = slow(2 * S).at(5 * S, go_away(1)).at(6 * S, Act::Pause(1));
    assert_seen(never_resumed.clone(), &["alive", "failed"]);
    assert_seen(never_resumed.at(20 * S, start(1)), &["alive", "failed"]);
}

#[test]
fn a_pause_before_a_process_has_started_its_node_is_no_gap() {
    let late = Simulation::new(2).system(|node| async move {
        tokio::time::sleep(S).await;
        let _cluster = node.start(node.builder()).await?;
        std::future::pending::<Result<(), Error>>().await
    });
    let restarted = late.at(5 * S, Act::Crash(1)).at(6 * S, Act::Start { node: 1, seeds: vec![0] });
    restarted.pause(6 * S + S / 2..10 * S, 1).then_quiet(15 * S).run();
}

#[test]
fn faults_between_the_signal_and_the_shutdown_are_no_findings() {
    // Node 1 is the only path between the others, and then the only other voter.
    let stops_late = slow(25 * S).at(5 * S, Act::Leave(1));
    assert_seen(stops_late.clone().split(6 * S..20 * S, [0], [2]), &["alive", "left"]);
    assert_seen(stops_late.clone().at(8 * S, Act::Crash(1)), &["alive", "failed"]);
    let silent = stops_late.configure(|config| config.swim.lifelines = false);
    assert_seen(silent.at(6 * S, Act::Crash(2)), &["alive", "left"]);
}

#[test]
fn a_stop_during_a_partition_is_no_finding() {
    let cut_off = slow(S).split(4 * S..20 * S, [1], [0, 2]).at(5 * S, go_away(1)).at(25 * S, start(1));
    assert_seen(cut_off, &["alive", "failed"]);
}

#[test]
fn a_system_can_get_the_signal_before_it_has_started_its_node() {
    for starts_anyway in [false, true] {
        let simulation = Simulation::new(3).system(move |node| async move {
            if node.index() != 1 {
                node.start(node.builder()).await?;
                return Ok::<(), Error>(());
            }
            let signal = node.stopping().await;
            if starts_anyway {
                shut_down(&node.start(node.builder()).await?, signal).await;
            }
            Ok(())
        });
        simulation.at(S, Act::Leave(1)).then_quiet(10 * S).run();
    }
}

#[test]
fn a_shutdown_without_a_signal_is_named_as_the_cause() {
    let leaves = Simulation::new(3).then_quiet(10 * S).workload(|node| async move {
        node.sleep(2 * S).await;
        if (node.index(), node.boot()) == (1, 1) {
            node.cluster().shutdown(5 * S).await;
        }
    });
    for simulation in [leaves.clone(), leaves.restart(5 * S..6 * S, 1)] {
        let failure = simulation.try_run().expect_err("it must fail");
        let first = failure.findings[0].to_string();
        assert!(first.starts_with("a system: of node 1: ") && first.contains("`node.stopping()`"), "{failure}");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn systems_stop_among_random_faults() {
    let signalled = slow(2 * S).at(4 * S, go_away(1)).at(14 * S, start(1));
    signalled.swarm(3 * S..60 * S).then_quiet(60 * S).seeds(0..sized(4, 100)).run();
}
