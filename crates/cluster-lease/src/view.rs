//! What a lease knows about its voters, for people.

use cluster_types::{Instant, NodeId};

use crate::exchange::StatusExchange;
use crate::history::Abstention;
use crate::message::Era;
use crate::quorum::Quorum;
use crate::roster::Roster;

/// The state of a [`Lease`](crate::Lease)'s voters and rosters.
#[derive(Debug, Clone, Copy)]
pub struct View<'a> {
    exchange: &'a StatusExchange,
    quorum: &'a Quorum,
}

impl<'a> View<'a> {
    pub(crate) const fn new(exchange: &'a StatusExchange, quorum: &'a Quorum) -> Self {
        Self { exchange, quorum }
    }

    /// Whether this node has a roster, votes, or asks for names.
    #[must_use]
    pub fn takes_part(self) -> bool {
        self.exchange.takes_part()
    }

    /// The era in force. A node that takes no part does not keep up with it, and has none.
    #[must_use]
    pub fn era(self) -> Option<&'a Era> {
        self.exchange.history.era().filter(|_| self.takes_part())
    }

    /// Whether this node asks the voters itself, and so knows which of them grant.
    #[must_use]
    pub const fn has_sessions(self) -> bool {
        self.quorum.era().is_some()
    }

    /// Why this node grants nothing; `None` if it does, or if no roster names it.
    #[must_use]
    pub fn abstention(self, now: Instant) -> Option<Abstention> {
        self.exchange.history.abstention(now).filter(|_| self.exchange.history.is_named())
    }

    /// Whether a voter has granted to this node lately or, if this node does not ask, has said that it follows the era.
    #[must_use]
    pub fn is_voting(self, now: Instant, voter: &NodeId) -> bool {
        let report = self.exchange.history.reports().last(voter).filter(|report| report.pledge().is_none());
        let follows = report.zip(self.era()).is_some_and(|(report, era)| report.follows(era));
        self.quorum.line(voter).map_or(follows, |(_, line)| line.voting_until() > now)
    }

    /// Whether a voter, which may be this node, has lately said that it cannot write its record. It renews its grants,
    /// but makes no new ones once its reserve of tokens is used up.
    #[must_use]
    pub fn cannot_write(self, voter: &NodeId) -> bool {
        self.exchange.history.reports().fresh(voter).is_some_and(|report| report.presence.cannot_write)
    }

    /// Whether a node has sent its status lately.
    #[must_use]
    pub fn hears(self, node: &NodeId) -> bool {
        self.exchange.history.reports().fresh(node).is_some()
    }

    /// The nodes that have pledged themselves to a next roster, this one included.
    pub fn pledges(self) -> impl Iterator<Item = (&'a NodeId, &'a Roster)> {
        self.exchange.history.pledges()
    }

    /// The voters of other histories, with their rosters.
    pub fn strangers(self) -> impl Iterator<Item = (&'a NodeId, &'a Roster)> {
        self.exchange.history.strangers().map(|(node, era)| (node, &era.roster))
    }
}
