//! A scenario: a cluster, the acts applied to it with their times, and the conditions that must hold. It is plain data,
//! so it can be printed, saved, shrunk and run again on the pure engine (L0), on the whole stack (L1) and over real
//! sockets (L2).
//!
//! A seed expands to a schedule. Saved regressions keep the schedule rather than the seed, because a seed may expand to
//! another schedule after the next code change.

pub(crate) mod act;
mod limits;
mod outline;
mod phase;
pub(crate) mod saved;
pub(crate) mod swarm;
mod valid;

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use limits::Limits;
pub(crate) use outline::Effect;
pub(crate) use phase::Phase;
pub(crate) use saved::Saved;

use crate::bounds::NODES_MAX;
use crate::net::LinkModel;
pub use crate::net::fault::PathFault;
pub(crate) use act::Act;
pub use act::{DiskFault, Load, NameFault};

/// How much of the real system runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Level {
    /// The pure engine on an event heap.
    L0,
    /// The whole stack over the simulated network.
    L1,
    /// The whole stack over real sockets on this machine, in real time. Network faults are not available.
    L2,
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::L0 => "L0",
            Self::L1 => "L1",
            Self::L2 => "L2",
        })
    }
}

/// An act and the time at which it happens.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// Milliseconds since the start of the scenario.
    pub at_ms: u64,
    /// The act.
    pub act: Act,
}

/// Conditions on top of those that always apply: member states change in a legal order, incarnations only rise, no
/// member that is alive and reachable is declared failed, no verdict comes less than five seconds after its cause, all
/// nodes agree at the end, and a process that was told to stop leaves nothing behind.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Expect {
    /// No member is suspected or declared failed, except a killed process where there are lifelines.
    pub calm: bool,
    /// No member is declared failed, with the same exception.
    pub no_failures: bool,
    /// The time within which all nodes learn of each crash.
    pub crash_known_within_ms: Option<u64>,
    /// The time within which all nodes learn that a member has left.
    pub leave_known_within_ms: Option<u64>,
    /// The time after the last start within which all nodes know each other.
    pub met_within_ms: Option<u64>,
    /// The most bytes per second that a node may send on the wire, averaged over the whole run.
    pub bytes_per_s_max: Option<f64>,
    /// The most bytes of membership messages per second and node, without headers, from a minute after the last act.
    /// Measured at L0 only.
    #[serde(default)]
    pub quiet_payload_per_s_max: Option<f64>,
}

/// A cluster, the acts applied to it, and the conditions that must hold.
///
/// ```
/// use cluster_testkit::play::run;
/// use cluster_testkit::scenario::{Level, Scenario};
/// use cluster_testkit::world::Reported;
/// use cluster_testkit::Act;
/// use std::time::Duration;
///
/// let s = Duration::from_secs;
/// let scenario = Scenario::new("one of four crashes")
///     .cluster(4)
///     .at(s(5), Act::Crash(3))
///     .then_quiet(s(20))
///     .expecting(|expect| expect.crash_known_within_ms = Some(8_000));
///
/// let outcome = run(&scenario, Level::L0, 1);
/// assert!(outcome.findings.is_empty(), "{:?}", outcome.findings);
/// let failed = outcome.reports.iter().filter(|Reported { kind, .. }| kind.as_str() == "failed");
/// assert_eq!(failed.count(), 3, "each of the others reports it");
/// ```
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Scenario {
    /// Its name.
    pub name: String,
    /// The path model at the start.
    pub links: LinkModel,
    /// Whether the nodes exchange traffic all the time: messages of three priorities, requests and streams, each with a
    /// known outcome. L1 only.
    #[serde(default)]
    pub traffic: bool,
    /// Whether the code takes the rare branches that it marks with `buggify!`.
    #[serde(default)]
    pub storm: bool,
    /// Whether ready tasks run in an order drawn from the seed instead of the order in which they were woken. L1 only.
    #[serde(default)]
    pub shuffled: bool,
    /// Whether nodes are given the names of their seeds instead of the addresses. L1 only.
    #[serde(default)]
    pub names: bool,
    /// Whether nodes keep lifelines to each other, so that kernels report the end of a process.
    #[serde(default)]
    pub lifelines: bool,
    /// Resource limits of the nodes. L1 only.
    #[serde(default)]
    pub limits: Limits,
    /// The acts, in order of time.
    pub steps: Vec<Step>,
    /// When the scenario ends. Leave some quiet time before it: all nodes must agree at the end.
    pub until_ms: u64,
    /// The conditions that must hold.
    pub expect: Expect,
}

impl Scenario {
    /// A scenario without acts, on a faultless local network.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let name = name.to_owned();
        let (links, expect) = (LinkModel::lan(), Expect::default());
        let (steps, limits) = (Vec::new(), Limits::default());
        let [traffic, storm, shuffled, names, lifelines] = [false; 5];
        Self { name, links, traffic, storm, shuffled, names, lifelines, limits, steps, until_ms: 0, expect }
    }

    /// Adds an act at this time. The scenario lasts at least until then.
    #[must_use]
    pub fn at(mut self, at: Duration, act: Act) -> Self {
        let at_ms = millis(at);
        let place = self.steps.partition_point(|step| step.at_ms <= at_ms);
        self.steps.insert(place, Step { at_ms, act });
        self.until_ms = self.until_ms.max(at_ms);
        self
    }

    /// Starts `count` nodes at time zero. They join through the first.
    #[must_use]
    pub fn cluster(mut self, count: usize) -> Self {
        // One node too many is enough for `check` to refuse the scenario.
        for node in 0..count.min(NODES_MAX + 1) {
            let seeds = if node == 0 { vec![] } else { vec![0] };
            self = self.at(Duration::ZERO, Act::Start { node, seeds });
        }
        self
    }

    /// Adds random faults within a time span: their kinds, targets and times are drawn from the seed. At the end of the
    /// span everything is healed.
    #[must_use]
    pub(crate) fn with_swarm(self, seed: u64, during: std::ops::Range<Duration>) -> Self {
        swarm::faults(self, cluster_types::Seed::new(seed).derive("swarm", 0), during)
    }

    /// Extends the scenario by this much time after the last act.
    #[must_use]
    pub const fn then_quiet(mut self, span: Duration) -> Self {
        self.until_ms = self.until_ms.saturating_add(millis(span));
        self
    }

    /// Changes the conditions that must hold.
    #[must_use]
    pub fn expecting(mut self, change: impl FnOnce(&mut Expect)) -> Self {
        change(&mut self.expect);
        self
    }

    /// Sets the path model at the start.
    #[must_use]
    pub fn over(mut self, links: LinkModel) -> Self {
        self.links = links;
        self
    }

    /// The number of different nodes that are ever started.
    #[must_use]
    pub fn nodes(&self) -> usize {
        let started = self.steps.iter().filter_map(|step| match step.act {
            Act::Start { node, .. } | Act::StartAt { node, .. } => Some(node.saturating_add(1)),
            _ => None,
        });
        started.max().unwrap_or(0)
    }
}

const fn millis(span: Duration) -> u64 {
    span.as_secs().saturating_mul(1_000).saturating_add(span.subsec_millis() as u64)
}
