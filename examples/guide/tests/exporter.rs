//! The exporter that `docs/reference/metrics.md` names, with its own server, beside a program's own metrics.
#![cfg(unix)]

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::{Channel, Cluster};
use cluster_raft::TrafficReport;
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

#[tokio::test]
async fn the_exporter_serves_the_metrics() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let socket = dir.path().join("metrics");
    let (recorder, server) = PrometheusBuilder::new().with_http_uds_listener(&socket).build()?;
    let recorder = Arc::new(recorder);
    metrics::set_global_recorder(Arc::clone(&recorder))?;

    let cluster = Cluster::local("a", &Cluster::local_authority("test")?).start().await?;
    cluster.metrics().await.record(&recorder);
    let mut traffic = TrafficReport::default();
    traffic.appends = 7;
    traffic.record(Channel(20), &recorder);
    metrics::counter!("orders_total").increment(1);

    let scrape = async {
        let mut stream = UnixStream::connect(&socket).await?;
        stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").await?;
        let mut page = String::new();
        stream.read_to_string(&mut page).await.map(|_| page)
    };
    let page = tokio::select! {
        biased;
        page = tokio::time::timeout(Duration::from_secs(30), scrape) => page??,
        ended = server => panic!("the exporter has ended: {ended:?}"),
    };
    for wanted in [
        "# HELP cluster_members ",
        "cluster_members{node=\"a\",state=\"alive\"} 1\n",
        "# TYPE cluster_requests_total counter\n",
        "# HELP cluster_raft_appends_total ",
        "cluster_raft_appends_total{channel=\"20\"} 7\n",
        "orders_total 1\n",
    ] {
        assert!(page.contains(wanted), "{wanted:?} is not in:\n{page}");
    }
    Ok(())
}
