//! Counters for what a group has sent and received.

use std::sync::atomic::{AtomicU64, Ordering};

use cluster_manager::Channel;
use cluster_manager::metrics::Recorder;

/// The counters. They never decrease.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    appends: AtomicU64,
    entries: AtomicU64,
    append_bytes: AtomicU64,
    failures: AtomicU64,
    snapshots_sent: AtomicU64,
    snapshots_received: AtomicU64,
    snapshots_resumed: AtomicU64,
    snapshot_bytes_sent: AtomicU64,
    snapshot_bytes_received: AtomicU64,
}

/// What a group has sent and received since its node started. See [`RaftNode::traffic`](crate::RaftNode::traffic).
///
/// ```
/// use cluster_manager::{Channel, Cluster};
/// use cluster_raft::TrafficReport;
/// # use raft_kv::{node::Replica, store::Store};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), raft_kv::Failure> {
/// # let dir = tempfile::tempdir()?;
/// # let cluster = Cluster::local("db-1", &Cluster::local_authority("demo")?).start().await?;
/// # let replica = Replica::start(&cluster, &Store::open(dir.path())?).await?;
/// # let raft = replica.raft();
/// let traffic: TrafficReport = raft.traffic();
/// assert_eq!(traffic.appends, 0, "nobody else is in the group");
/// let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
/// traffic.record(Channel(20), &recorder); // before each scrape
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TrafficReport {
    /// Appends sent, heartbeats included.
    pub appends: u64,
    /// Entries in these appends.
    pub entries: u64,
    /// Bytes in these appends.
    pub append_bytes: u64,
    /// Appends and votes without a reply, for example because the member was unreachable or the link ended.
    pub failures: u64,
    /// Snapshots sent to other members and installed there.
    pub snapshots_sent: u64,
    /// Snapshots received and installed on this node.
    pub snapshots_received: u64,
    /// Incoming transfers that continued an interrupted one.
    pub snapshots_resumed: u64,
    /// Bytes of snapshots sent.
    pub snapshot_bytes_sent: u64,
    /// Bytes of snapshots received.
    pub snapshot_bytes_received: u64,
}

fn add(counter: &AtomicU64, count: usize) {
    counter.fetch_add(count as u64, Ordering::Relaxed);
}

impl Traffic {
    pub(crate) fn note_append(&self, entries: usize, bytes: usize) {
        add(&self.appends, 1);
        add(&self.entries, entries);
        add(&self.append_bytes, bytes);
    }

    pub(crate) fn note_failure(&self) {
        add(&self.failures, 1);
    }

    pub(crate) fn note_sent(&self, bytes: usize) {
        add(&self.snapshot_bytes_sent, bytes);
    }

    pub(crate) fn note_received(&self, bytes: usize) {
        add(&self.snapshot_bytes_received, bytes);
    }

    pub(crate) fn note_snapshot_sent(&self) {
        add(&self.snapshots_sent, 1);
    }

    pub(crate) fn note_snapshot_received(&self) {
        add(&self.snapshots_received, 1);
    }

    pub(crate) fn note_resumed(&self) {
        add(&self.snapshots_resumed, 1);
    }

    pub(crate) fn report(&self) -> TrafficReport {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        TrafficReport {
            appends: read(&self.appends),
            entries: read(&self.entries),
            append_bytes: read(&self.append_bytes),
            failures: read(&self.failures),
            snapshots_sent: read(&self.snapshots_sent),
            snapshots_received: read(&self.snapshots_received),
            snapshots_resumed: read(&self.snapshots_resumed),
            snapshot_bytes_sent: read(&self.snapshot_bytes_sent),
            snapshot_bytes_received: read(&self.snapshot_bytes_received),
        }
    }
}

impl TrafficReport {
    /// Passes the counters to your exporter's recorder, as `cluster_raft_*`, with the group's channel as a label. The
    /// recorder need not be the global one. One of another version of `metrics` is refused, as it would get nothing:
    ///
    /// ```compile_fail,E0277
    /// struct OfAnotherVersion;
    /// cluster_raft::TrafficReport::default().record(cluster_manager::Channel(20), &OfAnotherVersion);
    /// ```
    pub fn record(&self, channel: Channel, recorder: &impl Recorder) {
        let counters = [
            ("cluster_raft_appends_total", self.appends, "Appends sent, heartbeats included."),
            ("cluster_raft_entries_total", self.entries, "Entries in the appends sent."),
            ("cluster_raft_append_bytes_total", self.append_bytes, "Bytes in the appends sent."),
            ("cluster_raft_failures_total", self.failures, "Appends and votes without a reply."),
            ("cluster_raft_snapshots_sent_total", self.snapshots_sent, "Snapshots sent and installed."),
            ("cluster_raft_snapshots_received_total", self.snapshots_received, "Snapshots received and installed."),
            ("cluster_raft_snapshots_resumed_total", self.snapshots_resumed, "Incoming snapshot transfers resumed."),
            ("cluster_raft_snapshot_bytes_sent_total", self.snapshot_bytes_sent, "Snapshot bytes sent."),
            ("cluster_raft_snapshot_bytes_received_total", self.snapshot_bytes_received, "Snapshot bytes received."),
        ];
        metrics::with_local_recorder(recorder, || {
            for (name, count, meaning) in counters {
                metrics::describe_counter!(name, meaning);
                metrics::counter!(name, "channel" => channel.0.to_string()).absolute(count);
            }
        });
    }
}
