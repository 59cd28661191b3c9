//! A candidate's effort for one name: it waits until the name is free, claims it with a new token, and holds it.

use std::collections::BTreeMap;

use cluster_types::{Instant, NodeId};

use super::config::{LeaseConfig, Retry};
use super::message::{Claim, Name, Vote};

/// A term of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Held {
    /// Its fencing token.
    pub token: u64,
    /// It is valid before this instant, whatever happens.
    pub until: Instant,
    /// Whether it is no longer renewed, because the roster changes. Resigning speeds that up.
    pub is_ending: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Phase {
    #[default]
    Waiting,
    Claiming {
        token: u64,
    },
    Holding(Held),
}

/// The claim at one voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Ballot {
    /// Set once it is granted: whether the voter knows that the term has begun.
    granted: Option<bool>,
    retry: Retry,
}

/// The state of one name.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Campaign {
    phase: Phase,
    /// The voters that were asked with the present token.
    ballots: BTreeMap<NodeId, Ballot>,
    /// When to claim again, after yielding.
    backoff: Retry,
}

impl Campaign {
    pub(super) const fn held(&self) -> Option<Held> {
        if let Phase::Holding(held) = self.phase { Some(held) } else { None }
    }

    pub(super) const fn token(&self) -> Option<u64> {
        match self.phase {
            Phase::Waiting => None,
            Phase::Claiming { token } | Phase::Holding(Held { token, .. }) => Some(token),
        }
    }

    /// When it may claim, if it waits.
    pub(super) fn waits_until(&self) -> Option<Instant> {
        (self.phase == Phase::Waiting).then_some(self.backoff.at)
    }

    /// Another node leads the name. When it is free again, there is no reason to wait.
    pub(super) fn note_taken(&mut self) {
        self.backoff = Retry::default();
    }

    pub(super) const fn begin(&mut self, token: u64) {
        self.phase = Phase::Claiming { token };
    }

    /// Ends the claim or the term. Returns the voters to tell, each with what to release.
    pub(super) fn give_up(&mut self, name: &Name) -> Vec<(NodeId, Claim)> {
        let Some(token) = self.token() else { return Vec::new() };
        let claim = Claim { name: name.clone(), token, is_held: self.held().is_some() };
        self.phase = Phase::Waiting;
        std::mem::take(&mut self.ballots).into_keys().map(|voter| (voter, claim.clone())).collect()
    }

    /// Stops renewing the term. Returns whether there is one.
    pub(super) const fn wind_down(&mut self) -> bool {
        let Phase::Holding(held) = &mut self.phase else { return false };
        held.is_ending = true;
        true
    }

    /// When to send the claim to a voter, if it lacks it.
    pub(super) fn claim_at(&self, voter: &NodeId) -> Option<Instant> {
        let is_held = match self.phase {
            Phase::Waiting | Phase::Holding(Held { is_ending: true, .. }) => return None,
            phase => matches!(phase, Phase::Holding(_)),
        };
        let ballot = self.ballots.get(voter).copied().unwrap_or_default();
        (ballot.granted != Some(is_held)).then_some(ballot.retry.at)
    }

    pub(super) fn claim(&mut self, now: Instant, name: &Name, voter: &NodeId, config: &LeaseConfig) -> Option<Claim> {
        self.ballots.entry(voter.clone()).or_default().retry.put_off(now, config.retry, config.renewal());
        Some(Claim { name: name.clone(), token: self.token()?, is_held: self.held().is_some() })
    }

    /// A voter has dropped its grants.
    pub(super) fn note_dropped(&mut self, voter: &NodeId) {
        if let Some(ballot) = self.ballots.get_mut(voter).filter(|ballot| ballot.granted.is_some()) {
            *ballot = Ballot::default();
        }
    }

    /// Takes a vote. Returns whether the claim is to be given up.
    pub(super) fn handle_vote(
        &mut self,
        now: Instant,
        voter: &NodeId,
        vote: (&Claim, Vote),
        config: &LeaseConfig,
    ) -> bool {
        let (claim, vote) = vote;
        if self.token() != Some(claim.token) {
            return false;
        }
        match (vote, self.phase) {
            (Vote::Granted, _) => {
                self.ballots.entry(voter.clone()).or_default().granted = Some(claim.is_held);
                false
            }
            (Vote::Yield, Phase::Claiming { .. }) => {
                // Longer than the rival waits before it asks again.
                self.backoff.put_off(now, config.retry * 4, config.renewal() * 2);
                true
            }
            (Vote::Stale, Phase::Claiming { .. }) => true,
            _ => false,
        }
    }

    /// The voters that have granted the name.
    pub(super) fn backers(&self) -> impl Iterator<Item = &NodeId> {
        self.ballots.iter().filter(|(_, ballot)| ballot.granted.is_some()).map(|(voter, _)| voter)
    }

    /// A majority has granted the name until then.
    pub(super) fn note_majority(&mut self, now: Instant, until: Instant) {
        match &mut self.phase {
            Phase::Claiming { token } if until > now => {
                self.phase = Phase::Holding(Held { token: *token, until, is_ending: false });
                self.backoff = Retry::default();
                // The voters are told at once who has won.
                self.ballots.values_mut().for_each(|ballot| ballot.retry = Retry::default());
            }
            Phase::Holding(held) if !held.is_ending => held.until = held.until.max(until),
            _ => {}
        }
    }
}
