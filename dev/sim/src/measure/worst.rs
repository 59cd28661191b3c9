//! The worst days: many nodes die at once, paths are long, nodes return, all nodes are busy. Measures which nodes were
//! declared failed although they could have answered, when the last survivor knew of the last death, and the traffic
//! meanwhile.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Write as _;
use std::time::Duration;

use cluster_gossip::SwimConfig;
use cluster_sim::returns::Absence;
use cluster_testkit::internal::name_of;
use cluster_testkit::scenario::PathFault;
use cluster_testkit::{EngineWorld, WorldConfig};
use cluster_types::{EventKind, Instant, NodeId};

use super::Path;
use super::spread::Spread;

/// What happens to the first nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// This many are killed at once.
    Killed(usize),
    /// One is killed while the others are stopped for 300 ms in every 800 ms.
    KilledAmongBusy,
    /// This many are away for this long, and return.
    Away(usize, Duration, Absence),
}

/// The conditions of one day.
#[derive(Debug, Clone)]
pub(crate) struct Day {
    pub(crate) nodes: usize,
    pub(crate) path: Path,
    /// Three regions, with this path between them and `path` within each.
    pub(crate) regions: Option<Path>,
    /// The settings of every node, with their name.
    pub(crate) swim: (&'static str, SwimConfig),
    pub(crate) trouble: Trouble,
}

/// The results of one world.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct RunResult {
    /// Wrong verdicts about running nodes that were never away, made by such nodes.
    pub(crate) wrong: usize,
    /// Verdicts that nodes which had been away made after their return, about any node.
    wrong_by_others: usize,
    /// Suspicions of running nodes that were never away, held by such nodes.
    suspected: usize,
    /// When the first node declared a killed one failed.
    first: Option<Duration>,
    /// When all survivors had declared all killed nodes failed.
    all: Option<Duration>,
    /// Bytes on the wire per second and node, before the event.
    rest: f64,
    /// The same per survivor, in the busiest second.
    peak: f64,
    /// The same per survivor, averaged over the minute or more that followed.
    meanwhile: f64,
}

const SETTLE: Duration = Duration::from_secs(20);
const WATCHED: Duration = Duration::from_secs(60);
const STEP: Duration = Duration::from_millis(100);

/// Runs one world.
pub(crate) fn run_world(day: &Day, seed: u64) -> RunResult {
    let links = day.path.links(0.0);
    let mut sim = EngineWorld::new(WorldConfig { swim: day.swim.1.clone(), links }, seed);
    sim.start_joined(day.nodes);
    if let Some(between) = day.regions {
        let region = |r: usize| (0..day.nodes).filter(|i| i % 3 == r).collect::<Vec<_>>();
        let far = PathFault::Like(between.links(0.0));
        for (id, (a, b)) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)].into_iter().enumerate() {
            sim.fault(1_000 + id as u32, &region(a), &region(b), &far);
        }
    }
    sim.run_for(SETTLE / 2);
    let before = sim.sent();
    sim.run_for(SETTLE / 2);
    // Each world starts in another phase of the probe period.
    sim.run_for(Duration::from_millis(seed.wrapping_mul(370) % 1_000));
    let rest = (sim.sent() - before).wire as f64 / (day.nodes as f64 * (SETTLE / 2).as_secs_f64());
    let (dead, away) = match day.trouble {
        Trouble::Killed(count) => (count, 0),
        Trouble::KilledAmongBusy => (1, 0),
        Trouble::Away(count, ..) => (0, count),
    };
    let numbers = (0..day.nodes).map(|i| (name_of(i), i)).collect();
    let mut watch = Watch { began: sim.now(), seen: sim.trace().len(), numbers, dead, away, ..Watch::default() };
    match day.trouble {
        Trouble::Killed(count) => (0..count).for_each(|i| sim.crash(i)),
        Trouble::KilledAmongBusy => sim.crash(0),
        Trouble::Away(count, span, how) => {
            let (them, others): (Vec<usize>, Vec<usize>) = (0..day.nodes).partition(|i| *i < count);
            how.begin(&mut sim, &them, &others);
            watch.run(&mut sim, span, |_, _| {});
            how.end(&mut sim, &them);
            watch.is_over = true;
        }
    }
    let from = sim.sent();
    let busy = day.trouble == Trouble::KilledAmongBusy;
    let timeout = day.swim.1.budget.total() * 4;
    watch.run(&mut sim, WATCHED.max(timeout), |sim, tenths| {
        if busy {
            let others = 1..day.nodes;
            match tenths % 8 {
                0 => others.for_each(|i| sim.pause(i)),
                3 => others.for_each(|i| sim.resume(i)),
                _ => {}
            }
        }
    });
    let survivors = (day.nodes - dead) as f64;
    let meanwhile = (sim.sent() - from).wire as f64 / survivors / WATCHED.max(timeout).as_secs_f64();
    let all = (watch.verdicts.len() == dead * (day.nodes - dead)).then_some(watch.last).flatten();
    RunResult {
        wrong: watch.wrong,
        wrong_by_others: watch.wrong_by_others,
        suspected: watch.suspected,
        first: watch.first.map(|at| at.since(watch.began)),
        all: all.map(|at| at.since(watch.began)),
        rest,
        peak: watch.peak as f64 / survivors,
        meanwhile,
    }
}

/// What has been observed in a world since a certain moment.
#[derive(Debug, Default)]
struct Watch {
    began: Instant,
    /// How many events have been evaluated.
    seen: usize,
    numbers: HashMap<NodeId, usize>,
    /// This many of the first nodes were killed.
    dead: usize,
    /// This many of the first nodes are, or were, away.
    away: usize,
    /// They have returned.
    is_over: bool,
    wrong: usize,
    wrong_by_others: usize,
    suspected: usize,
    first: Option<Instant>,
    last: Option<Instant>,
    /// Which node has declared which.
    verdicts: BTreeSet<(usize, usize)>,
    /// Bytes on the wire in the busiest second.
    peak: u64,
}

impl Watch {
    /// Lets time pass in steps of a tenth of a second, and calls `meddle` with the number of each.
    fn run(&mut self, sim: &mut EngineWorld, span: Duration, mut meddle: impl FnMut(&mut EngineWorld, u32)) {
        let mut second = sim.sent().wire;
        for tenths in 0..(span.as_millis() / STEP.as_millis()) as u32 {
            meddle(sim, tenths);
            sim.run_for(STEP);
            self.look(sim);
            if tenths % 10 == 9 {
                let sent = sim.sent().wire;
                self.peak = self.peak.max(sent - second);
                second = sent;
            }
        }
    }

    fn look(&mut self, sim: &EngineWorld) {
        for reported in &sim.trace()[self.seen..] {
            let Some(member) = reported.kind.member() else { continue };
            let Some(about) = self.numbers.get(member.node()).copied() else { continue };
            let healthy = about >= self.dead.max(self.away);
            match &reported.kind {
                EventKind::Suspected(..) => self.suspected += usize::from(healthy && reported.by >= self.away),
                EventKind::Failed(..) if about < self.dead => {
                    self.first.get_or_insert(reported.at);
                    if self.verdicts.insert((reported.by, about)) {
                        self.last = Some(reported.at);
                    }
                }
                // While it is away, a node cannot know better.
                EventKind::Failed(..) if reported.by < self.away => self.wrong_by_others += usize::from(self.is_over),
                EventKind::Failed(..) => self.wrong += usize::from(healthy),
                _ => {}
            }
        }
        self.seen = sim.trace().len();
    }
}

/// A table with one row per day.
pub(crate) fn worst_days(rows: &[(Day, Vec<RunResult>)]) -> String {
    let mut table = String::from(
        "| nodes | paths | settings | what happens | first knows | all know | failed wrongly | by those who were back | suspected wrongly | B/s before | meanwhile | peak |\n\
         |---:|---|---|---|---:|---:|---:|---:|---:|---:|---:|---:|\n",
    );
    for (day, came) in rows {
        let sum = |of: fn(&RunResult) -> usize| came.iter().map(of).sum::<usize>();
        let seconds = |of: fn(&RunResult) -> Option<Duration>| {
            if matches!(day.trouble, Trouble::Away(..)) {
                return "-".to_owned();
            }
            Spread::of_spans(came.iter().map(of)).cell(2)
        };
        let bytes = |of: fn(&RunResult) -> f64| Spread::new(came.iter().map(of)).cell(0);
        let path =
            day.regions.map_or_else(|| day.path.to_string(), |far| format!("{}, three regions {far} apart", day.path));
        let _ = writeln!(
            table,
            "| {} | {path} | {} | {} | {} | {} | {} | {} | {} | {} | {} | {} |",
            day.nodes,
            day.swim.0,
            day.trouble,
            seconds(|c| c.first),
            seconds(|c| c.all),
            sum(|c| c.wrong),
            sum(|c| c.wrong_by_others),
            sum(|c| c.suspected),
            bytes(|c| c.rest),
            bytes(|c| c.meanwhile),
            bytes(|c| c.peak),
        );
    }
    table
}

impl std::fmt::Display for Trouble {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Killed(1) => f.write_str("one is killed"),
            Self::Killed(count) => write!(f, "{count} are killed at once"),
            Self::KilledAmongBusy => f.write_str("one is killed, the others are stopped 300 ms in every 800"),
            Self::Away(count, span, how) => {
                let how = match how {
                    Absence::Cut => "isolated",
                    Absence::Deaf => "deaf",
                    Absence::Stopped => "stopped",
                    Absence::Blocked => "blocked",
                };
                write!(f, "{count} {how} for {} s", span.as_secs())
            }
        }
    }
}
