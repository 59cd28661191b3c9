//! What every `Pool` does.

use std::sync::Arc;

use cluster_manager::Router;
use cluster_manager::cluster::traits::{Pool, RequesterExt};
use cluster_pool::PoolConfig;
use cluster_pool::pool::PoolError;
use cluster_pool::transport::{CloseCode, LinkClass};
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};

use super::{Double, TIMEOUT};

async fn conforms(pool: impl Pool, cluster: &mut TestCluster) {
    let router = Router::builder().answer(|_from, Double(number)| async move { Ok(2 * number) }).build().unwrap();
    let server = cluster.node("server", router, PoolConfig::default());

    let (first, second) = (pool.connection(server.addr).await.unwrap(), pool.connection(server.addr).await.unwrap());
    assert_eq!(first.ask(&Double(1), TIMEOUT).await.unwrap(), 2);
    drop(first);
    assert_eq!(second.ask(&Double(2), TIMEOUT).await.unwrap(), 4);
    assert_eq!(server.connections(), 1, "the callers share one connection");

    server.pool.links(LinkClass::Data).iter().for_each(|link| link.close(CloseCode::DONE));
    assert!(second.ask(&Double(3), TIMEOUT).await.is_err(), "a connection does not reconnect");
    let third = pool.connection(server.addr).await.unwrap();
    assert_eq!(third.ask(&Double(4), TIMEOUT).await.unwrap(), 8);

    let dead = cluster.node("dead", Router::new(), PoolConfig::default());
    let nobody = dead.addr;
    let _killed = dead.kill(cluster);
    let unreachable = pool.connection(nobody).await.unwrap_err();
    assert!(matches!(unreachable, PoolError::DialAt { addr, .. } if addr == nobody), "{unreachable:?}");

    assert!(pool.close(TIMEOUT).await);
    assert!(third.ask(&Double(5), TIMEOUT).await.is_err());
    assert!(matches!(pool.connection(server.addr).await, Err(PoolError::Closing)));
}

#[tokio::test(start_paused = true)]
async fn the_connection_pool_conforms() {
    let mut cluster = TestCluster::new(Wire::simulated(0, LinkModel::lan()));
    let node = cluster.node("a", Router::new(), PoolConfig::default());
    conforms(Arc::new(node.pool.clone()) as Arc<dyn Pool>, &mut cluster).await;
}
