//! Which processes this one reaches, and which have ended.
//!
//! Membership knows of a partition. It does not mind one broken path, since others probe on its behalf, but requests are not
//! relayed. So a link that fails raises a doubt, and a request of this node's own settles it.

use std::collections::BTreeMap;

use cluster_manager::cluster::Events;
use cluster_manager::types::{Claim, Delivery, EventKind, Finding, State};
use cluster_manager::{Channel, Cluster, MessageError, NodeId, PeerError, Request};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::admission::Path;
use super::context::{ArbiterContext, Doubt, Doubts};
use super::description::Description;
use crate::planted::Bug;

/// Applications cannot use it, and it takes no requests. So every member refuses a probe at once.
const PROBE: Channel = Channel(u16::MAX - 1);

/// The paths at one moment, by the lives of the members.
pub(super) struct Paths(BTreeMap<u64, Path>);

impl Paths {
    pub(super) fn now(cluster: &Cluster, doubts: &Doubts) -> Self {
        let path = |member: cluster_manager::MemberInfo| {
            let works = member.state == State::Alive && doubts.get(&member.node) != Some(&Doubt::Confirmed);
            (member.life.get(), if works { Path::Works } else { Path::Broken })
        };
        Self(cluster.members().into_iter().map(path).collect())
    }

    pub(super) fn to(&self, process: &Description) -> Path {
        self.0.get(&process.life).copied().unwrap_or(Path::Unknown)
    }
}

/// Runs until the node has stopped, and then waits for the heart.
pub(super) async fn follow(context: &ArbiterContext, mut events: Events) {
    while let Some(delivery) = events.recv().await {
        let Delivery::Event { event, .. } = delivery else { continue };
        match &event.kind {
            EventKind::Failed(member, evidence)
                if evidence.finding == Some(Finding::ProcessEnded) || Bug::TrustsSilence.is_planted() =>
            {
                handle_end(context, &member.claim);
            }
            EventKind::Left(member) | EventKind::Away(member) => handle_end(context, &member.claim),
            EventKind::Joined(_) | EventKind::Alive(_) => {
                context.update(|state| state.registration.hurry(Instant::now()))
            }
            EventKind::LinkDown { node, .. } | EventKind::BreakerOpen(node) => {
                context.state().doubts.entry(node.clone()).or_insert(Doubt::Raised);
                context.has_doubts.notify_one();
            }
            _ => {}
        }
    }
    std::future::pending().await
}

fn handle_end(context: &ArbiterContext, ended: &Claim) {
    let is_it =
        |description: &Description| description.life == ended.life.get() && description.name == ended.node.as_str();
    context.update(|state| state.registration.peers.handle_end(|peer| is_it(&peer.description)));
}

pub(super) async fn probe(context: &ArbiterContext) {
    loop {
        let Some(cluster) = context.cluster.upgrade() else { return std::future::pending().await };
        let doubted = doubted(context, &cluster);
        let probe = async |node: &NodeId| {
            let outcome = cluster.call(node, Request::new(PROBE, "", context.timing.late())).await;
            matches!(outcome, Ok(_) | Err(MessageError::Peer(PeerError::Refused { .. })))
        };
        let outcomes = join_all(doubted.iter().map(probe)).await;
        drop(cluster);
        for (node, was_reached) in doubted.iter().zip(outcomes) {
            let doubts = &mut context.state().doubts;
            if was_reached {
                doubts.remove(node)
            } else {
                doubts.insert(node.clone(), Doubt::Confirmed)
            };
        }
        if doubted.is_empty() {
            context.has_doubts.notified().await;
        }
        // Also lets membership explain a link that has just ended.
        sleep(context.timing.interval()).await;
    }
}

/// Drops the doubts about members that have no row, or that membership itself has given up.
fn doubted(context: &ArbiterContext, cluster: &Cluster) -> Vec<NodeId> {
    let state = &mut *context.state();
    let has_row = |node: &NodeId| state.registration.peers.running().any(|peer| peer.description.name == node.as_str());
    let is_live = |node: &NodeId| cluster.member(node.as_str()).is_some_and(|member| member.state.is_live());
    state.doubts.retain(|node, _| has_row(node) && is_live(node));
    state.doubts.keys().cloned().collect()
}
