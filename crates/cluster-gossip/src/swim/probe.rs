//! The layer that finds out whether a member answers. It changes no claim and casts no vote: it returns the outcome of
//! a round to its caller, in `verdict/outcomes.rs`.

mod direct;
mod helping;
pub(super) mod indirect;
mod linking;
mod policy;
pub(super) mod round;
mod standing;

use std::collections::BTreeMap;

use cluster_types::{Instant, NodeId};

use super::dissemination::{Gossip, GossipState};
use super::shared::Shared;
use policy::ProbePolicy;
use round::{Probing, Round, Rounds};

/// Runs probe rounds.
#[derive(Debug)]
pub(super) struct Prober<'a> {
    pub(super) shared: &'a mut Shared,
    pub(super) state: &'a mut ProberState,
    pub(super) gossip: &'a mut GossipState,
}

impl Prober<'_> {
    fn probe_policy(&self, now: Instant) -> ProbePolicy<'_> {
        let Shared { own, config, view, links, isolation, .. } = &*self.shared;
        let is_surge = self.shared.surge.is_on(now);
        ProbePolicy {
            now,
            is_surge,
            own: &own.node,
            config,
            view,
            links,
            plan: &*self.shared.plan,
            health: self.shared.health,
            isolation,
        }
    }

    const fn gossip(&mut self) -> Gossip<'_> {
        Gossip { shared: self.shared, state: self.gossip }
    }
}

/// The probes in flight.
#[derive(Debug, Default)]
pub(super) struct ProberState {
    rounds: Rounds,
    /// Helpers that did not answer, and how often. If a helper turns out to be alive, this counts against this node's
    /// own health: the helper was not at fault.
    silent_helpers: BTreeMap<NodeId, usize>,
}

impl ProberState {
    pub(super) const fn is_idle(&self) -> bool {
        self.rounds.is_empty()
    }

    pub(super) fn next_deadline(&self) -> Instant {
        self.rounds.next_deadline().unwrap_or(Instant::END)
    }

    /// The sequence numbers of the rounds whose deadline has passed.
    pub(super) fn due_rounds(&self, now: Instant) -> Vec<u64> {
        self.rounds.seqs_where(|round| now >= round.deadline())
    }

    /// How a member is being probed, if it is.
    pub(super) fn probing(&self, node: &NodeId) -> Option<Probing> {
        self.rounds.values().filter(|round| round.target == *node).map(Round::probing).max()
    }
}
