//! Joins the cluster through the servers that the rows name, for as long as this process waits for them.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use cluster_manager::{JoinError, SeedOutcome};
use tokio::time::sleep;

use super::context::ArbiterContext;

pub(super) async fn run(context: &ArbiterContext) {
    let mut pause = Duration::ZERO;
    loop {
        let seeds = context.state().seeds.clone();
        if seeds.is_empty() {
            pause = Duration::ZERO;
            context.has_seeds.notified().await;
            continue;
        }
        pause = (2 * pause).clamp(context.timing.short_interval(), context.timing.budget / 2);
        if note_free_ports(context, &seeds) {
            // A dial would keep the node unready while it fails.
            context.state().seeds.clear();
            continue;
        }
        let attempt = async {
            let failure = join(context, &seeds).await;
            context.update(|state| state.join_failure = failure);
            sleep(pause).await;
        };
        tokio::select! {
            biased;
            () = attempt => {}
            () = other_seed(context, &seeds) => {}
        }
    }
}

/// Returns why it has failed.
async fn join(context: &ArbiterContext, seeds: &[SocketAddr]) -> Option<String> {
    let joined = context.cluster.upgrade()?.join(seeds.iter().copied()).await;
    let Err(JoinError::AllFailed { report }) = joined else { return None };
    report.seeds.into_iter().find_map(|(seed, outcome)| match outcome {
        SeedOutcome::Failed(failure) => Some(format!("{seed}: {}", failure.reason)),
        _ => None,
    })
}

/// A process that was killed during development should not hold up the next. A dial would take seconds to tell.
/// Returns whether it has found one.
fn note_free_ports(context: &ArbiterContext, seeds: &[SocketAddr]) -> bool {
    let mut has_found = false;
    for seed in seeds.iter().filter(|seed| seed.ip().is_loopback() && UdpSocket::bind(seed).is_ok()) {
        if context.update(|state| state.registration.handle_free_port(*seed)) {
            tracing::info!(node = %context.node, %seed, "nobody listens at a server's address, so it has ended");
            has_found = true;
        }
    }
    has_found
}

async fn other_seed(context: &ArbiterContext, known: &[SocketAddr]) {
    while context.state().seeds.iter().all(|seed| known.contains(seed)) {
        context.has_seeds.notified().await;
    }
}
