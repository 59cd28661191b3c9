//! The membership core: SWIM with Lifeguard's local health and a failure timeout, as a plain struct.
//!
//! The caller passes in `now` and what arrived from the network (`handle_*`), then acts on each [`Swim::poll_output`]
//! until there are none left, and sleeps until [`Swim::next_deadline`]. The core has no socket, clock or thread; the
//! same inputs always give the same outputs.
//!
//! | module | responsibility |
//! |---|---|
//! | `inbound`, `timeouts` | the inputs: what arrives from the network, and what is due |
//! | `probe` | whether a member answers |
//! | `verdict` | votes, and when they make a member `failed` |
//! | `trust` | what is believed from whom |
//! | `dissemination` | gossip, and comparing views |
//! | `members` | how records change: merging, leaving, reaping |
//! | `standing` | whether the other members still hear this node |
//! | `known` | the state that all of these read |
//! | `explaining` | what is known about a member, and why |
//!
//! Decisions are made by parts that cannot reach the whole, such as `Assessment`, `TrustContext` and `Isolation`. The methods of
//! [`Swim`] carry them out.

// The terms of the core. `swim/verdict.rs` follows a member from a missed ping to `failed`.
//
// - A *claim* states a member's life, incarnation and state. The *view* has a *record* with one claim for each member.
// - A member's *observers* probe it in turns, and it is their *subject*. A node's *neighbours* are both kinds.
// - A *round* is one probe of a *target*, direct and then indirect. A *helper* pings the target for the prober.
// - A *sign of life* is a packet from a member that is not deaf, or its answer to a helper.
// - A *vote* is an *accuser's* signed statement of how long it has not heard a member. An *exit vote* says instead that
//   the member's kernel has reported the end of the process. A *forwarder* passes on another node's vote.
// - A *verdict* is the decision of one node, the *judge*, that a suspect has failed. A *reporter* tells of a verdict.
// - *P* is the failure timeout: the silence after which enough votes make a verdict.
// - A node is *deaf* while it has heard no member for two probe periods. A suspicion or verdict that it reaches while
//   it hears no member is *unshared*: its application sees it, but no other member does.
// - A *gap* is a time in which this node's own loop did not run.

mod api;
mod dissemination;
mod exchange;
mod known;
mod members;
mod output;
mod prejoined;
mod probe;
mod shared;
mod standing;
mod trust;
mod verdict;

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_failure::LocalHealth;
use cluster_types::seed::Draws;
use cluster_types::{Claim, ClusterName, Instant, Member, Metadata, NodeId, Seed};

use crate::broadcast::{BroadcastQueue, News, Rank};
use crate::config::{PlanKind, SwimConfig};
use crate::plan::{ProbePlan, RingPlan, RoundRobinPlan};
use crate::planted::Bug;
use crate::seal::{NoSeal, Proof, Seal};
use crate::user_broadcasts::UserBroadcasts;

pub use api::explaining::Grounds;
pub use known::clocks::ClockOffset;
pub use known::leave::LeaveProgress;
pub use members::adopting::ZONE_KEY;
pub use members::reaping::ForgetError;
pub use output::{Output, PeerInfo, RequestToken, SwimStats};
pub use prejoined::Prejoined;
pub use probe::round::Probing;
pub use standing::newcomers::Welcome;
pub use standing::quorum::Standing;

use dissemination::corrections::Corrections;
use dissemination::pace::Pace;
use known::clocks::WallClock;
use known::exits::Exits;
use known::first_view::FirstView;
use known::isolation::Isolation;
use known::leave::Leave;
use known::links::Links;
use known::surge::Surge;
use known::tombstones::Tombstones;
use known::unproven::UnprovenMembers;
use known::view::View;
use members::down::DownMembers;
use members::metadata::MetadataFetches;
use members::reaping::Merge;
use probe::round::Rounds;
use shared::outbox::Outbox;
use shared::timers::Timers;
use standing::quorum::QuorumTracker;
use trust::ledger::Ledger;
use trust::parked::Parked;
use trust::rivals::Rivals;

/// The membership core of one node: SWIM with Lifeguard's local health and a failure timeout.
///
/// A driver passes in the time and what arrived from the network (`handle_*`), carries out each
/// [`poll_output`](Self::poll_output) until there is none left, and waits until [`next_deadline`](Self::next_deadline).
/// The same inputs always give the same outputs.
///
/// The core talks over *control links*, which the driver provides. A link tells who the peer is ([`PeerInfo`]), and
/// carries datagrams, which may be lost, and requests, each of which ends in an answer or an error. To enter a
/// cluster, report a link to any member, and call [`join`](Self::join).
///
/// To restart a node, create a new core with the same name and a later life and incarnation, and join again. To list
/// the members, apply each [`Output::Publish`] to a [`SharedNodeRegistry`](crate::SharedNodeRegistry).
///
/// # The driver's duties
///
/// 1. After each input, carry out every [`Output`]. End each request with [`handle_answer`](Self::handle_answer),
///    with an error if there is no link or no answer in time.
/// 2. Pass what arrives to [`handle_datagram`](Self::handle_datagram) and [`handle_request`](Self::handle_request).
/// 3. Call [`handle_timeout`](Self::handle_timeout) at [`next_deadline`](Self::next_deadline), which any input can move.
///    If the process was paused, call [`handle_gap`](Self::handle_gap) first, so that no member is blamed for that.
/// 4. Report each link at both ends, with [`handle_link_up`](Self::handle_link_up) and
///    [`handle_link_down`](Self::handle_link_down). A node introduces itself with its current
///    [`as_peer`](Self::as_peer).
/// 5. Keep a link to each of the [`wanted_links`](Self::wanted_links). Report a failed dial with
///    [`handle_unreachable`](Self::handle_unreachable), and try again.
/// 6. Dial the [`lost_members`](Self::lost_members) every few seconds. **Otherwise a partition never heals**, because
///    neither side wants a link to a failed member.
///
/// [The crate's example](crate#example) has a driver.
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
    /// Members that are away for a moment, and when each is due back.
    away_until: BTreeMap<NodeId, Instant>,
    tombstones: Tombstones,
    metadata_fetches: MetadataFetches,
    down_members: DownMembers,
    merge: Merge,

    // What it believes.
    /// Signs for this node and checks the signatures of others.
    seal: Arc<dyn Seal>,
    ledger: Ledger,
    parked: Parked,
    unproven: UnprovenMembers,

    // Failure detection.
    plan: Box<dyn ProbePlan>,
    rounds: Rounds,
    /// Helpers that did not answer, and how often. If a helper turns out to be alive, this counts against this node's
    /// own health: the helper was not at fault.
    silent_helpers: BTreeMap<NodeId, usize>,
    health: LocalHealth,
    exits: Exits,
    isolation: Isolation,
    quorum: QuorumTracker,

    // Dissemination.
    queue: BroadcastQueue,
    user_broadcasts: UserBroadcasts,
    corrections: Corrections,
    pace: Pace,
    surge: Surge,

    // Input and output.
    links: Links,
    timers: Timers,
    outbox: Outbox,
    draws: Draws,
    stats: SwimStats,
    first_view: FirstView,
    has_admitted: bool,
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
        let config = config.bounded();
        plan.insert(now, &own.node, metadata.value(ZONE_KEY).unwrap_or_default());
        let own = Claim { meta_version: u32::from(!metadata.is_empty()), ..own };
        let mut draws = seed.derive("swim", 0).stream();
        let mut swim = Self {
            timers: Timers::new(now, &config, &mut draws),
            isolation: Isolation::new(now, config.budget),
            ledger: Ledger::new(config.budget.total()),
            metadata_fetches: MetadataFetches::new(config.probe_timeout),
            pace: Pace::new(now, config.gossip_interval),
            config,
            own,
            own_metadata: metadata,
            wall_clock: WallClock::new(origin_unix_ms),
            view: View::new(seed.derive("view", 0)),
            tombstones: Tombstones::default(),
            down_members: DownMembers::default(),
            merge: Merge::default(),
            corrections: Corrections::default(),
            surge: Surge::default(),
            app_healthy: true,
            seal: Arc::new(NoSeal),
            own_proof: None,
            parked: Parked::default(),
            unproven: UnprovenMembers::default(),
            silent_helpers: BTreeMap::new(),
            exits: Exits::default(),
            quorum: QuorumTracker::default(),
            links: Links::default(),
            plan,
            queue: BroadcastQueue::default(),
            user_broadcasts: UserBroadcasts::default(),
            health: LocalHealth::default(),
            rounds: Rounds::default(),
            rivals: Rivals::default(),
            leaving: None,
            away_until: BTreeMap::new(),
            outbox: Outbox::default(),
            draws,
            stats: SwimStats::default(),
            first_view: FirstView::default(),
            has_admitted: false,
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

    /// Whether this node has ever known all members that another one knew: it has joined, or a comparison has brought
    /// no news. A link alone tells of one member.
    #[must_use]
    pub const fn has_whole_view(&self) -> bool {
        matches!(self.first_view, FirstView::Whole)
    }

    /// Whether many members have joined within the last seconds. Their machines are probably busy, so a driver should
    /// make only a few handshakes at a time.
    #[must_use]
    pub fn has_join_surge(&self, now: Instant) -> bool {
        self.surge.is_on(now)
    }

    /// Whether that surge is still bringing many members. Each changes which links are wanted, so dials can wait.
    #[must_use]
    pub fn is_view_growing(&self, now: Instant) -> bool {
        self.surge.is_growing(now)
    }

    /// Whether another node has joined through this one.
    #[must_use]
    pub const fn has_admitted(&self) -> bool {
        self.has_admitted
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
        self.outbox.poll()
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
}
