//! A replicated store with quorums and hinted handoff, which rides out a partition.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_manager::{Channel, Cluster, Context, Encoding, NodeId, TypedRequest};
use cluster_replicas::{FirstLayout, Handoff, Replicas};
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

async fn move_keys(data: Versions<String>, handoff: Handoff) -> Result<(), Failure> {
    match handoff {
        Handoff::Copy(copier) => {
            let snapshot = data.lock().unwrap().clone();
            for (key, version) in snapshot {
                copier.send(&key, &Put { key: key.clone(), version }).await?;
            }
        }
        Handoff::Delete(keys) => data.lock().unwrap().retain(|key, _| !keys.contains(key)),
    }
    Ok(())
}

impl Store {
    async fn serve(&self, cluster: &Cluster) -> Result<(), Failure> {
        let data = self.data.clone();
        let put = move |_: Context, Put { key, version }| {
            keep(&data, key, version);
            async { Ok(()) }
        };
        let data = self.data.clone();
        let store = Replicas::new(cluster).store("data", move |handoff| move_keys(data.clone(), handoff)).await?;
        Ok(store.answer(put)?)
    }

    async fn write(&self, cluster: &Cluster, put: Put) -> Result<(), Failure> {
        let mut quorum = Replicas::new(cluster).write(&put.key, &put, S).await?;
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
            if self.write(cluster, Put { key: key.clone(), version }).await.is_err() {
                keep(&self.hints, (replica, key), version);
            }
        }
    }
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Failure> {
    let net = TestNet::new();
    let stores = [(); 3].map(|()| Store::default());
    let a = net.start("a", |node| node)?;
    let b = net.start("b", |node| node.seeds(["a"]))?;
    let c = net.start("c", |node| node.seeds(["a"]))?;
    for (store, node) in stores.iter().zip([&a, &b, &c]) {
        store.serve(node).await?;
    }
    a.wait_for(3).await;
    Replicas::new(&a).create(&FirstLayout::new([&a, &b, &c].map(|node| node.node().clone()), 3), 10 * S).await?;

    net.partition(&["a", "b"], &["c"]);
    stores[0].write(&a, Put { key: "ann".into(), version: 1 }).await?;
    a.wait_until(|live| live.len() == 2).await;
    stores[0].write(&a, Put { key: "bob".into(), version: 1 }).await?;
    assert!(stores[2].data.lock().unwrap().is_empty());

    net.heal();
    a.wait_for(3).await;
    stores[0].hand_off(&a).await;
    // A write returns at its quorum, and may reach the third replica later.
    let repaired = async {
        while stores[2].data.lock().unwrap().len() < 2 {
            tokio::time::sleep(S / 100).await;
        }
    };
    tokio::time::timeout(S, repaired).await?;
    assert_eq!(stores[2].data.lock().unwrap().len(), 2);
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
