//! Joins through seeds: tries all at once, and again with back-off until one of them accepts this node.

mod failure;
mod seed;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use cluster_failure::{Backoff, BackoffConfig};
use cluster_types::seed::Draws;
use cluster_types::{Instant, JoinFailure, NodeId};

pub use failure::SeedFailure;
pub use seed::{Seed, SeedError};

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
    seeds: Vec<Seed>,
    /// The seeds of the present round and their progress. A name may have several addresses.
    places: BTreeMap<(Seed, Option<SocketAddr>), Progress>,
    backoff: Backoff,
    draws: Draws,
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
    pub(crate) fn new(seeds: Vec<Seed>, retry: bool, now: Instant, seed: cluster_types::Seed) -> Self {
        Self {
            seeds,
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
    pub(crate) fn seeds(&self) -> &[Seed] {
        &self.seeds
    }

    /// Adds seeds for the next round.
    pub(crate) fn add(&mut self, seeds: Vec<Seed>) {
        let room = SEEDS_MAX.saturating_sub(self.seeds.len());
        let mut new: Vec<Seed> = seeds.into_iter().filter(|seed| !self.seeds.contains(seed)).collect();
        self.left_out += new.len().saturating_sub(room) as u64;
        new.truncate(room);
        self.seeds.extend(new);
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
                Seed::Addr(addr) => (Some(*addr), Progress::Dialling),
                Seed::Name(_) => (None, Progress::Resolving),
            };
            // A seed given twice is tried once.
            if self.places.insert((seed.clone(), addr), progress).is_none() {
                match seed {
                    Seed::Addr(addr) => dials.push(*addr),
                    Seed::Name(name) => names.push(name.clone()),
                }
            }
        }
        // Nodes that start together should not all begin with the same seed, nor with the same dead ones.
        self.draws.shuffle(&mut dials);
        (dials, names)
    }

    /// A name was looked up: returns the addresses to dial.
    pub(crate) fn handle_resolved(&mut self, name: &str, found: Result<Vec<SocketAddr>, String>) -> Vec<SocketAddr> {
        let seed = Seed::Name(name.to_owned());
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
                    let dialling = |((_, at), progress): (&(Seed, Option<SocketAddr>), &Progress)| {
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
    pub(crate) fn names_for(&self, addr: SocketAddr) -> Vec<Seed> {
        let both_loopback = |place: SocketAddr| place.ip().is_loopback() && addr.ip().is_loopback();
        let is_there = |place: SocketAddr| place == addr || (both_loopback(place) && place.port() == addr.port());
        let leads_there = |seed: &&Seed| {
            let mut places = self.places.keys().filter(|(of, _)| of == *seed).map(|(_, place)| *place).peekable();
            places.peek().is_some() && places.all(|place| place.is_some_and(is_there))
        };
        self.seeds.iter().filter(|seed| matches!(seed, Seed::Name(_))).filter(leads_there).cloned().collect()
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
        let report = self.report();
        let settled = report.seeds.iter().all(|(_, outcome)| *outcome != SeedOutcome::Unsettled);
        if report.joined() > 0 {
            return JoinStep::Done(report);
        }
        if !settled {
            return JoinStep::Wait;
        }
        if !self.retry {
            return JoinStep::Done(report);
        }
        cluster_sites::reachable!(crate::sites::JOIN_ROUND_FAILED);
        self.backoff.note_failure(now);
        self.next_round = Some(self.backoff.ready_at());
        JoinStep::RoundFailed(report)
    }

    fn report(&self) -> JoinReport {
        let outcome = |((seed, place), progress): (&(Seed, Option<SocketAddr>), &Progress)| {
            let shown = match (seed, place) {
                (Seed::Name(name), Some(addr)) => format!("{name} ({addr})"),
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn at(ms: u64) -> Instant {
        Instant::after_origin(Duration::from_millis(ms))
    }

    fn join(retry: bool) -> (Join, [SocketAddr; 2]) {
        let addrs = ["10.0.0.1:1".parse().unwrap(), "10.0.0.2:1".parse().unwrap()];
        let seeds = addrs.map(Seed::Addr);
        (Join::new(seeds.to_vec(), retry, at(0), cluster_types::Seed::new(1)), addrs)
    }

    fn failed(reason: &str) -> Result<NodeId, SeedFailure> {
        Err(reason.into())
    }

    fn sorted(mut places: Vec<SocketAddr>) -> Vec<SocketAddr> {
        places.sort_unstable();
        places
    }

    #[test]
    fn one_seed_of_several_is_enough_and_nobody_waits_for_the_dead_ones() {
        let (mut join, [dead, alive]) = join(true);
        assert_eq!(sorted(join.begin_round(at(0)).0), [dead, alive]);
        assert!(join.begin_round(at(0)).0.is_empty(), "a round is in progress");
        let node: NodeId = "a".parse().unwrap();
        assert_eq!(join.handle_dialled(alive, &Ok(node.clone())), Some(node.clone()));
        assert_eq!(join.step(at(4)), JoinStep::Wait);
        join.handle_asked(&node, &Ok(()));
        let JoinStep::Done(report) = join.step(at(5)) else { panic!("not done") };
        assert_eq!(report.joined(), 1);
        assert_eq!(report.seeds[0], (dead.to_string(), SeedOutcome::Unsettled));
    }

    #[test]
    fn all_seeds_unreachable_names_each_and_tries_again_from_100_ms_to_2_s() {
        let (mut join, [a, b]) = join(true);
        let mut now = at(0);
        let mut waits = Vec::new();
        for _ in 0..8 {
            assert_eq!(join.begin_round(now).0.len(), 2);
            join.handle_dialled(a, &failed("no answer"));
            join.handle_dialled(b, &failed("refused"));
            let JoinStep::RoundFailed(report) = join.step(now) else { panic!("not failed") };
            assert_eq!(report.seeds.len(), 2);
            let next = join.next_round().unwrap();
            waits.push(next.since(now).as_millis());
            now = next;
        }
        assert!((50..=100).contains(&waits[0]), "{waits:?}");
        assert!(waits[5..].iter().all(|w| (1_000..=2_000).contains(w)), "{waits:?}");
    }

    #[test]
    fn without_retry_the_first_round_is_the_last() {
        let (mut join, [a, b]) = join(false);
        join.begin_round(at(0));
        join.handle_dialled(a, &failed("no answer"));
        let node: NodeId = "b".parse().unwrap();
        join.handle_dialled(b, &Ok(node.clone()));
        join.handle_asked(&node, &Err("not now".into()));
        let JoinStep::Done(report) = join.step(at(1)) else { panic!("not done") };
        assert_eq!(report.joined(), 0);
    }

    #[test]
    fn a_name_is_looked_up_in_each_round_and_may_be_in_several_places() {
        let seed: Seed = "db:7000".parse().unwrap();
        let mut join = Join::new(vec![seed.clone(), seed], true, at(0), cluster_types::Seed::new(1));
        assert_eq!(join.begin_round(at(0)), (vec![], vec!["db:7000".to_owned()]), "given twice, asked once");
        assert_eq!(join.step(at(1)), JoinStep::Wait);
        assert!(join.handle_resolved("other:1", failed_lookup()).is_empty());
        assert!(join.handle_resolved("db:7000", failed_lookup()).is_empty());
        let JoinStep::RoundFailed(report) = join.step(at(2)) else { panic!("not failed") };
        let reason = "the name cannot be resolved: no such host".to_owned();
        let why = SeedOutcome::Failed(SeedFailure { failure: JoinFailure::UnknownName, reason });
        assert_eq!(report.seeds, [("db:7000".to_owned(), why)]);

        let again = join.next_round().unwrap();
        assert_eq!(join.begin_round(again).1, ["db:7000"]);
        assert!(join.handle_resolved("db:7000", Ok(vec![])).is_empty());
        let JoinStep::RoundFailed(report) = join.step(again) else { panic!("not failed") };
        assert!(matches!(&report.seeds[0].1, SeedOutcome::Failed(why) if why.reason.ends_with("it has no address")));

        let again = join.next_round().unwrap();
        join.begin_round(again);
        let [dead, alive] = ["10.0.0.1:7000", "10.0.0.2:7000"].map(|addr| addr.parse::<SocketAddr>().unwrap());
        let dials = join.handle_resolved("db:7000", Ok(vec![dead, alive, dead]));
        assert_eq!(sorted(dials), [dead, alive], "said twice, dialled once");
        assert!(join.handle_resolved("db:7000", Ok(vec![dead])).is_empty(), "a second answer is none");
        join.handle_dialled(dead, &failed("no answer"));
        let node: NodeId = "b".parse().unwrap();
        assert_eq!(join.handle_dialled(alive, &Ok(node.clone())), Some(node.clone()));
        join.handle_asked(&node, &Ok(()));
        let JoinStep::Done(report) = join.step(again) else { panic!("not done") };
        assert_eq!(report.seeds[0], ("db:7000 (10.0.0.1:7000)".to_owned(), SeedOutcome::Failed("no answer".into())));
        assert_eq!(report.seeds[1], ("db:7000 (10.0.0.2:7000)".to_owned(), SeedOutcome::Joined(node)));
    }

    #[test]
    fn seeds_and_addresses_over_the_limit_are_counted() {
        let addr = |n: usize| SocketAddr::from(([10, 0, (n / 250) as u8, 1], 1_000 + n as u16));
        let seed: Seed = "db:7000".parse().unwrap();
        let mut join = Join::new(vec![seed.clone()], true, at(0), cluster_types::Seed::new(1));
        join.begin_round(at(0));
        let dials = join.handle_resolved("db:7000", Ok((0..ADDRESSES_MAX + 3).map(addr).collect()));
        assert_eq!((dials.len(), join.take_left_out(), join.take_left_out()), (ADDRESSES_MAX, 3, 0));
        join.add((0..SEEDS_MAX - 1).map(|n| Seed::Addr(addr(n))).collect());
        assert_eq!(join.take_left_out(), 0, "there is room for these");
        join.add(vec![seed, Seed::Addr(addr(0)), Seed::Addr(addr(SEEDS_MAX)), Seed::Addr(addr(SEEDS_MAX + 1))]);
        assert_eq!(join.take_left_out(), 2, "those that it has need no room");
    }

    /// A hundred nodes with the same list must not all begin with the same seed, and none may skip a seed.
    #[test]
    fn each_node_has_an_order_of_its_own() {
        let addrs: Vec<SocketAddr> = (1..=20).map(|n| SocketAddr::from(([10, 0, 0, n], 7))).collect();
        let order = |seed| {
            let seeds = addrs.iter().copied().map(Seed::Addr).collect();
            Join::new(seeds, true, at(0), cluster_types::Seed::new(seed)).begin_round(at(0)).0
        };
        assert_ne!(order(1), order(2));
        assert_eq!(sorted(order(1)), addrs);
    }

    fn failed_lookup() -> Result<Vec<SocketAddr>, String> {
        Err("no such host".into())
    }
}
