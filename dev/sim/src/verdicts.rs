//! All short schedules of faults as scenarios, for the judge and its oracle.

use std::time::Duration;

use cluster_testkit::Act;
use cluster_testkit::scenario::Scenario;

use crate::leaders::{Schedule, Step};

/// The time between two steps: less than a verdict takes, and ten failure timeouts.
pub const PACES: [Duration; 2] = [Duration::from_millis(3_300), Duration::from_secs(63)];

/// When the first step is taken.
const SETTLED: Duration = Duration::from_secs(10);

/// A pause lasts until the next step, and longer than the failure timeout.
const PAUSE_MIN: Duration = Duration::from_secs(7);

/// The time after the last heal.
const QUIET: Duration = Duration::from_secs(60);

/// The same for the last of several nodes: it takes six failure timeouts for its verdicts, and as many for each of up
/// to eight points of local health.
const QUIET_ALONE: Duration = Duration::from_secs(360);

/// Reports are told apart by the millisecond, so a process does not start in the one in which the former ends.
const RESTART: Duration = Duration::from_millis(1);

/// The steps of a schedule, `pace` apart, with lifelines. In the end every path is open.
#[must_use]
pub fn scenario(schedule: &Schedule, pace: Duration) -> Scenario {
    // For each node, the first node on whose side of every cut it is.
    let joins = schedule.steps.iter().filter_map(|step| if let Step::Join(via) = step { Some(*via) } else { None });
    let sides: Vec<usize> = (0..schedule.nodes).chain(joins).collect();
    let mut scenario = Scenario { lifelines: true, ..Scenario::new("schedule") }.cluster(schedule.nodes);
    let (mut runs, mut at) = (vec![true; schedule.nodes], SETTLED);
    for step in &schedule.steps {
        scenario = match *step {
            Step::Cut(nodes) => {
                let (them, others) = (0..sides.len()).partition(|node| nodes >> sides[*node] & 1 == 1);
                scenario.at(at, Act::Heal).at(at, Act::Split(them, others))
            }
            Step::Heal => scenario.at(at, Act::Heal),
            Step::Kill(node) | Step::Leave(node) => {
                runs[node] = false;
                let end = if *step == Step::Kill(node) { Act::Crash(node) } else { Act::Leave(node) };
                scenario.at(at, Act::Resume(node)).at(at, end)
            }
            Step::Restart(node) => {
                let ran = std::mem::replace(&mut runs[node], true);
                let seeds = (0..schedule.nodes).filter(|seed| *seed != node).collect();
                let scenario = if ran { scenario.at(at, Act::Crash(node)) } else { scenario };
                scenario.at(at + RESTART, Act::Start { node, seeds })
            }
            Step::Join(via) => {
                let (node, seeds) = (scenario.nodes(), [via].into_iter().chain(0..schedule.nodes).collect());
                scenario.at(at, Act::Start { node, seeds })
            }
            Step::Pause(node) => scenario.at(at, Act::Pause(node)).at(at + pace.max(PAUSE_MIN), Act::Resume(node)),
        };
        at += pace;
    }
    let running = runs.iter().filter(|runs| **runs).count() + sides.len() - schedule.nodes;
    scenario.at(at + PAUSE_MIN, Act::Heal).then_quiet(if running == 1 { QUIET_ALONE } else { QUIET })
}
