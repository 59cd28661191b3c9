//! Structured events for log collectors.

use cluster_types::{EventKind, NodeId};

/// Logs an event, at a level that matches its severity.
pub(super) fn log(kind: &EventKind) {
    const TARGET: &str = "cluster::events";
    let (event, subject) = (kind.as_str(), kind.node().map(NodeId::as_str));
    let incarnation = kind.incarnation().map(|incarnation| incarnation.get());
    match kind {
        EventKind::Suspected(_, evidence) | EventKind::Failed(_, evidence) => tracing::warn!(
            target: TARGET,
            event,
            subject,
            incarnation,
            accusation = evidence.accusation.as_str(),
            accusers = ?evidence.accusers,
            silence = ?evidence.silence,
            local_health = evidence.local_health,
        ),
        EventKind::LinkDown { reason, .. } | EventKind::JoinFailed { reason, .. } => {
            tracing::info!(target: TARGET, event, subject, incarnation, %reason);
        }
        EventKind::FeatureOn { feature } | EventKind::FeatureOff { feature, .. } => {
            tracing::info!(target: TARGET, event, subject, %feature);
        }
        EventKind::Isolated { silence } => tracing::warn!(target: TARGET, event, ?silence),
        EventKind::Conflict { reason, addr, .. } => {
            tracing::error!(target: TARGET, event, subject, incarnation, %addr, %reason);
        }
        _ => tracing::info!(target: TARGET, event, subject, incarnation),
    }
}
