//! Checks what nodes say about their own standing. While a node sees itself in good standing, no other node in good
//! standing may hold it to have failed, and it must lose its good standing half a second before such a verdict. So a
//! store that checks its standing before each answer never returns stale data.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use cluster_failure::STANDING_MARGIN;
use cluster_gossip::{MajorityStanding, SwimConfig};
use cluster_testkit::internal::EngineWorldInternals;
use cluster_testkit::net::{Latency, LinkModel};
use cluster_testkit::scenario::PathFault;
use cluster_testkit::{EngineWorld, WorldConfig};
use cluster_types::{Seed, State};

/// The result of one world.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outcome {
    /// How often a node in good standing declared a living member failed.
    pub declared: usize,
    /// The share of time, in thousandths, during which the nodes that could answer were in good standing.
    pub good: u64,
    /// Violations of the rules above.
    pub findings: Vec<String>,
}

/// One temporary fault.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Trouble {
    Stop(usize),
    Kill(usize),
    /// Drops packets from the first group to the second and, if the flag is set, also in the other direction.
    Cut(Vec<usize>, Vec<usize>, bool),
}

/// The events of a world, drawn from its seed.
#[derive(Debug, Clone)]
struct Timeline {
    nodes: usize,
    latency: (u64, u64),
    loss: f64,
    troubles: Vec<(Duration, Duration, Trouble)>,
}

/// The offset from a fault's number to that of the opposite direction.
const BACK: u32 = 100;
const SETTLE: Duration = Duration::from_secs(12);
const STEP: Duration = Duration::from_millis(25);
/// The time between the end of a partition and the start of the next, unless partitions may overlap.
const MENDED: Duration = Duration::from_secs(10);
/// How long after the last fault all nodes must be in good standing again.
const CALM: Duration = Duration::from_secs(40);

impl Timeline {
    fn draw(seed: Seed, partitions: Partitions) -> Self {
        let mut draws = seed.stream();
        let mut below = |n: usize| usize::try_from(draws.below(n as u64)).unwrap_or(0);
        let nodes = [2, 3, 3, 4, 5, 5, 6, 7, 9, 11, 12, 16, 24, 40][below(14)];
        let latency = [(1, 2), (1, 2), (5, 10), (40, 60), (100, 150)][below(5)];
        let loss = [0.0, 0.0, 0.0, 0.02][below(4)];
        let mut troubles = Vec::new();
        let mut mended_at = Duration::ZERO;
        for _ in 0..=below(3) {
            let at = Duration::from_millis(below(20_000) as u64);
            let span = Duration::from_millis(500 + below(20_000) as u64);
            // Splits off a group of one, a few, or about half of the nodes.
            let size = [1, 1, 1 + below(nodes / 2 + 1), nodes / 2][below(4)].clamp(1, nodes - 1);
            let first = below(nodes);
            let stride = [1, 1, 3][below(3)];
            let mut group: Vec<usize> = (0..size).map(|i| (first + i * stride) % nodes).collect();
            group.sort_unstable();
            group.dedup();
            let others: Vec<usize> = (0..nodes).filter(|node| !group.contains(node)).collect();
            let some: Vec<usize> = others.iter().copied().filter(|_| below(3) > 0).collect();
            let trouble = match below(8) {
                0 | 1 => Trouble::Stop(first),
                2 => Trouble::Kill(first),
                3 | 4 => Trouble::Cut(group, others, true),
                5 => Trouble::Cut(group, others, false),
                // The remaining nodes hear both sides.
                6 => Trouble::Cut(group, some, true),
                _ => Trouble::Cut(some, group, false),
            };
            let follows = partitions == Partitions::Follow && matches!(trouble, Trouble::Cut(..));
            let at = if follows { mended_at + at } else { at };
            if follows {
                mended_at = at + span + MENDED;
            }
            troubles.push((at, span, trouble));
        }
        Self { nodes, latency, loss, troubles }
    }

    /// The time when the last fault ends.
    fn ends(&self) -> Duration {
        self.troubles.iter().map(|(at, span, _)| *at + *span).max().unwrap_or_default()
    }

    fn killed(&self) -> Vec<usize> {
        let killed = self.troubles.iter().filter_map(|(.., trouble)| match trouble {
            Trouble::Kill(node) => Some(*node),
            _ => None,
        });
        let mut killed: Vec<usize> = killed.collect();
        killed.sort_unstable();
        killed.dedup();
        killed
    }
}

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { nodes, latency: (low, high), loss, troubles } = self;
        write!(f, "{nodes} nodes, {low} to {high} ms, {} % lost", loss * 100.0)?;
        troubles.iter().try_for_each(|(at, span, trouble)| write!(f, "; {trouble:?} after {at:?} for {span:?}"))
    }
}

/// How partitions follow each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Partitions {
    /// One after the other, with time in between for the nodes to find each other again.
    Follow,
    /// Partitions may also overlap, so that they begin and end while members change sides. Only a consensus protocol
    /// could then know which side has a majority: the promise is broken in a few of ten thousand worlds.
    Overlap,
}

/// Runs one world with these settings.
#[must_use]
pub fn run_world(swim: &SwimConfig, partitions: Partitions, seed: u64) -> Outcome {
    let course = Timeline::draw(Seed::new(seed).derive("standings", 0), partitions);
    let (low, high) = course.latency;
    let latency = Latency::Uniform(Duration::from_millis(low), Duration::from_millis(high));
    let config = WorldConfig { swim: swim.clone(), links: LinkModel::lan().with_latency(latency) };
    let mut world = EngineWorld::new(config.with_loss(course.loss), seed);
    world.start_joined(course.nodes);
    (0..course.nodes).for_each(|node| world.keep_standing(node));
    world.run_for(SETTLE);
    let mut watch = Watch::new(course.nodes);
    watch.everybody_is_good(&world, "before anything happens");
    let mut passed = Duration::ZERO;
    while passed < course.ends() + CALM {
        course.play(&mut world, passed);
        world.run_for(STEP);
        passed += STEP;
        watch.look(&world, passed);
    }
    if 2 * course.killed().len() < course.nodes {
        watch.everybody_is_good(&world, "when all is over");
    }
    let mut outcome = watch.outcome;
    outcome.good = watch.good * 1_000 / watch.looked.max(1);
    outcome.findings.truncate(5);
    outcome.findings.iter_mut().for_each(|what| *what += &format!(" ({course})"));
    outcome
}

impl Timeline {
    /// Applies the events that are due in the next step.
    fn play(&self, world: &mut EngineWorld, passed: Duration) {
        for (id, (at, span, trouble)) in (1..).zip(&self.troubles) {
            let due = |at: Duration| at >= passed && at < passed + STEP;
            match trouble {
                Trouble::Kill(node) if due(*at) => world.crash(*node),
                Trouble::Stop(node) if due(*at) => world.pause(*node),
                Trouble::Stop(node) if due(*at + *span) => world.resume(*node),
                Trouble::Cut(from, to, both) if due(*at) => {
                    world.fault(id, from, to, &PathFault::Cut);
                    if *both {
                        world.fault(id + BACK, to, from, &PathFault::Cut);
                    }
                }
                Trouble::Cut(..) if due(*at + *span) => [id, id + BACK].into_iter().for_each(|id| world.mend(id)),
                _ => {}
            }
        }
    }
}

/// Checks all nodes at every step.
#[derive(Debug)]
struct Watch {
    /// The nodes in good standing at the last steps, for as long as the margin lasts.
    recent: VecDeque<Vec<bool>>,
    /// For each node, the members that it holds to have failed and acted on while in good standing.
    failed: Vec<Vec<bool>>,
    looked: u64,
    good: u64,
    outcome: Outcome,
}

impl Watch {
    fn new(nodes: usize) -> Self {
        let failed = vec![vec![false; nodes]; nodes];
        Self { recent: VecDeque::new(), failed, looked: 0, good: 0, outcome: Outcome::default() }
    }

    fn look(&mut self, world: &EngineWorld, passed: Duration) {
        let nodes = self.failed.len();
        let good: Vec<bool> = (0..nodes).map(|node| world.is_running(node) && is_good(world, node)).collect();
        let able = (0..nodes).filter(|node| world.is_running(*node) && !world.is_stopped(*node));
        let able: Vec<usize> = able.collect();
        self.looked += able.len() as u64;
        self.good += able.iter().filter(|node| good[**node]).count() as u64;
        for &judge in &able {
            for about in (0..nodes).filter(|about| *about != judge && world.is_running(*about)) {
                let failed = world.state(judge, about) == Some(State::Failed);
                // A node that is not in good standing does not act on its verdicts.
                let acts = failed && good[judge];
                let is_new = acts && !self.failed[judge][about];
                self.failed[judge][about] = failed && (acts || self.failed[judge][about]);
                if !acts {
                    continue;
                }
                self.outcome.declared += usize::from(is_new);
                if good[about] {
                    self.find(format!("{judge} sees {about} as failed after {passed:?}, both in good standing"));
                } else if is_new && self.recent.iter().any(|good| good[about]) {
                    self.find(format!("{about} was warned too late that {judge} would declare it after {passed:?}"));
                }
            }
        }
        self.recent.push_back(good);
        // Events within a step are only seen at its end.
        if self.recent.len() as u32 > (STANDING_MARGIN.as_millis() / STEP.as_millis()) as u32 - 2 {
            self.recent.pop_front();
        }
    }

    fn everybody_is_good(&mut self, world: &EngineWorld, when: &str) {
        for node in (0..self.failed.len()).filter(|node| world.is_running(*node) && !is_good(world, *node)) {
            let standing = world.engine(node).standing(world.now());
            self.find(format!("{node} is not in good standing {when}: {standing:?}"));
        }
    }

    fn find(&mut self, what: String) {
        self.outcome.findings.push(what);
    }
}

fn is_good(world: &EngineWorld, node: usize) -> bool {
    matches!(world.engine(node).standing(world.now()), MajorityStanding::Good { .. })
}
