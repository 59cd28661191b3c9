//! Tests a cluster with one lying member. Whatever it says, no honest member that can answer may be declared failed or
//! taken to have left, none may give up its name or report a conflict, and a member that dies must be declared failed
//! within about twice the failure timeout.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use cluster_gossip::SwimConfig;
use cluster_testkit::internal::{liar_covers_up, name_of};
use cluster_testkit::net::{Latency, LinkModel};
use cluster_testkit::{EngineWorld, WorldConfig};
use cluster_types::{EventKind, Instant, NodeId, Seed, State};

/// The result of one world.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outcome {
    /// The number of packets in which the liar lied.
    pub lies: u64,
    /// Suspicions that honest members raised against honest members. A liar can cause these.
    pub suspicions: usize,
    /// The time until the last honest member had declared the dead one failed.
    pub declared_after: Option<Duration>,
    /// Violations of the rules above.
    pub findings: Vec<String>,
}

/// The events of a world, drawn from its seed.
#[derive(Debug, Clone)]
struct Timeline {
    nodes: usize,
    latency: (u64, u64),
    loss: f64,
    /// An honest member, and the time after the first lie at which it is killed.
    crash: Option<(usize, Duration)>,
    /// An honest member that is paused for less than the failure timeout, with start and duration.
    pause: Option<(usize, Duration, Duration)>,
    leave: Option<(usize, Duration)>,
    /// A new member joins through this one, which may be the liar.
    join: Option<(usize, Duration)>,
}

/// The number of the liar.
const LIAR: usize = 0;
const SETTLE: Duration = Duration::from_secs(12);
const LIES: Duration = Duration::from_secs(40);
/// How long after the last lie all members must know the truth again.
const TRUTH: Duration = Duration::from_secs(30);
/// With this many nodes or fewer, there are too few helpers to outvote a liar.
const FEW: usize = 4;
/// A leave and a death less than this apart may become known in either order.
const LATE: Duration = Duration::from_secs(7);
/// How long a lone helper can hide a death: it is believed for two seconds, and the next round takes another.
const COVERED: Duration = Duration::from_secs(3);
const STEP: Duration = Duration::from_millis(100);

impl Timeline {
    fn draw(seed: Seed) -> Self {
        let mut draws = seed.stream();
        let mut below = |n: usize| usize::try_from(draws.below(n as u64)).unwrap_or(0);
        // A liar has most power in a small cluster, and a large one takes as long as fifty small ones.
        let nodes = match below(100) {
            0 => 64,
            1..4 => 24,
            _ => [3, 4, 5, 5, 5, 6, 6, 8, 12, 16][below(10)],
        };
        let latency = [(1, 2), (1, 2), (5, 10), (40, 60), (100, 150)][below(5)];
        let loss = [0.0, 0.0, 0.0, 0.02][below(4)];
        let honest = |at: usize| 1 + at % (nodes - 1);
        let (one, two, three) = (below(97), below(89), below(83));
        let ms = |ms: usize| Duration::from_millis(ms as u64);
        let at = |span: usize| ms(1_000 + span);
        let crash = (below(2) == 0).then(|| (honest(one), at(below(20_000))));
        let pause = (below(2) == 0).then(|| (honest(two), at(below(30_000)), ms(500 + below(4_400))));
        let leave = (below(4) == 0).then(|| (honest(three), at(below(20_000))));
        let join = (below(3) == 0).then(|| (below(nodes), at(below(20_000))));
        // At most one of these events happens to each member.
        let crashed = crash.map(|(node, _)| node);
        let paused = pause.filter(|(node, ..)| Some(*node) != crashed);
        let gone = leave.filter(|(node, _)| nodes > 3 && Some(*node) != crashed && Some(*node) != paused.map(|p| p.0));
        let join = join.filter(|(via, _)| Some(*via) != crashed && Some(*via) != gone.map(|(node, _)| node));
        Self { nodes, latency, loss, crash, pause: paused, leave: gone, join }
    }
}

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { nodes, latency: (low, high), loss, crash, pause, leave, join } = self;
        write!(f, "{nodes} nodes, {low} to {high} ms, {} % lost", loss * 100.0)?;
        crash.iter().try_for_each(|(node, at)| write!(f, ", {node} killed after {at:?}"))?;
        pause.iter().try_for_each(|(node, at, span)| write!(f, ", {node} stopped after {at:?} for {span:?}"))?;
        leave.iter().try_for_each(|(node, at)| write!(f, ", {node} leaves after {at:?}"))?;
        join.iter().try_for_each(|(via, at)| write!(f, ", one joins through {via} after {at:?}"))
    }
}

/// Runs one world that contains a liar, with these settings.
#[must_use]
pub fn run_world(swim: &SwimConfig, seed: u64) -> Outcome {
    let course = Timeline::draw(Seed::new(seed).derive("liars", 0));
    let (low, high) = course.latency;
    let latency = Latency::Uniform(Duration::from_millis(low), Duration::from_millis(high));
    let config = WorldConfig { swim: swim.clone(), links: LinkModel::lan().with_latency(latency) };
    let mut world = EngineWorld::new(config.with_loss(course.loss), seed);
    world.start_joined(course.nodes);
    world.run_for(SETTLE);
    let began = world.now();
    let seen = world.trace().len();
    world.begin_to_lie(LIAR);
    let mut passed = Duration::ZERO;
    while passed < LIES {
        play(&mut world, &course, passed);
        world.run_for(STEP);
        passed += STEP;
    }
    let lies = world.lies();
    world.stop_lying();
    world.run_for(TRUTH);
    judge(&world, &course, (began, seen), swim, lies)
}

/// Applies the events that are due in the next tenth of a second.
fn play(world: &mut EngineWorld, course: &Timeline, passed: Duration) {
    let due = |at: Duration| at >= passed && at < passed + STEP;
    if let Some((node, _)) = course.crash.filter(|(_, at)| due(*at)) {
        world.crash(node);
    }
    if let Some((node, at, span)) = course.pause {
        if due(at) {
            world.pause(node);
        } else if due(at + span) {
            world.resume(node);
        }
    }
    if let Some((node, _)) = course.leave.filter(|(_, at)| due(*at)) {
        world.leave(node);
    }
    if let Some((via, _)) = course.join.filter(|(_, at)| due(*at)) {
        world.start(course.nodes, &[via]);
    }
}

fn judge(
    world: &EngineWorld,
    course: &Timeline,
    (began, seen): (Instant, usize),
    swim: &SwimConfig,
    lies: u64,
) -> Outcome {
    let everybody = course.nodes + usize::from(course.join.is_some());
    let numbers: BTreeMap<NodeId, usize> = (0..everybody).map(|i| (name_of(i), i)).collect();
    let crashed = course.crash.map(|(node, at)| (node, began + at));
    let left = course.leave.map(|(node, _)| node);
    let mut outcome = Outcome { lies, ..Outcome::default() };
    let mut declared: BTreeMap<usize, Instant> = BTreeMap::new();
    let mut find = |what: String| outcome.findings.push(format!("{what} ({course})"));
    for reported in world.trace()[seen..].iter().filter(|reported| reported.by != LIAR) {
        let (by, at) = (reported.by, reported.at.since(began));
        if let EventKind::Conflict { node, .. } = &reported.kind {
            find(format!("{by} reports a conflict about {node} after {at:?}"));
            continue;
        }
        let Some(about) = reported.kind.member().and_then(|member| numbers.get(member.node()).copied()) else {
            continue;
        };
        let dead = crashed.filter(|(node, _)| *node == about).map(|(_, at)| at);
        match &reported.kind {
            EventKind::Suspected(..) if about != LIAR && dead.is_none() => outcome.suspicions += 1,
            EventKind::Failed(..) if about == LIAR => {}
            EventKind::Failed(..) => match dead {
                Some(dead) if reported.at >= dead + swim.budget.pause() => {
                    declared.entry(by).or_insert(reported.at);
                }
                Some(_) => find(format!("{by} declared {about} failed after {at:?}, too soon")),
                // A member that missed the leave message may declare the leaving member failed.
                None if left == Some(about) => {}
                None => find(format!("{by} declared {about} failed after {at:?}, though it could answer")),
            },
            EventKind::Left(..) if about != LIAR && left != Some(about) => {
                find(format!("{by} considered {about} to have left after {at:?}"));
            }
            _ => {}
        }
    }
    let honest = |node: usize| node != LIAR && left != Some(node) && crashed.is_none_or(|(dead, _)| dead != node);
    let honest: Vec<usize> = (0..everybody).filter(|node| honest(*node)).collect();
    for node in &honest {
        if world.has_lost_its_name(*node) {
            find(format!("{node} gave up its name"));
        }
        for about in honest.iter().filter(|about| *about != node) {
            let held = world.member(*node, *about).map(|member| member.state());
            if held != Some(State::Alive) {
                find(format!("{node} sees {about} as {held:?} half a minute after the last lie"));
            }
        }
    }
    if let Some((dead, at)) = crashed {
        // With few members left, the liar may claim as a helper that it has heard the dead member.
        let gone_before = course.leave.is_some_and(|(_, left)| left < course.crash.map_or(left, |(_, at)| at) + LATE);
        let few = course.nodes - usize::from(gone_before) <= FEW;
        let judges = honest.iter().filter(|judge| !few && **judge < course.nodes);
        // New members are not checked: they learn of the death from the others.
        for judge in judges {
            let stopped = course.pause.filter(|(node, ..)| node == judge).map_or(Duration::ZERO, |(.., span)| span);
            let covered = if liar_covers_up(world) { COVERED } else { Duration::ZERO };
            let limit = swim.budget.total() * 2 + stopped + covered + Duration::from_millis(3_500);
            match declared.get(judge) {
                Some(then) if *then <= at + limit => {}
                Some(then) => find(format!("{judge} declared dead node {dead} failed after {:?}", then.since(at))),
                None => find(format!("{judge} never declared dead node {dead} failed")),
            }
        }
        outcome.declared_after = declared.values().max().map(|last| last.since(at));
    }
    outcome
}
