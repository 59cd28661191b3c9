//! Discovery: joins the cluster through the servers that the store's rows name, while this process waits for them.
//!
//! A *row* is a process's entry in the store's membership table. A *server* is a process that was admitted to own
//! shards.
//!
//! The heartbeat loop chooses those addresses, the *seeds*. This loop dials them with exponential back-off, and starts
//! again at once when a new seed appears.

use std::net::UdpSocket;
use std::time::Duration;

use cluster_manager::JoinError;
use cluster_manager::failure::internal::Doubling;
use cluster_manager::membership::SeedOutcome;
use tokio::time::sleep;

use super::context::ArbiterContext;
use super::registration::Seed;

pub(super) async fn run(context: &ArbiterContext) {
    let mut pause = Duration::ZERO;
    loop {
        let seeds = context.state().seeds.clone();
        if seeds.is_empty() {
            pause = Duration::ZERO;
            context.has_seeds.notified().await;
            continue;
        }
        pause = Doubling::new(context.timing.short_interval(), context.timing.budget / 2).after(pause);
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
            () = until_new_seed(context, &seeds) => {}
        }
    }
}

/// Makes one attempt, and returns the reason if all seeds have failed.
async fn join(context: &ArbiterContext, seeds: &[Seed]) -> Option<String> {
    // A row that may have come with a copy of the database is not dialled, since it leads into the original's cluster.
    let addresses = Vec::from_iter(seeds.iter().filter(|seed| seed.may_dial).map(|seed| seed.address));
    if addresses.is_empty() {
        return None;
    }
    let joined = context.cluster.upgrade()?.join(addresses).await;
    let Err(JoinError::AllFailed { report }) = joined else { return None };
    report.seeds.into_iter().find_map(|(seed, outcome)| match outcome {
        SeedOutcome::Failed(failure) => Some(format!("{seed}: {}", failure.reason)),
        _ => None,
    })
}

/// Marks the servers on loopback whose ports are free as ended, and returns whether there was one. A process that was
/// killed during development should not hold up the next, and a dial would take seconds to fail.
fn note_free_ports(context: &ArbiterContext, seeds: &[Seed]) -> bool {
    let mut has_found = false;
    let addresses = seeds.iter().map(|seed| seed.address);
    for seed in addresses.filter(|seed| seed.ip().is_loopback() && UdpSocket::bind(seed).is_ok()) {
        if context.update(|state| state.registration.handle_free_port(seed)) {
            tracing::info!(node = %context.node, %seed, "nobody listens at a server's address, so it has ended");
            has_found = true;
        }
    }
    has_found
}

async fn until_new_seed(context: &ArbiterContext, known: &[Seed]) {
    while context.state().seeds.iter().all(|seed| known.contains(seed)) {
        context.has_seeds.notified().await;
    }
}
