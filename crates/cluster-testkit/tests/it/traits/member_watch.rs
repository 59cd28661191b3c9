//! What every `MemberWatch` does.

use cluster_manager::cluster::traits::MemberWatch;
use cluster_manager::{Change, Cluster, ConnectionConfig, Observer};
use cluster_testkit::TestNet;

use super::{TIMEOUT, bounded, two_nodes};

async fn next_in_words(watch: &mut impl MemberWatch) -> String {
    match bounded("a change", watch.next_change()).await {
        Some(Change::Up(member)) => format!("{} up", member.node),
        Some(Change::Updated(member)) => format!("{} is {:?}", member.node, member.metadata.value("role")),
        Some(Change::Down(member)) => format!("{} down", member.node),
        None => "the end".to_owned(),
    }
}

fn names(watch: &impl MemberWatch) -> Vec<String> {
    watch.members().iter().map(|member| member.node.to_string()).collect()
}

/// The watch follows a cluster of `a` and `b`.
async fn conforms(watch: &mut impl MemberWatch, b: &Cluster) {
    assert_eq!([next_in_words(watch).await, next_in_words(watch).await], ["a up", "b up"]);
    assert_eq!(names(watch), ["a", "b"]);

    // This also cancels a wait, which must lose no change.
    assert!(tokio::time::timeout(TIMEOUT, watch.next_change()).await.is_err(), "nothing has changed");
    b.edit_metadata(&[("role", Some("db"))]).await.unwrap();
    assert_eq!(next_in_words(watch).await, r#"b is Some("db")"#);

    b.shutdown(TIMEOUT).await;
    assert_eq!(next_in_words(watch).await, "b down");
    assert_eq!(names(watch), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn the_watch_of_a_node_conforms_and_ends_with_the_node() {
    let net = TestNet::new();
    let [a, b] = two_nodes(&net, |node| node).await;
    let mut watch: Box<dyn MemberWatch> = Box::new(a.watch());
    conforms(&mut watch, &b).await;
    a.shutdown(TIMEOUT).await;
    assert_eq!(next_in_words(&mut watch).await, "the end");
}

#[tokio::test(start_paused = true)]
async fn an_observer_conforms() {
    let net = TestNet::new();
    let [_a, b] = two_nodes(&net, |node| node).await;
    let client = net.client("app", ConnectionConfig::new(["a:7946"])).await.unwrap();
    let mut watch: Box<dyn MemberWatch> = Box::new(Observer::new(client));
    conforms(&mut watch, &b).await;
}
