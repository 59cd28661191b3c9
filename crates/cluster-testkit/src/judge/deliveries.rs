//! What is sent to a member that the sender sees alive, over an open path, while both processes go on living, is
//! delivered in its time. Any other outcome needs a process or a path that really failed.

use super::finding::{Finding, Findings};
use super::span::{NEVER, Span};
use super::truth::Truth;
use crate::scenario::{Act, Effect, Scenario};
use crate::world::{Undelivered, World};

const CHECK: &str = "what is sent between living processes is delivered";

/// A link whose path has failed or whose peer has stood still may look usable for this long: see `docs/dev/links.md`.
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
        let seen = world.lives(to).iter().position(|known| *known == life).unwrap_or(usize::MAX);
        if !has_excuse(scenario, truth, ([from, to], seen), Span { from: sent, to: failed }) {
            let what = format!("node {from} sent it to {to} at {sent} ms, and at {failed} ms: {}", item.what);
            findings.add(Finding::new(CHECK, what).at(failed).by(from).about(to));
        }
    }
}

/// Whether something was entitled to fail within a span, from one node to the process of another with this number.
fn has_excuse(scenario: &Scenario, truth: &Truth, ([from, to], seen): ([usize; 2], usize), span: Span) -> bool {
    let receiver_lives = truth.processes(to).get(seen).is_some_and(|process| span.to < process.ran.to);
    let both_live = receiver_lives && truth.is_up_between(from, span.from, span.to);
    let lately = Span { from: span.from.saturating_sub(NOTICED_WITHIN_MS), to: span.to + 1 };
    !both_live || span.to > truth.until || is_disturbed(scenario, truth, [from, to], lately)
}

/// Whether one of the two stood still, or something was done to their path or their links.
fn is_disturbed(scenario: &Scenario, truth: &Truth, pair @ [a, b]: [usize; 2], span: Span) -> bool {
    let is_cut =
        |cut: &super::truth::Cut| cut.span.overlaps(span.from, span.to) && (cut.stops(a, b) || cut.stops(b, a));
    let hits = |(n, step): (usize, &crate::scenario::Step)| {
        let act = step.act.outline();
        act.nodes.iter().all(|node| pair.contains(node))
            && match act.effect {
                Effect::Unlinks => span.contains(step.at_ms),
                Effect::Stops(_) => {
                    let ends =
                        |later: &Act| matches!(later, Act::Resume(node) | Act::Crash(node) if act.nodes.contains(node));
                    let to = scenario.steps[n..].iter().find(|later| ends(&later.act)).map_or(NEVER, |end| end.at_ms);
                    span.overlaps(step.at_ms, to)
                }
                _ => false,
            }
    };
    truth.cuts.iter().any(is_cut)
        || truth.allowance(span.from, span.to) >= ROUGH_MS
        || scenario.steps.iter().enumerate().any(hits)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::net::LinkModel;

    const fn s(s: u64) -> Duration {
        Duration::from_secs(s)
    }

    /// Something from 0 to the first process of 1 is sent at 30 s and fails at 35 s.
    fn is_excused(acts: &[(u64, Act)]) -> bool {
        let scenario = acts.iter().fold(Scenario::new("x").cluster(3), |all, (at, act)| all.at(s(*at), act.clone()));
        let scenario = scenario.then_quiet(s(60));
        has_excuse(&scenario, &Truth::of(&scenario), ([0, 1], 0), Span { from: 30_000, to: 35_000 })
    }

    #[test]
    fn only_a_failure_of_the_two_or_of_their_path_is_an_excuse() {
        let cut = || Act::Cut { from: vec![1], to: vec![0] };
        let lossy = |loss| Act::Links(LinkModel::lan().with_loss(loss));
        for acts in [
            &[(35, Act::Crash(1))][..],
            &[(33, Act::Leave(0))],
            &[(34, cut())],
            &[(5, cut()), (21, Act::Heal)],
            &[(15, Act::Pause(1)), (21, Act::Resume(1))],
            &[(31, Act::CloseLinks { node: 1, to: 0 })],
            &[(1, lossy(0.03))],
        ] {
            assert!(is_excused(acts), "{acts:?}");
        }
        for acts in [
            &[][..],
            &[(36, Act::Crash(1))],
            &[(31, Act::Crash(2))],
            &[(28, Act::Crash(0)), (29, Act::Start { node: 0, seeds: vec![1] })],
            &[(31, Act::Split(vec![0], vec![2]))],
            &[(5, cut()), (19, Act::Heal)],
            &[(15, Act::Pause(1)), (19, Act::Resume(1))],
            &[(31, Act::CloseLinks { node: 1, to: 2 })],
            &[(1, lossy(0.02))],
        ] {
            assert!(!is_excused(acts), "{acts:?}");
        }
    }
}
