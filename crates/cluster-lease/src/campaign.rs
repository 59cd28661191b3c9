//! A candidate's effort for one name: it claims the name with a new token, waits for its turn if it must, and holds it.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_types::{Instant, NodeId};

use crate::config::Retry;
use crate::message::{Claim, Name};
use crate::packet::Ticket;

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
    /// No earlier term of the name had a higher token than this. Just after a release it is usually that term's token.
    pub previous: u64,
    /// The voters that renew it, one bit each; see [`Lease::renewed_until`](crate::Lease::renewed_until).
    pub backers: u16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) enum Phase {
    #[default]
    Waiting,
    Claiming,
    /// It lasts at least until then, and longer while its backers renew it.
    Holding {
        until: Instant,
        is_ending: bool,
    },
}

/// Whether a caller wants to know who is in the way.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(crate) enum Inquiry {
    #[default]
    None,
    Open,
    Answered(NodeId),
}

/// The refusals of a claim that the other voters may still grant.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(crate) struct Refusals {
    pub(crate) voters: u16,
    /// Those of them that will say when their reason has ended.
    pub(crate) queued: u16,
    pub(crate) holder: Option<NodeId>,
    /// The claim waits for the other votes until then.
    pub(crate) until: Instant,
}

/// The state of one name. Sets of voters have a bit for each, in the order of the roster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(crate) struct Campaign {
    pub(crate) phase: Phase,
    pub(crate) token: u64,
    /// Kept from the first claim until the name is won; 0 before and after.
    pub(crate) ticket: u64,
    /// Whether it goes before all other waiters.
    pub(crate) has_precedence: bool,
    /// The voters that were sent the present token.
    pub(crate) asked: u16,
    pub(crate) backers: u16,
    /// While it claims: each voter that has granted, with the highest earlier token that it has named.
    pub(crate) votes: BTreeMap<u16, u64>,
    /// A majority has granted the claim, which waits for the other votes until then.
    pub(crate) decide_at: Option<Instant>,
    pub(crate) refusals: Option<Refusals>,
    previous: u64,
    /// The voters that refused the last claim, and will say when that has changed.
    pub(crate) awaited: u16,
    /// When to claim again on the word of any other voter.
    pub(crate) backoff: Retry,
    pub(crate) inquiry: Inquiry,
    /// It never changes, so all grants of a term agree on it.
    pub(crate) fast_failover: bool,
}

impl Campaign {
    pub(crate) fn new(fast_failover: bool) -> Self {
        Self { fast_failover, ..Self::default() }
    }

    pub(crate) const fn is_held(&self) -> bool {
        matches!(self.phase, Phase::Holding { .. })
    }

    /// Whether it wants the votes that it lacks.
    pub(crate) const fn seeks_votes(&self) -> bool {
        matches!(self.phase, Phase::Claiming | Phase::Holding { is_ending: false, .. })
    }

    pub(crate) fn held(&self, renewed_until: Instant) -> Option<Held> {
        let Phase::Holding { until, is_ending } = self.phase else { return None };
        let Self { token, previous, backers, .. } = *self;
        Some(Held { token, until: until.max(renewed_until), is_ending, previous, backers })
    }

    pub(crate) fn claim(&self, name: &Name) -> Claim {
        Claim { name: name.clone(), token: self.token, is_held: self.is_held() }
    }

    pub(crate) fn ticket(&self) -> Ticket {
        // The lowest ticket goes first, and 0 stands for none.
        let number = if self.has_precedence { self.ticket.min(1) } else { self.ticket };
        Ticket { number, wants_holder: self.inquiry == Inquiry::Open, ..Ticket::default() }
    }

    /// These voters no longer renew the term. What they have promised so far stays.
    pub(crate) fn lose_backers(&mut self, voters: u16, renewed_until: Instant) {
        if let Phase::Holding { until, .. } = &mut self.phase {
            *until = renewed_until.max(*until);
        }
        self.backers &= !voters;
    }

    /// Leaves the queues for a while.
    pub(crate) fn step_back(&mut self, now: Instant, pause: Duration) {
        self.ticket = 0;
        self.awaited = 0;
        self.backoff.put_off(now, pause, pause);
    }

    /// The earlier tokens that the backers among these voters have named, in ascending order.
    pub(crate) fn earlier_tokens(&self, voters: u16) -> Vec<u64> {
        let votes = self.votes.iter().filter(|(voter, _)| **voter & voters & self.backers != 0);
        let mut tokens = Vec::from_iter(votes.map(|(_, token)| *token));
        tokens.sort_unstable();
        tokens
    }

    pub(crate) fn win(&mut self, until: Instant, previous: u64) {
        self.previous = previous;
        self.votes = BTreeMap::new();
        self.decide_at = None;
        self.refusals = None;
        self.phase = Phase::Holding { until, is_ending: false };
        self.ticket = 0;
        self.backoff = Retry::default();
        self.inquiry = Inquiry::None;
    }
}
