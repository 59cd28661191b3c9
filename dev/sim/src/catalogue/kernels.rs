//! What kernels report about processes, and what others forge in their name.

use std::time::Duration;

use cluster_testkit::Act;
use cluster_testkit::scenario::Scenario;
use cluster_types::Rng;

use super::{few, ms, one_of, secs, settled, some_of};

fn with_lifelines() -> Scenario {
    Scenario { lifelines: true, ..Scenario::new("") }
}

/// The paths may have a round trip of 120 ms, and `buggify!` may delay the loops: detection still takes a fraction of
/// the failure timeout.
pub(super) fn killed(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let at = settled(draws);
    let killed = one_of(draws, nodes);
    let scenario = with_lifelines().cluster(nodes).at(at, Act::Crash(killed)).then_quiet(secs(30));
    scenario.expecting(|e| e.crash_known_within_ms = Some(2_000))
}

/// Killed and paused nodes are equally silent, but only the killed one is dead.
pub(super) fn killed_or_stopped(draws: &mut Rng) -> Scenario {
    let nodes = 5 + few(draws);
    let at = settled(draws);
    let chosen = some_of(draws, nodes, 3);
    let mut scenario = with_lifelines().cluster(nodes).at(at, Act::Crash(chosen[0]));
    for &node in &chosen[1..] {
        let at = at + ms(draws.below(500));
        scenario = scenario.at(at, Act::Pause(node)).at(at + ms(500 + draws.below(4_500)), Act::Resume(node));
    }
    scenario.then_quiet(secs(30)).expecting(|e| e.crash_known_within_ms = Some(2_500))
}

/// A proxy restarts or a firewall rejects connections: some or all observers hear that the process has ended.
pub(super) fn forged_ends(draws: &mut Rng) -> Scenario {
    let nodes = few(draws);
    let mut at = settled(draws);
    let mut scenario = with_lifelines().cluster(nodes);
    for _ in 0..3 {
        let deceived = 1 + usize::try_from(draws.below(nodes as u64)).unwrap_or(0);
        let (about, at_whom) = (one_of(draws, nodes), some_of(draws, nodes, deceived));
        scenario = scenario.at(at, Act::Forge { at: at_whom, about, orderly: draws.below(3) > 0, refused: true });
        at += Duration::from_secs(5);
        scenario = scenario.at(at, Act::Heal);
    }
    scenario.then_quiet(secs(30)).expecting(|e| e.no_failures = true)
}

/// If a single observer hears of the end, it counts as an ordinary suspicion. If a proxy restarts, all lifelines end,
/// but the kernel still accepts new ones.
pub(super) fn forged_of_stopped(draws: &mut Rng) -> Scenario {
    let nodes = 3 + few(draws);
    let at = settled(draws);
    let chosen = some_of(draws, nodes, 2);
    let span = ms(500 + draws.below(4_500));
    let refused = draws.below(2) == 0;
    let at_whom = if refused { vec![chosen[1]] } else { (0..nodes).collect() };
    let forged = Act::Forge { at: at_whom, about: chosen[0], orderly: true, refused };
    with_lifelines()
        .cluster(nodes)
        .at(at, Act::Pause(chosen[0]))
        .at(at + ms(draws.below(400)), forged)
        .at(at + span, Act::Resume(chosen[0]))
        .then_quiet(secs(30))
        .expecting(|e| e.no_failures = true)
}
