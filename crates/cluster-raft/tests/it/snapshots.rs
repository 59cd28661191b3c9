//! Snapshots: whole, resumed, throttled, and refused.

use std::io;

use bytes::Bytes;
use cluster_raft::openraft::async_runtime::WatchReceiver;
use cluster_raft::{Encoding, RaftBuilder, config};
use outside_tools::wait::bounded;
use raft_kv::change::Nothing;
use raft_kv::node::Replica;
use raft_kv::protocol::GROUP;

use crate::{Settings, TIMEOUT, clusters, found, id, put, replica, stop, store, until};

const MIB: usize = 1024 * 1024;

/// Writes this many values of 1 MiB at a node that leads alone, and purges them from its log.
async fn fill(leader: &Replica, values: u8) {
    let raft = leader.raft();
    let mut last = 0;
    for number in 0..values {
        let value = Bytes::from(vec![number; MIB]);
        last = raft.client_write(put(&number.to_string(), value)).await.expect("written").log_id.index;
    }
    until("it is applied", async || leader.status().applied == last).await;
    raft.trigger().snapshot().await.expect("asked for");
    let has_snapshot = async || raft.metrics().borrow_watched().snapshot.is_some_and(|id| id.index == last);
    until("there is a snapshot", has_snapshot).await;
    raft.trigger().purge_log(last).await.expect("asked for");
    until("the log is gone", async || leader.status().purged == last).await;
}

async fn has_all(node: &Replica, values: u8) -> bool {
    for number in 0..values {
        let value = node.machine().value(number.to_string()).await.expect("read");
        if value != Some(Bytes::from(vec![number; MIB])) {
            return false;
        }
    }
    true
}

/// The second member joins after the log entries that it needs were purged.
#[tokio::test]
async fn a_late_learner_gets_a_snapshot() {
    let rows: [(Settings, u8); 2] = [(|builder| builder, 20), (|builder| builder.encoding(Encoding::MessagePack), 2)];
    for (settings, values) in rows {
        let all = clusters::<2>().await;
        let leader = replica(&all[0], settings).await;
        let late = replica(&all[1], settings).await;
        found(&leader, &all[..1]).await;
        fill(&leader, values).await;
        leader.raft().add_learner(id("b"), Nothing::new(), true).await.expect("it learns");
        until("all is there", async || has_all(&late, values).await).await;
        until("it has said so", async || leader.raft().traffic().snapshots_sent == 1).await;
        let sent = leader.raft().traffic();
        let received = late.raft().traffic();
        assert_eq!((sent.snapshots_sent, received.snapshots_received, received.snapshots_resumed), (1, 1, 0));
        assert_eq!(sent.snapshot_bytes_sent, received.snapshot_bytes_received);
        assert!(sent.snapshot_bytes_sent > u64::from(values) * MIB as u64);
        stop(all).await;
    }
}

/// The connection is closed halfway. Data that has arrived is not sent again. The rate limit makes the transfer slow
/// enough to interrupt.
#[tokio::test]
async fn a_transfer_that_broke_off_goes_on() {
    let all = clusters::<2>().await;
    let leader = replica(&all[0], |builder| builder.snapshot_rate(10 * MIB as u64)).await;
    let late = replica(&all[1], |builder| builder).await;
    found(&leader, &all[..1]).await;
    fill(&leader, 20).await;
    leader.raft().add_learner(id("b"), Nothing::new(), false).await.expect("it will learn");
    let received = || late.raft().traffic().snapshot_bytes_received;
    until("some of it is there", async || received() > 5 * MIB as u64).await;
    assert!(all[0].close_links(all[1].node()));
    until("all is there", async || has_all(&late, 20).await).await;
    until("it is counted", async || late.raft().traffic().snapshots_received > 0).await;
    let traffic = late.raft().traffic();
    assert_eq!((traffic.snapshots_received, traffic.snapshots_resumed), (1, 1));
    let whole = 20 * MIB as u64..20 * MIB as u64 + 10_000;
    assert!(whole.contains(&traffic.snapshot_bytes_received), "{traffic:?}");
    stop(all).await;
}

#[tokio::test]
async fn a_snapshot_without_room_is_sent_again_after_a_pause() {
    let all = clusters::<2>().await;
    let a = replica(&all[0], |builder| builder).await;
    found(&a, &all[..1]).await;
    fill(&a, 3).await;
    let ((log, machine), (tried, mut attempts)) = (store().halves(), tokio::sync::mpsc::channel(1));
    let receiving = machine.clone();
    let room = move || {
        // Only the first attempt finds the queue empty, and the disk full.
        let (is_full, room) = (tried.try_send(tokio::time::Instant::now()).is_ok(), receiving.room());
        async move { if is_full { Err(io::Error::other("the disk is full")) } else { room.await } }
    };
    let b = RaftBuilder::new(&all[1], GROUP).start(log, machine, room).await.expect("it takes part");
    a.raft().add_learner(id("b"), Nothing::new(), false).await.expect("it learns");
    until("it is installed", async || b.traffic().snapshots_received == 1).await;
    assert!(attempts.try_recv().expect("one failed").elapsed().as_secs() >= 1);
}

/// Otherwise the member would stand for election.
#[tokio::test]
async fn heartbeats_go_on_while_a_snapshot_waits_to_be_sent_again() {
    let all = clusters::<2>().await;
    let a = replica(&all[0], |builder| builder).await;
    found(&a, &all[..1]).await;
    fill(&a, 1).await;
    let (log, machine) = store().halves();
    let (tried, mut attempts) = tokio::sync::mpsc::channel(8);
    let room = move || {
        let _or_full = tried.try_send(());
        async { Err(io::Error::other("the disk is full")) }
    };
    let b = RaftBuilder::new(&all[1], GROUP).start(log, machine, room).await.expect("it takes part");
    a.raft().add_learner(id("b"), Nothing::new(), false).await.expect("it learns");
    bounded(TIMEOUT, "the first attempt", attempts.recv()).await;
    let before = a.raft().traffic().appends;
    bounded(TIMEOUT, "the second attempt", attempts.recv()).await;
    assert_eq!(b.current_leader().await, Some(id("a")));
    // One for each election timeout of the pause, at least.
    assert!(a.raft().traffic().appends - before >= 1_000_u64.div_ceil(config().election_timeout_min));
}
