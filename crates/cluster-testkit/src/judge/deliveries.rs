//! What is sent to a member that the sender sees alive, over an open path, while both processes go on living, is
//! delivered in its time. Any other outcome needs a process or a path that really failed.

use super::finding::{Finding, Findings};
use super::span::{NEVER, Span};
use super::truth::Truth;
use crate::scenario::{Act, Scenario};
use crate::world::{Undelivered, World};

const CHECK: &str = "what is sent between living processes is delivered";

/// A link whose path has failed or whose peer has stood still may look usable for this long: see `docs/links.md`.
const NOTICED_WITHIN_MS: u64 = 10_000;

/// Paths with this allowance lose more than 2 % of the packets or take a quarter of a second: they keep no deadline.
const ROUGH_MS: u64 = 1_000;

pub(super) fn check(scenario: &Scenario, truth: &Truth, world: &impl World, findings: &mut Findings) {
    if scenario.limits.hold_back() {
        return;
    }
    for item in world.undelivered() {
        let Undelivered { from, to, life, .. } = item;
        let [sent, failed] = [item.sent, item.failed].map(|at| u64::try_from(at.as_millis()).unwrap_or(NEVER));
        let seen = world.lives(to).iter().position(|known| *known == life).and_then(|n| truth.processes(to).get(n));
        let both_live = seen.is_some_and(|process| failed < process.ran.to) && truth.is_up_between(from, sent, failed);
        let lately = Span { from: sent.saturating_sub(NOTICED_WITHIN_MS), to: failed + 1 };
        if both_live && failed <= truth.until && !is_disturbed(scenario, truth, [from, to], lately) {
            let what = format!("node {from} sent it to {to} at {sent} ms, and at {failed} ms: {}", item.what);
            findings.add(Finding::new(CHECK, what).at(failed).by(from).about(to));
        }
    }
}

/// Whether one of the two stood still, or something was done to their path or their links.
fn is_disturbed(scenario: &Scenario, truth: &Truth, pair @ [a, b]: [usize; 2], span: Span) -> bool {
    let is_cut =
        |cut: &super::truth::Cut| cut.span.overlaps(span.from, span.to) && (cut.stops(a, b) || cut.stops(b, a));
    let hits = |(n, step): (usize, &crate::scenario::Step)| match step.act {
        Act::CloseLinks { node, to } => pair.contains(&node) && pair.contains(&to) && span.contains(step.at_ms),
        Act::Rebind(node) | Act::Forge { about: node, .. } => pair.contains(&node) && span.contains(step.at_ms),
        Act::Pause(node) | Act::HalfStop(node) | Act::BlockApplication(node) if pair.contains(&node) => {
            let ends = |act: &Act| matches!(act, Act::Resume(its) | Act::Crash(its) if *its == node);
            let to = scenario.steps[n..].iter().find(|later| ends(&later.act)).map_or(NEVER, |end| end.at_ms);
            span.overlaps(step.at_ms, to)
        }
        _ => false,
    };
    truth.cuts.iter().any(is_cut)
        || truth.allowance(span.from, span.to) >= ROUGH_MS
        || scenario.steps.iter().enumerate().any(hits)
}
