//! What it costs one member to let all others in.

use std::time::Duration;

use cluster_gossip::internal::wire::{Answer, Entry, Request, Update};
use cluster_gossip::{Output, PeerInfo, SharedNodeRegistry, Swim, SwimConfig};
use cluster_testkit::internal::name_of;
use cluster_types::{Claim, Incarnation, Instant, Life, Metadata, Seed};

use crate::stopwatch::Stopwatch;

fn claim(i: usize) -> Claim {
    Claim::alive(
        name_of(i),
        Life::new(BOOT_MS, i as u32),
        Incarnation::from_unix_ms(BOOT_MS),
        ([10, 0, (i >> 8) as u8, i as u8], 7_000).into(),
    )
}

const BOOT_MS: u64 = 1_795_000_000_000;

/// Prints the CPU time of the seed's core and registry; handshakes and encryption are not included. Returns whether the
/// seed knows all nodes in the end.
pub(super) fn print(nodes: usize) -> bool {
    let Ok(cluster) = "joins".parse() else { return false };
    let mut now = Instant::ORIGIN;
    let mut seed = Swim::new(SwimConfig::lan(), &cluster, claim(0), Metadata::default(), BOOT_MS, Seed::new(1), now);
    let registry = SharedNodeRegistry::new(name_of(0));
    let (watch, mut bytes) = (Stopwatch::start(), 0);
    for newcomer in (1..nodes).map(claim) {
        now += Duration::from_millis(1);
        bytes += join(&mut seed, now, newcomer);
        while let Some(output) = seed.poll_output() {
            if let Output::Publish(statement) = output {
                registry.apply(now, statement);
            }
        }
    }
    let (seconds, megabytes) = (watch.seconds(), bytes / 1_000_000);
    println!("### Joins\n\n{nodes} nodes join through one: {seconds:.1} s of its CPU, {megabytes} MB of lists.\n");
    registry.snapshot().len() == nodes
}

/// Fetches all pages for a newcomer; returns their length in bytes.
fn join(seed: &mut Swim, now: Instant, newcomer: Claim) -> usize {
    let (peer, page) = (PeerInfo::from(&newcomer), Answer::Page { next: 0, entries: Vec::new() }.encode().0);
    let entry = Entry { update: Update::unproven(newcomer), metadata: None, gone_for: Duration::ZERO };
    let (mut request, mut bytes) = (Request::Join(entry).encode(), 0);
    while let Some((kind, body)) = seed.handle_request(now, &peer, request.0, &request.1) {
        bytes += body.len();
        // Decoding the rest of the page would be the newcomer's work.
        let Some(&next) = body.first().filter(|_| kind == page) else { break };
        request = Request::Compare { buckets: (next..=u8::MAX).collect(), entries: Vec::new() }.encode();
    }
    bytes
}
