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
    build_info Gauge "version" "always 1; which version of the software this node is"
    protocol_version Gauge "" "the version of the wire protocol that this node speaks"
    config_hash Gauge "" "a hash of the membership settings that all nodes should share; it differs where they do"
    live Gauge "" "1 while the process does its work at all; 0: restart it"
    ready Gauge "" "1 while the node takes part in its cluster and may be given work"
    isolated Gauge "" "1 while the node has lost contact with all other members"
    clock_offset_seconds Gauge "" "how far this node's clock is ahead of most others; 0 if within a minute"
    certificate_seconds Gauge "" "how long this node's certificate is still accepted; 0: new links fail, and with them messages"
    certificate_renewals_total Counter "" "other certificates taken into use, where they come from files or an authority"
    certificate_renewal_failures_total Counter "" "times that what was found there could not be used: the reason is in health"
    members Gauge "state" "members known, this node included, by what they are held to be"
    local_health Gauge "" "how little this node trusts its own judgement: 0 fully, 8 hardly"
    probes_total Counter "" "probes begun on this node's own turn"
    probes_unanswered_total Counter "" "probe rounds that nobody answered, neither directly nor through others"
    suspicions_refuted_total Counter "" "suspicions of this node that it refuted: others did not hear it for a while"
    good_standing Gauge "" "1 while a majority answers this node, so that nobody has taken over from it; missing where its application never asks"
    lifelines Gauge "" "members whose end would be known at once, from the kernels of their machines"
    lifelines_ended_total Counter "" "lifelines that ended though nobody had said goodbye: a process has died, or somebody between the two closed them"
    death_hints_false_total Counter "" "of these and of other questions to kernels, those whose member was heard after all"
    loop_gaps_total Counter "" "times the membership loop was held up: a pause of the process or the machine"
    loop_gap_seconds_total Counter "" "for how long in all"
    cpu_withheld_seconds_total Counter "" "for how long a quota of CPU has kept the process from running"
    gossip_malformed_total Counter "" "datagrams, requests and answers of members that could not be decoded"
    gossip_unknown_total Counter "" "messages and updates of members of a kind that only later versions know, left out"
    claims_implausible_total Counter "" "claims of members that cannot be true, dropped"
    claims_forged_total Counter "" "words and accusations of members that somebody else signed: whoever told them made them up, or has not looked"
    claims_unproven_total Counter "" "words and accusations of members that came unsigned from others, left out"
    claims_muted_total Counter "" "what was not listened to, because its teller went on saying what cannot be true"
    members_over_limit_total Counter "" "members not taken in because the view is full"
    datagrams_dropped_total Counter "" "datagrams of peers dropped because the loop was behind"
    events_total Counter "event" "events published"
    events_dropped_total Counter "" "events that slow subscribers missed"
    handshakes_refused_total Counter "" "handshakes of peers refused because too many were under way"
    limits_reached_total Counter "limit" "times that something was dropped or refused because a limit was reached, by the limit: see LIMITS"
    links Gauge "class" "connections open: control for membership, data for users"
    links_wanted Gauge "" "control links that membership wants"
    links_up Gauge "" "of these, the ones that are up"
    pool_places Gauge "" "places of the pool taken, by data connections and dials"
    pool_idle Gauge "" "data connections that nobody uses"
    pool_dials_total Counter "" "dials of data connections begun"
    pool_dial_failures_total Counter "" "dials of data connections that failed"
    pool_evictions_total Counter "" "data connections closed to make room, or because nobody used them"
    pool_reuses_total Counter "" "calls that were given a connection that was there"
    peer_round_trip_seconds Gauge "peer" "round trips to the 64 members with the most traffic, on the data connection that is there"
    peer_bytes_sent Gauge "peer" "bytes sent to them on the data connections that are there"
    peer_bytes_received Gauge "peer" "and received"
    peer_packets_sent Gauge "peer" "packets sent on them"
    peer_packets_lost Gauge "peer" "of these, the ones held to be lost"
    peers Gauge "" "members that something was said to"
    peers_breaker_open Gauge "" "of these, the ones that are not dialled for a while because so many dials failed"
    messages_queued_total Counter "" "messages taken for sending"
    messages_total Counter "outcome" "messages that ended, by how; rejected ones were never taken"
    messages_waiting Gauge "" "messages that wait for a connection or a turn"
    messages_waiting_bytes Gauge "" "and their bytes"
    messages_in_flight Gauge "" "messages sent whose receiver has not said that it took them"
    message_seconds Histogram "le" "how long delivered messages took, from sending to the receiver's word"
    requests_total Counter "" "requests made"
    replies_total Counter "" "requests that were answered"
    request_seconds Histogram "le" "how long answered requests took"
    handled_total Counter "what" "what handlers here were given, and what became of it"
    discovery_answers_total Counter "discovery" "answers of a discovery"
    discovery_failures_total Counter "discovery" "times a discovery did not answer"
    discovery_strangers Gauge "discovery" "places it named last where no member is known to be"
}

/// Limits without a metric of their own, and what was dropped or refused when one was reached.
pub const LIMITS: &[(&str, &str)] = &[
    ("votes", "accusations of a member that has as many accusers as are counted, twice its observers"),
    ("broadcasts", "broadcasts: 64 are under way at once"),
    ("rivals", "claims to this node's name, where 16 other lives claim it"),
    ("certificates", "words and accusations that wait for the certificate they were signed with: 256 at once"),
    ("tombstones", "members that were forgotten before their time: the last word on 65,536 is kept"),
    ("join_places", "places to join through: 4,096 at once, and 256 of a name"),
    ("discovery", "names and places in the answers of discoveries: 256 and 4,096"),
    ("pool_callers", "data connections that this node asked for: all places of the pool were in use"),
    ("pool_peers", "data connections that others asked for, for the same reason"),
    ("pool_addresses", "addresses of the pool that were forgotten: 4,096 are remembered"),
    ("pool_peer_counts", "what the pool counts in all only, and not by peer: 4,096 have counts of their own"),
    (
        "socket",
        "packets that came and for which the socket had no room: this process read too slowly, or net.core.rmem_max is too small",
    ),
    ("control_requests", "requests of members that were refused because the loop was behind"),
    ("control_datagrams", "datagrams to members that were too long for the path, or made room for newer ones"),
    ("unreachable_hints", "words of the system that an address cannot be sent to, of which the loop was not told"),
    ("requests", "requests that waited in vain for their turn among those to one member"),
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
