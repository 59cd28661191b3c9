//! What every `NodeRegistry` does.

use std::sync::Arc;

use cluster_gossip::{SharedNodeRegistry, Statement};
use cluster_manager::cluster::traits::NodeRegistry;
use cluster_manager::{Delivery, EventKind, State};
use cluster_testkit::TestNet;
use cluster_testkit::mocks::alive_member;
use cluster_types::{Instant, Member};

use super::{TIMEOUT, bounded, name, two_nodes};

/// The registry is that of `a`, and knows `b` too.
async fn conforms(registry: impl NodeRegistry, b_leaves: impl AsyncFnOnce()) {
    let in_words = |member: &Member| format!("{} {}", member.node(), member.state());
    let listed = || Vec::from_iter(registry.list_members().iter().map(in_words));
    assert_eq!(listed(), ["a alive", "b alive"]);
    assert_eq!(registry.lookup_member(&name("b")).as_ref(), registry.list_members().last());
    assert_eq!(registry.lookup_member(&name("stranger")), None);

    let mut events = registry.subscribe();
    b_leaves().await;
    let Some(Delivery::Snapshot { state, .. }) = events.recv().await else { panic!("a snapshot comes first") };
    assert_eq!(Vec::from_iter(state.iter().map(|member| in_words(member))), ["a alive", "b alive"]);
    let left = loop {
        let Some(Delivery::Event { event, .. }) = bounded("an event", events.recv()).await else { panic!("no event") };
        if let EventKind::Left(member) = &event.kind {
            break in_words(member);
        }
    };
    assert_eq!(left, "b left");
    assert_eq!(listed(), ["a alive", "b left"]);
    assert_eq!(registry.lookup_member(&name("b")).map(|member| member.state()), Some(State::Left));
}

#[tokio::test(start_paused = true)]
async fn a_shared_registry_conforms() {
    let registry = SharedNodeRegistry::new(name("a"));
    let hear = |node, state| {
        let mut claim = alive_member(node).claim;
        claim.state = state;
        registry.apply(Instant::ORIGIN, Statement::about(claim, Instant::ORIGIN, None));
    };
    hear("b", State::Alive);
    hear("a", State::Alive);
    conforms(Arc::new(registry.clone()) as Arc<dyn NodeRegistry>, async || hear("b", State::Left)).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_conforms() {
    let net = TestNet::new();
    let [a, b] = two_nodes(&net, |node| node).await;
    conforms(Arc::new(a) as Arc<dyn NodeRegistry>, async || assert!(b.shutdown(TIMEOUT).await.is_clean())).await;
}
