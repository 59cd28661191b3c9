//! The metrics of a client, which is no member and so has none of a node's.

use cluster_pool::ConnectionManager;
use cluster_pool::client::AvoidReason;

use super::{Definition, Kind, Metrics, Sample};

const fn counter(name: &'static str, meaning: &'static str) -> Definition {
    Definition { name, kind: Kind::Counter, label: "", meaning }
}

const CALLS: Definition = counter("cluster_client_calls_total", "Calls, including streaming and gRPC calls.");
const FAILED: Definition = counter("cluster_client_calls_failed_total", "Calls that returned an error.");
const RETRIES: Definition = counter("cluster_client_retries_total", "Attempts after a call's first.");
const DENIED: Definition = counter("cluster_client_retries_denied_total", "Retries that the budget did not allow.");
const HOSTS: Definition = Definition {
    name: "cluster_client_hosts",
    kind: Kind::Gauge,
    label: "avoided",
    meaning: "Hosts, by the reason why they are avoided, or `no`.",
};

/// All metrics of a [client](Metrics::of_client).
pub const CLIENT_TABLE: &[Definition] = &[CALLS, FAILED, RETRIES, DENIED, HOSTS];

/// Each has a series even without a host, because a recorder keeps the last value of a series that is left out.
const REASONS: [AvoidReason; 8] = [
    AvoidReason::Unreachable,
    AvoidReason::LinkLost,
    AvoidReason::NoAnswer,
    AvoidReason::Errors,
    AvoidReason::Marked,
    AvoidReason::Departed,
    AvoidReason::Unlisted,
    AvoidReason::ProcessEnded,
];

impl Metrics {
    /// The metrics of [`CLIENT_TABLE`]. `name` becomes their label `node`, which tells the clients of one process apart.
    #[must_use]
    pub fn of_client(name: &str, client: &ConnectionManager) -> Self {
        let (counts, hosts) = (client.metrics(), client.hosts());
        let counters = [
            (CALLS, counts.calls),
            (FAILED, counts.failed),
            (RETRIES, counts.retries),
            (DENIED, counts.retries_denied),
        ];
        let mut samples =
            Vec::from(counters.map(|(of, count)| Sample { name: of.name, label: None, value: count as f64 }));
        samples.extend(std::iter::once(None).chain(REASONS.map(Some)).map(|reason| Sample {
            name: HOSTS.name,
            label: Some(reason.map_or("no", AvoidReason::as_str).to_owned()),
            value: hosts.iter().filter(|host| host.avoided_because == reason).count() as f64,
        }));
        Self { node: name.to_owned(), table: CLIENT_TABLE, samples, of_layers: Vec::new() }
    }
}
