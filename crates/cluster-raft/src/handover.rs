//! A leader passes its role on. Openraft stops taking writes as soon as it is told a successor, and does not start again
//! if that one never stands. So the voters are asked first.

use std::cmp::Reverse;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use openraft::async_runtime::WatchReceiver;
use openraft::storage::RaftStateMachine;
use openraft::{LogIdOptionExt, Raft, RaftMetrics, RaftTypeConfig};

use crate::group::Group;
use crate::hearing::is_quorum;
use crate::member::Member;
use crate::{RaftId, wire};

/// Gives up the lead, and never stands again.
pub(crate) async fn retire<C, M>(raft: &Raft<C, M>, group: &Arc<Group>)
where
    C: RaftTypeConfig<NodeId = RaftId>,
    M: RaftStateMachine<C>,
{
    group.enable_elect(raft, false);
    hand_over(raft, group).await;
}

/// Returns the new leader.
pub(crate) async fn hand_over<C, M>(raft: &Raft<C, M>, group: &Arc<Group>) -> Option<RaftId>
where
    C: RaftTypeConfig<NodeId = RaftId>,
    M: RaftStateMachine<C>,
{
    let mut metrics = raft.metrics();
    let now = Some(metrics.borrow_watched().clone()).filter(|now| now.state.is_leader())?;
    let successor = successor(&now, group).await?;
    tracing::info!(%successor, "handing over the lead");
    raft.trigger().transfer_leader(successor).await.ok()?;
    let another = |now: &RaftMetrics<C>| now.current_leader.is_some_and(|leader| leader != group.id);
    // The successor waits for the last entries for one election timeout, and for the votes for another.
    let followed = tokio::time::timeout(2 * group.election_timeout_min, metrics.wait_until(another)).await;
    followed.ok()?.ok()?.current_leader
}

/// The voter with the longest log among those that would lead, provided that a majority knows about handovers: a voter
/// of 0.9.0 may run openraft 0.9, which refuses the successor while its leader's lease lasts.
async fn successor<C: RaftTypeConfig<NodeId = RaftId>>(now: &RaftMetrics<C>, group: &Arc<Group>) -> Option<RaftId> {
    let matched = now.replication.as_ref()?;
    let mut others: Vec<RaftId> = now.membership_config.voter_ids().filter(|voter| *voter != group.id).collect();
    others.sort_by_key(|voter| Reverse(matched.get(voter).map(LogIdOptionExt::next_index)));
    let ask = |voter| async move {
        (voter, Member::new(group, voter).ask::<bool>(wire::WOULD_LEAD, &(), group.election_timeout_min).await)
    };
    let mut answers: FuturesOrdered<_> = others.into_iter().map(ask).collect();
    let (mut knowing, mut successor) = (vec![group.id], None);
    while let Some((voter, answer)) = answers.next().await {
        let Ok(would_lead) = answer else { continue };
        knowing.push(voter);
        successor = successor.or_else(|| would_lead.then_some(voter));
        if successor.is_some() && is_quorum::<C>(&now.membership_config, &knowing) {
            return successor;
        }
    }
    None
}
