//! Members on openraft 0.9 and 0.10 in one group, and snapshots between any two.

use std::io;

use cluster_raft::v0_10::RaftBuilder;
use cluster_raft::v0_10::openraft::async_runtime::WatchReceiver;
use cluster_raft::v0_10::openraft::network::{RPCOption, RaftNetworkV2};
use cluster_raft::v0_10::openraft::raft::VoteRequest;
use cluster_raft::v0_10::openraft::{RaftNetworkFactory, Vote};
use cluster_raft::{Encoding, openraft};
use futures_util::future::try_join_all;
use raft_kv::change::Nothing;
use raft_kv::node::{Node, Replica};
use raft_kv::protocol::GROUP;

use super::{clusters, found, has, id, patient, replica, store, write};
use crate::{MESSAGE_LEN_MAX, TIMEOUT, until};

async fn old(cluster: &cluster_manager::Cluster, encoding: Encoding) -> Node {
    let config =
        openraft::Config { election_timeout_min: 60_000, election_timeout_max: 61_000, ..cluster_raft::config() };
    Node::start_as(cluster, &store(), |builder| builder.config(config).encoding(encoding)).await.expect("it takes part")
}

async fn new(cluster: &cluster_manager::Cluster, encoding: Encoding) -> Replica {
    Replica::start_as(cluster, &store(), |builder| builder.config(patient()).encoding(encoding)).await.expect("it runs")
}

/// Every write needs both members. The longest value is too long for a message.
#[tokio::test]
async fn each_version_leads_the_other_in_both_encodings() {
    for (encoding, new_leads) in
        [Encoding::Auto, Encoding::MessagePack].into_iter().flat_map(|e| [(e, true), (e, false)])
    {
        let all = clusters::<2>().await;
        let (new, old) = (new(&all[0], encoding).await, old(&all[1], encoding).await);
        if new_leads {
            found(&new, &all).await
        } else {
            found(&old, &all).await
        }
        for len in [0, 5_000, MESSAGE_LEN_MAX + 1] {
            let written =
                if new_leads { write(&new, "k", vec![7; len]).await } else { write(&old, "k", vec![7; len]).await };
            written.expect("written");
            let value = vec![7; len];
            tokio::join!(has(&new, "k", &value), has(&old, "k", &value));
        }
    }
}

#[tokio::test]
async fn an_old_member_gets_appends_one_at_a_time_and_no_handover() {
    let all = clusters::<2>().await;
    let (new, old) = (new(&all[0], Encoding::Auto).await, old(&all[1], Encoding::Auto).await);
    found(&new, &all).await;
    let writer = async |writer: u8| {
        for round in 0..10 {
            new.raft().client_write(crate::put(&writer.to_string(), vec![round])).await?;
        }
        Ok::<_, raft_kv::Failure>(())
    };
    tokio::time::timeout(TIMEOUT, try_join_all((0..8).map(writer))).await.expect("in time").expect("written");
    has(&old, "7", &[9]).await;
    assert_eq!(new.raft().traffic().failures, 0);
    assert_eq!(new.raft().hand_over().await, None);
    write(&new, "k", vec![1]).await.expect("it still leads");
}

/// Otherwise a new member could never stand while the others are old.
#[tokio::test]
async fn an_old_member_counts_as_granting_a_pre_vote_but_a_missing_one_does_not() {
    let all = clusters::<2>().await;
    let (new, _old) = (new(&all[0], Encoding::Auto).await, old(&all[1], Encoding::Auto).await);
    let granted = async |name| {
        let mut target = new.raft().network().new_client(id(name), &Nothing::new()).await;
        let reply = target.pre_vote(VoteRequest::new(Vote::new(1, id("a")), None), RPCOption::new(TIMEOUT)).await;
        reply.is_ok_and(|reply| reply.vote_granted)
    };
    assert_eq!((granted("b").await, granted("gone").await), (true, false));
}

/// Leaves a value only in the snapshot of a node that leads alone.
pub(super) async fn purged(leader: &Replica) {
    write(leader, "k", vec![7; 3_000_000]).await.expect("written");
    let (raft, last) = (leader.raft(), leader.status().last);
    until("it is applied", async || leader.status().applied == last).await;
    raft.trigger().snapshot().await.expect("asked for");
    until("there is a snapshot", async || raft.metrics().borrow_watched().snapshot.is_some()).await;
    raft.trigger().purge_log(last).await.expect("asked for");
    until("the log is gone", async || leader.status().purged == last).await;
}

#[tokio::test]
async fn snapshots_go_from_new_to_new_to_old_and_from_old_to_new() {
    for encoding in [Encoding::Auto, Encoding::MessagePack] {
        let all = clusters::<5>().await;
        let (a, b, c) = (new(&all[0], encoding).await, new(&all[1], encoding).await, old(&all[2], encoding).await);
        found(&a, &all[..1]).await;
        purged(&a).await;
        for late in ["b", "c"] {
            a.raft().add_learner(id(late), Nothing::new(), false).await.expect("it learns");
        }
        let (d, e) = (old(&all[3], encoding).await, new(&all[4], encoding).await);
        found(&d, &all[3..4]).await;
        crate::snapshots::fill(d.raft(), 2).await;
        d.raft().add_learner(id("e"), Nothing::new(), false).await.expect("it learns");
        let (value, filled) = (vec![7; 3_000_000], vec![1; 1024 * 1024]);
        tokio::join!(has(&b, "k", &value), has(&c, "k", &value), has(&e, "1", &filled));
        let received = || [b.raft().traffic(), c.raft().traffic(), e.raft().traffic()].map(|it| it.snapshots_received);
        until("each came as a snapshot", async || received() == [1; 3]).await;
    }
}

#[tokio::test]
async fn a_snapshot_without_room_is_sent_again_after_a_pause() {
    let all = clusters::<2>().await;
    let a = replica(&all[0], |builder| builder).await;
    found(&a, &all[..1]).await;
    purged(&a).await;
    let ((log, machine), (tried, mut attempts)) = (store().halves(), tokio::sync::mpsc::channel(1));
    let receiving = machine.clone();
    let room = move || {
        // Only the first attempt finds the queue empty, and the disk full.
        let (is_full, room) = (tried.try_send(tokio::time::Instant::now()).is_ok(), receiving.room());
        async move { if is_full { Err(io::Error::other("the disk is full")) } else { room.await } }
    };
    #[cfg_attr(not(openraft_stable), expect(deprecated, reason = "it is still tested"))]
    let b = RaftBuilder::new(&all[1], GROUP).start(log, machine, room).await.expect("it takes part");
    a.raft().add_learner(id("b"), Nothing::new(), false).await.expect("it learns");
    until("it is installed", async || b.traffic().snapshots_received == 1).await;
    assert!(attempts.try_recv().expect("one failed").elapsed().as_secs() >= 1);
}
