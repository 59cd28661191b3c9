//! What a server of shards announces, as 0.9.0 does. The bytes follow from `docs/dev/wire.md`.

use super::*;
use crate::Cluster;
use crate::cluster::internal::ClusterInternals;

#[tokio::test]
async fn announcements_have_the_bytes_of_0_9_0() {
    let cluster = Cluster::local("a", &Cluster::local_authority("test").unwrap()).start().await.unwrap();
    let host = cluster.shard_host("g").unwrap();
    let said =
        Announcement { version: 1, count: 300, weight: 2, owned: vec![3, 4], moves: 5, problem: Some("p".into()) };
    let bytes = b"\x01\xac\x02\x02\x02\x03\x04\x05\x01\x01p";
    host.announce(Some(&said));
    host.announce_store(vec![7]);
    set_drained(&host.leading, true);

    let entries = host.leading.directory.keys().scan("");
    let announced: Vec<(&str, &[u8])> = entries.iter().map(|entry| (&*entry.key, &*entry.value)).collect();
    let recorded: [(&str, &[u8]); 4] =
        [("drained", b""), ("shards/g\0", bytes), ("store/g\0", &[7]), ("strict/g\0", &[1])];
    assert_eq!(announced, recorded);
    assert_eq!(Announcement::decode(bytes), Some(said));
}
