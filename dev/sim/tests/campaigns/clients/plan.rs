//! What a seed draws: the servers, the clients and the faults.

use std::ops::Range;
use std::time::Duration;

use cluster_pool::RetryBudget;
use cluster_pool::client::{Policy, Retry};
use cluster_testkit::Act;
use cluster_testkit::net::LinkModel;
use cluster_types::{Rng, Seed};

use crate::drawing::{pick, up_to};

pub(super) const MS: Duration = Duration::from_millis(1);
pub(super) const SECOND: Duration = Duration::from_secs(1);

/// The cluster has formed by then.
pub(super) const START: Duration = Duration::from_secs(2);

/// A server handles one request at a time, for this long.
pub(super) const SERVICE_TIME: Duration = Duration::from_millis(40);

/// Every caller gives up before this.
pub(super) const CALL_MAX: Duration = Duration::from_secs(4);

const FAULT_MAX: Duration = Duration::from_secs(10);

/// A fault of only some requests takes longer to notice, so it lasts longer.
const PARTIAL_FAULT_MIN: Duration = Duration::from_secs(15);

/// A dial takes 5 s to fail, and the next follows within 3 s. A host that fails for 10 s is avoided for 1, 2, 4 and at last
/// 8 s. In both cases, that leaves 2 s for the calls that were under way.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub(super) servers: usize,
    /// The first is busy, and the others are quiet.
    pub(super) clients: Vec<Client>,
    pub(super) faults: Vec<Fault>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Client {
    /// Between two calls.
    pub(super) pause: Duration,
    pub(super) policy: Policy,
    /// The only address of a client that follows the cluster.
    pub(super) follows_from: Option<usize>,
    /// Without it, the client uses `get_connection`.
    pub(super) retry: Option<Retry>,
    pub(super) budget: Option<RetryBudget>,
    pub(super) timeout: Duration,
    pub(super) deadline: Option<Duration>,
    pub(super) gives_up_after: Duration,
}

#[derive(Debug, Clone)]
pub(super) struct Fault {
    pub(super) kind: Kind,
    pub(super) servers: Range<usize>,
    pub(super) during: Range<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Stopped,
    Killed,
    Frozen,
    /// From the other servers, but not from the clients.
    CutOff,
    NetworkDown,
    RefusesDials,
    Stuck,
    Slow,
    Fails,
    Rejects,
    /// A third of the calls are writes.
    FailsWrites,
    /// It fails each attempt with this chance.
    FailsOneIn(u64),
    /// It restarts elsewhere: at the address that this server has given up, or else at a new one.
    Moves {
        is_killed: bool,
        to_place_of: Option<usize>,
    },
}

impl Plan {
    pub(super) fn draw(seed: u64) -> Self {
        let draws = &mut Seed::new(seed).derive("clients", 0).stream();
        let servers = pick(draws, &[3, 3, 4]);
        let percent_of_capacity = pick(draws, &[33, 66, 66]);
        let busy = SERVICE_TIME * 100 / percent_of_capacity / servers as u32;
        let pauses = [busy, SECOND, pick(draws, &[2, 5]) * SECOND];
        let mut clients = pauses.map(|pause| Client::draw(draws, pause, servers)).to_vec();
        let faults = match Seed::new(seed).derive("family", 0).below(0, 4) {
            0 => partial_faults(draws, servers),
            1 => {
                // A list of addresses would lose the servers that move.
                clients.iter_mut().for_each(|client| client.follows_from = client.follows_from.or(Some(0)));
                moves(draws, servers)
            }
            _ => faults(draws, servers),
        };
        Self { servers, clients, faults }
    }

    /// The end of the load, by which the clients must have recovered.
    pub(super) fn judged(&self) -> Range<Duration> {
        let start = self.faults.iter().map(|fault| fault.during.end).max().unwrap_or(START) + RECOVERY_TIME;
        start..start + 10 * SECOND
    }

    pub(super) fn faults_of(&self, server: usize) -> impl Iterator<Item = &Fault> {
        self.faults.iter().filter(move |fault| fault.servers.contains(&server))
    }

    /// The faults that the world injects. The servers act out the others.
    pub(super) fn acts(&self) -> Vec<(Duration, Act)> {
        let mut acts = Vec::new();
        for Fault { kind, servers, during } in &self.faults {
            let node = servers.start;
            let others = Vec::from_iter((0..self.servers).filter(|other| *other != node));
            let [first, last] = match kind {
                Kind::Stopped => [Act::Leave(node), Act::Start { node, seeds: others }],
                Kind::Killed => [Act::Crash(node), Act::Start { node, seeds: others }],
                Kind::Frozen => [Act::Pause(node), Act::Resume(node)],
                Kind::CutOff => [Act::Split(vec![node], others), Act::Heal],
                Kind::NetworkDown => [LinkModel::lan().with_loss(1.0), LinkModel::lan()].map(Act::Links),
                &Kind::Moves { is_killed, to_place_of } => {
                    acts.push((during.end, to_place_of.map_or(Act::Move(node), |place| Act::MoveTo { node, place })));
                    [if is_killed { Act::Crash(node) } else { Act::Leave(node) }, Act::Start { node, seeds: others }]
                }
                Kind::RefusesDials | Kind::Stuck | Kind::Slow | Kind::Fails | Kind::Rejects => continue,
                Kind::FailsWrites | Kind::FailsOneIn(_) => continue,
            };
            acts.extend([(during.start, first), (during.end, last)]);
        }
        acts.sort_by_key(|(at, _)| *at);
        acts
    }
}

impl Client {
    fn draw(draws: &mut Rng, pause: Duration, servers: usize) -> Self {
        let retry = pick(draws, &[None, Some(Retry::WhenUnsent), Some(Retry::Always)]);
        // Four attempts for each timeout would keep the servers overloaded, however they were distributed.
        let needs_budget = retry == Some(Retry::Always) && pause < SECOND;
        Self {
            pause,
            policy: pick(draws, &[Policy::PowerOfTwoChoices, Policy::PowerOfTwoChoices, Policy::RoundRobin]),
            follows_from: (draws.below(2) == 0).then(|| draws.below(servers as u64) as usize),
            retry,
            budget: (needs_budget || draws.below(2) == 0).then_some(RetryBudget::new(10, 1, 20)),
            timeout: pick(draws, &[500, 500, 1_000, 2_000]) * MS,
            deadline: pick(draws, &[None, None, Some(1_500 * MS)]),
            gives_up_after: pick(draws, &[600, 3_000, 3_000]) * MS,
        }
    }
}

/// One server, or all of them, fail some requests and serve the others.
fn partial_faults(draws: &mut Rng, servers: usize) -> Vec<Fault> {
    let victim = draws.below(servers as u64) as usize;
    let start = START + SECOND + up_to(draws, 4 * SECOND);
    vec![Fault {
        kind: pick(draws, &[Kind::FailsWrites, Kind::FailsWrites, Kind::FailsOneIn(4), Kind::FailsOneIn(10)]),
        servers: if draws.below(4) == 0 { 0..servers } else { victim..victim + 1 },
        during: start..start + PARTIAL_FAULT_MIN + up_to(draws, FAULT_MAX),
    }]
}

/// A rolling restart in which addresses change, and may be reused. One server stays, so that the others can join.
fn moves(draws: &mut Rng, servers: usize) -> Vec<Fault> {
    let mut victims = Vec::from_iter(0..servers);
    draws.shuffle(&mut victims);
    let (mut earliest, mut given_up) = (START + SECOND, Vec::new());
    let fault = |&server: &usize| {
        let start = earliest + up_to(draws, 4 * SECOND);
        let end = start + SECOND + up_to(draws, 3 * SECOND);
        earliest = end + SECOND;
        draws.shuffle(&mut given_up);
        let to_place_of = if draws.below(4) == 0 { None } else { given_up.pop() };
        given_up.push(server);
        let kind = Kind::Moves { is_killed: draws.below(3) == 0, to_place_of };
        Fault { kind, servers: server..server + 1, during: start..end }
    };
    victims[1..].iter().map(fault).collect()
}

/// A rolling restart, a fault of all servers, or faults of one or two that may overlap.
fn faults(draws: &mut Rng, servers: usize) -> Vec<Fault> {
    use Kind::{CutOff, Fails, Frozen, Killed, NetworkDown, RefusesDials, Rejects, Slow, Stopped, Stuck};
    let mut victims = Vec::from_iter((0..servers).map(|server| server..server + 1));
    draws.shuffle(&mut victims);
    let family = draws.below(6);
    let is_rolling = family == 0;
    let kinds: &[Kind] = match family {
        0 => &[Stopped, Stopped, Killed],
        1 | 2 => {
            victims = Vec::from_iter(std::iter::once(0..servers));
            &[Fails, Fails, Rejects, Stuck, Slow, RefusesDials, NetworkDown]
        }
        _ => {
            victims.truncate(pick(draws, &[1, 2]));
            &[Stopped, Killed, Frozen, CutOff, RefusesDials, Stuck, Slow, Fails, Rejects]
        }
    };
    let mut earliest = START + SECOND;
    let fault = |servers| {
        let start = earliest + up_to(draws, 4 * SECOND);
        let end = start + SECOND + up_to(draws, FAULT_MAX - SECOND);
        if is_rolling {
            earliest = end + SECOND;
        }
        Fault { kind: pick(draws, kinds), servers, during: start..end }
    };
    victims.into_iter().map(fault).collect()
}
