//! Deaths reported by kernels, in both simulated worlds: how soon they are known.

use std::time::Duration;

use cluster_testkit::Act;
use cluster_testkit::net::{Latency, LinkModel};
use cluster_testkit::play::run;
use cluster_testkit::scenario::{Level, Scenario};
use cluster_testkit::world::Reported;
use cluster_types::{EventKind, Finding};
use outside_tools::{first_of, sized};

const S: Duration = Duration::from_secs(1);

/// A cluster in one building.
fn building(nodes: usize) -> Scenario {
    let (low, high) = (Duration::from_micros(100), Duration::from_micros(400));
    let links = LinkModel::lan().with_latency(Latency::Uniform(low, high));
    Scenario { lifelines: true, ..Scenario::new("kernels") }.cluster(nodes).over(links)
}

/// The time after which each other node reported that node 1 failed because its process ended.
fn told(reports: &[Reported], died: Duration) -> Vec<Duration> {
    let ended = |reported: &&Reported| matches!(&reported.kind, EventKind::Failed(_, evidence) if evidence.finding == Some(Finding::ProcessEnded));
    reports.iter().filter(ended).map(|reported| reported.at.since_origin() - died).collect()
}

/// The bound for a killed process in docs/evaluation/guarantees.md, without the time that a real kernel takes.
#[test]
fn all_know_of_a_killed_process_within_fifty_milliseconds() {
    for (level, nodes) in
        first_of(3, [(Level::L0, 3), (Level::L0, 16), (Level::L1, 3), (Level::L0, 64), (Level::L1, 16)])
    {
        for seed in 0..sized(1, 5) {
            let died = 15 * S + Duration::from_millis(137 * seed);
            let scenario = building(nodes).at(died, Act::Crash(1)).then_quiet(10 * S);
            let outcome = run(&scenario, level, seed);
            assert!(outcome.findings.is_empty(), "{level} {nodes} {seed}: {:?}", outcome.findings);
            let told = told(&outcome.reports, died);
            let last = told.iter().max().copied().unwrap_or_default();
            assert_eq!(told.len(), nodes - 1, "{level} {nodes} {seed}");
            assert!(last <= Duration::from_millis(50), "{level} {nodes} {seed}: {last:?}");
        }
    }
}
