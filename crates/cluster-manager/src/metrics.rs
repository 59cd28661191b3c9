//! A node's metrics, and their export to any recorder through the facade of the `metrics` crate.
//!
//! [`TABLE`] lists all metrics with their meaning. They are read on scrape, all at once, so they cost nothing while
//! packets are handled.

use std::time::Duration;

use cluster_pool::peer::{Latencies, PeerMetrics};
use cluster_pool::{LinkClass, PeerStats, PoolStats, router::RouterStats};
use cluster_types::{EventKind, NodeId, State};
use metrics::{Label, SharedString, Unit};

use crate::health::Health;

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

/// The number of limits that only the membership loop knows about: the first ones of [`LIMITS`].
const LIMITS_OF_THE_LOOP: usize = 6;

/// The metrics that only the membership loop knows.
const OF_THE_LOOP: [&str; 20] = [
    "cluster_isolated",
    "cluster_clock_offset_seconds",
    "cluster_local_health",
    "cluster_probes_total",
    "cluster_probes_unanswered_total",
    "cluster_suspicions_refuted_total",
    "cluster_lifelines_ended_total",
    "cluster_death_hints_false_total",
    "cluster_loop_gaps_total",
    "cluster_loop_gap_seconds_total",
    "cluster_cpu_withheld_seconds_total",
    "cluster_gossip_malformed_total",
    "cluster_gossip_unknown_total",
    "cluster_claims_implausible_total",
    "cluster_claims_forged_total",
    "cluster_claims_unproven_total",
    "cluster_claims_muted_total",
    "cluster_members_over_limit_total",
    "cluster_links_wanted",
    "cluster_links_up",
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

/// The sources of the metrics.
pub(crate) struct Sources {
    pub(crate) node: String,
    pub(crate) config_hash: u32,
    pub(crate) good_standing: Option<bool>,
    pub(crate) health: Health,
    /// Members by state.
    pub(crate) states: Vec<(State, usize)>,
    pub(crate) events: Vec<(&'static str, u64)>,
    pub(crate) events_dropped: u64,
    pub(crate) datagrams_dropped: u64,
    pub(crate) handshakes_refused: u64,
    pub(crate) links: [(LinkClass, usize); 2],
    pub(crate) pool: PoolStats,
    /// Sums over all peers, including those that are gone.
    pub(crate) peers: PeerMetrics,
    pub(crate) peers_now: usize,
    pub(crate) breakers_open: usize,
    pub(crate) peer_events_missed: u64,
    pub(crate) router: RouterStats,
}

/// How often each of [`LIMITS`] was reached, in that order.
fn limits_reached(from: &Sources) -> Vec<(&'static str, u64)> {
    let Sources { health, peers, router, .. } = from;
    let (swim, pool) = (&health.stats, &from.pool.limits);
    let counts: [u64; LIMITS.len()] = [
        swim.votes_over_limit,
        swim.broadcasts_over_limit,
        swim.rivals_over_limit,
        swim.parked_over_limit,
        swim.tombs_over_limit,
        health.places_left_out,
        health.discoveries.iter().map(|discovery| discovery.left_out).sum(),
        pool.callers,
        pool.peers,
        pool.addresses,
        pool.peer_counts,
        pool.packets,
        pool.control_requests,
        pool.datagrams,
        pool.unreachable_hints,
        peers.requests_busy,
        peers.requests_too_long,
        router.replies_too_long,
        from.peer_events_missed,
    ];
    let untold = if health.loop_answers { 0 } else { LIMITS_OF_THE_LOOP };
    LIMITS.iter().map(|(limit, _)| *limit).zip(counts).skip(untold).collect()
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

/// The samples of one row of the table.
fn samples(name: &'static str, from: &Sources) -> Vec<Sample> {
    let Sources { health, pool, peers, router, .. } = from;
    let one = |value: f64| vec![Sample { name, label: None, value }];
    let many = |rows: Vec<(String, f64)>| {
        rows.into_iter().map(|(label, value)| Sample { name, label: Some(label), value }).collect()
    };
    let by = |rows: &[(&str, u64)]| many(rows.iter().map(|(label, n)| ((*label).to_owned(), *n as f64)).collect());
    let by_peer = |value: &dyn Fn(&PeerStats) -> f64| {
        many(busiest(pool).into_iter().map(|(node, peer)| (node.to_string(), value(peer))).collect())
    };
    // Omit the loop's metrics while it does not answer: a counter that falls to 0 would be wrong.
    if !health.loop_answers && OF_THE_LOOP.contains(&name) {
        return Vec::new();
    }
    let total = &pool.total;
    match name.trim_start_matches("cluster_") {
        "build_info" => many(vec![(env!("CARGO_PKG_VERSION").to_owned(), 1.0)]),
        "protocol_version" => one(f64::from(cluster_types::envelope::VERSION)),
        "config_hash" => one(f64::from(from.config_hash)),
        "isolated" => one(f64::from(u8::from(health.isolated))),
        "clock_offset_seconds" => one(health.clock_offset.map_or(0.0, |offset| offset.ahead_s as f64)),
        "live" => one(f64::from(u8::from(health.is_live()))),
        "ready" => one(f64::from(u8::from(health.is_ready()))),
        "certificate_seconds" => one(health.certificate_left.unwrap_or_default().as_secs() as f64),
        "certificate_renewals_total" => one(health.renewal.as_ref().map_or(0, |renewal| renewal.renewed) as f64),
        "certificate_renewal_failures_total" => {
            one(health.renewal.as_ref().map_or(0, |renewal| renewal.failures) as f64)
        }
        "members" => many(from.states.iter().map(|(state, n)| (state.as_str().to_owned(), *n as f64)).collect()),
        "local_health" => one(f64::from(health.local_health)),
        "probes_total" => one(health.stats.probes as f64),
        "probes_unanswered_total" => one(health.stats.unanswered as f64),
        "suspicions_refuted_total" => one(health.stats.refuted as f64),
        "good_standing" => from.good_standing.map_or_else(Vec::new, |good| one(f64::from(u8::from(good)))),
        "lifelines" => one(health.lifelines as f64),
        "lifelines_ended_total" => one(health.stats.lifelines_ended as f64),
        "death_hints_false_total" => one(health.stats.deaths_refuted as f64),
        "loop_gaps_total" => one(health.gaps as f64),
        "loop_gap_seconds_total" => one(health.gaps_total.as_secs_f64()),
        "cpu_withheld_seconds_total" => one(health.withheld_total.as_secs_f64()),
        "gossip_malformed_total" => one(health.stats.malformed as f64),
        "gossip_unknown_total" => one(health.stats.unknown as f64),
        "claims_implausible_total" => one(health.stats.implausible as f64),
        "claims_forged_total" => one(health.stats.forged as f64),
        "claims_unproven_total" => one(health.stats.unproven as f64),
        "claims_muted_total" => one(health.stats.muted as f64),
        "members_over_limit_total" => one(health.stats.over_limit as f64),
        "datagrams_dropped_total" => one(from.datagrams_dropped as f64),
        // Every series starts at 0: if a series began with its first event, that event would not count as an increase.
        "events_total" => by(&EventKind::WORDS.map(|word| {
            let counted = from.events.iter().find(|(kind, _)| *kind == word);
            (word, counted.map_or(0, |(_, n)| *n))
        })),
        "events_dropped_total" => one(from.events_dropped as f64),
        "handshakes_refused_total" => one(from.handshakes_refused as f64),
        "limits_reached_total" => by(&limits_reached(from)),
        "links" => {
            by(&from.links.map(|(class, n)| (if class == LinkClass::Control { "control" } else { "data" }, n as u64)))
        }
        "links_wanted" => one(health.links_wanted as f64),
        "links_up" => one(health.links_up as f64),
        "pool_places" => one(pool.places as f64),
        "pool_idle" => one(total.idle as f64),
        "pool_dials_total" => one(total.dials as f64),
        "pool_dial_failures_total" => one(total.failures as f64),
        "pool_evictions_total" => one(total.evictions as f64),
        "pool_reuses_total" => one(total.reuses as f64),
        "peer_round_trip_seconds" => by_peer(&|peer| peer.rtt.map_or(0.0, |rtt| rtt.as_secs_f64())),
        "peer_bytes_sent" => by_peer(&|peer| peer.bytes_sent as f64),
        "peer_bytes_received" => by_peer(&|peer| peer.bytes_received as f64),
        "peer_packets_sent" => by_peer(&|peer| peer.packets_sent as f64),
        "peer_packets_lost" => by_peer(&|peer| peer.packets_lost as f64),
        "peers" => one(from.peers_now as f64),
        "peers_breaker_open" => one(from.breakers_open as f64),
        "messages_queued_total" => one(peers.queued as f64),
        "messages_total" => by(&[
            ("delivered", peers.delivered),
            ("maybe_delivered", peers.maybe_delivered),
            ("expired", peers.expired),
            ("dropped", peers.dropped),
            ("refused", peers.refused),
            ("closed", peers.closed),
            ("rejected", peers.rejected),
        ]),
        "messages_waiting" => one(peers.queue_len as f64),
        "messages_waiting_bytes" => one(peers.queue_bytes as f64),
        "messages_in_flight" => one(peers.in_flight as f64),
        "message_seconds" => histogram(
            ["cluster_message_seconds_bucket", "cluster_message_seconds_sum", "cluster_message_seconds_count"],
            &peers.send_latency,
        ),
        "requests_total" => one(peers.requests as f64),
        "replies_total" => one(peers.replies as f64),
        "request_seconds" => histogram(
            ["cluster_request_seconds_bucket", "cluster_request_seconds_sum", "cluster_request_seconds_count"],
            &peers.request_latency,
        ),
        "handled_total" => by(&[
            ("messages", router.messages),
            ("requests", router.requests),
            ("cancelled", router.cancelled),
            ("refused", router.refused),
            ("failed", router.failures),
            ("panicked", router.panics),
            ("blocked", router.blocked),
            ("not_understood", router.violations),
            ("unknown", router.unknown),
        ]),
        "discovery_answers_total" => {
            many(health.discoveries.iter().map(|d| (d.what.clone(), d.answers as f64)).collect())
        }
        "discovery_failures_total" => {
            many(health.discoveries.iter().map(|d| (d.what.clone(), d.failures as f64)).collect())
        }
        "discovery_strangers" => {
            many(health.discoveries.iter().map(|d| (d.what.clone(), d.strangers as f64)).collect())
        }
        _ => Vec::new(),
    }
}

/// The number of members with series of their own: each series costs the metrics database something.
const PEERS_MAX: usize = 64;

/// The connected members with the most traffic.
fn busiest(pool: &PoolStats) -> Vec<(&NodeId, &PeerStats)> {
    let mut connected: Vec<_> = pool.peers.iter().filter(|(_, peer)| peer.connected > 0).collect();
    connected.sort_by_key(|(_, peer)| std::cmp::Reverse(peer.bytes_sent + peer.bytes_received));
    connected.truncate(PEERS_MAX);
    connected
}

fn histogram([bucket, sum, count]: [&'static str; 3], latencies: &Latencies) -> Vec<Sample> {
    let buckets = cumulative(latencies).into_iter();
    let buckets = buckets.map(|(bound, below)| Sample { name: bucket, label: Some(bound), value: below });
    let total = [(sum, latencies.sum().as_secs_f64()), (count, latencies.count() as f64)];
    buckets.chain(total.map(|(name, value)| Sample { name, label: None, value })).collect()
}

/// Converts to a Prometheus histogram: the number of values up to each bound. Skips bounds below 100 µs.
fn cumulative(latencies: &Latencies) -> Vec<(String, f64)> {
    const FINEST: Duration = Duration::from_micros(100);
    let mut below = 0;
    let mut rows = Vec::new();
    for (bound, count) in latencies.buckets() {
        below += count;
        if bound >= FINEST {
            rows.push((bound.as_secs_f64().to_string(), below as f64));
        }
    }
    rows.push(("+Inf".to_owned(), below as f64));
    rows
}

mod page;
#[cfg(test)]
mod tests;
