//! How one leader follows another: by a handover, by an early election, and not because a member returns.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::{Context, HandlerError, request_fn};
use cluster_raft::openraft::network::RPCOption;
use cluster_raft::openraft::raft::VoteRequest;
use cluster_raft::openraft::{Config, RaftNetworkFactory, RaftNetworkV2, ReadPolicy, Vote, vote};
use cluster_raft::{RaftBuilder, config};
use cluster_testkit::net::{Latency, LinkModel};
use cluster_testkit::{Nemesis, SimNode, Simulation};
use outside_tools::first_of;
use raft_kv::Failure;
use raft_kv::change::{LogTypes, Nothing};
use raft_kv::node::Replica;
use raft_kv::protocol::GROUP;

use crate::{TIMEOUT, clusters, found, has, id, patient, replica, store, until, write};

const S: Duration = Duration::from_secs(1);

fn only_by_handover(builder: RaftBuilder) -> RaftBuilder {
    builder.config(patient()).early_elections(false)
}

#[tokio::test]
async fn a_leader_that_stops_hands_over_to_a_voter_that_may_stand() {
    for (unwilling, successor) in [(1, 2), (2, 1)] {
        let all = clusters::<3>().await;
        let nodes = futures_util::future::join_all(all.iter().map(|cluster| replica(cluster, only_by_handover))).await;
        found(&nodes[0], &all).await;
        nodes[unwilling].raft().enable_elect(false);
        write(&nodes[0], "k", vec![1]).await.expect("written");
        nodes[0].stop().await;
        assert_eq!(nodes[0].status().leader, Some(nodes[successor].raft().id()), "it has waited for that");
        let report = all[0].shutdown(TIMEOUT).await;
        assert!(report.is_clean(), "{report}");
        has(&nodes[successor], "k", &[1]).await;
        until("it writes", async || write(&nodes[successor], "k", vec![2]).await.is_ok()).await;
        has(&nodes[unwilling], "k", &[2]).await;
    }
}

#[tokio::test]
async fn a_leader_whose_node_shuts_down_hands_over() {
    for is_restart in [false, true] {
        let all = clusters::<3>().await;
        let nodes = futures_util::future::join_all(all.iter().map(|cluster| replica(cluster, only_by_handover))).await;
        found(&nodes[0], &all).await;
        nodes[1].raft().enable_elect(false);
        write(&nodes[0], "k", vec![1]).await.expect("written");
        let report = match is_restart {
            true => all[0].shutdown_to_restart(60 * S, TIMEOUT).await,
            false => all[0].shutdown(TIMEOUT).await,
        };
        assert!(report.is_clean(), "{report}");
        assert_eq!(nodes[0].status().leader, Some(id("c")), "it has waited for that");
        until("it writes", async || write(&nodes[2], "k", vec![2]).await.is_ok()).await;
        tokio::time::timeout(TIMEOUT, nodes[0].failed()).await.expect("Raft ends with its node");
    }
}

/// The question whether "b" would lead has a timeout of a minute.
#[tokio::test]
async fn a_handover_that_hangs_holds_up_neither_the_shutdown_nor_the_end_of_raft() {
    let all = clusters::<2>().await;
    let (a, _b) = (replica(&all[0], only_by_handover).await, replica(&all[1], only_by_handover).await);
    found(&a, &all).await;
    all[1].router().remove(GROUP);
    all[1].router().on_request(GROUP, request_fn(|_, _| std::future::pending())).expect("it is free");
    tokio::time::timeout(TIMEOUT, all[0].shutdown(S)).await.expect("it keeps its own timeout");
    tokio::time::timeout(TIMEOUT, a.failed()).await.expect("Raft ends with its node");
}

/// "b" and "c" do what they would after a wrong report that "a" has ended, and "a" hears nothing of it.
#[tokio::test]
async fn a_read_under_a_lease_is_not_stale_after_an_early_election() {
    let all = clusters::<3>().await;
    let start = |cluster| replica(cluster, |builder| builder.config(Config { enable_heartbeat: false, ..patient() }));
    let nodes = futures_util::future::join_all(all.iter().map(start)).await;
    found(&nodes[0], &all).await;
    write(&nodes[0], "k", vec![1]).await.expect("written");
    tokio::join!(has(&nodes[1], "k", &[1]), has(&nodes[2], "k", &[1]));
    let (a, term) = (nodes[0].raft(), nodes[0].status().term);
    a.ensure_linearizable(ReadPolicy::LeaseRead).await.expect("it leads");

    all[0].router().remove(GROUP);
    nodes[1].raft().trigger().elect(false).await.expect("it runs");
    until("b stands", async || nodes[1].status().term > term).await;
    nodes[2].raft().trigger().elect(false).await.expect("it runs");
    until("c leads", async || write(&nodes[2], "k", vec![2]).await.is_ok()).await;

    let lease = || ReadPolicy::LeaseRead;
    // Together, because the first heartbeat tells "a" of its successor.
    let reads = async {
        let (one, two, three, four) = tokio::join!(
            a.ensure_linearizable(lease()),
            a.get_read_log_id(lease()),
            a.get_read_linearizer(lease()),
            a.get_local_read_linearizer(lease()),
        );
        [one.is_ok(), two.is_ok(), three.is_ok(), four.is_ok()]
    };
    assert_eq!(tokio::time::timeout(TIMEOUT, reads).await, Ok([false; 4]));
}

#[tokio::test]
async fn without_early_elections_a_read_under_a_lease_asks_nobody() {
    let all = clusters::<2>().await;
    let (a, b) = (replica(&all[0], only_by_handover).await, replica(&all[1], only_by_handover).await);
    found(&a, &all).await;
    write(&a, "k", vec![1]).await.expect("written");
    b.stop().await;
    let read = tokio::time::timeout(TIMEOUT, a.raft().ensure_linearizable(ReadPolicy::LeaseRead)).await;
    read.expect("at once").expect("the lease lasts a minute");
}

#[tokio::test]
async fn a_leader_without_a_successor_goes_on_leading() {
    let all = clusters::<2>().await;
    let (a, b) = (replica(&all[0], only_by_handover).await, replica(&all[1], only_by_handover).await);
    found(&a, &all).await;
    assert_eq!(b.raft().hand_over().await, None, "it does not lead");
    b.raft().enable_elect(false);
    assert_eq!(a.raft().hand_over().await, None);
    write(&a, "k", vec![1]).await.expect("it still leads");
    b.raft().enable_elect(true);
    assert_eq!(a.raft().hand_over().await, Some(id("b")));
}

#[tokio::test]
async fn a_voter_without_ticks_may_stand() {
    let all = clusters::<2>().await;
    let a = replica(&all[0], only_by_handover).await;
    let _b = replica(&all[1], |builder| builder.config(Config { enable_tick: false, ..patient() })).await;
    found(&a, &all).await;
    assert_eq!(a.raft().hand_over().await, Some(id("b")));
}

/// Answers as a member of 0.9.0 on openraft 0.9 does: it takes every append, and refuses the kinds 3 to 6.
fn answer_as_openraft_0_9(cluster: &cluster_manager::Cluster) {
    let answer = request_fn(|_context: Context, body: Bytes| async move {
        match body[0] {
            0 | 2 => Ok(Bytes::from_static(&[0, 0])),
            kind => Err(HandlerError::rejected(format!(
                "its message cannot be decoded: unknown request kind {kind}: the sender runs a newer version"
            ))),
        }
    });
    cluster.router().on_request(GROUP, answer).expect("it is free");
}

/// Otherwise a node could never stand while it needs such members for a majority.
#[tokio::test]
async fn a_member_without_pre_vote_counts_as_granting_it_but_a_missing_one_does_not() {
    let [a, b] = clusters().await;
    let node = replica(&a, only_by_handover).await;
    answer_as_openraft_0_9(&b);
    let granted = async |name| {
        let mut target = node.raft().network().new_client(id(name), &Nothing::new()).await;
        let reply = target.pre_vote(VoteRequest::new(Vote::new(1, id("a")), None), RPCOption::new(TIMEOUT)).await;
        reply.is_ok_and(|reply| reply.vote_granted)
    };
    assert_eq!((granted("b").await, granted("gone").await), (true, false));
}

#[tokio::test]
async fn a_leader_goes_on_leading_if_a_majority_knows_no_handover() {
    let all = clusters::<4>().await;
    let a = replica(&all[0], only_by_handover).await;
    let _willing = replica(&all[1], only_by_handover).await;
    answer_as_openraft_0_9(&all[2]);
    answer_as_openraft_0_9(&all[3]);
    found(&a, &all[..1]).await;
    for name in ["b", "c", "d"] {
        a.raft().add_learner(id(name), Nothing::new(), true).await.expect("it learns");
    }
    a.raft().change_membership(BTreeSet::from(["a", "b", "c", "d"].map(id)), false).await.expect("all vote");
    // A handover that has begun would wait for its successor for minutes.
    assert_eq!(tokio::time::timeout(TIMEOUT, a.raft().hand_over()).await, Ok(None));
    write(&a, "k", vec![1]).await.expect("it still leads");
}

#[tokio::test]
async fn a_leader_that_leaves_without_a_handover_is_followed_at_once() {
    let all = clusters::<3>().await;
    let start = |cluster| replica(cluster, |builder| builder.config(patient()));
    let nodes = futures_util::future::join_all(all.iter().map(start)).await;
    found(&nodes[0], &all).await;
    write(&nodes[0], "k", vec![1]).await.expect("written");
    tokio::join!(has(&nodes[1], "k", &[1]), has(&nodes[2], "k", &[1]));
    nodes[0].raft().shutdown().await.expect("Raft ends, and hands nothing over");
    assert!(all[0].shutdown(TIMEOUT).await.is_clean());
    let writes = async |at: usize| write(&nodes[at], "k", vec![2]).await.is_ok();
    until("another one leads", async || writes(1).await || writes(2).await).await;
}

/// The second attempt of one voter can cross the first heartbeat of the other, which deposes it. On these paths, the
/// dial between the two and the first election take as long as that attempt waits.
#[test]
fn early_elections_that_cross_on_a_slow_path_are_repeated() {
    let serve = |node: SimNode| async move {
        let cluster = node.start(node.builder()).await?;
        let serving = Replica::start_as(&cluster, &store(), |builder| builder.config(patient())).await?;
        if *cluster.node() == node.names()[0] {
            node.sleep(3 * S).await;
            serving.found(&node.names()).await?;
        }
        node.expose(serving);
        std::future::pending::<Result<(), Failure>>().await
    };
    let kill = async |nemesis: Nemesis| {
        let status = |at: usize| nemesis.nodes()[at].exposed::<Replica>().map(|node| node.status()).ok_or("no store");
        let former = status(1)?.leader.ok_or("no first leader")?;
        nemesis.crash(0).await?;
        nemesis.sleep(4 * S).await;
        match [status(0)?.leader, status(1)?.leader] {
            [Some(one), Some(other)] if one == other && one != former => Ok::<_, Failure>(()),
            leaders => Err(format!("no successor: {leaders:?}").into()),
        }
    };
    for one_way in first_of(1, [7, 8].map(Duration::from_millis)) {
        let path = LinkModel::lan().with_latency(Latency::Constant(one_way));
        Simulation::new(3).over(path).system(serve).nemesis(6 * S..11 * S, kill).then_quiet(10 * S).seeds(0..1).run();
    }
}

#[tokio::test]
async fn nobody_speaks_for_another_and_nonsense_is_refused() {
    let [a, b] = clusters().await;
    let node = replica(&a, only_by_handover).await;
    let forged: Vote<vote::leader_id_adv::LeaderId<u64, _>> = Vote::new(1_000, id("c"));
    let with = |kind, rest: Vec<u8>| [vec![kind], rest].concat();
    let vote = postcard::to_vec(&VoteRequest::<LogTypes>::new(forged, None)).expect("written");
    let lead = postcard::to_vec(&(forged, id("a"), None::<u8>)).expect("written");
    let append = postcard::to_vec(&(forged, None::<u8>, None::<u8>)).expect("written");
    for (body, why) in [
        (with(0, append.clone()), "b claims to be another member"),
        (with(1, vote.clone()), "b claims to be another member"),
        (with(3, with(0, append)), "b claims to be another member"),
        (with(4, vote), "b claims to be another member"),
        (with(6, lead), "b claims to be another member"),
        (vec![1, 1, 1, b'b', 0, 0, 1, 200], "it is damaged"),
        (vec![], "it is empty"),
        (vec![3], "it is damaged"),
        (vec![3, 3, 0], "it is damaged"),
        (vec![6, 200], "it is damaged"),
        (vec![9], "unknown request kind 9"),
    ] {
        let error = b.request(a.node(), GROUP, body, TIMEOUT).await.expect_err("refused").to_string();
        assert!(error.contains(why), "{error}");
    }
    assert_eq!(node.status().term, 0);
}

/// The test speaks for the leader "a", for its successor "c", and for "b", which may be elected in between. A successor
/// names its leader, so the voter need not have heard of the handover. One of 0.9.0 on the alpha of openraft does not.
#[tokio::test]
async fn a_late_handover_does_not_override_the_lease_of_a_later_leader() {
    type Ballot = Vote<vote::leader_id_adv::LeaderId<u64, cluster_raft::RaftId>>;
    for (is_named, is_late, leader) in [(false, false, "c"), (false, true, "b"), (true, false, "c"), (true, true, "b")]
    {
        let [a, b, c, d] = clusters().await;
        let voter = replica(&d, only_by_handover).await;
        let send = async |from: &cluster_manager::Cluster, body: Result<Vec<u8>, postcard::SerializerError<_, _>>| {
            from.request(d.node(), GROUP, body.expect("written"), TIMEOUT).await.expect("answered")
        };
        let heartbeat = |vote: Ballot| postcard::to_vec(&(0_u8, vote, None::<u8>, None::<u8>));
        let first = Ballot::new_committed(1, id("a"));
        send(&a, heartbeat(first)).await;
        if !is_named {
            send(&a, postcard::to_vec(&(6_u8, first, id("c"), None::<u8>))).await;
        }
        send(if is_late { &b } else { &a }, heartbeat(if is_late { Ballot::new_committed(2, id("b")) } else { first }))
            .await;
        let vote = (1_u8, Ballot::new(2, id("c")), None::<u8>, true);
        send(&c, if is_named { postcard::to_vec(&(vote, first)) } else { postcard::to_vec(&vote) }).await;
        let held = voter.raft().with_raft_state(|state| *state.vote_ref()).await.expect("it runs");
        assert_eq!(held.leader_id.node_id, id(leader));
    }
}

fn a_follower_is_cut_off(pre_vote: bool) -> Simulation {
    let serve = move |node: SimNode| async move {
        let cluster = node.start(node.builder()).await?;
        let config = if pre_vote { config() } else { Config { enable_pre_vote: Some(false), ..config() } };
        let serving = Replica::start_as(&cluster, &store(), |builder| builder.config(config)).await?;
        serving.found(&node.names()).await?;
        node.expose(serving);
        std::future::pending::<Result<(), Failure>>().await
    };
    let cut = async |nemesis: Nemesis| {
        let status = |at: usize| nemesis.nodes()[at].exposed::<Replica>().map(|node| node.status()).ok_or("no store");
        let before = status(0)?;
        let follower = usize::from(before.leader == Some(before.node));
        nemesis.isolate(follower).await?;
        nemesis.sleep(3 * S).await;
        nemesis.heal().await?;
        nemesis.sleep(3 * S).await;
        match status(follower)? {
            after if (after.leader, after.term) == (before.leader, before.term) => Ok::<_, Failure>(()),
            after => Err(format!("the leader was deposed: {before:?}, then {after:?}").into()),
        }
    };
    Simulation::new(3).system(serve).nemesis(4 * S..11 * S, cut).then_quiet(10 * S).seeds(0..1)
}

#[test]
fn a_member_that_returns_does_not_depose_the_leader() {
    a_follower_is_cut_off(true).run();
    let without = a_follower_is_cut_off(false).try_run().expect_err("without pre-vote, it does");
    assert!(without.findings.iter().any(|finding| finding.to_string().contains("was deposed")), "{without}");
}
