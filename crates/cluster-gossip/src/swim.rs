//! The membership core: SWIM with Lifeguard's local health and a failure timeout, as a plain struct.
//!
//! The caller passes in `now` and what arrived from the network (`handle_*`), then acts on each [`Swim::poll_output`]
//! until there are none left, and sleeps until [`Swim::next_deadline`]. The core has no socket, clock or thread; the
//! same inputs always give the same outputs.
//!
//! The core is built in layers, each in a module of its own. A layer calls only those below it.
//!
//! | module | type | responsibility |
//! |---|---|---|
//! | `api` | [`Swim`] | the inputs: what arrives from the network, what is due, and what the application asks |
//! | `exchange` | `Exchange` | merging updates, joining, and comparing views |
//! | `trust` | `Trust` | what is believed from whom, and refutations |
//! | `verdict` | `Verdicts` | signs of life, votes, and when they make a member `failed` |
//! | `members` | `Members` | how records change: adopting, publishing, leaving, reaping |
//! | `probe` | `Prober` | whether a member answers |
//! | `dissemination` | `Gossip` | the news that waits, and the datagrams that carry it |
//! | `shared` | `Shared` | the state that several layers need, made of the parts in `known` and `standing` |
//!
//! [`Swim`] owns all state. A layer's type lives for one call, as in `self.prober().ping(now, node)`. It borrows its
//! own state, `Shared`, and the states of the lower layers that it calls, so it has no way to reach a higher one. The
//! fields of a state are private to its layer, and others can only query it.
//!
//! Decisions are made by pure parts, such as `Assessment`, `TrustContext` and `ProbePolicy`. The layers carry them out.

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

use std::sync::Arc;

use cluster_types::{Claim, ClusterName, Instant, Metadata, Seed};

use crate::config::{PlanKind, SwimConfig};
use crate::plan::{ProbePlan, RingPlan, RoundRobinPlan};
use crate::seal::Seal;

use dissemination::{Gossip, GossipState};
use exchange::Exchange;
use members::{Members, MembersState};
use probe::{Prober, ProberState};
use shared::Shared;
use trust::{Trust, TrustState};
use verdict::{Verdicts, VerdictsState};

pub use api::explaining::Grounds;
pub use known::clocks::ClockOffset;
pub use known::leave::LeaveProgress;
pub use members::adopting::ZONE_KEY;
pub use members::reaping::ForgetError;
pub use output::{Output, PeerInfo, RequestToken, SwimStats};
pub use prejoined::Prejoined;
pub use probe::round::Probing;
pub use standing::newcomers::Welcome;
pub use standing::quorum::MajorityStanding;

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
    shared: Shared,
    gossip: GossipState,
    prober: ProberState,
    members: MembersState,
    verdicts: VerdictsState,
    trust: TrustState,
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
        let gossip = GossipState::new(now, &config);
        let members = MembersState::new(&config);
        let trust = TrustState::new(&config);
        let mut shared = Shared::new(config, plan, own, metadata, origin_unix_ms, seed, now);
        shared.publish_own();
        Self { shared, gossip, prober: ProberState::default(), members, verdicts: VerdictsState::new(), trust }
    }

    /// Signs what this node says from now on, and checks the signatures of others. Without a seal, the core believes
    /// everything that members say about each other.
    #[must_use]
    pub fn with_seal(mut self, seal: Arc<dyn Seal>) -> Self {
        self.shared.seal = seal;
        self.shared.publish_own();
        self
    }

    /// The settings of this core.
    #[must_use]
    pub const fn config(&self) -> &SwimConfig {
        &self.shared.config
    }

    /// Counters since the start.
    #[must_use]
    pub const fn stats(&self) -> SwimStats {
        let broadcasts_over_limit = self.gossip.broadcasts_over_limit();
        let tombstones_over_limit = self.shared.tombstones.over_limit();
        SwimStats { broadcasts_over_limit, tombstones_over_limit, ..self.shared.stats }
    }

    /// The next output to act on, or `None` if there are none left.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.shared.outbox.poll()
    }

    /// Ends the handling of an input: sends what it has made due at once.
    fn flush(&mut self, now: Instant) {
        self.prober().settle_plan(now);
        self.gossip().send_corrections(now);
        self.trust().request_certificates();
        self.gossip().send_urgent(now);
    }

    const fn gossip(&mut self) -> Gossip<'_> {
        Gossip { shared: &mut self.shared, state: &mut self.gossip }
    }

    const fn prober(&mut self) -> Prober<'_> {
        Prober { shared: &mut self.shared, state: &mut self.prober, gossip: &mut self.gossip }
    }

    const fn members(&mut self) -> Members<'_> {
        Members {
            shared: &mut self.shared,
            state: &mut self.members,
            gossip: &mut self.gossip,
            prober: &mut self.prober,
        }
    }

    const fn verdicts(&mut self) -> Verdicts<'_> {
        Verdicts {
            shared: &mut self.shared,
            _state: &self.verdicts,
            gossip: &mut self.gossip,
            prober: &mut self.prober,
            members: &mut self.members,
        }
    }

    const fn trust(&mut self) -> Trust<'_> {
        Trust { shared: &mut self.shared, state: &mut self.trust, gossip: &mut self.gossip }
    }

    const fn exchange(&mut self) -> Exchange<'_> {
        Exchange {
            shared: &mut self.shared,
            gossip: &mut self.gossip,
            prober: &mut self.prober,
            members: &mut self.members,
            verdicts: &self.verdicts,
            trust: &mut self.trust,
        }
    }
}
