//! A replicated store with quorums and hinted handoff, which rides out a partition.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_manager::{Channel, Cluster, ClusterBuilder, Context, Encoding, MemberInfo, NodeId, Router, TypedRequest};
use cluster_testkit::TestNet;
use serde::{Deserialize, Serialize};

type Failure = Box<dyn std::error::Error + Send + Sync>;

const S: Duration = Duration::from_secs(1);

#[derive(Clone, Serialize, Deserialize)]
struct Put {
    key: String,
    version: u64,
}

impl TypedRequest for Put {
    const CHANNEL: Channel = Channel(1);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Reply = ();
}

/// The highest version of each key. A real store has values too, and keeps them on disk.
type Versions<K> = Arc<Mutex<BTreeMap<K, u64>>>;

fn keep<K: Ord>(versions: &Versions<K>, key: K, version: u64) {
    let mut versions = versions.lock().unwrap();
    let held = versions.entry(key).or_default();
    *held = version.max(*held);
}

#[derive(Clone, Default)]
struct Store {
    data: Versions<String>,
    /// The writes that a replica has missed.
    hints: Versions<(NodeId, String)>,
}

fn share(member: &MemberInfo) -> u32 {
    u32::from(member.metadata.value("role") == Some("store"))
}

impl Store {
    fn serve(&self, node: ClusterBuilder) -> ClusterBuilder {
        let data = self.data.clone();
        let put = move |_: Context, Put { key, version }| {
            keep(&data, key, version);
            async { Ok(()) }
        };
        node.metadata([("role", "store")]).router(Router::builder().answer(put).build().unwrap())
    }

    async fn write(&self, cluster: &Cluster, put: Put) -> Result<(), Failure> {
        let placement = cluster.placement_with_failed(share)?;
        let mut quorum = cluster.quorum_caller().ask(placement.owners(&put.key, 3), 2, &put, S).await?;
        let hints = self.hints.clone();
        cluster.spawner().spawn(Box::pin(async move {
            while let Some((replica, outcome)) = quorum.others.next().await {
                if outcome.is_err() {
                    keep(&hints, (replica, put.key.clone()), put.version);
                }
            }
        }));
        Ok(())
    }

    /// Delivers the hints, and keeps those that fail again.
    async fn hand_off(&self, cluster: &Cluster) {
        let hints = std::mem::take(&mut *self.hints.lock().unwrap());
        for ((replica, key), version) in hints {
            if cluster.ask(&replica, &Put { key: key.clone(), version }, S).await.is_err() {
                keep(&self.hints, (replica, key), version);
            }
        }
    }
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Failure> {
    let net = TestNet::new();
    let stores = [(); 3].map(|()| Store::default());
    let a = net.start("a", |node| stores[0].serve(node))?;
    let _b = net.start("b", |node| stores[1].serve(node).seeds(["a"]))?;
    let _c = net.start("c", |node| stores[2].serve(node).seeds(["a"]))?;
    a.wait_for(3).await;

    net.partition(&["a", "b"], &["c"]);
    stores[0].write(&a, Put { key: "ann".into(), version: 1 }).await?;
    a.wait_until(|live| live.len() == 2).await;
    stores[0].write(&a, Put { key: "bob".into(), version: 1 }).await?;
    assert!(stores[2].data.lock().unwrap().is_empty());

    net.heal();
    a.wait_for(3).await;
    stores[0].hand_off(&a).await;
    assert_eq!(stores[2].data.lock().unwrap().len(), 2);
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
