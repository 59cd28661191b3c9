//! The count of reuses is exported as a counter, so it must never fall.

use std::time::Duration;

use cluster_pool::internal::PoolInternals;
use cluster_pool::{PoolConfig, Router};
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn the_reuses_of_an_evicted_link_stay_counted_while_it_drains() {
    for has_dialled_in in [false, true] {
        let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
        let mut one_place = PoolConfig::new();
        one_place.max_total = 1;
        let a = cluster.node("a", Router::new(), one_place);
        let [b, c] = ["b", "c"].map(|name| cluster.node(name, Router::new(), PoolConfig::new()));
        let (from, to) = if has_dialled_in { (&b, &a) } else { (&a, &b) };
        drop(from.pool.get_or_create(to.name(), to.addr).await.unwrap());
        sleep(Duration::from_secs(1)).await;
        for _ in 0..9 {
            drop(a.pool.get_or_create(b.name(), b.addr).await.unwrap());
        }
        let reuses = || {
            let stats = a.pool.stats();
            (stats.total.reuses, stats.peers.get(b.name()).map(|peer| peer.reuses))
        };
        assert_eq!(reuses(), (9, Some(9)));
        let read_meanwhile = async {
            for _ in 0..100 {
                assert_eq!(reuses(), (9, Some(9)), "{has_dialled_in}");
                sleep(Duration::from_millis(1)).await;
            }
        };
        let (dialled, ()) = tokio::join!(a.pool.get_or_create(c.name(), c.addr), read_meanwhile);
        assert!(dialled.is_ok() && a.pool.stats().total.evictions == 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_link_that_ends_after_its_member_was_forgotten_leaves_no_entry() {
    let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
    let [a, b] = ["a", "b"].map(|name| cluster.node(name, Router::new(), PoolConfig::new()));
    for _ in 0..3 {
        drop(a.pool.get_or_create(b.name(), b.addr).await.unwrap());
    }
    a.pool.forget(|node| node == b.name());
    b.pool.close(Duration::from_secs(1)).await;
    sleep(Duration::from_secs(5)).await;
    let stats = a.pool.stats();
    assert_eq!((stats.total.reuses, stats.peers.len()), (2, 0));
}
