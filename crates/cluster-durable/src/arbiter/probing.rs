//! Failure detection for the arbiter: follows membership's events, and probes the members whose links have failed.
//!
//! Membership overlooks a single broken path, since other members probe on this node's behalf. But requests are not
//! relayed, so a failed link or membership's doubt makes a member a *suspect*, and direct probes settle the matter.
//!
//! Only proof that a process has ended may mark its *row*, its entry in the store's membership table, for eviction
//! here. Eviction deletes the row and frees its shards. A silent process may still reach the store.
//!
//! The *arbiter* is the store in its role of granting shards. A suspect that fails them counts as unreached when
//! the heartbeat loop decides who serves. An *interval* is the time between two heartbeats, and `Timing::late` is three.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_manager::cluster::traits::{Messenger, NodeRegistry};
use cluster_manager::pool::peer::PeerError;
use cluster_manager::types::{Claim, Delivery, EventKind, Finding};
use cluster_manager::{Channel, Events, MessageError, NodeId, Request};
use cluster_sites::planted;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::context::ArbiterContext;
use super::paths::Suspicion;
use super::peers::Peer;

/// Every member answers or refuses a request on this reserved channel at once, and either shows that it is reached.
pub(super) const PROBE: Channel = Channel(u16::MAX - 1);

/// Never returns, because that would cancel the heartbeat loop before it has deleted the row.
pub(super) async fn follow(context: &ArbiterContext, mut events: Events) {
    while let Some(delivery) = events.recv().await {
        let Delivery::Event { event, .. } = delivery else { continue };
        match &event.kind {
            EventKind::Failed(member, evidence)
                if evidence.finding == Some(Finding::ProcessEnded) || planted!(TrustsSilence) =>
            {
                handle_end(context, &member.claim);
            }
            // Both events are the process's own word that it ends. `Away` announces a restart, and the new process
            // takes a new row.
            EventKind::Left(member) | EventKind::Away(member) => handle_end(context, &member.claim),
            EventKind::Joined(_) | EventKind::Alive(_) => handle_arrival(context),
            EventKind::LinkDown { node, .. } | EventKind::BreakerOpen(node) => suspect(context, node),
            EventKind::Suspected(member, _) => suspect(context, &member.claim.node),
            _ => {}
        }
    }
    std::future::pending().await
}

fn suspect(context: &ArbiterContext, node: &NodeId) {
    let Some(cluster) = context.cluster.upgrade() else { return };
    if add_suspect(&cluster, &mut context.state().suspects, node) {
        context.has_suspects.notify_one();
    }
}

/// Returns whether `node` is a member.
fn add_suspect(registry: &impl NodeRegistry, suspects: &mut BTreeMap<NodeId, Suspicion>, node: &NodeId) -> bool {
    let Some(life) = registry.lookup_member(node).map(|member| member.claim.life.get()) else { return false };
    if suspects.get(node).is_none_or(|known| known.life != life) {
        suspects.insert(node.clone(), Suspicion::new(life));
    }
    true
}

/// Sends heartbeats more often for a while, because a member that arrives is about to change the rows.
fn handle_arrival(context: &ArbiterContext) {
    let Some(cluster) = context.cluster.upgrade() else { return };
    context.update(|state| {
        state.registration.hurry(Instant::now());
        // The member may have taken a server's name, and the heartbeat loop may be stuck in a call.
        state.update_servers(&cluster);
    });
}

/// Marks a process's rows for eviction. `life` is the id of one run, so a later process of the same name is spared.
fn handle_end(context: &ArbiterContext, Claim { node, life, .. }: &Claim) {
    let has_ended = |peer: &Peer| peer.description.life == life.get() && peer.description.name == node.as_str();
    context.update(|state| state.registration.peers.handle_end(has_ended));
}

/// Probes all suspects once in each interval. Like `follow`, it never returns.
pub(super) async fn probe(context: &ArbiterContext) {
    loop {
        let Some(cluster) = context.cluster.upgrade() else { return std::future::pending().await };
        let suspects = prune_suspects(context);
        let outcomes =
            join_all(suspects.iter().map(|(node, needed)| answers(&cluster, node, *needed, context.timing.late())))
                .await;
        drop(cluster);
        for ((node, _), was_reached) in suspects.iter().zip(outcomes) {
            context.state().suspects.entry(node.clone()).and_modify(|suspicion| suspicion.handle_probe(was_reached));
        }
        if suspects.is_empty() {
            context.has_suspects.notified().await;
        }
        // The pause also gives membership time to explain a link that has just ended.
        sleep(context.timing.interval()).await;
    }
}

/// Whether so many requests in a row are answered, all within the timeout.
async fn answers(messenger: &impl Messenger, node: &NodeId, needed: usize, timeout: Duration) -> bool {
    let deadline = Instant::now() + timeout;
    for _ in 0..needed {
        if !is_reached(messenger, node, deadline.saturating_duration_since(Instant::now())).await {
            return false;
        }
    }
    true
}

async fn is_reached(messenger: &impl Messenger, node: &NodeId, timeout: Duration) -> bool {
    let outcome = messenger.call(node, Request::new(PROBE, "", timeout)).await;
    matches!(outcome, Ok(_) | Err(MessageError::Peer(PeerError::Refused { .. })))
}

/// Drops the suspects that are cleared or have no row, and returns the others with the answers that they need.
fn prune_suspects(context: &ArbiterContext) -> Vec<(NodeId, usize)> {
    let state = &mut *context.state();
    state.suspects.retain(|_, suspicion| {
        let peer = state.registration.peers.running().find(|peer| peer.description.life == suspicion.life);
        if peer.is_some_and(|peer| peer.is_late) {
            suspicion.handle_pause();
        }
        peer.is_some() && !suspicion.is_cleared()
    });
    state.suspects.iter().map(|(node, suspicion)| (node.clone(), suspicion.answers_needed())).collect()
}

#[cfg(test)]
mod tests;
