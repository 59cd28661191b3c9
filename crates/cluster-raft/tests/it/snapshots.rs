//! Snapshots: whole, resumed, and throttled.

use bytes::Bytes;
use cluster_raft::{RaftId, RaftNode};
use raft_kv::change::{Nothing, Types};
use raft_kv::node::Node;

use crate::{group, put, stop, until};

const MIB: usize = 1024 * 1024;

/// Writes this many values of 1 MiB, and purges them from the log.
pub(crate) async fn fill(leader: &RaftNode<Types>, values: u8) {
    for number in 0..values {
        let value = Bytes::from(vec![number; MIB]);
        leader.client_write(put(&number.to_string(), value)).await.expect("written");
    }
    let last = leader.metrics().borrow().last_log_index.expect("a log");
    leader.trigger().snapshot().await.expect("asked for");
    let has_snapshot = async || leader.metrics().borrow().snapshot.is_some_and(|id| id.index == last);
    until("there is a snapshot", has_snapshot).await;
    leader.trigger().purge_log(last).await.expect("asked for");
    until("the log is gone", async || leader.metrics().borrow().purged.is_some_and(|id| id.index == last)).await;
}

async fn has_all(node: &Node, values: u8) -> bool {
    for number in 0..values {
        let value = node.machine().get(number.to_string()).await.expect("read");
        if value != Some(Bytes::from(vec![number; MIB])) {
            return false;
        }
    }
    true
}

fn b() -> RaftId {
    "b".parse().expect("a name")
}

/// The second member joins after the log entries that it needs were purged.
#[tokio::test]
async fn a_late_learner_gets_a_snapshot() {
    let nodes = group(&["a", "b"], |builder| builder).await;
    let (leader, late) = (nodes[0].1.raft(), &nodes[1].1);
    fill(leader, 20).await;
    leader.add_learner(b(), Nothing::new(), true).await.expect("it learns");
    until("all is there", async || has_all(late, 20).await).await;
    until("it has said so", async || leader.traffic().snapshots_sent == 1).await;
    let (sent, received) = (leader.traffic(), late.raft().traffic());
    assert_eq!((sent.snapshots_sent, received.snapshots_received, received.snapshots_resumed), (1, 1, 0));
    assert_eq!(sent.snapshot_bytes_sent, received.snapshot_bytes_received);
    assert!(sent.snapshot_bytes_sent > 20 * MIB as u64);
    stop(nodes).await;
}

/// The connection is closed halfway. Data that has arrived is not sent again. The rate limit makes the transfer slow
/// enough to interrupt.
#[tokio::test]
async fn a_transfer_that_broke_off_goes_on() {
    let nodes = group(&["a", "b"], |builder| builder.snapshot_rate(10 * MIB as u64)).await;
    let (leader, late) = (nodes[0].1.raft(), &nodes[1].1);
    fill(leader, 20).await;
    leader.add_learner(b(), Nothing::new(), false).await.expect("it will learn");
    let received = || late.raft().traffic().snapshot_bytes_received;
    until("some of it is there", async || received() > 5 * MIB as u64).await;
    assert!(nodes[0].0.close_links(nodes[1].0.node()));
    until("all is there", async || has_all(late, 20).await).await;
    let traffic = late.raft().traffic();
    assert_eq!((traffic.snapshots_received, traffic.snapshots_resumed), (1, 1));
    let whole = 20 * MIB as u64..20 * MIB as u64 + 10_000;
    assert!(whole.contains(&traffic.snapshot_bytes_received), "{traffic:?}");
    stop(nodes).await;
}
