//! Checks of the schedule as the test has written it, without the acts of a swarm or a nemesis.
//!
//! Only a mistake in this schedule fails a seed. A step that something else has made impossible is skipped.

use std::ops::Range;
use std::time::Duration;

use super::Simulation;
use crate::bounds::SPAN_MAX;
use crate::scenario::{Act, Effect, Phase, Step};
use crate::world::stack::SHUTDOWN_TIMEOUT;

impl Simulation {
    /// Checks what no run can change.
    ///
    /// # Errors
    /// The first mistake, in words.
    pub(super) fn check_written(&self) -> Result<(), String> {
        if self.has_second_nemesis {
            return Err("a simulation has at most one nemesis: give one of them the whole time span".into());
        }
        let nemesis = self.nemesis.iter().map(|(during, _)| ("the nemesis", during));
        for (who, Range { start, end }) in nemesis.chain(self.swarms.iter().map(|during| ("the swarm", during))) {
            if start >= end {
                return Err(format!("{who} has an empty time span, {start:?} to {end:?}"));
            }
            if *end > SPAN_MAX {
                return Err(format!("{who} ends at {end:?}: the limit is thirty years"));
            }
        }
        self.scenario.check()?;
        let nodes = self.scenario.nodes();
        if !self.swarms.is_empty() && nodes < 2 {
            return Err("a swarm needs two nodes: inject the faults of a single node with `at` or a nemesis".into());
        }
        for Step { at_ms, act } in &self.scenario.steps {
            if self.system.is_some() && act.needs_our_handlers() {
                return Err(format!("{act:?} at {at_ms} ms needs the testkit's own handlers: send from the system"));
            }
            if let Act::Forge { at, .. } = act
                && let Some(stranger) = at.iter().find(|node| **node >= nodes)
            {
                return Err(format!("{act:?} at {at_ms} ms: node {stranger} is never started"));
            }
        }
        Ok(())
    }

    /// The steps whose process an earlier step has ended. Such a step is a mistake only if the run has to skip it,
    /// because a nemesis may start the process again, and a paused process outlasts its time to shut down.
    pub(super) fn doomed_steps(&self) -> Vec<Step> {
        let mut last: Vec<Option<&Step>> = vec![None; self.scenario.nodes()];
        let mut doomed = Vec::new();
        for step in &self.scenario.steps {
            let outline = step.act.outline();
            if step.act.check_phases(|node| phase_after(last[node], step.at_ms)).is_err() {
                doomed.push(step.clone());
            } else if matches!(outline.effect, Effect::Starts | Effect::Ends) {
                last[outline.nodes[0]] = Some(step);
            }
        }
        doomed
    }
}

/// The phase of a process at a time, given the last step that started or ended it. A shutdown is assumed to take all of
/// its time: when the process exits is up to the program.
fn phase_after(last: Option<&Step>, now_ms: u64) -> Phase {
    let Some(Step { at_ms, act }) = last else { return Phase::Down };
    match act {
        Act::Start { .. } | Act::StartAt { .. } => Phase::Running,
        Act::Leave(_) | Act::GoAway { .. } if Duration::from_millis(now_ms - at_ms) <= SHUTDOWN_TIMEOUT => {
            Phase::Leaving
        }
        _ => Phase::Down,
    }
}
