//! Committed entries arrive, whatever their size, and no member can impersonate another.

use std::collections::BTreeSet;
use tokio::time::Instant;

use bytes::Bytes;
use cluster_manager::{Cluster, request_fn, stream_fn};
use cluster_raft::openraft::raft::VoteRequest;
use cluster_raft::openraft::{Config, Vote};
use cluster_raft::{RaftBuilder, RaftId, StartError, config};
use raft_kv::change::{Nothing, Types};
use raft_kv::protocol::GROUP;
use raft_kv::store::Store;

use crate::{TIMEOUT, founder_stays, group, put, stop, until};

fn id(name: &str) -> RaftId {
    name.parse().expect("a name")
}

#[tokio::test]
async fn entries_of_every_size_reach_all() {
    let nodes = group(&["a", "b", "c"], founder_stays).await;
    let leader = nodes[0].1.raft();
    for name in ["b", "c"] {
        leader.add_learner(id(name), Nothing::new(), true).await.expect("it learns");
    }
    let voters: BTreeSet<RaftId> = ["a", "b", "c"].map(id).into();
    leader.change_membership(voters, false).await.expect("all vote");
    // Empty, small, too large to share an append, and too long for a message with these settings.
    for (number, len) in [0, 100, 1_500_000, 5_000_000].into_iter().enumerate() {
        let value = Bytes::from(vec![number as u8; len]);
        leader.client_write(put(&number.to_string(), value.clone())).await.expect("written");
        for (_cluster, node) in &nodes {
            let arrived = async || node.machine().get(number.to_string()).await.expect("read") == Some(value.clone());
            until("it is there", arrived).await;
        }
    }
    let traffic = leader.traffic();
    assert!(traffic.entries >= 8 && traffic.append_bytes > 13_000_000, "{traffic:?}");
    stop(nodes).await;
}

/// With these settings, the followers would miss a silent leader only after a minute. But the cluster knows that it has
/// left.
#[tokio::test]
async fn a_leader_that_is_gone_is_followed_at_once() {
    let slow_elections = |builder: RaftBuilder| {
        builder.config(Config { election_timeout_min: 60_000, election_timeout_max: 61_000, ..config() })
    };
    let mut nodes = group(&["a", "b", "c"], slow_elections).await;
    let leader = nodes[0].1.raft();
    for name in ["b", "c"] {
        leader.add_learner(id(name), Nothing::new(), true).await.expect("it learns");
    }
    leader.change_membership(BTreeSet::from(["a", "b", "c"].map(id)), false).await.expect("all vote");
    leader.client_write(put("k", "before")).await.expect("written");
    for (_cluster, node) in &nodes[1..] {
        let raft = node.raft();
        let ready = async || {
            let metrics = raft.metrics().borrow().clone();
            metrics.membership_config.membership().voter_ids().count() == 3 && metrics.current_leader == Some(id("a"))
        };
        until("it votes", ready).await;
    }
    let (former, _node) = nodes.remove(0);
    assert!(former.shutdown(TIMEOUT).await.is_clean());
    let leads = async |at: usize| nodes[at].1.raft().current_leader().await == Some(nodes[at].1.raft().id());
    until("another one leads", async || leads(0).await || leads(1).await).await;
    let next = if leads(0).await { &nodes[0] } else { &nodes[1] };
    next.1.raft().client_write(put("k", "after")).await.expect("written");
    stop(nodes).await;
}

/// A member with its own certificate asks the group to vote for another member.
#[tokio::test]
async fn nobody_speaks_for_another() {
    let nodes = group(&["a", "b"], |builder| builder).await;
    let (a, b) = (&nodes[0], &nodes[1]);
    let before = a.1.raft().metrics().borrow().vote;
    let forged = VoteRequest::<RaftId> { vote: Vote::new(1_000, id("c")), last_log_id: None };
    let mut body = vec![1];
    body.extend(postcard::to_vec(&forged).expect("written"));
    let error = b.0.request(a.0.node(), GROUP, body, TIMEOUT).await.expect_err("refused").to_string();
    assert!(error.contains("b claims to be another member"), "{error}");
    for (body, why) in
        [(vec![], "it is empty"), (vec![9, 9], "unknown request kind 9"), (vec![0, 200], "it is damaged")]
    {
        let error = b.0.request(a.0.node(), GROUP, body, TIMEOUT).await.expect_err("refused").to_string();
        assert!(error.contains(why), "{error}");
    }
    assert_eq!(a.1.raft().metrics().borrow().vote, before);
    stop(nodes).await;
}

/// The membership knows this, so no timeout is needed.
#[tokio::test]
async fn a_non_member_is_unreachable_at_once() {
    use cluster_raft::openraft::error::RPCError;
    use cluster_raft::openraft::network::RPCOption;
    use cluster_raft::openraft::{RaftNetwork, RaftNetworkFactory};

    let nodes = group(&["a"], |builder| builder).await;
    let mut network = nodes[0].1.raft().network();
    let mut target = RaftNetworkFactory::<Types>::new_client(&mut network, id("gone"), &Nothing::new()).await;
    let (began, request) = (Instant::now(), VoteRequest { vote: Vote::new(7, id("a")), last_log_id: None });
    let error = RaftNetwork::<Types>::vote(&mut target, request, RPCOption::new(TIMEOUT)).await.expect_err("nobody");
    assert!(matches!(error, RPCError::Unreachable(_)) && began.elapsed() < TIMEOUT / 4, "{error}");
    assert!(error.to_string().contains("gone is not a live member"), "{error}");
    stop(nodes).await;
}

#[tokio::test]
async fn a_channel_has_one_group_and_a_group_ends_with_its_node() {
    let nodes = group(&["a"], |builder| builder).await;
    let (cluster, node) = &nodes[0];
    let (log, machine) = Store::over(redb::backends::InMemoryBackend::new()).expect("a store").halves();
    let taken = RaftBuilder::new(cluster, GROUP).start::<Types, _, _>(log, machine).await;
    assert!(matches!(taken, Err(StartError::ChannelTaken(_))), "{taken:?}");
    let raft = node.raft().clone();
    assert_eq!((raft.id(), raft.cluster().is_some()), (id("a"), true));
    stop(nodes).await;
    until("Raft has ended", async || raft.metrics().borrow().running_state.is_err()).await;
    assert!(raft.cluster().is_none(), "who holds a part of the group keeps no node alive");
}

#[tokio::test]
async fn a_group_that_finds_its_streams_taken_leaves_no_handler_behind() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let cluster = Cluster::local("a", &authority).start().await.expect("it starts");
    cluster.router().on_stream(GROUP, stream_fn(|_, _| async {})).expect("it is free");
    let (log, machine) = Store::over(redb::backends::InMemoryBackend::new()).expect("a store").halves();
    let taken = RaftBuilder::new(&cluster, GROUP).start::<Types, _, _>(log, machine).await;
    assert!(matches!(taken, Err(StartError::ChannelTaken(_))), "{taken:?}");
    assert_eq!(cluster.router().on_request(GROUP, request_fn(|_, body| async { Ok(body) })), Ok(()));
}

#[test]
fn every_metric_has_a_description() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || cluster_raft::TrafficReport::default().record(GROUP));
    let page = recorder.handle().render();
    assert!(page.contains("# HELP cluster_raft_appends_total "), "{page}");
    assert_eq!(page.matches("# HELP ").count(), page.matches("# TYPE ").count(), "{page}");
}
