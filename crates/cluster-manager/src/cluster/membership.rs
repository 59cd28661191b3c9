//! The handle for what few programs need of the membership.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use cluster_gossip::{ForgetError, MemberTable, ViewId};
use cluster_types::{Delivery, Event, EventKind, Evidence, NodeId};
use futures_util::stream::{self, Stream};
use tokio::sync::oneshot;

use super::Cluster;
use super::views::{View, ViewChanges};
use crate::driver::Command;
use crate::error::JoinError;
use crate::joining::join::{JoinReport, JoinSeed};
use crate::state::state_file::Remembered;

/// # More about the membership
impl Cluster {
    /// Views of the membership, past events, rejoining and the voters.
    #[must_use]
    pub const fn membership(&self) -> Membership<'_> {
        Membership { cluster: self }
    }
}

/// The membership as this node sees it: views, past events, rejoining and the voters. [`Cluster::membership`] returns it.
#[derive(Debug, Clone, Copy)]
pub struct Membership<'a> {
    cluster: &'a Cluster,
}

impl Membership<'_> {
    /// The members that are present now, and the id of that set.
    #[must_use]
    pub fn view(self) -> View {
        let mut members = self.cluster.members();
        members.retain(|member| member.state.keeps_its_place());
        View { id: ViewId::of(members.iter().map(|member| (&member.node, member.life))), members }
    }

    /// As [`view_changes`](Cluster::view_changes), collected for `window`.
    pub fn view_changes_within(self, window: Duration) -> ViewChanges {
        ViewChanges::new(self.cluster, window)
    }

    /// [`subscribe`](Cluster::subscribe) as a stream.
    pub fn events(self) -> Pin<Box<dyn Stream<Item = Delivery<MemberTable, Event>> + Send>> {
        Box::pin(stream::unfold(self.cluster.subscribe(), async |mut events| Some((events.recv().await?, events))))
    }

    /// The last 1,024 events, oldest first.
    #[must_use]
    pub fn recent_events(self) -> Vec<Arc<Event>> {
        self.cluster.0.held.registry.recent_events()
    }

    /// The evidence with which a member was last suspected or declared failed here, if it ever was.
    #[must_use]
    pub fn evidence(self, node: &NodeId) -> Option<Evidence> {
        match self.cluster.0.held.registry.last_verdict(node)?.kind {
            EventKind::Suspected(_, evidence) | EventKind::Failed(_, evidence) => Some(evidence),
            _ => None,
        }
    }

    /// Forgets a member that has failed or left and will not return, before its time. This node is then no
    /// longer unready because of it, no longer looks for it, and no longer lists it. The other members follow within
    /// about half a minute; those that are away, when they are back. A new process of that name may join.
    ///
    /// Failed members are otherwise dialled for 72 hours, so many of them multiply the idle traffic of a small cluster.
    /// Each also delays the healing of a long partition by a quarter of a second. The setting `reap_after` shortens
    /// that time. Give all nodes the same value, because the shortest one applies to the whole cluster.
    ///
    /// A removed member leaves about 1.3 KiB on each node: its certificate while that is among the last 4,096, and a
    /// tombstone for a week. The record that detects its duplicate messages stays for an hour after the last one, or
    /// for `queue_age_max` if the member has left. That record is freed when the next member is removed after that
    /// time.
    ///
    /// # Errors
    /// The member is not known here, not even from the state file, or it takes part or is expected back.
    ///
    /// # Cancel safety
    /// Safe; once the call has reached the node, the member is forgotten.
    pub async fn forget(self, node: &NodeId) -> Result<(), ForgetError> {
        let (done, outcome) = oneshot::channel();
        // A node that has ended knows no members.
        let unknown = || ForgetError::Unknown { node: node.clone() };
        self.cluster.command(Command::Forget { node: node.clone(), done }).await.ok_or_else(unknown)?;
        outcome.await.unwrap_or_else(|_ended| Err(unknown()))
    }

    /// As [`join`](Cluster::join), but retries for ever, with pauses from 100 ms to 2 s. Each failed round emits one event
    /// per seed. If all seeds are this node itself, it returns when another node has joined this one, and without
    /// seeds it keeps waiting. For a node that may be the first, use [`seeds`](crate::ClusterBuilder::seeds) and
    /// [`ready`](Cluster::ready).
    ///
    /// # Errors
    /// Only that the node is shutting down. A node that has lost its name says the same.
    ///
    /// # Cancel safety
    /// Safe; the join continues.
    pub async fn join_retrying(
        self,
        seeds: impl IntoIterator<Item = impl Into<JoinSeed>>,
    ) -> Result<JoinReport, JoinError> {
        self.cluster.join_with(seeds, true).await
    }

    /// The addresses of members when this node last ran, from its [state file](crate::ClusterBuilder::state). The node
    /// joins through them by itself. They include members that had left by then: if every seed is either this node
    /// itself or one of those, and none answers for ten seconds, this node is the first of its cluster, and ready.
    #[must_use]
    pub fn remembered(self) -> Vec<JoinSeed> {
        let others = self
            .cluster
            .0
            .held
            .peer_cache
            .remembered()
            .iter()
            .flat_map(Remembered::places)
            .filter(|addr| *addr != self.cluster.0.held.own.addr);
        others.map(JoinSeed::Addr).collect()
    }

    /// How often this node has returned from [isolation](crate::health::Health::isolated). It is `None` while the node is out of
    /// touch: isolated, or still checking the verdicts that it reached alone. With `go_on_alone` it is always 0.
    ///
    /// A node that is out of touch may lack members and keys that are well, so publish no list from it. In a new epoch,
    /// the keys are back once a new [watch](crate::Keys::watch) has caught up.
    #[must_use]
    pub fn contact_epoch(self) -> Option<u64> {
        self.cluster.0.held.first_join.contact_epoch()
    }

    /// The live members that say that they vote.
    #[must_use]
    pub fn voters(self) -> Vec<NodeId> {
        self.cluster.0.held.leading.directory.voters()
    }

    /// As [`voters`](Self::voters), but a node that is joining first waits to hear what one of its neighbours knows. Use
    /// this before you conclude that there are no voters, and with a timeout, because a join may never succeed.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn find_voters(self) -> Vec<NodeId> {
        self.cluster.0.held.leading.directory.find_voters().await
    }
}
