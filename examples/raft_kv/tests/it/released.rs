//! A data directory of each release, whose process was killed after its last write, opens whole.

use std::path::Path;
use std::time::Duration;

use cluster_manager::Cluster;
use cluster_manager::internal::StateFile;
use cluster_manager::internal::state_file::Loaded;
use cluster_raft::openraft::RaftLogReader;
use raft_kv::node::Replica;
use raft_kv::protocol::{Answer, Asked, Operation};
use raft_kv::store::Store;

/// It was written through openraft 0.9.
#[tokio::test]
async fn the_data_of_0_2_0_opens() {
    assert_opens("0.2.0").await;
}

/// The first that was written through openraft 0.10.
#[tokio::test]
async fn the_data_of_0_3_0_opens() {
    assert_opens("0.3.0").await;
}

async fn assert_opens(release: &str) {
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../dev/stored/{release}/raft_kv"));
    let dir = tempfile::tempdir().expect("a directory");
    for file in ["store.redb", "members.json"] {
        std::fs::copy(stored.join(file), dir.path().join(file)).expect("copied");
    }
    let members = StateFile::new(dir.path().join("members.json"), "prod".parse().unwrap(), "a".parse().unwrap());
    assert_eq!(members.load().expect("it is read"), Loaded::Peers(Vec::new()));
    let store = Store::open(dir.path()).expect("it opens");
    // The members, the leader's first entry, and seven changes.
    assert_eq!(store.halves().0.try_get_log_entries(0..).await.expect("the log is read").len(), 9);
    let vote = store.halves().0.read_vote().await.expect("the vote is read");
    assert!(vote.is_some_and(|vote| vote.committed), "the node was the leader");

    let authority = Cluster::local_authority("prod").expect("an authority");
    let cluster = Cluster::local("a", &authority).start().await.expect("it starts");
    let node = Replica::start(&cluster, &store).await.expect("it starts");
    let long = "x".repeat(5_000);
    let values = [("colour", "blue"), ("size", "42"), ("grüße", &long), ("last", "written")];
    for (key, value) in
        values.map(|(key, value)| (key, Some(value.to_owned().into()))).into_iter().chain([("gone", None)])
    {
        let get = async {
            loop {
                // Refused until the node has elected itself, which it does only if it finds itself among the voters.
                match node.answer(Asked { operation: Operation::Get(key.to_owned()), forwarded: false }).await {
                    Ok(answer) => return answer,
                    Err(_no_leader) => tokio::task::yield_now().await,
                }
            }
        };
        let answer = tokio::time::timeout(Duration::from_secs(30), get).await.expect("a leader");
        assert_eq!(answer, Answer::Value(value), "{key}");
    }
    node.stop().await;
}
