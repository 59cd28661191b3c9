//! Nodes in an ordinary test with paused time.

use std::time::Duration;

use cluster_testkit::TestNet;
use tokio::time::sleep;

const S: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
#[expect(clippy::disallowed_methods, reason = "the programs under test use it")]
async fn spawned_tasks_use_nodes_through_a_partition_a_kill_and_a_restart() {
    let net = TestNet::new();
    let [a, _b, c] = ["a", "b", "c"].map(|name| net.start(name, |node| node.seeds(["a"]).state("state")).unwrap());
    let keys = c.keys();
    tokio::spawn(async move { keys.set("from", "a task") }).await.unwrap().unwrap();
    sleep(5 * S).await;
    assert_eq!(a.keys().get("c", "from").unwrap(), "a task");

    net.partition(&["a", "b"], &["c"]);
    sleep(8 * S).await;
    assert_eq!(a.live_members().len(), 2);
    net.heal();
    sleep(15 * S).await;
    assert_eq!(a.live_members().len(), 3);

    net.kill("c");
    drop(c);
    sleep(S / 10).await;
    assert_eq!(a.live_members().len(), 2, "its kernel has told");
    let c = net.start("c", |node| node.state("state")).unwrap();
    assert_eq!(c.membership().remembered().len(), 2);
    sleep(10 * S).await;
    assert_eq!(a.live_members().len(), 3);
}
