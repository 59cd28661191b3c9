//! The engine of a node: membership core, link plan and join in one, without I/O. The driver feeds it from real links;
//! a simulated world feeds the same engine from an event heap.

mod awaited;
mod features;
mod joining;
mod leases;
mod network;
mod output;
mod standing;
#[cfg(test)]
mod tests;

pub use leases::wire::check_lease_datagram;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use cluster_gossip::{BroadcastError, ForgetError, Output as SwimOutput, Swim, SwimConfig};
use cluster_pool::pool::DialTarget;
use cluster_types::{Claim, ClusterName, EventKind, Features, Instant, JoinFailure, Metadata, NodeId, Seed};

pub use leases::{LEASES, LeaseSetup};
pub use output::{DialFailure, Output};

use awaited::Awaited;
use features::FeatureWatch;
pub(crate) use features::reported_features;
use leases::Leases;

use crate::joining::join::{Join, JoinSeed};
use crate::joining::link_plan::LinkPlan;
use crate::joining::seed_dials::SeedDials;
use crate::report::health::Health;

/// While a silence is being timed, the loop runs at least this often, so that the length of a gap is known.
pub const HEARTBEAT: Duration = Duration::from_millis(100);

/// At rest, it runs at least this often. A stop that ends before the next turn has delayed nothing, and is no gap.
pub const HEARTBEAT_AT_REST: Duration = Duration::from_secs(1);

/// How many outputs an empty queue keeps room for: a join may have caused thousands at once.
const OUTPUTS_KEPT: usize = 64;

/// The engine of one node.
///
/// It does nothing by itself: its driver carries out the outputs and reports the results.
///
/// ```
/// use cluster_manager::gossip::SwimConfig;
/// use cluster_manager::internal::engine::Output;
/// use cluster_manager::internal::Engine;
/// use cluster_manager::types::{Claim, Incarnation, Instant, Life, Metadata, Seed};
/// use std::net::SocketAddr;
///
/// let [own, other]: [SocketAddr; 2] = ["10.0.0.1:7946".parse()?, "10.0.0.2:7946".parse()?];
/// let claim = Claim::alive("a".parse()?, Life::new(1, 7), Incarnation::from_unix_ms(1), own);
/// let (cluster, now) = ("demo".parse()?, Instant::ORIGIN);
/// let mut engine = Engine::new(SwimConfig::lan(), &cluster, claim, Metadata::default(), 1, Seed::new(1), now);
///
/// engine.join(now, vec![other.into()], true);
/// let mut to_dial = Vec::new();
/// while let Some(output) = engine.poll_output() {
///     match output {
///         Output::Dial(target) => to_dial.push(target.addr),
///         _ => {} // a driver does all of them
///     }
/// }
/// assert_eq!(to_dial, [other]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Engine {
    swim: Swim,
    links: LinkPlan,
    features: FeatureWatch,
    /// Whether the driver knows of others to find that the engine does not: by `expect`, or by a discovery.
    expects_others: bool,
    leases: Leases,
    join: Option<Join>,
    /// The seeds of the last join: where this node looks when it has lost all others.
    joined_through: Vec<JoinSeed>,
    seeds_to_dial: SeedDials,
    /// Why the seeds of the last round failed.
    seeds_failed: Vec<(String, String)>,
    /// The kinds of those failures, also of the seeds that are not shown.
    join_failures: Vec<JoinFailure>,
    /// `joined_through` before a join that is tried only once: restored if that join fails.
    before_join: Option<Vec<JoinSeed>>,
    /// Whether this node has ever been in a cluster of more than one.
    has_joined: bool,
    /// The highest number of members that took part at once, including this node.
    most_seen: usize,
    /// Which seeds this node waits for before it is ready.
    awaited: Awaited,
    /// When it first tried to join.
    joins_since: Option<Instant>,
    /// Addresses that a discovery found during a join that has no further rounds.
    discovered: Vec<JoinSeed>,
    /// Whether the present join was started by a discovery, which will also repeat it.
    is_search: bool,
    /// When to try `joined_through` again.
    look_for_cluster: Instant,
    seed: Seed,
    last_turn: Instant,
    /// The number of addresses that were skipped because there were too many.
    places_left_out: u64,
    outputs: VecDeque<Output>,
    /// How often the neighbours of this node have changed.
    plans: u64,
}

impl Engine {
    /// An engine for a node that knows only itself. `origin_unix_ms` is the wall clock at [`Instant::ORIGIN`].
    #[must_use]
    pub fn new(
        config: SwimConfig,
        cluster: &ClusterName,
        own: Claim,
        metadata: Metadata,
        origin_unix_ms: u64,
        seed: Seed,
        now: Instant,
    ) -> Self {
        Self::over(Swim::new(config, cluster, own, metadata, origin_unix_ms, seed, now), seed, now)
    }

    /// An engine around an existing core.
    #[must_use]
    pub fn over(swim: Swim, seed: Seed, now: Instant) -> Self {
        let links = LinkPlan::new(swim.own().node.clone(), seed.derive("links", 0));
        let features = FeatureWatch::new(reported_features(&swim.own().facts), swim.config().budget.total());
        let mut engine = Self {
            awaited: Awaited::new(swim.own().addr),
            leases: Leases::new(now, &swim, LeaseSetup::default()),
            swim,
            links,
            features,
            expects_others: false,
            join: None,
            joined_through: Vec::new(),
            seeds_to_dial: SeedDials::new(),
            seeds_failed: Vec::new(),
            join_failures: Vec::new(),
            before_join: None,
            has_joined: false,
            most_seen: 1,
            joins_since: None,
            discovered: Vec::new(),
            is_search: false,
            look_for_cluster: Instant::END,
            seed,
            last_turn: now,
            places_left_out: 0,
            outputs: VecDeque::new(),
            plans: 0,
        };
        engine.drain_swim(now);
        engine
    }

    /// The membership core.
    #[must_use]
    pub const fn swim(&self) -> &Swim {
        &self.swim
    }

    /// How often the set of members that this node observes, or of its observers, has changed.
    #[must_use]
    pub const fn plans(&self) -> u64 {
        self.plans
    }

    /// The node's health, as far as the engine knows it.
    #[must_use]
    pub fn health(&self) -> Health {
        let swim = &self.swim;
        let wanted = swim.wanted_links();
        let lost_members = swim.lost_members();
        let (live_others, lost) = (swim.live_others(), lost_members.len());
        let failure = |node: &NodeId| self.links.failure(node).map(|reason| (node.clone(), reason.to_owned()));
        let missing = wanted.iter().filter(|(node, _)| !swim.is_linked(node));
        Health {
            loop_answers: true,
            leaving: swim.leave_progress().is_some(),
            application_healthy: swim.is_application_healthy(),
            joining: self.is_joining(),
            isolated: swim.is_isolated(self.last_turn),
            missing: swim.missing(),
            has_majority: self.leases.has_majority(self.last_turn, swim),
            quorum: self.leases.quorum(self.last_turn, swim),
            clock_offset: swim.clock_offset(),
            live_others,
            most_seen: self.most_seen,
            lost,
            lost_because: lost_members.iter().find_map(|(node, _)| failure(node)),
            links_missing: missing.filter_map(|(node, _)| failure(node)).collect(),
            seeds_failed: if self.is_joining() { self.seeds_failed.clone() } else { Vec::new() },
            join_failures: self.join_failures.clone(),
            only_itself_at: self.awaited.doubtful(&self.joined_through).filter(|_| !self.has_joined),
            links_wanted: wanted.len(),
            links_up: wanted.iter().filter(|(node, _)| swim.is_linked(node)).count(),
            local_health: swim.local_health().score(),
            stats: swim.stats(),
            muted: swim.muted().cloned().collect(),
            places_left_out: self.places_left_out,
            feature_blocks: if self.is_settled() { self.features.blocks() } else { Vec::new() },
            ..Health::default()
        }
        .with_roster_problems(self.leases.problems(self.last_turn, swim))
    }

    /// Why the last dial of a member failed, if there has been no link since.
    #[must_use]
    pub fn link_failure(&self, node: &NodeId) -> Option<&str> {
        self.links.failure(node)
    }

    /// The next output to carry out; `None` when there is none left.
    pub fn poll_output(&mut self) -> Option<Output> {
        if self.outputs.is_empty() {
            self.outputs.shrink_to(OUTPUTS_KEPT);
        }
        self.outputs.pop_front()
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due: at most [`HEARTBEAT`] after the last turn.
    #[must_use]
    pub fn next_deadline(&self) -> Instant {
        self.next_work().min(self.last_turn + HEARTBEAT)
    }

    /// Until when a loop may sleep: up to [`HEARTBEAT_AT_REST`]. A gap counts from one [`HEARTBEAT`] before that.
    #[must_use]
    pub fn next_turn(&self) -> Instant {
        self.next_work().min(self.last_turn + if self.swim.is_at_rest() { HEARTBEAT_AT_REST } else { HEARTBEAT })
    }

    /// As [`next_deadline`](Self::next_deadline), without the turns that only watch for gaps.
    #[must_use]
    pub fn next_work(&self) -> Instant {
        let join = self.join.as_ref().and_then(Join::next_round);
        let leaving = self.swim.leave_progress().is_some();
        let links = if leaving { Instant::END } else { self.links.next_look() };
        let dials = self.seeds_to_dial.next_deadline();
        let work = self
            .swim
            .next_deadline()
            .min(dials)
            .min(links)
            .min(self.leases.next_deadline(&self.swim))
            .min(self.look_for_cluster)
            .min(self.features.next_deadline());
        work.min(join.unwrap_or(work))
    }

    /// Time has passed.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.last_turn = now;
        if now >= self.swim.next_deadline() {
            self.swim.handle_timeout(now);
        }
        self.look_for_cluster(now);
        if let Some(join) = &mut self.join {
            let (dials, names) = join.begin_round(now);
            self.seeds_to_dial.extend(dials);
            self.outputs.extend(names.into_iter().map(|name| Output::Resolve { name }));
        }
        self.dial_seeds(now);
        self.drain_swim(now);
    }

    /// A name was looked up.
    pub fn handle_resolved(&mut self, now: Instant, name: &str, found: Result<Vec<SocketAddr>, String>) {
        if let Some(join) = &mut self.join {
            let dials = join.handle_resolved(name, found);
            self.places_left_out += join.take_left_out();
            self.seeds_to_dial.extend(dials);
        }
        self.dial_seeds(now);
        self.drain_swim(now);
    }

    /// The wall clock shows `unix_ms`.
    pub fn set_wall_clock(&mut self, now: Instant, unix_ms: u64) {
        self.swim.set_wall_clock(now, unix_ms);
        self.drain_swim(now);
    }

    /// The loop did not turn for `gap`.
    pub fn handle_gap(&mut self, now: Instant, gap: Duration) {
        self.last_turn = now;
        self.swim.handle_gap(now, gap);
        self.drain_swim(now);
    }

    /// Leaves the cluster; `back_within` is set if the node will return. [`Swim::leaving`] reports the progress.
    pub fn leave(&mut self, now: Instant, back_within: Option<Duration>) {
        self.join = None;
        match back_within {
            Some(span) => self.swim.go_away(now, span),
            None => self.swim.leave(now),
        }
        self.drain_swim(now);
    }

    /// Broadcasts a small message to every other member by gossip.
    ///
    /// # Errors
    /// See [`Swim::broadcast`].
    pub fn broadcast(&mut self, now: Instant, payload: &[u8]) -> Result<(), BroadcastError> {
        let outcome = self.swim.broadcast(now, payload);
        self.drain_swim(now);
        outcome
    }

    /// Forgets a member that will not return.
    ///
    /// # Errors
    /// See [`Swim::forget`].
    pub fn forget(&mut self, now: Instant, node: &NodeId) -> Result<(), ForgetError> {
        let outcome = self.swim.forget(now, node);
        self.drain_swim(now);
        outcome
    }

    /// Sets whether the application is healthy.
    pub fn set_application_health(&mut self, healthy: bool) {
        self.swim.set_application_health(healthy);
    }

    /// Replaces this node's metadata.
    pub fn set_metadata(&mut self, now: Instant, metadata: Metadata) {
        self.swim.set_metadata(now, metadata);
        self.drain_swim(now);
    }

    /// This node's credentials were replaced: it signs with the new ones.
    pub fn resign(&mut self, now: Instant) {
        self.swim.resign(now);
        self.links.forget_strangers();
        self.drain_swim(now);
    }

    /// A member of the state file keeps off the features that it did not support, until it is heard of.
    pub(crate) fn remember_features(&mut self, node: &NodeId, supported: Features) {
        self.features.remember(node, supported);
    }

    /// Sets what else keeps features off: others that the node has yet to find, and the members still in its state file.
    pub(crate) fn hold_features(&mut self, expects_others: bool, is_remembered: impl Fn(&NodeId) -> bool) {
        self.expects_others = expects_others;
        self.features.retain_remembered(is_remembered);
    }

    /// Whether this node is neither looking for its cluster nor leaving it.
    fn is_settled(&self) -> bool {
        let is_looking = self.is_joining() || (self.expects_others && !self.swim.has_whole_view());
        !is_looking && self.swim.leave_progress().is_none()
    }

    /// Ends the handling of an input: converts the core's outputs and updates the link plan.
    fn drain_swim(&mut self, now: Instant) {
        while let Some(output) = self.swim.poll_output() {
            let output = match output {
                SwimOutput::Datagram { to, bytes } => Output::Datagram { to, bytes },
                SwimOutput::Request { to, token, kind, body } => Output::Request { to, token, kind, body },
                SwimOutput::Publish(statement) => {
                    // A feature goes off before the member that lacks it is listed.
                    self.outputs.extend(self.features.note_member(&statement.member).into_iter().map(Output::Event));
                    self.leases.note_statement(now, &statement);
                    // A member's address, and whether it is lost, decide which members to dial.
                    if self.swim.is_neighbour(statement.member.node()) || self.leases.is_peer(statement.member.node()) {
                        self.links.look_now();
                    } else if !statement.member.state().is_live() {
                        self.links.look_soon(now);
                    }
                    Output::Publish(statement)
                }
                SwimOutput::LinksChanged => {
                    self.links.look_now();
                    self.plans += 1;
                    continue;
                }
                SwimOutput::Forget { node } => {
                    self.features.forget(&node);
                    Output::Forget { node }
                }
                SwimOutput::Broadcast { from, payload } => Output::Event(EventKind::Broadcast { node: from, payload }),
                SwimOutput::Dial { node, addr } => Output::Dial(DialTarget { addr, node: Some(node) }),
                SwimOutput::Disconnect { node } => Output::Disconnect { node },
                SwimOutput::Event(kind) => Output::Event(kind),
                SwimOutput::OwnChanged { claim, proof } => Output::OwnChanged { claim, proof },
                SwimOutput::FindRival { addr } => Output::FindRival { addr },
                SwimOutput::PortProbe { node, life, addr } => Output::PortProbe { node, life, addr },
                SwimOutput::NameLost { addr } => {
                    self.join = None;
                    self.leases.silence();
                    Output::NameLost { addr }
                }
                SwimOutput::Joined { via } => {
                    self.links.note_joined(now);
                    self.note_asked(&via, &Ok(()));
                    continue;
                }
                SwimOutput::JoinFailed { via, reason } => {
                    self.note_asked(&via, &Err(reason));
                    continue;
                }
            };
            self.outputs.push_back(output);
        }
        self.leases.step(now, &self.swim, &mut self.outputs);
        if self.leases.has_new_peers() {
            self.links.look_now();
        }
        // A node that others have joined has joined, too.
        self.has_joined |= self.swim.live_others() > 0;
        self.most_seen = self.most_seen.max(self.swim.live_others() + 1);
        self.step_join(now);
        let settled = self.is_settled();
        self.outputs.extend(self.features.step(now, settled).into_iter().map(Output::Event));
        self.step_links(now);
    }
}
