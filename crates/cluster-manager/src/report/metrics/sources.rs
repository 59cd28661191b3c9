//! Where the value of each metric comes from.

use std::time::Duration;

use cluster_pool::peer::{Latencies, PeerMetrics};
use cluster_pool::{LinkClass, PeerStats, PoolStats, router::RouterStats};
use cluster_types::{EventKind, NodeId, State};

use super::{LIMITS, Sample};
use crate::health::Health;

/// The number of limits that only the membership loop knows about: the first ones of [`LIMITS`].
const LIMITS_OF_THE_LOOP: usize = 6;

/// The metrics that only the membership loop knows.
pub(super) const OF_THE_LOOP: [&str; 20] = [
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
        swim.tombstones_over_limit,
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
    let pending = if health.loop_answers { 0 } else { LIMITS_OF_THE_LOOP };
    LIMITS.iter().map(|(limit, _)| *limit).zip(counts).skip(pending).collect()
}

/// The samples of one row of the table.
pub(super) fn samples(name: &'static str, from: &Sources) -> Vec<Sample> {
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
        "certificate_span_seconds" => one(health.certificate_span.unwrap_or_default().as_secs() as f64),
        "certificate_renewals_total" => one(health.renewal.as_ref().map_or(0, |renewal| renewal.renewed) as f64),
        "certificate_renewal_failures_total" => {
            one(health.renewal.as_ref().map_or(0, |renewal| renewal.failures) as f64)
        }
        "members" => many(from.states.iter().map(|(state, n)| (state.as_str().to_owned(), *n as f64)).collect()),
        "keys_bytes" => one(health.keys.size as f64),
        "keys_lacking" => one(health.keys.lacking.len() as f64),
        "keys_refused_total" => one(health.keys.refused as f64),
        "local_health" => one(f64::from(health.local_health)),
        "probes_total" => one(health.stats.probes as f64),
        "probes_unanswered_total" => one(health.stats.unanswered as f64),
        "suspicions_refuted_total" => one(health.stats.refuted as f64),
        "good_standing" => from.good_standing.map_or_else(Vec::new, |good| one(f64::from(u8::from(good)))),
        "names_led" => one(health.names_led as f64),
        "lifelines" => one(health.lifelines as f64),
        "lifelines_proxied" => one(health.lifelines_proxied as f64),
        "lifelines_kept" => one(health.lifelines_kept as f64),
        "lifelines_refused_total" => one(health.lifelines_refused as f64),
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

pub(super) fn histogram([bucket, sum, count]: [&'static str; 3], latencies: &Latencies) -> Vec<Sample> {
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
