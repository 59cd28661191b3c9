//! Metrics of the agent rather than of its node: lost log lines, and the resources that the process uses.

use std::fmt::Write;
use std::sync::LazyLock;
use std::time::{Duration, UNIX_EPOCH};

use cluster_manager::NodeId;
use metrics_process::collector;

use crate::logging::lines_lost;

/// When the process started, since 1970. Recorded here because `/proc/stat` may be hidden from a systemd unit.
static STARTED: LazyLock<Duration> = LazyLock::new(|| UNIX_EPOCH.elapsed().unwrap_or_default());

/// Records the start time.
pub(crate) fn note_start() {
    LazyLock::force(&STARTED);
}

/// In the Prometheus text format. Metrics of the process have the names and units that Prometheus client libraries give
/// them, and no label, so dashboards for any process work with this one, too.
pub fn page(node: &NodeId) -> String {
    let mut page = format!(
        "# HELP cluster_log_lines_lost_total log lines lost because 1,024 were already waiting for a slow reader\n\
         # TYPE cluster_log_lines_lost_total counter\n\
         cluster_log_lines_lost_total{{node=\"{node}\"}} {}\n",
        lines_lost()
    );
    let process = collector::collect();
    // Large values are rounded, which does not matter for bytes.
    let whole = |number: Option<u64>| number.map(|number| number as f64);
    let numbers = [
        ("cpu_seconds_total", "counter", "total user and system CPU time", process.cpu_seconds_total),
        ("resident_memory_bytes", "gauge", "resident memory size", whole(process.resident_memory_bytes)),
        ("open_fds", "gauge", "open file descriptors", whole(process.open_fds)),
        ("max_fds", "gauge", "maximum number of open file descriptors", whole(process.max_fds)),
        ("threads", "gauge", "number of threads", whole(process.threads)),
        (
            "start_time_seconds",
            "gauge",
            "process start time, in seconds since the Unix epoch",
            Some(STARTED.as_secs_f64()),
        ),
    ];
    for (name, kind, meaning, number) in numbers {
        // Metrics that this system does not provide are left out.
        let Some(number) = number else { continue };
        let _ =
            write!(page, "# HELP process_{name} {meaning}\n# TYPE process_{name} {kind}\nprocess_{name} {number}\n");
    }
    page
}
