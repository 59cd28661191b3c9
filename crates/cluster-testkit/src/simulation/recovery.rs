//! The recovery invariant: once the faults have ended, a system does as much useful work as if there had been none.
//!
//! A system can keep every safety promise and still stay down after a hiccup, because its load sustains the jam. How
//! much work to expect depends on the system, so the same seed is run without faults as the baseline.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use cluster_types::EventKind;

use super::Simulation;
use super::seed_run::{Plan, Ran};
use crate::judge::Finding;
use crate::scenario::{Act, Scenario, Step};
use crate::trace::Trace;
use crate::world::Reported;

const RECOVERY_TIME: Duration = Duration::from_secs(10);

/// Goodput is compared window by window, so that a backlog that is served late cannot make up for an outage.
const WINDOW: Duration = Duration::from_secs(5);

const PERCENT_MIN: usize = 95;

/// How long a breaker is documented to stay open: at first, and after doubling.
const COOL_DOWN: Duration = Duration::from_secs(30);
const COOL_DOWN_MAX: Duration = Duration::from_secs(300);

impl Simulation {
    /// Requires that goodput recovers: from 10 s after the last fault until the load ends, every 5 s must have at least
    /// 95 % of the successes that the same seed has without faults. Each seed therefore runs twice.
    ///
    /// Report successes with [`SimNode::note_success`](super::SimNode::note_success) or
    /// [`SimClient::note_success`](super::SimClient::note_success). Offer a steady load below capacity, of 20 operations
    /// a second or more, and do not let it wait for replies: a load that slows down with the cluster hides a jam.
    ///
    /// Every act but a node's first start counts as a fault, and so does the end of a swarm or nemesis. If the faults
    /// leave a breaker between members open, the 10 s begin when it closes or its default cool-down ends. A seed fails
    /// if its load ends before anything can be compared, so keep it up for more than 15 s after the last fault.
    ///
    /// ```
    /// use cluster_manager::{Channel, Router, request_fn};
    /// use cluster_testkit::{SimNode, Simulation};
    /// use std::time::Duration;
    ///
    /// const SECOND: Duration = Duration::from_secs(1);
    ///
    /// async fn ask_first(node: SimNode) {
    ///     if node.cluster().request(&node.names()[0], Channel(1), "ping", SECOND).await.is_ok() {
    ///         node.note_success();
    ///     }
    /// }
    ///
    /// async fn service(node: SimNode) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    ///     let echo = request_fn(|_context, body| async { Ok(body) });
    ///     let router = Router::builder().on_request(Channel(1), echo).build()?;
    ///     node.start(node.builder().router(router)).await?;
    ///     loop {
    ///         node.spawn(ask_first(node.clone()));
    ///         node.sleep(SECOND / 10).await;
    ///     }
    /// }
    ///
    /// Simulation::new(3).system(service).pause(2 * SECOND..4 * SECOND, 0).then_quiet(20 * SECOND).recovering().run();
    /// ```
    #[must_use]
    pub const fn recovering(mut self) -> Self {
        self.recovering = true;
        self
    }

    /// Runs the baseline of a run, and compares the two.
    pub(super) fn check_recovery(&self, seed: u64, ran: &Ran) -> Vec<Finding> {
        let (schedule, last_fault) = without_faults(&ran.played);
        let baseline = self.run_watched(&Plan { seed, schedule, with_nemesis: false }, Trace::default());
        // The user's own checks may rightly expect faults. A baseline that did not reach its end is another matter.
        let Some(expected) = baseline.successes else {
            let broken = baseline.outcome.findings.iter();
            return broken.map(|finding| Finding::new("the run without faults", finding.to_string())).collect();
        };
        let calm = after_breakers(last_fault, &ran.outcome.reports);
        compare(ran.successes.as_deref().unwrap_or_default(), &expected, calm).into_iter().collect()
    }
}

/// The schedule with only the first start of each node, and the time of the last other act.
fn without_faults(played: &Scenario) -> (Scenario, Duration) {
    let mut started = BTreeSet::new();
    let mut steps = Vec::new();
    let mut last_fault = Duration::ZERO;
    for Step { at_ms, act } in played.steps.iter().cloned() {
        match act {
            Act::Start { node, seeds } if started.insert(node) => {
                steps.push(Step { at_ms, act: Act::Start { node, seeds } });
            }
            // Without faults its place is still taken.
            Act::StartAt { node, seeds, .. } => {
                started.insert(node);
                steps.push(Step { at_ms, act: Act::Start { node, seeds } });
                last_fault = Duration::from_millis(at_ms);
            }
            _ => last_fault = Duration::from_millis(at_ms),
        }
    }
    (Scenario { steps, ..played.clone() }, last_fault)
}

/// When the last fault was over, and every breaker that the faults opened had closed or had its cool-down.
fn after_breakers(last_fault: Duration, reports: &[Reported]) -> Duration {
    // For each pair: the end of the latest cool-down, and the length of the next.
    let mut breakers = BTreeMap::new();
    for report in reports {
        let at = report.at.since_origin();
        let Some(node) = report.kind.node() else { continue };
        let (end, cool_down) = breakers.entry((report.by, node)).or_insert((Duration::ZERO, COOL_DOWN));
        match report.kind {
            // A dial that a fault has doomed may fail after it.
            EventKind::BreakerOpen(_) if at < last_fault + RECOVERY_TIME => {
                *end = at + *cool_down;
                *cool_down = cool_down.saturating_mul(2).min(COOL_DOWN_MAX);
            }
            EventKind::BreakerHalfOpen(_) => *end = at.min(*end),
            EventKind::BreakerClosed(_) | EventKind::LinkUp { .. } => {
                *end = at.min(*end);
                *cool_down = COOL_DOWN;
            }
            _ => {}
        }
    }
    breakers.into_values().map(|(end, _)| end).fold(last_fault, Duration::max)
}

fn compare(successes: &[Duration], baseline: &[Duration], calm: Duration) -> Option<Finding> {
    let first = calm + RECOVERY_TIME;
    let load_end = baseline.last().copied().unwrap_or_default();
    if load_end < first + WINDOW {
        let what = format!(
            "without faults, nothing succeeds after {load_end:?}: keep the load going beyond {:?}, and call `note_success`",
            first + WINDOW
        );
        return Some(Finding::new("goodput can be compared", what));
    }
    let windows = (0..).map(|n| first + WINDOW * n..first + WINDOW * (n + 1));
    windows.take_while(|window| window.end <= load_end).find_map(|window| {
        let seen = count(successes, &window);
        let expected = count(baseline, &window);
        (seen * 100 < expected * PERCENT_MIN).then(|| {
            let what =
                format!("{seen} successes in {window:?}, but {expected} without the faults that ended at {calm:?}");
            Finding::new("goodput recovers", what)
        })
    })
}

fn count(times: &[Duration], window: &Range<Duration>) -> usize {
    times.partition_point(|at| *at < window.end) - times.partition_point(|at| *at < window.start)
}

#[cfg(test)]
mod tests {
    use cluster_types::EventKind::{BreakerClosed, BreakerOpen};
    use cluster_types::{Instant, NodeId};

    use super::*;

    /// A second, and what one breaker did then.
    type Change = (u64, fn(NodeId) -> EventKind);

    /// The second at which recovery begins to count, if the last fault ends at 100 s.
    fn calm_at(changes: &[Change]) -> u64 {
        let report = |(at, kind): &Change| Reported {
            at: Instant::after_origin(Duration::from_secs(*at)),
            by: 0,
            kind: kind(NodeId::new("b").unwrap()),
        };
        after_breakers(Duration::from_secs(100), &Vec::from_iter(changes.iter().map(report))).as_secs()
    }

    #[test]
    fn an_open_breaker_gets_its_cool_down_which_doubles_until_it_closes() {
        assert_eq!(calm_at(&[(90, BreakerOpen)]), 90 + 30);
        assert_eq!(calm_at(&[(50, BreakerOpen), (90, BreakerOpen)]), 90 + 60);
        assert_eq!(calm_at(&[(50, BreakerOpen), (80, BreakerClosed), (90, BreakerOpen)]), 90 + 30);
    }

    #[test]
    fn a_breaker_excuses_nothing_once_it_has_closed_or_overstayed() {
        assert_eq!(calm_at(&[(90, BreakerOpen), (105, BreakerClosed)]), 105);
        assert_eq!(calm_at(&[(90, BreakerOpen), (500, BreakerClosed)]), 90 + 30);
    }

    #[test]
    fn a_breaker_that_opens_long_after_the_faults_excuses_nothing() {
        assert_eq!(calm_at(&[(110, BreakerOpen)]), 100);
    }
}
