//! The report and the saved trace of a failure lead to its cause.

use std::time::Duration;

use cluster_manager::{Channel, Router, request_fn};
use cluster_testkit::{Act, SimNode, Simulation};
use tracing::Instrument as _;

type Error = Box<dyn std::error::Error + Send + Sync>;

const S: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);

/// What a failed simulation has printed and saved.
struct Saved {
    report: String,
    trace: String,
    events: String,
}

impl Saved {
    fn of(simulation: &Simulation, shrink: Duration) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let failure = simulation.try_run_into(dir.path(), shrink).expect_err("it must fail");
        let read = |name| std::fs::read_to_string(failure.bundle.as_ref().unwrap().join(name)).unwrap_or_default();
        Self { report: failure.to_string(), trace: read("trace.txt"), events: read("events.txt") }
    }

    /// Requires lines with these endings, in this order, in both forms of the trace.
    #[track_caller]
    fn assert_lines(&self, endings: &[&str]) {
        for text in [&self.trace, &self.events] {
            let mut lines = text.lines();
            for ending in endings {
                assert!(lines.any(|line| line.ends_with(ending)), "no line ends in {ending:?}:\n{}", self.events);
            }
        }
    }
}

fn failing(simulation: Simulation) -> Simulation {
    simulation.then_quiet(5 * S).finally("it fails", |_| false)
}

#[test]
fn errors_have_their_time_in_the_report_and_in_the_trace() {
    let simulation = Simulation::new(2)
        .system(|node| async move {
            node.spawn(async {
                tokio::time::sleep(4 * S).await;
                panic!("a task gives up");
            });
            node.start_joining(node.builder())?;
            node.sleep(1_500 * MS).await;
            if node.index() == 1 { Err::<(), Error>("a write is lost".into()) } else { Ok(()) }
        })
        .client(|client| async move {
            client.sleep(2_250 * MS).await;
            Err::<(), _>("a read is stale")
        })
        .invariant("the clocks agree", |nodes| nodes[0].clock() < nodes[1].clock() + S)
        .at(2_950 * MS, Act::StepWallClock { node: 0, by_ms: 2_000 })
        .then_quiet(5 * S);
    let saved = Saved::of(&simulation, Duration::ZERO);
    for line in ["a system: of node 1: a write is lost (at 1.500 s)", "of client 0: a read is stale (at 2.250 s)"] {
        assert!(saved.report.contains(line), "{}", saved.report);
    }
    saved.assert_lines(&[
        " 1.5s node 1 fails: a write is lost",
        " 2.25s client 0 fails: a read is stale",
        " 3s the test fails: invariant: the clocks agree: not at 3s",
    ]);
    saved.assert_lines(&[
        " 4s node 1 ERROR cluster_testkit::host::gate: a task has ended: it panicked: a task gives up",
    ]);
}

#[test]
fn log_lines_have_their_node_and_time() {
    struct LogsItsEnd;
    impl Drop for LogsItsEnd {
        fn drop(&mut self) {
            tracing::info!(target: "store", "dropped");
        }
    }
    async fn system(node: SimNode) -> Result<(), Error> {
        let handler = request_fn(|_, body| async {
            tracing::debug!(target: "store", key = "colour", version = 7, "stored");
            Ok(body)
        });
        let router = Router::builder().on_request(Channel(1), handler).build()?;
        let cluster = node.start_joining(node.builder().router(router))?;
        node.sleep(S).await;
        if node.index() == 1 {
            let _logs = LogsItsEnd;
            tracing::warn!(target: "store", "two\nlines");
            tracing::trace!(target: "store", "too fine");
            cluster.request(&node.names()[0], Channel(1), "", S).await?;
            node.note("answered");
            std::future::pending::<()>().await;
        }
        Ok(())
    }
    let simulation = Simulation::new(2).system(system).at(3 * S, Act::Crash(1)).client(|client| async move {
        client.sleep(2 * S).await;
        tracing::info!(target: "cluster_of_mine", "asks");
    });
    let saved = Saved::of(&failing(simulation), Duration::ZERO);
    saved.assert_lines(&[
        " 1s node 1 WARN store: two\\nlines",
        "s node 0 DEBUG store: stored key=\"colour\" version=7",
        "s node 1: answered",
        " 2s client 0 INFO cluster_of_mine: asks",
        " 3s node 1 INFO store: dropped",
    ]);
    for noise in ["too fine", "DEBUG cluster_", "INFO cluster_manager", "DEBUG quinn", "cluster::events"] {
        assert!(!saved.trace.contains(noise), "{noise}:\n{}", saved.events);
    }
}

#[test]
fn log_lines_have_the_fields_of_their_spans() {
    async fn system(node: SimNode) -> Result<(), Error> {
        node.start_joining(node.builder())?;
        let id = node.index();
        let query = async {
            // The tasks of both nodes take turns on one thread.
            node.sleep(S * (1 + id as u32)).await;
            tracing::Span::current().record("rows", 3);
            let scan = tracing::debug_span!(target: "engine", "scan", table = "t");
            let _too_fine = tracing::trace_span!(target: "engine", "row").entered();
            scan.in_scope(|| tracing::warn!(target: "engine", tries = 2, "slow"));
            tracing::info!(target: "engine", parent: None, "apart");
            scan
        };
        let scan = query.instrument(tracing::info_span!(target: "engine", "query", id, rows = tracing::field::Empty));
        let scan = scan.await;
        tracing::info!(target: "engine", "outside");
        tracing::info!(target: "engine", parent: &scan, "after its query");
        // This span is still open when the run ends.
        std::future::pending::<()>().instrument(scan).await;
        Ok(())
    }
    let saved = Saved::of(&failing(Simulation::new(2).system(system)), Duration::ZERO);
    for (id, at) in [(0, "1s"), (1, "2s")] {
        saved.assert_lines(&[
            &format!(" {at} node {id} WARN query{{id={id} rows=3}}:scan{{table=\"t\"}}: engine: slow tries=2"),
            &format!(" {at} node {id} INFO engine: apart"),
            &format!(" {at} node {id} INFO engine: outside"),
            &format!(" {at} node {id} INFO query{{id={id} rows=3}}:scan{{table=\"t\"}}: engine: after its query"),
        ]);
    }
}

#[test]
fn the_events_are_the_trace_without_its_packets() {
    let talks = Simulation::new(2).workload(|node| async move { node.note("a packet of biscuits") });
    let saved = Saved::of(&failing(talks), Duration::ZERO);
    let is_packet = |line: &&str| line.split(' ').nth(2) == Some("packet");
    let (packets, others): (Vec<&str>, Vec<&str>) = saved.trace.lines().partition(is_packet);
    assert!(!packets.is_empty());
    assert_eq!(Vec::from_iter(saved.events.lines()), others);
    assert!(saved.report.contains("events.txt"), "{}", saved.report);
}

#[test]
fn shrinking_says_whether_it_ran_out_of_time() {
    let simulation = failing(Simulation::new(1).pause(S..2 * S, 0));
    let hurried = Saved::of(&simulation, Duration::from_nanos(1)).report;
    assert!(hurried.contains("not shrunk below one act") && hurried.contains("ran out of time"), "{hurried}");
    assert!(hurried.contains("SIMULATION_SHRINK"), "{hurried}");
    let finished = Saved::of(&simulation, 600 * S).report;
    assert!(finished.contains("shrunk to 0 acts") && !finished.contains("ran out of time"), "{finished}");
}
