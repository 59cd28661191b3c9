//! Nodes with real QUIC sockets on loopback, in real time.

use std::sync::Arc;
use std::time::Duration;

use super::{Cache, Replica};
use cluster_manager::{Cluster, Host, Profile};
use cluster_testkit::{KillableNode, Paths, TestCluster, Wire};
use tokio::time::timeout;

const LIMIT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn a_read_survives_a_killed_replica() -> Result<(), Box<dyn std::error::Error>> {
    let authority = Cluster::local_authority("test")?;
    let any_port = "127.0.0.1:0".parse()?;
    let a = KillableNode::start(&authority, "a", any_port, |node| node.router(Replica::default().router()));
    let b = Cluster::local("b", &authority).router(Replica::default().router()).start().await?;
    b.join([a.cluster().local_addr()]).await?;

    let cache = Cache::new(b.clone(), b);
    assert_eq!(timeout(LIMIT, cache.put("colour", "blue")).await?, 2);
    a.kill();
    assert_eq!(cache.get("colour").await?, Some("blue".into()));
    Ok(())
}

#[tokio::test]
async fn a_read_survives_a_replica_whose_packets_are_lost() -> Result<(), Box<dyn std::error::Error>> {
    let (paths, authority) = (Paths::new(), TestCluster::new(Wire::Loopback));
    let start = |name: &str, value: &str| -> Result<Cluster, Box<dyn std::error::Error>> {
        // The values differ only to show which replica has answered.
        let replica = Replica::default();
        replica.insert("answered by", value);
        let credentials = authority.credentials(name);
        let host = Host::system(Arc::new(paths.transport(&credentials)))?;
        Ok(Cluster::builder(credentials, Profile::Local).router(replica.router()).start_on(host)?)
    };
    let (a, b) = (start("a", "the first")?, start("b", "the second")?);
    b.join([a.local_addr()]).await?;

    let cache = Cache::new(b.clone(), b.clone());
    let first_answers = async {
        while cache.get("answered by").await != Ok(Some("the first".into())) {
            tokio::task::yield_now().await;
        }
    };
    timeout(LIMIT, first_answers).await?;
    paths.cut_one_way(a.local_addr(), b.local_addr());
    assert_eq!(cache.get("answered by").await?, Some("the second".into()));
    Ok(())
}
