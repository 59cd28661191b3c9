//! What a node that starts learns of the members that are down.

use cluster_manager::{
    Channel, Cluster, ConnectionConfig, Encoding, Headers, Metadata, NodeId, State, StreamOptions, StreamingCall,
};
use cluster_testkit::TestNet;
use tokio::time::{sleep, timeout};

use crate::member_list::{S, share, store, stores, until};

/// The proven members that have not left, with their metadata.
fn known(node: &Cluster) -> Vec<(NodeId, Metadata)> {
    let members = node.members().into_iter().filter(|member| member.is_proven && member.state != State::Left);
    members.map(|member| (member.node, member.metadata)).collect()
}

async fn until_failed(node: &Cluster, name: &str) {
    until(node, |_| node.member(name).is_some_and(|member| member.state == State::Failed)).await;
}

/// The last of these has no signature of a living member, and one witness only.
#[tokio::test(start_paused = true)]
async fn every_node_of_a_rolling_restart_knows_the_failed_member_when_it_is_ready() {
    for is_overdue in [false, true] {
        let net = TestNet::new();
        let [a, b, c] = stores(&net, 0).await;
        let three = known(&a);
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
            assert_eq!(nodes.each_ref().map(known).each_ref(), [&three; 2], "after {name}, {is_overdue}");
            sleep(5 * S).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_just_joined_places_keys_as_the_others_do_whatever_the_length_of_their_metadata() {
    for (padding, is_b_away) in [(0, true), (2_000, true), (2_000, false)] {
        let net = TestNet::new();
        let [a, b, c] = stores(&net, padding).await;
        let three = a.placement(share).id();
        if is_b_away {
            b.shutdown_to_restart(120 * S, 5 * S).await;
        }
        c.shutdown_to_restart(120 * S, 5 * S).await;
        let c = net.start("c", |node| store("c", padding, node)).unwrap();
        timeout(S / 2, c.join([a.local_addr()])).await.expect("it does not wait for the limit").unwrap();
        assert_eq!(c.placement(share).id(), three, "{padding} bytes, {is_b_away}");
    }
}

/// They let each other in before they reach the survivor, which alone knows of the failed member.
#[tokio::test(start_paused = true)]
async fn two_nodes_that_restart_together_learn_of_a_failed_member_from_the_third() {
    for seed in 0..8 {
        let net = TestNet::with_seed(seed);
        let [_a, b, _c, _d] = stores(&net, 0).await;
        let four = known(&b);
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
        assert_eq!(restarted.each_ref().map(known).each_ref(), [&four; 2], "seed {seed}");
    }
}

/// The newcomer has only its seed's list for that member, and never a link to it.
#[tokio::test(start_paused = true)]
async fn a_member_that_crashed_just_before_this_node_joined_is_still_proven_after_the_verdict() {
    let net = TestNet::new();
    let [a, _b, _c] = stores(&net, 0).await;
    let three = known(&a);
    net.power_off("c");
    let b = net.start("b", |node| store("b", 0, node).seeds(["a"])).unwrap();
    b.ready().await.unwrap();
    until_failed(&b, "c").await;
    assert_eq!(known(&b), three);
}

/// Such a node does not join: the others find it, and it compares views with them.
#[tokio::test(start_paused = true)]
async fn the_only_seed_learns_of_a_failed_member_from_its_only_peer() {
    for padding in [0, 2_000] {
        let net = TestNet::new();
        let [a, b, _c] = stores(&net, padding).await;
        let three = known(&a);
        net.crash("c");
        until_failed(&b, "c").await;
        net.crash("a");
        let a = net.start("a", |node| store("a", padding, node).seeds(["a"])).unwrap();
        until(&a, |live| live.len() == 2).await;
        sleep(S).await;
        assert_eq!(known(&a), three);
    }
}

/// The observers' call, as far as a refusal needs it.
struct Observe;

impl StreamingCall for Observe {
    const CHANNEL: Channel = Channel(65_534);
    const ENCODING: Encoding = Encoding::UncheckedPostcard;
    type Request = ();
    type Reply = ();
}

/// With a list of only the live members, it would give a failed store's keys to others.
#[tokio::test(start_paused = true)]
async fn an_observer_of_0_9_0_that_wants_failed_members_gets_no_list() {
    let net = TestNet::new();
    let [_a] = stores(&net, 0).await;
    let client = net.client("shop", ConnectionConfig::new(["a:7946"])).await.unwrap();
    let options = StreamOptions::new(S).with_headers(Headers::from_iter([("members-with-failed", &[][..])]));
    let connection = client.get_connection().await.unwrap();
    let (asked, mut updates) = connection.open_call::<Observe>(None, options).await.unwrap();
    asked.finish();
    let error = updates.next().await.unwrap_err().to_string();
    assert!(error.contains("upgrade the client"), "{error}");
}
