//! Committed entries arrive, whatever their size, and a group has a channel of its own for as long as its node lives.

use bytes::Bytes;
use cluster_manager::{request_fn, stream_fn};
use cluster_raft::openraft::async_runtime::WatchReceiver;
use cluster_raft::openraft::errors::RPCError;
use cluster_raft::openraft::network::RPCOption;
use cluster_raft::openraft::raft::VoteRequest;
use cluster_raft::openraft::{RaftNetworkFactory, RaftNetworkV2, Vote};
use cluster_raft::{Encoding, RaftBuilder, StartError};
use futures_util::future::join_all;
use raft_kv::change::Nothing;
use raft_kv::protocol::GROUP;
use tokio::time::Instant;

use crate::memory::Memory;
use crate::{Settings, TIMEOUT, clusters, found, founder_stays, has, id, put, replica, stop, until};

#[tokio::test]
async fn entries_of_every_size_reach_all_in_both_encodings() {
    let encodings: [Settings; 2] = [founder_stays, |builder| founder_stays(builder).encoding(Encoding::MessagePack)];
    for settings in encodings {
        let all = clusters::<3>().await;
        let nodes = join_all(all.iter().map(|cluster| replica(cluster, settings))).await;
        found(&nodes[0], &all).await;
        let leader = nodes[0].raft();
        // Empty, small, too large to share an append, and too long for a message with these settings.
        for (number, len) in [0, 100, 1_500_000, 5_000_000].into_iter().enumerate() {
            let value = Bytes::from(vec![number as u8; len]);
            leader.client_write(put(&number.to_string(), value.clone())).await.expect("written");
            for node in &nodes {
                has(node, &number.to_string(), &value).await;
            }
        }
        let traffic = leader.traffic();
        assert!(traffic.entries >= 8 && traffic.append_bytes > 13_000_000, "{traffic:?}");
        stop(all).await;
    }
}

/// The membership knows this, so no timeout is needed.
#[tokio::test]
async fn a_non_member_is_unreachable_at_once() {
    let all = clusters::<1>().await;
    let node = replica(&all[0], |builder| builder).await;
    let mut target = node.raft().network().new_client(id("gone"), &Nothing::new()).await;
    let began = Instant::now();
    let request = VoteRequest::new(Vote::new(7, id("a")), None);
    let error = target.vote(request, RPCOption::new(TIMEOUT)).await.expect_err("nobody");
    assert!(matches!(error, RPCError::Unreachable(_)) && began.elapsed() < TIMEOUT / 4, "{error}");
    assert!(error.to_string().contains("gone is not a live member"), "{error}");
    stop(all).await;
}

#[tokio::test]
async fn a_channel_has_one_group_and_a_group_ends_with_its_node() {
    let all = clusters::<1>().await;
    let node = replica(&all[0], |builder| builder).await;
    found(&node, &all).await;
    let taken = Memory::default().start(RaftBuilder::new(&all[0], GROUP)).await;
    assert!(matches!(taken, Err(StartError::ChannelTaken(_))), "{taken:?}");
    let raft = node.raft();
    assert_eq!((raft.id(), raft.cluster().is_some()), (id("a"), true));
    stop(all).await;
    until("Raft has ended", async || raft.metrics().borrow_watched().running_state.is_err()).await;
    assert!(raft.cluster().is_none(), "who holds a part of the group keeps no node alive");
}

#[tokio::test]
async fn a_group_that_finds_its_streams_taken_leaves_no_handler_behind() {
    let [cluster] = clusters().await;
    cluster.router().on_stream(GROUP, stream_fn(|_, _| async {})).expect("it is free");
    let taken = Memory::default().start(RaftBuilder::new(&cluster, GROUP)).await;
    assert!(matches!(taken, Err(StartError::ChannelTaken(_))), "{taken:?}");
    assert_eq!(cluster.router().on_request(GROUP, request_fn(|_, body| async { Ok(body) })), Ok(()));
}

#[test]
fn the_given_recorder_gets_every_metric_with_a_description() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let mut traffic = cluster_raft::TrafficReport::default();
    traffic.appends = 7;
    traffic.record(GROUP, &recorder);
    let page = recorder.handle().render();
    assert!(page.contains("cluster_raft_appends_total{channel=\"20\"} 7\n"), "{page}");
    assert!(page.contains("# HELP cluster_raft_appends_total "), "{page}");
    assert_eq!(page.matches("# HELP ").count(), page.matches("# TYPE ").count(), "{page}");
}
