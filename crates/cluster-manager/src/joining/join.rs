//! Joins through seeds: tries all of them, and again with back-off until one of them accepts this node.

mod failure;
mod seed;
#[cfg(test)]
mod tests;
mod watched;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use cluster_failure::{Backoff, BackoffConfig, Jitter};
use cluster_types::{Instant, JoinFailure, NodeId, Rng};

pub use failure::SeedFailure;
pub use seed::{JoinSeed, SeedError};
pub(crate) use watched::Watched;

/// How a join through one seed ended.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum SeedOutcome {
    /// Joined through this member.
    Joined(NodeId),
    /// Not joined, for this reason.
    Failed(SeedFailure),
    /// Still being tried when another seed had accepted this node.
    Unsettled,
}

/// The outcome of each seed in the round that ended a join. [`JoinError`](crate::JoinError) has an example.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct JoinReport {
    /// Each seed with its outcome, sorted by name.
    pub seeds: Vec<(String, SeedOutcome)>,
}

impl JoinReport {
    /// The number of seeds that accepted this node.
    #[must_use]
    pub fn joined(&self) -> usize {
        self.seeds.iter().filter(|(_, outcome)| matches!(outcome, SeedOutcome::Joined(_))).count()
    }
}

/// The number of addresses of one name that are dialled in a round; a name server may return any number. The next round
/// picks others at random.
const ADDRESSES_MAX: usize = 256;

/// The highest number of seeds of one join, including those added while it runs.
const SEEDS_MAX: usize = 4_096;

/// The pause after a round in which every seed led to this node itself: the next one will hardly end otherwise.
const PARKED_FOR: Duration = Duration::from_secs(15);

/// The first and the longest pause after a seed was too busy. Thousands of nodes that retry every two seconds would keep
/// it so.
const BUSY_PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// The progress of one seed in the present round.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Progress {
    /// Its name is being looked up.
    Resolving,
    Dialling,
    Asking(NodeId),
    Ended(SeedOutcome),
}

/// One join: rounds over all its seeds until one succeeds.
#[derive(Debug)]
pub(crate) struct Join {
    seeds: Vec<JoinSeed>,
    /// The seeds of the present round and their progress. A name may have several addresses.
    places: BTreeMap<(JoinSeed, Option<SocketAddr>), Progress>,
    backoff: Backoff,
    busy_backoff: Backoff,
    draws: Rng,
    retry: bool,
    next_round: Option<Instant>,
    /// The number of addresses skipped because there were too many, and not yet reported.
    left_out: u64,
}

/// What to do after an input.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum JoinStep {
    /// Keep waiting.
    Wait,
    /// The round failed; another follows at [`Join::next_round`]. Report each seed.
    RoundFailed(JoinReport),
    /// The join is over, successfully or not.
    Done(JoinReport),
}

impl Join {
    /// A join whose first round begins at once; with `retry` it never gives up.
    pub(crate) fn new(seeds: Vec<JoinSeed>, retry: bool, now: Instant, seed: cluster_types::Seed) -> Self {
        let busy = BackoffConfig::new(BUSY_PAUSE.0, BUSY_PAUSE.1, Jitter::Equal).unwrap_or(BackoffConfig::join());
        Self {
            seeds,
            busy_backoff: Backoff::new(busy, seed.derive("busy", 0)),
            places: BTreeMap::new(),
            backoff: Backoff::new(BackoffConfig::join(), seed),
            draws: seed.derive("order", 0).stream(),
            retry,
            next_round: Some(now),
            left_out: 0,
        }
    }

    /// Whether a failed round is followed by another.
    pub(crate) const fn will_retry(&self) -> bool {
        self.retry
    }

    /// The seeds of this join.
    pub(crate) fn seeds(&self) -> &[JoinSeed] {
        &self.seeds
    }

    /// Adds seeds for the next round.
    pub(crate) fn add(&mut self, seeds: Vec<JoinSeed>) {
        let room = SEEDS_MAX.saturating_sub(self.seeds.len());
        let mut new: Vec<JoinSeed> = seeds.into_iter().filter(|seed| !self.seeds.contains(seed)).collect();
        self.left_out += new.len().saturating_sub(room) as u64;
        new.truncate(room);
        if !new.is_empty() && self.is_parked() {
            self.next_round = Some(Instant::ORIGIN);
        }
        self.seeds.extend(new);
    }

    /// Leaves seeds out of later rounds.
    pub(crate) fn remove(&mut self, seeds: &[JoinSeed]) {
        self.seeds.retain(|seed| !seeds.contains(seed));
    }

    /// Whether this is the pause after a round in which every seed led to this node itself.
    pub(crate) fn is_parked(&self) -> bool {
        self.next_round.is_some_and(|at| at > Instant::ORIGIN) && self.has_found_only_itself()
    }

    fn has_found_only_itself(&self) -> bool {
        let is_itself = |progress: &Progress| {
            matches!(progress, Progress::Ended(SeedOutcome::Failed(SeedFailure { failure: JoinFailure::Myself, .. })))
        };
        !self.places.is_empty() && self.places.values().all(is_itself)
    }

    /// Ends a join between two rounds, because a member has found this node instead.
    pub(crate) fn end_with(&mut self, member: NodeId) {
        if let Some(progress) = self.places.values_mut().next().filter(|_| self.next_round.is_some()) {
            *progress = Progress::Ended(SeedOutcome::Joined(member));
            self.next_round = None;
        }
    }

    /// The number of addresses skipped since the last call.
    pub(crate) const fn take_left_out(&mut self) -> u64 {
        std::mem::replace(&mut self.left_out, 0)
    }

    /// When the next round begins; `None` during a round.
    pub(crate) const fn next_round(&self) -> Option<Instant> {
        self.next_round
    }

    /// Begins a round if it is due: returns the addresses to dial, in random order, and the names to look up first.
    pub(crate) fn begin_round(&mut self, now: Instant) -> (Vec<SocketAddr>, Vec<String>) {
        let (mut dials, mut names) = (Vec::new(), Vec::new());
        if self.next_round.is_none_or(|at| now < at) {
            return (dials, names);
        }
        self.next_round = None;
        self.places.clear();
        for seed in &self.seeds {
            let (addr, progress) = match seed {
                JoinSeed::Addr(addr) => (Some(*addr), Progress::Dialling),
                JoinSeed::Name(_) => (None, Progress::Resolving),
            };
            // A seed given twice is tried once.
            if self.places.insert((seed.clone(), addr), progress).is_none() {
                match seed {
                    JoinSeed::Addr(addr) => dials.push(*addr),
                    JoinSeed::Name(name) => names.push(name.clone()),
                }
            }
        }
        // Nodes that start together should not all begin with the same seed, nor with the same dead ones.
        self.draws.shuffle(&mut dials);
        (dials, names)
    }

    /// A name was looked up: returns the addresses to dial.
    pub(crate) fn handle_resolved(&mut self, name: &str, found: Result<Vec<SocketAddr>, String>) -> Vec<SocketAddr> {
        let seed = JoinSeed::Name(name.to_owned());
        let place = (seed.clone(), None);
        if self.places.get(&place) != Some(&Progress::Resolving) {
            cluster_sites::reachable!(crate::sites::LOOKUP_TOO_LATE);
            // This answers a lookup of an earlier round.
            return Vec::new();
        }
        let found = found.and_then(|found| if found.is_empty() { Err("it has no address".into()) } else { Ok(found) });
        match found {
            Ok(mut found) => {
                self.draws.shuffle(&mut found);
                self.places.remove(&place);
                let mut dials = Vec::new();
                self.left_out += found.len().saturating_sub(ADDRESSES_MAX) as u64;
                for addr in found.into_iter().take(ADDRESSES_MAX) {
                    // If two seeds have the same address, one dial serves both.
                    let dialling = |((_, at), progress): (&(JoinSeed, Option<SocketAddr>), &Progress)| {
                        *at == Some(addr) && *progress == Progress::Dialling
                    };
                    if !self.places.iter().any(dialling) {
                        dials.push(addr);
                    }
                    self.places.insert((seed.clone(), Some(addr)), Progress::Dialling);
                }
                dials
            }
            Err(reason) => {
                let reason = format!("the name cannot be resolved: {reason}");
                let failure = SeedFailure { failure: JoinFailure::UnknownName, reason };
                self.places.insert(place, Progress::Ended(SeedOutcome::Failed(failure)));
                Vec::new()
            }
        }
    }

    /// A dial ended; on success, returns the member to ask.
    pub(crate) fn handle_dialled(&mut self, addr: SocketAddr, outcome: &Result<NodeId, SeedFailure>) -> Option<NodeId> {
        let mut ask = None;
        for ((_, place), progress) in &mut self.places {
            if *place == Some(addr) && *progress == Progress::Dialling {
                *progress = match outcome {
                    Ok(node) => {
                        ask = Some(node.clone());
                        Progress::Asking(node.clone())
                    }
                    Err(reason) => Progress::Ended(SeedOutcome::Failed(reason.clone())),
                };
            }
        }
        ask
    }

    /// The names that resolve to this address only, as far as the present round knows. A name for loopback has two
    /// addresses.
    pub(crate) fn names_for(&self, addr: SocketAddr) -> Vec<JoinSeed> {
        let both_loopback = |place: SocketAddr| place.ip().is_loopback() && addr.ip().is_loopback();
        let is_there = |place: SocketAddr| place == addr || (both_loopback(place) && place.port() == addr.port());
        let leads_there = |seed: &&JoinSeed| {
            let mut places = self.places.keys().filter(|(of, _)| of == *seed).map(|(_, place)| *place).peekable();
            places.peek().is_some() && places.all(|place| place.is_some_and(is_there))
        };
        self.seeds.iter().filter(|seed| matches!(seed, JoinSeed::Name(_))).filter(leads_there).cloned().collect()
    }

    /// A member answered the request to join, or failed to.
    pub(crate) fn handle_asked(&mut self, node: &NodeId, outcome: &Result<(), String>) {
        for progress in self.places.values_mut().filter(|progress| **progress == Progress::Asking(node.clone())) {
            *progress = Progress::Ended(match outcome {
                Ok(()) => SeedOutcome::Joined(node.clone()),
                Err(reason) => SeedOutcome::Failed(reason.as_str().into()),
            });
        }
    }

    /// Whether the round, or the whole join, is over.
    pub(crate) fn step(&mut self, now: Instant) -> JoinStep {
        if self.next_round.is_some() {
            return JoinStep::Wait;
        }
        let has_joined =
            self.places.values().any(|progress| matches!(progress, Progress::Ended(SeedOutcome::Joined(_))));
        if !has_joined && !self.places.values().all(|progress| matches!(progress, Progress::Ended(_))) {
            return JoinStep::Wait;
        }
        let report = self.report();
        if has_joined || !self.retry {
            return JoinStep::Done(report);
        }
        cluster_sites::reachable!(crate::sites::JOIN_ROUND_FAILED);
        let is_busy = |(_, outcome): &(String, SeedOutcome)| {
            matches!(outcome, SeedOutcome::Failed(SeedFailure { failure: JoinFailure::Busy, .. }))
        };
        let backoff = if report.seeds.iter().any(is_busy) { &mut self.busy_backoff } else { &mut self.backoff };
        let pause = backoff.note_failure(now);
        self.next_round = Some(now + if self.has_found_only_itself() { PARKED_FOR } else { pause });
        JoinStep::RoundFailed(report)
    }

    fn report(&self) -> JoinReport {
        let outcome = |((seed, place), progress): (&(JoinSeed, Option<SocketAddr>), &Progress)| {
            let shown = match (seed, place) {
                (JoinSeed::Name(name), Some(addr)) => format!("{name} ({addr})"),
                _ => seed.to_string(),
            };
            match progress {
                Progress::Ended(outcome) => (shown, outcome.clone()),
                Progress::Resolving | Progress::Dialling | Progress::Asking(_) => (shown, SeedOutcome::Unsettled),
            }
        };
        JoinReport { seeds: self.places.iter().map(outcome).collect() }
    }
}
