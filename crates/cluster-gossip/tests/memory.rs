//! The memory that each member takes in a core and its registry. This test is a binary of its own because its allocator
//! counts.

use std::time::Duration;

use allocation_counter::measure;
use cluster_gossip::internal::wire::{Entry, Request, Update};
use cluster_gossip::{Output, PeerInfo, SharedNodeRegistry, Statement, Swim, SwimConfig};
use cluster_types::{Claim, Incarnation, Instant, Life, Metadata, Seed};

const MEMBERS: u16 = 10_000;
const NOW: Instant = Instant::ORIGIN;

fn claim(i: u16) -> Claim {
    let node = format!("node-{i:05}").parse().unwrap();
    Claim::alive(node, Life::new(1, i.into()), Incarnation::from_unix_ms(1), ([10, 0, 0, 1], i).into())
}

/// A node that has learnt all other members from the wire, so that it shares nothing with another node.
fn node() -> (Swim, SharedNodeRegistry) {
    let cluster = "test".parse().unwrap();
    let mut swim = Swim::new(SwimConfig::lan(), &cluster, claim(0), Metadata::default(), 1, Seed::new(1), NOW);
    let registry = SharedNodeRegistry::new(claim(0).node);
    let entry = |i| Entry { update: Update::unproven(claim(i)), metadata: None, gone_for: Duration::ZERO };
    let mut others: Vec<u16> = (1..MEMBERS).collect();
    Seed::new(1).stream().shuffle(&mut others);
    for page in others.chunks(2_000) {
        let (kind, body) = Request::Push(page.iter().copied().map(entry).collect()).encode();
        swim.handle_request(NOW, &PeerInfo::from(&claim(1)), kind, &body);
        while let Some(output) = swim.poll_output() {
            if let Output::Publish(statement) = output {
                registry.apply(NOW, statement);
            }
        }
    }
    (swim, registry)
}

#[test]
#[expect(clippy::print_stdout, reason = "the figure is published")]
fn a_member_without_metadata_takes_at_most_400_bytes() {
    let mut kept = None;
    let each = measure(|| kept = Some(node())).bytes_current / i64::from(MEMBERS);
    assert_eq!(kept.map(|(swim, registry)| (swim.live_others(), registry.snapshot().len())), Some((9_999, 10_000)));
    println!("{each} B for each member");
    assert!(each <= 400, "{each} B");
}

#[test]
fn a_change_does_not_copy_the_snapshot_that_a_reader_holds() {
    let (_, registry) = node();
    let held = registry.snapshot();
    let spent = measure(|| drop(registry.apply(NOW, Statement::about(claim(MEMBERS), NOW, None))));
    assert_eq!((held.len(), registry.snapshot().len()), (10_000, 10_001));
    assert!(spent.bytes_total < 10_000, "less than a byte for each member: {spent:?}");
}
