//! What is sent between two living processes arrives: after restarts, and on saturated links.

use std::time::Duration;

use cluster_testkit::Act;
use cluster_testkit::net::{Bandwidth, Latency, LinkModel};
use cluster_testkit::scenario::{Limits, Load, Scenario};
use cluster_types::Rng;

use super::{ms, one_of, others, secs, settled};

/// Ends a node's process, by a kill or as planned, and starts the next one, perhaps at another address. Returns when.
fn restart(scenario: Scenario, draws: &mut Rng, node: usize, at: Duration) -> (Scenario, Duration) {
    let seeds = others(scenario.nodes(), &[node]);
    let (end, back) = match draws.below(3) {
        // A shutdown may take eight seconds.
        0 => (Act::GoAway { node, back_within_ms: 20_000 }, at + ms(9_000 + draws.below(3_000))),
        _ => (Act::Crash(node), at + ms(100 + draws.below(5_000))),
    };
    let mut scenario = scenario.at(at, end);
    if draws.below(2) == 0 {
        scenario = scenario.at(back, Act::Move(node));
    }
    (scenario.at(back, Act::Start { node, seeds }), back)
}

/// One node sends to another before, during and right after each of its restarts.
pub(super) fn restarts(draws: &mut Rng) -> Scenario {
    let nodes = 3 + draws.below(3) as usize;
    let (mut scenario, mut at) = (Scenario::new("").cluster(nodes), settled(draws));
    for _ in 0..3 {
        let to = one_of(draws, nodes);
        let from = (to + 1) % nodes;
        let send = || Act::Burst { from, to, messages: 3 };
        let back;
        (scenario, back) = restart(scenario.at(at, send()), draws, to, at + secs(1));
        if draws.below(2) == 0 {
            scenario = scenario.at(back - ms(50), send());
        }
        for after in [20 + draws.below(100), 300 + draws.below(500), 1_500] {
            scenario = scenario.at(back + ms(after), send());
        }
        at = back + secs(12);
    }
    scenario.then_quiet(secs(45))
}

/// The credit of a stream, and a cluster with it. Most seeds have a sixteenth of the usual sizes, which costs as much less.
fn cluster(draws: &mut Rng) -> (usize, Scenario) {
    let window: u32 = if draws.below(16) == 0 { 1 << 20 } else { 64 << 10 };
    let mut limits = Limits::default();
    limits.stream_window = Some(window);
    let mut scenario = Scenario { limits, ..Scenario::new("").cluster(3) };
    if draws.below(2) == 0 {
        let bytes_per_s = 8 * u64::from(window);
        let bandwidth = Some(Bandwidth { bytes_per_s, queue_bytes: bytes_per_s / 16 });
        let latency = Latency::Constant(ms(1 + draws.below(20)));
        scenario = scenario.over(LinkModel { bandwidth, ..LinkModel::lan().with_latency(latency) });
    }
    (window as usize, scenario)
}

/// Longer than everything may take, and than unread streams are held.
const QUIET: Duration = secs(165);

pub(super) fn long_requests(draws: &mut Rng) -> Scenario {
    let (window, scenario) = cluster(draws);
    let load = if draws.below(2) == 0 { Load::Echoes } else { Load::SlowEchoes };
    let act = Act::Saturate { from: 0, to: 1, load, count: 64 + draws.below(32), bytes: 2 * window };
    scenario.at(settled(draws), act).then_quiet(QUIET).expecting(|e| e.no_failures = true)
}

pub(super) fn saturated(draws: &mut Rng) -> Scenario {
    let (window, mut scenario) = cluster(draws);
    let mut loads =
        [Load::Echoes, Load::SlowEchoes, Load::LongReplies, Load::Messages, Load::Uploads, Load::UnreadStreams];
    draws.shuffle(&mut loads);
    let mut at = settled(draws);
    for (n, load) in loads.into_iter().take(4).enumerate() {
        let (from, to) = if draws.below(3) == 0 { (1, 0) } else { (0, 1) };
        let bytes = window / 2 + draws.below(3 * window as u64 / 2) as usize;
        scenario = scenario.at(at, Act::Saturate { from, to, load, count: 16 + draws.below(48), bytes });
        at += ms(draws.below(2_000));
        if n == 2 && draws.below(4) == 0 {
            (scenario, at) = restart(scenario, draws, 1, at);
            at += secs(1);
        }
    }
    scenario.then_quiet(QUIET)
}

/// With the usual credit, because a smaller one holds too few packets to matter.
pub(super) fn lagging_readers(draws: &mut Rng) -> Scenario {
    let mut limits = Limits::default();
    limits.stream_window = Some(1 << 20);
    let paths = LinkModel::lan().with_loss(0.01 * draws.below(2) as f64);
    let (scenario, at) = (Scenario { limits, ..Scenario::new("").cluster(3) }.over(paths), settled(draws));
    let bytes = 800_000 + draws.below(500_000) as usize;
    let events = Act::Saturate { from: 0, to: 1, load: Load::LaggingReaders, count: 1 + draws.below(2), bytes };
    let beside = Act::Saturate { from: 0, to: 1, load: Load::SlowEchoes, count: 6, bytes: 50_000 };
    scenario.at(at, events).at(at + ms(draws.below(3_000)), beside).then_quiet(QUIET)
}
