//! Instances that start drained.

use std::sync::Arc;

use cluster_durable::{Durable, Settings, store};
use cluster_manager::{Cluster, Roster};

use crate::fleet::{S, SHARDS, Texts, append};
use crate::postgres::until;
use crate::replicas::{P, Replicas};

/// Restarts a killed instance that is drained before it serves, as the setting `drained` does it.
fn restart_drained(replicas: &mut Replicas, node: usize) {
    replicas.crash(node);
    replicas.world.run_for(2 * P);
    replicas.world.start(node, &[]);
    replicas.world.cluster(node).this_node().set_drained(true);
    replicas.serve(node, |pool| Arc::new(pool));
}

/// Checks that for three failure timeouts the node neither serves a shard nor asks for any.
fn assert_takes_no_shard(replicas: &mut Replicas, node: usize) {
    let name = replicas.world.name(node).clone();
    for _ in 0..3 * P.as_millis() / 20 {
        replicas.world.run_for(S / 50);
        let health = replicas.health(node);
        let own = health.shards.first().and_then(|group| group.member(name.as_str()));
        assert!(own.is_none_or(|own| own.weight == 0 && own.owned == 0), "{own:?}");
    }
}

#[test]
fn an_instance_that_restarts_drained_takes_no_shard_until_the_others_have_gone() {
    let mut replicas = Replicas::of(2);
    restart_drained(&mut replicas, 1);
    assert_takes_no_shard(&mut replicas, 1);
    assert!(replicas.serve_all(&[0]) && replicas.health(1).is_ready());
    replicas.crash(0);
    replicas.until(5 * P, "it stands in", |replicas| replicas.serve_all(&[1]));
}

#[test]
fn an_instance_that_restarts_drained_and_alone_says_so_and_serves_once_it_is_undrained() {
    let mut replicas = Replicas::of(1);
    restart_drained(&mut replicas, 0);
    assert_takes_no_shard(&mut replicas, 0);
    assert!(replicas.problem(0, "shards_unserved").unwrap().contains("`cluster undrain`"));
    replicas.world.cluster(0).this_node().set_drained(false);
    replicas.until(5 * P, "it serves", |replicas| replicas.serve_all(&[0]));
}

#[tokio::test]
async fn the_setting_drains_a_node_from_its_start() {
    let builder = Cluster::local("a", &Cluster::local_authority("test").unwrap());
    let cluster = builder.apply_toml("drained = true").unwrap().start().await.unwrap();
    cluster.set_roster(Roster::new(["a"]).unwrap()).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let store = store::connect(&format!("sqlite:{}/a.db", dir.path().display())).await.unwrap();
    let texts = Durable::<Texts>::new(&cluster, "texts", SHARDS).unwrap();
    texts.serve(Texts, store, Settings::default()).await.unwrap();
    let own = async || cluster.health().await.shards.first().and_then(|group| group.member("a").cloned());
    until(async || own().await.is_some()).await;
    assert!(own().await.is_some_and(|own| own.is_drained && own.weight == 0));
    cluster.this_node().set_drained(false);
    assert_eq!(texts.ask("k", vec![append("a")], 60 * S).await.unwrap(), 1);
}
