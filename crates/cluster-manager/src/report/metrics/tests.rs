//! Every metric has its source.

use std::time::Duration;

use cluster_pool::peer::PeerMetrics;
use cluster_pool::pool::PoolStats;
use cluster_pool::router::RouterStats;
use cluster_pool::transport::LinkClass;
use cluster_types::{NodeId, State};

use super::*;
use crate::report::health::{Health, Quorum};
use crate::services::leading::{DurableStats, ShardStats};
use crate::services::shards::{ShardGroup, ShardMember};

fn sources() -> Sources {
    let discovery = crate::discovery::DiscoveryStatus { what: "dns db:1".into(), ..Default::default() };
    let members = vec![ShardMember {
        node: "n1".parse().unwrap(),
        weight: 1,
        owned: 6,
        moves: 3,
        shards: (0..6).collect(),
        is_drained: false,
        problem: None,
    }];
    let shards = vec![ShardGroup { name: "orders".into(), count: 8, unowned: 2, members, problems: Vec::new() }];
    let quorum =
        Some(Quorum { in_force: "n1".parse().ok(), answering: vec!["n1".parse().unwrap()], ..Quorum::default() });
    let shard_stats =
        vec![ShardStats { group: "orders".into(), durable: Some(DurableStats::default()), ..ShardStats::default() }];
    Sources {
        good_standing: Some(true),
        node: "n1".into(),
        config_hash: 7,
        health: Health {
            loop_answers: true,
            discoveries: vec![discovery],
            shards,
            shard_stats,
            quorum,
            ..Health::default()
        },
        states: State::ALL.map(|state| (state, 1)).to_vec(),
        events: vec![("joined", 3)],
        events_dropped: 0,
        datagrams_dropped: 0,
        handshakes_refused: 0,
        links: [(LinkClass::Control, 2), (LinkClass::Data, 1)],
        pool: pool_of(1),
        peers: PeerMetrics::default(),
        peers_now: 0,
        breakers_open: 0,
        peer_events_missed: 0,
        quorum_requests_abandoned: 0,
        router: RouterStats::default(),
    }
}

/// Peers numbered from 1, each with as many bytes as its number.
fn pool_of(peers: u64) -> PoolStats {
    let mut pool = PoolStats::default();
    for n in 1..=peers {
        let peer = pool.peers.entry(format!("p{n}").parse().unwrap()).or_default();
        (peer.connected, peer.bytes_sent, peer.packets_sent, peer.packets_lost) = (1, n, 10 * n, n);
        peer.rtt = Some(Duration::from_micros(100 * n));
    }
    pool
}

/// However many members there are, only the busiest have series of their own.
#[test]
fn sixty_four_members_have_numbers_of_their_own() {
    let mut from = Sources { pool: pool_of(100), ..sources() };
    from.pool.peers.get_mut(&"p100".parse::<NodeId>().unwrap()).unwrap().connected = 0;
    let metrics = Metrics::from_sources(from);
    for (name, of_the_last) in [
        ("cluster_peer_round_trip_seconds", 0.0099),
        ("cluster_peer_bytes_sent", 99.0),
        ("cluster_peer_bytes_received", 0.0),
        ("cluster_peer_packets_sent", 990.0),
        ("cluster_peer_packets_lost", 99.0),
    ] {
        assert_eq!(metrics.samples().iter().filter(|sample| sample.name == name).count(), 64, "{name}");
        assert_eq!(metrics.value(name, "p99"), Some(of_the_last), "{name}");
        assert_eq!((metrics.value(name, "p36").is_some(), metrics.value(name, "p35")), (true, None), "{name}");
        assert_eq!(metrics.value(name, "p100"), None, "{name}: it is not connected");
    }
}

/// Every limit is read from its own counter, and from no other.
#[test]
fn each_limit_has_the_number_of_its_own_count() {
    const LIMIT: &str = "cluster_limits_reached_total";
    let reset = Metrics::from_sources(sources());
    assert!(LIMITS.iter().all(|(limit, _)| reset.value(LIMIT, limit) == Some(0.0)));
    let mut read = std::collections::BTreeSet::new();
    let mut only = |limit: &'static str, count: fn(&mut Sources)| {
        let mut from = sources();
        count(&mut from);
        let metrics = Metrics::from_sources(from);
        for (other, _) in LIMITS {
            let expected = if *other == limit { 3.0 } else { 0.0 };
            assert_eq!(metrics.value(LIMIT, other), Some(expected), "{other} when {limit} was reached");
        }
        read.insert(limit);
    };
    only("votes", |from| from.health.stats.votes_over_limit = 3);
    only("broadcasts", |from| from.health.stats.broadcasts_over_limit = 3);
    only("rivals", |from| from.health.stats.rivals_over_limit = 3);
    only("certificates", |from| from.health.stats.parked_over_limit = 3);
    only("tombstones", |from| from.health.stats.tombstones_over_limit = 3);
    only("join_places", |from| from.health.places_left_out = 3);
    only("discovery", |from| from.health.discoveries[0].left_out = 3);
    only("pool_callers", |from| from.pool.limits.callers = 3);
    only("pool_peers", |from| from.pool.limits.peers = 3);
    only("pool_addresses", |from| from.pool.limits.addresses = 3);
    only("pool_peer_counts", |from| from.pool.limits.peer_counts = 3);
    only("socket", |from| from.pool.limits.packets = 3);
    only("control_requests", |from| from.pool.limits.control_requests = 3);
    only("control_datagrams", |from| from.pool.limits.datagrams = 3);
    only("unreachable_hints", |from| from.pool.limits.unreachable_hints = 3);
    only("unread_streams", |from| from.pool.limits.unread_streams = 3);
    only("requests", |from| from.peers.requests_busy = 3);
    only("request_len", |from| from.peers.requests_too_long = 3);
    only("reply_len", |from| from.router.replies_too_long = 3);
    only("peer_events", |from| from.peer_events_missed = 3);
    only("quorum_requests", |from| from.quorum_requests_abandoned = 3);
    assert_eq!(read.len(), LIMITS.len());
}

/// Every row of the table has samples, and they have a label exactly if the row names one.
#[test]
fn every_number_of_the_table_is_there() {
    let metrics = Metrics::from_sources(sources());
    for definition in TABLE {
        let samples: Vec<&Sample> = metrics.samples().iter().filter(|s| definition.has(s.name)).collect();
        assert!(!samples.is_empty(), "{} is never told", definition.name);
        for sample in samples {
            let has_label =
                !definition.label.is_empty() && !sample.name.ends_with("_sum") && !sample.name.ends_with("_count");
            assert_eq!(sample.label.is_some(), has_label, "{}", sample.name);
        }
        assert_eq!(definition.name.ends_with("_total"), definition.kind == Kind::Counter, "{}", definition.name);
    }
    assert_eq!(metrics.value("cluster_links", "control"), Some(2.0));
    assert_eq!(metrics.value("cluster_events_total", "joined"), Some(3.0));
    assert_eq!(metrics.value("cluster_events_total", "left"), Some(0.0), "the first one is an increase");
    assert_eq!(metrics.value("cluster_message_seconds_bucket", "+Inf"), Some(0.0));
}

/// What Prometheus's own check (`promtool check metrics`) looks for: help texts, base units, and suffixes that match
/// the kind.
#[test]
fn the_page_is_valid_for_prometheus() {
    let mut from = sources();
    from.health.discoveries[0].what = "a \"name\"\\".into();
    let page = Metrics::from_sources(from).page();
    assert!(page.contains("# TYPE cluster_message_seconds histogram\ncluster_message_seconds_bucket{node=\"n1\",le="));
    assert!(
        page.contains("cluster_message_seconds_sum{node=\"n1\"} 0\ncluster_message_seconds_count{node=\"n1\"} 0\n")
    );
    assert!(page.contains(r#"cluster_discovery_answers_total{node="n1",discovery="a \"name\"\\"} 0"#), "{page}");
    for definition in TABLE {
        let (name, kind) = (definition.name, definition.kind);
        assert!(page.contains(&format!("# HELP {name} {}\n", definition.meaning)), "{name}");
        let words: Vec<&str> = name.split('_').collect();
        let scaled = ["milliseconds", "microseconds", "minutes", "hours", "ms", "us", "kb", "percent"];
        assert!(!words.iter().any(|word| scaled.contains(word)), "{name}");
        assert_eq!(words.last() == Some(&"total"), kind == Kind::Counter, "{name}");
        assert!(!["bucket", "sum", "count"].contains(words.last().unwrap()), "{name}");
    }
}

/// Drops and refusals with a metric of their own are read from the right counter.
#[test]
fn each_drop_with_a_number_of_its_own_is_read_from_it() {
    let mut from = Sources { events_dropped: 3, datagrams_dropped: 5, handshakes_refused: 7, ..sources() };
    let stats = &mut from.health.stats;
    (stats.over_limit, stats.malformed, stats.implausible) = (11, 13, 17);
    (stats.forged, stats.unproven, stats.muted) = (43, 47, 53);
    (stats.lifelines_ended, stats.deaths_refuted) = (59, 61);
    from.pool.total.evictions = 19;
    from.health.too_old.refusals = 67;
    (from.peers.dropped, from.peers.expired, from.peers.rejected) = (23, 29, 31);
    (from.router.violations, from.router.refused) = (37, 41);
    let metrics = Metrics::from_sources(from);
    for (name, label, value) in [
        ("cluster_events_dropped_total", "", 3.0),
        ("cluster_datagrams_dropped_total", "", 5.0),
        ("cluster_handshakes_refused_total", "", 7.0),
        ("cluster_old_peers_refused_total", "", 67.0),
        ("cluster_members_over_limit_total", "", 11.0),
        ("cluster_gossip_malformed_total", "", 13.0),
        ("cluster_claims_implausible_total", "", 17.0),
        ("cluster_claims_forged_total", "", 43.0),
        ("cluster_claims_unproven_total", "", 47.0),
        ("cluster_claims_muted_total", "", 53.0),
        ("cluster_lifelines_ended_total", "", 59.0),
        ("cluster_death_hints_false_total", "", 61.0),
        ("cluster_pool_evictions_total", "", 19.0),
        ("cluster_messages_total", "dropped", 23.0),
        ("cluster_messages_total", "expired", 29.0),
        ("cluster_messages_total", "rejected", 31.0),
        ("cluster_handled_total", "not_understood", 37.0),
        ("cluster_handled_total", "refused", 41.0),
    ] {
        assert_eq!(metrics.value(name, label), Some(value), "{name} {label}");
    }
}

/// Metrics that only the membership loop knows.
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

/// A loop that does not answer makes no counter fall.
#[test]
fn loop_metrics_are_omitted_while_the_loop_is_unresponsive() {
    let stuck = Sources { health: Health::default(), ..sources() };
    let metrics = Metrics::from_sources(stuck);
    assert!(OF_THE_LOOP.iter().all(|name| metrics.value(name, "").is_none()));
    assert!(OF_THE_LOOP.iter().all(|name| TABLE.iter().any(|row| row.name == *name)));
    let of_the_loop = ["votes", "broadcasts", "rivals", "certificates", "tombstones", "join_places"];
    for (limit, _) in LIMITS {
        let told = metrics.value("cluster_limits_reached_total", limit).is_some();
        assert_eq!(told, !of_the_loop.contains(limit), "{limit}");
    }
    assert_eq!(metrics.value("cluster_live", ""), Some(0.0));
    assert_eq!(metrics.value("cluster_events_total", "joined"), Some(3.0));
}

#[test]
fn the_hash_of_the_settings_differs_where_the_shared_ones_do() {
    let hash = |change: fn(&mut crate::config::ClusterConfig)| {
        let mut config = crate::config::ClusterConfig::new(crate::config::Profile::Lan);
        change(&mut config);
        Metrics::from_sources(Sources { config_hash: config.shared_hash(), ..sources() })
            .value("cluster_config_hash", "")
    };
    assert_eq!(hash(|_| {}), hash(|config| config.bind.set_port(7_000)));
    assert_ne!(hash(|_| {}), hash(|config| config.swim.observers = 9));
    assert_ne!(hash(|_| {}), hash(|config| config.swim = crate::config::Profile::Wan.swim()));
}
