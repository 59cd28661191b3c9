//! The membership core: SWIM with Lifeguard's local health and a pause budget, as a plain struct.
//!
//! The caller passes in `now` and what arrived from the network (`handle_*`), then acts on each [`Swim::poll_output`]
//! until there are none left, and sleeps until [`Swim::next_deadline`]. The core has no socket, clock or thread; the
//! same inputs always give the same outputs.
//!
//! | module | responsibility |
//! |---|---|
//! | `inbound` | decoding what arrives from the network |
//! | `timers` | what is due when; a loop that was late or stopped |
//! | `view` | the record of each member |
//! | `links` | control links: wanted, up, down |
//! | `merging` | merging incoming updates into the view |
//! | `adopting` | changing the record of a member, and publishing the change |
//! | `signs` | what counts as a sign of life |
//! | `probing` | probe rounds, and their direct stage |
//! | `indirect` | probing through helpers, and helping |
//! | `clocks` | wall clocks that disagree |
//! | `voting` | suspicions and votes |
//! | `relaying` | which votes are passed on |
//! | `judging` | verdicts |
//! | `doubting` | the verdicts of other members |
//! | `exits` | what kernels report about processes |
//! | `dissemination` | what each datagram carries, the gossip tick, urgent news |
//! | `exchange` | joining, comparing views, fetching metadata |
//! | `lists` | lists of members, in pages |
//! | `trust` | which statements are believed, and from which members |
//! | `certificates` | statements that wait for the certificate of their signer |
//! | `strangers` | members of which there is no proof |
//! | `origins` | whether a user broadcast is from the member that it names |
//! | `refutation` | claims about this node: refuting them, and detecting a second process with its name |
//! | `leaving` | leaving |
//! | `explaining` | what is known about a member, and why |
//! | `isolation` | hearing no other member at all |
//! | `newcomers` | which members do not count towards a majority yet |
//! | `standing` | whether the other members still hear this node |
//! | `reaping` | members that are gone: reaping, tombstones, merges after a partition |

mod adopting;
mod bodies;
mod certificates;
mod clocks;
mod dissemination;
mod dossier;
mod doubting;
mod exchange;
mod exits;
mod explaining;
mod inbound;
mod indirect;
mod isolation;
mod judging;
mod leaving;
mod links;
mod lists;
mod merging;
mod newcomers;
mod origins;
mod output;
mod prejoined;
mod probing;
mod reaping;
mod refutation;
mod relaying;
mod round;
mod signs;
mod solitude;
mod standing;
mod strangers;
mod suspicion;
mod timers;
mod trust;
mod view;
mod voting;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use cluster_failure::LocalHealth;
use cluster_types::seed::Draws;
use cluster_types::{Claim, ClusterName, Instant, Member, Metadata, NodeId, Seed};
use reaping::{Merge, Tombstones};

use crate::broadcast::{BroadcastQueue, News, Rank};
use crate::config::{PlanKind, SwimConfig};
use crate::plan::{ProbePlan, RingPlan, RoundRobinPlan};
use crate::planted::Bug;
use crate::seal::{NoSeal, Proof, Seal};
use crate::user_broadcasts::UserBroadcasts;

pub use adopting::ZONE_KEY;
pub use clocks::ClockOffset;
pub use explaining::{Grounds, Probing};
pub use leaving::LeaveProgress;
pub use newcomers::Welcome;
pub use output::{Output, PeerInfo, RequestToken, SwimStats};
pub use prejoined::Prejoined;
pub use reaping::ForgetError;
pub use standing::Standing;

#[doc(hidden)]
pub use {LeaveProgress as FarewellProgress, Prejoined as Acquainted};

use bodies::Bodies;
use clocks::WallClock;
use dissemination::{Corrections, Urgency};
use exchange::Pending;
use exits::Deaths;
use leaving::Leave;
use refutation::Rivals;
use round::Rounds;
use solitude::Solitude;
use standing::Reputation;
use strangers::Strangers;
use timers::Timers;
use trust::Trust;
use view::View;

/// How many outputs an empty queue keeps room for.
const OUTPUTS_KEPT: usize = 64;

/// The membership core of one node.
#[derive(Debug)]
pub struct Swim {
    // This node.
    config: SwimConfig,
    own: Claim,
    /// This node's signature of its own claim.
    own_proof: Option<Proof>,
    own_metadata: Metadata,
    /// Whether the application says that it is healthy. Acknowledgements carry it.
    app_healthy: bool,
    wall_clock: WallClock,
    rivals: Rivals,
    leaving: Option<Leave>,

    // What it knows of the others.
    view: View,
    suspects: BTreeSet<NodeId>,
    /// Members that are away for a moment, and when each is due back.
    expected: BTreeMap<NodeId, Instant>,
    tombstones: Tombstones,
    bodies: Bodies,
    merge: Option<Merge>,

    // What it believes.
    /// Signs for this node and checks the signatures of others.
    seal: Arc<dyn Seal>,
    trust: Trust,
    strangers: Strangers,

    // Failure detection.
    plan: Box<dyn ProbePlan>,
    rounds: Rounds,
    /// Helpers that did not answer, and how often. If a helper turns out to be alive, this counts against this node's
    /// own health: the helper was not at fault.
    silent_helpers: BTreeMap<NodeId, usize>,
    health: LocalHealth,
    deaths: Deaths,
    solitude: Solitude,
    reputation: Reputation,

    // Dissemination.
    queue: BroadcastQueue,
    user_broadcasts: UserBroadcasts,
    corrections: Corrections,
    urgency: Urgency,

    // Input and output.
    links: BTreeMap<NodeId, PeerInfo>,
    /// Members that could not be dialled and have had no link since.
    unreachable: BTreeSet<NodeId>,
    requests: BTreeMap<RequestToken, Pending>,
    next_token: u64,
    timers: Timers,
    outputs: VecDeque<Output>,
    draws: Draws,
    stats: SwimStats,
}

impl Swim {
    /// Creates a core for a node that knows only itself. `origin_unix_ms` is the wall clock at [`Instant::ORIGIN`], in
    /// milliseconds since 1970.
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
        let period = config.budget.period();
        let plan: Box<dyn ProbePlan> = match config.plan {
            PlanKind::Rings => Box::new(RingPlan::new(cluster, own.node.clone(), config.observers, period, seed)),
            PlanKind::RoundRobin => Box::new(RoundRobinPlan::new(own.node.clone(), period, seed, now)),
        };
        Self::with_plan(config, plan, own, metadata, origin_unix_ms, seed, now)
    }

    /// As [`new`](Self::new), with a custom plan.
    #[must_use]
    pub fn with_plan(
        config: SwimConfig,
        mut plan: Box<dyn ProbePlan>,
        own: Claim,
        metadata: Metadata,
        origin_unix_ms: u64,
        seed: Seed,
        now: Instant,
    ) -> Self {
        plan.insert(now, &own.node, metadata.value(ZONE_KEY).unwrap_or_default());
        let own = Claim { meta_version: u32::from(!metadata.is_empty()), ..own };
        let mut draws = seed.derive("swim", 0).stream();
        let mut swim = Self {
            timers: Timers::new(now, &config, &mut draws),
            solitude: Solitude::new(now, config.budget),
            config,
            own,
            own_metadata: metadata,
            wall_clock: WallClock::new(origin_unix_ms),
            view: View::new(seed.derive("view", 0)),
            tombstones: Tombstones::default(),
            merge: None,
            corrections: Corrections::default(),
            app_healthy: true,
            seal: Arc::new(NoSeal),
            own_proof: None,
            trust: Trust::default(),
            strangers: Strangers::default(),
            silent_helpers: BTreeMap::new(),
            deaths: Deaths::default(),
            reputation: Reputation::default(),
            unreachable: BTreeSet::new(),
            suspects: BTreeSet::new(),
            links: BTreeMap::new(),
            plan,
            queue: BroadcastQueue::default(),
            user_broadcasts: UserBroadcasts::default(),
            urgency: Urgency::None,
            health: LocalHealth::default(),
            rounds: Rounds::default(),
            requests: BTreeMap::new(),
            next_token: 1,
            rivals: Rivals::default(),
            bodies: Bodies::default(),
            leaving: None,
            expected: BTreeMap::new(),
            outputs: VecDeque::new(),
            draws,
            stats: SwimStats::default(),
        };
        swim.publish_own();
        swim
    }

    /// Signs what this node says from now on, and checks the signatures of others. Without a seal, the core believes
    /// everything that members say about each other.
    #[must_use]
    pub fn with_seal(mut self, seal: Arc<dyn Seal>) -> Self {
        self.seal = seal;
        self.publish_own();
        self
    }

    /// Signs this node's claim again. Call it when its credentials have changed.
    pub fn resign(&mut self, now: Instant) {
        self.publish_own();
        self.flush(now);
    }

    /// This node's own claim.
    #[must_use]
    pub const fn own(&self) -> &Claim {
        &self.own
    }

    /// The settings of this core.
    #[must_use]
    pub const fn config(&self) -> &SwimConfig {
        &self.config
    }

    /// This node's own metadata.
    #[must_use]
    pub const fn own_metadata(&self) -> &Metadata {
        &self.own_metadata
    }

    /// The record of another node, if it is known.
    #[must_use]
    pub fn member(&self, node: &NodeId) -> Option<&Arc<Member>> {
        self.view.get(node).map(|known| &known.member)
    }

    /// How many other members are alive or suspected.
    #[must_use]
    pub const fn live_others(&self) -> usize {
        self.view.live()
    }

    /// Counters since the start.
    #[must_use]
    pub const fn stats(&self) -> SwimStats {
        let (broadcasts_over_limit, tombstones_over_limit) =
            (self.user_broadcasts.over_limit(), self.tombstones.over_limit());
        SwimStats { broadcasts_over_limit, tombstones_over_limit, ..self.stats }
    }

    /// How little this node trusts its own judgement, from 0 (it trusts it fully) to 8.
    #[must_use]
    pub const fn local_health(&self) -> LocalHealth {
        self.health
    }

    /// The next output to act on, or `None` if there are none left.
    pub fn poll_output(&mut self) -> Option<Output> {
        if self.outputs.is_empty() {
            // A page of members is thousands of outputs at once.
            self.outputs.shrink_to(OUTPUTS_KEPT);
        }
        self.outputs.pop_front()
    }

    /// Replaces this node's metadata and announces the change.
    pub fn set_metadata(&mut self, now: Instant, metadata: Metadata) {
        self.plan.insert(now, &self.own.node, metadata.value(ZONE_KEY).unwrap_or_default());
        self.own_metadata = metadata;
        if self.config.has(Bug::MetadataNotTold) {
            return self.publish_own();
        }
        self.own.meta_version += 1;
        self.publish_own();
        self.queue.push(Rank::Membership, News::Claim(self.own.node.clone()));
        self.flush(now);
    }

    /// Whether the application is healthy, as it last said.
    #[must_use]
    pub const fn is_application_healthy(&self) -> bool {
        self.app_healthy
    }

    /// Sets whether the application is healthy. A process whose application hangs still answers probes, so its answers
    /// carry this flag.
    pub fn set_application_health(&mut self, healthy: bool) {
        self.app_healthy = healthy;
    }

    fn emit(&mut self, output: Output) {
        self.outputs.push_back(output);
    }
}
