//! A snapshot of a node's events through a partition.

use std::time::Duration;

use cluster_manager::Delivery;
use cluster_manager::EventKind::{Alive, Failed, Joined, Left, Suspected};
use cluster_testkit::TestNet;
use tokio::time::sleep;

const S: Duration = Duration::from_secs(1);

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let net = TestNet::new();
    let a = net.start("a", |node| node)?;
    let mut events = a.subscribe();
    let _b = net.start("b", |node| node.seeds(["a"]))?;
    sleep(5 * S).await;
    let c = net.start("c", |node| node.seeds(["a"]))?;
    sleep(5 * S).await;

    net.partition(&["a", "b"], &["c"]);
    sleep(10 * S).await;
    net.heal();
    sleep(30 * S).await;
    c.shutdown(5 * S).await;
    sleep(S).await;

    let mut lines = Vec::new();
    while let Ok(delivery) = events.try_recv() {
        let Delivery::Event { event, .. } = delivery else { continue };
        if let Joined(member) | Suspected(member, _) | Failed(member, _) | Alive(member) | Left(member) = &event.kind {
            lines.push(format!("{} {}", member.node(), event.kind));
        }
    }
    insta::assert_snapshot!(lines.join("\n"), @"
    b joined
    c joined
    c suspected
    c failed
    c alive
    c left
    ");
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
