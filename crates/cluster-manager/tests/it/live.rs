//! What most applications do: wait for members, follow them, send to some of them, and notice the end.

use cluster_manager::{
    Change, Channel, Cluster, Delivery, Message, Metadata, NodeId, Outcome, Received, Router, message_fn,
};
use futures_util::StreamExt;
use outside_tools::wait::bounded;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::handle::TIMEOUT;

const NEWS: Channel = Channel(1);

/// Starts a node that announces its role from the start, and passes on the messages it receives.
async fn start(authority: &cluster_manager::Authority, name: &str, role: &str) -> (Cluster, mpsc::Receiver<Received>) {
    let (told, heard) = mpsc::channel(10);
    let take = message_fn(move |_, message| {
        let told = told.clone();
        async move { told.send(message).await.map_err(|e| cluster_manager::HandlerError::failed(e.to_string())) }
    });
    let router = Router::builder().on_message(NEWS, take).build().expect("one handler");
    let metadata = Metadata::new([("role".to_owned(), role.to_owned())]).expect("short");
    let builder = Cluster::local(name, authority).router(router).configure(|config| config.metadata = metadata);
    (builder.start().await.expect("it starts"), heard)
}

#[tokio::test]
async fn members_are_waited_for_followed_and_messaged_by_role() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let (a, _) = start(&authority, "a", "front").await;
    let mut stores = a.watch_where(|member| member.metadata.value("role") == Some("store"));
    let mut nodes = Vec::new();
    for (name, role) in [("b", "store"), ("c", "front"), ("d", "store")] {
        let (node, heard) = start(&authority, name, role).await;
        node.join([a.local_addr()]).await.expect("joined");
        nodes.push((node, heard));
    }
    assert!(bounded(TIMEOUT, "four members", a.wait_for(4)).await);
    let mut up = Vec::new();
    while up.len() < 2 {
        match bounded(TIMEOUT, "a store", stores.next()).await {
            Some(Change::Up(member)) => up.push(member.node.to_string()),
            other => panic!("{other:?}"),
        }
    }
    up.sort();
    assert_eq!(up, ["b", "d"]);

    let is_store = |member: &cluster_manager::MemberInfo| member.metadata.value("role") == Some("store");
    let outcomes: Vec<(NodeId, Result<Outcome, _>)> = a.send_to(is_store, Message::new(NEWS, "hello")).collect().await;
    let mut told: Vec<_> = outcomes.iter().map(|(node, outcome)| (node.as_str(), outcome.is_ok())).collect();
    told.sort_unstable();
    assert_eq!(told, [("b", true), ("d", true)]);
    for (node, heard) in &mut nodes {
        let hears = if node.node().as_str() == "c" { None } else { Some("hello".into()) };
        assert_eq!(heard.try_recv().ok().map(|message| message.body), hears, "{}", node.node());
    }

    // All nodes agree on the placement, even though their round-trip times differ.
    let placed = a.placement(|member| u32::from(is_store(member)));
    assert_eq!(placed.len(), 2);
    let (b, _) = &nodes[0];
    let knows_all = b.wait_until(|members| members.iter().filter(|m| is_store(m)).count() == 2);
    assert!(bounded(TIMEOUT, "b knows all", knows_all).await);
    assert_eq!(b.placement(|member| u32::from(is_store(member))), placed);

    let (d, _) = nodes.pop().expect("three");
    let mut waiting = JoinSet::new();
    waiting.spawn({
        let d = d.clone();
        async move { (d.stopped().await, d.wait_for(100).await) }
    });
    d.shutdown(TIMEOUT).await;
    let ((), reached) = bounded(TIMEOUT, "its end", waiting.join_next()).await.expect("one").expect("no panic");
    assert!(!reached, "nobody waits for members of a node that has ended");
    match bounded(TIMEOUT, "a store less", stores.next()).await {
        Some(Change::Down(member)) => assert_eq!(member.node.as_str(), "d"),
        other => panic!("{other:?}"),
    }
    let first = a.membership().events().next().await;
    assert!(matches!(first, Some(Delivery::Snapshot { .. })), "{first:?}");
    a.shutdown(TIMEOUT).await;
    assert_eq!(bounded(TIMEOUT, "the end", stores.into_stream().count()).await, 0);
}
