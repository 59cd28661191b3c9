//! One scenario at several fidelities: the engine world and the complete stack must reach the same verdicts at about
//! the same time. If they do not, one of the two worlds is wrong.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_sim::catalogue::entry;
use cluster_testkit::Act;
use cluster_testkit::internal::LoopbackWorld;
use cluster_testkit::play::{Outcome, run};
use cluster_testkit::scenario::{Level, Scenario};
use cluster_testkit::world::Reported;
use cluster_types::EventKind;

/// A probe period.
const PERIOD: Duration = Duration::from_secs(1);

/// In addition to a period, the delay of a vote: it waits for the next gossip tick at most.
const WAY: Duration = Duration::from_millis(200);

/// The verdicts: which node first reported which member as failed or left, and when.
fn verdicts(outcome: &Outcome) -> BTreeMap<(usize, String), Duration> {
    let mut verdicts = BTreeMap::new();
    for Reported { at, by, kind } in &outcome.reports {
        if let EventKind::Failed(member, _) | EventKind::Left(member) = kind {
            let key = (*by, format!("{} {}", kind.as_str(), member.node()));
            verdicts.entry(key).or_insert(at.since_origin());
        }
    }
    verdicts
}

/// The same schedule in the engine world, on the simulated stack, and over real sockets in real time. The verdicts must
/// be the same, and the simulated times close to the real ones.
#[test]
fn real_sockets_give_the_same_verdicts() {
    let s = Duration::from_secs;
    let scenario = Scenario::new("three levels")
        .cluster(4)
        .at(s(3), Act::Pause(1))
        .at(s(5), Act::Crash(3))
        .at(s(7), Act::Resume(1))
        .at(s(14), Act::Leave(2))
        .at(s(15), Act::StartAt { node: 4, place: 3, seeds: vec![0] })
        .then_quiet(s(5))
        .expecting(|e| e.met_within_ms = Some(4_000));
    assert!(LoopbackWorld::can_play(&scenario));
    let outcomes = [Level::L0, Level::L1, Level::L2].map(|level| run(&scenario, level, 1));
    for (level, outcome) in ["L0", "L1", "L2"].iter().zip(&outcomes) {
        assert!(outcome.findings.is_empty(), "at {level}: {:?}", outcome.findings);
    }
    let until = Duration::from_millis(scenario.until_ms);
    let [l0, l1, l2] = outcomes.map(|outcome| {
        let all = verdicts(&outcome).into_iter();
        // The new node may start too late to hear of the leave.
        all.filter(|((by, _), at)| *at < until && *by < 4).collect::<BTreeMap<_, _>>()
    });
    // Three nodes report the crash, and two of them the leave.
    assert_eq!(l1.len(), 5, "{l1:?}");
    assert_eq!(l0.keys().collect::<Vec<_>>(), l1.keys().collect::<Vec<_>>());
    assert_eq!(l1.keys().collect::<Vec<_>>(), l2.keys().collect::<Vec<_>>());
    for (verdict, at) in &l1 {
        let apart = at.abs_diff(l2[verdict]);
        // A real machine has other work to do, and a node that notices this waits one period longer.
        assert!(apart <= 2 * PERIOD, "{verdict:?} at {at:?} simulated, and at {:?} in reality", l2[verdict]);
    }
}

#[test]
fn both_levels_give_the_same_verdicts_within_a_period() {
    let names = [
        "crash-one",
        "slow-restart",
        "halves",
        "isolate-long",
        "isolate-short",
        "pauses",
        "all-leave",
        "quick-restart",
    ];
    let mut compared = 0;
    for (name, seed) in names.into_iter().flat_map(|name| (1..=3).map(move |seed| (name, seed))) {
        let scenario = entry(name).unwrap().scenario(seed);
        let [l0, l1] = [Level::L0, Level::L1].map(|level| run(&scenario, level, seed));
        for (level, outcome) in [("L0", &l0), ("L1", &l1)] {
            assert!(outcome.findings.is_empty(), "{name} {seed} at {level}: {:?}", outcome.findings);
        }
        let (l0, l1) = (verdicts(&l0), verdicts(&l1));
        // At the end of an L1 run, all nodes leave, which is not part of the scenario.
        let until = Duration::from_millis(scenario.until_ms);
        let l1: BTreeMap<_, _> = l1.into_iter().filter(|(_, at)| *at < until).collect();
        assert_eq!(l0.keys().collect::<Vec<_>>(), l1.keys().collect::<Vec<_>>(), "{name} {seed}");
        for (verdict, at) in &l0 {
            let apart = at.abs_diff(l1[verdict]);
            assert!(apart <= PERIOD + WAY, "{name} {seed}: {verdict:?} at {at:?} and at {:?}", l1[verdict]);
            compared += 1;
        }
    }
    assert!(compared > 100, "only {compared} verdicts were compared");
}
