//! Nodes that start before their database.

use cluster_durable::store::{self, Options};
use cluster_durable::{DurableError, Settings};
use cluster_testkit::StoreFault;
use outside_tools::postgres::Postgres;
use outside_tools::skip_without;

use crate::fleet::{Fleet, S, SHARDS, Texts, append};
use crate::node::Node;
use crate::postgres::until;

const AWAITED: &str = "durable_store_awaited";

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_node_waits_unready_for_its_database_and_says_why() {
    skip_without!(POSTGRES);
    let mut server = Postgres::new().await.unwrap();
    server.crash();
    let store = store::connect_with(&server.url(), Options::default().lazy()).await.unwrap();
    let mut settings = Settings::default();
    settings.waits_for_store = true;
    let node = Node::start(store, settings).await;
    assert!(node.problem(AWAITED).await.unwrap().contains("error connecting to server"));
    assert!(!node.cluster.health().await.is_ready());
    server.restart().await.unwrap();
    assert_eq!(node.ask("k", &[append("a")]).await, 1);
    until(async || node.cluster.health().await.is_ready()).await;
    assert_eq!(node.problem(AWAITED).await, None);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_waiting_node_takes_no_shard_and_leaves_in_order_or_shows_a_late_refusal() {
    let mut fleet = Fleet::with(|settings| settings.waits_for_store = true);
    assert!(matches!(fleet.start_with(2, Texts::<1>, SHARDS + 1), Err(DurableError::Store(_))));
    fleet.store.set_fault(Some(StoreFault::Down));
    fleet.start(3);
    fleet.start(4);
    fleet.start_with(5, Texts::<1>, SHARDS + 1).unwrap();
    fleet.world.run_for(60 * S);
    assert!(fleet.problem(3, AWAITED).unwrap().contains("the store is down") && !fleet.health(3).is_ready());
    let leaving = fleet.world.cluster(4).clone();
    assert!(fleet.world.block_on(async move { leaving.shutdown(5 * S).await }).is_clean());
    fleet.store.set_fault(None);
    fleet.world.run_for(30 * S);
    assert!(fleet.health(3).is_ready());
    assert!(fleet.problem(5, AWAITED).unwrap().contains("that cannot change") && !fleet.health(5).is_ready());
    fleet.world.leave(1);
    assert_eq!(fleet.ask("k", &[append("a")]).unwrap(), 1);
}
