//! The placement that counts failed members.

use cluster_manager::cluster::traits::NodeRegistry;
use cluster_manager::{Cluster, ConnectionConfig, Observer, PLACE_KEY, Placement, PlacementError, PlacementId, State};
use cluster_testkit::TestNet;
use tokio::time::{sleep, timeout};

use crate::member_list::{S, changes, share, store, stores, until};

fn id(node: &Cluster) -> PlacementId {
    node.placement_with_failed(share).unwrap().id()
}

async fn until_failed(node: &Cluster, name: &str) {
    until(node, |_| node.member(name).is_some_and(|member| member.state == State::Failed)).await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_member_keeps_its_keys_until_it_is_forgotten_on_nodes_and_clients_alike() {
    let net = TestNet::new();
    let [a, b, _c, d] = stores(&net, 0).await;
    let client = net.client("shop", ConnectionConfig::new(["b:7946"])).await.unwrap();
    let (mut observer, mut plain) = (Observer::new(client.clone()).with_failed(), Observer::new(client));
    let mut watch = a.watch().with_failed();
    let four = a.placement(share).id();
    assert_eq!((observer.snapshot().await.len(), plain.snapshot().await.len(), changes(&mut watch).len()), (4, 4, 4));

    net.crash("d");
    sleep(20 * S).await;
    let seen = observer.snapshot().await;
    assert_eq!(seen[3].state, State::Failed);
    let others = [Placement::with_failed(seen, share).id(), Placement::with_failed(b.list_members(), share).id()];
    assert_eq!((id(&a), others), (four, [four; 2]));
    assert_eq!((plain.snapshot().await.len(), a.placement(share).len()), (3, 3));
    assert_eq!(changes(&mut watch), ["d updated"]);

    a.forget(d.node()).await.unwrap();
    assert_eq!(id(&a), a.placement(share).id());
    assert_eq!(changes(&mut watch), ["d down"]);
    sleep(60 * S).await;
    assert_eq!(Placement::with_failed(observer.snapshot().await, share).id(), id(&a));
}

/// The last of these has no signature of a living member, and one witness only.
#[tokio::test(start_paused = true)]
async fn every_node_of_a_rolling_restart_has_the_failed_members_keys_in_place_when_it_is_ready() {
    for is_overdue in [false, true] {
        let net = TestNet::new();
        let [a, b, c] = stores(&net, 0).await;
        let three = id(&a);
        if is_overdue {
            c.shutdown_to_restart(S, 5 * S).await;
        } else {
            net.crash("c");
        }
        until_failed(&a, "c").await;
        until_failed(&b, "c").await;
        let mut nodes = [a, b];
        for turn in [1, 0, 1, 0] {
            let name = ["a", "b"][turn];
            nodes[turn].shutdown_to_restart(120 * S, 5 * S).await;
            nodes[turn] = net.start(name, |node| store(name, 0, node).seeds(["a", "b"])).unwrap();
            timeout(S, nodes[turn].ready()).await.unwrap().unwrap();
            assert_eq!(nodes.each_ref().map(id), [three; 2], "after {name}, {is_overdue}");
            sleep(5 * S).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_just_joined_places_keys_as_the_others_do_whatever_the_length_of_their_metadata() {
    for (padding, is_b_away) in [(0, true), (2_000, true), (2_000, false)] {
        let net = TestNet::new();
        let [a, b, c] = stores(&net, padding).await;
        let three = id(&a);
        if is_b_away {
            b.shutdown_to_restart(120 * S, 5 * S).await;
        }
        c.shutdown_to_restart(120 * S, 5 * S).await;
        let c = net.start("c", |node| store("c", padding, node)).unwrap();
        timeout(S / 2, c.join([a.local_addr()])).await.expect("it does not wait for the limit").unwrap();
        assert_eq!((id(&c), c.placement(share).id()), (three, three), "{padding} bytes, {is_b_away}");
    }
}

/// They let each other in before they reach the survivor, which alone knows of the failed member.
#[tokio::test(start_paused = true)]
async fn two_nodes_that_restart_together_learn_of_a_failed_member_from_the_third() {
    for seed in 0..8 {
        let net = TestNet::with_seed(seed);
        let [_a, b, _c, _d] = stores(&net, 0).await;
        let four = id(&b);
        net.crash("c");
        until_failed(&b, "c").await;
        net.partition(&["a", "d"], &["b"]);
        let restarted =
            ["a", "d"].map(|name| net.start(name, |node| store(name, 0, node).seeds(["a", "b", "d"])).unwrap());
        restarted[0].ready().await.unwrap();
        sleep(20 * S).await;
        net.heal();
        until(&restarted[0], |live| live.len() == 3).await;
        // One teller alone would be believed only after 38 s.
        sleep(10 * S).await;
        assert_eq!(restarted.each_ref().map(id), [four; 2], "seed {seed}");
    }
}

/// The newcomer has only its seed's list for that member, and never a link to it.
#[tokio::test(start_paused = true)]
async fn no_key_moves_at_the_verdict_on_a_member_that_crashed_just_before_this_node_joined() {
    let net = TestNet::new();
    let [a, _b, _c] = stores(&net, 0).await;
    let three = id(&a);
    net.power_off("c");
    let b = net.start("b", |node| store("b", 0, node).seeds(["a"])).unwrap();
    b.ready().await.unwrap();
    let mut watch = b.watch().with_failed();
    while b.member("c").unwrap().state != State::Failed {
        timeout(60 * S, watch.next()).await.unwrap();
        assert_eq!(id(&b), three);
    }
}

/// Such a node does not join: the others find it, and it compares views with them.
#[tokio::test(start_paused = true)]
async fn the_only_seed_learns_of_a_failed_member_from_its_only_peer() {
    for padding in [0, 2_000] {
        let net = TestNet::new();
        let [a, b, _c] = stores(&net, padding).await;
        let three = id(&a);
        net.crash("c");
        until_failed(&b, "c").await;
        net.crash("a");
        let a = net.start("a", |node| store("a", padding, node).seeds(["a"])).unwrap();
        until(&a, |live| live.len() == 2).await;
        sleep(S).await;
        assert_eq!(id(&a), three);
    }
}

#[tokio::test(start_paused = true)]
async fn no_key_moves_while_a_member_restarts_or_a_node_is_cut_off() {
    let net = TestNet::new();
    let [a, b, _c] = stores(&net, 2_000).await;
    let client = net.client("shop", ConnectionConfig::new(["a:7946"])).await.unwrap();
    let (three, mut watch, mut observer) = (id(&a), a.watch().with_failed(), Observer::new(client).with_failed());
    observer.snapshot().await;
    let faults = async {
        b.shutdown_to_restart(120 * S, 5 * S).await;
        let _b = net.start("b", |node| store("b", 2_000, node).seeds(["a"])).unwrap();
        sleep(5 * S).await;
        net.partition(&["a"], &["b", "c"]);
        until_failed(&a, "b").await;
        net.heal();
        until(&a, |live| live.len() == 3).await;
        sleep(5 * S).await;
    };
    let (mut faults, mut looks) = (std::pin::pin!(faults), 0);
    loop {
        tokio::select! {
            () = &mut faults => break,
            _ = watch.next() => assert_eq!(id(&a), three),
            _ = observer.next() => assert_eq!(Placement::with_failed(observer.members().cloned(), share).id(), three),
        }
        looks += 1;
    }
    assert!(looks > 10, "{looks}");
}

#[tokio::test(start_paused = true)]
async fn a_replacement_gets_the_keys_of_a_failed_member_once_that_is_forgotten() {
    let net = TestNet::new();
    let [a, _b, c] = stores(&net, 0).await;
    let owners = |node: &Cluster| {
        let placement = node.placement_with_failed(share).unwrap();
        (0..100_u8).map(|key| placement.owner([key]).unwrap().to_string()).collect::<String>()
    };
    let before = owners(&a);
    net.crash("c");
    let metadata = [("role", "store"), ("zone", "south"), (PLACE_KEY, "c")];
    let _e = net.start("e", |node| node.metadata(metadata).seeds(["a"])).unwrap();
    until_failed(&a, "c").await;
    assert!(before.contains('c') && owners(&a) == before);
    a.forget(c.node()).await.unwrap();
    assert_eq!(owners(&a), before.replace('c', "e"));
}

/// No running node that they reach knows the others, so only the state files do.
#[tokio::test(start_paused = true)]
async fn nodes_that_restart_without_the_members_that_they_remember_refuse_to_place_keys() {
    let net = TestNet::new();
    let start = |name| net.start(name, |node| store(name, 0, node).state("state.json").seeds(["a", "b"])).unwrap();
    let [a, _b, _c, d] = ["a", "b", "c", "d"].map(start);
    sleep(10 * S).await;
    let four = id(&a);
    net.partition(&["a", "b"], &["c", "d"]);
    let a = start("a");
    assert_eq!(a.placement_with_failed(share), Err(PlacementError::Joining));
    let b = start("b");
    sleep(30 * S).await;
    let error = a.placement_with_failed(share).unwrap_err();
    assert!(error.to_string().contains("(c, d)"), "{error}");
    let is_reported =
        async || a.health().await.diagnose().iter().any(|problem| problem.kind.as_str() == "members_unheard");
    assert!(is_reported().await);

    b.forget(d.node()).await.unwrap();
    assert!(b.placement_with_failed(share).unwrap_err().to_string().contains("(c)"));
    net.heal();
    until(&a, |live| live.len() == 4).await;
    sleep(10 * S).await;
    assert_eq!((id(&a), id(&b), is_reported().await), (four, four, false));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_was_forgotten_while_a_node_was_down_is_not_waited_for() {
    let net = TestNet::new();
    let start = |name| net.start(name, |node| store(name, 0, node).state("state.json").seeds(["a"])).unwrap();
    let [a, _b, c] = ["a", "b", "c"].map(start);
    sleep(10 * S).await;
    net.crash("b");
    c.shutdown(5 * S).await;
    until(&a, |live| live.len() == 1).await;
    a.forget(c.node()).await.unwrap();
    let b = start("b");
    sleep(3 * S).await;
    assert_eq!(id(&b), id(&a));
}
