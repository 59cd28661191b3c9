//! The run of one seed, from the start of its world to the end.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_manager::ClusterConfig;
use cluster_manager::internal::ClusterInternals;
use cluster_types::Seed;

use super::logs::Capture;
use super::nemesis::{Nemesis, NemesisRun, Request, start_again};
use super::{BROKEN_AT, Checks, End, Simulation};
use crate::assertions::take_broken_here;
use crate::host::owner::Owner;
use crate::judge::{Checkers, Finding, check, excuse_closing_links};
use crate::panics::catching;
use crate::play::{Outcome, RECORDED_MAX_MS, note_sites, stack_config};
use crate::program::ProgramError;
use crate::program::successes::Successes;
use crate::scenario::{Act, Effect, Scenario, Step};
use crate::trace::Trace;
use crate::world::World;
use crate::world::stack::StackWorld;

/// How often invariants are checked, in virtual time.
const LOOK_EVERY_MS: u64 = 100;

/// The name of the check that the schedule is possible.
pub(super) const PLAYABLE: &str = "the schedule can be played";

/// The names of the checks that systems and clients end without an error.
pub(super) const SYSTEM: &str = "a system";
pub(super) const CLIENT: &str = "a client";

/// What to run: the schedule drawn from a seed, or a saved one.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) schedule: Scenario,
    /// Whether to run the nemesis, and to hold the schedule to what the test has written. A saved or shrunk schedule
    /// already contains the nemesis's acts.
    pub(super) with_nemesis: bool,
}

/// The result of one run.
#[derive(Debug, Clone)]
pub(super) struct Ran {
    pub(super) outcome: Outcome,
    /// All acts, including those of the nemesis.
    pub(super) played: Scenario,
    pub(super) skipped: Vec<Skipped>,
    /// When operations succeeded, if goodput must recover and the run reached its end.
    pub(super) successes: Option<Vec<Duration>>,
}

impl Ran {
    /// A run that did not reach its end.
    pub(super) fn broken(findings: Vec<Finding>, plan: &Plan, trace: &Trace) -> Self {
        let outcome = Outcome::broken(findings, trace);
        Self { outcome, played: plan.schedule.clone(), skipped: Vec::new(), successes: None }
    }
}

/// A step of the schedule that was impossible when its time came.
#[derive(Debug, Clone)]
pub(super) struct Skipped {
    /// How many steps had been played before it.
    pub(super) place: usize,
    pub(super) step: Step,
}

/// A run in progress.
struct Run<'a> {
    checks: &'a Checks,
    world: StackWorld,
    nemesis: Option<NemesisRun>,
    /// The number of nodes that the whole schedule starts.
    size: usize,
    played: Scenario,
    skipped: Vec<Skipped>,
    /// The steps that the written schedule makes impossible by itself. Skipping one is a finding.
    doomed: Vec<Step>,
    /// Nodes that the nemesis has paused or crashed and that the schedule has not touched since.
    nemesis_nodes: BTreeSet<usize>,
    /// Nodes that were shut down although no act had told them to stop.
    stopped_unasked: BTreeSet<usize>,
    findings: Vec<Finding>,
}

impl Simulation {
    /// Runs a schedule. `with_nemesis` is false if the schedule already contains the nemesis's acts.
    pub(super) fn run_schedule(&self, seed: u64, schedule: &Scenario, with_nemesis: bool, trace: Trace) -> Ran {
        // Failures recorded on this thread before the run do not belong to this seed.
        drop(take_broken_here());
        let config = stack_config(schedule, self.configure.clone());
        let mut settings = ClusterConfig::new(config.profile);
        self.configure.iter().for_each(|change| change(&mut settings));
        let mut world = StackWorld::with_trace(config, seed, trace);
        let _logs = world.trace().keeps_remarks().then(|| Capture::begin(&world));
        if schedule.until_ms <= RECORDED_MAX_MS {
            world.record_packets();
        }
        if self.nemesis.is_some() || !self.swarms.is_empty() {
            world.expect_random_starts();
        }
        if self.recovering {
            world.shared().set(Successes::default());
        }
        self.shares.iter().for_each(|share| share(world.shared()));
        self.system.iter().for_each(|system| world.set_system(system.clone(), schedule.nodes()));
        self.clients.iter().for_each(|client| world.start_client(schedule.nodes(), client));
        let played = Scenario { steps: Vec::new(), ..schedule.clone() };
        let mut run = Run {
            checks: &self.checks,
            world,
            nemesis: None,
            size: schedule.nodes(),
            played,
            skipped: Vec::new(),
            doomed: if with_nemesis { self.doomed_steps() } else { Vec::new() },
            nemesis_nodes: BTreeSet::new(),
            stopped_unasked: BTreeSet::new(),
            findings: Vec::new(),
        };
        let nemesis = self.nemesis.as_ref().filter(|_| with_nemesis);
        let mut nemesis = nemesis.map(|(during, program)| (during.clone(), program));
        for step in &schedule.steps {
            if let Some((during, program)) = nemesis.take_if(|(during, _)| millis(during.start) <= step.at_ms) {
                run.pass_until(millis(during.start));
                let hands = Nemesis::new(&run.world, Seed::new(seed).derive("nemesis", 0), schedule.nodes());
                run.nemesis = Some(NemesisRun::new(hands.clone(), program(hands)));
            }
            run.pass_until(step.at_ms);
            run.do_as_scheduled(step);
            // The schedule contains an act at the end of the nemesis's span, which heals every path.
            if self.nemesis.as_ref().is_some_and(|(during, _)| millis(during.end) <= step.at_ms) {
                run.end_nemesis();
            }
        }
        run.pass_until(schedule.until_ms);
        run.end(settings.swim.budget.total())
    }
}

const fn millis(span: Duration) -> u64 {
    span.as_secs() * 1_000 + span.subsec_millis() as u64
}

impl Run<'_> {
    fn act(&mut self, act: &Act) {
        let at_ms = millis(self.world.now().since_origin());
        self.played.steps.push(Step { at_ms, act: act.clone() });
        if act.outline().effect == Effect::Ends {
            self.note_unasked_stops();
        }
        self.world.act(act);
    }

    fn note_unasked_stops(&mut self) {
        let stopped = self.world.nodes().into_iter().filter(|node| node.cluster().stopping().is_cancelled());
        self.stopped_unasked.extend(stopped.map(|node| node.index()));
    }

    /// Applies a scheduled act unless it is impossible, for instance because the nemesis has already started the node.
    fn do_as_scheduled(&mut self, step: &Step) {
        let act = &step.act;
        match self.check_as_next(act).and_then(|()| act.check_phases(|node| self.world.phase(node))) {
            Ok(()) => {
                self.nemesis_nodes.retain(|node| !touches(act, *node));
                self.act(act);
            }
            Err(why) => self.skip(step, &why),
        }
    }

    fn skip(&mut self, step: &Step, why: &str) {
        self.world.note_skipped(&step.act, why);
        self.skipped.push(Skipped { place: self.played.steps.len(), step: step.clone() });
        if self.doomed.contains(step) {
            self.findings.push(Finding::new(PLAYABLE, format!("{:?} at {} ms: {why}", step.act, step.at_ms)));
        }
    }

    /// Applies an act that the nemesis requested, if it is possible.
    fn grant(&mut self, Request { act, answer }: Request) {
        let granted = self.check_request(&act);
        if granted.is_ok() {
            self.nemesis_nodes.extend((0..self.played.nodes()).filter(|node| touches(&act, *node)));
            self.act(&act);
        }
        // A nemesis that dropped the receiver does not need the result.
        let _ = answer.send(granted);
    }

    /// Checks that the act can follow those that were played.
    fn check_as_next(&self, act: &Act) -> Result<(), String> {
        let mut tried = self.played.clone();
        tried.until_ms = millis(crate::bounds::SPAN_MAX);
        tried.steps.push(Step { at_ms: millis(self.world.now().since_origin()), act: act.clone() });
        // The step's number means nothing to the nemesis.
        let without_step = |why: String| why.split_once(" ms: ").map_or(why.clone(), |(_, why)| why.to_owned());
        tried.check_as_beginning(self.size).map_err(without_step)
    }

    /// The errors of [`Nemesis::act`].
    fn check_request(&self, act: &Act) -> Result<(), String> {
        self.check_as_next(act)?;
        let outline = act.outline();
        let needs_a_process = matches!(outline.effect, Effect::Ends | Effect::Stops(_));
        match outline.process().filter(|_| needs_a_process && !matches!(act, Act::BlockApplication(_))) {
            Some(node) if !self.world.is_running(node) => Err(format!("node {node} is not running")),
            _ => Ok(()),
        }
    }

    /// Undoes what the nemesis left behind: resumes paused processes and boots crashed machines.
    fn end_nemesis(&mut self) {
        let Some(mut nemesis) = self.nemesis.take() else { return };
        if let Some(error) = nemesis.take_error() {
            self.findings.push(Finding::new("the nemesis", error));
        }
        drop(nemesis);
        for node in std::mem::take(&mut self.nemesis_nodes) {
            let last = self.played.steps.iter().rev().find(|step| touches(&step.act, node));
            match last.map(|step| &step.act) {
                Some(Act::Crash(_)) => self.act(&start_again(node, self.size)),
                Some(act) if matches!(act.outline().effect, Effect::Stops(_)) => self.act(&Act::Resume(node)),
                _ => {}
            }
        }
    }

    /// Lets time pass while checking the invariants and applying the nemesis's acts.
    fn pass_until(&mut self, until_ms: u64) {
        let until = Duration::from_millis(until_ms);
        loop {
            let left = until.saturating_sub(self.world.now().since_origin());
            if left.is_zero() {
                return;
            }
            // Checks happen at fixed times, whatever acts there are in between: a replay has scheduled acts where the
            // original run had those of the nemesis.
            let now_ms = millis(self.world.now().since_origin());
            let next_look = Duration::from_millis(LOOK_EVERY_MS - now_ms % LOOK_EVERY_MS);
            self.pass(if self.checks.always.is_empty() { left } else { left.min(next_look) });
            self.look();
        }
    }

    fn pass(&mut self, span: Duration) {
        let Some(mut nemesis) = self.nemesis.take() else { return self.world.run_for(span) };
        let then = self.world.origin() + self.world.now().since_origin() + span;
        while let Some(request) = self.world.block_on(nemesis.until(then)) {
            self.grant(request);
        }
        if let Some(error) = nemesis.take_error() {
            self.findings.push(Finding::new("the nemesis", error));
        }
        self.nemesis = Some(nemesis);
    }

    fn look(&mut self) {
        for (name, holds) in &self.checks.always {
            let known =
                |f: &Finding| f.what.strip_prefix(name.as_str()).is_some_and(|rest| rest.starts_with(BROKEN_AT));
            if self.findings.iter().any(known) {
                continue;
            }
            let (nodes, at) = (self.world.nodes(), self.world.now().since_origin());
            let broken = match self.world.within(|| catching(|| holds(&nodes))) {
                Ok(true) => continue,
                Ok(false) => Finding::new("invariant", format!("{name}{BROKEN_AT}{at:?}")),
                Err(words) => Finding::new("invariant", format!("{name}{BROKEN_AT}{at:?}: {words}")),
            };
            self.world.trace().note_error(at, &format!("{} fails: {broken}", Owner::Test));
            self.findings.push(broken);
        }
    }

    /// Ends the world and runs the final checks.
    fn end(mut self, budget: Duration) -> Ran {
        self.note_unasked_stops();
        let Self { checks, mut world, nemesis, played, skipped, stopped_unasked, mut findings, .. } = self;
        drop(nemesis);
        let was_still_stopping = world.cut_off_all();
        let unstarted = world.unstarted();
        world.end_workloads();
        let successes = world.shared().get::<Successes>().map(|successes| successes.since(world.origin()));
        let end = End { nodes: world.nodes(), shared: world.shared().clone() };
        for (name, holds) in &checks.finally {
            for node in &end.nodes {
                let broken = match world.within(|| catching(|| holds(node))) {
                    Ok(true) => continue,
                    Ok(false) => format!("fails on node {}: {name}", node.index()),
                    Err(words) => format!("fails on node {}: {name}: {words}", node.index()),
                };
                findings.push(Finding::new("finally", broken));
            }
        }
        for (name, holds) in &checks.at_the_end {
            if let Err(what) = world.within(|| catching(|| holds(&end))).flatten() {
                findings.push(Finding::new("at the end", format!("{name}: {what}")));
            }
        }
        for node in &end.nodes {
            let panics = node.cluster().metrics_now().value("cluster_handled_total", "panicked").unwrap_or_default();
            if panics > 0.0 {
                let what = format!("of node {}: its handlers panicked, {panics} in all", node.index());
                findings.push(Finding::new(SYSTEM, what));
            }
        }
        // Keeping it longer would be reported as something that stopped nodes left behind.
        drop(end);
        // The seed has then failed already, and the judge would blame the cluster for having had no time to settle.
        if !was_still_stopping {
            let judged = judged(&with_own_stops(&played, &world), &world.starts());
            findings.extend(check(&judged, &world, budget, Checkers::Judge));
        }
        let (reports, peers, span) = (world.reports(), world.peer_reports(), world.now().since_origin());
        note_sites(&reports);
        excuse_closing_links(&mut findings, &mut world);
        findings.extend(world.stop_all().into_iter().map(|what| Finding::new("nothing is left", what)));
        findings.extend(
            take_broken_here()
                .into_iter()
                .map(|(name, place, times)| Finding::new("always", format!("{name} ({place}), failed {times} times"))),
        );
        // Errors of the user's systems come first because they often explain the rest.
        let unstarted = unstarted.into_iter().map(|node| {
            let what = "it had not started its node by the end of the run: call `node.start(node.builder())`";
            Finding::new(SYSTEM, format!("of node {node}: {what}"))
        });
        // This only explains a failure: a node that is alone may shut down unnoticed.
        let unasked = stopped_unasked.into_iter().filter(|_| !findings.is_empty()).map(|node| {
            let what =
                "its node was shut down without an act: schedule `Act::Leave`, and await `node.stopping()` first";
            Finding::new(SYSTEM, format!("of node {node}: {what}"))
        });
        let causes = Vec::from_iter(world.program_errors().into_iter().map(finding_of).chain(unstarted).chain(unasked));
        let findings = causes.into_iter().chain(findings).collect();
        let (hash, events) = world.trace_hash();
        let outcome = Outcome { findings, hash, events, reports, peers, span, left_out: 0 };
        Ran { outcome, played, skipped, successes }
    }
}

fn finding_of(ProgramError { owner, at, what }: ProgramError) -> Finding {
    let what = format!("of {owner}: {what}");
    match owner {
        Owner::Node(node) => Finding::new(SYSTEM, what).at(millis(at)).by(node),
        Owner::Client(_) | Owner::Test => Finding::new(CLIENT, what).at(millis(at)),
    }
}

/// Whether an act starts, stops, pauses or resumes the process of this node.
fn touches(act: &Act, of: usize) -> bool {
    act.outline().process() == Some(of)
}

/// The schedule with what each system did after its stop signal, in the place of the act that sent the signal.
fn with_own_stops(played: &Scenario, world: &StackWorld) -> Scenario {
    let mut happened = played.clone();
    let mut boots = vec![0; played.nodes()];
    for step in &mut happened.steps {
        match step.act {
            Act::Start { node, .. } | Act::StartAt { node, .. } => boots[node] += 1,
            Act::Leave(node) | Act::GoAway { node, .. } => {
                if let Some((at, act)) = world.stop_as_act(node, boots[node]) {
                    *step = Step { at_ms: millis(at), act };
                }
            }
            _ => {}
        }
    }
    // The sort is stable, so a process that is killed for its successor ends before that one starts.
    happened.steps.sort_by_key(|step| step.at_ms);
    happened
}

/// The schedule as the cluster's judge must see it: a node exists from the time at which its system started it, and
/// never if its system did not.
fn judged(played: &Scenario, starts: &[(usize, u64, Duration)]) -> Scenario {
    let mut judged = Scenario { steps: Vec::new(), ..played.clone() };
    let mut boots = vec![0; played.nodes()];
    // From when each node's current process takes part, in ms; `None` if it never does.
    let mut there: Vec<Option<u64>> = vec![None; played.nodes()];
    for step in &played.steps {
        let mut step = step.clone();
        if let Act::Start { node, .. } | Act::StartAt { node, .. } = step.act {
            boots[node] += 1;
            let started = starts.iter().find(|(of, boot, _)| (*of, *boot) == (node, boots[node]));
            there[node] = started.map(|(_, _, at)| millis(*at).max(step.at_ms));
            let Some(at_ms) = there[node] else { continue };
            step.at_ms = at_ms;
        } else if (0..there.len()).any(|node| touches(&step.act, node) && there[node].is_none_or(|at| step.at_ms < at))
        {
            continue;
        }
        judged = judged.at(Duration::from_millis(step.at_ms), step.act);
    }
    judged.until_ms = played.until_ms;
    judged
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);

    #[test]
    fn a_node_is_there_from_when_its_system_has_started_it() {
        let start = |node| Act::Start { node, seeds: vec![] };
        let played = Scenario::new("x")
            .cluster(2)
            .at(S, Act::Crash(1))
            .at(2 * S, start(1))
            .at(3 * S, Act::Pause(1))
            .at(5 * S, Act::Resume(1))
            .at(6 * S, Act::Crash(1))
            .at(8 * S, start(1))
            .then_quiet(10 * S);
        // Node 0 starts at once. Of the three processes of node 1, the first starts after half a second, the second
        // never, and the third a second late.
        let starts = [(0, 1, Duration::ZERO), (1, 1, S / 2), (1, 3, 9 * S)];
        let judged = judged(&played, &starts);
        let told: Vec<String> = judged.steps.iter().map(|step| format!("{} {:?}", step.at_ms, step.act)).collect();
        assert_eq!(
            told,
            [
                "0 Start { node: 0, seeds: [] }",
                "500 Start { node: 1, seeds: [0] }",
                "1000 Crash(1)",
                "9000 Start { node: 1, seeds: [] }"
            ]
        );
        assert_eq!((judged.until_ms, judged.check()), (18_000, Ok(())));
    }
}
