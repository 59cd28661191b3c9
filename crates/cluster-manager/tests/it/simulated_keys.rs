//! Member keys on whole nodes, with real signatures, under the faults of the swarm.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_manager::keys::KeyBatch;
use cluster_manager::{Cluster, KeyEvent};
use cluster_testkit::net::{Bandwidth, LinkModel};
use cluster_testkit::{SimNode, Simulation};
use outside_tools::sized;

type Failure = Box<dyn std::error::Error + Send + Sync>;

const S: Duration = Duration::from_secs(1);

/// Each batch gives `count` and `copy` the same number, and replaces the key that is named after it.
async fn write(node: &SimNode, cluster: &Cluster) -> Result<(), Failure> {
    for count in 1..=20_u8 {
        let batch = KeyBatch::new().set("count", [count]).set("copy", [count]);
        cluster.keys().apply(batch.remove(&format!("k{}", count - 1)).set(&format!("k{count}"), ""))?;
        node.sleep(S).await;
    }
    Ok(())
}

async fn read(cluster: &Cluster) -> Result<(), Failure> {
    let (mut watch, mut latest, mut held) = (cluster.keys().watch(""), BTreeMap::new(), BTreeMap::new());
    while let Some(event) = watch.next().await {
        let KeyEvent::Changed(change) = event else { continue };
        let keys: &mut BTreeMap<String, Vec<u8>> = held.entry(change.node.clone()).or_default();
        keys.retain(|key, _| !change.removed.contains(key));
        keys.extend(change.set.into_iter().map(|(key, value)| (key, value.to_vec())));
        if change.departed && keys.is_empty() {
            continue;
        }
        let count = keys.get("count").map_or(0, |count| count[0]);
        let whole = [("copy".into(), vec![count]), ("count".into(), vec![count]), (format!("k{count}"), vec![])];
        if change.departed || *keys != whole.into() {
            return Err(format!("half a batch of {}: {keys:?}", change.node).into());
        }
        if latest.insert((change.node.clone(), change.life), count) > Some(count) {
            return Err(format!("{} went back to {count}", change.node).into());
        }
    }
    Ok(())
}

fn holds_the_last_batch_of_the_living_alone(node: &SimNode) -> bool {
    let (members, keys) = (node.cluster().members(), node.cluster().keys());
    members.iter().all(|member| {
        let held = keys.of(&member.node).map(|keys| (keys.life(), keys.get("count").map(|count| count[0])));
        held == member.state.is_live().then_some((member.life, Some(20)))
    })
}

/// With three observers each, some of the nodes are not neighbours.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn whole_nodes_converge_on_whole_batches_and_never_go_back() {
    Simulation::new(8)
        .named("keys")
        .configure(|config| config.swim.observers = 3)
        .system(|node| async move {
            let cluster = node.start(node.builder()).await?;
            tokio::try_join!(biased; write(&node, &cluster), read(&cluster)).map(drop)
        })
        .swarm(5 * S..30 * S)
        .then_quiet(60 * S)
        .finally("it holds the last batch of every live member", holds_the_last_batch_of_the_living_alone)
        .seeds(0..sized(1, 3))
        .run();
}

/// At 2 Mbit/s with a queue of 100 ms, the keys fill the path for four seconds.
#[test]
fn keys_that_fill_a_path_cost_no_probe_and_delay_no_join() {
    let narrow = Bandwidth { bytes_per_s: 250_000, queue_bytes: 25_000 };
    Simulation::new(3)
        .named("narrow")
        .over(LinkModel { bandwidth: Some(narrow), ..LinkModel::lan() })
        .system(|node| async move {
            let cluster = node.start_alone(node.builder())?;
            if node.index() == 0 {
                (0..16).try_for_each(|i| cluster.keys().set(&format!("k{i}"), [i; 65_536]))?;
            } else {
                node.sleep(2 * S * node.index() as u32).await;
                tokio::time::timeout(S / 4, cluster.join(node.seeds().to_vec())).await??;
            }
            node.sleep(20 * S).await;
            node.expose(cluster.health().await.stats.unanswered);
            Ok::<_, Failure>(())
        })
        .then_quiet(30 * S)
        .finally("the keys have arrived", |node| node.cluster().keys().scan("k").len() == 16)
        .finally("every probe was answered", |node| node.exposed::<u64>().as_deref() == Some(&0))
        .run();
}
