//! Whole nodes on a simulated network, with tokio's clock paused.

use std::time::Duration;

use super::{Cache, Replica};
use cluster_manager::EventKind::{Alive, Failed, Joined, Suspected};
use cluster_manager::{Cluster, Delivery, Events};
use cluster_testkit::TestNet;
use tokio::task::JoinSet;
use tokio::time::sleep;

const S: Duration = Duration::from_secs(1);

/// Starts a node with a replica. It joins through `a`.
fn start(net: &TestNet, tasks: &mut JoinSet<()>, name: &str) -> (Cluster, Replica) {
    let replica = Replica::default();
    let node = net.start(name, |node| node.router(replica.router()).seeds(["a"])).unwrap();
    let (filler, watch, messenger) = (replica.clone(), node.watch(), node.clone());
    tasks.spawn(async move { filler.fill_newcomers(watch, messenger).await });
    (node, replica)
}

/// The events about members that have arrived, without their times, which can differ between runs.
fn in_words(events: &mut Events) -> String {
    let mut lines = Vec::new();
    while let Ok(delivery) = events.try_recv() {
        let Delivery::Event { event, .. } = delivery else { continue };
        if let Joined(member) | Suspected(member, _) | Failed(member, _) | Alive(member) = &event.kind {
            lines.push(format!("{} {}", member.node(), event.kind));
        }
    }
    lines.join("\n")
}

#[tokio::test(start_paused = true)]
async fn a_member_catches_up_after_a_partition() {
    let (net, mut tasks) = (TestNet::new(), JoinSet::new());
    let (a, _) = start(&net, &mut tasks, "a");
    let mut events = a.subscribe();
    let _b = start(&net, &mut tasks, "b");
    sleep(5 * S).await;
    let (_c, replica_of_c) = start(&net, &mut tasks, "c");
    sleep(5 * S).await;

    net.partition(&["a", "b"], &["c"]);
    sleep(10 * S).await;
    assert_eq!(Cache::new(a.clone(), a).put("colour", "blue").await, 2);
    assert_eq!(replica_of_c.value("colour"), None);
    net.heal();
    sleep(30 * S).await;
    assert_eq!(replica_of_c.value("colour"), Some("blue".into()));

    insta::assert_snapshot!(in_words(&mut events), @"
    b joined
    c joined
    c suspected
    c failed
    c alive
    ");
}
