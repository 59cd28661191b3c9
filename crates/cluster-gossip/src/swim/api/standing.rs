//! How this node stands with the others: whether it has a majority, and whether it is isolated.

use cluster_types::{Instant, NodeId};

use crate::swim::Swim;
use crate::swim::standing::newcomers::Welcome;
use crate::swim::standing::quorum::MajorityStanding;

impl Swim {
    /// From now on, this node pings its observers often enough to know its standing, even when its scheduled probes are
    /// too rare for that.
    pub fn keep_standing(&mut self, now: Instant) {
        self.shared.quorum.keep(now, self.shared.view.live() > 0);
    }

    /// How this node stands with the other members.
    #[must_use]
    pub fn standing(&self, now: Instant) -> MajorityStanding {
        self.shared.quorum.standing(now, self.shared.leaving.is_some())
    }

    /// How many members may be on the other side of a partition: they failed because of silence, and no majority has
    /// answered since. Failures that a kernel confirmed do not count, nor do those from before this node joined.
    #[must_use]
    pub fn missing(&self) -> usize {
        self.shared.quorum.missing(&self.shared.view)
    }

    /// From now on, a majority is one of at least this many members, including this node.
    pub const fn expect(&mut self, members: usize) {
        self.shared.quorum.expect(members);
    }

    /// Whether the live members are at most half of the expected ones or, without newcomers, fewer than the missing.
    #[must_use]
    pub fn is_outnumbered(&self) -> bool {
        self.shared.quorum.is_outnumbered(&self.shared.view)
    }

    /// Whether this node counts another one towards its majority.
    #[must_use]
    pub fn welcome(&self, node: &NodeId) -> Welcome {
        self.shared.quorum.welcome(node, &self.shared.view)
    }

    /// How often this node has heard that it was declared failed. Each time begins a new epoch.
    #[must_use]
    pub const fn verdicts_heard(&self) -> u64 {
        self.shared.quorum.verdicts_heard()
    }

    /// Whether this node has lost contact with all others: it has heard none of them for half the failure timeout and a
    /// period (4.15 s in `lan`), or has none left and has been in touch with no newcomer since it declared one failed
    /// by silence.
    #[must_use]
    pub fn is_isolated(&self, now: Instant) -> bool {
        self.shared.is_isolated(now)
    }

    /// Whether the view may lack members only because this node is or was cut off: it is isolated, or has yet to check a
    /// verdict that it reached alone.
    #[must_use]
    pub fn is_out_of_touch(&self, now: Instant) -> bool {
        self.shared.is_out_of_touch(now)
    }
}
