//! The ordinary events in which a ring that is derived from the member list loses sight of acknowledged writes.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_manager::health::ProblemKind;
use cluster_manager::pool::identity::Tokens;
use cluster_manager::{Cluster, Profile, Token, TokenSource};
use cluster_replicas::{Change, FirstLayout, ReplicaError, Replicas};
use futures_util::future::join_all;
use outside_tools::wait;
use tokio::time::sleep;

use crate::db::{Db, S, put};
use crate::fleet::{Fleet, KEYS, TIMEOUT, failed_reads, id, until, write_all};

const FIVE: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Only a and b have the writes.
async fn with_lagging_c() -> Fleet {
    let mut fleet = Fleet::of(&["a", "b", "c"]).await;
    fleet.kill("c");
    fleet.connected().await;
    write_all(&fleet.at("a"), 1).await;
    fleet.start("c").await;
    fleet.connected().await;
    assert_eq!(fleet.keys_of("c"), [0; 0]);
    fleet
}

#[tokio::test(start_paused = true)]
async fn a_store_that_joins_while_another_is_down_hides_no_write() {
    let mut fleet = with_lagging_c().await;
    fleet.kill("b");
    fleet.start("d").await;
    fleet.connected().await;
    assert_eq!(failed_reads(&fleet.at("d"), 1).await, 0);

    // The change finishes, because b gains nothing.
    fleet.change("c", Change::new().adding(id("d"))).await;
    assert_eq!(failed_reads(&fleet.at("d"), 1).await, 0);
    fleet.start("b").await;
    fleet.kill("a");
    fleet.connected().await;
    assert_eq!(failed_reads(&fleet.at("c"), 1).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_returns_with_an_empty_disk_counts_in_no_quorum_until_it_is_replaced() {
    let mut fleet = with_lagging_c().await;
    fleet.wipe("b").await;
    assert_eq!(failed_reads(&fleet.at("b"), 1).await, 0);
    fleet.until_problem("c", ProblemKind::STORE_EMPTY, "--replace b").await;
    fleet.kill("a");
    assert_eq!(failed_reads(&fleet.at("c"), 1).await, 200);

    fleet.start("a").await;
    fleet.change("c", Change::new().replacing(id("b"), id("b"))).await;
    fleet.kill("a");
    assert_eq!(failed_reads(&fleet.at("c"), 1).await, 0);
    assert_eq!(fleet.problems("c", ProblemKind::STORE_EMPTY).await, [""; 0]);
}

/// SIGTERM ends in a shutdown, and an error or a panic in `main` drops the node.
#[tokio::test(start_paused = true)]
async fn no_key_moves_when_a_store_shuts_down_is_dropped_or_crashes() {
    let mut fleet = Fleet::of(&FIVE).await;
    let layout = fleet.settled().await;
    write_all(&fleet.at("a"), 1).await;
    for name in ["b", "c", "d"] {
        let node = fleet.nodes.remove(name).unwrap();
        match name {
            "b" => assert!(node.shutdown(5 * S).await.is_clean()),
            "c" => drop(node),
            _ => fleet.net.crash(name),
        }
        assert_eq!(fleet.settled().await, layout);
        assert_eq!(failed_reads(&fleet.at("a"), 1).await, 0);
        fleet.start(name).await;
        fleet.connected().await;
    }
    for name in FIVE {
        let owns = |key: &u64| layout.owners(key.to_le_bytes()).iter().any(|owner| owner.name == id(name));
        assert_eq!(fleet.keys_of(name), Vec::from_iter(KEYS.filter(owns)));
    }
}

#[tokio::test(start_paused = true)]
async fn two_of_five_stores_that_return_from_a_power_cut_give_everyone_the_ring_of_five() {
    let mut fleet = Fleet::of(&FIVE).await;
    let layout = fleet.settled().await;
    write_all(&fleet.at("a"), 1).await;
    for name in FIVE {
        fleet.net.crash(name);
        fleet.nodes.remove(name);
    }
    fleet.start("a").await;
    fleet.start("b").await;
    fleet.join("new", |builder| builder);
    fleet.connected().await;
    let lacks_quorum = |key: &u64| {
        layout.owners(key.to_le_bytes()).iter().filter(|owner| ["a", "b"].contains(&owner.name.as_str())).count() < 2
    };
    for replicas in [fleet.at("new"), Replicas::of_client(&fleet.connect("a").await)] {
        assert_eq!(failed_reads(&replicas, 1).await, KEYS.filter(lacks_quorum).count());
        assert_eq!(replicas.layout().as_ref(), Some(&layout));
    }
}

#[tokio::test(start_paused = true)]
async fn two_of_five_stores_that_start_first_give_nobody_a_ring() {
    let mut fleet = Fleet::default();
    fleet.start("a").await;
    fleet.start("b").await;
    fleet.connected().await;
    let error = fleet.at("a").create(&FirstLayout::new(FIVE.map(id), 3), 2 * S).await.unwrap_err();
    assert!(error.to_string().starts_with("c is not a live member"), "{error}");
    for replicas in [fleet.at("b"), Replicas::of_client(&fleet.connect("a").await)] {
        assert!(matches!(put(&replicas, 1, 1).await, Err(ReplicaError::NoLayout { .. })));
    }
    fleet.until_problem("b", ProblemKind::LAYOUT_MISSING, "cluster layout create").await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn each_key_has_one_side_of_a_partition_that_outlasts_reaping() {
    let mut fleet = Fleet::of(&FIVE).await;
    for web in ["web-1", "web-2"] {
        fleet.join(web, |builder| builder.configure(|config| config.swim.reap_after = 600 * S));
    }
    let layout = fleet.settled().await;
    fleet.net.partition(&["a", "b", "c", "web-1"], &["d", "e", "web-2"]);
    sleep(900 * S).await;
    assert!(fleet.nodes["web-1"].member("d").is_none(), "it has been reaped");
    let (left, right) = (fleet.at("web-1"), fleet.at("web-2"));
    let on_left = join_all(KEYS.map(|key| put(&left, key, 1))).await;
    let on_right = join_all(KEYS.map(|key| put(&right, key, 2))).await;
    for (key, (left, right)) in KEYS.zip(on_left.iter().zip(&on_right)) {
        let owners_on_left = layout.owners(key.to_le_bytes()).iter().filter(|owner| owner.name < id("d")).count();
        assert_eq!((left.is_ok(), right.is_ok()), (owners_on_left >= 2, owners_on_left < 2), "key {key}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_ring_stays_as_declared_through_a_forget_and_a_rolling_restart() {
    let mut fleet = Fleet::of(&FIVE).await;
    write_all(&fleet.at("a"), 1).await;
    fleet.kill("e");
    let without_e = fleet.change("a", Change::new().removing(id("e"))).await;
    fleet.net.isolate("d");
    until("d has failed", async || fleet.nodes["a"].live_members().len() == 3).await;
    fleet.nodes["a"].membership().forget(&id("e")).await.unwrap();
    for name in ["a", "b", "c"] {
        fleet.kill(name);
        fleet.start(name).await;
        until("it has rejoined", async || fleet.nodes[name].live_members().len() == 3).await;
    }
    fleet.net.heal();
    assert_eq!(fleet.settled().await, without_e);
    assert_eq!(failed_reads(&fleet.at("d"), 1).await, 0);

    // Nor does forgetting remove a store.
    fleet.kill("d");
    fleet.connected().await;
    fleet.nodes["a"].membership().forget(&id("d")).await.unwrap();
    assert_eq!(fleet.settled().await, without_e);
}

/// In real time and with real files, because the simulated network has no tokens.
#[tokio::test]
async fn the_ring_stays_as_declared_while_the_token_is_rotated_beside_a_dead_store() {
    let (old, new) = (Token::from_bytes([1; 32]).reveal(), Token::from_bytes([2; 32]).reveal());
    let disks =
        BTreeMap::from(["a", "b", "c"].map(|name| (name, (tempfile::tempdir().unwrap(), Arc::<Db>::default()))));
    let mut nodes: BTreeMap<&str, Cluster> = BTreeMap::new();
    let start = async |name, tokens: &str, nodes: &BTreeMap<&str, Cluster>| {
        let (directory, db) = &disks[name];
        let builder =
            Cluster::from_token(TokenSource::new(tokens.parse::<Tokens>().unwrap()).holder(&id(name)), Profile::Lan)
                .await
                .unwrap()
                .bind("127.0.0.1:0".parse().unwrap());
        let cluster = builder.state(directory.path().join("state.json")).start().await.unwrap();
        db.serve(&cluster, directory.path()).await.unwrap();
        if !nodes.is_empty() {
            wait::bounded(
                TIMEOUT,
                "the join",
                cluster.membership().join_retrying(nodes.values().map(Cluster::local_addr)),
            )
            .await
            .unwrap();
        }
        cluster
    };
    for name in ["a", "b", "c"] {
        nodes.insert(name, start(name, &old, &nodes).await);
    }
    let operator = Replicas::new(&nodes["a"]);
    let layout = operator.create(&FirstLayout::new(["a", "b", "c"].map(id), 3), TIMEOUT).await.unwrap();
    write_all(&operator, 1).await;
    nodes.remove("c").unwrap().shutdown_to_restart(S / 10, 5 * S).await;
    for tokens in [format!("{old},{new}"), format!("{new},{old}"), new] {
        for name in ["a", "b"] {
            nodes.remove(name).unwrap().shutdown_to_restart(TIMEOUT, 5 * S).await;
            nodes.insert(name, start(name, &tokens, &nodes).await);
        }
    }
    for node in nodes.values() {
        assert_eq!(Replicas::new(node).layout().as_ref(), Some(&layout));
    }
    assert_eq!(failed_reads(&Replicas::new(&nodes["b"]), 1).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_replacement_inherits_exactly_its_predecessors_keys() {
    let mut fleet = Fleet::of(&FIVE).await;
    write_all(&fleet.at("a"), 1).await;
    fleet.settled().await;
    let before = FIVE.map(|name| fleet.keys_of(name));
    for (old, new) in [("c", "c2"), ("c2", "c3")] {
        fleet.kill(old);
        fleet.start_with(new, |builder| builder.metadata([("place", old)])).await;
        fleet.change("a", Change::new().replacing(id(old), id(new))).await;
        assert_eq!(["a", "b", new, "d", "e"].map(|name| fleet.keys_of(name)), before);
    }

    // A new store with the old name gets nothing until it is added, and then takes only a newcomer's share.
    fleet.remove_layout_file("c");
    fleet.db("c").entries.lock().clear();
    fleet.start("c").await;
    fleet.settled().await;
    assert_eq!(fleet.keys_of("c3"), before[2]);
    fleet.change("a", Change::new().adding(id("c"))).await;
    let kept = fleet.keys_of("c3");
    assert!(kept.iter().all(|key| before[2].contains(key)) && kept.len() > before[2].len() / 2, "{kept:?}");
    assert_eq!(failed_reads(&fleet.at("c"), 1).await, 0);
}
