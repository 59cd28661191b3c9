//! Plays scenarios and checks their outcome.

pub(crate) mod traced;

use std::sync::Arc;
use std::time::Duration;

use cluster_gossip::SwimConfig;
use cluster_manager::ClusterConfig;
use cluster_types::{Accusation, EventKind};

pub use crate::judge::Finding;
use crate::judge::{check_all, excuse_closing_links};
use crate::scenario::{Level, Saved, Scenario};
pub use crate::trace::Trace;
use crate::world::stack::{Configure, StackConfig};
use crate::world::{Reported, World};
use crate::{reachable, sometimes};
pub(crate) use traced::run_traced;

/// The outcome of a scenario.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// The broken promises; empty if all held.
    pub findings: Vec<Finding>,
    /// The hash of the trace.
    pub hash: u128,
    /// The number of events in the trace.
    pub events: u64,
    /// Everything that the nodes reported.
    pub reports: Vec<Reported>,
    /// The final state, queue and counters of each peer, as text.
    pub peers: Vec<String>,
    /// How much time passed in the world.
    pub span: Duration,
    /// The number of acts that this level does not support and that were skipped.
    pub left_out: usize,
}

impl Outcome {
    /// The outcome of a run that did not reach its end.
    pub(crate) fn broken(findings: Vec<Finding>, trace: &Trace) -> Self {
        let (hash, events, span) = (trace.hash(), trace.events(), trace.last_at());
        Self { findings, hash, events, reports: Vec::new(), peers: Vec::new(), span, left_out: 0 }
    }
}

/// Plays a scenario at a level and runs all checks.
///
/// An act that the level does not support is no finding, so that one scenario can run at all levels. If the test
/// depends on each act, assert that [`Outcome::left_out`] is zero.
#[must_use]
pub fn run(scenario: &Scenario, level: Level, seed: u64) -> Outcome {
    run_traced(scenario, level, seed, Trace::default())
}

/// Traffic stops this long before the end of the world, so that every message has an outcome by then: the time to live
/// of a message, plus the time until a dead link is detected.
const TRAFFIC_ENDS_BEFORE: Duration = Duration::from_secs(25);

/// The settings of a stack world with the scenario's links and limits. `configure` changes the settings of every node
/// further.
#[must_use]
pub(crate) fn stack_config(scenario: &Scenario, configure: Option<Configure>) -> StackConfig {
    let until = Duration::from_millis(scenario.until_ms).saturating_sub(TRAFFIC_ENDS_BEFORE);
    let traffic = scenario.traffic.then_some(until);
    let Scenario { links, storm, shuffled, names, lifelines, limits, .. } = scenario.clone();
    let handling = limits.handling();
    let both: Configure = Arc::new(move |config: &mut ClusterConfig| {
        limits.apply(config);
        configure.iter().for_each(|change| change(config));
    });
    let configure = Some(both);
    StackConfig {
        link: links,
        traffic,
        storm,
        shuffled,
        names,
        lifelines,
        handling,
        configure,
        ..StackConfig::default()
    }
}

/// Records the events that the seeds should produce between them.
pub(crate) fn note_sites(reports: &[Reported]) {
    let mut suspected = std::collections::BTreeSet::new();
    for Reported { by, kind, .. } in reports {
        let about = kind.node().map(|node| (*by, node.clone()));
        match kind {
            EventKind::Suspected(_, evidence) => {
                sometimes!(
                    evidence.accusation == Accusation::ProbeUnanswered,
                    "a node suspects another after a probe of its own"
                );
                sometimes!(evidence.accusation == Accusation::Gossip, "a suspicion is learnt through gossip");
                suspected.insert(about);
            }
            EventKind::Failed(..) => {
                suspected.remove(&about);
                reachable!("a member is declared failed");
            }
            EventKind::Alive(_) => {
                let refuted = suspected.remove(&about);
                sometimes!(refuted, "a suspicion is refuted");
                sometimes!(!refuted, "a member that had failed or left is back");
            }
            EventKind::Isolated { .. } => reachable!("a node hears no member"),
            EventKind::Left(_) => reachable!("a member leaves"),
            EventKind::Merged { members } => sometimes!(*members > 1, "several members return in one merge"),
            EventKind::HealthCheckFailed { .. } => reachable!("a member is overdue"),
            EventKind::LinkDown { .. } => reachable!("a control link goes down"),
            EventKind::JoinFailed { .. } => reachable!("a join through a seed fails"),
            _ => {}
        }
    }
}

/// The packets of a longer run would fill the memory.
pub(crate) const RECORDED_MAX_MS: u64 = 3_600_000;

/// Plays a scenario in a new world that the caller created, and runs all checks.
#[must_use]
pub(crate) fn play(scenario: &Scenario, mut stage: impl World) -> Outcome {
    if let Err(what) = scenario.check() {
        let findings = vec![Finding::new("the schedule can be played", what)];
        let (hash, events) = stage.trace_hash();
        return Outcome {
            findings,
            hash,
            events,
            reports: Vec::new(),
            peers: Vec::new(),
            span: Duration::ZERO,
            left_out: 0,
        };
    }
    if scenario.until_ms <= RECORDED_MAX_MS {
        stage.record_packets();
    }
    // The judge sees only the acts that this world can perform.
    let mut played = Scenario { steps: Vec::new(), ..scenario.clone() };
    for step in &scenario.steps {
        let at = Duration::from_millis(step.at_ms);
        stage.run_for(at.saturating_sub(stage.now().since_origin()));
        if stage.act(&step.act) {
            played.steps.push(step.clone());
        }
    }
    let left_out = scenario.steps.len() - played.steps.len();
    let until = Duration::from_millis(scenario.until_ms);
    stage.run_for(until.saturating_sub(stage.now().since_origin()));
    let mut findings = check_all(&played, &stage, SwimConfig::lan().budget.total());
    let reports = stage.reports();
    note_sites(&reports);
    let peers = stage.peer_reports();
    excuse_closing_links(&mut findings, &mut stage);
    let left = stage.finish();
    findings.extend(left.into_iter().map(|what| Finding::new("nothing is left", what)));
    let (hash, events) = stage.trace_hash();
    Outcome { findings, hash, events, reports, peers, span: stage.now().since_origin(), left_out }
}

impl Saved {
    /// Plays the schedule.
    #[must_use]
    pub fn play(&self) -> Outcome {
        run(&self.scenario, self.level, self.seed)
    }
}
