//! The membership as a whole: the current view with its id, and its changes in batches.

use std::sync::Arc;
use std::time::Duration;

use cluster_gossip::internal::ViewBatcher;
use cluster_gossip::{ViewChange, ViewId};
use cluster_pool::internal::anywhere;

use super::member_changes::{MemberChange, MemberChanges};
use super::{Cluster, MemberInfo};
use crate::joining::first_join::FirstJoin;
use crate::machine::clock::Clock;

/// The default time for which changes are collected.
const WINDOW: Duration = Duration::from_millis(100);

/// The members that are present at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "member list")]
pub struct View {
    /// The same on all nodes that see the same processes. They may still place keys differently: compare
    /// [`Placement::id`](crate::Placement::id) for that.
    pub id: ViewId,
    /// The members that are alive, suspected or away, by name, including this node.
    pub members: Vec<MemberInfo>,
}

/// The changes of the view, in batches. The first one has all present members as `joined`. A slow reader gets fewer and
/// larger batches. None comes while the node's first join is pending. This does not keep the node alive.
///
/// ```
/// use cluster_manager::membership::{View, ViewChange, ViewChanges, ViewId};
/// use cluster_manager::Cluster;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let authority = Cluster::local_authority("demo")?;
/// let a = Cluster::local("a", &authority).start().await?;
/// let mut changes: ViewChanges = a.view_changes();
/// let alone: ViewId = changes.next().await.ok_or("the node has ended")?.view;
///
/// let b = Cluster::local("b", &authority).start().await?;
/// b.join([a.local_addr()]).await?;
/// let ViewChange { joined, view, .. } = changes.next().await.ok_or("the node has ended")?;
/// assert_eq!(joined, [b.node().clone()]);
///
/// // Both nodes see the same processes.
/// b.wait_for(2).await;
/// let View { id, .. } = b.membership().view();
/// assert!(id == view && id != alone);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "nothing happens unless it is read"]
pub struct ViewChanges {
    changes: MemberChanges,
    batcher: ViewBatcher,
    clock: Clock,
    first_join: Arc<FirstJoin>,
}

impl ViewChanges {
    pub(super) fn new(cluster: &Cluster, window: Duration) -> Self {
        let held = &cluster.0.held;
        Self {
            changes: cluster.member_changes(),
            batcher: ViewBatcher::new(window, held.config.swim.budget.period() * 2),
            clock: held.clock.clone(),
            first_join: Arc::clone(&held.first_join),
        }
    }

    /// The next batch; `None` once the node has ended.
    ///
    /// # Cancel safety
    /// Safe: no change is lost.
    pub async fn next(&mut self) -> Option<ViewChange> {
        loop {
            self.first_join.over().await;
            if let Some(change) = self.batcher.poll_change(self.clock.now()) {
                return Some(change);
            }
            let due = self.clock.at(self.batcher.next_deadline());
            let in_time = std::pin::pin!(async { tokio::time::timeout_at(due, self.changes.next()).await });
            let Ok(change) = anywhere(in_time).await else { continue };
            let now = self.clock.now();
            match change? {
                MemberChange::All(members) => {
                    self.batcher.handle_snapshot(now, members.iter().map(|member| &member.claim));
                }
                MemberChange::One(member) => self.batcher.handle_claim(now, &member.claim),
                MemberChange::Forgotten(node) => self.batcher.handle_forgotten(now, &node),
            }
        }
    }
}

/// # Views of the membership
impl Cluster {
    /// The changes of the view, collected for 100 ms each. A batch with a failure waits up to two probe periods longer
    /// while other members are suspected, so that members that die together are reported together.
    pub fn view_changes(&self) -> ViewChanges {
        ViewChanges::new(self, WINDOW)
    }
}
