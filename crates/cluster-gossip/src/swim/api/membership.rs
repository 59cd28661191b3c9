//! Joining, leaving and broadcasting, and what is known of the other members.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::{Instant, Member, NodeId};

use crate::swim::Swim;
use crate::swim::known::leave::{Leave, LeaveProgress};
use crate::swim::members::reaping::ForgetError;
use crate::swim::shared::outbox::Purpose;
use crate::user_broadcasts::BroadcastError;

impl Swim {
    /// Asks a linked member to let this node in. The outcome is [`Output::Joined`](crate::Output::Joined) or
    /// [`Output::JoinFailed`](crate::Output::JoinFailed).
    pub fn join(&mut self, via: &NodeId) {
        self.exchange().ask_for_list(via, Purpose::Join);
    }

    /// Leaves for good. From now on this node does not probe or refute; it announces its leave and answers others.
    pub fn leave(&mut self, now: Instant) {
        let has_lost_name = self.trust.has_lost_name();
        self.members().begin_leave(now, None, has_lost_name);
    }

    /// Leaves for a moment, for example to restart. The others keep its place until `back_within` has passed. If it is
    /// not back by then, it has failed.
    pub fn go_away(&mut self, now: Instant, back_within: Duration) {
        let has_lost_name = self.trust.has_lost_name();
        self.members().begin_leave(now, Some(back_within), has_lost_name);
    }

    /// The progress of the leave. `None` if this node is not leaving.
    #[must_use]
    pub fn leave_progress(&self) -> Option<LeaveProgress> {
        self.shared.leaving.as_ref().map(Leave::progress)
    }

    /// Forgets a member before its time, because it will not return. The other nodes learn of this when views are
    /// compared, and forget it as well, unless they have newer information. A new process with the same name can join.
    ///
    /// # Errors
    /// Fails if the member is not known here, or has neither failed nor left.
    pub fn forget(&mut self, now: Instant, node: &NodeId) -> Result<(), ForgetError> {
        self.members().forget(now, node)
    }

    /// Sends a small message to every other member by gossip. Delivery is best effort: each of them receives it at most
    /// once, as [`Output::Broadcast`](crate::Output::Broadcast).
    ///
    /// # Errors
    /// Fails if the message is too long, if too many broadcasts are in flight, or if this node is leaving.
    pub fn broadcast(&mut self, now: Instant, payload: &[u8]) -> Result<(), BroadcastError> {
        if self.shared.leaving.is_some() {
            return Err(BroadcastError::Leaving);
        }
        self.gossip().begin_broadcast(payload)?;
        self.flush(now);
        Ok(())
    }

    /// The record of another node, if it is known.
    #[must_use]
    pub fn member(&self, node: &NodeId) -> Option<&Arc<Member>> {
        self.shared.view.get(node).map(|known| &known.member)
    }

    /// How many other members are alive or suspected.
    #[must_use]
    pub const fn live_others(&self) -> usize {
        self.shared.view.live()
    }

    /// Whether this node has ever known all members that another one knew: it has joined, or a comparison has brought
    /// no news. A link alone tells of one member.
    #[must_use]
    pub const fn has_whole_view(&self) -> bool {
        self.shared.first_view.is_whole()
    }

    /// Whether many members have joined within the last seconds. Their machines are probably busy, so a driver should
    /// make only a few handshakes at a time.
    #[must_use]
    pub fn has_join_surge(&self, now: Instant) -> bool {
        self.shared.surge.is_on(now)
    }

    /// Whether that surge is still bringing many members. Each changes which links are wanted, so dials can wait.
    #[must_use]
    pub fn is_view_growing(&self, now: Instant) -> bool {
        self.shared.surge.is_growing(now)
    }

    /// Whether another node has joined through this one.
    #[must_use]
    pub const fn has_admitted(&self) -> bool {
        self.shared.has_admitted
    }

    /// Until when a member is ignored because it kept making impossible statements. `None` if it is not ignored.
    #[must_use]
    pub fn muted_until(&self, peer: &NodeId) -> Option<Instant> {
        self.trust.muted().get(peer).copied()
    }

    /// The members that are ignored.
    pub fn muted(&self) -> impl Iterator<Item = &NodeId> {
        self.trust.muted().keys()
    }

    /// How often a linked peer has sent something invalid or impossible since its link came up.
    #[must_use]
    pub fn violations(&self, peer: &NodeId) -> u64 {
        self.trust.violations(peer)
    }
}
