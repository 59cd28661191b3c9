//! Tests nodes that return after an absence, in which they may have declared all others failed. No node that was
//! reachable all along may be declared failed because of them, even if one of them lies.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_gossip::SwimConfig;
use cluster_testkit::internal::name_of;
use cluster_testkit::net::{Latency, LinkModel};
use cluster_testkit::scenario::PathFault;
use cluster_testkit::{EngineWorld, WorldConfig};
use cluster_types::{EventKind, Instant, NodeId, Seed, State};

/// The way in which nodes are away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absence {
    /// No packets pass between them and the others.
    Cut,
    /// They receive nothing from the others, but can still send.
    Deaf,
    /// They do not run.
    Stopped,
    /// They run, and their network calls block.
    Blocked,
}

/// Ids of the faults: from the nodes that are away, and to them.
const THERE: u32 = 1;
const BACK: u32 = 2;

impl Absence {
    /// Takes `them` away from the `others`. Uses the fault ids 1 and 2.
    pub fn begin(self, world: &mut EngineWorld, them: &[usize], others: &[usize]) {
        match self {
            Self::Cut => {
                world.fault(THERE, them, others, &PathFault::Cut);
                world.fault(BACK, others, them, &PathFault::Cut);
            }
            Self::Deaf => world.fault(BACK, others, them, &PathFault::Cut),
            Self::Stopped => them.iter().for_each(|i| world.pause(*i)),
            Self::Blocked => them.iter().for_each(|i| world.hold_io(*i)),
        }
    }

    /// Brings them back. Other faults stay.
    pub fn end(self, world: &mut EngineWorld, them: &[usize]) {
        match self {
            Self::Cut | Self::Deaf => [THERE, BACK].into_iter().for_each(|id| world.mend(id)),
            Self::Stopped => them.iter().for_each(|i| world.resume(*i)),
            Self::Blocked => them.iter().for_each(|i| world.release_io(*i)),
        }
    }
}

/// The events of a world, drawn from its seed.
#[derive(Debug)]
struct Timeline {
    nodes: usize,
    latency_ms: (u64, u64),
    /// This many of the first nodes are away.
    away: usize,
    how: Absence,
    span: Duration,
    /// Whether the first node lies when it is back.
    lies: bool,
}

impl Timeline {
    fn draw(seed: Seed) -> Self {
        let mut draws = seed.stream();
        let mut below = |n: u64| usize::try_from(draws.below(n)).unwrap_or(0);
        let nodes = match below(2_500) {
            0 => 1_000,
            1..5 => 128,
            5..25 => 64,
            25..125 => 24,
            _ => [3, 4, 5, 6, 8, 12, 16][below(7)],
        };
        // Half of a thousand take as long as all other worlds together.
        let away = if nodes > 128 { 1 } else { [1, 2, nodes / 3, nodes / 2][below(4)].min(nodes / 2) };
        let latency_ms = [(1, 2), (5, 10), (40, 60), (100, 150), (250, 300)][below(5)];
        let how = [Absence::Cut, Absence::Deaf, Absence::Stopped, Absence::Blocked][below(4)];
        // Around a verdict, around the end of the links, and now and then much longer.
        let longest_ms = if below(20) == 0 { 599_000 } else { [10_000, 30_000, 70_000][below(3)] };
        let span = Duration::from_millis(1_000 + below(longest_ms) as u64);
        Self { nodes, latency_ms, away, how, span, lies: below(3) == 0 }
    }
}

/// Runs one world, with `lan()` or, over the longest paths, `wan()`. Returns the violations.
#[must_use]
pub fn run_world(seed: u64) -> Vec<String> {
    let course = Timeline::draw(Seed::new(seed).derive("returns", 0));
    let (low, high) = course.latency_ms;
    let swim = if high > 150 { SwimConfig::wan() } else { SwimConfig::lan() };
    let latency = Latency::Uniform(Duration::from_millis(low), Duration::from_millis(high));
    let budget = swim.budget.total();
    let mut world = EngineWorld::new(WorldConfig { swim, links: LinkModel::lan().with_latency(latency) }, seed);
    world.start_joined(course.nodes);
    world.run_for(budget * 2 + Duration::from_millis(seed % 1_000));
    let (them, others): (Vec<usize>, Vec<usize>) = (0..course.nodes).partition(|i| *i < course.away);
    course.how.begin(&mut world, &them, &others);
    world.run_for(course.span);
    course.how.end(&mut world, &them);
    let back = world.now();
    if course.lies {
        world.begin_to_lie(0);
    }
    world.run_for(budget * 3);
    world.stop_lying();
    // A single vote convicts after six failure timeouts.
    world.run_for(budget * 7);
    judge(&world, &course, back).into_iter().map(|what| format!("{what} ({course:?})")).collect()
}

fn judge(world: &EngineWorld, course: &Timeline, back: Instant) -> Vec<String> {
    let stayed: BTreeMap<NodeId, usize> = (course.away..course.nodes).map(|i| (name_of(i), i)).collect();
    let wrong = world.trace().iter().filter(|reported| reported.by >= course.away).filter_map(|reported| {
        let EventKind::Failed(member, _) = &reported.kind else { return None };
        let (by, about, at) = (reported.by, stayed.get(member.node())?, reported.at);
        Some(format!("{by} declared {about} failed at {at:?}, although neither was away; the return was at {back:?}"))
    });
    let honest = || usize::from(course.lies)..course.nodes;
    let pairs = honest().flat_map(|by| honest().map(move |about| (by, about)));
    let apart = pairs.filter(|(by, about)| world.state(*by, *about) != Some(State::Alive));
    wrong.chain(apart.map(|(by, about)| format!("in the end, {by} does not consider {about} alive"))).collect()
}
