//! A node's metrics, and their export to any recorder through the facade of the `metrics` crate.
//!
//! [`TABLE`] lists all metrics with their meaning. They are read on scrape, all at once, so they cost nothing while
//! packets are handled.

mod sources;

use metrics::{Label, SharedString, Unit};

pub(crate) use sources::Sources;
use sources::samples;

/// The kind of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// Only grows, from 0 at the start of the node.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Durations in seconds: buckets by upper bound (`le`), a sum and a count, with `_bucket`, `_sum` and `_count`
    /// appended to the name.
    Histogram,
}

/// The definition of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Definition {
    /// The name in Prometheus, including the unit, if there is one.
    pub name: &'static str,
    /// Counter, gauge or histogram.
    pub kind: Kind,
    /// The label that distinguishes its series, in addition to `node`; empty if there is only one series.
    pub label: &'static str,
    /// What it measures.
    pub meaning: &'static str,
}

impl Definition {
    /// Whether a sample of that name belongs to this metric.
    fn has(&self, sample: &str) -> bool {
        match self.kind {
            Kind::Histogram => {
                sample.strip_prefix(self.name).is_some_and(|part| ["_bucket", "_sum", "_count"].contains(&part))
            }
            Kind::Counter | Kind::Gauge => sample == self.name,
        }
    }
}

macro_rules! table {
    ($($name:ident $kind:ident $label:literal $meaning:literal)*) => {
        /// All metrics.
        pub const TABLE: &[Definition] = &[$(Definition {
            name: concat!("cluster_", stringify!($name)),
            kind: Kind::$kind,
            label: $label,
            meaning: $meaning,
        }),*];
    };
}

table! {
    build_info Gauge "version" "always 1; the label gives this node's software version"
    protocol_version Gauge "" "the version of the wire protocol that this node speaks"
    config_hash Gauge "" "a hash of the membership settings that all nodes should share; differing values indicate a mismatch"
    live Gauge "" "1 while the process is responsive; 0: restart it"
    ready Gauge "" "1 while the node takes part in its cluster and may be given work"
    isolated Gauge "" "1 while the node has lost contact with all other members"
    clock_offset_seconds Gauge "" "how far this node's clock is ahead of most others; 0 if within a minute"
    certificate_seconds Gauge "" "how long this node's certificate is still accepted; 0: new links fail, as do messages that need them"
    certificate_span_seconds Gauge "" "the whole validity period of this node's certificate"
    certificate_renewals_total Counter "" "renewed certificates loaded from files or an authority"
    certificate_renewal_failures_total Counter "" "failed certificate renewals; the health report gives the reason"
    members Gauge "state" "members known, this node included, by state"
    local_health Gauge "" "local health score, from 0 (healthy) to 8 (worst)"
    probes_total Counter "" "scheduled probes started by this node"
    probes_unanswered_total Counter "" "probe rounds with no direct or indirect reply"
    suspicions_refuted_total Counter "" "suspicions of this node that it refuted: others did not hear it for a while"
    good_standing Gauge "" "1 while a majority answers this node, so that nobody has taken over from it; missing where its application never asks"
    names_led Gauge "" "names for which this node has a valid term"
    lifelines Gauge "" "members with a lifeline, whose kernel would report a crash immediately"
    lifelines_proxied Gauge "" "members whose lifeline goes through a proxy, so that a crash takes seconds to detect"
    lifelines_kept Gauge "" "lifelines that other members hold to this node"
    lifelines_refused_total Counter "" "TCP connections refused or reset for want of room or file descriptors"
    lifelines_ended_total Counter "" "lifelines that closed unexpectedly: a process died, or a middlebox closed the connection"
    death_hints_false_total Counter "" "crash hints from lifelines and other kernel checks where the member turned out to be alive"
    loop_gaps_total Counter "" "times the membership loop was held up: a pause of the process or the machine"
    loop_gap_seconds_total Counter "" "total time the membership loop was held up"
    cpu_withheld_seconds_total Counter "" "total time the process was throttled by a CPU quota"
    gossip_malformed_total Counter "" "datagrams, requests and answers of members that could not be decoded"
    gossip_unknown_total Counter "" "messages and updates from members ignored because only later versions support their type"
    claims_implausible_total Counter "" "claims of members that cannot be true, dropped"
    claims_forged_total Counter "" "member claims and votes with the wrong signature: the sender forged them or did not verify them"
    claims_unproven_total Counter "" "relayed member claims and votes ignored because they were unsigned"
    claims_muted_total Counter "" "claims ignored because their sender kept making impossible claims"
    members_over_limit_total Counter "" "members not added because the view is full"
    datagrams_dropped_total Counter "" "datagrams of peers dropped because the loop was behind"
    events_total Counter "event" "events published"
    events_dropped_total Counter "" "events that slow subscribers missed"
    handshakes_refused_total Counter "" "incoming handshakes refused because too many were in flight"
    limits_reached_total Counter "limit" "times that something was dropped or refused because a limit was reached, by the limit: see LIMITS"
    links Gauge "class" "connections open: control for membership, data for users"
    links_wanted Gauge "" "control links that membership wants"
    links_up Gauge "" "wanted control links that are up"
    pool_places Gauge "" "pool slots used by data connections and dials"
    pool_idle Gauge "" "idle data connections"
    pool_dials_total Counter "" "dials of data connections begun"
    pool_dial_failures_total Counter "" "dials of data connections that failed"
    pool_evictions_total Counter "" "data connections closed to make room, or because nobody used them"
    pool_reuses_total Counter "" "calls that reused an existing connection"
    peer_round_trip_seconds Gauge "peer" "round trips to the 64 members with the most traffic, on the current data connection"
    peer_bytes_sent Gauge "peer" "bytes sent to the peer on open data connections"
    peer_bytes_received Gauge "peer" "bytes received from the peer on open data connections"
    peer_packets_sent Gauge "peer" "packets sent to the peer on open data connections"
    peer_packets_lost Gauge "peer" "packets to the peer considered lost on open data connections"
    peers Gauge "" "members that this node has sent messages or requests to"
    peers_breaker_open Gauge "" "peers whose circuit breaker is open after repeated dial failures"
    messages_queued_total Counter "" "messages accepted for sending"
    messages_total Counter "outcome" "completed messages, by outcome; rejected ones were never queued"
    messages_waiting Gauge "" "messages that wait for a connection or a turn"
    messages_waiting_bytes Gauge "" "total size of waiting messages"
    messages_in_flight Gauge "" "messages sent but not yet acknowledged"
    message_seconds Histogram "le" "how long delivered messages took, from send to acknowledgement"
    requests_total Counter "" "requests made"
    replies_total Counter "" "requests that were answered"
    request_seconds Histogram "le" "how long answered requests took"
    handled_total Counter "what" "messages and requests passed to local handlers, and their outcomes"
    keys_bytes Gauge "" "size of the other members' keys that this node holds"
    keys_lacking Gauge "" "members whose keys this node lacks; the health report gives the reason"
    keys_refused_total Counter "" "messages about member keys that could not be decoded or had no valid signature"
    discovery_answers_total Counter "discovery" "successful discovery lookups"
    discovery_failures_total Counter "discovery" "failed discovery lookups"
    discovery_strangers Gauge "discovery" "addresses in the latest discovery result that belong to no known member"
}

/// Limits without a metric of their own, and what was dropped or refused when one was reached.
pub const LIMITS: &[(&str, &str)] = &[
    ("votes", "votes against a member that already has the maximum: twice its number of observers"),
    ("broadcasts", "broadcasts: at most 64 in flight"),
    ("rivals", "claims to this node's name, where 16 other lives claim it"),
    ("certificates", "claims and votes waiting for their signing certificate: at most 512, 256 per sender"),
    ("tombstones", "tombstones evicted early: at most 65,536 are kept"),
    ("join_places", "seed addresses: at most 4,096 in total and 256 per name"),
    ("discovery", "names and addresses in discovery results: 256 and 4,096"),
    ("pool_callers", "data connections that this node asked for: all pool slots were in use"),
    ("pool_peers", "data connections that others asked for, for the same reason"),
    ("pool_addresses", "addresses of the pool that were forgotten: 4,096 are remembered"),
    ("pool_peer_counts", "pool activity counted only in the totals: at most 4,096 peers have their own counters"),
    (
        "socket",
        "incoming packets dropped because the socket buffer was full: this process read too slowly, or net.core.rmem_max is too small",
    ),
    ("control_requests", "requests of members that were refused because the loop was behind"),
    ("control_datagrams", "datagrams to members that were too long for the path, or made room for newer ones"),
    ("unreachable_hints", "unreachable-address errors from the OS that were not delivered to the loop"),
    ("requests", "requests that timed out in a member's request queue"),
    ("request_len", "requests that were too long"),
    ("reply_len", "replies of handlers here that were too long"),
    ("peer_events", "events of peers that this node itself missed: it looked at their breakers instead"),
];

/// One value at one moment.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Sample {
    /// A name from [`TABLE`]; for a histogram, with the suffix of its part.
    pub name: &'static str,
    /// The value of its label, if it has one.
    pub label: Option<String>,
    /// The value.
    pub value: f64,
}

/// All metrics of a node at one moment.
///
/// ```
/// use cluster_manager::{Cluster, Metrics};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let cluster = Cluster::local("a", &Cluster::local_authority("demo")?).start().await?;
/// let metrics: Metrics = cluster.metrics().await;
/// assert_eq!(metrics.value("cluster_members", "alive"), Some(1.0), "this node");
///
/// metrics.record(); // to the recorder of the `metrics` crate that is installed, if any
/// let page = metrics.page(); // or as Prometheus reads them
/// assert!(page.contains(r#"cluster_members{node="a",state="alive"} 1"#));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct Metrics {
    node: String,
    samples: Vec<Sample>,
}

impl Metrics {
    /// Every sample, in the order of [`TABLE`].
    #[must_use]
    pub fn samples(&self) -> &[Sample] {
        &self.samples
    }

    /// One value; `label` is empty if the metric has none.
    #[must_use]
    pub fn value(&self, name: &str, label: &str) -> Option<f64> {
        let sample = self.samples.iter().find(|s| s.name == name && s.label.as_deref().unwrap_or_default() == label);
        sample.map(|sample| sample.value)
    }

    /// Passes all values to the installed recorder, each with the label `node`. Call it before each scrape, or
    /// periodically. Does nothing without a recorder.
    pub fn record(&self) {
        for Definition { name, kind, meaning, .. } in TABLE {
            match kind {
                Kind::Counter => metrics::describe_counter!(*name, Unit::Count, *meaning),
                Kind::Gauge => metrics::describe_gauge!(*name, Unit::Count, *meaning),
                // The facade only takes single measurements, and these are already aggregated.
                Kind::Histogram => {}
            }
        }
        for Sample { name, label, value } in &self.samples {
            let Some(definition) = TABLE.iter().find(|definition| definition.has(name)) else { continue };
            let mut labels = vec![Label::new("node", self.node.clone())];
            labels.extend(label.clone().map(|value| Label::new(definition.label, SharedString::from(value))));
            match definition.kind {
                Kind::Histogram if !name.ends_with("_sum") => metrics::counter!(*name, labels).absolute(*value as u64),
                Kind::Counter => metrics::counter!(*name, labels).absolute(*value as u64),
                Kind::Gauge | Kind::Histogram => metrics::gauge!(*name, labels).set(*value),
            }
        }
    }

    /// The loop was not asked, so omit the metrics of its health.
    pub(crate) fn without_health(mut self) -> Self {
        self.samples.retain(|sample| !matches!(sample.name, "cluster_live" | "cluster_ready"));
        self
    }

    pub(crate) fn from_sources(sources: Sources) -> Self {
        let Sources { node, .. } = &sources;
        Self { node: node.clone(), samples: TABLE.iter().flat_map(|row| samples(row.name, &sources)).collect() }
    }
}

mod page;
#[cfg(test)]
mod tests;
