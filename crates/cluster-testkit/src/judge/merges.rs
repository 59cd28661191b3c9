//! Nodes that were parted and have a direct path again must see each other alive in time, and report the merge.

use cluster_types::{EventKind, State};

use super::finding::{Finding, Findings};
use super::history::{Belief, History, ms};
use super::reach::Reach;
use super::truth::Truth;
use crate::world::Reported;

/// On a local network, nodes see each other alive within this time after they can hear each other again.
const NEAR_MS: u64 = 5_000;

/// The same on any other network.
const FAR_MS: u64 = 30_000;

/// How soon `merged` is reported, once for all members that came back together.
const MERGED_MS: u64 = 6_000;

pub(super) fn check(truth: &Truth, reach: &Reach<'_>, story: &History, reports: &[Reported], findings: &mut Findings) {
    for a in 0..truth.nodes() {
        for b in (0..truth.nodes()).filter(|b| *b != a) {
            let spans = reach.paths(a, b);
            for pair in spans.windows(2) {
                check_pair(truth, story, reports, (a, b), pair[0].to, (pair[1].from, pair[1].to), findings);
            }
        }
    }
}

fn check_pair(
    truth: &Truth,
    story: &History,
    reports: &[Reported],
    (a, b): (usize, usize),
    parted: u64,
    (since, until): (u64, u64),
    findings: &mut Findings,
) {
    let allowance = truth.allowance(since, since + FAR_MS);
    let within = if allowance <= 100 { NEAR_MS } else { FAR_MS + allowance };
    let by = since + within;
    let same = [a, b].iter().all(|node| truth.processes(*node).iter().any(|p| p.ran.from < parted && by < p.ran.to));
    let met = story.held(a, b, parted.saturating_sub(1)).is_some();
    if !same || !met || by > until.min(truth.until) {
        return;
    }
    let held = story.held(a, b, by);
    // Nobody looks for a member that has left: its next process has to reach a seed first.
    let has_left = story.held(a, b, since) == Some(State::Left);
    // Another fault may have caused a new suspicion by then.
    let changes = story.changes(a, b, since, by).iter().map(|held| held.state);
    let was_alive = changes.chain([story.held(a, b, since)]).any(|held| held == Some(State::Alive));
    let is_alive = held == Some(State::Alive) || (held == Some(State::Suspect) && was_alive);
    if !is_alive && !has_left {
        let what = format!("node {a} still sees {b} as {held:?} {within} ms after contact was restored at {since} ms");
        findings.add(Finding::new("a returning node is seen alive in time", what).at(by).by(a).about(b));
    }
    let failed = story.last(a, b, since).filter(|held| held.state == Some(State::Failed));
    let back = story.changes(a, b, since, by).iter().find(|held| held.state == Some(State::Alive));
    // A new life is a restart, not a merge.
    let same_life = |back: &&Belief| failed.is_some_and(|failed| failed.life == back.life);
    if let Some(back) = back.filter(same_life).filter(|back| back.at + MERGED_MS < truth.until.min(until)) {
        let is_reported = reports.iter().any(|r| {
            r.by == a && matches!(r.kind, EventKind::Merged { .. }) && (since..=back.at + MERGED_MS).contains(&ms(r))
        });
        if !is_reported {
            let what = format!("node {a} saw {b} come back at {} ms but reported no merge", back.at);
            findings.add(Finding::new("a merge is reported", what).at(back.at).by(a).about(b));
        }
    }
}
