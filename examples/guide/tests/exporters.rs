//! The exporters that `docs/reference/metrics.md` names, installed as a program installs them, and scraped over HTTP.
#![cfg(unix)]

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use cluster_manager::{Channel, Cluster};
use cluster_raft::TrafficReport;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

async fn assert_serves_the_metrics(socket: &Path) -> Result<(), Box<dyn Error>> {
    let cluster = Cluster::local("a", &Cluster::local_authority("test")?).start().await?;
    cluster.metrics().await.record();
    let mut traffic = TrafficReport::default();
    traffic.appends = 7;
    traffic.record(Channel(20));

    let mut stream = UnixStream::connect(socket).await?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").await?;
    let mut page = String::new();
    tokio::time::timeout(Duration::from_secs(30), stream.read_to_string(&mut page)).await??;
    for wanted in [
        "# HELP cluster_members ",
        "cluster_members{node=\"a\",state=\"alive\"} 1\n",
        "# TYPE cluster_requests_total counter\n",
        "# HELP cluster_raft_appends_total ",
        "cluster_raft_appends_total{channel=\"20\"} 7\n",
    ] {
        assert!(page.contains(wanted), "{wanted:?} is not in:\n{page}");
    }
    Ok(())
}

#[tokio::test]
async fn the_exporter_of_metrics_0_25_serves_the_metrics() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let socket = dir.path().join("metrics");
    metrics_exporter_prometheus::PrometheusBuilder::new().with_http_uds_listener(&socket).install()?;
    assert_serves_the_metrics(&socket).await
}

#[tokio::test]
async fn the_exporter_of_metrics_0_24_serves_the_metrics() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let socket = dir.path().join("metrics");
    metrics_exporter_prometheus_0_18::PrometheusBuilder::new().with_http_uds_listener(&socket).install()?;
    assert_serves_the_metrics(&socket).await
}
