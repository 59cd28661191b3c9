//! Probe rounds in flight. There is rarely more than one, and usually none, so they are kept in a short vector, ordered
//! by their sequence numbers.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_types::{Instant, NodeId};

/// How a member is being probed, ordered by how much that says about it, least first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Probing {
    /// On behalf of another observer.
    Helping,
    /// Directly.
    Direct,
    /// Through other observers, and over a stream.
    Indirect,
}

/// One probe round.
#[derive(Debug)]
pub(crate) struct Round {
    pub(crate) target: NodeId,
    pub(crate) started: Instant,
    /// When the first ping was sent.
    pub(crate) pinged: Instant,
    /// Whether the ping was sent. It may be waiting for a link that is being dialled.
    pub(crate) sent: bool,
    /// Why the round was started.
    pub(crate) why: Cause,
    pub(crate) stage: Stage,
}

/// Why a member is probed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// It is the member's turn, or there is news that concerns it.
    Turn,
    /// The link to it has ended.
    LinkLost,
    /// Its heartbeat is overdue.
    Overdue,
    /// Other members are silent, so all linked members are probed. An answer says nothing about this node's own health.
    Sweep,
    /// Another node asked for it.
    Helping,
}

/// The stage of a probe round.
#[derive(Debug)]
pub(crate) enum Stage {
    /// This node probes the target directly. It repeats the ping halfway between the usual round trip and the timeout,
    /// because most losses are single packets.
    Direct { deadline: Instant, again: Option<Instant> },
    /// Helpers probe the target.
    Indirect(Indirect),
    /// This node probes the target for `asker`, whose ping-req had number `seq`.
    Helping { deadline: Instant, asker: NodeId, seq: u64 },
}

/// The helpers of a round.
#[derive(Debug)]
pub(crate) struct Indirect {
    pub(crate) deadline: Instant,
    pub(crate) asked: usize,
    pub(crate) nacks: usize,
    /// The helpers that were asked and have not answered.
    pub(crate) silent: BTreeSet<NodeId>,
    /// The helpers that were dialled for this round, if it was extended for that.
    pub(crate) dialled: Option<BTreeSet<NodeId>>,
}

impl Indirect {
    pub(crate) fn most_are_silent(&self) -> bool {
        self.overdue().count() * 2 > self.asked
    }

    /// The silent helpers that had the whole timeout to answer.
    pub(crate) fn overdue(&self) -> impl Iterator<Item = &NodeId> {
        self.silent.iter().filter(|helper| self.dialled.as_ref().is_none_or(|dialled| !dialled.contains(*helper)))
    }
}

impl Round {
    /// The stage, for people to read.
    pub(crate) const fn probing(&self) -> Probing {
        match self.stage {
            Stage::Direct { .. } => Probing::Direct,
            Stage::Indirect(_) => Probing::Indirect,
            Stage::Helping { .. } => Probing::Helping,
        }
    }

    pub(crate) const fn deadline(&self) -> Instant {
        match self.stage {
            Stage::Direct { again: Some(again), .. } => again,
            Stage::Direct { deadline, .. }
            | Stage::Indirect(Indirect { deadline, .. })
            | Stage::Helping { deadline, .. } => deadline,
        }
    }

    /// The round-trip time, if an answer arrives now. `None` if the answer could belong to either of two pings (Karn's
    /// rule).
    pub(crate) fn sample(&self, now: Instant) -> Option<Duration> {
        let asked_once = !matches!(self.stage, Stage::Direct { again: None, .. } | Stage::Indirect(_));
        asked_once.then(|| now.since(self.pinged))
    }

    /// Whether this round is the subject's regular turn, so that an answer counts as a heartbeat.
    pub(crate) const fn is_scheduled(&self) -> bool {
        matches!((&self.stage, self.why), (Stage::Direct { .. }, Cause::Turn))
    }
}

/// All probe rounds, by sequence number.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    open: Vec<(u64, Round)>,
    last_seq: u64,
}

impl Rounds {
    /// A new sequence number for a ping, from 1.
    pub(crate) const fn next_seq(&mut self) -> u64 {
        self.last_seq += 1;
        self.last_seq
    }

    fn find(&self, seq: u64) -> Result<usize, usize> {
        self.open.binary_search_by_key(&seq, |(known, _)| *known)
    }

    pub(crate) fn get(&self, seq: u64) -> Option<&Round> {
        self.find(seq).ok().map(|at| &self.open[at].1)
    }

    pub(crate) fn get_mut(&mut self, seq: u64) -> Option<&mut Round> {
        let at = self.find(seq).ok()?;
        Some(&mut self.open[at].1)
    }

    pub(crate) fn insert(&mut self, seq: u64, round: Round) {
        match self.find(seq) {
            Ok(at) => self.open[at].1 = round,
            Err(at) => self.open.insert(at, (seq, round)),
        }
    }

    pub(crate) fn remove(&mut self, seq: u64) -> Option<Round> {
        let at = self.find(seq).ok()?;
        Some(self.open.remove(at).1)
    }

    /// A link is up: the numbers of the pings that were waiting for it.
    pub(crate) fn take_waiting_pings(&mut self, now: Instant, node: &NodeId) -> Vec<u64> {
        let mut waiting = Vec::new();
        for (seq, round) in self.iter_mut().filter(|(_, round)| round.target == *node && !round.sent) {
            (round.sent, round.pinged) = (true, now);
            waiting.push(seq);
        }
        waiting
    }

    /// The same for ping-reqs, with their targets.
    pub(crate) fn take_waiting_ping_reqs(&mut self, helper: &NodeId) -> Vec<(u64, NodeId)> {
        let mut waiting = Vec::new();
        for (seq, round) in self.iter_mut() {
            if let Stage::Indirect(Indirect { asked, silent, dialled: Some(dialled), .. }) = &mut round.stage
                && dialled.contains(helper)
                && silent.insert(helper.clone())
            {
                *asked += 1;
                waiting.push((seq, round.target.clone()));
            }
        }
        waiting
    }

    pub(crate) fn handle_nack(&mut self, seq: u64, from: &NodeId) {
        if let Some(Round { stage: Stage::Indirect(Indirect { nacks, silent, .. }), .. }) = self.get_mut(seq) {
            *nacks += usize::from(silent.remove(from));
        }
    }

    /// Ends the rounds about a member that this node runs on its own behalf.
    pub(crate) fn remove_own_about(&mut self, target: &NodeId) {
        self.open.retain(|(_, round)| round.target != *target || matches!(round.stage, Stage::Helping { .. }));
    }

    /// Ends all rounds that this node runs on its own behalf.
    pub(crate) fn remove_own(&mut self) {
        self.open.retain(|(_, round)| matches!(round.stage, Stage::Helping { .. }));
    }

    pub(crate) fn clear(&mut self) {
        self.open.clear();
    }

    /// This node was stopped for `gap`. The deadlines move by as much, and are at least `at_least` away, because
    /// packets that arrived meanwhile are read first.
    pub(crate) fn shift(&mut self, now: Instant, gap: Duration, at_least: Duration) {
        for (_, round) in &mut self.open {
            round.started = (round.started + gap).min(now);
            round.pinged = (round.pinged + gap).min(now);
            let later = |at: Instant| (at + gap).max(now + at_least);
            match &mut round.stage {
                Stage::Direct { deadline, again } => {
                    *again = again.map(later);
                    *deadline = later(*deadline).max(again.map_or(now, |again| again + at_least));
                }
                Stage::Indirect(Indirect { deadline, .. }) | Stage::Helping { deadline, .. } => {
                    *deadline = later(*deadline)
                }
            }
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// The earliest deadline of all rounds.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.values().map(Round::deadline).min()
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &Round> {
        self.open.iter().map(|(_, round)| round)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (u64, &mut Round)> {
        self.open.iter_mut().map(|(seq, round)| (*seq, round))
    }

    /// The sequence numbers of the rounds that match.
    pub(crate) fn seqs_where(&self, such: impl Fn(&Round) -> bool) -> Vec<u64> {
        self.open.iter().filter(|(_, round)| such(round)).map(|(seq, _)| *seq).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_helpers_are_silent_if_more_than_half_had_the_time_to_answer() {
        let names = |count: usize| (0..count).map(|i| format!("h{i}").parse().unwrap()).collect();
        for (asked, silent, dialled, most) in [(6, 3, 0, false), (7, 4, 0, true), (7, 4, 1, false), (1, 0, 0, false)] {
            let (silent, dialled) = (names(silent), Some(names(dialled)));
            let indirect = Indirect { deadline: Instant::ORIGIN, asked, nacks: 0, silent, dialled };
            assert_eq!(indirect.most_are_silent(), most, "{indirect:?}");
        }
    }
}
