//! A node that remembers members, and was not told to join them, says so.

use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_manager::{Cluster, ClusterBuilder};
use cluster_testkit::TestNet;
use tokio::time::sleep;
use tracing::subscriber::DefaultGuard;

const S: Duration = Duration::from_secs(1);
const KIND: &str = "not_rejoining";

/// The warnings of this thread, on which all nodes of a `TestNet` run.
#[derive(Debug, Clone, Default)]
struct Warnings(Arc<Mutex<Vec<u8>>>);

impl Write for Warnings {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(line)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Warnings {
    fn collect() -> (Self, DefaultGuard) {
        let warnings = Self::default();
        let writer = warnings.clone();
        let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
        (warnings, tracing::subscriber::set_default(subscriber.with_writer(move || writer.clone()).finish()))
    }

    /// How many name the call that rejoins.
    fn count(&self) -> usize {
        String::from_utf8_lossy(&self.0.lock().unwrap()).matches("`ClusterBuilder::seeds`").count()
    }
}

async fn is_reported(node: &Cluster) -> bool {
    node.health().await.diagnose().iter().any(|problem| problem.kind.as_str() == KIND)
}

/// `a` runs, and has forgotten `b`, whose state file names `a`.
async fn forgotten() -> (TestNet, Cluster) {
    let net = TestNet::new();
    let [a, b] = ["a", "b"].map(|name| net.start(name, |node| node.seeds(["a"]).state("state")).unwrap());
    sleep(3 * S).await;
    net.kill("b");
    sleep(10 * S).await;
    a.forget(b.node()).await.unwrap();
    drop(b);
    sleep(2 * S).await;
    (net, a)
}

fn restart(net: &TestNet, build: fn(ClusterBuilder) -> ClusterBuilder) -> Cluster {
    net.start("b", |node| build(node.state("state"))).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_state_file_and_no_seeds_says_that_it_does_not_rejoin() {
    let (warnings, _collecting) = Warnings::collect();
    let (net, a) = forgotten().await;
    let b = restart(&net, |node| node);
    sleep(5 * S).await;
    assert_eq!((is_reported(&b).await, warnings.count()), (false, 0), "its program may still call `join`");
    sleep(7 * S).await;
    assert_eq!(warnings.count(), 1, "logged although nobody has asked for the health");
    sleep(60 * S).await;
    assert_eq!((is_reported(&b).await, warnings.count()), (true, 1));
    let health = b.health().await;
    assert!(health.is_ready() && health.to_string().contains("`ClusterBuilder::seeds`"), "{health}");

    b.join(b.remembered()).await.unwrap();
    assert_eq!((is_reported(&b).await, a.live_members().len()), (false, 2));
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_only_join_has_failed_says_so_until_the_members_are_forgotten() {
    let (_warnings, _collecting) = Warnings::collect();
    let (net, a) = forgotten().await;
    let b = restart(&net, |node| node);
    b.join(["10.9.9.9:7946"]).await.unwrap_err();
    sleep(15 * S).await;
    assert!(is_reported(&b).await);
    b.forget(a.node()).await.unwrap();
    assert!(!is_reported(&b).await);
}

#[tokio::test(start_paused = true)]
async fn an_empty_list_of_seeds_rejoins_and_does_not_warn_while_it_tries() {
    let (warnings, _collecting) = Warnings::collect();
    let (net, a) = forgotten().await;
    net.partition(&["a"], &["b"]);
    let b = restart(&net, |node| node.seeds(Vec::<String>::new()).configure(|config| config.expect = Some(1)));
    sleep(30 * S).await;
    assert_eq!((is_reported(&b).await, warnings.count()), (false, 0));
    net.heal();
    sleep(10 * S).await;
    assert_eq!(a.live_members().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_new_or_the_last_or_found_by_the_others_does_not_warn() {
    let (warnings, _collecting) = Warnings::collect();
    let net = TestNet::new();
    let start = |name, seed| net.start(name, |node| node.seeds([seed]).state("state")).unwrap();
    let (last, left) = (start("last", "last"), start("left", "last"));
    let (_finder, found) = (start("finder", "finder"), start("found", "finder"));
    sleep(3 * S).await;
    left.shutdown(S).await;
    last.shutdown(S).await;
    net.kill("found");
    drop(found);
    sleep(S).await;

    let nodes = ["new", "last", "found"].map(|name| net.start(name, |node| node.state("state")).unwrap());
    assert_eq!(nodes.each_ref().map(|node| node.remembered().len()), [0, 1, 1]);
    sleep(30 * S).await;
    for node in &nodes {
        assert!(!is_reported(node).await, "{}", node.node());
    }
    assert_eq!(warnings.count(), 0);
}
