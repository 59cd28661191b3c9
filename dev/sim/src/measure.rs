//! Measures membership: what a cluster of a given size costs at rest, how soon it detects a crash, how far apart its
//! members learn of it, and what it gets wrong. Each sample is one world of engines in virtual time, reproducible from
//! its seed; a cell of a table combines several samples.

mod cell;
mod plot;
mod spread;
mod table;
mod worst;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_gossip::SwimConfig;
use cluster_types::{EventKind, Instant, Seed, State};

use cluster_testkit::internal::name_of;
use cluster_testkit::net::{Latency, LinkModel};
use cluster_testkit::{EngineWorld, WorldConfig};

pub(crate) use cell::Outcome;
pub(crate) use plot::html;
pub(crate) use table::{markdown, phases};
pub(crate) use worst::{Day, Trouble, run_world, worst_days};

/// The one-way delay of packets, anywhere between the two limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Path {
    low: Duration,
    high: Duration,
}

impl Path {
    /// Within one machine.
    pub(crate) const HOST: Self = Self::between_us(200, 200);
    /// A local network.
    pub(crate) const LAN: Self = Self::between_us(1_000, 2_000);
    /// Between buildings in one city.
    pub(crate) const METRO: Self = Self::between_us(5_000, 10_000);
    /// Within a continent.
    pub(crate) const CONTINENT: Self = Self::between_us(40_000, 60_000);
    /// To the other side of the world.
    pub(crate) const WORLD: Self = Self::between_us(130_000, 170_000);

    pub(crate) const fn between_us(low: u64, high: u64) -> Self {
        Self { low: Duration::from_micros(low), high: Duration::from_micros(high) }
    }

    fn links(self, loss: f64) -> LinkModel {
        LinkModel::lan().with_latency(Latency::Uniform(self.low, self.high)).with_loss(loss)
    }
}

impl std::fmt::Display for Path {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ms = |span: Duration| span.as_secs_f64() * 1e3;
        if self.low == self.high {
            write!(f, "{} ms", ms(self.low))
        } else {
            write!(f, "{} to {} ms", ms(self.low), ms(self.high))
        }
    }
}

/// The conditions of a measurement.
#[derive(Debug, Clone)]
pub(crate) struct Conditions {
    /// The number of nodes.
    pub(crate) nodes: usize,
    /// The paths between them.
    pub(crate) path: Path,
    /// The share of packets that are lost, 0 to 1.
    pub(crate) loss: f64,
    /// Stops some nodes for five seconds, several times.
    pub(crate) pauses: bool,
    /// The settings of every node.
    pub(crate) swim: SwimConfig,
    /// How long each world is observed at rest.
    pub(crate) rest: Duration,
    /// The number of crashes in each world.
    pub(crate) crashes: usize,
    /// The seed of the first world; the others use the following ones.
    pub(crate) seed: u64,
    /// The number of worlds.
    pub(crate) worlds: u64,
}

impl Conditions {
    /// Five worlds, each at rest for a minute, with up to five crashes each, and two from 1,000 nodes on.
    pub(crate) fn new(nodes: usize, path: Path, loss: f64, swim: SwimConfig, seed: u64) -> Self {
        let crashes = if nodes < 1_000 { (nodes / 4).clamp(1, 5) } else { 2 };
        Self { nodes, path, loss, pauses: false, swim, rest: Duration::from_secs(60), crashes, seed, worlds: 5 }
    }

    /// The same with pauses.
    pub(crate) fn with_pauses(self) -> Self {
        Self { pauses: true, ..self }
    }

    /// The phase of the probe period at which crash `k` of a world happens. All crashes of a cell are spread evenly
    /// over the period, and are not ordered by world or node.
    fn phase(&self, world: u64, k: usize) -> f64 {
        let all = self.worlds as f64 * self.crashes as f64;
        (k as f64 * self.worlds as f64 + world as f64 + 0.5) / all
    }
}

/// One crash, and when the other nodes declared it. `None` if that took longer than a minute.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Crash {
    /// When the first node declared it.
    pub(crate) first: Option<Duration>,
    /// When half of them had.
    pub(crate) half: Option<Duration>,
    /// When all of them had.
    pub(crate) all: Option<Duration>,
}

impl Crash {
    fn new(reported_at: &[Instant], others: usize, since: Instant) -> Self {
        let nth = |n: usize| n.checked_sub(1).and_then(|i| reported_at.get(i)).map(|at| at.since(since));
        Self { first: nth(1), half: nth(others.div_ceil(2)), all: nth(others) }
    }

    /// From the first verdict to the last.
    pub(crate) fn apart(&self) -> Option<Duration> {
        self.all.zip(self.first).map(|(all, first)| all - first)
    }
}

/// The results of one world.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Sample {
    /// Bytes on the wire that a node sends per second at rest.
    pub(crate) bytes: f64,
    /// Membership datagrams that a node sends per second at rest.
    pub(crate) datagrams: f64,
    /// The crashes, one after the other.
    pub(crate) crashes: Vec<Crash>,
    /// From a leave until all other nodes knew of it; `None` after a minute.
    pub(crate) leave: Option<Duration>,
    /// Live nodes that were declared failed.
    pub(crate) false_failed: usize,
    /// Live nodes that were suspected.
    pub(crate) false_suspected: usize,
    /// The virtual time during which errors were counted.
    pub(crate) watched: Duration,
}

const SETTLE: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(60);
/// How many nodes are paused at once, in clusters of any size: ten observers suspect each of them, and every node
/// learns of each suspicion.
const PAUSED_MAX: usize = 20;
const PAUSE: Duration = Duration::from_secs(5);

/// Runs world number `world` of its cell: a rest, pauses if requested, crashes, and a leave.
#[must_use]
pub(crate) fn measure(conditions: &Conditions, world: u64) -> Sample {
    let Conditions { nodes, rest, pauses, crashes, .. } = *conditions;
    let seed = conditions.seed + world;
    let mut sim = begin(conditions, seed);
    sim.run_for(SETTLE);
    let before = sim.sent();
    sim.run_for(rest);
    let sent = sim.sent() - before;
    let share = nodes as f64 * rest.as_secs_f64();
    if pauses {
        pause_some(&mut sim, nodes, seed);
    }
    let fallen = (0..crashes).map(|k| crash(&mut sim, conditions, k, conditions.phase(world, k))).collect();
    let since = sim.now();
    sim.leave(crashes);
    let listeners = nodes - crashes - 1;
    let reported_at = reports_until(&mut sim, crashes, listeners, |kind| matches!(kind, EventKind::Left(_)));
    let leave = reported_at.last().filter(|_| reported_at.len() == listeners).map(|at| at.since(since));
    let (false_failed, false_suspected) = mistakes(&sim, crashes);
    let watched = sim.now().since(Instant::ORIGIN);
    let (bytes, datagrams) = (sent.wire as f64 / share, sent.datagrams as f64 / share);
    Sample { bytes, datagrams, crashes: fallen, leave, false_failed, false_suspected, watched }
}

/// One crash after a rest, at this phase of a probe period: worlds with the same seed differ in nothing else.
#[must_use]
pub(crate) fn crash_at(conditions: &Conditions, seed: u64, phase: f64) -> Crash {
    let mut sim = begin(conditions, seed);
    sim.run_for(SETTLE);
    crash(&mut sim, conditions, 0, phase)
}

fn begin(conditions: &Conditions, seed: u64) -> EngineWorld {
    let links = conditions.path.links(conditions.loss);
    let mut sim = EngineWorld::new(WorldConfig { swim: conditions.swim.clone(), links }, seed);
    sim.start_joined(conditions.nodes);
    sim
}

/// Waits for the start of the world's next probe period and `phase` of that period, then crashes node `k`, which all
/// running nodes must declare failed.
fn crash(sim: &mut EngineWorld, conditions: &Conditions, k: usize, phase: f64) -> Crash {
    let period = conditions.swim.budget.period().as_nanos().max(1);
    let into = sim.now().since_origin().as_nanos() % period;
    let to_next = u64::try_from(period - into).unwrap_or(0);
    sim.run_for(Duration::from_nanos(to_next) + conditions.swim.budget.period().mul_f64(phase));
    let since = sim.now();
    sim.crash(k);
    let others = conditions.nodes - 1 - k;
    Crash::new(&reports_until(sim, k, others, |kind| matches!(kind, EventKind::Failed(..))), others, since)
}

/// Stops a fiftieth of the nodes, but 1 to 20, for five seconds, three times.
fn pause_some(sim: &mut EngineWorld, nodes: usize, seed: u64) {
    let mut draws = Seed::new(seed).derive("pauses", 0).stream();
    for _ in 0..3 {
        let mut all: Vec<usize> = (0..nodes).collect();
        draws.shuffle(&mut all);
        all.truncate((nodes / 50).clamp(1, PAUSED_MAX));
        all.iter().for_each(|&i| sim.pause(i));
        sim.run_for(PAUSE);
        all.iter().for_each(|&i| sim.resume(i));
        sim.run_for(SETTLE);
    }
}

/// When each of `wanted` nodes first reported such an event about `subject`, in order; shorter if some did not in time.
fn reports_until(
    sim: &mut EngineWorld,
    subject: usize,
    wanted: usize,
    such: impl Fn(&EventKind) -> bool,
) -> Vec<Instant> {
    let name = name_of(subject);
    let (mut seen, mut first_reports) = (sim.trace().len(), BTreeMap::new());
    let until = sim.now() + TIMEOUT;
    while first_reports.len() < wanted && sim.now() < until {
        sim.run_for(Duration::from_millis(10));
        for reported in &sim.trace()[seen..] {
            if such(&reported.kind) && reported.kind.node() == Some(&name) && reported.by != subject {
                first_reports.entry(reported.by).or_insert(reported.at);
            }
        }
        seen = sim.trace().len();
    }
    let mut times: Vec<Instant> = first_reports.into_values().collect();
    times.sort_unstable();
    times
}

fn mistakes(sim: &EngineWorld, crashes: usize) -> (usize, usize) {
    let dead: BTreeSet<_> = (0..crashes).map(name_of).collect();
    let wronged = |state: State| {
        let about = sim.trace().iter().filter_map(|reported| reported.kind.member());
        let accused = about.filter(|member| member.state() == state && !dead.contains(member.node()));
        accused.map(|member| member.node().clone()).collect::<BTreeSet<_>>().len()
    };
    (wronged(State::Failed), wronged(State::Suspect))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crashes_of_a_cell_fall_evenly_over_a_period() {
        let conditions = Conditions::new(100, Path::LAN, 0.0, SwimConfig::lan(), 1);
        let worlds = 0..conditions.worlds;
        let mut phases: Vec<f64> = worlds
            .flat_map(|world| (0..conditions.crashes).map(move |k| (world, k)))
            .map(|(w, k)| conditions.phase(w, k))
            .collect();
        phases.sort_by(f64::total_cmp);
        assert_eq!(phases.len(), 25);
        for (i, phase) in phases.iter().enumerate() {
            assert!((phase - (i as f64 + 0.5) / 25.0).abs() < 1e-9, "{phases:?}");
        }
    }

    #[test]
    fn a_node_that_never_learns_of_a_crash_still_counts_in_the_statistics() {
        let told = [3, 4, 5].map(|s| Instant::ORIGIN + Duration::from_secs(s));
        let since = Instant::ORIGIN + Duration::from_secs(1);
        let crash = Crash::new(&told, 4, since);
        assert_eq!((crash.first, crash.half), (Some(Duration::from_secs(2)), Some(Duration::from_secs(3))));
        assert_eq!((crash.all, crash.apart()), (None, None));
        assert_eq!(Crash::new(&[], 4, since).first, None);
    }
}
