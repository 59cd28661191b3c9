//! Whether the reports are true, going by the packets that were really read. It knows nothing of votes and observers.

use std::collections::HashMap;

use cluster_types::{Claim, EventKind, State};

use super::finding::{Finding, Findings};
use super::history::{History, ms, short, subject};
use super::packets::Packets;
use super::truth::{Process, Truth};
use crate::world::Reported;

pub(super) const HEARD: &str = "nobody is declared failed whom a majority has heard";
pub(super) const KNOWN: &str = "a death is known to every node that reaches a majority";
pub(super) const SIGN: &str = "nobody is reported alive without a sign";

/// No node exchanges packets with most of a large cluster. There, so many others count as a majority.
const OTHERS_MAX: usize = 12;

/// The pause that `lan` tolerates. The rest of P is the time between two probes, and for waking up.
const PAUSE_MS: u64 = 5_000;

/// A node reaches a majority if it has exchanged packets with one within this time.
const LATELY_MS: u64 = 2_000;

/// The time that a packet takes over the longest simulated paths.
const NEWS_MS: u64 = 500;

/// How long a list of members may be under way: what a stream loses is sent again until its request times out.
const LIST_MS: u64 = 3_000;

/// Within this many failure timeouts, a death is known.
const KNOWN_WITHIN: u64 = 3;

#[derive(Debug)]
pub(super) struct Oracle<'a> {
    pub(super) truth: &'a Truth,
    pub(super) story: &'a History,
    pub(super) packets: &'a Packets,
    /// P in milliseconds.
    pub(super) pause_budget: u64,
}

impl Oracle<'_> {
    pub(super) fn check(&self, reports: &[Reported], findings: &mut Findings) {
        // By reporter and subject: the claim that is in doubt, and since when.
        let mut doubted: HashMap<(usize, usize), (&Claim, u64)> = HashMap::new();
        for reported in reports {
            let (Some(member), Some(about)) = (reported.kind.member(), subject(reported)) else { continue };
            let (by, at, claim) = (reported.by, ms(reported), &member.claim);
            let is_same = |(held, _): &(&Claim, u64)| (held.life, held.incarnation) == (claim.life, claim.incarnation);
            let since = doubted.get(&(by, about)).copied().filter(is_same).map(|(_, since)| since);
            let broken = match &reported.kind {
                EventKind::Suspected(..) | EventKind::Failed(..) => {
                    doubted.insert((by, about), (claim, since.unwrap_or(at)));
                    self.was_heard(reported, about, claim).then_some(HEARD)
                }
                // Another life or incarnation is the member's own word.
                EventKind::Alive(_) | EventKind::Joined(_) => {
                    doubted.remove(&(by, about));
                    let is_revived = matches!(reported.kind, EventKind::Alive(_));
                    since.filter(|since| is_revived && !self.had_sign(by, about, (*since, at))).map(|_| SIGN)
                }
                _ => None,
            };
            if let Some(check) = broken {
                let what = format!("at {at} ms node {by}: {}", short(&reported.kind));
                findings.add(Finding::new(check, what).at(at).by(by).about(about));
            }
        }
        for gone in 0..self.truth.nodes() {
            let dead = self.truth.processes(gone).iter().filter(|process| !process.left);
            dead.for_each(|process| self.check_death(gone, process, findings));
        }
    }

    /// When a node had exchanged packets with a majority of all nodes so far, counting from `since`, if it had by `until`.
    fn reached_majority(&self, node: usize, (since, until): (u64, u64)) -> Option<u64> {
        self.reached_majority_of(node, |_| since, until)
    }

    /// The same, with a start for each peer.
    fn reached_majority_of(&self, node: usize, since: impl Fn(usize) -> u64, until: u64) -> Option<u64> {
        let has_started = |node: &usize| self.truth.processes(*node).first().is_some_and(|p| p.ran.from <= until);
        let nodes = (0..self.truth.nodes()).filter(has_started).count();
        self.packets.exchanged_with(node, (nodes / 2).min(OTHERS_MAX), since).filter(|at| *at <= until)
    }

    /// Whether this is a verdict by silence on a living process that has exchanged packets with a majority within the
    /// tolerated pause, by a node that reaches a majority: it did so after that, and did again just now.
    fn was_heard(&self, verdict: &Reported, about: usize, claim: &Claim) -> bool {
        let EventKind::Failed(_, evidence) = &verdict.kind else { return false };
        let at = ms(verdict);
        let process = self.story.process(self.truth, about, claim.life, at);
        let Some(process) = process.filter(|process| process.ran.contains(at)) else { return false };
        let (since, lately) = (at.saturating_sub(PAUSE_MS).max(process.ran.from), at.saturating_sub(LATELY_MS));
        let reaches = |within| self.reached_majority(verdict.by, within).is_some();
        // Two majorities share a node, but it is a witness only if it is the same process in both.
        let remembers_since = |peer| {
            let restarts = self.truth.processes(peer).iter().map(|process| process.ran.from);
            restarts.filter(|from| *from <= at).fold(since, u64::max)
        };
        evidence.finding != Some(cluster_types::Finding::ProcessEnded)
            && self.reached_majority_of(about, remembers_since, at).is_some_and(|heard| reaches((heard, lately)))
            && reaches((lately, at))
    }

    /// Whether a node read a packet in this time from the member itself, or from a node that held it alive.
    fn had_sign(&self, by: usize, about: usize, (since, until): (u64, u64)) -> bool {
        self.packets.senders(by).any(|sender| {
            let mut read = self.packets.read_since(by, sender, since).iter().take_while(|at| **at <= until);
            read.any(|at| self.knew_alive(sender, about, *at) || self.was_told(sender, about, *at))
        })
    }

    /// Whether the sender of a packet that was read at this time is the member, held it alive, or had just heard it, as
    /// a helper has.
    fn knew_alive(&self, sender: usize, about: usize, at: u64) -> bool {
        let (listed, sent) = (at.saturating_sub(LIST_MS), at.saturating_sub(NEWS_MS));
        let since_then = self.story.changes(sender, about, listed, at).iter().map(|belief| belief.state);
        sender == about
            || since_then.chain([self.story.held(sender, about, listed)]).any(|state| state == Some(State::Alive))
            || self.packets.read_since(sender, about, sent).first().is_some_and(|heard| *heard <= at)
    }

    /// Whether such a sender had just learnt of the member from one who knew. It reports a member only with proof, but
    /// lists it at once.
    fn was_told(&self, sender: usize, about: usize, at: u64) -> bool {
        let tells = |teller: usize| {
            let read = self.packets.read_since(sender, teller, at.saturating_sub(NEWS_MS)).iter();
            read.take_while(|read| **read <= at).any(|read| self.knew_alive(teller, about, *read))
        };
        self.story.held(sender, about, at).is_none() && self.packets.senders(sender).any(tells)
    }

    /// A node that runs, and reaches a majority in every failure timeout, comes to know that a process has died.
    fn check_death(&self, gone: usize, process: &Process, findings: &mut Findings) {
        let (died, budget) = (process.ran.to, self.pause_budget);
        let by = died.saturating_add(KNOWN_WITHIN * budget);
        if by > self.truth.until {
            return;
        }
        for node in (0..self.truth.nodes()).filter(|node| *node != gone) {
            let holds_live = |at: u64| {
                let held = self.story.last(node, gone, at).filter(|held| held.state.is_some_and(State::is_live));
                held.and_then(|held| self.story.process(self.truth, gone, held.life?, at)).as_ref() == Some(process)
            };
            // Within the millisecond of its death, the process itself may still have answered.
            let is_in_touch =
                |n| self.reached_majority(node, (died + n * budget + 1, died + (n + 1) * budget)).is_some();
            let is_unaware = holds_live(died) && holds_live(by);
            if is_unaware && self.truth.is_up_between(node, died, by) && (0..KNOWN_WITHIN).all(is_in_touch) {
                let what = format!("node {node} is still unaware {} ms after {gone} died at {died} ms", by - died);
                findings.add(Finding::new(KNOWN, what).at(by).by(node).about(gone));
            }
        }
    }
}
