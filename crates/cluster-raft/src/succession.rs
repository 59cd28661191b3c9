//! Elections after a leader is known to be gone. Raft replaces a leader that has been silent for an election timeout,
//! but the cluster often knows within milliseconds that the leader's process has ended, or that it has left. The voters
//! then hold an election at once. That is safe for the log: an unnecessary election only costs a term. A lease relies
//! on the followers waiting, so [`reads`](crate::reads) use none.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_manager::cluster::traits::NodeRegistry;
use cluster_manager::types::Finding;
use cluster_manager::{Delivery, EventKind, Events};
use openraft::async_runtime::WatchReceiver;
use openraft::storage::RaftStateMachine;
use openraft::{Raft, RaftTypeConfig};

use crate::RaftId;
use crate::group::Group;

/// The interval between the second attempts of two voters.
const TURN: Duration = Duration::from_millis(50);

/// How often a voter checks later that there is a leader, the pause before each check, and what each voter with a
/// greater name adds to it. With the default timeouts, Raft has held an election of its own by then.
const CHECKS: usize = 3;
const CHECK_PAUSE: Duration = Duration::from_millis(1_500);
const CHECK_STAGGER: Duration = Duration::from_millis(500);

/// The members whose processes end. A member that is only silent may still lead.
pub(crate) struct Departures(Events);

impl Departures {
    pub(crate) fn new(registry: &impl NodeRegistry) -> Self {
        Self(registry.subscribe())
    }

    /// Returns `None` once this node has ended. It is cancel safe.
    pub(crate) async fn next(&mut self) -> Option<RaftId> {
        loop {
            let Delivery::Event { event, .. } = self.0.recv().await? else { continue };
            let member = match &event.kind {
                EventKind::Failed(member, evidence) if evidence.finding == Some(Finding::ProcessEnded) => member,
                EventKind::Left(member) | EventKind::Away(member) => member,
                _ => continue,
            };
            return Some(RaftId::from(member.node()));
        }
    }
}

/// Holds an election if `gone` was the leader. Returns the number of voters that go before this one, if it has stood.
///
/// All voters do so at once. A voter that stands for election itself is no longer bound to the former leader, and of
/// several candidates of the same term, the one with the greatest name wins. If that one lacks a log entry, no
/// candidate wins, and the others try again, one after the other.
pub(crate) async fn follow<C: RaftTypeConfig<NodeId = RaftId>, M: RaftStateMachine<C>>(
    raft: &Raft<C, M>,
    group: &Group,
    gone: RaftId,
) -> Option<u32> {
    let own = group.id;
    let still_leads = || leader(raft) == Some(gone);
    let cluster = group.cluster.upgrade().filter(|_| still_leads())?;
    // If this node is leaving as well, it needs no new leader. And by now there may already be one.
    if cluster.health().await.leaving || !still_leads() {
        return None;
    }
    drop(cluster);
    // While the voters change, both the old and the new ones.
    let voters: BTreeSet<RaftId> = raft.server_metrics().borrow_watched().membership_config.voter_ids().collect();
    if !voters.contains(&own) {
        return None;
    }
    let turn = voters.iter().filter(|voter| **voter > own && **voter != gone).count();
    let turn = u32::try_from(turn).unwrap_or(u32::MAX);
    tracing::info!(leader = %gone, "the leader is gone: starting an election immediately");
    stand(raft).await;
    if turn > 0 {
        tokio::time::sleep(TURN * turn).await;
        if leader(raft).is_none_or(|leader| leader == gone) {
            stand(raft).await;
        }
    }
    Some(turn)
}

/// Stands again if those elections have left no leader. On a slow path or a busy machine, one voter's second attempt
/// can depose the winner, or come before the others know that the leader is gone.
pub(crate) async fn repeat<C: RaftTypeConfig<NodeId = RaftId>, M: RaftStateMachine<C>>(
    raft: &Raft<C, M>,
    group: &Group,
    turn: u32,
) {
    for _ in 0..CHECKS {
        tokio::time::sleep(CHECK_PAUSE + CHECK_STAGGER * turn).await;
        if leader(raft).is_some() || !group.may_stand.load(Ordering::Relaxed) {
            return;
        }
        stand(raft).await;
    }
}

fn leader<C: RaftTypeConfig<NodeId = RaftId>, M: RaftStateMachine<C>>(raft: &Raft<C, M>) -> Option<RaftId> {
    raft.server_metrics().borrow_watched().current_leader
}

async fn stand<C: RaftTypeConfig, M: RaftStateMachine<C>>(raft: &Raft<C, M>) {
    // Without a pre-vote, which the others would refuse until the former leader's lease is over.
    if let Err(error) = raft.trigger().elect(false).await {
        tracing::debug!(%error, "no election: Raft has ended");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cluster_manager::gossip::SharedNodeRegistry;
    use cluster_manager::types::{Accusation, Evidence, Instant};
    use cluster_testkit::mocks::{MockNodeRegistry, alive_member};
    use futures_util::FutureExt;

    use super::*;

    /// The departures that are read after all these events were published, and the node has ended.
    async fn departures(events: impl IntoIterator<Item = EventKind>) -> Vec<String> {
        let source = SharedNodeRegistry::new("a".parse().unwrap());
        let (mut registry, subscription) = (MockNodeRegistry::new(), source.subscribe());
        registry.expect_subscribe().once().return_once(|| subscription);
        let mut departures = Departures::new(&registry);
        events.into_iter().for_each(|kind| source.note(Instant::ORIGIN, kind));
        source.close();
        let mut names = Vec::new();
        while let Some(gone) = departures.next().await {
            names.push(gone.to_string());
        }
        names
    }

    fn failed(name: &str, finding: Option<Finding>) -> EventKind {
        let mut evidence = Evidence::bare(Accusation::Gossip);
        evidence.finding = finding;
        EventKind::Failed(Arc::new(alive_member(name)), evidence)
    }

    #[tokio::test]
    async fn only_a_process_that_has_ended_departs() {
        let events = [
            failed("silent", None),
            failed("ended", Some(Finding::ProcessEnded)),
            failed("hangs", Some(Finding::ProcessHangs)),
            failed("cut-off", Some(Finding::MachineSilent)),
            EventKind::Alive(Arc::new(alive_member("silent"))),
            EventKind::Left(Arc::new(alive_member("left"))),
            EventKind::Away(Arc::new(alive_member("restarts"))),
        ];
        assert_eq!(departures(events).await, ["ended", "left", "restarts"]);
    }

    /// Raft would be ended if a gap looked like the end of the node.
    #[test]
    fn departures_go_on_after_missed_events() {
        let source = SharedNodeRegistry::new("a".parse().unwrap());
        let (mut registry, subscription) = (MockNodeRegistry::new(), source.subscribe());
        registry.expect_subscribe().once().return_once(|| subscription);
        let mut departures = Departures::new(&registry);
        assert!(departures.next().now_or_never().is_none());
        (0..10_000).for_each(|members| source.note(Instant::ORIGIN, EventKind::Merged { members }));
        assert!(departures.next().now_or_never().is_none());
        assert!(source.dropped_events() > 0);
        source.note(Instant::ORIGIN, failed("b", Some(Finding::ProcessEnded)));
        assert_eq!(departures.next().now_or_never().flatten().unwrap().to_string(), "b");
    }
}
