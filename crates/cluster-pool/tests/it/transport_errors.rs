//! An error of QUIC itself ends a link, and both nodes log it.

use std::time::Duration;

use cluster_pool::{Channel, PeerConfig, PoolConfig, Router, in_words, stream_fn};
use cluster_testkit::{LinkModel, TestCluster, Wire};
use tokio::io::AsyncWriteExt;
use tokio::time::{interval, timeout};

use crate::warnings::Warnings;

/// quinn-proto 0.11.19 provides the error: it miscounts the pieces of a stream whose long and short packets are unread.
#[tokio::test(start_paused = true)]
async fn a_link_that_ends_with_an_error_of_quic_is_logged_with_that_error() {
    let warnings = Warnings::listen();
    let never_reads = stream_fn(|_, stream| async move {
        let _kept = stream;
        std::future::pending().await
    });
    let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
    let router = Router::builder().on_stream(Channel(1), never_reads).build().unwrap();
    let server = cluster.node("server", router, PoolConfig::default());
    let caller = cluster.node("caller", Router::new(), PoolConfig::default());
    let peer = caller.peer(&server, PeerConfig::default());
    let mut stream = peer.open_stream(Channel(1), Duration::from_secs(1)).await.unwrap();
    let write_until_error = async {
        let mut pace = interval(Duration::from_millis(2));
        for len in [1_000, 20, 20].into_iter().cycle() {
            pace.tick().await;
            stream.write_all(&vec![0; len]).await?;
        }
        std::io::Result::Ok(())
    };
    let error = timeout(Duration::from_secs(60), write_until_error).await.unwrap().unwrap_err();
    assert!(in_words(&error).contains("too many gaps"), "{error:?}");
    crate::node::until("both nodes log it", || warnings.count("too many gaps") == 2).await;
}
